// The view that browses the keys of one node, or of a pair, by prefix, and shows, edits and deletes a key.
//
// A change goes to the node that has shown the key, and only takes effect if that node still has the shown version.
import { placeOfAddress, setPlace } from './address.js';
import { conditionOf, explainChange, newRequestId } from './backend.js';
import { button, byId, card, chip, expandable, hint, make, pager, row, searchInput, table } from './elements.js';
import {
  answering,
  bytesOf,
  countOf,
  enumWord,
  hasFields,
  isPair,
  isSameVersion,
  numberOf,
  parseDuration,
  protoDurationOf,
  serving,
  shortened,
  timeLeftOf,
  timeOf,
  versionOf,
} from './state.js';
import {
  byteCountOf,
  editableOf,
  hasMixedLineEnds,
  joined,
  parseEdited,
  readableOf,
  tableOfElements,
  typeOf,
} from './values.js';

const DELIMITERS = '/:';
const PAGE_ROWS = 50;
const PAGE_ELEMENTS = 100;
const ELEMENT_LENGTH_MAX = 500; // In characters, until the reader opens the element.
const SHOWN_LENGTH = 100_000; // The characters that "Show more" adds.
const VALUE_BYTES_MAX = 1 << 20; // Of a Put.
const SCAN_ROWS = 1000;
const TIMEOUT_MS = 30_000;

const nameOf = (item) => item.prefix ?? item.key;
const bytesInValue = ({ text, data = '' }) => (text ? new Blob([text]).size : byteCountOf(data));
const typeWithSizeOf = ({ type, size }) => (size ? `${enumWord(type)} of ${numberOf(size)}` : enumWord(type));

// The groups and keys under a prefix, as far as they have been read. Counting visits every key at the node, so a listing
// is read once, and does not follow changes.
class Listing {
  rows = []; // KeyGroup and KeyValue, in the order of the keys.
  isComplete = false;
  error = '';
  readAt = Date.now();
  #scan;
  #token;
  #keys; // The number of all keys, if there are more than the rows contain.

  // scan(request) returns a ScanResponse.
  constructor(scan) {
    this.#scan = scan;
  }

  // The last group may continue on the next page of the scan, so it is final only when another row follows.
  has(count) {
    return this.isComplete || this.rows.length > count;
  }

  async readMore() {
    const request = { delimiters: DELIMITERS, keysOnly: true, pageSize: SCAN_ROWS, pageToken: this.#token };
    const { groups = [], entries = [], nextPageToken } = await this.#scan(request);
    const last = this.rows.at(-1);
    if (last?.prefix && last.prefix === groups[0]?.prefix) {
      const rest = groups.shift();
      last.keys = Number(last.keys) + Number(rest.keys);
      last.storedBytes = Number(last.storedBytes) + Number(rest.storedBytes);
    }
    this.rows.push(...[...groups, ...entries].sort((a, b) => (nameOf(a) < nameOf(b) ? -1 : 1)));
    this.#token = nextPageToken;
    this.isComplete = !nextPageToken;
  }

  // Counts the keys of an incomplete listing, up to the limit of one page of the scan.
  async countOnce() {
    if (this.isComplete || this.#keys) return;
    const { count, nextPageToken } = await this.#scan({ countOnly: true });
    this.#keys = `${nextPageToken ? 'at least ' : ''}${countOf(count, 'key')}`;
  }

  get summary() {
    if (!this.isComplete) return this.#keys ?? (this.error ? '' : 'Counting…');
    const keys = this.rows.reduce((sum, item) => sum + Number(item.keys ?? 1), 0);
    const bytes = this.rows.reduce((sum, item) => sum + Number(item.storedBytes), 0);
    return `${countOf(keys, 'key')}, ${bytesOf(bytes)}`;
  }
}

export class KeysView {
  name = 'Keys';
  #page;
  #nodeId; // In a cluster, only the reader changes it.
  #prefix;
  #first = 0; // The first row on the screen.
  #listing; // Undefined until the next refresh, if it is out of date.
  // {key, readAt, entry, error, text, length, bytes, elements, isEditable, draft, isDeleting, report}. `entry` is a
  // GetResponse. The first `length` characters of `text` are shown. An edit has a `draft`.
  #chosen;
  #discarding; // An action that waits until the reader gives up the draft.

  constructor(page) {
    this.#page = page;
    const { node, prefix = '', key } = placeOfAddress();
    [this.#nodeId, this.#prefix, this.#chosen] = [node, prefix, key && { key }];
    addEventListener('beforeunload', (event) => this.#hasChanges && event.preventDefault());
  }

  open() {
    this.#listing = undefined;
  }

  close() {
    setPlace({});
  }

  async refresh() {
    if (this.#chosen && !this.#chosen.readAt) await this.#choose(this.#chosen.key);
    const prefix = this.#prefix;
    const node = this.#node;
    this.#listing ??= new Listing((request) => this.#call('Scan', { prefix, ...request }, node));
    const listing = this.#listing;
    const isWanted = () => listing === this.#listing && this.#page.view === this && !listing.error;
    try {
      while (isWanted() && !listing.has(this.#first + PAGE_ROWS)) {
        await listing.readMore();
        this.#page.render();
      }
      if (isWanted()) await listing.countOnce();
    } catch (error) {
      listing.error = error.message;
    }
    if (listing.isComplete && this.#first >= listing.rows.length) this.#first = 0;
    if (!this.#listing) await this.refresh();
  }

  render() {
    const key = this.#chosen?.key;
    setPlace({ node: (this.#prefix || key) && !isPair(this.#page.state) && this.#node, prefix: this.#prefix, key });
    return make('div', { id: 'browser' }, card('', this.#controls(), this.#path(), this.#list()), this.#details());
  }

  // Each node of a pair shows the data of the primary.
  get #node() {
    const { state } = this.#page;
    if (isPair(state) || !state.nodes.some(({ id }) => id === this.#nodeId))
      this.#nodeId = (serving(state)[0] ?? answering(state)[0] ?? state.nodes[0]).id;
    return this.#nodeId;
  }

  get #hasChanges() {
    const { draft, entry } = this.#chosen ?? {};
    return draft !== undefined && draft !== editableOf(entry.value);
  }

  // Runs an action that replaces the shown key. Asks first if that would discard changes.
  async #leaveDraft(action) {
    if (this.#hasChanges) this.#discarding = action;
    else await this.#page.attempt(action);
    this.#page.render();
    byId(this.#discarding ? 'discard-question' : 'key-details')?.scrollIntoView({ block: 'nearest' });
  }

  #call(method, request, node = this.#node) {
    return this.#page.backend.call(node, `KvService/${method}`, request, TIMEOUT_MS);
  }

  #browse(prefix) {
    this.#prefix = prefix;
    this.#first = 0;
    this.#listing = undefined;
    this.#page.refresh();
  }

  // Reads the list and the chosen key again.
  async #reload(report) {
    this.#listing = undefined;
    if (this.#chosen) await this.#choose(this.#chosen.key, report);
  }

  // Shows an error in place of the value, because a write before this read may have succeeded.
  async #choose(key, report) {
    const chosen = { key, readAt: Date.now(), length: SHOWN_LENGTH, report };
    this.#chosen = chosen;
    this.#discarding = undefined;
    try {
      const entry = await this.#call('Get', { key });
      const { value, nextPageToken } = entry;
      chosen.text = value && !value.collection && readableOf(value);
      chosen.bytes = value && bytesInValue(value);
      chosen.isEditable = !value?.collection && !nextPageToken && chosen.bytes <= VALUE_BYTES_MAX;
      chosen.entry = entry;
      if (value?.collection) await this.#readElements(chosen, [{ first: 0 }]);
    } catch (error) {
      chosen.error = error.message;
    }
  }

  // Shows one page of a list, a sorted set or a stream. `starts` has {first, pageToken} for all pages up to that one.
  async #readElements(chosen, starts) {
    const { first, pageToken } = starts.at(-1);
    const request = { key: chosen.key, asElements: true, byScore: true, pageSize: PAGE_ELEMENTS, pageToken };
    const { nextPageToken, elements, ...entry } = await this.#call('Get', request);
    // The key has been deleted or replaced in the meantime.
    if (!elements || elements.type !== chosen.entry.value.collection.type) return this.#choose(chosen.key);
    const { headings, rows } = tableOfElements(elements, first);
    const next = nextPageToken && { first: first + rows.length, pageToken: nextPageToken };
    Object.assign(chosen, { entry, elements: { headings, rows, starts, next } });
  }

  // Shows more of the chosen text, or the next page of the chosen map or set.
  async #readMore() {
    const chosen = this.#chosen;
    const { key, entry } = chosen;
    if (!entry.nextPageToken) return void (chosen.length += SHOWN_LENGTH);
    const { value, version, nextPageToken } = await this.#call('Get', { key, pageToken: entry.nextPageToken });
    if (!isSameVersion(version, entry.version)) chosen.report = 'The key has changed, so the pages are from different versions.';
    chosen.entry = { ...entry, value: value && joined(entry.value, value), nextPageToken };
    chosen.text = value && readableOf(chosen.entry.value);
  }

  #controls() {
    const page = this.#page;
    const onchange = ({ target: { value } }) =>
      this.#leaveDraft(() => {
        this.#nodeId = value;
        return this.#reload();
      });
    const move = (first) => {
      this.#first = first;
      page.refresh();
    };
    const { rows = [], isComplete } = this.#listing ?? {};
    return row(
      searchInput('key-prefix', 'Find keys by prefix', this.#prefix, (prefix) => this.#browse(prefix)),
      !isPair(page.state) &&
        make(
          'select',
          { id: 'key-node', 'aria-label': 'Node to read from', onchange },
          page.state.nodes.map(({ id, error }) =>
            make('option', { value: id, selected: id === this.#node }, `On ${id}${error ? ' (no response)' : ''}`),
          ),
        ),
      button('keys-reload', 'Refresh', () => this.#leaveDraft(() => this.#reload())),
      rows.length > PAGE_ROWS &&
        pager({ first: this.#first, size: PAGE_ROWS, count: rows.length, hasMore: !isComplete, move }),
    );
  }

  #path() {
    const parts = this.#prefix.split(new RegExp(`(?<=[${DELIMITERS}])`)).filter(Boolean);
    const step = (text, count) =>
      button(`path-${count}`, text, () => this.#browse(parts.slice(0, count).join('')), { class: 'plain link' });
    return make(
      'div',
      { id: 'path', class: 'row' },
      step('All keys', 0),
      parts.map((part, i) => [make('small', {}, '›'), step(shortened(part, 30), i + 1)]),
      make('small', { id: 'key-total' }, this.#listing?.summary),
      this.#listing && make('small', { id: 'keys-read-at' }, `as of ${timeOf(this.#listing.readAt, Date.now())}`),
    );
  }

  #list() {
    const listing = this.#listing;
    if (listing?.error) return make('p', { class: 'bad' }, listing.error);
    if (!listing || listing.rows.length === 0)
      return make('p', { class: 'empty' }, listing?.isComplete ? 'There is no key with this prefix.' : 'Reading…');
    const rows = listing.rows.slice(this.#first, this.#first + PAGE_ROWS);
    const bytesMax = Math.max(...rows.map(({ storedBytes }) => storedBytes));
    return table(
      'listing',
      ['Name', 'Type', 'Expiry', 'Size'],
      rows.map((item) => this.#row(item, bytesMax)),
    );
  }

  #row(item, bytesMax) {
    const page = this.#page;
    const name = nameOf(item);
    const choose = () => this.#leaveDraft(() => this.#choose(name));
    const open = item.prefix ? () => this.#browse(name) : choose;
    const start = Math.max(...[...DELIMITERS].map((delimiter) => this.#prefix.lastIndexOf(delimiter))) + 1;
    return make(
      'tr',
      { id: `item-${name}`, class: !item.prefix && name === this.#chosen?.key && 'opened' },
      make(
        'th',
        { scope: 'row' },
        button(`open-${name}`, shortened(name.slice(start) || name, 80), open, {
          class: item.prefix ? 'plain link group' : 'plain link',
          title: name,
        }),
      ),
      make('td', {}, item.prefix ? countOf(item.keys, 'key') : typeWithSizeOf(item)),
      make('td', {}, timeLeftOf(item, page.state.unixMs)),
      make(
        'td',
        { class: 'number' },
        bytesOf(item.storedBytes),
        make('progress', { value: item.storedBytes, max: bytesMax, 'aria-hidden': 'true' }),
      ),
    );
  }

  #details() {
    const section = (...children) => make('section', { id: 'key-details', class: 'card' }, children);
    if (!this.#chosen) return section(make('p', { class: 'empty' }, 'Choose a key to see its value.'));
    const { state } = this.#page;
    const { key, readAt, entry, error, bytes, draft, report } = this.#chosen;
    const isSilent = !isPair(state) && !answering(state).some(({ id }) => id === this.#node);
    const title = [
      make('h2', {}, key),
      report && make('p', { id: 'key-report', role: 'status' }, report),
      error && make('p', { id: 'key-error', class: 'bad' }, error),
      isSilent &&
        make('p', { id: 'key-outdated', class: 'notice' }, `${this.#node} is not responding. Choose another node to see its copy.`),
    ];
    const place = isPair(state) ? '' : ` on ${this.#node}`;
    if (!entry?.value) return section(title, entry && hint(`This key has no value${place}.`));
    const { value, version, expiresAt, size } = entry;
    const facts = [
      ['Type', typeOf(value)],
      [
        'Expiry',
        expiresAt ? `${timeOf(Date.parse(expiresAt), state.unixMs)}, ${timeLeftOf(entry, state.unixMs)}` : 'never',
      ],
      [
        'Written by',
        [chip(state, version.nodeId), ' ', make('small', {}, `version ${versionOf(version, state.unixMs)}`)],
      ],
      ['Read at', `${timeOf(readAt, state.unixMs)}${place}`],
      (value.text ?? value.data) !== undefined && ['Length', countOf(bytes, 'byte')],
      (size || value.collection) && ['Elements', numberOf(size ?? 0)],
    ].filter(Boolean);
    const oninput = ({ target }) => {
      this.#chosen.draft = target.value;
    };
    return section(
      title,
      make(
        'dl',
        {},
        facts.map(([name, fact]) => [make('dt', {}, name), make('dd', {}, fact)]),
      ),
      this.#chosen.elements && this.#elements(),
      draft === undefined
        ? !value.collection && this.#value()
        : make('textarea', {
            id: 'key-draft',
            rows: 14,
            spellcheck: 'false',
            'aria-label': 'Value',
            value: draft,
            oninput,
          }),
      !state.isReadOnly && this.#actions(),
    );
  }

  #value() {
    const { entry, text, length } = this.#chosen;
    const { value, size, nextPageToken } = entry;
    const shown = hasFields(value) ? text : text.slice(0, length);
    const part = nextPageToken
      ? `${numberOf((value.set?.members ?? Object.keys(value.map.fields)).length)} of ${countOf(size, 'element')}`
      : shown.length < text.length && `${numberOf(shown.length)} of ${countOf(text.length, 'character')}`;
    const more = button('key-more', 'Show more', () => this.#page.attempt(() => this.#readMore()));
    return [
      part && make('p', { id: 'key-part', class: 'notice' }, `This is only a part: ${part}. `, more),
      make('pre', { id: 'key-value', tabindex: 0 }, shown),
    ];
  }

  #elements() {
    const chosen = this.#chosen;
    const { headings, rows, starts, next } = chosen.elements;
    const { first } = starts.at(-1);
    const turnTo = async (to) => {
      await this.#page.attempt(() => this.#readElements(chosen, to));
      byId('key-elements')?.scrollTo(0, 0);
    };
    const move = (id, text, to) => button(id, text, () => turnTo(to), { disabled: !to, 'data-repeats': true });
    const cellOf = (text) => make('td', {}, expandable(text, ELEMENT_LENGTH_MAX));
    return [
      table(
        'key-elements',
        headings,
        rows.map((texts) => make('tr', {}, texts.map(cellOf))),
      ),
      (first > 0 || Boolean(next)) &&
        row(
          make('small', { id: 'element-range' }, `${numberOf(first + 1)}–${numberOf(first + rows.length)}`),
          move('previous-elements', 'Previous', first > 0 && starts.slice(0, -1)),
          move('next-elements', 'Next', next && [...starts, next]),
        ),
    ];
  }

  // request() returns the fields of the method, or throws if the reader's input is invalid.
  #write(method, request, report) {
    const { key, entry } = this.#chosen;
    const node = this.#node;
    return this.#page.attempt(async () => {
      const fields = { key, condition: conditionOf(entry), requestId: newRequestId(), ...request() };
      await this.#call(method, fields, node).catch(explainChange(node, key));
      if (this.#chosen.entry === entry) await this.#reload(report);
    });
  }

  #actions() {
    const chosen = this.#chosen;
    const { entry } = chosen;
    const change = (fields) => {
      Object.assign(chosen, { report: undefined }, fields);
      this.#discarding = undefined;
      this.#page.render();
    };
    if (this.#discarding)
      return row(
        make('b', { id: 'discard-question', role: 'alert' }, 'Discard your changes?'),
        button('key-discard', 'Discard', () => this.#page.attempt(this.#discarding), { class: 'danger' }),
        button('key-keep', 'Keep editing', () => change({})),
      );
    const cancel = button('key-cancel', 'Cancel', () => change({ draft: undefined, isDeleting: false }));
    if (chosen.draft !== undefined) {
      const request = () => ({ value: parseEdited(chosen.draft, entry.value), expiresAt: entry.expiresAt });
      return row(
        button('key-save', 'Save', () => this.#write('Put', request, 'Saved.'), { class: 'primary' }),
        cancel,
        hint(
          entry.value.data !== undefined && 'The bytes are written as base64. ',
          hasMixedLineEnds(entry.value) && 'The text mixes line ends, so it is written as a JSON string. ',
          'Replaces the value; keeps the expiry.',
        ),
      );
    }
    if (chosen.isDeleting)
      return row(
        make('b', {}, 'Delete this key on all nodes?'),
        button('key-confirm', 'Delete', () => this.#write('Delete', () => ({}), 'Deleted.'), { class: 'danger' }),
        cancel,
      );
    return [
      row(
        chosen.isEditable && button('key-edit', 'Edit', () => change({ draft: editableOf(entry.value) })),
        button('key-delete', 'Delete…', () => change({ isDeleting: true })),
      ),
      this.#expiryForm(entry),
    ];
  }

  #expiryForm({ expiresAt }) {
    const onsubmit = (event) => {
      event.preventDefault();
      const request = () => ({ ttl: protoDurationOf(parseDuration(byId('key-ttl').value)) });
      return this.#write('Expire', request, 'The expiry is set.');
    };
    const persist = () => this.#write('Expire', () => ({ persist: true }), 'The expiry is removed.');
    return make(
      'form',
      { id: 'key-expiry', class: 'row', onsubmit },
      make('label', {}, 'Time to live ', make('input', { id: 'key-ttl', size: 6, placeholder: '90s', autocomplete: 'off' })),
      make('button', { id: 'key-expire' }, 'Set the expiry'),
      expiresAt && button('key-persist', 'Remove the expiry', persist),
    );
  }
}

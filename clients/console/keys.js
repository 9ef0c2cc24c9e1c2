// The view that browses the keys of one node, or of a pair, by prefix, and shows, edits and deletes a key.
import { newRequestId } from './backend.js';
import { button, byId, card, chip, hint, make, pager, row, searchInput, table } from './elements.js';
import {
  bytesOf,
  countOf,
  enumWord,
  isPair,
  numberOf,
  serving,
  shortened,
  timeLeftOf,
  timeOf,
  versionOf,
} from './state.js';
import { editableOf, joined, parseEdited, readableOf, tableOfElements, typeOf } from './values.js';

const DELIMITERS = '/:';
const PAGE_ROWS = 50;
const PAGE_ELEMENTS = 100;
const ELEMENT_LENGTH_MAX = 2000; // In characters.
const SCAN_ROWS = 1000;
const TIMEOUT_MS = 30_000;

const nameOf = (item) => item.prefix ?? item.key;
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
    if (!this.isComplete) return this.#keys ?? 'Counting…';
    const keys = this.rows.reduce((sum, item) => sum + Number(item.keys ?? 1), 0);
    const bytes = this.rows.reduce((sum, item) => sum + Number(item.storedBytes), 0);
    return `${countOf(keys, 'key')}, ${bytesOf(bytes)}`;
  }
}

export class KeysView {
  name = 'Keys';
  #page;
  #preferredNode;
  #prefix = '';
  #first = 0; // The first row on the screen.
  #listing; // Undefined until the next refresh, if it is out of date.
  // {key, readAt, entry, text, elements, isEditable, draft, isDeleting}. `entry` is a GetResponse; an edit has a `draft`.
  #chosen;

  constructor(page) {
    this.#page = page;
  }

  open() {
    this.#listing = undefined;
  }

  async refresh() {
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
    return make('div', { id: 'browser' }, card('', this.#controls(), this.#path(), this.#list()), this.#details());
  }

  get #node() {
    const nodes = serving(this.#page.state);
    return (nodes.find(({ id }) => id === this.#preferredNode) ?? nodes[0] ?? this.#page.state.nodes[0]).id;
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
  async #reload() {
    this.#listing = undefined;
    if (this.#chosen) await this.#choose(this.#chosen.key);
  }

  async #choose(key) {
    const chosen = { key, readAt: Date.now() };
    this.#chosen = chosen;
    chosen.entry = await this.#call('Get', { key });
    const { value, nextPageToken } = chosen.entry;
    chosen.text = value && !value.collection && readableOf(value);
    chosen.isEditable = !value?.collection && !nextPageToken;
    if (value?.collection) await this.#readElements(chosen, [{ first: 0 }]);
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

  // Adds the next page of the chosen map or set.
  async #readMore() {
    const chosen = this.#chosen;
    const { key, entry } = chosen;
    const { value, nextPageToken } = await this.#call('Get', { key, pageToken: entry.nextPageToken });
    chosen.entry = { ...entry, value: value && joined(entry.value, value), nextPageToken };
    chosen.text = value && readableOf(chosen.entry.value);
  }

  #controls() {
    const page = this.#page;
    const onchange = ({ target }) => {
      this.#preferredNode = target.value;
      page.attempt(() => this.#reload());
    };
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
          serving(page.state).map(({ id }) => make('option', { value: id, selected: id === this.#node }, `On ${id}`)),
        ),
      button('keys-reload', 'Refresh', () => page.attempt(() => this.#reload())),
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
    const choose = async () => {
      await page.attempt(() => this.#choose(name));
      byId('key-details')?.scrollIntoView({ block: 'nearest' });
    };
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
    const { key, readAt, entry, text, draft } = this.#chosen;
    const title = make('h2', {}, key);
    const place = isPair(state) ? '' : ` on ${this.#node}`;
    if (!entry?.value) return section(title, entry && hint(`This key has no value${place}.`));
    const { value, version, expiresAt, size, nextPageToken } = entry;
    const facts = [
      ['Type', { data: 'data, shown as base64' }[typeOf(value)] ?? typeOf(value)],
      [
        'Expiry',
        expiresAt ? `${timeOf(Date.parse(expiresAt), state.unixMs)}, ${timeLeftOf(entry, state.unixMs)}` : 'never',
      ],
      [
        'Written by',
        [chip(state, version.nodeId), ' ', make('small', {}, `version ${versionOf(version, state.unixMs)}`)],
      ],
      ['Read at', timeOf(readAt, state.unixMs)],
      value.text !== undefined && ['Length', `${numberOf(value.text.length)} characters`],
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
        ? !value.collection && make('pre', { id: 'key-value', tabindex: 0 }, text)
        : make('textarea', {
            id: 'key-draft',
            rows: 14,
            spellcheck: 'false',
            'aria-label': 'Value',
            value: draft,
            oninput,
          }),
      nextPageToken && row(button('key-more', 'Show more', () => this.#page.attempt(() => this.#readMore()))),
      !state.isReadOnly && row(this.#actions()),
    );
  }

  #elements() {
    const chosen = this.#chosen;
    const { headings, rows, starts, next } = chosen.elements;
    const { first } = starts.at(-1);
    const turnTo = async (to) => {
      await this.#page.attempt(() => this.#readElements(chosen, to));
      byId('key-elements')?.scrollTo(0, 0);
    };
    const move = (id, text, to) => button(id, text, () => turnTo(to), { disabled: !to });
    const cellOf = (text) => make('td', {}, shortened(text, ELEMENT_LENGTH_MAX));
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

  #actions() {
    const page = this.#page;
    const chosen = this.#chosen;
    const { key, entry } = chosen;
    const change = (fields) => {
      Object.assign(chosen, fields);
      page.render();
    };
    // The condition rejects the change if the node has received another version since it was shown.
    const write = (method, request) =>
      page.attempt(async () => {
        await this.#call(method, {
          key,
          condition: { version: entry.version },
          requestId: newRequestId(),
          ...request(),
        });
        await this.#reload();
      });
    const save = () =>
      write('Put', () => ({ value: parseEdited(chosen.draft, entry.value), expiresAt: entry.expiresAt }));
    const cancel = button('key-cancel', 'Cancel', () => change({ draft: undefined, isDeleting: false }));
    if (chosen.draft !== undefined)
      return [
        button('key-save', 'Save', save, { class: 'primary' }),
        cancel,
        hint('Replaces the value; keeps the expiry.'),
      ];
    if (chosen.isDeleting)
      return [
        make('b', {}, 'Delete this key on all nodes?'),
        button('key-confirm', 'Delete', () => write('Delete', () => ({})), { class: 'danger' }),
        cancel,
      ];
    const edit = () => change({ draft: editableOf(entry.value).replace(/\r\n?/g, '\n') });
    return [
      chosen.isEditable && button('key-edit', 'Edit', edit),
      button('key-delete', 'Delete…', () => change({ isDeleting: true })),
    ];
  }
}

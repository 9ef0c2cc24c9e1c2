// The view of the whole conflict ledger: filters it, pages through it, and resolves many conflicts at once.
//
// The view resolves each selected conflict by name, because a prefix would include conflicts that arrive in the meantime.
// A loser replaces only the winner of its conflict. To replace a later value, the reader must click beside that value.
import { button, card, chip, expandable, hint, make, pager, row, searchInput, table } from './elements.js';
import {
  answering,
  countOf,
  identityOf,
  numberOf,
  openConflictsOf,
  outcomeOf,
  reasonOf,
  resolutionOf,
  timeOf,
  versionOf,
} from './state.js';
import { wholeTextOf } from './values.js';

const PAGE_ROWS = 25;
const LIST_ROWS = 1000;
const READ_MAX = 10_000; // Of a larger ledger, the view reads only the first conflicts with the prefix.
const FOLLOWED_MAX = 200; // The view reads a larger ledger again only when asked to.
const TIMEOUT_MS = 30_000;
const RESOLVERS = 3; // Concurrent requests.
const LENGTH_MAX = 80; // Of a key or value, until the reader opens it.

// Why a conflict was not resolved, by the reason of the error.
const SKIPS = {
  CONDITION_FAILED: 'the value has changed since the conflict; review the value in its row',
  CONFLICT_UNKNOWN: 'another client has already resolved the conflict',
};

const RESOLUTIONS = {
  CONFLICT_RESOLUTION_OPEN: 'open',
  CONFLICT_RESOLUTION_WINNER: 'kept',
  CONFLICT_RESOLUTION_LOSER: 'restored',
  CONFLICT_RESOLUTION_VALUE: 'replaced',
};

const isOpen = ({ resolution }) => resolution === 'CONFLICT_RESOLUTION_OPEN';
const SHOWN = { open: isOpen, resolved: (conflict) => !isOpen(conflict), all: () => true };

export class ConflictsView {
  name = 'Conflicts';
  #page;
  #ledger; // {node, stamp, prefix, conflicts, presents, hasMore, error}. `presents`: see presentOf; by identity.
  #isStale = true;
  #prefix = '';
  #shown = 'open';
  #first = 0; // The first row on the screen.
  #selected = new Map(); // Conflicts by their identity.
  #asked; // "winner" or "loser", while the view waits for the confirmation.
  #resolved; // The number so far, while the view resolves conflicts.
  #report = '';
  #skipped = new Map(); // The keys of the conflicts that the latest action has left alone, by the reason.

  constructor(page) {
    this.#page = page;
  }

  get count() {
    return openConflictsOf(this.#page.state);
  }

  open() {
    this.#isStale = true;
  }

  async refresh() {
    const node = this.#source;
    if (!node || this.#resolved !== undefined) return;
    const isFollowed = (node.status.ledgerEntries ?? 0) <= FOLLOWED_MAX;
    this.#isStale ||= (this.#ledger?.prefix ?? this.#prefix) !== this.#prefix;
    if (!this.#isStale && !(isFollowed && this.#hasChanged)) return this.#readPresents(this.#ledger);
    this.#isStale = false;
    const prefix = node.status.ledgerEntries > READ_MAX ? this.#prefix : undefined;
    const ledger = { node: node.id, stamp: this.#stamp, prefix, conflicts: [], presents: new Map() };
    try {
      let page;
      do {
        const request = { prefix, pageSize: LIST_ROWS, pageToken: page?.nextPageToken };
        page = await this.#page.backend.call(node.id, 'AdminService/ListConflicts', request, TIMEOUT_MS);
        ledger.conflicts.push(...(page.conflicts ?? []));
      } while (page.nextPageToken && ledger.conflicts.length < READ_MAX);
      ledger.hasMore = Boolean(page.nextPageToken);
    } catch (error) {
      ledger.error = error.message;
    }
    ledger.conflicts.sort((a, b) => (a.key > b.key) - (a.key < b.key));
    await this.#readPresents(ledger);
    this.#ledger = ledger;
  }

  // Reads the current values for the open conflicts on the screen, once.
  async #readPresents(ledger) {
    const rows = this.#matches(ledger).slice(this.#first, this.#first + PAGE_ROWS);
    try {
      for (const conflict of rows.filter((each) => isOpen(each) && !ledger.presents.has(identityOf(each))))
        ledger.presents.set(identityOf(conflict), await this.#page.backend.readPresent(ledger.node, conflict));
    } catch (error) {
      ledger.error = error.message;
    }
  }

  #matches({ conflicts }) {
    return conflicts.filter((each) => each.key.startsWith(this.#prefix) && SHOWN[this.#shown](each));
  }

  render() {
    if (!this.#ledger) return card('', make('p', { class: 'empty' }, this.#source ? 'Reading…' : 'No node is responding.'));
    const { conflicts, error } = this.#ledger;
    const matches = this.#matches(this.#ledger);
    if (this.#first >= matches.length) this.#first = 0;
    const dropped = this.#source?.status.ledgerDropped;
    return card(
      '',
      this.#filters(matches.length),
      error && make('p', { class: 'bad' }, error),
      !this.#page.state.isReadOnly &&
        make('div', { id: 'selection', class: 'row', role: 'status' }, this.#actions(matches)),
      [...this.#skipped].map(([reason, keys]) =>
        make(
          'div',
          { class: 'skipped notice' },
          `Skipped ${countOf(keys.length, 'conflict')}, because ${reason}: `,
          expandable(keys.join(', '), LENGTH_MAX),
        ),
      ),
      matches.length > 0
        ? this.#list(matches)
        : !error && make('p', { class: 'empty' }, conflicts.length > 0 ? 'No conflict matches.' : 'There are no conflicts.'),
      hint(
        'A conflict is a pair of concurrent writes. All nodes choose the same winner, and the ledger keeps the loser. ',
        dropped > 0 && `The ledger was full, and has dropped about ${countOf(dropped, 'conflict')}.`,
      ),
    );
  }

  // The node that knows the most conflicts.
  get #source() {
    return answering(this.#page.state).sort((a, b) => (b.status.ledgerEntries ?? 0) - (a.status.ledgerEntries ?? 0))[0];
  }

  get #stamp() {
    const { ledgerEntries, ledgerOpen, ledgerDropped } = this.#source?.status ?? {};
    return [ledgerEntries, ledgerOpen, ledgerDropped].join();
  }

  get #hasChanged() {
    return this.#stamp !== this.#ledger.stamp;
  }

  // Returns a listener that makes a change and shows it.
  #changing(change) {
    return (event) => {
      this.#asked = undefined;
      this.#report = '';
      this.#skipped.clear();
      change(event);
      this.#page.render();
    };
  }

  #select(conflicts) {
    for (const each of conflicts) this.#selected.set(identityOf(each), each);
  }

  #filters(count) {
    const filtering = (change) =>
      this.#changing((event) => {
        change(event);
        this.#first = 0;
        this.#selected.clear();
      });
    const onprefix = filtering((prefix) => {
      this.#prefix = prefix;
    });
    const onchange = filtering(({ target }) => {
      this.#shown = target.value;
    });
    const move = this.#changing((first) => {
      this.#first = first;
    });
    const reload = () => this.#page.attempt(() => this.open());
    return row(
      searchInput('conflict-prefix', 'Find conflicts by prefix', this.#prefix, onprefix),
      make(
        'select',
        { id: 'conflict-state', 'aria-label': 'Filter by state', onchange },
        Object.keys(SHOWN).map((name) => make('option', { selected: name === this.#shown }, name)),
      ),
      button('conflicts-reload', 'Refresh', reload),
      !this.#source && hint('No node is responding, so this list may be out of date.'),
      this.#source && this.#hasChanged && hint('The ledger has changed.'),
      this.#ledger.hasMore && hint('There are more conflicts. Narrow the prefix, or use lamppost conflicts.'),
      count > 0 && pager({ first: this.#first, size: PAGE_ROWS, count, move }),
    );
  }

  #actions(matches) {
    if (this.#resolved !== undefined) return `Resolving… ${numberOf(this.#resolved)} done.`;
    const open = matches.filter(isOpen);
    const count = this.#selected.size;
    const ask = (side) =>
      this.#changing(() => {
        this.#asked = side;
      });
    if (this.#asked) {
      const deed = this.#asked === 'winner' ? 'keep the current values' : 'overwrite the winners with the losing values';
      const resolve = () => this.#page.attempt(() => this.#resolve([...this.#selected.values()], this.#asked));
      return [
        make('b', {}, `Resolve ${countOf(count, 'conflict')}, and ${deed}?`),
        button('resolve-confirm', 'Resolve', resolve, { class: 'danger' }),
        button('resolve-cancel', 'Cancel', ask(undefined)),
      ];
    }
    const selectAll = this.#changing(() => this.#select(open));
    return [
      button('keep-winners', 'Keep the current values', ask('winner'), { class: 'primary', disabled: count === 0 }),
      button('keep-losers', 'Restore the losing values', ask('loser'), { disabled: count === 0 }),
      make('span', {}, this.#report || `${numberOf(count)} selected`),
      open.some((each) => !this.#selected.has(identityOf(each))) &&
        button('select-all', `Select all ${numberOf(open.length)}`, selectAll, { class: 'plain link' }),
    ];
  }

  // `version` is a later version of the key that the loser may replace. Stops if the node becomes unavailable.
  async #resolve(conflicts, side, version) {
    const { node } = this.#ledger;
    const keys = [...Map.groupBy(conflicts, ({ key }) => key).values()];
    let failure;
    const resolve = async (conflict) => {
      try {
        await this.#page.backend.run(resolutionOf(node, conflict, side), { conflict, version });
        ++this.#resolved;
      } catch (error) {
        if (error.isUnavailable || error.isUncertain) return void (failure = error);
        const reason = SKIPS[error.reason] ?? error.message.replace(/\.$/, '');
        if (!this.#skipped.has(reason)) this.#skipped.set(reason, []);
        this.#skipped.get(reason).push(conflict.key);
      }
      this.#selected.delete(identityOf(conflict));
    };
    const work = async () => {
      while (keys.length > 0) for (const conflict of keys.pop()) if (!failure) await resolve(conflict);
    };
    this.#asked = undefined;
    this.#resolved = 0;
    this.#skipped.clear();
    this.#page.render();
    await Promise.all(Array.from({ length: RESOLVERS }, work));
    this.#report = `Resolved ${countOf(this.#resolved, 'conflict')}.`;
    this.#resolved = undefined;
    this.#isStale = true;
    if (failure) throw failure;
  }

  #list(matches) {
    const rows = matches.slice(this.#first, this.#first + PAGE_ROWS);
    const heading = make('label', {}, this.#checkbox('select-page', rows.filter(isOpen)), 'Key');
    return table(
      'ledger',
      [heading, 'Winner', 'Loser', 'Reason', 'Found', 'State'],
      rows.map((conflict) => this.#row(conflict)),
    );
  }

  // Selects `conflicts`.
  #checkbox(id, conflicts) {
    if (this.#page.state.isReadOnly || conflicts.length === 0) return false;
    const onchange = this.#changing(({ target }) => {
      if (target.checked) this.#select(conflicts);
      else conflicts.forEach((each) => this.#selected.delete(identityOf(each)));
    });
    const checked = conflicts.every((each) => this.#selected.has(identityOf(each)));
    return make('input', { id, type: 'checkbox', checked, onchange, disabled: this.#resolved !== undefined });
  }

  // Shows the current value, if it is no longer the winner.
  #laterValue(conflict) {
    const { value, version, isWinner = true } = this.#ledger.presents.get(identityOf(conflict)) ?? {};
    if (isWinner) return false;
    const replace = () => this.#page.attempt(() => this.#resolve([conflict], 'loser', version));
    return make(
      'section',
      { class: 'later notice' },
      'Changed since to: ',
      value ? expandable(wholeTextOf(value), LENGTH_MAX) : make('i', {}, 'no value'),
      ' ',
      !this.#page.state.isReadOnly &&
        button(`replace-${identityOf(conflict)}`, 'Replace with the loser', replace, {
          disabled: this.#resolved !== undefined,
        }),
    );
  }

  #row(conflict) {
    const { state } = this.#page;
    const { key, field, winner, loser, foundAt, resolution } = conflict;
    const side = (write, more) =>
      make(
        'td',
        {},
        make('div', {}, (write.value && expandable(wholeTextOf(write.value), LENGTH_MAX)) || outcomeOf(write)),
        make(
          'small',
          { title: versionOf(write.version, state.unixMs) },
          'written by ',
          chip(state, write.version.nodeId),
        ),
        more,
      );
    return make(
      'tr',
      { id: `entry-${identityOf(conflict)}` },
      make(
        'th',
        { scope: 'row' },
        make(
          'label',
          {},
          this.#checkbox(undefined, [conflict].filter(isOpen)),
          make(
            'span',
            {},
            expandable(key, LENGTH_MAX),
            field !== undefined && make('small', {}, ' field ', expandable(field, LENGTH_MAX)),
          ),
        ),
      ),
      side(winner, this.#laterValue(conflict)),
      side(loser),
      make('td', { class: 'small' }, reasonOf(conflict)),
      make('td', {}, foundAt && timeOf(Date.parse(foundAt), state.unixMs)),
      make('td', {}, RESOLUTIONS[resolution]),
    );
  }
}

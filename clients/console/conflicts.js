// The view of the whole conflict ledger: filters it, pages through it, and resolves many conflicts at once.
import { newRequestId } from './backend.js';
import { button, card, chip, hint, make, pager, row, searchInput, table } from './elements.js';
import {
  answering,
  countOf,
  identityOf,
  numberOf,
  openConflictsOf,
  outcomeOf,
  reasonOf,
  shortened,
  timeOf,
  versionOf,
} from './state.js';

const PAGE_ROWS = 25;
const LIST_ROWS = 1000;
const READ_MAX = 10_000; // Of a larger ledger, the view reads only the first conflicts with the prefix.
const FOLLOWED_MAX = 200; // The view reads a larger ledger again only when asked to.
const TIMEOUT_MS = 30_000;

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
  #ledger; // {node, stamp, prefix, conflicts, hasMore, error}.
  #isStale = true;
  #prefix = '';
  #shown = 'open';
  #first = 0; // The first row on the screen.
  #selected = new Map(); // Conflicts by their identity.
  #isAllSelected = false; // All open conflicts with the prefix.
  #asked; // "keepWinner" or "keepLoser", while the view waits for the confirmation.
  #resolved; // The number so far, while the view resolves conflicts.
  #report = '';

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
    if (!this.#isStale && !(isFollowed && this.#hasChanged)) return;
    this.#isStale = false;
    const prefix = node.status.ledgerEntries > READ_MAX ? this.#prefix : undefined;
    const ledger = { node: node.id, stamp: this.#stamp, prefix, conflicts: [] };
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
    this.#ledger = ledger;
  }

  render() {
    if (!this.#ledger) return card('', make('p', { class: 'empty' }, 'Reading…'));
    const { conflicts, error } = this.#ledger;
    const matches = conflicts.filter((each) => each.key.startsWith(this.#prefix) && SHOWN[this.#shown](each));
    if (this.#first >= matches.length) this.#first = 0;
    const dropped = this.#source?.status.ledgerDropped;
    return card(
      '',
      this.#filters(matches.length),
      error && make('p', { class: 'bad' }, error),
      !this.#page.state.isReadOnly &&
        make('div', { id: 'selection', class: 'row', role: 'status' }, this.#actions(matches)),
      matches.length > 0
        ? this.#list(matches)
        : make('p', { class: 'empty' }, conflicts.length > 0 ? 'No conflict matches.' : 'There are no conflicts.'),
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
      change(event);
      this.#page.render();
    };
  }

  #clearSelection() {
    this.#selected.clear();
    this.#isAllSelected = false;
  }

  #filters(count) {
    const filtering = (change) =>
      this.#changing((event) => {
        change(event);
        this.#first = 0;
        this.#clearSelection();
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
    const open = matches.filter(isOpen).length;
    const count = this.#isAllSelected ? open : this.#selected.size;
    const ask = (keep) =>
      this.#changing(() => {
        this.#asked = keep;
      });
    if (this.#asked) {
      const scope = this.#prefix && ` under ${shortened(this.#prefix, 30)}`;
      const which = this.#isAllSelected
        ? `all open conflicts${scope} (${numberOf(count)})`
        : countOf(count, 'conflict');
      const deed =
        this.#asked === 'keepWinner' ? 'keep the current values' : 'overwrite the current values with the losing values';
      return [
        make('b', {}, `Resolve ${which}, and ${deed}?`),
        button('resolve-confirm', 'Resolve', () => this.#page.attempt(() => this.#resolve()), { class: 'danger' }),
        button('resolve-cancel', 'Cancel', ask(undefined)),
      ];
    }
    const selectAll = this.#changing(() => {
      this.#isAllSelected = true;
    });
    return [
      button('keep-winners', 'Keep the current values', ask('keepWinner'), { class: 'primary', disabled: count === 0 }),
      button('keep-losers', 'Restore the losing values', ask('keepLoser'), { disabled: count === 0 }),
      make('span', {}, this.#report || `${numberOf(count)} selected`),
      count < open &&
        !this.#ledger.hasMore &&
        button('select-all', `Select all ${numberOf(open)}`, selectAll, { class: 'plain link' }),
    ];
  }

  async #resolve() {
    const keep = { [this.#asked]: true };
    // A prefix would include conflicts that the reader has not confirmed.
    if (this.#isAllSelected && keep.keepLoser && (this.#hasChanged || this.#ledger.error)) {
      this.#asked = undefined;
      this.#isStale = true;
      throw new Error('Nothing was restored, because the ledger has changed. Review the new list, and try again.');
    }
    const scopes = this.#isAllSelected
      ? [{ prefix: this.#prefix }]
      : [...this.#selected.values()].map(({ key, field, loser }) => ({ key, field, loser: loser.version }));
    this.#asked = undefined;
    this.#resolved = 0;
    try {
      for (const scope of scopes) {
        let answer;
        do {
          const request = { ...scope, ...keep, requestId: newRequestId() };
          answer = await this.#page.backend
            .call(this.#ledger.node, 'AdminService/ResolveConflict', request, TIMEOUT_MS)
            .catch((error) => {
              if (error.reason === 'CONFLICT_UNKNOWN') return {}; // Another client has resolved it.
              throw error;
            });
          this.#resolved += answer.resolved ?? 0;
        } while (answer.hasMore);
      }
    } finally {
      this.#report = `Resolved ${countOf(this.#resolved, 'conflict')}.`;
      this.#resolved = undefined;
      this.#isStale = true;
      this.#clearSelection();
    }
  }

  #list(matches) {
    const rows = matches.slice(this.#first, this.#first + PAGE_ROWS);
    const open = rows.filter(isOpen);
    const heading = make('label', {}, this.#checkbox('select-page', open, open), 'Key');
    return table(
      'ledger',
      [heading, 'Winner', 'Loser', 'Reason', 'Found', 'State'],
      rows.map((conflict) => this.#row(conflict, open)),
    );
  }

  // Selects `conflicts`. After "Select all", a click narrows the selection to the open conflicts on the screen.
  #checkbox(id, conflicts, onScreen) {
    if (this.#page.state.isReadOnly || conflicts.length === 0) return false;
    const select = (some) => some.forEach((each) => this.#selected.set(identityOf(each), each));
    const onchange = this.#changing(({ target }) => {
      if (this.#isAllSelected) {
        this.#clearSelection();
        select(onScreen);
      }
      if (target.checked) select(conflicts);
      else conflicts.forEach((each) => this.#selected.delete(identityOf(each)));
    });
    const checked = this.#isAllSelected || conflicts.every((each) => this.#selected.has(identityOf(each)));
    return make('input', { id, type: 'checkbox', checked, onchange });
  }

  #row(conflict, onScreen) {
    const { state } = this.#page;
    const { key, field, winner, loser, foundAt, resolution } = conflict;
    const side = (write) =>
      make(
        'td',
        {},
        make('div', {}, outcomeOf(write)),
        make(
          'small',
          { title: versionOf(write.version, state.unixMs) },
          'written by ',
          chip(state, write.version.nodeId),
        ),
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
          this.#checkbox(undefined, [conflict].filter(isOpen), onScreen),
          make(
            'span',
            {},
            shortened(key, 80),
            field !== undefined && make('small', {}, ` field ${shortened(field, 40)}`),
          ),
        ),
      ),
      side(winner),
      side(loser),
      make('td', { class: 'small' }, reasonOf(conflict)),
      make('td', {}, foundAt && timeOf(Date.parse(foundAt), state.unixMs)),
      make('td', {}, RESOLUTIONS[resolution]),
    );
  }
}

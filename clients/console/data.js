// The keys with a column for each node, the conflict ledger, and the explanation of a key.
import { button, byId, hint, make, row, table } from './elements.js';
import {
  answering,
  counterOf,
  describeConflict,
  describeRead,
  isStale,
  isTime,
  listOf,
  newestOf,
  parseDuration,
  shortened,
  textOf,
  timeLeftOf,
  versionOf,
} from './state.js';

// "10 at the start, +3 at A and -1 at B"
function describeParts({ start = 0, parts }) {
  const sums = new Map();
  for (const { nodeId, sum } of parts) sums.set(nodeId, (sums.get(nodeId) ?? 0n) + BigInt(sum));
  return listOf([`${start} at the start`, ...[...sums].map(([id, sum]) => `${sum < 0 ? '' : '+'}${sum} at ${id}`)]);
}

function describeKey(node, { current, stable, blockedBy = [], rivals = [] }, unixMs) {
  if (!current) return [`${node} has neither a value nor a tombstone of this key.`];
  const { value, version, counter, merged, expiresAt } = current;
  const blockers = listOf(blockedBy.map(({ nodeId, address }) => nodeId || address));
  return [
    `${node} has ${value ? `the value ${textOf(value, 500)}` : 'a tombstone'}, which ${version.nodeId} wrote when its clock showed ${counterOf(version.counter)}${isTime(version.counter) ? ' UTC' : ''}.`,
    expiresAt && `Its expiry is ${new Date(expiresAt).toISOString().replace('T', ' ').slice(0, 19)} UTC.`,
    merged && `${version.nodeId} wrote this version by itself, to merge concurrent ones.`,
    counter && `The value is the sum of ${describeParts(counter)}.`,
    stable
      ? 'Every node has this version on disk.'
      : blockers && `${node} waits for ${blockers} to confirm that it is on disk.`,
    ...rivals.map((conflict) => describeConflict(conflict, unixMs)),
  ];
}

// form: "none" keeps Enter in this field from writing a value.
const durationInput = (id, placeholder, form) =>
  make('input', { id, form, size: 6, placeholder, autocomplete: 'off', autocapitalize: 'none' });

export class DataTab {
  name = 'Data';
  #page;
  #explained; // {key, lines}
  #condition = ''; // An option of the commands put and incr.

  constructor(page) {
    this.#page = page;
  }

  async refresh() {
    const explained = this.#explained;
    if (!explained) return;
    const { state, backend } = this.#page;
    const { key } = explained;
    const node = answering(state).find((each) => !isStale(state, key, each.entries.get(key)))?.id;
    explained.lines = await backend.run(['explain', node, key]).then(
      (answer) => describeKey(node, answer, state.unixMs),
      (error) => [error.message],
    );
  }

  render() {
    const { state, read, prefix } = this.#page;
    const keys = state.keys.filter((key) => key.startsWith(prefix) && newestOf(state, key)?.version);
    return [
      this.#conflicts(),
      make(
        'form',
        { id: 'write', onsubmit: (event) => this.#write(event) },
        this.#controls(),
        !state.isReadOnly && this.#options(),
        make('p', { id: 'answer', role: 'status' }, read && describeRead(read)),
        table(
          'keys',
          ['Key', ...state.nodes.map(({ id }) => id)],
          !state.isReadOnly && this.#inputs(),
          keys.map((key) => this.#rows(key)),
        ),
      ),
      hint(
        state.hasMoreKeys && 'There are more keys; enter a prefix to find them. ',
        'The version 25@A means that A wrote the value when its Lamport clock showed 25; a hybrid clock shows a time in UTC. ',
        'A copy is stale if another node has a higher version. Click a value to read it, or a key to explain it, delete it or change its expiry.',
      ),
    ];
  }

  #controls() {
    const page = this.#page;
    const oninput = ({ target }) => {
      page.prefix = target.value;
      page.refresh();
    };
    const onchange = ({ target }) => page.run(['session', target.checked ? 'on' : 'off']);
    return row(
      !page.state.isReadOnly &&
        make(
          'button',
          { id: 'write-now', class: 'primary', title: 'Writes at all nodes with a value, at the same moment' },
          'Write',
        ),
      !page.state.isReadOnly &&
        make('button', { id: 'add-now', title: 'Adds each number at its node; keeps an existing expiry' }, 'Increment'),
      make(
        'label',
        {},
        make('input', { id: 'session', type: 'checkbox', checked: page.state.hasSession, onchange }),
        ' Use a session',
      ),
      make('input', {
        id: 'prefix',
        type: 'search',
        form: 'none',
        size: 11,
        placeholder: 'find by prefix',
        'aria-label': 'Find keys and conflicts by prefix',
        value: page.prefix,
        oninput,
      }),
    );
  }

  #options() {
    const onchange = ({ target }) => {
      this.#condition = target.value;
      this.#page.render();
    };
    const choices = [
      ['', 'always'],
      ['if=absent', 'if the key is absent'],
      ['if=present', 'if the key is present'],
    ];
    return row(
      make('label', {}, 'Time to live ', durationInput('ttl', 'none')),
      make(
        'select',
        { id: 'condition', 'aria-label': 'Condition of the write', onchange },
        choices.map(([value, text]) => make('option', { value, selected: value === this.#condition }, text)),
      ),
      this.#condition &&
        make('small', { id: 'no-lock' }, 'This is no lock: each node checks only its own copy, so two can succeed.'),
    );
  }

  #inputs() {
    const input = (id, placeholder, label) =>
      make(
        'td',
        {},
        make('input', { id, placeholder, 'aria-label': label, autocomplete: 'off', autocapitalize: 'none' }),
      );
    return make(
      'tr',
      { id: 'inputs' },
      input('new-key', 'key', 'Key'),
      this.#page.state.nodes.map(({ id }) => input(`value-${id}`, 'value', `Value at ${id}`)),
    );
  }

  #write(event) {
    event.preventDefault();
    const page = this.#page;
    const key = byId('new-key').value;
    const targets = page.state.nodes
      .map(({ id }) => ({ id, input: byId(`value-${id}`) }))
      .filter(({ input }) => input.value !== '');
    const verb = event.submitter?.id === 'add-now' ? 'incr' : 'put';
    if (key === '' || targets.length === 0) return this.#reject('Enter a key, and a value under at least one node.');
    if (verb === 'incr' && targets.some(({ input }) => !/^[+-]?\d+$/.test(input.value)))
      return this.#reject('Increment needs integers. Enter a number such as 5 or -1.');
    const options = this.#condition ? [this.#condition] : [];
    try {
      if (byId('ttl').value) options.push(`ttl=${parseDuration(byId('ttl').value)}`);
    } catch (error) {
      return this.#reject(error.message);
    }
    if (verb === 'incr' && byId('ttl').value) options.push('if=no-expiry');
    for (const { id, input } of targets) {
      const text = input.value;
      input.value = '';
      page.run([verb, id, key, verb === 'incr' ? String(BigInt(text)) : text, ...options]).then((isWritten) => {
        input.value ||= isWritten ? '' : text;
      });
    }
  }

  #rows(key) {
    const page = this.#page;
    const isOpen = this.#explained?.key === key;
    const toggle = () => {
      this.#explained = isOpen ? undefined : { key, lines: [] };
      page.refresh();
    };
    const name = button(`key-${key}`, shortened(key, 40), toggle, {
      class: 'plain',
      title: `Explain ${key}`,
      'aria-expanded': String(isOpen),
    });
    const deletions = () =>
      answering(page.state).map(({ id }) =>
        button(`delete-${id}`, `Delete at ${id}`, () => page.run(['del', id, key])),
      );
    return [
      make(
        'tr',
        { id: `row-${key}` },
        make('th', { scope: 'row' }, name),
        page.state.nodes.map((node) => this.#cell(node, key)),
      ),
      isOpen &&
        make(
          'tr',
          { id: 'explanation', class: 'opened' },
          make(
            'td',
            { colspan: page.state.nodes.length + 1 },
            make(
              'div',
              {},
              !page.state.isReadOnly && [row(deletions()), this.#expiryControls(key)],
              this.#explained.lines.map((line) => make('p', {}, line)),
            ),
          ),
        ),
    ];
  }

  #expiryControls(key) {
    const page = this.#page;
    const change = (option) => page.run(['expire', byId('expiry-node').value, key, option]);
    const expire = () => {
      try {
        change(`ttl=${parseDuration(byId('new-ttl').value)}`);
      } catch (error) {
        this.#reject(error.message);
      }
    };
    return row(
      make(
        'select',
        { id: 'expiry-node', 'aria-label': 'Node that changes the expiry' },
        answering(page.state).map(({ id }) => make('option', { value: id }, `At ${id}`)),
      ),
      make('label', {}, 'Time to live ', durationInput('new-ttl', '90s', 'none')),
      button('expire', 'Set the expiry', expire),
      button('persist', 'Remove the expiry', () => change('persist')),
    );
  }

  #reject(message) {
    this.#page.attempt(() => Promise.reject(new Error(message)));
  }

  #cell(node, key) {
    const { state } = this.#page;
    const entry = node.entries.get(key);
    if (node.error || !entry) return make('td', {}, '?');
    const isOld = isStale(state, key, entry);
    const timeLeft = timeLeftOf(entry, state.unixMs);
    const content = [
      entry.value ? textOf(entry.value) : make('i', {}, entry.version ? 'tombstone' : 'no value'),
      ' ',
      make('small', {}, entry.version && `(${versionOf(entry.version, state.unixMs)})`),
      timeLeft && make('small', {}, ` ${timeLeft}`),
      isOld && make('small', { class: 'bad' }, ' stale'),
    ];
    return make(
      'td',
      { class: isOld && 'stale' },
      button(`cell-${node.id}-${key}`, content, () => this.#page.run(['get', node.id, key]), {
        class: 'plain',
        title: `Read ${key} at ${node.id}`,
      }),
    );
  }

  #conflicts() {
    const { state, prefix } = this.#page;
    if (state.conflicts.length === 0) return false;
    const scope = prefix && ` under ${shortened(prefix, 24)}`;
    const open = Math.max(state.conflicts.length, ...answering(state).map(({ status }) => status.ledgerOpen ?? 0));
    return make(
      'section',
      { id: 'conflicts' },
      make(
        'h2',
        {},
        `Conflict ledger: ${open} open `,
        make('small', {}, prefix ? `The list shows those${scope}.` : "Neither writer knew the other's write."),
      ),
      !state.isReadOnly &&
        state.conflicts.length > 1 &&
        button('resolve-all', `Keep all present values${scope}`, () =>
          this.#page.run(['resolve-all', state.conflicts[0].node, prefix]),
        ),
      make(
        'ul',
        {},
        state.conflicts.map((conflict) => this.#conflict(conflict)),
      ),
    );
  }

  #conflict(conflict) {
    const { state } = this.#page;
    const { node, key, loser } = conflict;
    const version = `${loser.version.counter}@${loser.version.nodeId}.${loser.version.incarnation}`;
    const keep = (side, text) => [
      ' ',
      button(`keep-${side}-${key}-${version}`, text, () => this.#page.run(['resolve', node, key, side, version])),
    ];
    const present = newestOf(state, key);
    return make(
      'li',
      { id: `conflict-${key}-${version}` },
      describeConflict(conflict, state.unixMs),
      !state.isReadOnly && [
        keep('winner', `Keep ${present ? textOf(present.value) : 'the present value'}`),
        keep('loser', loser.value ? `Restore ${textOf(loser.value)}` : 'Delete'),
      ],
    );
  }
}

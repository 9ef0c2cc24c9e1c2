// The keys with a column for each node, the conflict ledger, and the explanation of a key.
import { button, byId, chip, expandable, hint, make, row, table } from './elements.js';
import { describeRace } from './race.js';
import {
  answering,
  counterOf,
  describeConflict,
  describeRead,
  fieldOf,
  hasFields,
  isPair,
  isStale,
  isTime,
  listOf,
  newestOf,
  openConflictsOf,
  parseDuration,
  resolutionOf,
  shortened,
  textOf,
  timeLeftOf,
  versionOf,
} from './state.js';
import { wholeTextOf } from './values.js';

const FIELD_WRITES_MAX = 50;
const KEY_LENGTH_MAX = 40;
const VALUE_LENGTH_MAX = 500;

const LEGEND = [
  ['25@A', 'A version: A wrote the value at Lamport time 25. A hybrid clock shows a time in UTC.'],
  ['25@A.1', 'The same, with the incarnation of A, which changes when A may have lost its data.'],
  ['stale', 'Another node has a higher version.'],
  ['lag 1', 'On a link: one of the two nodes has not yet confirmed the latest write of 1 key.'],
];

// "10 initially, +3 on A and -1 on B"
function describeParts({ start = 0, parts }) {
  const sums = new Map();
  for (const { nodeId, sum } of parts) sums.set(nodeId, (sums.get(nodeId) ?? 0n) + BigInt(sum));
  return listOf([`${start} initially`, ...[...sums].map(([id, sum]) => `${sum < 0 ? '' : '+'}${sum} on ${id}`)]);
}

// "milk: A wrote 1 (25@A)."
function describeFieldWrite({ field, version, value, increments, removed, hidden }, unixMs) {
  const change = removed ? 'removed it' : 'added it';
  const deed = value ? `wrote ${textOf(value, 80)}` : increments ? `incremented it by ${increments} in total` : change;
  const fate = hidden ? ' A deletion or an expiry of the key has superseded this write.' : '';
  return `${shortened(field, 80)}: ${version.nodeId} ${deed} (${versionOf(version, unixMs)}).${fate}`;
}

function describeKey(node, explanation, unixMs) {
  const { current, stable, blockedBy = [], rivals = [], fieldWrites = [], hasMoreFieldWrites } = explanation;
  if (!current) return [`${node} has neither a value nor a tombstone of this key.`];
  const { value, version, counter, merged, expiresAt } = current;
  const blockers = listOf(blockedBy.map(({ nodeId, address }) => nodeId || address));
  const kind = value?.collection ? 'a' : `the ${value?.map ? 'map' : value?.set ? 'set' : 'value'}`;
  return [
    `${node} has ${value ? `${kind} ${textOf(value, VALUE_LENGTH_MAX)}` : 'a tombstone'}, which ${version.nodeId} wrote when its clock showed ${counterOf(version.counter)}${isTime(version.counter) ? ' UTC' : ''}.`,
    value && wholeTextOf(value).length > VALUE_LENGTH_MAX && expandable(wholeTextOf(value), 60),
    expiresAt && `Its expiry is ${new Date(expiresAt).toISOString().replace('T', ' ').slice(0, 19)} UTC.`,
    merged && `${version.nodeId} wrote this version automatically, to merge concurrent versions.`,
    counter && `The value is the sum of ${describeParts(counter)}.`,
    ...fieldWrites.slice(0, FIELD_WRITES_MAX).map((write) => describeFieldWrite(write, unixMs)),
    (hasMoreFieldWrites || fieldWrites.length > FIELD_WRITES_MAX) && 'There are more fields; see lamppost explain.',
    stable
      ? 'Every node has this version on disk.'
      : blockers && `${node} is waiting for ${blockers} to confirm that this version is on disk.`,
    ...rivals.map((conflict) => describeConflict(conflict, unixMs)),
  ];
}

// form: "none" keeps Enter in this field from writing a value.
const shortInput = (id, placeholder, form) =>
  make('input', { id, form, size: 6, placeholder, autocomplete: 'off', autocapitalize: 'none' });

// Returns the command for a button of the form. An empty field stands for the whole key.
function commandOf(buttonId, node, key, field, text) {
  if (buttonId === 'add-member') return ['set', 'add', node, key, text];
  const [verb, value] = buttonId === 'add-now' ? ['incr', String(BigInt(text))] : ['put', text];
  return field === '' ? [verb, node, key, value] : ['map', verb, node, key, field, value];
}

export class DataTab {
  name = 'Data';
  #page;
  #explained; // {key, lines}
  #condition = ''; // An option of the commands that the form runs.
  #race = ''; // Says whether the latest writes on several nodes were concurrent.

  constructor(page) {
    this.#page = page;
  }

  reset() {
    this.#explained = undefined;
    this.#condition = this.#race = '';
    byId('write')?.reset();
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
      state.isDataOutdated &&
        make(
          'p',
          { id: 'data-outdated' },
          'The keys and conflicts below may be out of date, because a read is blocked or has failed.',
        ),
      this.#conflicts(),
      make(
        'form',
        { id: 'write', onsubmit: (event) => this.#write(event) },
        this.#controls(),
        !state.isReadOnly && this.#options(),
        make('p', { id: 'answer', role: 'status' }, read && describeRead(read)),
        this.#race && make('p', { id: 'race', role: 'status' }, this.#race),
        table(
          'keys',
          ['Key', ...state.nodes.map(({ id }) => chip(state, id))],
          !state.isReadOnly && this.#inputs(),
          keys.map((key) => this.#rows(key)),
        ),
      ),
      hint(
        state.hasMoreKeys && 'There are more keys; enter a prefix to find them. ',
        isPair(state) && 'The table shows the copy of each node, but every read and write runs on the primary. ',
        'Click a value to read it. Click a key to see its details, delete it or its fields, or change its expiry.',
      ),
      make(
        'dl',
        { id: 'legend', class: 'small' },
        LEGEND.map(([term, meaning]) => [make('dt', {}, term), make('dd', {}, meaning)]),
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
          { id: 'write-now', class: 'primary', title: 'Write each value on its node' },
          'Write',
        ),
      !page.state.isReadOnly &&
        make('button', { id: 'add-now', title: 'Add each number on its node, and keep an existing expiry' }, 'Increment'),
      !page.state.isReadOnly &&
        make('button', { id: 'add-member', title: "Add each value to the key's set on its node" }, 'Add to set'),
      !isPair(page.state) &&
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
      make(
        'label',
        { title: 'Write and Increment change only this field of a map' },
        'Field ',
        shortInput('new-field', 'none'),
      ),
      make('label', {}, 'Time to live ', shortInput('ttl', 'none')),
      make(
        'select',
        { id: 'condition', 'aria-label': 'Condition of the write', onchange },
        choices.map(([value, text]) => make('option', { value, selected: value === this.#condition }, text)),
      ),
      this.#condition &&
        !isPair(this.#page.state) &&
        make('small', { id: 'no-lock' }, 'In a cluster, this is not a lock: each node checks only its own copy.'),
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
      this.#page.state.nodes.map(({ id }) => input(`value-${id}`, 'value', `Value on ${id}`)),
    );
  }

  #write(event) {
    event.preventDefault();
    this.#race = '';
    const page = this.#page;
    const key = byId('new-key').value;
    const targets = page.state.nodes
      .map(({ id }) => ({ id, input: byId(`value-${id}`) }))
      .filter(({ input }) => input.value !== '');
    const field = byId('new-field').value;
    const buttonId = event.submitter?.id;
    const isIncrement = buttonId === 'add-now';
    if (key === '' || targets.length === 0) return this.#reject('Enter a key, and a value under at least one node.');
    if (buttonId === 'add-member' && field !== '')
      return this.#reject('A set has no fields. Clear the Field box, and enter each member under its node.');
    if (isIncrement && targets.some(({ input }) => !/^[+-]?\d+$/.test(input.value)))
      return this.#reject('Increment needs integers. Enter a number such as 5 or -1.');
    const options = this.#condition ? [this.#condition] : [];
    try {
      if (byId('ttl').value) options.push(`ttl=${parseDuration(byId('ttl').value)}`);
    } catch (error) {
      return this.#reject(error.message);
    }
    if (isIncrement && byId('ttl').value) options.push('if=no-expiry');
    const write = async ({ id, input }) => {
      const text = input.value;
      input.value = '';
      const answer = await page.backend.run([...commandOf(buttonId, id, key, field, text), ...options]).catch((error) => {
        input.value ||= text;
        throw error;
      });
      page.pin(key);
      return { node: id, version: answer?.version };
    };
    const isRace = targets.length > 1 && !isIncrement && buttonId !== 'add-member' && field === '' && !isPair(page.state);
    return page.attempt(async () => {
      const results = await Promise.allSettled(targets.map(write));
      const errors = results.filter(({ reason }) => reason).map(({ reason }) => reason.message);
      const writes = results.map(({ value }) => value).filter(Boolean);
      if (errors.length > 0 && writes.length > 0) errors.push(`The write on ${listOf(writes.map(({ node }) => node))} succeeded.`);
      if (errors.length > 0) throw new Error(errors.join(' '));
      if (isRace) this.#race = await describeRace(page.backend, key, writes).catch(() => '');
    });
  }

  #rows(key) {
    const page = this.#page;
    const isOpen = this.#explained?.key === key;
    const toggle = () => {
      this.#explained = isOpen ? undefined : { key, lines: [] };
      page.refresh();
    };
    const name = button(`name-${key}`, shortened(key, KEY_LENGTH_MAX), toggle, {
      class: 'plain',
      title: `Explain ${key}`,
      'aria-expanded': String(isOpen),
    });
    const deletions = () =>
      answering(page.state).map(({ id, entries }) => {
        const seen = isPair(page.state) ? newestOf(page.state, key) : entries.get(key);
        return button(`delete-on-${id}`, `Delete on ${id}`, () => page.run(['del', id, key], seen));
      });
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
              !page.state.isReadOnly && [row(deletions()), this.#changeControls(key)],
              key.length > KEY_LENGTH_MAX && make('p', { id: 'whole-key' }, key),
              this.#explained.lines.map((line) => line && make('div', { class: 'line' }, line)),
            ),
          ),
        ),
    ];
  }

  #changeControls(key) {
    const page = this.#page;
    const change = (option) => page.run(['expire', byId('changing-node').value, key, option]);
    const expire = () => {
      try {
        return change(`ttl=${parseDuration(byId('new-ttl').value)}`);
      } catch (error) {
        return this.#reject(error.message);
      }
    };
    return row(
      make(
        'select',
        { id: 'changing-node', 'aria-label': 'Node that makes the change' },
        answering(page.state).map(({ id }) => make('option', { value: id }, `On ${id}`)),
      ),
      make('label', {}, 'Time to live ', shortInput('new-ttl', '90s', 'none')),
      button('expire', 'Set the expiry', expire),
      button('persist', 'Remove the expiry', () => change('persist')),
      this.#fieldControls(key),
    );
  }

  #fieldControls(key) {
    const page = this.#page;
    const value = answering(page.state)
      .map((node) => node.entries.get(key)?.value)
      .find(hasFields);
    if (!value) return false;
    const [kind, label, text] = value.map
      ? ['map', 'Field', 'Delete the field']
      : ['set', 'Member', 'Remove the member'];
    const remove = () => {
      const name = byId('old-field').value;
      if (name === '') return this.#reject(`Enter the name of the ${label.toLowerCase()}.`);
      return page.run([kind, 'del', byId('changing-node').value, key, name]);
    };
    const input = make('label', {}, `${label} `, shortInput('old-field', 'name', 'none'));
    return make('span', {}, input, ' ', button('delete-field', text, remove));
  }

  #reject(message) {
    return this.#page.attempt(() => Promise.reject(new Error(message)));
  }

  #cell(node, key) {
    const { state } = this.#page;
    const entry = node.entries.get(key);
    if (node.error || !entry) return make('td', {}, '?');
    const isOld = isStale(state, key, entry);
    const timeLeft = timeLeftOf(entry, state.unixMs);
    const content = [
      entry.value
        ? textOf(entry.value, hasFields(entry.value) ? 60 : 24)
        : make('i', {}, entry.version ? 'tombstone' : 'no value'),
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
        title: `Read ${key} on ${node.id}`,
      }),
    );
  }

  #conflicts() {
    const { state, prefix } = this.#page;
    if (state.conflicts.length === 0) return false;
    const scope = prefix && ` under ${shortened(prefix, 24)}`;
    const open = Math.max(state.conflicts.length, openConflictsOf(state));
    const { conflicts } = state;
    const keepAll = () =>
      this.#page.attempt(async () => {
        for (const each of conflicts) await this.#page.backend.run(resolutionOf(each.node, each, 'winner'));
      });
    return make(
      'section',
      { id: 'conflicts' },
      make(
        'h2',
        {},
        `Conflict ledger: ${open} open `,
        make('small', {}, prefix ? `The list shows the conflicts${scope}.` : 'These writes were concurrent.'),
      ),
      !state.isReadOnly &&
        state.conflicts.length > 1 &&
        button('resolve-all', `Keep the ${state.conflicts.length} current values below`, keepAll),
      make(
        'ul',
        {},
        state.conflicts.map((conflict) => this.#conflict(conflict)),
      ),
    );
  }

  #conflict(conflict) {
    const { state } = this.#page;
    const { node, key, field, loser } = conflict;
    const id = [key, ...resolutionOf(node, conflict).slice(4)].join('-');
    const current = newestOf(state, key);
    const seen = { conflict, version: current?.version };
    const keep = (side, text) => [
      ' ',
      button(`keep-${side}-${id}`, text, () => this.#page.run(resolutionOf(node, conflict, side), seen)),
    ];
    const value = field === undefined ? current?.value : fieldOf(current?.value, field);
    return make(
      'li',
      { id: `conflict-${id}` },
      describeConflict(conflict, state.unixMs),
      !state.isReadOnly && [
        keep('winner', `Keep ${current ? textOf(value) : 'the current value'}`),
        keep('loser', loser.value ? `Restore ${textOf(loser.value)}` : 'Delete'),
      ],
    );
  }
}

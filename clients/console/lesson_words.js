// The conditions and placeholders of lessons. No side effects. docs/labs/teaching.md describes them.
//
// They look at a scene: {state, read, call, begun, idOf, backend}. `read` and `call` are the reader's latest, `begun` is
// the result of `marksOf` at the end of the previous task, and idOf(name) is the id of a node that a lesson names.
import {
  agree,
  counterOf,
  describeAgreement,
  describeConflict,
  describeRead,
  fieldOf,
  hasFaults,
  isHeld,
  isPaused,
  isStale,
  newestOf,
  textOf,
  versionOf,
} from './state.js';

const entryOf = (node, key) => (!node.error && node.entries.get(key)) || {};
const conflictOf = ({ state }, key) => state.conflicts.findLast((conflict) => conflict.key === key);
const isRead = ({ read }, node, key) => read?.node === node.id && read.key === key;
const countOf = (call) => call?.outcome?.result?.count;

function hasHigherWon(scene, key) {
  const { winner, loser, decidedBy } = conflictOf(scene, key) ?? {};
  const current = newestOf(scene.state, key)?.version;
  return (
    ['CONFLICT_RULE_COUNTER', 'CONFLICT_RULE_NODE_ID'].includes(decidedBy) &&
    BigInt(winner.version.counter) >= BigInt(loser.version.counter) &&
    current?.counter === winner.version.counter &&
    current.nodeId === winner.version.nodeId
  );
}

function isCall({ call }, state, method, param) {
  const [name, value] = param.split('=');
  return call?.state === state && call.request.method === method && call.request.params?.[name] === value;
}

// The facts that later conditions compare with, as plain data.
export const marksOf = ({ state, call, begun, backend }) => ({
  clocks: Object.fromEntries(state.nodes.map(({ id, status }) => [id, Number(status?.clock.counter ?? 0)])),
  requestId: call?.request.requestId,
  firstCount: begun?.firstCount ?? countOf(call),
  position: backend.timeline?.position,
});

// Each condition is [form, description, test]. The form names its arguments, and WORD… takes all further words. In the
// description, $1 stands for the first argument, and $* for all. The test gets the scene and the arguments.
export const CONDITIONS = {
  agree: ['', 'all nodes have converged', ({ state }) => agree(state)],
  healed: ['', 'all links are healed', ({ state }) => !hasFaults(state)],
  session: ['', 'the session is on', ({ state }) => state.hasSession],
  paused: ['NODE', '$1 is paused', (_, node) => isPaused(node)],
  held: ['NODE', 'the messages of $1 are held', ({ state }, node) => isHeld(state, node)],
  has: ['NODE KEY', '$1 has $2', (_, node, key) => entryOf(node, key).value],
  value: ['NODE KEY VALUE', '$1 has $2 = $3', (_, node, key, text) => entryOf(node, key).value?.text === text],
  field: [
    'NODE KEY FIELD',
    '$2 has the field $3 on $1',
    (_, node, key, name) => fieldOf(entryOf(node, key).value, name),
  ],
  wrote: [
    'NODE KEY',
    'you write $2 on $1',
    ({ begun }, node, key) => {
      const { version } = entryOf(node, key);
      return version?.nodeId === node.id && Number(version.counter) > begun.clocks[node.id];
    },
  ],
  stale: ['NODE KEY', '$2 is stale on $1', ({ state }, node, key) => isStale(state, key, entryOf(node, key))],
  conflict: ['KEY', '$1 has an open conflict', conflictOf],
  higher: ['KEY', 'the higher version has won the conflict of $1', hasHigherWon],
  waits: [
    'NODE KEY',
    'a read of $2 is waiting on $1',
    (scene, node, key) => isRead(scene, node, key) && !scene.read.entry,
  ],
  read: ['NODE KEY', 'you read $2 on $1', (scene, node, key) => isRead(scene, node, key) && scene.read.entry],
  // Only the console has functions.
  call: ['STATE FUNCTION NAME=VALUE', 'a call of $2 with $3 is $1', isCall],
  'same-id': [
    '',
    'the latest call has the request id of the previous task',
    ({ call, begun }) => call?.request.requestId === begun.requestId,
  ],
  counted: [
    'NUMBER',
    'the count is $1 above that of the first call',
    ({ call, begun }, number) => countOf(call) - begun.firstCount === Number(number),
  ],
};

// Each placeholder is [form, text].
export const PLACEHOLDERS = {
  agreement: ['', ({ state }) => describeAgreement(state)],
  value: ['NODE KEY', (_, node, key) => textOf(entryOf(node, key).value, 80)],
  clock: ['NODE', ({ state }, node) => counterOf(node.status?.clock.counter, state.unixMs)],
  version: [
    'NODE KEY',
    ({ state }, node, key) => {
      const { version } = entryOf(node, key);
      return version ? versionOf(version, state.unixMs) : 'none';
    },
  ],
  conflict: [
    'KEY',
    (scene, key) => (conflictOf(scene, key) ? describeConflict(conflictOf(scene, key), scene.state.unixMs) : ''),
  ],
  read: ['', ({ read }) => (read ? describeRead(read) : '')],
  call: ['', ({ call }) => call?.text ?? ''],
};

// Matches "{A}" and "{value A x}". Other braces, as in {"a": 1} or {milk=1}, are ordinary text.
export const PLACEHOLDER = /\{ *([A-Za-z]+(?: [^{}]*)?)\}/g;

export const wordsOf = (text) => text.split(/\s+/).filter(Boolean);

// Replaces the names of nodes by the nodes.
function argumentsOf(scene, form, words) {
  const nodeOf = (id) =>
    scene.state.nodes.find((node) => node.id === id) ?? { id, error: 'There is no such node.', faults: [] };
  return words.map((word, i) => (wordsOf(form)[i] === 'NODE' ? nodeOf(scene.idOf(word)) : word));
}

// A condition is {name, words, isWanted}.
function holds(scene, { name, words, isWanted }) {
  const [form, , test] = CONDITIONS[name];
  return Boolean(test(scene, ...argumentsOf(scene, form, words))) === isWanted;
}

// Returns the first condition that does not hold.
export const unmetOf = (scene, conditions) => conditions.find((condition) => !holds(scene, condition));

// Describes a condition without its "not".
export function describe(scene, { name, words }) {
  const [form, description] = CONDITIONS[name];
  const texts = argumentsOf(scene, form, words).map((each) => each.id ?? each);
  return description.replace(/\$([\d*])/g, (_, place) => (place === '*' ? texts.join(' ') : texts[place - 1]));
}

export const fill = (scene, text = '') =>
  text.replace(PLACEHOLDER, (_, inside) => {
    const [name, ...words] = wordsOf(inside);
    if (!Object.hasOwn(PLACEHOLDERS, name)) return scene.idOf(name);
    const [form, textFor] = PLACEHOLDERS[name];
    return textFor(scene, ...argumentsOf(scene, form, words));
  });

// Returns the answer that has come true at the end of the deciding task, or undefined if none has. Without conditions of
// its own, the right answer rests on those of the task.
export const trueAnswerOf = (scene, { answers }) =>
  answers.find((answer) => answer.if.length > 0 && !unmetOf(scene, answer.if)) ??
  answers.find((answer) => answer.isRight && answer.if.length === 0);

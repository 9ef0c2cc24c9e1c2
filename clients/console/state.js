// Answers questions about the state of a cluster, and describes it in words. No side effects.
//
// A state is {isReadOnly, hasSession, isSampled, unixMs, keys, hasMoreKeys, conflicts, nodes}. The state of a real cluster
// also has:
//   verdict         as `lamppost health -o json` prints it, with the `advice` that the command prints without -o json,
//                   the ids of the nodes that were `late` for it, and whether it `hasStatus` of any node
//   isDataBehind    the keys, entries and conflicts may be older than the status of the nodes
//   isDataOutdated  the latest read of the keys, entries and conflicts is overdue or has failed
// A node is {id, error, status, faults, entries}. `entries` maps keys to {value, version, expiresAt}; a deleted key has
// no value.
// A node without an error has a current status. If its status is merely overdue, a node has an error and `isLate`.
// Status, faults, values, versions and conflicts have the JSON form of docs/reference/api.md.

// Returns a command with its verb as one element: ['map', 'put', 'A', …] becomes ['map put', 'A', …].
export const withWholeVerb = (words) =>
  ['map', 'set'].includes(words[0]) ? [`${words[0]} ${words[1]}`, ...words.slice(2)] : words;
// Whether a whole verb changes its key.
export const isWrite = (verb) => /^(put|incr|expire|del|map .*|set .*)$/.test(verb);

// The longest delay that a node accepts. The page calls such messages "held".
export const HOLD_MS = 3_600_000;
// Under load, the timeline reads its table and its diagram only at this interval.
export const SAMPLED_INTERVAL_MS = 4000;
// The name of a pair's witness as the target of a link fault.
export const WITNESS = 'witness';

export const answering = (state) => state.nodes.filter((node) => !node.error);
// In a pair, every read and write of keys runs on the primary, whichever node receives it.
export const isPair = (state) => state.nodes.some(({ status }) => status?.pair);
// The nodes that can answer such a call now.
export const serving = (state) => answering(state).filter(({ status }) => !status.pair || status.pair.primary);
export const isPaused = (node) => node.faults.some((fault) => fault.pause);
export const faultOf = (from, to) => from.faults.find((fault) => fault.to === to.id);
export const peerOf = (from, to) => (from.error ? undefined : from.status.peers?.find((peer) => peer.nodeId === to.id));
export function isHeld(state, node) {
  const others = answering(state).filter((other) => other !== node);
  const faults = others.length > 0 ? others.map((other) => faultOf(other, node)) : node.faults;
  return faults.length > 0 && faults.every((fault) => msOf(fault?.delay) >= HOLD_MS);
}
export const hasFaults = (state) => state.nodes.some((node) => node.faults.length > 0);
export const openConflictsOf = (state) => Math.max(0, ...answering(state).map(({ status }) => status.ledgerOpen ?? 0));
// Returns a third node that carries the writes of `from` to `to` over links without faults, if there is one.
export const relayOf = (state, from, to) =>
  answering(state).find(
    (other) =>
      other !== from &&
      other !== to &&
      ![from, to, other].some(isPaused) &&
      !faultOf(from, other) &&
      !faultOf(other, to),
  );
export const agree = (state) =>
  state.nodes.every((node) => !node.error && node.status.contentHash === state.nodes[0].status.contentHash);

const LIST = new Intl.ListFormat('en-GB');
export const listOf = (names) => LIST.format(names);
const NUMBER = new Intl.NumberFormat('en-GB');
export const numberOf = (number = 0) => NUMBER.format(number);
export const countOf = (count, noun) => `${numberOf(count)} ${noun}${Number(count) === 1 ? '' : 's'}`;

// Omits the middle of a long text, because similar keys and values usually differ at their ends.
export function shortened(text, length) {
  if (text.length <= length) return text;
  const tail = Math.ceil(length / 3);
  const start = text.slice(0, length - tail - 1).replace(/[\ud800-\udbff]$/, '');
  return `${start}…${text.slice(-tail).replace(/^[\udc00-\udfff]/, '')}`;
}

// A counter in this range comes from a hybrid clock, and is a time in microseconds since 1970.
export const isTime = (counter) => counter >= 1.6e15 && counter < 2 ** 53;

// Returns the number, or the time in UTC. The time has no date if it is on the day of `unixMs`.
export function counterOf(counter = 0, unixMs = 0) {
  if (!isTime(counter)) return String(counter);
  const [day, time] = new Date(counter / 1000).toISOString().split(/[TZ]/);
  return new Date(unixMs).toISOString().startsWith(day) ? time : `${day} ${time}`;
}

export const versionOf = ({ counter, nodeId }, unixMs) => `${counterOf(counter, unixMs)}@${nodeId}`;

// Returns the value of an enum for people: "PEER_STATE_CATCHING_UP" becomes "catching up".
export const enumWord = (name) =>
  name
    .replace(/^([A-Z]+_STATE|CLOCK_KIND|VALUE_TYPE|WRITE_REFUSAL)_/, '')
    .replaceAll('_', ' ')
    .toLowerCase();

// Converts between milliseconds and the JSON form of a Duration, such as "1.500s". A missing one is 0.
export const msOf = (duration = '0s') => Math.round(parseFloat(duration) * 1e6) / 1000;
export const protoDurationOf = (ms) => `${(ms / 1000).toFixed(3)}s`;

export function durationOf(ms = 0) {
  const [size, unit] = [
    [86_400_000, 'days'],
    [3_600_000, 'h'],
    [60_000, 'min'],
    [1000, 's'],
  ].find(([each]) => ms >= 2 * each) ?? [1, 'ms'];
  return `${Number((ms / size).toFixed(ms / size < 10 ? 1 : 0))} ${unit}`;
}

export function bytesOf(count = 0) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, count)) / 10));
  const size = count / 1024 ** power;
  return `${size.toFixed(power > 0 && size < 10 ? 1 : 0)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

// Returns the time in the reader's time zone. The time has no date if it is on the day of `nowMs`.
export function timeOf(ms, nowMs = ms) {
  const local = (each) => new Date(each - new Date(each).getTimezoneOffset() * 60_000).toISOString().split(/[T.]/);
  const [day, time] = local(ms);
  return day === local(nowMs)[0] ? time : `${day} ${time}`;
}

// Parses a text such as "90s" or "2h". Returns milliseconds.
export function parseDuration(text) {
  const [, number, unit] = text.trim().match(/^(\d+(?:\.\d+)?) ?(ms|s|m|h|d)$/) ?? [];
  const ms = Math.round(number * { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 }[unit]);
  if (!(ms > 0)) throw new Error('The time to live needs a positive number and a unit, such as 90s, 30m or 2h.');
  return ms;
}

// "90 s left", "expired", or "" for an entry without an expiry.
export function timeLeftOf({ expiresAt }, unixMs) {
  if (!expiresAt) return '';
  const ms = new Date(expiresAt) - unixMs;
  return ms > 0 ? `${durationOf(ms)} left` : 'expired';
}

// The greatest difference between the wall clocks of a node and of its peers.
export const clockOffsetMsOf = (status) =>
  Math.max(0, ...(status.peers ?? []).map(({ clockOffset }) => Math.abs(msOf(clockOffset))));

export const hasFields = (value) => Boolean(value?.map || value?.set);

// Returns the value of a field, or undefined if the value is no map or lacks the field.
export function fieldOf(value, name) {
  const fields = value?.map?.fields ?? {};
  return Object.hasOwn(fields, name) ? fields[name] : undefined;
}

// Shows a map as "{a=1, b=2}", a set as "{a, b}", and a collection without its elements as "list of 3".
export function textOf(value, length = 24) {
  if (!value) return 'no value';
  if (value.collection) return `${enumWord(value.collection.type)} of ${numberOf(value.collection.size ?? 0)}`;
  if (hasFields(value)) {
    const names = value.set?.members ?? Object.keys(value.map?.fields ?? {}).sort();
    const parts = names.map((name) => (value.set ? name : `${name}=${textOf(fieldOf(value, name), length)}`));
    return shortened(`{${parts.join(', ')}}`, length);
  }
  return shortened(value.text ?? `bytes ${value.data ?? ''}`, length) || '""';
}

// Compares versions as the nodes do. A missing version is older than all others.
function isOlder(a, b) {
  if (!a || !b) return Boolean(b);
  if (a.counter !== b.counter) return BigInt(a.counter) < BigInt(b.counter);
  return a.nodeId === b.nodeId ? BigInt(a.incarnation) < BigInt(b.incarnation) : a.nodeId < b.nodeId;
}

export const isSameVersion = (a, b) => !isOlder(a, b) && !isOlder(b, a);

// The entry with the highest version at any node.
export const newestOf = (state, key) =>
  answering(state)
    .map((node) => node.entries.get(key))
    .reduce((newest, entry) => (isOlder(newest?.version, entry?.version) ? entry : newest), undefined);

export function isStale(state, key, entry) {
  const newest = newestOf(state, key);
  return Boolean(entry?.value || newest?.value) && isOlder(entry?.version, newest?.version);
}

// "cut", "+2 s, 50% lost" or "".
export function describeFault(fault = {}) {
  return [
    fault.pause && 'paused',
    fault.cut && 'cut',
    msOf(fault.delay) && (msOf(fault.delay) >= HOLD_MS ? 'held' : `+${durationOf(msOf(fault.delay))}`),
    fault.drop && `${Math.round(fault.drop * 100)}% lost`,
    fault.duplicate && 'duplicated',
    (fault.reorder || msOf(fault.jitter)) && 'reordered',
  ]
    .filter(Boolean)
    .join(', ');
}

// Whether the version vector of `node` lacks a part of that of `other`.
const isBehind = (node, other) =>
  (other.status.versionVector ?? []).some(
    ({ origin, counter = 0 }) =>
      BigInt(counter) >
      BigInt(
        node.status.versionVector?.find((own) => JSON.stringify(own.origin) === JSON.stringify(origin))?.counter ?? 0,
      ),
  );

// Version vectors also advance without writes. So if each node is behind the other, only unconfirmed writes count.
const waitsFor = (node, other) =>
  node.status.contentHash !== other.status.contentHash &&
  isBehind(node, other) &&
  (!isBehind(other, node) || peerOf(other, node)?.lagKeys > 0);

// Says that the nodes agree, or which node waits for which.
export function describeAgreement(state) {
  if (agree(state)) return `All nodes have converged: content hash ${state.nodes[0].status.contentHash.slice(0, 8)}.`;
  const nodes = answering(state);
  const away = state.nodes.filter((node) => node.error).map((node) => node.id);
  const start = away.length > 0 ? `No response from ${listOf(away)}. The other nodes` : 'The nodes';
  if (nodes.length === 0) return 'No node is responding.';
  if (nodes.length === 1) return `No response from ${listOf(away)}. Only ${nodes[0].id} is responding.`;
  if (nodes.every((node) => node.status.contentHash === nodes[0].status.contentHash)) return `${start} have converged.`;
  const waiting = new Map(); // The waiting nodes, by the nodes that they wait for.
  for (const node of nodes) {
    const ahead = nodes.filter((other) => waitsFor(node, other));
    const names = listOf(ahead.map(({ id }) => id));
    if (names) waiting.set(names, [...(waiting.get(names) ?? []), node.id]);
  }
  const parts = [...waiting].map(
    ([ahead, ids]) => `${listOf(ids)} ${ids.length === 1 ? 'is' : 'are'} missing writes from ${ahead}`,
  );
  return `${start} differ${parts.length > 0 ? ': ' : ''}${parts.slice(0, 3).join('; ')}${parts.length > 3 ? '; …' : '.'}`;
}

// Says where the calls of the node's clients run. Undefined in a cluster.
export function describePair({ pair }) {
  if (!pair) return undefined;
  const { primary, epoch = 0, inSync = [] } = pair;
  const start = primary ? `primary ${primary}` : 'no primary';
  return primary && inSync.length > 0 ? `${start}, epoch ${epoch}, in-sync set: ${inSync.join(', ')}` : start;
}

// Distinguishes the entries of the conflict ledger. Several fields can lose with the same version.
export const identityOf = ({ key, field, loser }) => JSON.stringify([key, field, loser.version]);

// Returns the command that resolves exactly this conflict. `side` is "winner" or "loser".
export function resolutionOf(node, { key, field, loser: { version } }, side) {
  const command = ['resolve', node, key, side, `${version.counter}@${version.nodeId}.${version.incarnation}`];
  return field === undefined ? command : [...command, `field=${field}`];
}

// Returns what the key or element of a conflict holds now, by its ExplainResponse: {value, version, isWinner}. The
// version is that of the key. Without `isWinner`, the value was written after the conflict.
export function presentOf({ field, winner }, { current, expired, fieldWrites = [] }) {
  const whole = expired ? undefined : current?.value;
  const version = current?.version;
  if (field === undefined) {
    // A merge gives the same value a new version. But the size of a collection does not identify its elements.
    const isEqual = !whole?.collection && JSON.stringify(whole) === JSON.stringify(winner.value);
    return { value: whole, version, isWinner: isEqual || isSameVersion(version, winner.version) };
  }
  const writes = expired ? [] : fieldWrites.filter((write) => !write.removed && !write.hidden);
  const isWinner = winner.value
    ? writes.length > 0 && !writes.some((write) => isOlder(winner.version, write.version))
    : writes.length === 0;
  const value = writes.length > 0 ? (fieldOf(whole, field) ?? writes.at(-1).value ?? { text: field }) : undefined;
  return { value, version, isWinner };
}

// Describes the winner or the loser of a conflict.
export const outcomeOf = ({ value, replacesExpired }) =>
  value ? textOf(value, 80) : replacesExpired ? 'the expiry' : 'the deletion';

// Says why the winner of a conflict has won.
export function reasonOf({ winner, loser, decidedBy, field }) {
  const [high, low] = [winner.version.counter, loser.version.counter];
  return {
    CONFLICT_RULE_COUNTER: isTime(low)
      ? `its timestamp is ${durationOf(Math.ceil((high - low) / 1000))} later`
      : `its counter ${high} is higher than ${low}`,
    CONFLICT_RULE_NODE_ID: `the counters are equal, and the node id ${winner.version.nodeId} sorts after ${loser.version.nodeId}`,
    CONFLICT_RULE_INCARNATION: 'the counters and node ids are equal, and its incarnation is newer',
    CONFLICT_RULE_BASE: `a write or deletion replaces concurrent ${field !== undefined ? 'earlier elements, and their increments' : 'increments and renewals, even those with a higher version'}`,
    CONFLICT_RULE_EXPIRY: 'the value had already expired on its node',
    CONFLICT_RULE_UNDO: 'a former primary rolled back the later write, which it had not acknowledged',
    CONFLICT_RULE_TYPE: 'the types differ, and the type with the latest addition wins',
  }[decidedBy];
}

export function describeConflict(conflict, unixMs) {
  const { key, field, winner, loser } = conflict;
  const side = (write) => `${outcomeOf(write)} (${versionOf(write.version, unixMs)})`;
  if (conflict.decidedBy === 'CONFLICT_RULE_UNDO') {
    const before = winner.value ? side(winner) : 'no value';
    return `${shortened(key, 80)}: a former primary rolled back ${side(loser)}, which it had not acknowledged. The key reverted to ${before}.`;
  }
  const place = field === undefined ? '' : `, field ${shortened(field, 80)}`;
  return `${shortened(key, 80)}${place}: ${side(winner)} won over ${side(loser)}, because ${reasonOf(conflict)}.`;
}

// read: {node, key, entry, isStale}, without an entry until the node has answered.
export function describeRead({ node, key, entry, isStale: isOld }) {
  if (!entry) return `The read of ${key} is waiting on ${node}…`;
  return `${node} responded: ${key} ${entry.value ? `= ${textOf(entry.value, 500)}` : 'has no value'}.${isOld ? ' This read was stale.' : ''}`;
}

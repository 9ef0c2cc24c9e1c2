// Describes the health of single members and of the witness, with the four words of docs/reference/health.md. The
// verdict on the whole cluster comes from `lamppost console`. No side effects; state.js describes the state.
import { answering, enumWord, faultOf, HOLD_MS, isPaused, listOf, msOf, peerOf } from './state.js';

const BEHIND_MS = 1000;
const SILENCE_MS = 2000; // After this time without a response, a node calls its peer unreachable.
const STARTING_MS = 10_000; // Peers need a moment to connect to a restarted node.

const wordOf = ({ health = '' } = {}) => health.replace('HEALTH_', '').replace('_', ' ').toLowerCase();
const namesOf = (nodes) => listOf(nodes.map(({ id }) => id));
const isStarting = ({ status }) => msOf(status.uptime) < STARTING_MS;

// When a delay is injected, no response arrives for one round trip, and the node reports its peer as unreachable. Returns
// the node's status without such reports, as long as the delays in both directions explain the silence.
export function statusDespiteDelays(state, node) {
  const correct = (peer) => {
    const other = answering(state).find(({ id }) => id === peer.nodeId);
    if (!other || wordOf(peer) !== 'unreachable' || peer.state !== 'PEER_STATE_SILENT') return peer;
    const faults = [faultOf(node, other), faultOf(other, node)].filter(Boolean);
    const delayMs = faults.reduce((sum, { delay, jitter }) => sum + msOf(delay) + msOf(jitter), 0);
    const isBlocked = delayMs >= HOLD_MS || faults.some(({ cut }) => cut) || [node, other].some(isPaused);
    if (isBlocked || delayMs === 0 || msOf(peer.lastAnswerAge) > delayMs + SILENCE_MS) return peer;
    const isBehind = Math.max(msOf(peer.lag), msOf(peer.lead)) >= BEHIND_MS;
    return { ...peer, health: isBehind ? 'HEALTH_BEHIND' : 'HEALTH_IN_SYNC' };
  };
  return { ...node.status, peers: node.status.peers?.map(correct) };
}

// The nodes, and the peers that the console has no address of, because they have never answered.
export function membersOf(state) {
  const members = new Map(state.nodes.map((node) => [node.id, node]));
  const settled = answering(state).filter((node) => !isStarting(node)); // The others may list themselves as peers.
  for (const { nodeId, address, health } of settled.flatMap(({ status }) => status.peers ?? [])) {
    const id = nodeId || address;
    if (!members.has(id) && health === 'HEALTH_UNREACHABLE')
      members.set(id, { id, address, error: 'The node has not responded yet.', faults: [] });
  }
  return [...members.values()];
}

// The answering nodes with which the answering `node` has this health, in either direction.
const partnersOf = (state, node, word) =>
  answering(state).filter((other) => [peerOf(node, other), peerOf(other, node)].map(wordOf).includes(word));

// The answering nodes that reach the node.
export const witnessesOf = (state, node) =>
  answering(state).filter((other) => peerOf(other, node) && wordOf(peerOf(other, node)) !== 'unreachable');

// How long the node has been missing a write of another node. A node that does not reach it only counts if none does,
// because the others relay its writes.
export function lagMsOf(state, node) {
  const witnesses = witnessesOf(state, node);
  const judges = witnesses.length > 0 ? witnesses : answering(state);
  return Math.max(0, ...judges.map((other) => msOf(peerOf(other, node)?.lag)));
}

// The nodes decide whether a lag counts, so that the console and `lamppost status` agree.
const msIfBehind = (peer, field) => (wordOf(peer) === 'behind' ? msOf(peer[field]) : 0);

// How long the node has been missing a write of a peer that reaches it. The writes of other peers may be relayed.
const backlogMsOf = (state, node) =>
  Math.max(
    0,
    ...witnessesOf(state, node).flatMap((other) => [
      msIfBehind(peerOf(other, node), 'lag'),
      msIfBehind(peerOf(node, other), 'lead'),
    ]),
  );

// Returns {tone, word, detail} for one member. Unlike Status.health, it does not blame a node for a peer that is down.
// During a network partition, it says what the node does for its clients.
export function healthOfMember(state, node) {
  const { serving, waiting } = state.verdict;
  if (node.isLate) return { tone: 'warning', word: 'slow to respond' };
  if (node.error)
    return { tone: 'bad', word: 'unreachable', detail: witnessesOf(state, node).length > 0 && 'from the console' };
  const cut = partnersOf(state, node, 'unreachable');
  const diverged = partnersOf(state, node, 'diverged');
  const detail =
    cut.length > 0
      ? `partitioned from ${namesOf(cut)}`
      : node.status.state !== 'NODE_STATE_SERVING' && enumWord(node.status.state);
  if (diverged.length > 0) return { tone: 'bad', word: 'diverged', detail: `from ${namesOf(diverged)}` };
  if (waiting.includes(node.id)) return { tone: 'warning', word: 'waiting', detail };
  const isFilling = node.status.state === 'NODE_STATE_FILLING';
  if (isFilling || backlogMsOf(state, node) >= BEHIND_MS) return { tone: 'warning', word: 'behind', detail };
  if (cut.length === 0) return { tone: 'good', word: 'in sync', detail };
  return serving.includes(node.id)
    ? { tone: 'good', word: 'serving', detail }
    : { tone: 'warning', word: 'running', detail };
}

// Returns {url, tone, word, detail, record} as the nodes see their witness, or undefined if they have none.
export function healthOfWitness(state) {
  const nodes = answering(state).filter(({ status }) => status.pair?.witness?.url);
  if (nodes.length === 0) return undefined;
  const witnessOf = ({ status }) => status.pair.witness;
  const url = listOf([...new Set(nodes.map((node) => witnessOf(node).url))]);
  const lost = nodes.filter((node) => !witnessOf(node).answers);
  const detail = lost.length > 0 && `to ${namesOf(lost)}`;
  const reader = nodes.find((node) => !lost.includes(node));
  if (!reader) return { url, tone: 'bad', word: 'unavailable', detail };
  const { named = [] } = witnessOf(reader);
  const record =
    named.length > 1
      ? 'either node may serve without its peer'
      : named.length > 0
        ? `only ${named[0]} may serve without its peer`
        : 'neither node may serve without its peer';
  return detail
    ? { url, tone: 'warning', word: 'unavailable', detail, record }
    : { url, tone: 'good', word: 'available', record };
}

// Returns the headline for Page.judge. The sentence of a verdict begins with its level and a colon.
//
// The verdict treats a late node as unreachable, and judges it by the reports of its peers. Those reports can prove a
// problem, but the peers need a few seconds to notice a node that hangs. So a late node prevents a green headline.
export function headlineOf(state) {
  const { served, safe, sentence, findings, advice, late, hasStatus } = state.verdict;
  if (late.length > 0 && (safe || !hasStatus))
    return { tone: 'warning', word: 'No verdict', what: `Waiting for the status of ${listOf(late)}.` };
  const [, word, what] = sentence.match(/^(.*?): (.*)$/s);
  const tone = !served ? 'bad' : safe && findings.length === 0 ? 'good' : 'warning';
  return { tone, word, what, advice };
}

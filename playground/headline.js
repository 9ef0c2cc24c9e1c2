// The headline of the playground. No side effects.
import { agree, describeAgreement } from '../clients/console/state.js';

const nameOf = ({ nodeId, incarnation }) => `${nodeId}.${incarnation}`;

// Returns the highest of the versions of each origin, by nameOf.
function highestOf(versions) {
  const highest = new Map();
  for (const version of versions)
    if (BigInt(version.counter) > BigInt(highest.get(nameOf(version))?.counter ?? 0)) highest.set(nameOf(version), version);
  return highest;
}

// Returns the node with a version vector that counts only those of `versions` that the node has received.
function restricted(node, versions) {
  if (node.error) return node;
  const received = highestOf([
    ...(node.status.versionVector ?? []).map(({ origin, counter }) => ({ ...origin, counter })),
    // The version vector omits a write that the node has received and rejected.
    ...(node.conflicts ?? []).flatMap(({ winner, loser }) => [winner.version, loser.version]),
  ]);
  const known = versions.filter(({ counter, ...origin }) => BigInt(counter) <= BigInt(received.get(nameOf(origin))?.counter ?? 0));
  const versionVector = [...highestOf(known).values()].map(({ counter, ...origin }) => ({ origin, counter }));
  return { ...node, status: { ...node.status, versionVector } };
}

// Nodes also write for themselves, such as the entries of the conflict ledger. While the time is stopped, these writes
// stay in flight. So the headline only says that a node is missing writes if the table shows them.
export function headlineOf(state) {
  const versions = state.nodes.flatMap(({ entries }) => [...entries.values()].flatMap(({ version }) => version ?? []));
  const nodes = state.nodes.map((node) => restricted(node, versions));
  return { tone: agree(state) ? 'good' : 'warning', what: describeAgreement({ ...state, nodes }) };
}

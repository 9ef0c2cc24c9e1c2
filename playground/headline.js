// The headline of the playground. No side effects.
import { agree, describeAgreement } from '../clients/console/state.js';

const nameOf = ({ nodeId, incarnation }) => `${nodeId}.${incarnation}`;

// Returns the node with a version vector that only counts these versions.
function restricted(node, versions) {
  if (node.error) return node;
  const known = new Map(node.status.versionVector?.map(({ origin, counter }) => [nameOf(origin), BigInt(counter)]));
  const vector = new Map();
  for (const { nodeId, incarnation, counter } of versions) {
    const origin = { nodeId, incarnation };
    const name = nameOf(origin);
    if (BigInt(counter) <= (known.get(name) ?? 0n) && BigInt(counter) > BigInt(vector.get(name)?.counter ?? 0))
      vector.set(name, { origin, counter });
  }
  return { ...node, status: { ...node.status, versionVector: [...vector.values()] } };
}

// Nodes also write for themselves, such as the entries of the conflict ledger. While the time is stopped, these writes
// stay in flight. So the headline only says that a node is missing writes if the table shows them.
export function headlineOf(state) {
  const versions = state.nodes.flatMap(({ entries }) => [...entries.values()].flatMap(({ version }) => version ?? []));
  const nodes = state.nodes.map((node) => restricted(node, versions));
  return { tone: agree(state) ? 'good' : 'warning', what: describeAgreement({ ...state, nodes }) };
}

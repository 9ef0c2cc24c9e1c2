// Explains why writes of one key on several nodes, sent at the same time, have caused no conflict.
import { listOf } from './state.js';

const covers = (context, { nodeId, incarnation, counter }) =>
  context.some(
    (entry) =>
      entry.origin.nodeId === nodeId &&
      entry.origin.incarnation === incarnation &&
      BigInt(entry.counter) >= BigInt(counter),
  );

// writes: {node, version} for each successful write. Returns a sentence if the last of them has seen others, or else ''.
export async function describeRace(backend, key, writes) {
  if (writes.some(({ version }) => !version)) return '';
  const last = writes.reduce((a, b) => (BigInt(a.version.counter) > BigInt(b.version.counter) ? a : b));
  const { current } = await backend.run(['explain', last.node, key]).catch(() => ({}));
  if (current?.version.counter !== last.version.counter || current.version.nodeId !== last.node) return '';
  const seen = writes.filter((write) => write !== last && covers(current.causalContext ?? [], write.version));
  if (seen.length === 0) return '';
  return (
    `${last.node} had already received the write of ${listOf(seen.map(({ node }) => node))}, so its own write came ` +
    'after it, and replaced it without a conflict. To make writes concurrent, first pause a node or delay its links.'
  );
}

// Connects the console's page to a simulated cluster. clients/console/backend.js describes run, read and draw.
import { errorOf } from '../clients/console/lesson_text.js';
import { identityOf, isWrite, withWholeVerb } from '../clients/console/state.js';
import { commandsOf, Core, Recording, Timeline } from './core.js';

const KEYS_MAX = 20;
const CONFLICTS_MAX = 20;
const WALL_MS = Date.UTC(2030, 0, 1, 12); // The wall clocks at the beginning.

// Returns the commands that start a cluster of this size.
export function setUp(count) {
  const ids = [...'ABCDEFG'.slice(0, count)].join(' ');
  return `tuning wall_ms=${WALL_MS}\ncluster ${ids}\nquietly start ${ids}\nquietly stabilize\n`;
}

const escaped = (word) =>
  word.replace(/[\0- \\]/g, (character) => `\\${character.charCodeAt(0).toString(8).padStart(3, '0')}`);

export class Backend {
  timeline; // A Timeline or a Recording.
  traps = new Map(); // For the nodes that crash during their next write: "commit" or "send".
  module; // The compiled core.
  #waiting; // A read that waits for its session: {words, resolve}.
  #drawn = {};

  constructor(module) {
    this.module = module;
  }

  // Replaces the cluster by that of a script or a recording. After an error, nothing has changed.
  open(text) {
    if (text.startsWith('{')) return this.#replace(new Recording(this.module, text));
    const timeline = new Timeline(this.module, commandsOf(text));
    if (timeline.mistakes.length > 0) throw errorOf(timeline.mistakes);
    return this.#replace(timeline);
  }

  // As `open`, but a read that waits for its session continues to wait.
  rewind({ text, first }) {
    this.timeline = new Timeline(this.module, commandsOf(text));
    this.timeline.first = first ?? this.timeline.first;
    this.traps.clear();
  }

  seek(position) {
    if (position < this.timeline.position) this.#endWait();
    this.timeline.seek(position);
  }

  // Returns a golden script with its output. A list of commands becomes a script with one block for each.
  withOutput(text) {
    return new Core(this.module).ask('play', /^----$/m.test(text) ? text : text.replace(/^[ \t]*(\w.*)/gm, '$1\n----\n'));
  }

  // Replaces the cluster by that at the beginning of a lesson. Skips the commands that fail; see Timeline.mistakes.
  prepare({ line, commands }) {
    const isTuning = ({ text }) => text.startsWith('tuning ');
    const [wall, ...nodes] = commandsOf(setUp(3)).map(({ text }) => ({ line, text }));
    this.#replace(
      new Timeline(
        this.module,
        commands.some(({ text }) => /^(cluster|node) /.test(text))
          ? commands
          : [wall, ...commands.filter(isTuning), ...nodes, ...commands.filter((command) => !isTuning(command))],
      ),
    );
    this.timeline.first = this.timeline.position;
  }

  async run(words) {
    const [verb, id, key] = withWholeVerb(words);
    if (verb === 'explain') return this.#explain(id, key);
    if (verb === 'get') return this.#get(words);
    if (this.timeline.isReadOnly) throw new Error('A recording takes no commands. Choose "New cluster" to experiment.');
    if (isWrite(verb) && !this.#node(id)?.status)
      throw new Error(`${id} is down. Click it in the picture to start it.`);
    let line = words.map(escaped).join(' ');
    if (isWrite(verb) && this.traps.has(id))
      line = `dying ${id} before ${this.traps.get(id)}: ${line} id=r${Number(this.latestLine('dying')?.match(/ id=r(\d+)$/)?.[1] ?? 0) + 1}`;
    if (isWrite(verb)) this.traps.delete(id);
    const reason = this.timeline.push(line).match(/^\S+ replies ([A-Z_]+)$/m)?.[1];
    if (reason) throw new Error(`The node rejected the write: ${reason}. See docs/reference/api.md.`);
    return undefined;
  }

  async read({ prefix, pinned }) {
    if (this.#waiting && this.#node(this.#waiting.words[1]).mayRead) this.#endWait(this.#answer(this.#waiting.words));
    const { hasSession, nodes } = this.timeline.state();
    const found = [...new Set(nodes.flatMap(({ entries = [] }) => entries.map(([key]) => key)))]
      .filter((key) => key.startsWith(prefix))
      .sort();
    const keys = [...new Set([...pinned, ...found.slice(0, KEYS_MAX)])];
    const conflicts = new Map();
    for (const node of nodes) {
      node.error = node.status ? '' : 'The node is down.';
      node.entries = new Map([...keys.map((key) => [key, {}]), ...(node.entries ?? [])]);
      for (const conflict of node.conflicts ?? []) {
        const name = identityOf(conflict);
        if (!conflicts.has(name) || !conflict.isOpen) conflicts.set(name, { ...conflict, node: node.id });
      }
    }
    const open = [...conflicts.values()].filter(({ isOpen }) => isOpen);
    for (const { status = {} } of nodes) status.ledgerOpen = open.length;
    return {
      isReadOnly: this.timeline.isReadOnly,
      hasSession,
      unixMs: Math.max(...nodes.map(({ unixMs = 0 }) => unixMs)),
      nodes,
      keys,
      hasMoreKeys: found.length > KEYS_MAX,
      conflicts: open.filter(({ key }) => key.startsWith(prefix)).slice(0, CONFLICTS_MAX),
    };
  }

  async draw(options) {
    const { core, entries, position } = this.timeline;
    const { untilUs, events, visibleEvents } = entries[position - 1];
    const request = { ...options, until: options.until ?? untilUs };
    const stamp = JSON.stringify([options, (options.allEvents ? events : visibleEvents) ?? untilUs]);
    if (stamp !== this.#drawn.stamp || core !== this.#drawn.core)
      this.#drawn = { stamp, core, update: core.ask('draw', request) };
    return { ...this.#drawn.update, until: request.until };
  }

  // Returns the latest command between the position `from` and the present that begins with these words.
  latestLine(words, from = 0) {
    const { entries, position } = this.timeline;
    const start = `${words} `;
    return entries.slice(from, position).findLast(({ line }) => line === words || line?.startsWith(start))?.line;
  }

  #node(id) {
    return this.timeline.state().nodes.find((node) => node.id === id);
  }

  #replace(timeline) {
    this.timeline = timeline;
    this.traps.clear();
    this.#endWait();
  }

  #get(words) {
    const { state = 'NODE_STATE_SERVING' } = this.#node(words[1]).status ?? {};
    if (state !== 'NODE_STATE_SERVING')
      throw new Error(`${words[1]} rejects reads, because it is not ready. Let the simulation run.`);
    this.#endWait();
    return this.#node(words[1]).mayRead
      ? this.#answer(words)
      : new Promise((resolve) => {
          this.#waiting = { words, resolve };
        });
  }

  #answer(words) {
    this.timeline.push?.(words.map(escaped).join(' '));
    return new Map(this.#node(words[1]).entries).get(words[2]) ?? {};
  }

  #endWait(entry) {
    this.#waiting?.resolve(entry);
    this.#waiting = undefined;
  }

  #explain(id, key) {
    const { status, entries, conflicts } = this.#node(id);
    const current = new Map(entries).get(key);
    return {
      current,
      fieldWrites: current?.fieldWrites,
      stable: status.stable >= current?.version.counter,
      rivals: conflicts.filter((conflict) => conflict.key === key).slice(-CONFLICTS_MAX),
    };
  }
}

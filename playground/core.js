// Runs the WebAssembly core (core.cc), and moves it back and forth in time.
import { linesOf } from '../clients/console/lesson_text.js';

export const TICK_MS = 50;
const TICK = `run ${TICK_MS}ms`;
const COMMANDS_MAX = 20_000;
const RUN_TICKS_MAX = 12_000; // The core rejects a longer `run`.
const OPEN_MS_MAX = 60_000;
const SNAPSHOTS_MAX = 64;
const SNAPSHOT_COST_MS = 10; // Commands that took this long to run are worth a snapshot.
const PAGE_BYTES = 65_536;
const MISTAKES_MAX = 50;

// Returns {line, text} for each command of a golden script, with or without its expected output.
export function commandsOf(script) {
  let isOutput = false;
  return linesOf(script).filter(({ text }) => {
    isOutput = text === '----' || (isOutput && text !== '');
    return !isOutput && text !== '' && !text.startsWith('#');
  });
}

// One instance of the core, optionally with the memory of an earlier one.
export class Core {
  #exports;
  #handle;
  #log = '';

  constructor(module, snapshot) {
    // The core has no I/O, except that a failed check writes its message.
    const answer = (name, words) => {
      if (name.startsWith('_Z')) throw new Error(`the build lacks the C++ function ${name}`);
      return name === 'fd_write' ? this.#write(...words) : 0;
    };
    const system = new Proxy({}, { get: (_, name) => (...words) => answer(name, words) });
    this.#exports = new WebAssembly.Instance(module, { env: system, wasi_snapshot_preview1: system }).exports;
    const { memory, _initialize: initialize, create } = this.#exports;
    initialize();
    this.#handle = create();
    if (!snapshot) return;
    memory.grow(Math.max(0, Math.ceil((snapshot.length - memory.buffer.byteLength) / PAGE_BYTES)));
    this.#bytes().set(snapshot);
  }

  snapshot() {
    return this.#bytes().slice(0, this.#exports.heap_end());
  }

  // Returns the answer to a request; see Core::Answer. After an error, the instance may be unusable.
  ask(verb, argument = null) {
    const request = new TextEncoder().encode(JSON.stringify([verb, argument]));
    const place = this.#exports.reserve(this.#handle, request.length);
    this.#bytes().set(request, place);
    let start;
    try {
      start = this.#exports.answer(this.#handle);
    } catch (error) {
      throw new Error(`The simulation has stopped: ${this.#log.replace(/.* failed: /s, '').trim() || error.message}`);
    }
    const answer = JSON.parse(new TextDecoder().decode(this.#bytes().subarray(start, this.#bytes().indexOf(0, start))));
    if (answer.error) throw new Error(answer.error);
    return answer;
  }

  #bytes() {
    return new Uint8Array(this.#exports.memory.buffer);
  }

  #write(file, parts, count, written) {
    const words = new Uint32Array(this.#exports.memory.buffer);
    const [start, size] = words.subarray(parts / 4);
    this.#log = (this.#log + new TextDecoder().decode(this.#bytes().subarray(start, start + size))).slice(-1000);
    words[written / 4] = size;
    return 0;
  }
}

// A list of commands, and the cluster after the first `position` of them. The core is deterministic, so going back means
// running the commands again, from the nearest snapshot of its memory.
export class Timeline {
  entries = []; // {line, output, events, visibleEvents, untilUs}
  position = 0;
  first = 0; // The earliest position: the commands before it set the cluster up.
  mistakes = []; // {line, text} for each of the first commands that has failed.
  core;
  #module;
  #snapshots = []; // {position, bytes}, in ascending order.
  #costMs = 0;

  // commands: {line, text} for each of the first commands. Skips those that fail.
  constructor(module, commands) {
    this.#module = module;
    this.core = new Core(module);
    const deadline = performance.now() + OPEN_MS_MAX;
    for (const { line, text } of commands) {
      if (performance.now() > deadline) throw new Error('The script takes too long to play. Shorten it.');
      try {
        this.play(text);
      } catch (error) {
        if (this.mistakes.push({ line, text: error.message }) === MISTAKES_MAX) return;
      }
      if (/^(cluster|node|tuning) /.test(text) || (/^(quietly|bug) /.test(text) && this.first === this.position - 1))
        this.first = this.position;
    }
    if (this.state().nodes.length === 0)
      this.mistakes.push({ line: 1, text: 'the script has no nodes. Begin it with a line such as "cluster A B C".' });
  }

  // As `push`, but splits a long `run` into ticks. So the positions stay the same when `text()` is played again.
  play(line) {
    const ticks = line.match(/^run (\d+)ms$/)?.[1] / TICK_MS;
    if (!Number.isInteger(ticks) || ticks === 0 || ticks > RUN_TICKS_MAX) return this.push(line);
    let output = '';
    for (let i = 0; i < ticks; ++i) output += this.push(TICK);
    return output;
  }

  // Runs a command in place of all commands after the position. Returns its output. After an error, nothing has changed.
  push(line = TICK) {
    if (this.position >= COMMANDS_MAX)
      throw new Error('This simulation has reached its maximum length. Go back, or start a new cluster.');
    const begin = performance.now();
    try {
      this.entries.splice(this.position, Infinity, { line, ...this.core.ask('run', line) });
    } catch (error) {
      const { position } = this;
      this.position = Infinity;
      this.seek(position);
      throw error;
    }
    this.#snapshots = this.#snapshots.filter(({ position }) => position <= this.position);
    ++this.position;
    this.#costMs += performance.now() - begin;
    if (this.#costMs > SNAPSHOT_COST_MS) this.#takeSnapshot();
    return this.entries.at(-1).output;
  }

  seek(target) {
    const { position = 0, bytes } = this.#snapshots.findLast((snapshot) => snapshot.position <= target) ?? {};
    if (target < this.position || position > this.position) {
      this.core = new Core(this.#module, bytes);
      this.position = position;
    }
    while (this.position < target) this.core.ask('run', this.entries[this.position++].line);
  }

  // Whether the entry is a command of the reader, or has added to the diagram.
  isEvent(index) {
    return (
      this.entries[index].line !== TICK || this.entries[index].visibleEvents !== this.entries[index - 1]?.visibleEvents
    );
  }

  // Returns the commands until the position, with adjacent ticks joined.
  text() {
    return this.entries
      .slice(0, this.position)
      .map(({ line }) => `${line}\n`)
      .join('')
      .replace(
        new RegExp(`^(?:${TICK}\n){1,10000}`, 'gm'),
        (ticks) => `run ${(ticks.length / (TICK.length + 1)) * TICK_MS}ms\n`,
      );
  }

  state() {
    const [state, details] = this.core.ask('state');
    return { ...state, nodes: state.nodes.map((node, i) => ({ ...node, ...details[i] })) };
  }

  // Returns {nowMs, messages}. Only messages with a client's write have a `detail`.
  wire() {
    const { nowMs, messages } = this.core.ask('wire');
    return {
      nowMs,
      messages: messages.map(([number, from, to, counter, sentMs, dueMs, isHeld, what, detail]) => ({
        number,
        from,
        to,
        counter,
        sentMs,
        dueMs,
        isHeld,
        what,
        detail,
      })),
    };
  }

  // Keeps the snapshots dense near the present, and sparse long ago.
  #takeSnapshot() {
    const all = this.#snapshots;
    this.#costMs = 0;
    all.push({ position: this.position, bytes: this.core.snapshot() });
    if (all.length <= SNAPSHOTS_MAX) return;
    const worths = all
      .slice(0, -1)
      .map(({ position }, i) => (all[i + 1].position - (all[i - 1]?.position ?? 0)) / (this.position - position));
    all.splice(worths.indexOf(Math.min(...worths)), 1);
  }
}

function headerOf(line) {
  try {
    const header = JSON.parse(line);
    if (Array.isArray(header.ids) && header.entries.at(-1).untilUs >= 0) return header;
  } catch {
    // Reported below.
  }
  throw new Error('A text that begins with "{" must be a recording from ./run soak --replay SEED --draw FILE.playground.');
}

// A run of the simulator from `./run soak --replay SEED --draw FILE.playground`; see tests/sim/drawing.h. It reads like a
// Timeline, but takes no commands.
export class Recording {
  isReadOnly = true;
  first = 1;

  constructor(module, text) {
    const end = text.indexOf('\n');
    ({
      title: this.title,
      problems: this.problems,
      ids: this.ids,
      entries: this.entries,
    } = headerOf(text.slice(0, end)));
    this.position = this.entries.length;
    this.core = new Core(module);
    this.core.ask('open', text.slice(end + 1));
  }

  seek(target) {
    this.position = target;
  }

  isEvent() {
    return true;
  }

  state() {
    const past = this.entries.slice(0, this.position);
    return {
      nodes: this.ids.map((id) => ({
        id,
        faults: [],
        mayRead: true,
        ...past.findLast((entry) => entry.id === id)?.node,
      })),
    };
  }

  wire() {
    return { nowMs: this.entries[this.position - 1].untilUs / 1000, messages: [] };
  }
}

// The stage of a lesson on the simulated cluster, and the conditions that only the playground has.
// clients/console/lesson_stage.js describes the functions of a stage.
import { CONDITIONS } from '../clients/console/lesson_words.js';
import { hasFaults } from '../clients/console/state.js';
import { TICK_MS } from './core.js';

const WAIT_MS = 30_000; // Of simulated time.
const TICKS_PER_LOOK = 4;

const isFlying = ({ backend }, from, to, key) =>
  backend.timeline
    .wire()
    .messages.some((message) => message.from === from.id && message.to === to.id && message.detail.startsWith(`${key} `));

Object.assign(CONDITIONS, {
  down: ['NODE', '$1 is down', (_, { status }) => !status],
  ready: ['NODE', '$1 has finished starting', (_, { status }) => status?.incarnationNumber > 0],
  incarnation: [
    'NODE NUMBER',
    '$1 is in its incarnation $2',
    (_, { status }, number) => status?.incarnationNumber === Number(number),
  ],
  clock: ['NODE NUMBER', 'the clock of $1 shows $2', (_, { status }, counter) => status?.clock.counter === counter],
  hybrid: ['NODE', '$1 runs with the hybrid clock', (_, { status }) => status?.clockKind === 'CLOCK_KIND_HYBRID'],
  unknown: ['NODE KEY', '$1 has no trace of $2', (_, node, key) => !node.error && !node.entries.get(key)?.version],
  flying: ['NODE NODE KEY', '$3 is in flight from $1 to $2', isFlying],
  did: [
    'WORD…',
    'the script has "$*"',
    ({ backend }, ...words) => backend.latestLine(words.join(' '), backend.timeline.first),
  ],
  just: [
    'WORD…',
    'you run "$*"',
    ({ backend, begun }, ...words) => backend.latestLine(words.join(' '), begun.position),
  ],
});

export class SimulatedStage {
  isCurrent = true;
  #page;

  // page: needs `backend`, `read`, `run` and `refresh`. Only the functions that start or stop the time need a Playground.
  constructor(page) {
    this.#page = page;
  }

  idOf(name) {
    return name;
  }

  adviceFor(task) {
    return task.time !== 'stopped' && !this.#page.time.saved.isRunning && 'The simulation is stopped. Click Run.';
  }

  onTask(task) {
    this.#page.time.saved.isRunning = task.time !== 'stopped';
  }

  onWork() {
    this.#page.time.saved.isRunning = false;
  }

  prepare(lesson) {
    this.#page.backend.prepare(lesson);
  }

  leave() {
    const { backend } = this.#page;
    const { timeline } = backend;
    const state = timeline.state();
    const lines = [
      (backend.latestLine('bug') ?? 'bug none') !== 'bug none' && 'bug none',
      hasFaults(state) && 'mend',
      timeline.wire().messages.some(({ isHeld }) => isHeld) && 'release',
      state.hasSession && 'session off',
      ...state.nodes.map(({ id, status }) => !status && `start ${id}`),
    ];
    backend.traps.clear();
    for (const line of lines.filter(Boolean)) timeline.push(line);
    this.#page.time.saved.isRunning = true;
  }

  // Returns the output of the command.
  perform({ text, words }) {
    const page = this.#page;
    const { nodes } = page.backend.timeline.state();
    // The core rejects a malformed read.
    if (words[0] !== 'get' || words.length !== 3 || !nodes.some(({ id }) => id === words[1]))
      return page.backend.timeline.play(text);
    page.run(words);
    return '';
  }

  // Lets the time pass as fast as possible, unless the task has stopped it.
  async reaches(isDone, task) {
    const page = this.#page;
    for (let ms = 0; ms < WAIT_MS; ms += TICKS_PER_LOOK * TICK_MS) {
      await page.refresh();
      // The response to a read may be on its way to the page.
      if (page.read && !page.read.entry)
        await new Promise((wake) => {
          setTimeout(wake);
        });
      if (isDone()) return true;
      if (task.time === 'stopped') break;
      for (let i = 0; i < TICKS_PER_LOOK; ++i) page.backend.timeline.push();
    }
    return false;
  }

  checkpoint() {
    const { timeline } = this.#page.backend;
    return { text: timeline.text(), first: timeline.first };
  }

  async rewind(checkpoint) {
    this.#page.backend.rewind(checkpoint);
    await this.#page.refresh();
    return true;
  }
}

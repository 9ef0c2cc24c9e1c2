// The playground: the console's page on a simulated cluster, with crashes, disks, scripts and addresses to share.
import compressedCore from 'core.wasm.gz';
import '../clients/diagram/viewer.js';
import { button, byId, create, hint, make, row, show } from '../clients/console/elements.js';
import { CONDITIONS } from '../clients/console/lessons.js';
import consoleLessons from '../clients/console/lessons.txt';
import { Page } from '../clients/console/page.js';
import { Backend, setUp } from './backend.js';
import clockLessons from './lessons/clocks.txt';
import faultLessons from './lessons/faults.txt';
import { TimeView } from './time.js';

const ADDRESS_INTERVAL_MS = 400; // Browsers limit how often a page may change its address.
const OUTPUT_LINES_MAX = 30;
const DRAWN_EVENTS = 20;
const DAY_MS = 86_400_000;

const statusOf = (page, id) => page.state.nodes.find((node) => node.id === id)?.status;

Object.assign(CONDITIONS, {
  down: ['$1 is down', (page, id) => !statusOf(page, id)],
  ready: ['$1 has finished starting', (page, id) => statusOf(page, id)?.incarnationNumber > 0],
  clock: ['the clock of $1 shows $2', (page, id, counter) => statusOf(page, id)?.clock.counter === counter],
  hybrid: ['$1 runs with the hybrid clock', (page, id) => statusOf(page, id)?.clockKind === 'CLOCK_KIND_HYBRID'],
  unknown: [
    '$1 has no trace of $2',
    (page, id, key) => !page.state.nodes.find((node) => node.id === id)?.entries.get(key)?.version,
  ],
  did: [
    'the script has "$*"',
    (page, ...words) => page.backend.latestLine(words.join(' '), page.backend.timeline.first),
  ],
  flying: [
    '$3 is in flight from $1 to $2',
    (page, from, to, key) =>
      page.backend.timeline
        .wire()
        .messages.some((message) => message.from === from && message.to === to && message.detail.startsWith(`${key} `)),
  ],
});

// The commands so far as text, to read, change, share and replace.
class ScriptTab {
  name = 'Script';
  #page;
  #draft; // The reader's text, until it is played or the tab is left.

  constructor(page) {
    this.#page = page;
  }

  render() {
    const page = this.#page;
    const { timeline } = page.backend;
    if (!byId('script')) this.#draft = undefined;
    const text = this.#draft ?? timeline.text?.() ?? '';
    const play = (read) =>
      page.attempt(async () => {
        await page.open(await read());
        this.#draft = undefined;
      });
    const onchange = ({ target }) =>
      play(() =>
        target.files[0].text().finally(() => {
          target.value = '';
        }),
      );
    const output = timeline.entries
      .slice(0, timeline.position)
      .map((entry) => entry.output)
      .join('')
      .split('\n')
      .slice(-OUTPUT_LINES_MAX);
    return [
      hint(
        'These commands lead to the current state. The address of this page contains them: send it to share the state.',
      ),
      make('textarea', {
        id: 'script',
        rows: 8,
        spellcheck: 'false',
        'aria-label': 'Script',
        oninput: ({ target }) => {
          this.#draft = target.value;
        },
        value: text,
      }),
      row(
        button('play', 'Play this text', () => play(() => byId('script').value), { class: 'primary' }),
        button(
          'add-output',
          'Add the output',
          () =>
            page.attempt(() => {
              this.#draft = page.backend.withOutput(byId('script').value);
            }),
          { title: 'Turns the text into a golden test' },
        ),
        make('label', {}, 'Open a script, lesson or recording ', make('input', { id: 'file', type: 'file', onchange })),
      ),
      make('pre', { id: 'output', 'aria-label': 'Latest output' }, output.join('\n')),
    ];
  }
}

class Playground extends Page {
  time = new TimeView(this);
  #ownLessons = ''; // From a file or the address.
  #addressTimer;
  #hasBadAddress = false;

  constructor(backend) {
    super(backend);
    this.diagram.events = DRAWN_EVENTS;
    this.tabs.push(new ScriptTab(this));
    for (const text of [clockLessons, consoleLessons, faultLessons]) this.lessons.load(text);
    const onchange = ({ target }) => {
      const count = Number(target.value);
      target.value = '';
      this.attempt(() => this.open(setUp(count)));
    };
    byId('lessons').before(
      create(
        make(
          'select',
          { id: 'new-cluster', 'aria-label': 'New cluster', onchange },
          make('option', { value: '' }, 'New cluster…'),
          [2, 3, 4, 5, 6, 7].map((value) => make('option', { value }, `${value} nodes`)),
        ),
      ),
    );
    byId('read-only').after(create(make('p', { id: 'bug', class: 'bad' })));
    addEventListener('hashchange', () => this.attempt(() => this.openAddress()));
    addEventListener('beforeunload', () => this.#updateAddress());
  }

  // Opens a script, lessons or a recording.
  async open(text) {
    const [title] = text.startsWith('{') ? [] : this.lessons.load(text);
    if (title) this.#ownLessons = text;
    else this.backend.open(text);
    this.#hasBadAddress = false;
    this.time.saved.isRunning = false;
    this.diagram.unfreeze();
    await this.refresh();
    await this.lessons.start(title ?? '');
  }

  // After a reload, the page continues where it was. Any other address starts with the time stopped.
  async openAddress() {
    this.#hasBadAddress = true;
    const isReload = performance.getEntriesByType('navigation')[0]?.type === 'reload' && !this.state;
    const address = new URLSearchParams((isReload && this.saved.address) || location.hash.slice(1));
    const script = address.get('script') ?? setUp(3);
    const lessons = address.get('lessons') ?? '';
    const [title] = this.lessons.load(lessons);
    this.#ownLessons = lessons;
    if (isReload) {
      this.backend.rewind({ text: script, first: this.saved.first });
    } else {
      await this.open(script);
      this.lessons.suggested = title;
    }
    this.#hasBadAddress = false;
  }

  onStep(step) {
    this.diagram.unfreeze();
    if (step.answers.length === 0) this.time.saved.isRunning = step.time !== 'stopped';
  }

  adviceFor(step) {
    if (step.time === 'stopped') return 'After a wrong click, undo the step.';
    return !this.time.saved.isRunning && 'The simulation is stopped. Click Run.';
  }

  checkpoint() {
    const { timeline } = this.backend;
    return timeline.text && { text: timeline.text(), first: timeline.first };
  }

  rewind(checkpoint) {
    this.time.saved.isRunning = false;
    this.backend.rewind(checkpoint);
  }

  nodeControls({ id, error, status }) {
    const { traps } = this.backend;
    const action = (name, text, ...words) => button(name, text, () => this.run(words));
    if (error) {
      return row(
        action('start', 'Start', 'start', id),
        action('wipe', 'Wipe its disk', 'wipe', id),
        this.backend.latestLine(`save ${id}`) && action('restore', 'Restore the old copy', 'restore', id),
        action('skip', 'Stay down for a day', 'tick', `${DAY_MS}ms`),
      );
    }
    const onchange = ({ target }) => (target.value ? traps.set(id, target.value) : traps.delete(id)) && this.render();
    const otherClock = status.clockKind === 'CLOCK_KIND_HYBRID' ? 'logical' : 'hybrid';
    const changeClock = () =>
      this.attempt(async () => {
        await this.backend.run(['stop', id]);
        await this.backend.run(['clock', otherClock, id]);
        await this.backend.run(['restart', id]);
      });
    const interrupted = this.backend.latestLine(`dying ${id}`)?.replace(/^.*?: /, '');
    return row(
      action('crash', 'Crash', 'crash', id),
      make(
        'select',
        { id: 'trap', 'aria-label': 'Crash during the next write', onchange },
        [
          ['', 'Crash at the next write…'],
          ['commit', 'before the commit'],
          ['send', 'after the commit'],
        ].map(([value, text]) => make('option', { value, selected: value === (traps.get(id) ?? '') }, text)),
      ),
      action('save', 'Copy its disk', 'save', id),
      button('clock', `Restart with the ${otherClock} clock`, changeClock),
      interrupted &&
        button('retry', 'Retry the write', () => this.attempt(() => this.backend.timeline.push(interrupted))),
      hint(status.incarnationNumber ? `incarnation ${status.incarnationNumber}` : 'starting; this takes up to 2 s of simulated time'),
    );
  }

  render() {
    super.render();
    this.time.render();
    const bug = this.backend.latestLine('bug')?.slice(4) ?? 'none';
    show(
      byId('bug'),
      bug !== 'none' && button('bug-off', `Switch off the bug ${bug}`, () => this.run(['bug', 'none'])),
    );
    this.#addressTimer ??= setTimeout(
      () => this.#updateAddress(),
      this.time.saved.isRunning ? 5 * ADDRESS_INTERVAL_MS : ADDRESS_INTERVAL_MS,
    );
  }

  #updateAddress() {
    const { timeline } = this.backend;
    const address = new URLSearchParams({
      ...(timeline.text && { script: timeline.text() }),
      ...(this.#ownLessons && { lessons: this.#ownLessons }),
    });
    Object.assign(this.saved, { address: String(address), first: timeline.text && timeline.first });
    this.#addressTimer = undefined;
    if (this.#hasBadAddress && timeline.position === timeline.first) return; // The reader may want to correct it.
    if (location.hash !== `#${address}`) history.replaceState(null, '', `#${address}`);
  }
}

async function main() {
  document.title = document.querySelector('h1').textContent = 'Lamppost playground';
  const bytes = await new Response(
    new Blob([compressedCore]).stream().pipeThrough(new DecompressionStream('gzip')),
  ).arrayBuffer();
  const backend = new Backend(await WebAssembly.compile(bytes));
  backend.open(setUp(3));
  const page = new Playground(backend);
  await page.attempt(() => page.openAddress());
}

main().catch((error) => {
  byId('headline').textContent = `The playground cannot start in this browser: ${error.message}`;
});

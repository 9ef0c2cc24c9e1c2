// The playground: the console's page on a simulated cluster, with crashes, disks, scripts and addresses to share.
import compressedCore from 'core.wasm.gz';
import '../clients/diagram/viewer.js';
import { button, byId, create, hint, make, row, show } from '../clients/console/elements.js';
import { errorOf, hasLessons } from '../clients/console/lesson_text.js';
import consoleLessons from '../clients/console/lessons.txt';
import { Page } from '../clients/console/page.js';
import { Address } from './address.js';
import { Backend, setUp } from './backend.js';
import { headlineOf } from './headline.js';
import clockLessons from './lessons/clocks.txt';
import faultLessons from './lessons/faults.txt';
import { mistakesOf } from './rehearsal.js';
import { ScriptTab } from './script_tab.js';
import { SimulatedStage } from './stage.js';
import { TimeView } from './time.js';

const DRAWN_EVENTS = 20;
const DAY_MS = 86_400_000;

class Playground extends Page {
  time = new TimeView(this);
  judge = headlineOf;
  #scriptTab = new ScriptTab(this);
  #ownLessons = ''; // From the Script tab or the address.
  #address = new Address(() => this.#wantedAddress());
  #shownCommands;
  #hasBadAddress = false;

  constructor(backend) {
    super(backend);
    this.diagram.events = DRAWN_EVENTS;
    this.tabs.push(this.#scriptTab);
    this.lessons.stage = new SimulatedStage(this);
    this.#adoptLessons('');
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
  }

  // Opens a script, lessons or a recording. After an error, nothing has changed.
  async open(text) {
    if (!text.startsWith('{') && hasLessons(text)) {
      await this.#checkLessons(text);
      this.#adoptLessons(text);
      this.#hasBadAddress = false;
      return this.lessons.start(this.lessons.suggested);
    }
    this.backend.open(text);
    this.lessons.forget();
    this.read = undefined;
    this.#hasBadAddress = false;
    this.time.saved.isRunning = false;
    this.diagram.unfreeze();
    return undefined;
  }

  // After a reload, the page continues where it was. Any other address starts with the time stopped.
  async openAddress() {
    const isReload = performance.getEntriesByType('navigation')[0]?.type === 'reload' && !this.state;
    const saved = isReload && this.saved.address;
    const address = new URLSearchParams(saved || location.hash.slice(1));
    const script = address.get('script') ?? setUp(3);
    const lessons = address.get('lessons') ?? '';
    if (saved) {
      this.backend.rewind({ text: script, first: this.saved.first });
    } else {
      this.#hasBadAddress = true;
      if (lessons) this.#scriptTab.offer(lessons);
      await this.#scriptTab.check('The lesson in the address', () => this.#checkLessons(lessons));
      await this.#scriptTab.check('The script in the address', () =>
        this.open(script).catch((error) => {
          this.#scriptTab.offer(script);
          throw error;
        }),
      );
    }
    this.#adoptLessons(lessons);
  }

  async #checkLessons(text) {
    const mistakes = await mistakesOf(this.backend.module, text);
    if (mistakes.length > 0) throw errorOf(mistakes);
  }

  #adoptLessons(text) {
    this.#ownLessons = text;
    [this.lessons.suggested] = this.lessons.load(clockLessons, consoleLessons, faultLessons, text);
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
    // While the time runs, the commands change in every frame, but only by their last ticks.
    const commands = this.time.saved.isRunning && this.backend.timeline.text?.().replace(/run \d+ms\n$/, '');
    if (commands && commands === this.#shownCommands) this.#address.updateSoon();
    else this.#address.update();
    this.#shownCommands = commands;
  }

  #wantedAddress() {
    const { timeline } = this.backend;
    const address = new URLSearchParams({
      ...(timeline.text && { script: timeline.text() }),
      ...(this.#ownLessons && { lessons: this.#ownLessons }),
    });
    // The reader may want to correct a bad address.
    const isKept = this.#hasBadAddress && timeline.position === timeline.first;
    Object.assign(this.saved, { address: !isKept && String(address), first: timeline.text && timeline.first });
    return isKept ? undefined : String(address);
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

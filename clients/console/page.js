// Holds the views of the page together: passes their commands to the backend, and shows them its state.
import { ClusterView } from './cluster.js';
import { DataTab } from './data.js';
import { DiagramView } from './diagram.js';
import { badge, button, byId, make, remembered, show } from './elements.js';
import { Lessons } from './lessons.js';
import { agree, describeAgreement, isStale, isWrite, numberOf, withWholeVerb } from './state.js';

const PINNED_MAX = 10;
const OUTDATED_MS = 2000; // If a refresh takes longer, the page marks its old content as out of date.

// The name of the view with the picture of the nodes, the tabs and the diagram.
export const TIMELINE = 'Timeline';

export class Page {
  state; // See state.js. Undefined until the backend has answered.
  read; // The reader's latest read; see describeRead.
  prefix = '';
  // `pinned` has the keys that the reader has used last. The table shows them first. `call` is the latest function call.
  saved = remembered('page', { view: undefined, tab: 'Data', pinned: [], call: undefined });
  // The views besides the timeline. A view is like a tab, and may also have a `count` and the functions `open()` and `close()`.
  views = [];
  // Returns the headline for a state: {tone, word, what, advice}. The word and the advice may be missing.
  judge = (state) => ({ tone: agree(state) ? 'good' : 'warning', what: describeAgreement(state) });
  #refreshed = Promise.resolve();
  #outdated; // The headline that replaces the verdict while the whole state is out of date.

  // backend: an object with the functions run, read and draw of backend.js.
  constructor(backend) {
    this.backend = backend;
    // A tab has a `name` and `render()`. The page calls its `refresh()` while it is open, without waiting for it.
    // It may also have a `reset()`; see resetViews.
    this.tabs = [new DataTab(this)];
    this.cluster = new ClusterView(this);
    this.diagram = new DiagramView(this);
    this.lessons = new Lessons(this);
  }

  // Runs a command of the backend as `attempt` does.
  run(command, seen) {
    return this.attempt(() => this.#run(command, seen));
  }

  // Runs an action, and shows its effect or its error. Returns whether it has succeeded. A control's listener must return
  // the promise, so that the control waits for it (see elements.js).
  async attempt(action) {
    show(byId('message'));
    try {
      await action();
      return true;
    } catch (error) {
      show(
        byId('message'),
        `${error.message} `,
        button('dismiss', 'Close', () => show(byId('message'))),
      );
      return false;
    } finally {
      await this.refresh();
    }
  }

  // Reads the state and shows it, after any refresh that is in progress. Starts to refresh the open tab and the diagram,
  // but does not wait for them. Waits for `pause()` before the diagram, so that an animation can spread the work over two
  // frames.
  refresh(pause) {
    this.#refreshed = this.#refreshed
      .then(async () => {
        const { view } = this;
        const timer = setTimeout(() => this.markOutdated('lamppost console is slow to respond.'), OUTDATED_MS);
        this.state = await this.backend
          .read(view ? undefined : { prefix: this.prefix, pinned: this.saved.pinned })
          .finally(() => clearTimeout(timer));
        this.#outdated = undefined;
        this.#refreshTab(view ?? this.tab);
        this.render();
        await pause?.();
        if (!view) this.diagram.follow();
      })
      .catch((error) => this.markOutdated(error.message, 'bad'));
    return this.#refreshed;
  }

  #refreshTab(tab) {
    if (!tab.refresh || tab.refreshingSince) return;
    tab.refreshingSince = performance.now();
    tab.refresh().finally(() => {
      tab.refreshingSince = undefined;
      this.render();
    });
  }

  get tab() {
    return this.tabs.find(({ name }) => name === this.saved.tab) ?? this.tabs[0];
  }

  // Undefined while the timeline is open.
  get view() {
    return this.views.find(({ name }) => name === this.saved.view);
  }

  // Opens a view, or a tab of the timeline.
  openTab(name) {
    const view = this.views.find((each) => each.name === name);
    if (view !== this.view) {
      this.view?.close?.();
      view?.open?.();
    }
    this.saved.view = view?.name ?? TIMELINE;
    if (!view) this.saved.tab = name;
    this.render();
    this.refresh();
  }

  pin(key) {
    if (!this.saved.pinned.includes(key)) this.saved.pinned = [key, ...this.saved.pinned].slice(0, PINNED_MAX);
  }

  // Clears the filters, forms and opened rows of the timeline and of the functions, and lets the diagram follow the
  // cluster. Takes effect with the next refresh.
  resetViews() {
    this.prefix = '';
    for (const part of [...this.tabs, ...this.views, this.diagram]) part.reset?.();
  }

  nodeControls(node) {} // A subclass can return further controls for the chosen node.

  // Replaces the verdict by the reason, and dims the page, until the backend returns a new state.
  markOutdated(reason, tone = 'warning') {
    this.#outdated = { tone, word: 'No verdict', what: reason, advice: this.state && 'The data below is out of date.' };
    this.#showHeadline(this.#outdated);
    document.querySelector('main').classList.add('outdated');
  }

  render() {
    const { state, view } = this;
    document.body.className = view ? '' : 'timeline';
    document.querySelector('main').hidden = false;
    document.querySelector('main').classList.toggle('outdated', Boolean(this.#outdated));
    this.#showHeadline(this.#outdated ?? this.judge(state));
    const isSlow = (part) => performance.now() - part.refreshingSince > OUTDATED_MS;
    byId('slow').hidden = !(view ? [view] : [this.tab, this.diagram]).some(isSlow);
    byId('read-only').hidden = !state.isReadOnly;
    byId('sampled').hidden = !state.isSampled;
    const views = [...this.views, { name: TIMELINE }].map(({ name, count }) =>
      button(
        `view-${name}`,
        [name, count > 0 && make('span', { class: 'count' }, numberOf(count))],
        () => this.openTab(name === TIMELINE ? this.tab.name : name),
        { 'data-repeats': true, 'aria-pressed': String(name === (view?.name ?? TIMELINE)) },
      ),
    );
    show(byId('views'), views.length > 1 && views);
    this.lessons.render();
    show(byId('view'), view && make('div', { id: `${view.name.toLowerCase()}-view` }, view.render()));
    if (!view) this.#renderTimeline();
  }

  #renderTimeline() {
    this.cluster.render();
    const tabs = this.tabs.map(({ name }) =>
      button(`tab-${name}`, name, () => this.openTab(name), { 'aria-pressed': String(name === this.tab.name) }),
    );
    show(byId('tabs'), tabs.length > 1 && tabs);
    show(byId('tab'), this.tab.render());
  }

  #showHeadline({ tone, word, what, advice }) {
    byId('headline').className = `finding ${tone}`;
    show(byId('headline'), word && [badge(tone, word), ' '], make('b', {}, what), advice && ` ${advice}`);
  }

  async #run(command, seen) {
    const [verb, node, key] = withWholeVerb(command);
    if (verb !== 'get') {
      await this.backend.run(command, seen);
      if (isWrite(verb)) this.pin(key);
      return;
    }
    const read = { node, key };
    this.read = read;
    this.render();
    try {
      read.entry = await this.backend.run(command);
      read.isStale = isStale(this.state, key, read.entry);
    } finally {
      if (!read.entry && this.read === read) this.read = undefined;
    }
  }
}

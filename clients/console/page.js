// Holds the views of the page together: passes their commands to the backend, and shows them its state.
import { ClusterView } from './cluster.js';
import { DataTab } from './data.js';
import { DiagramView } from './diagram.js';
import { button, byId, remembered, show } from './elements.js';
import { Lessons } from './lessons.js';
import { agree, describeAgreement, isStale, isWrite, withWholeVerb } from './state.js';

const PINNED_MAX = 10;

export class Page {
  state; // See state.js. Undefined until the backend has answered.
  read; // The reader's latest read; see describeRead.
  prefix = '';
  // `pinned` has the keys that the reader has used last. The table shows them first. `call` is the latest function call.
  saved = remembered('page', { tab: 'Data', pinned: [], call: undefined });
  #refreshed = Promise.resolve();

  // backend: an object with the functions run, read, draw and prepare of backend.js.
  constructor(backend) {
    this.backend = backend;
    // A tab has a `name` and `render()`. The page calls its `refresh()` while it is open, without waiting for it.
    this.tabs = [new DataTab(this)];
    this.cluster = new ClusterView(this);
    this.diagram = new DiagramView(this);
    this.lessons = new Lessons(this);
  }

  // Runs a command of the backend as `attempt` does.
  run(command) {
    return this.attempt(() => this.#run(command));
  }

  // Runs an action, and shows its effect or its error. Returns whether it has succeeded.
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

  // Reads the state and shows it, after any refresh that is in progress. Waits for `pause()` before the diagram, so that an
  // animation can spread the work over two frames.
  refresh(pause) {
    this.#refreshed = this.#refreshed
      .then(async () => {
        this.state = await this.backend.read({ prefix: this.prefix, pinned: this.saved.pinned });
        const { tab } = this;
        tab.refreshing ??= tab.refresh?.().finally(() => {
          tab.refreshing = undefined;
          this.render();
        });
        this.render();
        await pause?.();
        await this.diagram.follow();
      })
      .catch((error) => this.showFailure(error));
    return this.#refreshed;
  }

  get tab() {
    return this.tabs.find(({ name }) => name === this.saved.tab) ?? this.tabs[0];
  }

  openTab(name) {
    this.saved.tab = name;
    this.render();
    this.refresh();
  }

  pin(key) {
    if (!this.saved.pinned.includes(key)) this.saved.pinned = [key, ...this.saved.pinned].slice(0, PINNED_MAX);
  }

  // A page with control over the time overrides these functions.
  nodeControls(node) {} // Returns further controls for the chosen node.
  onStep(step) {} // A step of a lesson begins, or begins again.
  adviceFor(step) {} // Returns a sentence if the step cannot end without further help.
  checkpoint() {} // Returns the present state as plain data, if `rewind` can return to it.
  rewind(checkpoint) {}

  showFailure(error) {
    show(byId('agreement'), error.message);
    byId('agreement').className = 'bad';
    document.body.classList.add('disconnected');
  }

  render() {
    const { state } = this;
    document.body.classList.remove('disconnected');
    show(byId('agreement'), agree(state) ? '✓ ' : '≠ ', describeAgreement(state));
    byId('agreement').className = agree(state) ? 'good' : 'bad';
    byId('read-only').hidden = !state.isReadOnly;
    byId('sampled').hidden = !state.isSampled;
    this.lessons.render();
    this.cluster.render();
    show(
      byId('tabs'),
      this.tabs.map(({ name }) =>
        button(`tab-${name}`, name, () => this.openTab(name), { 'aria-pressed': String(name === this.tab.name) }),
      ),
    );
    show(byId('tab'), this.tab.render());
  }

  async #run(command) {
    const [verb, node, key] = withWholeVerb(command);
    if (verb !== 'get') {
      await this.backend.run(command);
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

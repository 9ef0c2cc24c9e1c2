// The space-time diagram: follows the latest events, or stands still and moves by steps. viewer.js makes it interactive.
import { byId, hint, show } from './elements.js';
import { SAMPLED_INTERVAL_MS } from './state.js';

const PAGE_EVENTS = 20;
const FONT_PX = 14; // With this size of the page's text, the drawing has its original size.

function download(name, type, text) {
  const href = URL.createObjectURL(new Blob([text], { type }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

export class DiagramView {
  events = 2 * PAGE_EVENTS; // In one drawing.
  refreshingSince; // While `follow` waits for a drawing.
  #page;
  #isDue = false; // `follow` was called during that wait.
  #followedAt = -Infinity;
  #drawings = byId('drawings');
  #frozen; // {until, steps}; undefined while the diagram follows the cluster.
  #shown = {}; // The backend's drawing on the screen.
  #requests = 0;
  #width = 0; // Of the room for the drawing, in pixels.
  #zoom = 1;
  #isAtEnd = true;

  constructor(page) {
    this.#page = page;
    byId('freeze').onclick = () => (this.#frozen ? page.attempt(() => this.unfreeze()) : this.#freeze());
    for (const [id, steps] of Object.entries({
      earlier: -PAGE_EVENTS,
      'step-back': -1,
      'step-on': 1,
      later: PAGE_EVENTS,
    })) {
      byId(id).onclick = () => this.#move(steps);
    }
    for (const id of ['all-events', 'key']) {
      byId(id).addEventListener('input', () => {
        if (this.#frozen) this.#frozen.steps = 0;
        this.#draw();
      });
    }
    for (const [ending, type] of [
      ['svg', 'image/svg+xml'],
      ['html', 'text/html'],
    ]) {
      byId(`save-${ending}`).onclick = () =>
        page.attempt(async () => {
          const files = await page.backend.draw({
            ...this.#options(),
            until: this.#shown.until,
            width: undefined,
            files: true,
          });
          download(`diagram.${ending}`, type, files[ending]);
        });
    }
    // A new drawing would lose the selection and the focus.
    for (const kind of ['pointerdown', 'focusin']) {
      this.#drawings.addEventListener(kind, ({ target }) => target.closest('[data-event]') && this.#freeze());
    }
    this.#drawings.onscroll = ({ target }) => {
      this.#isAtEnd = target.scrollTop + target.clientHeight > target.scrollHeight - 40;
    };
    new ResizeObserver(() => {
      this.#width = this.#drawings.clientWidth;
      this.#zoom = parseFloat(getComputedStyle(document.body).fontSize) / FONT_PX;
      if (!this.#frozen) this.#shown.drawing = undefined; // Scrolls to the end again.
      if (page.state) this.#draw();
    }).observe(this.#drawings);
  }

  // Draws the latest events, unless the diagram is frozen. Keeps at most one such request pending.
  async follow() {
    this.#isDue = Boolean(this.refreshingSince);
    if (this.#isDue || this.#frozen) return;
    if (this.#page.state.isSampled && performance.now() < this.#followedAt + SAMPLED_INTERVAL_MS) return;
    this.#followedAt = this.refreshingSince = performance.now();
    await this.#draw().finally(() => {
      this.refreshingSince = undefined;
    });
    if (this.#isDue) await this.follow();
  }

  // Clears the filters and the selection, and unfreezes the diagram.
  reset() {
    byId('key').value = '';
    byId('all-events').checked = false;
    this.unfreeze();
  }

  // Takes effect with the next refresh of the page.
  unfreeze() {
    this.#frozen = undefined;
    this.#followedAt = -Infinity;
    this.#shown.drawing = undefined;
    show(byId('freeze'), 'Freeze');
    byId('freeze').className = '';
  }

  #freeze() {
    if (this.#frozen) return;
    this.#frozen = { until: this.#shown.until, steps: 0 };
    ++this.#requests;
    show(byId('freeze'), 'Go live');
    byId('freeze').className = 'primary';
  }

  // Moves the end of the drawing, but not beyond the first or the latest event.
  async #move(steps) {
    this.#freeze();
    const frozen = this.#frozen;
    const { earlier, later, history } = await this.#page.backend.draw({ ...this.#options(), steps: 0, events: 1 });
    frozen.steps = Math.min(later, Math.max(history.events.length > 0 ? -earlier : 0, frozen.steps + steps));
    this.#shown.drawing = undefined;
    await this.#draw();
  }

  #options() {
    return {
      ...this.#frozen,
      events: this.#page.state.isSampled ? PAGE_EVENTS : this.events,
      width: Math.floor(this.#width / this.#zoom) - 1,
      key: byId('key').value,
      allEvents: byId('all-events').checked,
    };
  }

  async #draw() {
    if (this.#width === 0) return; // The timeline is hidden.
    const drawings = this.#drawings;
    const number = ++this.#requests;
    const update = await this.#page.backend.draw(this.#options()).catch((error) => ({ error }));
    if (number !== this.#requests) return;
    const before = this.#shown.drawing;
    this.#shown = update;
    if (update.error) show(drawings, hint(update.error.message));
    if (update.error || update.drawing === before) return;
    drawings.innerHTML = update.drawing; // clients/diagram has escaped all keys and values.
    globalThis.loadDiagram(
      update.history,
      Math.min(this.#zoom, this.#width / drawings.querySelector('svg').viewBox.baseVal.width),
    );
    if (!before || this.#isAtEnd) drawings.scrollTop = drawings.scrollHeight;
  }
}

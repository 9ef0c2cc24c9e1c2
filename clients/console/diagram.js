// The space-time diagram: follows the latest events, or stands still and moves by steps. viewer.js makes it interactive.
import { byId, hint, show } from './elements.js';

const EVENTS = 40;
const FONT_PX = 14;  // With this size of the page's text, the drawing has its original size.

function download(name, type, text) {
  const href = URL.createObjectURL(new Blob([text], { type }));
  Object.assign(document.createElement('a'), { href, download: name }).click();
  URL.revokeObjectURL(href);
}

export class DiagramView {
  #page;
  #drawings = byId('drawings');
  #frozen;     // {until, steps}; undefined while the diagram follows the cluster.
  #shown = {};  // The backend's answer on the screen.
  #requests = 0;

  constructor(page) {
    this.#page = page;
    byId('freeze').onclick = () => (this.#frozen ? this.unfreeze() : this.#freeze());
    for (const [id, steps] of Object.entries({ earlier: -EVENTS / 2, 'step-back': -1, 'step-on': 1, later: EVENTS / 2 })) {
      byId(id).onclick = () => this.#move(steps);
    }
    for (const id of ['heartbeats', 'key']) {
      byId(id).addEventListener('input', () => {
        if (this.#frozen) this.#frozen.steps = 0;
        this.#draw();
      });
    }
    for (const [ending, type] of [['svg', 'image/svg+xml'], ['html', 'text/html']]) {
      byId(`save-${ending}`).onclick = () => page.attempt(async () => {
        const files = await page.backend.draw({ ...this.#options(), until: this.#shown.until, width: undefined, files: true });
        download(`diagram.${ending}`, type, files[ending]);
      });
    }
    // A new drawing would lose the selection and the focus.
    for (const kind of ['pointerdown', 'focusin']) {
      this.#drawings.addEventListener(kind, ({ target }) => target.closest('[data-event]') && this.#freeze());
    }
    new ResizeObserver(() => {
      if (!this.#frozen) this.#shown.drawing = undefined;  // Scrolls to the end again.
      if (page.state) this.#draw();
    }).observe(this.#drawings);
  }

  async follow() {
    if (!this.#frozen) await this.#draw();
  }

  unfreeze() {
    this.#frozen = undefined;
    this.#shown.drawing = undefined;
    show(byId('freeze'), 'Freeze');
    byId('freeze').className = '';
    return this.#draw();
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

  #zoom() {
    return parseFloat(getComputedStyle(document.body).fontSize) / FONT_PX;
  }

  #options() {
    return { ...this.#frozen, events: EVENTS, width: Math.floor(this.#drawings.clientWidth / this.#zoom()) - 1,
      key: byId('key').value, heartbeats: byId('heartbeats').checked };
  }

  async #draw() {
    const drawings = this.#drawings;
    const number = ++this.#requests;
    const update = await this.#page.backend.draw(this.#options()).catch((error) => ({ error }));
    if (number !== this.#requests) return;
    const before = this.#shown.drawing;
    this.#shown = update;
    if (update.error) show(drawings, hint(update.error.message));
    if (update.error || update.drawing === before) return;
    const isAtEnd = !before || drawings.scrollTop + drawings.clientHeight > drawings.scrollHeight - 40;
    drawings.innerHTML = update.drawing;  // clients/diagram has escaped all keys and values.
    globalThis.loadDiagram(update.history, Math.min(this.#zoom(), drawings.clientWidth / drawings.querySelector('svg').viewBox.baseVal.width));
    if (isAtEnd) drawings.scrollTop = drawings.scrollHeight;
  }
}

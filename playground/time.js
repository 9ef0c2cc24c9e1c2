// Time and messages in the reader's hands: the time bar, the list of messages, and their symbols in the picture.
import { button, byId, create, hint, make, remembered, show } from '../clients/console/elements.js';
import { counterOf, shortened } from '../clients/console/state.js';
import { TICK_MS } from './core.js';

const SPEEDS = [0.1, 0.25, 1, 4];
const REFRESH_MS = 300; // Between two updates of the other views while the time runs.
const IDLE_TICKS = 200; // After so many ticks without an event, the time waits for the reader.
const FRAME_MS_MAX = 50; // A slow machine slows the simulation down instead of piling up work.
const LISTED_MAX = 12;

// Verb, label and key.
const ACTIONS = [
  ['deliver', 'Deliver', 'd'],
  ['drop', 'Drop', 'x'],
  ['double', 'Duplicate', 'c'],
  ['hold', 'Hold', 'h'],
  ['last', 'First', 'f'],
];
const HELP = {
  deliver: 'Deliver it now',
  drop: 'Drop it',
  double: 'Send a second copy',
  hold: 'Hold it back while the simulation runs',
  last: 'Let it overtake all others',
};

export class TimeView {
  saved = remembered('time', { isRunning: false, speed: 0.25 });
  wire = { nowMs: 0, messages: [] };
  #page;
  #chosen; // The number of the message that the reader has clicked in the picture.
  #owedMs = 0; // Simulated time since the latest tick.
  #frameAt = 0;
  #refreshAt = 0; // When the other views are due; 0: they are up to date.

  constructor(page) {
    this.#page = page;
    byId('diagram').prepend(
      create(make('div', { id: 'time' })),
      create(make('section', { id: 'messages', 'aria-label': 'Messages in flight', tabindex: -1 })),
    );
    byId('picture').after(create(make('svg', { id: 'flight', 'aria-hidden': 'true' })));
    for (const kind of ['pointerdown', 'focusin'])
      byId('messages').addEventListener(kind, () => this.setRunning(false));
    byId('all-events').addEventListener('input', () => this.render());
    document.addEventListener('keydown', ({ key, target, ctrlKey, metaKey, altKey }) => {
      if (ctrlKey || metaKey || altKey || target.matches('input:not([type=range]), select, textarea')) return;
      const verb = ACTIONS.find((action) => action[2] === key)?.[0];
      const message = target.closest('#messages li') ?? byId('messages').querySelector('li');
      (verb ? message?.querySelector(`.${verb}`) : byId({ r: 'run', s: 'step', b: 'back' }[key]))?.click();
    });
    requestAnimationFrame((now) => this.#frame(now));
  }

  get #timeline() {
    return this.#page.backend.timeline;
  }

  setRunning(isRunning) {
    if (this.saved.isRunning === isRunning) return;
    this.saved.isRunning = isRunning;
    this.#page.refresh();
  }

  render() {
    this.wire = this.#timeline.wire();
    show(byId('time'), this.#bar());
    const hadFocus = byId('messages').contains(document.activeElement);
    show(byId('messages'), this.#timeline.isReadOnly ? this.#findings() : this.#list());
    if (hadFocus && !byId('messages').contains(document.activeElement)) byId('messages').focus({ preventScroll: true });
    this.#fly();
  }

  #frame(now) {
    requestAnimationFrame((next) => this.#frame(next));
    const elapsedMs = Math.min(FRAME_MS_MAX, now - this.#frameAt);
    this.#frameAt = now;
    if (this.#refreshAt && now >= this.#refreshAt) {
      this.#refreshAt = 0;
      this.#page.refresh(
        () =>
          new Promise((next) => {
            setTimeout(next, REFRESH_MS / 6);
          }),
      );
    }
    if (!this.saved.isRunning || !this.#page.state || this.#isIdle()) return;
    this.#owedMs += elapsedMs * this.saved.speed;
    if (this.#owedMs >= TICK_MS) {
      for (; this.#owedMs >= TICK_MS; this.#owedMs -= TICK_MS) this.#tick();
      this.wire = this.#timeline.wire();
      this.#refreshAt ||= now + REFRESH_MS;
    }
    this.#fly();
  }

  // After going back, the time replays the commands that followed.
  #tick() {
    const timeline = this.#timeline;
    try {
      if (timeline.position < timeline.entries.length) timeline.seek(timeline.position + 1);
      else timeline.push?.();
    } catch (error) {
      this.saved.isRunning = false;
      this.#page.attempt(() => Promise.reject(error));
    }
  }

  #isIdle() {
    const { position, entries, isReadOnly } = this.#timeline;
    return position === entries.length && (isReadOnly || position - this.#previousEvent() > IDLE_TICKS);
  }

  // The position just before the latest event.
  #previousEvent() {
    let index = this.#timeline.position - 1;
    while (index > this.#timeline.first && !this.#timeline.isEvent(index)) --index;
    return Math.max(index, this.#timeline.first);
  }

  #move(action) {
    this.saved.isRunning = false;
    this.#owedMs = 0;
    this.#page.attempt(() => {
      action();
      this.#page.diagram.unfreeze();
    });
  }

  #seek(position) {
    this.#page.read = undefined;
    this.#move(() => this.#page.backend.seek(position));
  }

  #step() {
    const timeline = this.#timeline;
    const next = timeline.entries.findIndex((_, index) => index >= timeline.position && timeline.isEvent(index));
    this.#move(() => (next >= 0 ? timeline.seek(next + 1) : timeline.push?.('step')));
  }

  #bar() {
    const { saved } = this;
    const { first, position, entries } = this.#timeline;
    const onchange = ({ target }) => {
      saved.speed = SPEEDS[target.selectedIndex];
    };
    const state = saved.isRunning ? (this.#isIdle() ? 'idle' : 'running') : 'stopped';
    return make(
      'div',
      { class: 'row', 'data-repeats': true },
      button('back', '‹ Back', () => this.#seek(this.#previousEvent()), { title: 'Undo the latest event (B)' }),
      button('run', saved.isRunning ? 'Stop' : 'Run', () => this.setRunning(!saved.isRunning), {
        class: 'primary',
        title: 'Run or stop the simulation (R)',
      }),
      button('step', 'Step ›', () => this.#step(), { title: 'Run until the next write arrives at a node (S)' }),
      make(
        'select',
        { id: 'speed', 'aria-label': 'Speed', onchange },
        SPEEDS.map((speed) => make('option', { selected: speed === saved.speed }, `${speed}×`)),
      ),
      make('input', {
        id: 'position',
        type: 'range',
        'aria-label': 'Position in time',
        min: first,
        max: entries.length,
        value: position,
        oninput: ({ target }) => this.#seek(Number(target.value)),
      }),
      make('span', { id: 'now' }, `${(this.wire.nowMs / 1000).toFixed(2)} s, ${state}`),
    );
  }

  #findings() {
    const { title, problems } = this.#timeline;
    return [
      make('h2', {}, title),
      make('pre', { class: problems ? 'bad' : 'good' }, problems || 'No invariant was violated.'),
      hint(
        'This is a recording. Its diagram also counts heartbeats as events, so its numbers differ from the versions in the table.',
      ),
    ];
  }

  #list() {
    const { messages } = this.wire;
    const listed = messages
      .filter(({ detail, isHeld }) => detail || isHeld || byId('all-events').checked)
      .sort((a, b) => a.isHeld - b.isHeld || a.dueMs - b.dueMs);
    const shown = listed.filter(({ number }, i) => i < LISTED_MAX || number === this.#chosen);
    const others = [
      listed.length > shown.length && `${listed.length - shown.length} more follow.`,
      messages.length > listed.length && ' The dots in the picture are heartbeats and answers.',
    ];
    return [
      make('h2', {}, 'Messages in flight ', make('small', {}, others)),
      shown.length === 0
        ? hint('No write is in flight.')
        : make(
            'ul',
            {},
            shown.map((message) => this.#item(message)),
          ),
    ];
  }

  #item({ number, from, to, counter, isHeld, what, detail }) {
    const action = ([verb, label, key]) =>
      button(
        `${verb}-${number}`,
        isHeld && verb === 'hold' ? 'Release' : label,
        () => this.#page.run([isHeld && verb === 'hold' ? 'release' : verb, `#${number}`]),
        { class: verb, title: `${HELP[verb]} (${key.toUpperCase()})` },
      );
    return make(
      'li',
      { id: `message-${number}`, 'data-link': `${from}->${to}`, 'data-detail': detail },
      make(
        'span',
        {},
        make('b', {}, `${from} → ${to} `),
        shortened(detail.replace(/^a record of the conflict ledger/, 'a ledger record') || what, 24),
        make('small', {}, ` sent at ${counterOf(counter, this.#page.state.unixMs)}`),
      ),
      make('span', {}, ACTIONS.map(action)),
    );
  }

  // Draws each write as an envelope with its counter, and all other messages as dots.
  #fly() {
    const { places, viewBox } = this.#page.cluster;
    const envelopes = [];
    let dots = '';
    for (const message of this.wire.messages) {
      const [a, b] = [message.from, message.to].map((id) => places.find(({ node }) => node.id === id));
      if (!a || !b) continue; // The picture still shows the previous cluster.
      const progress = message.isHeld
        ? 0.5
        : Math.min(1, (this.wire.nowMs + this.#owedMs - message.sentMs) / Math.max(1, message.dueMs - message.sentMs));
      const [dx, dy] = [b.x - a.x, b.y - a.y];
      const border = Math.max(
        0.25,
        Math.min(0.5, (a.width / 2 + 16) / Math.abs(dx), (a.height / 2 + 10) / Math.abs(dy)),
      );
      const share = border + (1 - 2 * border) * progress;
      const [x, y] = [a.x + dx * share, a.y + dy * share].map((value) => value.toFixed(1));
      if (!message.detail) dots += `M${x} ${y}h0`;
      else if (envelopes.length < 2 * LISTED_MAX) envelopes.unshift(this.#envelope(message, x, y));
    }
    if (byId('flight').getAttribute('viewBox') !== viewBox) byId('flight').setAttribute('viewBox', viewBox);
    show(byId('flight'), make('path', { d: dots }), envelopes);
  }

  #envelope({ number, counter }, x, y) {
    const onclick = () => {
      this.#chosen = number;
      this.render();
      byId(`deliver-${number}`)?.focus();
    };
    return make(
      'g',
      { id: `envelope-${number}`, transform: `translate(${x} ${y})`, onclick },
      make('rect', { x: -14, y: -8, width: 28, height: 16, rx: 3 }),
      make('text', { y: 4 }, counter < 1000 ? counter : `…${String(counter).slice(-2)}`),
    );
  }
}

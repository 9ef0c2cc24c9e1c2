// The picture of the nodes, their witness and their links, and the faults that a click on them injects.
import { button, byId, hint, make, row, show, tintOf } from './elements.js';
import { healthOfWitness } from './health.js';
import {
  clockOffsetMsOf,
  counterOf,
  countOf,
  describeFault,
  durationOf,
  enumWord,
  faultOf,
  hasFaults,
  HOLD_MS,
  isHeld,
  isPaused,
  isTime,
  msOf,
  peerOf,
  relayOf,
  shortened,
  WITNESS,
} from './state.js';

// In units of the picture.
const WIDTH = 400;
const NODE = { width: 92, height: 36 };
const LETTER = { width: 7.2, height: 16 };

const NOTABLE_LAG_MS = 500; // Under load, every link has a shorter lag.
const RELAY_MS = 1000; // A third node relays a write after this time.

// Stands for the witness among the nodes of the picture. The console does not call the witness, so it shows what the
// nodes report about it.
const WITNESS_NODE = { id: WITNESS, faults: [] };
const hasWitness = (node) => Boolean(node.status?.pair?.witness?.url);

// Shortens the beginning of a long id, because ids usually differ at their ends.
function nameOf(node) {
  const [room, suffix] = isPaused(node) ? [3, ' paused'] : [10, ''];
  return (node.id.length > room ? `…${node.id.slice(1 - room)}` : node.id) + suffix;
}

function stateOf(node) {
  if (node.error) return 'no response';
  const { pair } = node.status;
  if (pair && !pair.primary) return 'no primary';
  if (node.status.state !== 'NODE_STATE_SERVING') return enumWord(node.status.state);
  if (node.status.writeRefusal) return 'no writes';
  if (pair) return pair.primary === node.id ? 'primary' : 'replica';
  const counter = String(node.status.clock.counter ?? 0);
  if (isTime(counter)) return counterOf(counter).slice(-12);
  return `clock ${counter.length > 7 ? `…${counter.slice(-5)}` : counter}`;
}

// Returns the style of a link and its labels, from the most complete to the shortest.
function lookOf(a, b) {
  const faults = [describeFault(faultOf(a, b)), describeFault(faultOf(b, a))];
  const fault = [...new Set(faults)].filter(Boolean).join(' / ');
  const peers = [peerOf(a, b), peerOf(b, a)].filter(Boolean);
  const states = peers.map(({ state }) => enumWord(state)).filter((state) => state !== 'live');
  const lag = Math.max(
    0,
    ...peers.filter((peer) => msOf(peer.lag) >= NOTABLE_LAG_MS).map(({ lagKeys }) => lagKeys ?? 0),
  );
  const isOff = [a, b].some(isPaused) || peers.length === 0;
  const condition = fault || (isOff ? '' : states[0]);
  const parts = [condition, fault && faults.includes('') && 'one way', lag > 0 && `lag ${lag}`].filter(Boolean);
  const isCut = isOff || fault.includes('cut') || states.includes('down');
  return {
    style: isCut ? 'cut' : condition ? 'disturbed' : 'whole',
    labels: parts.length > 0 ? [parts.join(', '), parts[0], '!'] : [],
  };
}

// As lookOf, for the link from a node to its witness.
function lookOfWitnessLink(node) {
  if (node.error || isPaused(node)) return { style: 'cut', labels: [] };
  const label = describeFault(faultOf(node, WITNESS_NODE)) || (node.status.pair.witness.answers ? '' : 'down');
  return label ? { style: 'cut', labels: [label, '!'] } : { style: 'whole', labels: [] };
}

// Returns the first label that fits on the line from a to b, with its box. Adds the box to `taken`.
function placeLabel(labels, a, b, taken) {
  for (const text of labels) {
    for (const share of [0.5, 0.42, 0.58, 0.34, 0.66, 0.26, 0.74]) {
      const box = {
        x: a.x + (b.x - a.x) * share,
        y: a.y + (b.y - a.y) * share,
        width: text.length * LETTER.width + 2,
        height: LETTER.height,
      };
      const overlaps = (other) =>
        2 * Math.abs(box.x - other.x) < box.width + other.width &&
        2 * Math.abs(box.y - other.y) < box.height + other.height;
      if (taken.some(overlaps) || 2 * Math.min(box.x, WIDTH - box.x) < box.width) continue;
      taken.push(box);
      return { ...box, text };
    }
  }
  return undefined;
}

// Places the nodes on an ellipse that fills the picture.
function placeNodes(nodes, height) {
  const angles = nodes.map((_, i) => 2 * Math.PI * (nodes.length === 2 ? 0.75 + i / 2 : i / nodes.length));
  const stretch = (values, size, margin) => {
    const [low, high] = [Math.min(...values), Math.max(...values)];
    return values.map(
      (value) => margin + (size - 2 * margin) * (high - low < 0.01 ? 0.5 : (value - low) / (high - low)),
    );
  };
  const xs = stretch(angles.map(Math.sin), WIDTH, NODE.width / 2 + 3);
  const ys = stretch(
    angles.map((angle) => -Math.cos(angle)),
    height,
    NODE.height / 2 + 3,
  );
  return nodes.map((node, i) => ({ node, x: xs[i], y: ys[i], ...NODE }));
}

function describeDirection(from, to) {
  const peer = peerOf(from, to);
  const lag =
    peer?.lagKeys > 0
      ? `${to.id} has not confirmed ${countOf(peer.lagKeys, 'key')} for ${durationOf(msOf(peer.lag))}`
      : 'no lag';
  const facts = peer ? [describeFault(faultOf(from, to)), enumWord(peer.state), peer.detail, lag] : ['unknown'];
  return `${from.id} → ${to.id}: ${facts.filter(Boolean).join(', ')}. `;
}

export class ClusterView {
  places = []; // {node, x, y, width, height} in the picture.
  viewBox;
  #page;
  #chosen = []; // The id of a node, or the two ids of a link.

  constructor(page) {
    this.#page = page;
  }

  render() {
    const { state } = this.#page;
    // The first place is at the top, and the others follow clockwise, so the first node stays on the left.
    const parts = state.nodes.some(hasWitness) ? [WITNESS_NODE, ...[...state.nodes].reverse()] : state.nodes;
    const [a, b] = this.#chosen.map((id) => parts.find((node) => node.id === id));
    const start = hint(
      state.isReadOnly
        ? 'Click a link or a node to see its state.'
        : 'Click a link to delay or cut it, or a node to pause it.',
    );
    const healAll = hasFaults(state) && this.#action('heal-all', 'Heal everything', 'mend');
    const [controls, facts] = a ? this.#controls(a, b) : [start];
    show(byId('picture'), this.#picture(parts));
    show(
      byId('chosen-part'),
      row(controls, healAll),
      a && !b && !state.isReadOnly && this.#page.nodeControls(a),
      facts,
      this.#relayNote(),
    );
  }

  // A delay or cut of one link seems to have no effect if a third node relays the writes. Says so, and offers to apply the
  // fault to all links of the receiver.
  #relayNote() {
    const { state } = this.#page;
    const links = state.nodes.flatMap((from) => state.nodes.map((to) => ({ from, to, fault: faultOf(from, to) })));
    const link = links.find(
      ({ from, to, fault }) => (fault?.cut || msOf(fault?.delay) > RELAY_MS) && relayOf(state, from, to),
    );
    if (!link) return false;
    const { from, to, fault } = link;
    const [verb, ...command] = fault.cut
      ? ['Cut', 'cut', to.id, '*']
      : ['Delay', 'delay', to.id, '*', `${msOf(fault.delay)}ms`];
    return make(
      'div',
      { id: 'relay', class: 'row' },
      hint(
        `${to.id} still receives the writes of ${from.id} after a second or two, because ${relayOf(state, from, to).id} relays them.`,
      ),
      this.#action('all-ways', `${verb} all links to ${to.id}`, ...command),
    );
  }

  #picture(nodes) {
    const height = nodes.length <= 3 ? 130 : 32 * nodes.length + 20;
    const places = placeNodes(nodes, height);
    Object.assign(this, { places, viewBox: `0 0 ${WIDTH} ${height}` });
    const taken = [...places];
    const labels = [];
    const links = places.flatMap((a, i) =>
      places.slice(i + 1).map((b) => {
        const isToWitness = a.node === WITNESS_NODE;
        if (isToWitness && b.node.status && !hasWitness(b.node)) return false;
        const look = isToWitness ? lookOfWitnessLink(b.node) : lookOf(a.node, b.node);
        const ids = nodes[0] === WITNESS_NODE ? [b.node.id, a.node.id] : [a.node.id, b.node.id];
        const ends = { x1: a.x, y1: a.y, x2: b.x, y2: b.y };
        const attributes = this.#clickable('link', ids, look.style, look.labels[0] ?? look.style);
        const label = placeLabel(look.labels, a, b, taken);
        if (label)
          labels.push(
            make('text', { class: 'link-label', x: label.x, y: label.y + 4, onclick: attributes.onclick }, label.text),
          );
        return make(
          'g',
          attributes,
          make('line', { class: 'reach', ...ends }),
          make('line', { class: 'wire', ...ends }),
        );
      }),
    );
    const boxes = places.map(({ node, x, y }) => {
      const { style, text } = this.#lookOfBox(node);
      return make(
        'g',
        this.#clickable('node', [node.id], style, isPaused(node) ? 'paused' : text),
        make('rect', { x: x - NODE.width / 2, y: y - NODE.height / 2, rx: 9, ...NODE }),
        make('text', { class: 'name', x, y: y - 3 }, nameOf(node)),
        make('text', { x, y: y + 12 }, text),
      );
    });
    return make('svg', { viewBox: this.viewBox, role: 'group' }, links, labels, boxes);
  }

  // Returns the classes of the box of a node or of the witness, and the text below its name.
  #lookOfBox(node) {
    const { state } = this.#page;
    if (node !== WITNESS_NODE)
      return { style: `${tintOf(state, node.id)}${node.error || isPaused(node) ? ' off' : ''}`, text: stateOf(node) };
    const health = healthOfWitness(state);
    if (health?.record) return { style: 'witness', text: 'available' }; // At least one node has read its record.
    return { style: 'witness off', text: health ? 'unavailable' : 'unknown' };
  }

  // Returns the attributes of a node or link that mouse and keyboard can choose.
  #clickable(kind, ids, style, state) {
    const onclick = () => {
      this.#chosen = ids;
      this.render();
    };
    const onkeydown = (event) => {
      if (event.key !== 'Enter' && event.key !== ' ') return;
      event.preventDefault();
      onclick();
      byId('chosen-part').querySelector('button')?.focus();
    };
    return {
      id: [kind, ...ids].join('-'),
      class: `${kind} ${style}`,
      role: 'button',
      tabindex: 0,
      onclick,
      onkeydown,
      'aria-label': `${kind} ${ids.join(' to ')}: ${state}`,
      'aria-pressed': String(ids.join() === this.#chosen.join()),
    };
  }

  #action(id, text, ...command) {
    return !this.#page.state.isReadOnly && button(id, text, () => this.#page.run(command));
  }

  // Returns [controls, facts] for the chosen node or witness `a`, or for the link between `a` and `b`.
  #controls(a, b) {
    if (b) return b === WITNESS_NODE ? this.#witnessLinkControls(a) : this.#linkControls(a, b);
    return a === WITNESS_NODE ? this.#witnessControls() : this.#nodeControls(a);
  }

  #witnessControls() {
    const { url, word, detail, record } = healthOfWitness(this.#page.state) ?? {};
    const facts = url
      ? `${url} is ${word}${detail ? ` ${detail}` : ''}${record ? `; ${record}` : ''}.`
      : 'No node is responding, so the state of the witness is unknown.';
    return [make('b', {}, 'Witness'), hint(`${facts} The witness is a tiebreaker, and stores no keys.`)];
  }

  #witnessLinkControls(node) {
    const { id } = node;
    const { style, labels } = lookOfWitnessLink(node);
    return [
      [
        make('b', {}, `Link ${id} – witness`),
        this.#action('cut', 'Cut', 'cut', id, WITNESS),
        this.#action('heal', 'Heal', 'mend', id, WITNESS),
      ],
      hint(`${id} → witness: ${style === 'whole' ? 'live' : (labels[0] ?? 'unknown')}.`),
    ];
  }

  #linkControls(a, b) {
    const action = (id, text, verb, ...words) => this.#action(id, text, verb, a.id, b.id, ...words);
    return [
      [
        make('b', {}, `Link ${a.id} – ${b.id}`),
        action('delay', 'Delay by 2 s', 'delay', '2000ms'),
        action('lose', 'Drop 50%', 'lose', '50%'),
        action('cut', 'Cut', 'cut'),
        action('heal', 'Heal', 'mend'),
      ],
      hint(describeDirection(a, b), describeDirection(b, a)),
    ];
  }

  #nodeControls(node) {
    const { id, status } = node;
    const title = make('b', {}, `Node ${shortened(id, 40)}`);
    if (node.error) return [title, hint(node.error)];
    const offsetMs = clockOffsetMsOf(status);
    return [
      [
        title,
        isPaused(node) ? this.#action('pause', 'Resume', 'resume', id) : this.#action('pause', 'Pause', 'pause', id),
        isHeld(this.#page.state, node)
          ? this.#action('hold', 'Release its messages', 'mend', id, '*')
          : this.#action('hold', 'Hold its messages', 'delay', id, '*', `${HOLD_MS}ms`),
      ],
      hint(
        `${countOf(status.keys ?? 0, 'key')}, content hash ${status.contentHash.slice(0, 8)}, `,
        `${enumWord(status.clockKind)} clock, ${enumWord(status.state)}. `,
        offsetMs > 0 && `Its wall clock differs from a peer's by ${durationOf(offsetMs)}. `,
        status.writeRefusal
          ? `Rejects writes: ${enumWord(status.writeRefusal)}.`
          : 'Pause drops its messages, which are resent later. Hold only delays them.',
      ),
    ];
  }
}

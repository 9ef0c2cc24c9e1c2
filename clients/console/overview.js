// The view for operators: the members, charts of the last 15 minutes, and the latest events.
import { chart } from './chart.js';
import { badge, card, chip, hint, make, table, tintOf } from './elements.js';
import { healthOfMember, healthOfWitness, lagMsOf, membersOf } from './health.js';
import { MoreNumbers } from './operations.js';
import { answering, bytesOf, describePair, durationOf, enumWord, listOf, msOf, numberOf, timeOf } from './state.js';

const INTERVAL_MS = 2500;
const SAMPLES_MAX = 180;
const SAMPLE_AGE_MS_MAX = 12_000; // An older sample no longer describes its node.
const EVENTS_MAX = 100;
const SPANS_MINUTES = [1, 2, 5, 10, 15];

const sum = (values) => values.reduce((a, b) => a + b, 0);
const greatest = (values) => Math.max(...values);
const perSecond = (count = 0, { duration }) => (1000 * count) / msOf(duration);
const rateOf = (value) => numberOf(value.toFixed(value < 10 ? 1 : 0));

// As durationOf, but fit for an axis: "0.25 ms" and "1 s".
function shortDurationOf(ms) {
  if (ms < 1) return `${Number(ms.toFixed(2))} ms`;
  return ms >= 1000 && ms < 2000 ? `${Number((ms / 1000).toFixed(1))} s` : durationOf(ms);
}

// `read` returns the value of an ActivitySample, and `combine` that of the cluster from those of the nodes.
const CHARTS = [
  {
    id: 'requests',
    title: 'Throughput, requests/s',
    read: (sample) => perSecond(sample.requests, sample),
    combine: sum,
    format: rateOf,
    least: 10,
  },
  {
    id: 'latency',
    title: 'Latency, 99th percentile',
    read: ({ p99Latency }) => msOf(p99Latency),
    readMedian: ({ medianLatency }) => msOf(medianLatency),
    combine: greatest,
    format: shortDurationOf,
    least: 1,
  },
  {
    id: 'lag',
    title: 'Replication lag of the slowest peer',
    read: ({ lag }) => msOf(lag),
    combine: greatest,
    format: shortDurationOf,
    least: 1000,
  },
  {
    id: 'conflicts',
    title: 'Conflicts per second',
    read: (sample) => perSecond(sample.conflicts, sample),
    combine: greatest, // Several nodes find the same conflict.
    format: rateOf,
    least: 1,
  },
];

// Adds the times as numbers. Keeps the known items from before a restart of the node, which has forgotten them.
function joined(known = [], latest = [], countMax) {
  const items = latest.map((item) => ({ ...item, ms: Date.parse(item.at) }));
  return [...known.filter(({ ms }) => !(ms >= items[0]?.ms)), ...items].slice(-countMax);
}

export class OverviewView {
  name = 'Overview';
  #page;
  #more;
  #readAt = 0;
  #activities = new Map(); // {samples, events} by node id; also of nodes that no longer answer.
  #formerMembers = [];
  #cursorMs; // The time under the pointer.

  constructor(page) {
    this.#page = page;
    this.#more = new MoreNumbers(page);
  }

  async refresh() {
    if (Date.now() < this.#readAt + INTERVAL_MS) return;
    this.#readAt = Date.now();
    const nodes = answering(this.#page.state);
    // The headline reports a node that does not answer.
    await Promise.allSettled([
      ...nodes.map(({ id }) => this.#readActivity(id)),
      nodes.length > 0 && this.#readFormerMembers(nodes[0].id),
      this.#more.refresh(),
    ]);
  }

  render() {
    const [, ...findings] = this.#page.state.verdict.findings; // The headline has the first one.
    return [
      findings.length > 0 &&
        make(
          'ul',
          { id: 'findings' },
          findings.map(({ text, advice }) =>
            make('li', { class: 'finding warning' }, make('b', {}, `Also, ${text}.`), ' ', advice),
          ),
        ),
      this.#members(),
      make('div', { id: 'history' }, this.#charts(), this.#events()),
      card('More metrics', this.#more.render()),
    ];
  }

  async #readActivity(id) {
    const { activity = {} } = await this.#page.backend.call(id, 'KvService/Status', { withActivity: true });
    const known = this.#activities.get(id);
    this.#activities.set(id, {
      samples: joined(known?.samples, activity.samples, SAMPLES_MAX),
      events: joined(known?.events, activity.events, EVENTS_MAX),
    });
  }

  async #readFormerMembers(id) {
    const { members = [] } = await this.#page.backend.call(id, 'AdminService/ListMembers');
    this.#formerMembers = members.filter(({ state }) => enumWord(state) === 'removed').map(({ nodeId }) => nodeId);
  }

  #members() {
    const { state } = this.#page;
    const isPair = answering(state).some(({ status }) => status.pair);
    const witness = healthOfWitness(state);
    const healthCell = ({ tone, word, detail }) => make('td', {}, badge(tone, word), ' ', make('small', {}, detail));
    const memberRow = (node) => {
      const status = !node.error && node.status;
      const fact = (text, isBad) => make('td', { class: isBad ? 'number bad' : 'number' }, status ? text : '–');
      return make(
        'tr',
        { id: `member-${node.id}` },
        make('th', { scope: 'row' }, chip(state, node.id), ' ', make('small', {}, node.address)),
        healthCell(healthOfMember(state, node)),
        isPair && make('td', { class: 'pair' }, describePair(status) ?? '–'),
        make('td', { class: 'number' }, answering(state).length > 0 ? durationOf(lagMsOf(state, node)) : '–'),
        fact(numberOf(status.keys)),
        fact(bytesOf(status.storeBytes)),
        fact(`${status.disk?.nearlyFull ? '⚠ ' : ''}${bytesOf(status.disk?.freeBytes)}`, status.disk?.nearlyFull),
        fact(durationOf(msOf(status.uptime))),
        fact(status.version),
      );
    };
    const witnessRow = () =>
      make(
        'tr',
        { id: 'witness' },
        make('th', { scope: 'row' }, 'Witness ', make('small', {}, witness.url)),
        healthCell(witness),
        make('td', { class: 'pair' }, witness.record ?? '–'),
      );
    const numberHeadings = ['Lag', 'Keys', 'Size', 'Disk free', 'Uptime', 'Version'];
    const headings = ['Node', 'State', ...(isPair ? ['Pair'] : []), ...numberHeadings];
    return card(
      'Members',
      table('members', headings, membersOf(state).map(memberRow), witness && witnessRow()),
      this.#formerMembers.length > 0 && hint(`Removed from the cluster: ${listOf(this.#formerMembers)}.`),
    );
  }

  // A young cluster gets a shorter span, so that its lines fill the charts.
  #charts() {
    const { state } = this.#page;
    const histories = state.nodes.map(({ id, error }) => ({
      id,
      error,
      samples: this.#activities.get(id)?.samples ?? [],
    }));
    const times = histories.flatMap(({ samples }) => samples.map(({ ms }) => ms));
    const toMs = times.length > 0 ? greatest(times) : state.unixMs;
    const minutes =
      SPANS_MINUTES.find((each) => times.every((ms) => ms >= toMs - each * 60_000)) ?? SPANS_MINUTES.at(-1);
    const span = { fromMs: toMs - minutes * 60_000, toMs };
    return make(
      'div',
      { id: 'charts' },
      CHARTS.map((each) => this.#chart(each, histories, span)),
    );
  }

  // The numbers above the chart are the latest ones, or those under the pointer.
  #chart({ id, title, read, readMedian, combine, format, least }, histories, span) {
    const { state } = this.#page;
    const cursorMs = this.#cursorMs;
    const atMs = cursorMs ?? span.toMs;
    const current = histories
      .filter(({ error }) => !error || cursorMs !== undefined)
      .map((history) => ({ id: history.id, sample: history.samples.findLast(({ ms }) => ms <= atMs) }))
      .filter(({ sample }) => atMs - sample?.ms < SAMPLE_AGE_MS_MAX);
    const total = (reader) => (current.length > 0 ? format(combine(current.map(({ sample }) => reader(sample)))) : '–');
    const series = histories.map((history) => ({
      tint: tintOf(state, history.id),
      points: history.samples.filter(({ ms }) => ms >= span.fromMs).map((each) => ({ ms: each.ms, value: read(each) })),
    }));
    const onpoint = (ms) => {
      this.#cursorMs = ms;
      this.#page.render();
    };
    return make(
      'section',
      { id: `chart-${id}`, class: 'card' },
      make('h2', {}, title, cursorMs !== undefined && make('small', {}, ` at ${timeOf(cursorMs)}`)),
      make(
        'div',
        { class: 'reading' },
        make('p', {}, make('strong', {}, total(read)), readMedian && make('small', {}, ` median ${total(readMedian)}`)),
        make(
          'ul',
          {},
          current.map((each) => make('li', {}, chip(state, each.id), ' ', format(read(each.sample)))),
        ),
      ),
      chart({ series, span, least, format, cursorMs, onpoint }),
    );
  }

  #events() {
    const { state } = this.#page;
    const events = [...this.#activities]
      .flatMap(([id, activity]) => activity.events.map((event) => ({ ...event, id })))
      .sort((a, b) => a.ms - b.ms)
      .slice(-EVENTS_MAX)
      .reverse();
    const item = ({ at, ms, id, severity, text }) =>
      make(
        'li',
        { class: severity === 'SEVERITY_WARNING' && 'alarming' },
        make('time', { datetime: at, title: at }, timeOf(ms, state.unixMs)),
        chip(state, id),
        make('span', {}, text),
      );
    return card('Latest events', make('ul', { id: 'events', tabindex: 0 }, events.map(item)));
  }
}

// The table of further numbers at the end of the overview. Each row names its metric of docs/reference/metrics.md. A
// value beyond the threshold of an alert in deploy/prometheus/alerts.yaml names that alert.
import { chip, hint, make, table } from './elements.js';
import { bytesOf, clockOffsetMsOf, durationOf, enumWord, numberOf } from './state.js';

const CLIENT_METHODS = /service="lamppost.kv.v1.KvService"/;

// Parses Prometheus's text format. Returns the values by series, such as 'lamppost_requests_total{code="OK"}'.
const parseMetrics = (text) =>
  new Map([...text.matchAll(/^(\w\S*(?:.*\})?) (\S+)$/gm)].map(([, series, value]) => [series, Number(value)]));

// Two readings of a node's metrics. Results are NaN while there is too little data.
class Readings {
  add(text) {
    const values = parseMetrics(text);
    const isRestarted = values.get('process_start_time_seconds') !== this.gauge('process_start_time_seconds');
    this.before = isRestarted ? undefined : this.now;
    this.now = { values, seconds: performance.now() / 1000 };
  }

  gauge(name) {
    return this.now?.values.get(name) ?? NaN;
  }

  // Returns [series, increase per second] for the series that match all patterns.
  rates(name, patterns) {
    const { before, now } = this;
    return [...now.values]
      .filter(([series]) => series.startsWith(name) && patterns.every((pattern) => pattern.test(series)))
      .map(([series, value]) => [
        series,
        before ? (value - (before.values.get(series) ?? 0)) / (now.seconds - before.seconds) : NaN,
      ]);
  }

  rate(name, ...patterns) {
    return this.rates(name, patterns).reduce((sum, [, rate]) => sum + rate, 0);
  }

  // Returns the upper bound of the histogram's bucket that contains the quantile.
  quantile(share, name, ...patterns) {
    const buckets = new Map();
    for (const [series, rate] of this.rates(`${name}_bucket`, patterns)) {
      const bound = Number(series.match(/\ble="(.*?)"/)[1].replace('Inf', 'Infinity'));
      buckets.set(bound, (buckets.get(bound) ?? 0) + rate);
    }
    return [...buckets].find(([, rate]) => rate > 0 && rate >= share * buckets.get(Infinity))?.[0] ?? NaN;
  }
}

const peers = (status) => status.peers ?? [];
const blockersOf = (blockers) =>
  blockers.map(({ nodeId, address, detail }) => `${nodeId || address}: ${detail}`).join('; ') || 'none';
const plain = (value) => (/^\d+$/.test(value) ? numberOf(value) : value);
const rate = (value) => value.toFixed(value < 10 ? 1 : 0);
const latency = (seconds) => (seconds === Infinity ? '> 10 s' : `≤ ${durationOf(seconds * 1000)}`);

// A row has a `read` function for the node's status, or for its readings. `alert` is [name, test of the value].
const STATUS_ROWS = [
  { title: 'Clock', metric: '--clock', read: (status) => enumWord(status.clockKind) },
  {
    title: 'Largest clock offset to a peer',
    metric: 'lamppost_kv_peer_clock_offset_seconds',
    read: clockOffsetMsOf,
    format: durationOf,
    alert: ['LamppostClocksDiffer', (ms) => ms > 1000],
  },
  {
    title: 'Divergent hash buckets (of 64)',
    metric: 'lamppost_kv_divergent_buckets',
    read: (status) => Math.max(0, ...peers(status).map((peer) => peer.divergentBuckets ?? 0)),
    alert: ['LamppostPeersDiverged', (count) => count > 0],
  },
  { title: 'Tombstones', metric: 'lamppost_kv_tombstones', read: (status) => status.tombstones },
  {
    title: 'Garbage collection of tombstones blocked by',
    metric: 'lamppost_kv_stable_blocked_by',
    read: (status) => status.blockedBy ?? [],
    format: blockersOf,
  },
  {
    title: 'Conflicts detected by this node',
    metric: 'lamppost_kv_conflicts_total',
    read: (status) => status.conflicts,
  },
];

const METRIC_ROWS = [
  {
    title: 'Errors per second',
    metric: 'lamppost_requests_total',
    read: (readings, name) => readings.rate(name, CLIENT_METHODS, /code="(?!OK")/),
    format: rate,
  },
  {
    title: 'Writes per second',
    metric: 'lamppost_kv_commit_writes',
    read: (readings, name) => readings.rate(`${name}_sum`),
    format: rate,
  },
  {
    title: 'Fsync latency, 99th percentile',
    metric: 'lamppost_kv_fsync_duration_seconds',
    read: (readings, name) => readings.quantile(0.99, name),
    format: latency,
  },
  {
    title: 'Memory',
    metric: 'process_resident_memory_bytes',
    format: bytesOf,
    alert: ['LamppostMemoryNearLimit', (used, readings) => used > 0.9 * readings.gauge('lamppost_memory_max_bytes')],
  },
  {
    title: 'Certificate expires',
    metric: 'lamppost_tls_certificate_expiry_timestamp_seconds',
    format: (seconds) => (seconds === 0 ? 'no TLS' : new Date(seconds * 1000).toISOString().slice(0, 10)),
    alert: ['LamppostCertificateEnds', (seconds) => seconds > 0 && seconds - Date.now() / 1000 < 604_800],
  },
];

const isAlert = (cell) => cell.attributes.class === 'bad';

// sources: the status or the readings of each node, if there are any.
function rowOf(
  { title, metric, read = (readings) => readings.gauge(metric), format = plain, alert: [alert, isBad] = [] },
  sources,
) {
  const cells = sources.map((source) => {
    const value = source ? (read(source, metric) ?? 0) : NaN;
    if (Number.isNaN(value)) return make('td', {}, '–');
    return isBad?.(value, source) ? make('td', { class: 'bad' }, `⚠ ${format(value)}`) : make('td', {}, format(value));
  });
  const name = make(
    'small',
    {},
    metric.split(/(?<=_)/).map((part) => [part, make('wbr')]),
  );
  return make(
    'tr',
    {},
    make('th', { scope: 'row' }, title, name, cells.some(isAlert) && make('small', { class: 'bad' }, alert)),
    cells,
  );
}

export class MoreNumbers {
  #page;
  #readings = new Map(); // By node id.
  #errors = [];

  constructor(page) {
    this.#page = page;
  }

  async refresh() {
    const pages = Object.entries(await this.#page.backend.readMetrics().catch(() => ({})));
    this.#errors = pages.filter(([, { error }]) => error).map(([id, { error }]) => `Cannot read the metrics of ${id} at ${error}.`);
    this.#readings = new Map(
      pages
        .filter(([, { text }]) => text)
        .map(([id, { text }]) => {
          const readings = this.#readings.get(id) ?? new Readings();
          readings.add(text);
          return [id, readings];
        }),
    );
  }

  render() {
    const { state } = this.#page;
    const { nodes } = state;
    const readings = nodes.map(({ id }) => this.#readings.get(id));
    const rows = [
      ...METRIC_ROWS.filter(() => readings.some(Boolean)).map((each) => rowOf(each, readings)),
      ...STATUS_ROWS.map((each) =>
        rowOf(
          each,
          nodes.map((node) => !node.error && node.status),
        ),
      ),
    ];
    const hasAlert = (row) => row.children.some(isAlert);
    return [
      this.#errors.map((error) => make('p', { class: 'bad' }, error)),
      !readings.every(Boolean) &&
        this.#errors.length === 0 &&
        hint(
          'For errors, writes, memory and certificates, start each node with --metrics-port, ' +
            `and the console with --metrics ${nodes[0].id}=HOST:PORT,….`,
        ),
      table(
        'numbers',
        ['Metric', ...nodes.map(({ id }) => chip(state, id))],
        rows.sort((a, b) => hasAlert(b) - hasAlert(a)),
      ),
      hint(
        'Rates include the requests of this page. ⚠ marks a value beyond the threshold of an alert; Prometheus fires the alert only if the condition persists.',
      ),
    ];
  }
}

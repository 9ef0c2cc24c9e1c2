// Connects the page to a real cluster through `lamppost console`.
//
// The page knows a cluster only through three functions: `run` takes commands, `read` returns the state, and `draw` returns
// the diagram. The other public functions serve the views that only a real cluster has. errors.js describes the errors.
//
// During a failure, any call can block until its deadline. So `read` waits only briefly, and only for the status of the
// nodes. It reads keys and conflicts in the background, and marks every part of the state whose response is late.
import { tokenOfAddress } from './address.js';
import { remembered } from './elements.js';
import { consoleDown, failureOf, refusedByConsole } from './errors.js';
import { statusDespiteDelays } from './health.js';
import {
  answering,
  describeFault,
  identityOf,
  isPair,
  isSameVersion,
  isStale,
  listOf,
  presentOf,
  protoDurationOf,
  SAMPLED_INTERVAL_MS,
  serving,
  shortened,
  textOf,
  WITNESS,
  withWholeVerb,
} from './state.js';
import { withExponents } from './values.js';

const KEYS_MAX = 20;
const CONFLICTS_MAX = 20;
const NOTES_MAX = 200;
const MEMBERS_INTERVAL_MS = 10_000;
const TIMEOUT_MS = 3000;
const STATUS_WAIT_MS = 400; // How long `read` waits for the status of a node.
const LATE_MS = 1000; // If a response takes longer, the previous response no longer counts as current.
// A browser opens only six connections to the console. The other two stay free for the status and the verdict.
const ORDINARY_REQUESTS_MAX = 4;

// The members of a node whose status is overdue.
const LATE = { isLate: true, error: 'The node has not reported its status yet.' };

// Returns a UUID version 7.
export function newRequestId() {
  const random = [...crypto.getRandomValues(new Uint8Array(18))].map((byte) => (byte % 16).toString(16)).join('');
  return (Date.now().toString(16).padStart(12, '0') + random).replace(/(.{8})(.{4})(.{3})(.{3})/, '$1-$2-7$3-8$4-');
}

// Keeps the greater counter of each origin.
function mergeSessions(...sessions) {
  const latest = new Map();
  for (const entry of sessions.flatMap((session) => session?.versionVector ?? [])) {
    const origin = `${entry.origin.nodeId} ${entry.origin.incarnation}`;
    if (BigInt(latest.get(origin)?.counter ?? 0) <= BigInt(entry.counter ?? 0)) latest.set(origin, entry);
  }
  return { versionVector: [...latest.values()] };
}

// The fields of a request for the options of a command, besides ttl=MS.
const OPTIONS = {
  persist: { persist: true },
  'if=absent': { condition: { exists: false } },
  'if=present': { condition: { exists: true } },
  'if=no-expiry': { ifNoExpiry: true },
};
const requestOf = (options) =>
  Object.assign({}, ...options.map((word) => OPTIONS[word] ?? { ttl: `${word.replace('ttl=', '') / 1000}s` }));

// Returns the condition that the key is still as in this entry.
export const conditionOf = ({ value, version }) => (value ? { version } : { exists: false });

const changeOf = (node, key) =>
  Object.assign(
    new Error(
      `Nothing was changed, because ${node} no longer has the shown value of ${shortened(key, 60)}. Review the key first.`,
    ),
    { reason: 'CONDITION_FAILED' },
  );

// Returns a handler for the errors of a write with conditionOf.
export const explainChange = (node, key) => (error) => {
  throw error.reason === 'CONDITION_FAILED' ? changeOf(node, key) : error;
};

// Runs at most `count` tasks at a time. Further tasks wait, and start in the order of their arrival.
class Limiter {
  #free;
  #waiting = [];

  constructor(count) {
    this.#free = count;
  }

  async run(task) {
    if (this.#free > 0) --this.#free;
    else await new Promise((start) => this.#waiting.push(start));
    try {
      return await task();
    } finally {
      if (this.#waiting.length > 0) this.#waiting.shift()();
      else ++this.#free;
    }
  }
}

export class Backend {
  onchange = () => {}; // Called when a read in the background has changed the state.
  servers = []; // The addresses of the function servers.
  #state = { nodes: [], keys: [], conflicts: [] };
  #membersAt = 0;
  #limiter = new Limiter(ORDINARY_REQUESTS_MAX);
  #tracing; // The pending request that extends the trace.
  #query; // The {prefix, pinned} of the latest `read`; undefined while the timeline is closed.
  // The latest read of keys and conflicts: {query, stamp, beganAt, isPending, hasFailed}.
  #dataRead = {};
  #reads = 0; // Counts the reader's reads. A new read ends the wait of the previous one.
  // `notes` are for the diagram. `faults` has the faults of each node that they already mention.
  #saved;

  // Exchanges the ticket of --open for the token. Returns the text of the lessons, and whether the page can inject faults.
  async open() {
    if (location.hash.startsWith('#once-')) history.replaceState(null, '', `#${await this.#post('token')}`);
    addEventListener('hashchange', () => location.reload());
    if (sessionStorage.getItem('token') !== tokenOfAddress()) sessionStorage.clear(); // This may be another cluster.
    sessionStorage.setItem('token', tokenOfAddress());
    this.#saved = remembered('cluster', { notes: [], faults: {}, session: undefined });
    await this.#readMembers();
    const { isReadOnly, nodes } = this.#state;
    const probes = isReadOnly ? [] : nodes.map(({ id }) => this.call(id, 'AdminService/ListLinkFaults'));
    const allowsFaults = await Promise.any(probes).then(Boolean, () => false);
    return { lessons: await (await fetch('lessons.txt')).text(), allowsFaults };
  }

  // Runs a command, such as ['put', 'A', 'x', '1']; docs/labs/teaching.md lists them. * stands for all other nodes.
  // `get` returns an entry, and `explain` an ExplainResponse.
  //
  // `seen` is what the page has shown: the {value, version} of the key, and for `resolve` also the {conflict}. With it,
  // deleting the key or restoring a loser fails with the reason CONDITION_FAILED instead of destroying a newer value.
  async run(command, seen) {
    const [verb, node, ...words] = withWholeVerb(command);
    const [key, text] = words;
    const write = (method, request) =>
      this.#callInSession(node, method, { key, ...request, requestId: newRequestId() });
    const setFault = (fault) =>
      this.#changeLinks(node, words[0], 'SetLinkFault', (to) => ({ fault: { to, ...fault } }));
    switch (verb) {
      case 'put':
        return write('KvService/Put', { value: { text }, ...requestOf(words.slice(2)) });
      case 'incr':
        return write('KvService/Increment', { delta: text, ...requestOf(words.slice(2)) });
      case 'expire':
        return write('KvService/Expire', requestOf(words.slice(1)));
      case 'del':
        return write('KvService/Delete', seen && { condition: conditionOf(seen) }).catch(explainChange(node, key));
      case 'map put':
        return write('KvService/UpdateMap', { put: { [text]: { text: words[2] } }, ...requestOf(words.slice(3)) });
      case 'map incr':
        return write('KvService/Increment', { field: text, delta: words[2], ...requestOf(words.slice(3)) });
      case 'map del':
        return write('KvService/UpdateMap', { remove: [text] });
      case 'set add':
        return write('KvService/UpdateSet', { add: [text], ...requestOf(words.slice(2)) });
      case 'set del':
        return write('KvService/UpdateSet', { remove: [text] });
      case 'resolve':
        return write('AdminService/ResolveConflict', {
          [text === 'loser' ? 'keepLoser' : 'keepWinner']: true,
          loser: words[2]?.match(/^(?<counter>\d+)@(?<nodeId>.+)\.(?<incarnation>\d+)$/).groups,
          field: words[3]?.slice('field='.length),
          force: seen && text === 'loser' && (await this.#isLaterValueSeen(node, seen)),
        });
      case 'get':
        return this.#get(node, key);
      case 'explain':
        return this.call(node, 'AdminService/Explain', { key });
      case 'cut':
        return setFault({ cut: true });
      case 'delay':
        return setFault({ delay: protoDurationOf(parseInt(text, 10)) });
      case 'lose':
        return setFault({ drop: parseInt(text, 10) / 100 });
      case 'mend':
        return node
          ? this.#changeLinks(node, words[0], 'ClearLinkFaults', (to) => ({ to }))
          : Promise.all(
              this.#state.nodes
                .filter(({ faults }) => faults.length > 0)
                .map(({ id }) => this.#changeFault(id, 'ClearLinkFaults')),
            );
      case 'pause':
        return this.#changeFault(node, 'SetLinkFault', { fault: { pause: true } });
      case 'resume':
        // Keeps other faults.
        return this.#changeFault(node, 'SetLinkFault', { fault: { pause: true, duration: '0.001s' } });
      case 'session':
        return void (this.#saved.session = node === 'on' ? mergeSessions() : undefined);
      default:
        throw new Error(`A real cluster has no command "${verb}".`);
    }
  }

  // Returns the state (see state.js). One call at a time. The timeline passes {prefix, pinned}: the nodes are then
  // traced, and the state gets the pinned keys, and the first keys and conflicts with the prefix, in the background.
  async read(timeline) {
    const state = this.#state;
    this.#query = timeline;
    if (timeline) this.trace();
    else state.isSampled = false;
    if (Date.now() > this.#membersAt + MEMBERS_INTERVAL_MS) this.#readMembers().catch(() => {});
    await this.#readNodes();
    if (state.nodes.every((node) => node.isConsoleDown)) throw new Error(state.nodes[0].error);
    for (const node of answering(state)) node.status = statusDespiteDelays(state, node);
    state.verdict = await this.#judge();
    if (timeline) this.#followData();
    state.hasSession = Boolean(this.#saved.session);
    state.unixMs = Date.now();
    return state;
  }

  // Draws the latest events. All options may be missing:
  //   events, width  the size of the drawing, in rows and pixels
  //   until, steps   end at the `until` of an earlier result, moved by so many events
  //   key            "x" or "user/*"
  //   allEvents      true: also draw the events that concern no key
  //   files          true: add the complete files `svg` and `html` to the result
  // Returns the members of RenderUpdate in clients/diagram/svg.h, and `until`.
  async draw(options) {
    await this.#tracing;
    const notes = this.#saved.notes.map(({ at, ...note }) => ({ ...note, age_ms: Math.max(0, Date.now() - at) }));
    const update = await this.#post('diagram', { ...options, notes });
    this.#state.isSampled = update.isSampled;
    return update;
  }

  // Lets the console trace the nodes until the page is due to ask again. `draw` reports why a trace fails.
  trace() {
    this.#tracing ??= this.#post(document.hidden ? 'trace/hidden' : 'trace')
      .catch(() => {})
      .finally(() => {
        this.#tracing = undefined;
      });
    return this.#tracing;
  }

  call(node, method, request, timeoutMs) {
    return this.#post(`nodes/${node}/lamppost.kv.v1.${method}`, request, timeoutMs);
  }

  callServer(index, method, request, timeoutMs) {
    return this.#post(`servers/${index}/lamppost.rpc.v1.${method}`, request, timeoutMs, withExponents);
  }

  // Returns what the key or element of a conflict holds now; see presentOf. Returns undefined for an element unless the
  // key is a map or a set, because Explain lists no other elements.
  async readPresent(node, conflict) {
    try {
      return presentOf(conflict, await this.call(node, 'AdminService/Explain', { key: conflict.key, field: conflict.field }));
    } catch (error) {
      if (error.reason !== 'WRONG_TYPE') throw error;
    }
  }

  // Returns {text} or {error} for each id of --metrics.
  readMetrics() {
    return this.#post('metrics');
  }

  // A late status can arrive during this call, so the verdict keeps the facts on which it rests.
  async #judge() {
    const { nodes } = this.#state;
    const late = nodes.filter(({ isLate }) => isLate).map(({ id }) => id);
    const hasStatus = answering(this.#state).length > 0;
    const reports = nodes.map(({ address, error, status }) => (error ? { address, error } : { address, status }));
    return { ...(await this.#postAtOnce('verdict', reports)), late, hasStatus };
  }

  // Whether the key has changed since the conflict, to the version that the page has shown. Throws for another version.
  async #isLaterValueSeen(node, { conflict, version }) {
    const present = await this.readPresent(node, conflict);
    if (!present || present.isWinner) return false;
    if (version && isSameVersion(version, present.version)) return true;
    throw changeOf(node, conflict.key);
  }

  async #readMembers() {
    this.#membersAt = Infinity;
    const cluster = await this.#post('cluster').finally(() => {
      this.#membersAt = Date.now();
    });
    const known = (id) => this.#state.nodes.find((node) => node.id === id);
    this.servers = cluster.servers;
    this.#state.isReadOnly = cluster.read_only;
    this.#state.nodes = cluster.nodes.map((node) =>
      Object.assign(known(node.id) ?? { ...LATE, entries: new Map(), faults: [] }, node),
    );
  }

  // Asks each node for its status, unless a call is still pending. Waits briefly for the new calls, except for those to
  // nodes whose previous call has failed.
  async #readNodes() {
    const { nodes } = this.#state;
    const expected = [];
    for (const node of nodes.filter(({ reading }) => !reading)) {
      node.awaitedSince ??= performance.now();
      node.reading = this.#readNode(node).finally(() => {
        node.reading = undefined;
      });
      if (!node.error || node.isLate) expected.push(node.reading);
    }
    await Promise.race([Promise.all(expected), new Promise((wake) => setTimeout(wake, STATUS_WAIT_MS))]);
    for (const node of answering(this.#state))
      if (performance.now() - node.awaitedSince > LATE_MS) Object.assign(node, LATE);
  }

  async #readNode(node) {
    const { changed } = node;
    const call = (method) => this.#postAtOnce(`nodes/${node.id}/lamppost.kv.v1.${method}`);
    try {
      const status = await call('KvService/Status');
      const { faults = [] } = status.linkFaults ? await call('AdminService/ListLinkFaults') : {};
      Object.assign(node, { status, faults, error: '', isConsoleDown: false });
      if (changed === node.changed) this.#noteFaults(node);
    } catch (error) {
      Object.assign(node, { faults: [], error: error.detail ?? error.message, isConsoleDown: error.isConsoleDown });
    }
    Object.assign(node, { isLate: false, awaitedSince: undefined });
  }

  // Changes whenever the keys and conflicts have to be read again.
  get #dataStamp() {
    const state = this.#state;
    return JSON.stringify([
      this.#query,
      answering(state).map(({ id, status }) => [id, status.state, status.contentHash, status.ledgerOpen, status.tombstones]),
      serving(state).map(({ id }) => id),
    ]);
  }

  // Starts to read the keys and conflicts in the background, if they have changed and no such read is pending.
  #followData() {
    const last = this.#dataRead;
    const query = JSON.stringify(this.#query);
    const stamp = this.#dataStamp;
    const isThrottled =
      this.#state.isSampled && query === last.query && performance.now() < last.beganAt + SAMPLED_INTERVAL_MS;
    if (!last.isPending && !isThrottled && (last.hasFailed || stamp !== last.stamp)) {
      const read = { query, stamp, beganAt: performance.now(), isPending: true, hasFailed: last.hasFailed };
      this.#dataRead = read;
      this.#readData(answering(this.#state), this.#query).then((isComplete) => {
        Object.assign(read, { isPending: false, hasFailed: !isComplete });
        this.#markData();
        this.onchange();
      });
    }
    this.#markData();
  }

  #markData() {
    const { stamp, beganAt, isPending, hasFailed } = this.#dataRead;
    this.#state.isDataOutdated = hasFailed || (isPending && performance.now() - beganAt > LATE_MS);
    this.#state.isDataBehind = hasFailed || isPending || stamp !== this.#dataStamp;
  }

  // Puts the keys, entries and conflicts into the state. Returns false if some of them could not be read.
  async #readData(nodes, { prefix, pinned }) {
    const failed = new Set();
    const ask = (node, method, request) => this.call(node.id, method, request).catch(() => void failed.add(node));
    const scan = (node) =>
      serving(this.#state).includes(node) ? ask(node, 'KvService/Scan', { prefix, pageSize: KEYS_MAX }) : undefined;
    const pages = await Promise.all(nodes.map(scan));
    const isListed = failed.size === 0 && pages.some(Boolean);
    failed.clear(); // In a pair, a node that cannot run a Scan can still show its own copy of the known keys.
    const known = isListed ? [] : this.#state.keys.filter((key) => key.startsWith(prefix));
    const found = [...new Set([...known, ...pages.flatMap((page) => page?.entries ?? []).map(({ key }) => key)])].sort();
    const keys = [...new Set([...pinned, ...found.slice(0, KEYS_MAX)])];
    // In a pair, only Explain shows a node's own copy. A scan omits deleted keys, but Get returns the version of the
    // deletion.
    const entryOf = async (node, page, key) => {
      if (!isPair(this.#state))
        return page && (page.entries?.find((entry) => entry.key === key) ?? ask(node, 'KvService/Get', { key }));
      const explanation = await ask(node, 'AdminService/Explain', { key });
      return explanation && (explanation.current ?? {});
    };
    // Makes one call at a time, and stops at the first failure, so that a blocked node occupies only one connection.
    const entriesOf = async (node, i) => {
      const entries = new Map();
      for (const key of keys) if (!failed.has(node)) entries.set(key, await entryOf(node, pages[i], key));
      return entries;
    };
    const entries = await Promise.all(nodes.map(entriesOf));
    const conflicts = new Map();
    const [ledger] = nodes
      .filter((node) => node.status.ledgerOpen > 0)
      .sort((a, b) => b.status.ledgerOpen - a.status.ledgerOpen);
    for (const key of !ledger ? [] : ledger.status.ledgerOpen > CONFLICTS_MAX ? [...pinned, ''] : ['']) {
      if (failed.has(ledger) || (key && !key.startsWith(prefix))) continue;
      const request = { ...(key ? { key } : { prefix }), openOnly: true, pageSize: CONFLICTS_MAX };
      let page;
      do {
        page = await ask(ledger, 'AdminService/ListConflicts', { ...request, pageToken: page?.nextPageToken });
      } while (page?.nextPageToken && !page.conflicts);
      for (const conflict of page?.conflicts ?? [])
        conflicts.set(identityOf(conflict), { ...conflict, node: ledger.id });
    }
    nodes.forEach((node, i) => {
      node.entries = entries[i];
    });
    Object.assign(this.#state, {
      keys,
      conflicts: [...conflicts.values()],
      hasMoreKeys: found.length > KEYS_MAX || pages.some((page) => page?.nextPageToken),
    });
    return isListed && failed.size === 0;
  }

  // With a session, asks again for as long as the node is behind.
  async #get(node, key) {
    const number = ++this.#reads;
    for (;;) {
      try {
        const entry = await this.#callInSession(node, 'KvService/Get', { key });
        const kind = isStale(this.#state, key, entry) ? 'stale read' : 'read';
        this.#note(node, { clock: entry.clock }, `${kind} of ${shortened(key, 40)}: ${textOf(entry.value)}`);
        return entry;
      } catch (error) {
        if (error.reason !== 'SESSION_AHEAD') throw error;
        if (number !== this.#reads) return undefined;
      }
    }
  }

  async #callInSession(node, method, request) {
    const answer = await this.call(node, method, { ...request, session: this.#saved.session });
    this.#saved.session &&= mergeSessions(this.#saved.session, answer.session);
    return answer;
  }

  // Changes both directions of the links. requestFor(to) returns the request for one direction.
  #changeLinks(node, other, method, requestFor) {
    if (other === WITNESS) return this.#changeFault(node, method, requestFor(WITNESS)); // A witness calls no node.
    const others = other === '*' ? this.#state.nodes.map(({ id }) => id).filter((id) => id !== node) : [other];
    return Promise.all(
      others.flatMap((id) => [
        this.#changeFault(node, method, requestFor(id)),
        this.#changeFault(id, method, requestFor(node)),
      ]),
    );
  }

  async #changeFault(id, method, request) {
    const at = Date.now();
    const { clock } = await this.call(id, `AdminService/${method}`, request);
    this.#state.nodes.find((node) => node.id === id).changed = { clock, at };
  }

  // Adds notes for changed faults, also if another program has changed them. Only changes by this page have an exact place.
  #noteFaults(node) {
    const before = new Map(this.#saved.faults[`of ${node.id}`]);
    const now = new Map(node.faults.map((fault) => [fault.to ?? '', describeFault(fault)]));
    this.#saved.faults[`of ${node.id}`] = [...now];
    const changed = [...new Set([...before.keys(), ...now.keys()])].filter((to) => before.get(to) !== now.get(to));
    const moment = node.changed?.at > Date.now() - TIMEOUT_MS ? node.changed : node.status;
    const note = (text) => this.#note(node.id, moment, text, { is_fault: true });
    if (changed.includes('')) note(now.get('') ?? 'resumed');
    const links = changed.filter(Boolean);
    for (const text of new Set(links.map((to) => now.get(to)))) {
      note(`link to ${listOf(links.filter((to) => now.get(to) === text))}: ${text ?? 'healed'}`);
    }
  }

  #note(node, { clock, at = Date.now() }, text, more = {}) {
    const note = { node, counter: Number(clock.counter ?? 0), at, text, ...more };
    this.#saved.notes = [...this.#saved.notes, note].slice(-NOTES_MAX);
  }

  #post(...request) {
    return this.#limiter.run(() => this.#postAtOnce(...request));
  }

  async #postAtOnce(path, body = {}, timeoutMs = TIMEOUT_MS, toText = JSON.stringify) {
    const headers = {
      'content-type': 'application/json',
      'x-lamppost-token': tokenOfAddress(),
      'connect-timeout-ms': timeoutMs,
    };
    const isDown = () => Promise.reject(consoleDown(path));
    const response = await fetch(path, { method: 'POST', headers, body: toText(body) }).catch(isDown);
    if (response.headers.get('content-type') !== 'application/json')
      throw refusedByConsole(response.status, await response.text().catch(isDown));
    const answer = await response.json().catch(isDown);
    if (response.ok) return answer;
    const [kind, id] = path.split('/');
    throw failureOf(kind === 'servers' ? `The function server ${this.servers[id]}` : id, path, answer);
  }
}

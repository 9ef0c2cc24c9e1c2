// The functions of the function servers: a form for each function, and the history of all clients' calls.
import { newRequestId } from './backend.js';
import { button, byId, card, expandable, hint, make, row, table } from './elements.js';
import { CallLog } from './log.js';
import { durationOf, enumWord, msOf, shortened, timeOf } from './state.js';
import { inexactNumberOf } from './values.js';

const PAGE_SIZE = 10;
const TEXT_LENGTH_MAX = 500; // Of a detail, until the reader opens it.
const CALL_TIMEOUT_MS = 3_600_000;
const CALLS_MAX = 3; // In progress. One less than ORDINARY_REQUESTS_MAX in backend.js, so that the other views still work.
const STATES = ['QUEUED', 'RUNNING', 'DONE', 'ABORTED', 'INTERRUPTED'].map((state) => `CALL_STATE_${state}`);

const isInProgress = ({ state }) => state === 'CALL_STATE_QUEUED' || state === 'CALL_STATE_RUNNING';
const keyOf = ({ requestId, receivedAt }) => `${requestId}-${receivedAt}`;

function parseParam(name, schema, text) {
  if (schema.type === 'string' && !schema.enum) return text;
  if (text === '') throw new Error(`Enter a value for ${name}.`);
  let value;
  try {
    value = JSON.parse(text);
  } catch {
    if (!schema.type) return text;
    throw new Error(`${name} must be of the type ${schema.type}, written as JSON.`);
  }
  const number = inexactNumberOf(text);
  if (number) throw new Error(`${name}: ${shortened(number, 40)} exceeds 2^53 and would be rounded. Send it as text.`);
  return value;
}

function field(method, name, schema, required) {
  const choices = schema.enum ?? (schema.type === 'boolean' && [true, false]);
  const attributes = { id: `param-${name}`, title: schema.description };
  return make(
    'label',
    { id: `field-${method}-${name}` },
    `${name}${required ? '' : ' (optional)'} `,
    choices
      ? make(
          'select',
          attributes,
          !required && make('option'),
          choices.map((choice) => make('option', {}, JSON.stringify(choice))),
        )
      : make('input', { ...attributes, placeholder: schema.type, size: 12, autocomplete: 'off' }),
  );
}

function describeOutcome({ result, error, unknown }) {
  if (error) return `failed: ${error.reason}: ${error.message}`;
  return unknown ? `unknown: ${unknown.message}` : JSON.stringify(result ?? null);
}

const describeAnswer = (method, { outcome, replayed }) =>
  `${method}: ${shortened(describeOutcome(outcome), 10_000)}${replayed ? ' (the stored outcome; the function did not run again)' : ''}.`;

const describeProgress = ({ fraction, message = '' }) =>
  `${fraction === undefined ? '' : `${Math.round(fraction * 100)}% `}${message}`;

function summaryOf({ outcome, outcomeCode, abortReason, abortMessage, waitingFor, progress }) {
  if (outcome) return describeOutcome(outcome);
  if (outcomeCode) return outcomeCode;
  if (abortReason) return abortMessage ? `${abortReason}: ${abortMessage}` : abortReason;
  if (waitingFor) return waitingFor;
  return progress ? describeProgress(progress) : '';
}

export class FunctionsView {
  name = 'Functions';
  #page;
  #server = 0;
  #functions = [];
  #problems = [];
  #method;
  #filter = {};
  #list = {};
  #error = '';
  #opened; // {call, log}: the ListedCall whose details are shown.
  #running = 0;

  // page.saved.call is {server, request, state, text, outcome, isUnobserved}. The state is "running", "answered",
  // "replayed", "rejected" or "lost". `isUnobserved`: the page has lost its request, and asks the server for the outcome.
  constructor(page) {
    this.#page = page;
    const { call } = page.saved;
    this.#method = call?.request.method;
    this.#server = call?.server ?? 0;
    if (call?.state === 'running' || call?.isUnobserved)
      Object.assign(call, { state: 'running', isUnobserved: true, text: `Looking up the call of ${this.#method}…` });
  }

  // Why the latest refresh has failed, or ''.
  get error() {
    return this.#error;
  }

  reset() {
    this.#filter = {};
    this.#opened = undefined;
    for (const input of document.querySelectorAll('#functions-view input')) input.value = '';
  }

  async refresh() {
    const server = this.#server;
    try {
      const { functions = [], problems = [] } = await this.#ask('FunctionService/ListFunctions');
      const list = await this.#ask('FunctionService/ListCalls', { ...this.#filter, pageSize: PAGE_SIZE });
      if (server !== this.#server) return;
      [this.#functions, this.#problems, this.#list, this.#error] = [functions, problems, list, ''];
      await this.#observe(this.#page.saved.call);
      await this.#follow(this.#opened);
    } catch (error) {
      this.#list = {};
      this.#error =
        error.isUnavailable && !error.isConsoleDown
          ? `No function server is responding at ${this.#page.backend.servers[server]}. Start lamppost-rpc, or give the console its address with --server.`
          : error.message;
    }
  }

  // Calls a function with a new request id, and keeps the outcome in page.saved.call.
  async call(method, params, { losesReply = false } = {}) {
    this.#checkRoom();
    if (losesReply)
      await this.#ask('FaultService/AddFault', { fault: { kind: 'FAULT_KIND_LOSE_REPLY', method, times: 1 } });
    this.#method = method;
    await this.#call({ requestId: newRequestId(), method, params });
  }

  // Repeats a call with its request id.
  retry({ requestId, method, params } = this.#page.saved.call.request) {
    return this.#call({ requestId, method, params });
  }

  // Returns undefined if the server has no record of the request id.
  #getCall(requestId) {
    return this.#ask('FunctionService/GetCall', { requestId }).catch((error) => {
      if (error.reason !== 'REQUEST_ID_UNKNOWN' && error.reason !== 'REQUEST_ID_EXPIRED') throw error;
    });
  }

  async #observe(call) {
    if (!call?.isUnobserved) return;
    const { requestId, method } = call.request;
    const found = await this.#getCall(requestId);
    call.isUnobserved = Boolean(found) && isInProgress(found);
    if (call.isUnobserved) Object.assign(call, { state: 'running', text: `${method} is ${enumWord(found.state)}…` });
    else if (found?.outcome) Object.assign(call, { state: 'answered', outcome: found.outcome, text: describeAnswer(method, found) });
    else Object.assign(call, { state: 'lost', text: `${method}: the page lost its request, and the server has no outcome.` });
  }

  // The opened call stays on the screen when newer calls displace it from the list. The list lacks old and large outcomes.
  async #follow(opened) {
    if (!opened) return;
    const listed = this.#list.calls?.find((call) => keyOf(call) === keyOf(opened.call));
    const call = Object.assign(opened.call, listed);
    if (isInProgress(call) ? !listed : call.state === 'CALL_STATE_DONE' && !call.outcome && !opened.isLookedUp) {
      const { state = call.state, outcome, progress } = (await this.#getCall(call.requestId)) ?? {};
      Object.assign(call, { state, outcome, progress });
      opened.isLookedUp = !isInProgress(call);
    }
    await opened.log.refresh();
  }

  render() {
    const {
      backend: { servers },
      saved: { call },
    } = this.#page;
    const onchange = ({ target }) => {
      this.#server = target.selectedIndex;
      this.#page.saved.call = undefined; // Another server may not know its request id, and would run it again.
      this.#list = {};
      this.#setFilter({});
    };
    return [
      servers.length > 1 &&
        make(
          'label',
          {},
          'Server ',
          make(
            'select',
            { id: 'server', onchange },
            servers.map((server, i) => make('option', { selected: i === this.#server }, server)),
          ),
        ),
      this.#error && make('p', { id: 'server-error', class: 'card empty' }, this.#error),
      this.#problems.length > 0 &&
        card(
          'Invalid manifests',
          table(
            'manifests',
            ['File', 'Error'],
            this.#problems.map(({ file, message }) => make('tr', {}, make('th', { scope: 'row' }, file), make('td', {}, message))),
          ),
        ),
      this.#functions.length > 0 && [
        card(
          'Call a function',
          this.#form(),
          make('p', { id: 'own-call', role: 'status' }, call && [call.text, ' ', this.#ownControls(call)]),
        ),
        card('', this.#calls()),
      ],
    ];
  }

  #ask(method, request, timeoutMs) {
    return this.#page.backend.callServer(this.#server, method, request, timeoutMs);
  }

  #form() {
    const page = this.#page;
    const chosen = this.#functions.find(({ name }) => name === this.#method) ?? this.#functions[0];
    const { properties, required = [] } = chosen.params ?? {};
    // Without named params, one field takes the whole object.
    const fields = Object.entries(properties ?? { params: { type: 'object' } }).sort(([a], [b]) => a.localeCompare(b));
    const readParams = () => {
      const given = fields.filter(([name]) => byId(`param-${name}`).value !== '' || required.includes(name));
      const params = Object.fromEntries(
        given.map(([name, schema]) => [name, parseParam(name, schema, byId(`param-${name}`).value)]),
      );
      return properties ? params : params.params;
    };
    const onsubmit = (event) => {
      event.preventDefault();
      return page.attempt(() => this.call(chosen.name, readParams()));
    };
    const onchange = ({ target }) => {
      this.#method = target.value;
      page.render();
    };
    const callAndLoseReply = () => page.attempt(() => this.call(chosen.name, readParams(), { losesReply: true }));
    return make(
      'form',
      { id: `form-${chosen.name}`, onsubmit }, // So that a long call does not block the other functions.
      row(
        make(
          'select',
          { id: 'function', 'aria-label': 'Function', onchange },
          this.#functions.map(({ name }) =>
            make('option', { id: `function-${name}`, selected: name === chosen.name }, name),
          ),
        ),
        hint(chosen.description),
      ),
      row(
        fields.map(([name, schema]) => field(chosen.name, name, schema, required.includes(name))),
        !page.state.isReadOnly && [
          make('button', { id: 'call', class: 'primary' }, 'Call'),
          button('lose-reply', 'Call and lose the reply', callAndLoseReply),
        ],
      ),
    );
  }

  #checkRoom() {
    if (this.#running >= CALLS_MAX)
      throw new Error(`This page is already waiting for ${CALLS_MAX} calls. Try again when one of them has finished.`);
  }

  async #call(request) {
    this.#checkRoom();
    const page = this.#page;
    if (page.state.isReadOnly) throw new Error('Nothing was called, because this console was started with --read-only.');
    const call = { server: this.#server, request, state: 'running', text: `${request.method} is running…` };
    page.saved.call = call;
    page.render();
    ++this.#running;
    try {
      const answer = await this.#ask('FunctionService/Call', request, CALL_TIMEOUT_MS);
      call.state = answer.replayed ? 'replayed' : 'answered';
      Object.assign(call, { outcome: answer.outcome, text: describeAnswer(request.method, answer) });
    } catch (error) {
      const cause = error.isConsoleDown ? 'the request was cut off' : `no outcome arrived from ${page.backend.servers[call.server]}`;
      call.state = error.isUncertain ? 'lost' : 'rejected';
      call.isUnobserved = error.isUncertain && error.isConsoleDown;
      call.text = `${request.method}: ${error.isUncertain ? `${cause}. The function may or may not have run.` : error.message}`;
    }
    --this.#running;
  }

  #ownControls({ state, request }) {
    return [this.#again('again', request), ' ', state === 'running' && this.#cancel('cancel-call', request)];
  }

  #again(id, request) {
    const retry = () => this.#page.attempt(() => this.retry(request));
    return !this.#page.state.isReadOnly && button(id, 'Retry with the same request id', retry);
  }

  #cancel(id, { requestId }) {
    const cancel = () => this.#page.attempt(() => this.#ask('FunctionService/CancelCall', { requestId }));
    return !this.#page.state.isReadOnly && button(id, 'Cancel the call', cancel);
  }

  #setFilter(change) {
    this.#filter = { ...this.#filter, pageToken: undefined, ...change };
    this.#opened = undefined;
    this.#page.refresh();
  }

  #calls() {
    const { calls = [], nextPageToken } = this.#list;
    const opened = this.#opened?.call;
    const isDisplaced = opened && !calls.some((call) => keyOf(call) === keyOf(opened));
    const filter = (name, all, choices) =>
      make(
        'select',
        {
          id: `calls-of-${name}`,
          'aria-label': `Filter by ${name}`,
          onchange: ({ target }) => this.#setFilter({ [name]: target.value || undefined }),
        },
        make('option', { value: '' }, all),
        choices.map(([value, text]) => make('option', { value, selected: value === this.#filter[name] }, text)),
      );
    return [
      row(
        make('h2', {}, 'History'),
        filter(
          'method',
          'all functions',
          this.#functions.map(({ name }) => [name, name]),
        ),
        filter(
          'state',
          'all states',
          STATES.map((state) => [state, enumWord(state)]),
        ),
        this.#filter.pageToken && button('calls-newest', 'Newest', () => this.#setFilter({})),
        nextPageToken && button('calls-older', 'Older', () => this.#setFilter({ pageToken: nextPageToken })),
      ),
      table(
        'calls',
        ['Function', 'Request id', 'Received', 'State', 'Attempts', 'Duration', 'Outcome'],
        [...calls, ...(isDisplaced ? [opened] : [])].map((call) => this.#rows(call)),
      ),
    ];
  }

  #rows(call) {
    const page = this.#page;
    const key = keyOf(call);
    const isOpen = Boolean(this.#opened) && key === keyOf(this.#opened.call);
    const read = (position) => this.#ask('FunctionService/ReadLog', { requestId: call.requestId, ...position });
    const toggle = () => {
      this.#opened = isOpen ? undefined : { call: { ...call }, log: new CallLog(read) };
      page.render();
      page.refresh();
    };
    const cells = [
      call.requestId,
      timeOf(Date.parse(call.receivedAt), page.state.unixMs),
      enumWord(call.state),
      call.attempts,
      call.duration && durationOf(msOf(call.duration)),
      shortened(summaryOf(call), 30),
    ];
    return [
      make(
        'tr',
        { id: `call-${key}` },
        make(
          'th',
          { scope: 'row' },
          button(`open-${key}`, call.method, toggle, { class: 'plain', 'aria-expanded': String(isOpen) }),
        ),
        cells.map((text) => make('td', {}, text)),
      ),
      isOpen && make('tr', { id: 'call-details', class: 'opened' }, make('td', { colspan: cells.length + 1 }, this.#details())),
    ];
  }

  #details() {
    const { call, log } = this.#opened;
    const facts = [
      ['user', call.user],
      ['received', call.receivedAt],
      ['started', call.startedAt],
      ['ended', call.endedAt],
      ['params', JSON.stringify(call.params) ?? 'not kept'],
      ['progress', call.progress && describeProgress(call.progress)],
      ['outcome', call.state !== 'CALL_STATE_RUNNING' && summaryOf(call)],
      ['output', !log.text && call.outcome?.error?.output],
      ['error output', !log.text && call.outcome?.error?.errorOutput],
    ].filter(([, text]) => text);
    return make(
      'div',
      {},
      make(
        'dl',
        {},
        facts.map(([name, text]) => [make('dt', {}, name), make('dd', {}, expandable(text, TEXT_LENGTH_MAX))]),
      ),
      row(call.params && this.#again('again-listed', call), isInProgress(call) && this.#cancel('cancel-listed', call)),
      log.text && make('div', { id: 'call-log', tabindex: 0 }, make('pre', {}, log.text)),
      make('p', { id: 'log-status', class: 'small' }, log.status),
    );
  }
}

// The stage of a lesson on a real cluster: resets the cluster, and runs solutions. playground/stage.js has the same
// functions for a simulated cluster.
import { newRequestId } from './backend.js';
import { agree, describeFault, hasFaults, identityOf, listOf } from './state.js';

const WAIT_MS = 15_000;
const POLL_MS = 100;
const RESET_ROUNDS_MAX = 4;

// A node that is merely slow is not missing.
const isMissing = ({ error, isLate }) => Boolean(error) && !isLate;

// If a lesson paused such a node, the page would say that its peer is missing writes.
const hasUnconfirmedWrites = ({ status }) => status.peers?.some(({ lagKeys }) => lagKeys > 0);

export class ClusterStage {
  #page;

  constructor(page) {
    this.#page = page;
  }

  // In a lesson, A is the first node, B the second, and C the third.
  idOf(name) {
    return this.#page.state.nodes['ABC'.indexOf(name)].id;
  }

  // Whether the state shows one moment of the whole cluster, so that a step can be judged by it.
  get isCurrent() {
    const { state, view } = this.#page;
    return Boolean(view) || (!state.isDataBehind && state.nodes.every(({ error }) => !error));
  }

  // Returns a sentence if something other than the reader's next click holds up a task.
  adviceFor(task) {
    if (this.#missing) return `No response from ${this.#missing}. A lesson needs all nodes.`;
    return task?.tab === this.#functions.name && this.#functions.error;
  }

  // A task begins, or begins again.
  onTask() {}

  // The lesson begins to reset, undo, solve or leave.
  onWork() {}

  // Removes all faults, and deletes the keys of the lesson with their conflicts.
  // REQUIRES: the page shows the table of keys, and has pinned the keys of the lesson.
  async prepare({ keys }) {
    const page = this.#page;
    const isSettled = ({ state } = page) =>
      agree(state) &&
      !hasFaults(state) &&
      !state.nodes.some(hasUnconfirmedWrites) &&
      new Set(state.nodes.map(({ status }) => status.ledgerOpen ?? 0)).size === 1;
    await this.leave();
    // Healing can deliver further writes, and reveal further conflicts.
    for (let round = 0; round < RESET_ROUNDS_MAX && (await this.reaches(isSettled)); ++round) {
      const { nodes, conflicts } = page.state;
      const open = new Map(conflicts.filter(({ key }) => keys.includes(key)).map(({ key, node }) => [key, node]));
      const present = keys.filter((key) => nodes[0].entries.get(key)?.value);
      if (open.size === 0 && present.length === 0) return;
      const replicas = nodes.length;
      const write = (node, method, request) =>
        page.backend.call(node, method, { ...request, replicas, requestId: newRequestId() });
      await Promise.all(
        [...open].map(([key, node]) => write(node, 'AdminService/ResolveConflict', { key, keepWinner: true })),
      );
      await Promise.all(present.map((key) => write(nodes[0].id, 'KvService/Delete', { key })));
    }
    throw new Error(
      `Cannot reset the lesson. ${this.adviceFor() || 'The nodes do not converge. Stop other clients, and try again.'}`,
    );
  }

  // Removes all faults, and switches the session off.
  async leave() {
    const { backend, state } = this.#page;
    await Promise.all([
      backend.run(['session', 'off']),
      // The state may not show the latest fault yet, so every node is asked, even a slow one.
      ...state.nodes.filter((node) => !isMissing(node)).map(({ id }) => backend.call(id, 'AdminService/ClearLinkFaults')),
      // Most lessons work without a function server.
      ...backend.servers.map((_, i) => backend.callServer(i, 'FaultService/ClearFaults').catch(() => {})),
    ]);
  }

  // Runs a command of a solution. Does not wait for the response to a read.
  async perform({ words }) {
    const page = this.#page;
    const command = words.map((word, i) => (i < 3 && /^[ABC]$/.test(word) ? this.idOf(word) : word));
    const [verb, method, ...params] = words;
    const functions = this.#functions;
    if (verb === 'get') page.run(command);
    else if (verb === 'retry') await functions.retry();
    else if (verb !== 'call' && verb !== 'call-and-lose') await page.backend.run(command);
    else
      await functions.call(method, Object.fromEntries(params.map((param) => param.split('='))), {
        losesReply: verb === 'call-and-lose',
      });
  }

  // Waits until isDone() is true of a current state. Returns false if that takes too long, or something holds it up.
  async reaches(isDone, task) {
    const deadline = performance.now() + WAIT_MS;
    do {
      await this.#page.refresh();
      if (this.isCurrent && isDone()) return true;
      await new Promise((wake) => {
        setTimeout(wake, POLL_MS);
      });
    } while (performance.now() < deadline && !this.adviceFor(task));
    return false;
  }

  // Returns what `rewind` needs, as plain data. A real cluster cannot go back, so this is only a fingerprint of all that
  // the reader can change. It leaves out the copies of other nodes' writes, which arrive without the reader.
  checkpoint({ keys }) {
    const { state, saved } = this.#page;
    const ownWritesOf = ({ id, entries }) =>
      keys.map((key) => entries.get(key)?.version).filter((version) => version?.nodeId === id);
    return JSON.stringify([
      state.nodes.map((node) => [node.faults.map((fault) => [fault.to, describeFault(fault)]), ownWritesOf(node)]),
      state.conflicts.filter(({ key }) => keys.includes(key)).map(identityOf),
      state.hasSession,
      saved.call?.request.requestId,
      saved.call?.state,
    ]);
  }

  // Returns to a checkpoint. Returns false if that is impossible.
  async rewind(checkpoint, lesson) {
    return (await this.reaches(() => true)) && this.checkpoint(lesson) === checkpoint;
  }

  get #functions() {
    return this.#page.views.find(({ name }) => name === 'Functions');
  }

  // The ids of the nodes that do not respond, as text.
  get #missing() {
    return listOf(this.#page.state.nodes.filter(isMissing).map(({ id }) => id));
  }
}

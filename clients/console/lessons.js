// Plays lessons. A step is a task, which ends when the cluster shows its effect, or a question. docs/labs/teaching.md
// describes the format.
import { button, byId, hint, make, remembered, row, show } from './elements.js';
import {
  agree,
  counterOf,
  describeAgreement,
  describeConflict,
  describeRead,
  fieldOf,
  hasFaults,
  isHeld,
  isPaused,
  isStale,
  textOf,
  versionOf,
} from './state.js';

// In a lesson, A is the first node, B the second, and so on.
const nodeOf = (page, letter) =>
  page.state.nodes['ABCDEFG'.indexOf(letter)] ?? { id: letter, error: 'There is no such node.', faults: [] };
const entryOf = (page, letter, key) => (!nodeOf(page, letter).error && nodeOf(page, letter).entries.get(key)) || {};
const conflictOf = (page, key) => page.state.conflicts.findLast((conflict) => conflict.key === key);
const isRead = (page, letter, key) => page.read?.node === nodeOf(page, letter).id && page.read.key === key;

// The words of "until:", each with its description and its test. $1, $2 and $3 stand for the following words, $* for all.
export const CONDITIONS = {
  agree: ['all nodes have converged', (page) => agree(page.state) && !page.state.isDataBehind],
  healed: ['all links are healed', (page) => !hasFaults(page.state)],
  session: ['the session is on', (page) => page.state.hasSession],
  paused: ['{$1} is paused', (page, node) => isPaused(nodeOf(page, node))],
  held: ['the messages of {$1} are held', (page, node) => isHeld(page.state, nodeOf(page, node))],
  has: ['{$1} has $2', (page, node, key) => entryOf(page, node, key).value],
  value: ['{$1} has $2 = $3', (page, node, key, text) => entryOf(page, node, key).value?.text === text],
  field: ['$2 has the field $3 on {$1}', (page, node, key, name) => fieldOf(entryOf(page, node, key).value, name)],
  wrote: [
    'you write $2 on {$1}',
    (page, node, key) =>
      entryOf(page, node, key).version?.nodeId === nodeOf(page, node).id &&
      Number(entryOf(page, node, key).version.counter) > page.lessons.place.clocks[nodeOf(page, node).id],
  ],
  stale: ['$2 is stale on {$1}', (page, node, key) => isStale(page.state, key, entryOf(page, node, key))],
  conflict: ['$1 has an open conflict', conflictOf],
  waits: ['a read of $2 is waiting on {$1}', (page, node, key) => isRead(page, node, key) && !page.read.entry],
  read: ['you read $2 on {$1}', (page, node, key) => isRead(page, node, key) && page.read.entry],
  call: ['a call is $1', (page, state) => page.saved.call?.state === state],
};

// The words in braces, which stand for facts about the cluster.
const FACTS = {
  agreement: (page) => describeAgreement(page.state),
  value: (page, node, key) => textOf(entryOf(page, node, key).value, 80),
  clock: (page, node) => counterOf(nodeOf(page, node).status?.clock.counter, page.state.unixMs),
  version: (page, node, key) =>
    entryOf(page, node, key).version ? versionOf(entryOf(page, node, key).version, page.state.unixMs) : 'none',
  conflict: (page, key) => (conflictOf(page, key) ? describeConflict(conflictOf(page, key), page.state.unixMs) : ''),
  read: (page) => (page.read ? describeRead(page.read) : ''),
  call: (page) => page.saved.call?.text ?? '',
};

const fill = (page, text = '') =>
  text.replace(/\{(.+?)\}/g, (whole, inside) => {
    const [name, ...words] = inside.split(' ');
    return Object.hasOwn(FACTS, name)
      ? FACTS[name](page, ...words)
      : /^[A-G]$/.test(inside)
        ? nodeOf(page, name).id
        : whole;
  });

function parseCondition(text) {
  const words = text.trim().split(/ +/);
  const isWanted = words[0] !== 'not';
  const [name, ...rest] = words.slice(isWanted ? 0 : 1);
  if (!Object.hasOwn(CONDITIONS, name))
    throw new Error(`"${name}" is not a condition; use ${Object.keys(CONDITIONS).join(', ')}.`);
  const [description, test] = CONDITIONS[name];
  return {
    text: `Waiting ${isWanted ? 'until' : 'while'} ${description.replace('$*', rest.join(' ')).replace(/\$(\d)/g, (_, i) => rest[i - 1] ?? '')}.`,
    holds: (page) => Boolean(test(page, ...rest)) === isWanted,
  };
}

const unescaped = (word) => word.replace(/\\([0-7]{3})/g, (_, code) => String.fromCharCode(parseInt(code, 8)));

// Returns [{title, commands, steps}]. The commands of a lesson precede its first step.
function parseLessons(text) {
  const lessons = [];
  for (const line of text.replace(/\r?\n# {3,}/g, ' ').split(/\r?\n/)) {
    const [, field, value] = line.match(/^# (\w+): +(.*)$/) ?? [];
    if (field === 'lesson') lessons.push({ title: value, commands: [], steps: [] });
    const lesson = lessons.at(-1);
    if (field === 'task' || field === 'question')
      lesson?.steps.push({ text: value, commands: [], answers: [], until: [] });
    const step = lesson?.steps.at(-1);
    if (/^\w/.test(line)) (step ?? lesson)?.commands.push(line.split(' ').filter(Boolean).map(unescaped));
    if (!step) continue;
    if (field === 'until') step.until.push(...value.split(',').map(parseCondition));
    if (field === 'right') step.right = value;
    if (field === 'right' || field === 'wrong') step.answers.push(value);
    if (['result', 'why', 'tab', 'time'].includes(field)) step[field] = value;
  }
  return lessons;
}

export class Lessons {
  // `result` describes the cluster at the end of the step; `prediction` is an answer that the cluster has yet to confirm.
  // `checkpoint` is the state after the latest finished task.
  place = remembered('lesson', { title: '', step: 0, result: undefined, prediction: undefined, clocks: {} });
  suggested; // The title of the lesson to offer first.
  #page;
  #all = new Map(); // By title.

  constructor(page) {
    this.#page = page;
  }

  // Adds lessons, and replaces those with the same titles. Returns the titles.
  load(text) {
    const lessons = parseLessons(text);
    for (const lesson of lessons) this.#all.set(lesson.title, lesson);
    return lessons.map(({ title }) => title);
  }

  render() {
    if (this.#all.size === 0) return;
    const lesson = this.#all.get(this.place.title);
    show(
      byId('lessons'),
      make(
        'select',
        { id: 'lesson-choice', 'aria-label': 'Lessons', onchange: ({ target }) => this.start(target.value) },
        make('option', { value: '' }, 'Lessons…'),
        [...this.#all.keys()].map((title, i) =>
          make('option', { value: title, selected: title === lesson?.title }, `${i + 1}. ${title}`),
        ),
      ),
    );
    show(byId('lesson'), lesson?.steps[this.place.step] ? this.#card(lesson) : this.#invitation());
  }

  // Starts a lesson on a cluster without faults. An empty title leaves the current lesson.
  async start(title) {
    if (title && !(await this.#page.attempt(() => this.#page.backend.prepare(this.#all.get(title))))) return;
    for (const id of ['new-key', 'new-field']) if (title && byId(id)) byId(id).value = '';
    Object.assign(this.place, { title, prediction: undefined, checkpoint: this.#page.checkpoint() });
    this.#page.read = undefined;
    this.#page.saved.call = undefined;
    this.#goTo(0);
  }

  #goTo(step) {
    const page = this.#page;
    const clocks = Object.fromEntries(
      page.state.nodes.map(({ id, status }) => [id, Number(status?.clock.counter ?? 0)]),
    );
    Object.assign(this.place, { step, result: undefined, clocks });
    const next = this.#all.get(this.place.title)?.steps[step];
    if (next?.commands.some(([verb]) => verb === 'get')) page.read = undefined;
    if (next) page.onStep(next);
    page.openTab(next?.until.length ? (next.tab ?? 'Data') : (page.view ?? page.tab).name);
    byId('lesson').focus();
  }

  // Offers the next lesson.
  #invitation() {
    const titles = [...this.#all.keys()];
    const done = titles.indexOf(this.place.title);
    const title = (done < 0 && this.suggested) || titles[done + 1];
    return row(
      done < 0 ? 'New here? A lesson takes five minutes.' : `You have finished "${titles[done]}".`,
      title && button('lesson-start', `Start "${title}"`, () => this.start(title)),
    );
  }

  #card({ title, steps }) {
    const page = this.#page;
    const { place } = this;
    const step = steps[place.step];
    const isTask = step.answers.length === 0;
    if (isTask && place.result === undefined && step.until.every(({ holds }) => holds(page))) {
      Object.assign(place, { result: fill(page, step.result), checkpoint: page.checkpoint() });
    }
    const next = () => {
      place.prediction = undefined;
      this.#goTo(place.step + 1);
    };
    const body =
      place.result !== undefined
        ? [
            this.#outcome(step),
            row(button('lesson-next', place.step + 1 < steps.length ? 'Next' : 'Finish', next, { class: 'primary' })),
          ]
        : [
            make('p', {}, fill(page, step.text)),
            row(isTask ? this.#help(step) : step.answers.map((answer, i) => this.#answer(step, answer, i))),
          ];
    return [
      row(
        make('h2', {}, title),
        hint(`step ${place.step + 1} of ${steps.length}`),
        button('lesson-again', 'Start again', () => this.start(title), { class: 'plain' }),
        button('lesson-leave', 'Leave', () => this.start(''), { class: 'plain' }),
      ),
      body,
    ];
  }

  // The next task decides a question without "why". A question with "why" is answered at once.
  #answer(step, answer, i) {
    return button(`answer-${i}`, fill(this.#page, answer), () => {
      this.place.prediction = { given: answer, right: step.right };
      if (!step.why) return this.#goTo(this.place.step + 1);
      this.place.result = '';
      return this.render();
    });
  }

  #help(step) {
    const { commands, until } = step;
    const page = this.#page;
    const { checkpoint } = this.place;
    const undo = async () => {
      await page.attempt(() => page.rewind(checkpoint));
      this.#goTo(this.place.step);
    };
    const solve = async () => {
      if (checkpoint) await undo();
      for (const words of commands) {
        if (!(await page.run(words.map((word, i) => (i < 3 && word.length === 1 && nodeOf(page, word).id) || word))))
          return;
      }
    };
    return [
      hint(
        this.place.prediction && 'Now test your prediction. ',
        fill(page, until.find(({ holds }) => !holds(page)).text),
        ' ',
        page.adviceFor(step),
      ),
      checkpoint && button('lesson-undo', 'Undo this step', undo),
      commands.length > 0 && button('lesson-solve', 'Do it for me', solve),
    ];
  }

  #outcome(step) {
    const { result, prediction } = this.place;
    const verdict =
      prediction &&
      (prediction.given === prediction.right
        ? `You were right: ${prediction.right}.`
        : `You said "${prediction.given}", but the answer is "${prediction.right}".`);
    return [
      step.answers.length === 0 && make('p', { id: 'lesson-result' }, `✓ ${result || 'Done.'}`),
      make(
        'p',
        { id: 'lesson-why' },
        verdict && make('b', {}, `${fill(this.#page, verdict)} `),
        fill(this.#page, step.why),
      ),
    ];
  }
}

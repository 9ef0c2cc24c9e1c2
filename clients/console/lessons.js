// Plays lessons. A step is a task, which ends when the cluster shows its effect, or a question. docs/labs/teaching.md
// describes the format.
//
// A lesson owns its state. Its stage resets the cluster at the start, and removes the faults at the end. The solutions of
// the tasks lead from that reset to the beginning of every step, so the reader can recover from any state.
import { button, byId, hint, make, remembered, row, show } from './elements.js';
import { ClusterStage } from './lesson_stage.js';
import { errorOf, isTask, parseLessons } from './lesson_text.js';
import { describe, fill, marksOf, trueAnswerOf, unmetOf } from './lesson_words.js';
import { listOf } from './state.js';

const TABLE = 'Data'; // The tab of a task without "tab".

export class Lessons {
  // The reader's place:
  //   title, step  the lesson, and the index of its step
  //   answer       the index of the answer to the latest question, until the verdict has been read
  //   begun        the marks (see lesson_words.js) at the end of the previous task
  //   checkpoint   of the stage, at the end of the previous task
  //   detour       why the step cannot end any more
  //   outcome      once the step has ended: {result, verdict, why, marks, isPast}
  place = remembered('lesson', { title: '', step: 0 });
  stage;
  suggested; // The title of the lesson to offer first.
  #page;
  #all = new Map(); // By title.
  #work = Promise.resolve();
  #activities = []; // What the card says about the unfinished work.
  #isConfirming = false;

  constructor(page) {
    this.#page = page;
    this.stage = new ClusterStage(page);
  }

  // Replaces all lessons. A lesson takes the place of an earlier one with its title. Returns the titles of the last text.
  load(...texts) {
    const parsed = texts.map(parseLessons);
    const mistakes = parsed.flatMap((each) => each.mistakes);
    if (mistakes.length > 0) throw errorOf(mistakes);
    this.#all = new Map(parsed.flatMap(({ lessons }) => lessons.map((lesson) => [lesson.title, lesson])));
    return parsed.at(-1).lessons.map(({ title }) => title);
  }

  // Starts a lesson. An empty title leaves the current lesson.
  start(title) {
    if (!title) return this.#leave(() => this.forget());
    return this.#do('Preparing the lesson…', async () => {
      this.forget();
      await this.#replay(this.#all.get(title), 0);
      this.place.title = title;
      this.#enter(0);
    });
  }

  // Closes the lesson, and leaves the cluster as it is.
  forget() {
    for (const name of Object.keys(this.place)) delete this.place[name];
    Object.assign(this.place, { title: '', step: 0 });
  }

  render() {
    if (this.#all.size === 0) return;
    const onchange = ({ target }) => this.start(target.value);
    show(
      byId('lessons'),
      make(
        'select',
        { id: 'lesson-choice', 'aria-label': 'Lessons', onchange },
        make('option', { value: '', selected: !this.#step }, 'Lessons…'),
        [...this.#all.keys()].map((title, i) =>
          make('option', { value: title, selected: this.#step && title === this.place.title }, `${i + 1}. ${title}`),
        ),
      ),
    );
    if (this.#activities.length > 0) {
      show(byId('lesson'), make('h2', { id: 'lesson-busy' }, this.#activities[0]));
      return;
    }
    if (this.#step) this.#observe();
    show(byId('lesson'), this.#step ? this.#card() : this.#invitation());
  }

  get #lesson() {
    return this.#all.get(this.place.title);
  }

  get #step() {
    return this.#lesson?.steps[this.place.step];
  }

  // The current task, or the task that decides the current question.
  get #task() {
    const step = this.#step;
    return isTask(step) ? step : !step.why && this.#lesson.steps[this.place.step + 1];
  }

  get #scene() {
    const { state, read, saved, backend } = this.#page;
    return { state, read, backend, call: saved.call, begun: this.place.begun, idOf: (name) => this.stage.idOf(name) };
  }

  // Runs one piece of work at a time. Meanwhile, the card has no buttons, and no step ends.
  #do(activity, work) {
    this.#activities.push(activity);
    this.render();
    this.#work = this.#work.then(async () => {
      this.stage.onWork();
      await this.#page.attempt(work);
      this.#activities.shift();
      this.render();
      byId('lesson').focus();
    });
    return this.#work;
  }

  #leave(close) {
    if (!this.#step && this.#activities.length === 0) return close();
    return this.#do('Removing the faults…', () => {
      close();
      return this.stage.leave();
    });
  }

  // Shows the part of the page that a task needs. A task on another tab may need the form of the previous task.
  #showTab({ keys }, tab) {
    const page = this.#page;
    if (!tab) page.resetViews();
    for (const key of keys) page.pin(key);
    page.openTab(tab ?? TABLE);
  }

  #enter(index) {
    const { place } = this;
    Object.assign(place, { step: index, begun: place.outcome?.marks ?? place.begun });
    place.outcome = place.detour = undefined;
    const step = this.#step;
    if (isTask(step)) {
      if (step.commands.some(({ words }) => words[0] === 'get')) this.#page.read = undefined;
      this.stage.onTask(step);
      this.#showTab(this.#lesson, step.tab);
    }
    this.render();
    byId('lesson').focus();
  }

  #next() {
    const index = this.place.step + 1;
    this.place.answer = undefined;
    if (index < this.#lesson.steps.length) this.#enter(index);
    else this.#leave(() => Object.assign(this.place, { step: index }));
  }

  // Resets the cluster and the page, and solves the tasks before a step.
  async #replay(lesson, index) {
    const { place, stage } = this;
    const page = this.#page;
    page.read = page.saved.call = undefined;
    this.#showTab(lesson);
    await stage.prepare(lesson);
    await page.refresh();
    place.begun = marksOf({ ...this.#scene, begun: undefined });
    for (const task of lesson.steps.slice(0, index).filter(isTask)) {
      await this.#solveOrFail(lesson, task);
      place.begun = marksOf(this.#scene);
    }
    place.checkpoint = stage.checkpoint(lesson);
  }

  // Runs the solution of a task. Returns the condition that has remained unmet, if any.
  async #perform(lesson, task) {
    const unmet = () => unmetOf(this.#scene, [...task.while, ...task.until]);
    if (task.tab) this.#showTab(lesson, task.tab);
    for (const command of task.commands) await this.stage.perform(command);
    return (await this.stage.reaches(() => !unmet(), task)) ? undefined : (unmet() ?? task.until[0]);
  }

  async #solveOrFail(lesson, task) {
    const unmet = await this.#perform(lesson, task);
    if (unmet)
      throw new Error(
        `The solution has not worked. ${this.stage.adviceFor(task) || this.#describeWait(unmet)} Click "Start again".`,
      );
  }

  // Returns to the end of the previous task, as the reader has left it. Returns false if that is impossible or useless.
  async #rewind() {
    const { place, stage } = this;
    this.#showTab(this.#lesson, this.#task.tab);
    if (!(await stage.rewind(place.checkpoint, this.#lesson))) return false;
    place.begun = marksOf(this.#scene);
    return !unmetOf(this.#scene, this.#task.while);
  }

  #undo() {
    return this.#do('Undoing the step…', async () => {
      this.place.outcome = undefined;
      if (!(await this.#rewind())) await this.#replay(this.#lesson, this.place.step);
      this.#enter(this.place.step);
    });
  }

  #solve() {
    return this.#do('Solving the step…', async () => {
      const [lesson, task] = [this.#lesson, this.#step];
      const isSolved =
        (await this.#rewind()) &&
        (await this.#perform(lesson, task).then(
          (unmet) => !unmet,
          () => false,
        ));
      if (!isSolved) {
        await this.#replay(lesson, this.place.step);
        await this.#solveOrFail(lesson, task);
      }
      this.stage.onTask(task);
      this.place.detour = undefined;
      this.#end();
    });
  }

  // Returns a sentence if the state lacks what the conditions of a task look at.
  #blindnessOf({ tab }) {
    const { view, prefix } = this.#page;
    if (view && view.name !== tab) return 'Return to the Timeline.';
    return !view && prefix !== '' && 'Clear the search box above the table.';
  }

  // Returns {isDone, broken}, where `broken` is a failed condition of "while". Undefined if the state cannot tell.
  #judge() {
    const task = this.#activities.length === 0 && this.#step && this.#task;
    if (!task || this.place.detour || this.#blindnessOf(task) || !this.stage.isCurrent) return undefined;
    const broken = unmetOf(this.#scene, task.while);
    return { broken, isDone: task === this.#step && !broken && !unmetOf(this.#scene, task.until) };
  }

  #observe() {
    const { place } = this;
    const judgement = this.#judge();
    if (!judgement) return;
    // The outcome follows the cluster for as long as the conditions hold, so it never describes a passing moment.
    if (place.outcome) place.outcome = judgement.isDone ? this.#outcome() : { ...place.outcome, isPast: true };
    else if ((judgement.isDone || judgement.broken) && !this.#isConfirming) this.#confirm();
  }

  // The state may have been read for another view or prefix. So only a new state ends a step, or finds a detour.
  async #confirm() {
    this.#isConfirming = true;
    await this.#page.refresh();
    this.#isConfirming = false;
    const { isDone, broken } = (!this.place.outcome && this.#judge()) || {};
    if (isDone) this.#end();
    else if (!broken) return;
    else
      this.place.detour = `This step ${broken.isWanted ? 'works only while' : 'does not work if'} ${describe(this.#scene, broken)}.`;
    this.render();
  }

  #end() {
    Object.assign(this.place, { outcome: this.#outcome(), checkpoint: this.stage.checkpoint(this.#lesson) });
  }

  #outcome() {
    const [scene, task] = [this.#scene, this.#step];
    const question = this.place.answer !== undefined && this.#lesson.steps[this.place.step - 1];
    const truth = question && trueAnswerOf(scene, question);
    const isAsPlanned = !question || truth?.isRight;
    return {
      result: fill(scene, task.result) || 'Done.',
      verdict: question && this.#verdict(question, truth),
      why: isAsPlanned ? fill(scene, task.why) : 'To see the usual result, click "Start again", and follow the steps exactly.',
      marks: marksOf(scene),
    };
  }

  #verdict({ answers }, truth) {
    if (!truth) return 'An extra click has changed the experiment, so it has not tested your prediction.';
    const given = answers[this.place.answer];
    return fill(
      this.#scene,
      given === truth ? `You were right: ${truth.text}.` : `You said "${given.text}", but the answer is "${truth.text}".`,
    );
  }

  // The next task decides a question without "why". A question with "why" is answered at once.
  #answer(index) {
    const question = this.#step;
    this.place.answer = index;
    if (!question.why) return this.#enter(this.place.step + 1);
    const right = question.answers.find(({ isRight }) => isRight);
    this.place.outcome = { verdict: this.#verdict(question, right), why: fill(this.#scene, question.why) };
    return this.render();
  }

  // Offers the next lesson.
  #invitation() {
    const titles = [...this.#all.keys()];
    const done = titles.indexOf(this.place.title);
    const title = (done < 0 && this.suggested) || titles[done + 1];
    const { keys } = this.#all.get(title) ?? {};
    return row(
      done < 0 ? 'New here? A lesson takes five minutes.' : `You have finished "${titles[done]}".`,
      title && button('lesson-start', `Start "${title}"`, () => this.start(title)),
      keys?.length > 0 && hint(`It resets the ${keys.length > 1 ? 'keys' : 'key'} ${listOf(keys)}.`),
    );
  }

  #card() {
    const { title, steps } = this.#lesson;
    const { step, outcome } = this.place;
    return [
      row(
        make('h2', {}, title),
        hint(`step ${step + 1} of ${steps.length}`),
        button('lesson-again', 'Start again', () => this.start(title), { class: 'plain' }),
        button('lesson-leave', 'Leave', () => this.start(''), { class: 'plain' }),
      ),
      outcome
        ? [
            outcome.result && make('p', { id: 'lesson-result' }, `✓ ${outcome.result}`),
            make('p', { id: 'lesson-why' }, outcome.verdict && make('b', {}, `${outcome.verdict} `), outcome.why),
            row(
              button('lesson-next', step + 1 < steps.length ? 'Next' : 'Finish', () => this.#next(), { class: 'primary' }),
              outcome.isPast && hint('That was the end of this step. The state has changed since.'),
            ),
          ]
        : [make('p', {}, fill(this.#scene, this.#step.text)), row(this.#controls())],
    ];
  }

  #controls() {
    const step = this.#step;
    const { detour } = this.place;
    if (!isTask(step) && !detour)
      return step.answers.map(({ text }, i) => button(`answer-${i}`, fill(this.#scene, text), () => this.#answer(i)));
    return [
      detour
        ? make('p', { id: 'lesson-detour', class: 'bad' }, `${detour} Undo the step to continue.`)
        : hint(this.place.answer !== undefined && 'Now test your prediction. ', this.#describeNeed(step)),
      button('lesson-undo', 'Undo this step', () => this.#undo()),
      isTask(step) && button('lesson-solve', 'Do it for me', () => this.#solve()),
    ];
  }

  #describeNeed(task) {
    const unmet = unmetOf(this.#scene, task.until);
    const advice = this.stage.adviceFor(task) || 'After a wrong click, undo the step.';
    return this.#blindnessOf(task) || `${unmet ? this.#describeWait(unmet) : 'Checking…'} ${advice}`;
  }

  #describeWait(condition) {
    return `Waiting ${condition.isWanted ? 'until' : 'while'} ${describe(this.#scene, condition)}.`;
  }
}

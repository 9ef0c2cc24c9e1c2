// Finds the mistakes of a teacher's lessons. Plays their solutions on a cluster of its own, which the page does not show.
import { isTask, parseLessons } from '../clients/console/lesson_text.js';
import { describe, marksOf, trueAnswerOf, unmetOf } from '../clients/console/lesson_words.js';
import { Backend } from './backend.js';
import { Core } from './core.js';
import { SimulatedStage } from './stage.js';

// Takes the place of the page, and is also the scene that conditions look at.
class Rehearsal {
  state;
  read;
  begun;
  #stage = new SimulatedStage(this);
  #lesson;
  #report;

  constructor(module, lesson, report) {
    this.backend = new Backend(module);
    this.#lesson = lesson;
    this.#report = report;
  }

  idOf(name) {
    return name;
  }

  async refresh() {
    this.state = await this.backend.read({ prefix: '', pinned: this.#lesson.keys });
  }

  // Runs a read. A rejected read leaves its condition unmet.
  async run(words) {
    const read = { node: words[1], key: words[2] };
    this.read = read;
    read.entry = await this.backend.run(words).catch(() => {});
  }

  // Tries all commands. Tests the conditions only while isSound(), because a mistake also spoils the later steps.
  async play(isSound) {
    const { commands, steps } = this.#lesson;
    this.#stage.prepare(this.#lesson);
    for (const { line, text } of this.backend.timeline.mistakes) this.#report(line, text);
    const { entries } = this.backend.timeline;
    for (const command of commands) {
      const outputs = entries.filter(({ line }) => line === command.text).map(({ output }) => output);
      if (isSound()) this.#checkOutput(command, outputs.join(''));
    }
    for (const [i, step] of steps.entries()) {
      for (const condition of isTask(step) ? [...step.while, ...step.until] : step.answers.flatMap((each) => each.if))
        this.#checkVerb(condition);
      if (!isTask(step)) continue;
      await this.refresh();
      this.begun = marksOf(this);
      if (step.tab === 'Functions') this.#report(step.line, 'the playground has no functions.');
      if (isSound()) this.#checkStart(step);
      for (const command of step.commands) this.#perform(command, isSound);
      if (isSound()) await this.#checkEnd(step, steps[i - 1]);
    }
  }

  #perform(command, isSound) {
    try {
      const output = this.#stage.perform(command);
      if (isSound()) this.#checkOutput(command, output);
    } catch (error) {
      this.#report(command.line, error.message);
    }
  }

  #checkOutput({ line, text, words }, output) {
    if (output.includes('nothing is on the wire') && words[0] !== 'wire')
      this.#report(line, `cannot run '${text}': no such message is in flight.`);
  }

  // With a misspelt command, "not just" would always hold.
  #checkVerb({ line, name, words: [verb] }) {
    if (!verb || !['did', 'just'].includes(name)) return;
    try {
      new Core(this.backend.module).ask('run', verb);
    } catch (error) {
      if (error.message.endsWith('there is no such command')) this.#report(line, `"${verb}" is not a command.`);
    }
  }

  #checkStart(task) {
    const broken = unmetOf(this, task.while);
    if (broken) this.#report(broken.line, `when the task begins, ${this.#describeFailure(broken)}.`);
    else if (task.commands.length > 0 && !unmetOf(this, task.until))
      this.#report(task.until[0].line, 'these conditions already hold when the task begins.');
  }

  async #checkEnd(task, before) {
    const unmet = () => unmetOf(this, [...task.while, ...task.until]);
    if (!(await this.#stage.reaches(() => !unmet(), task))) {
      const subject = task.commands.length > 0 ? 'after the commands of the task' : 'the task has no commands, and';
      this.#report(unmet().line, `${subject} ${this.#describeFailure(unmet())}.`);
    } else if (before && !isTask(before) && !before.why && !trueAnswerOf(this, before)?.isRight) {
      this.#report(before.line, 'after the commands of the next task, the right answer has not come true.');
    }
  }

  #describeFailure(condition) {
    return `it is ${condition.isWanted ? 'not true' : 'true'} that ${describe(this, condition)}`;
  }
}

// Returns all mistakes as {line, text}.
export async function mistakesOf(module, text) {
  const { lessons, mistakes } = parseLessons(text);
  const isWellFormed = mistakes.length === 0;
  for (const lesson of lessons) {
    const count = mistakes.length;
    const report = (line, flaw) => mistakes.push({ line, text: flaw });
    await new Rehearsal(module, lesson, report).play(() => isWellFormed && mistakes.length === count);
  }
  return mistakes;
}

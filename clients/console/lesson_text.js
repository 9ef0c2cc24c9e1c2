// Parses the text of lessons, and finds the mistakes that show without running a command. No side effects.
// docs/labs/teaching.md describes the format.
//
// A lesson is {line, title, commands, steps, nodes, keys}, and a command is {line, text, words}.
// A task is {line, text, commands, until, while, result, why, tab, time}.
// A question is {line, text, answers, why}, and an answer is {line, text, isRight, if}.
// A mistake is {line, text}. Lines count from 1.
import { CONDITIONS, PLACEHOLDER, PLACEHOLDERS, wordsOf } from './lesson_words.js';
import { isWrite, listOf, withWholeVerb } from './state.js';

const TASK_FIELDS = ['until', 'while', 'result', 'why', 'tab', 'time'];
const QUESTION_FIELDS = ['right', 'wrong', 'if', 'why'];
const FIELDS = [...new Set(['lesson', 'task', 'question', ...TASK_FIELDS, ...QUESTION_FIELDS])];
const CHOICES = { tab: ['Data', 'Functions', 'Script'], time: ['stopped'] };

// Tells lessons from a plain script, even if the line "# lesson:" has a mistake.
export const hasLessons = (text) => /^\s*#\s*(lesson|task|question|until):/im.test(text);

export const isTask = (step) => !step.answers;

// Returns {line, text} for each line, without the white space at its ends.
export const linesOf = (text) => text.split(/\r?\n/).map((each, i) => ({ line: i + 1, text: each.trim() }));

// Returns an error that lists the mistakes, and has them as `mistakes`.
export function errorOf(found) {
  const mistakes = found.toSorted((a, b) => a.line - b.line).map(({ line, text }) => `Line ${line}: ${text}`);
  return Object.assign(new Error(mistakes.join(' ')), { mistakes });
}

const unescaped = (word) => word.replace(/\\([0-7]{3})/g, (_, code) => String.fromCharCode(parseInt(code, 8)));

// Returns the commands as {line, text}, and the fields as {line, field, text} with their continuation lines.
function itemsOf(source, report) {
  const items = [];
  let open; // The field that the next line may continue.
  for (const { line, text } of linesOf(source)) {
    const [, indent, word, colon, rest] = text.match(/^#(\s*)(\w*)( ?:)?(.*)$/) ?? [];
    const isKnown = FIELDS.includes(word?.toLowerCase());
    const isIndented = open && indent?.length > 1;
    if (word === undefined || text === '#') {
      open = undefined;
      if (text !== '' && text !== '#') items.push({ line, text });
    } else if (colon && (isKnown || !isIndented) && (items.length > 0 || isKnown || word === word.toLowerCase())) {
      open = { line, field: word, text: rest.trim() };
      items.push(open);
    } else if (isIndented) {
      open.text = `${open.text} ${text.slice(1).trim()}`.trim();
    } else if (FIELDS.includes(word)) {
      report(line, `"${word}" needs a colon.`);
      open = { line, field: word, text: rest.trim() };
      items.push(open);
    } else if (open) {
      report(line, 'to continue the previous line, put three spaces after "#". Before a comment, leave a blank line.');
    }
  }
  return items;
}

function conditionsOf({ line, text }) {
  return text.split(',').map((part) => {
    const words = wordsOf(part);
    const isWanted = words[0] !== 'not';
    const [name = '', ...rest] = words.slice(isWanted ? 0 : 1);
    return { line, name, words: rest.map(unescaped), isWanted };
  });
}

function addToStep(step, item, report) {
  const { line, field, text } = item;
  if (!(isTask(step) ? TASK_FIELDS : QUESTION_FIELDS).includes(field)) {
    report(line, `"${field}" belongs to a ${isTask(step) ? 'question' : 'task'}.`);
  } else if (field === 'until' || field === 'while') {
    step[field].push(...conditionsOf(item));
  } else if (field === 'right' || field === 'wrong') {
    step.answers.push({ line, text, isRight: field === 'right', if: [] });
  } else if (field === 'if') {
    if (step.answers.length > 0) step.answers.at(-1).if.push(...conditionsOf(item));
    else report(line, '"if" belongs below an answer.');
  } else if (field in step) {
    report(line, `this step already has "${field}".`);
  } else {
    if (CHOICES[field]?.includes(text) === false) report(line, `"${field}" must be ${CHOICES[field].join(' or ')}.`);
    step[field] = text;
  }
}

// Groups the items into lessons and steps.
function lessonsOf(items, report) {
  const lessons = [];
  for (const item of items) {
    const { line, field, text } = item;
    if (field && !FIELDS.includes(field)) {
      report(line, `"${field}" is not a field; use ${FIELDS.join(', ')}.`);
      continue;
    }
    if (text === '') report(line, `"${field}" needs a text.`);
    if (field === 'lesson' || lessons.length === 0) {
      if (field !== 'lesson') report(line, 'this line needs a line "# lesson: TITLE" before it.');
      else if (lessons.some(({ title }) => title === text)) report(line, 'another lesson has the same title.');
      lessons.push({ line, title: text, commands: [], steps: [] });
    }
    const lesson = lessons.at(-1);
    const step = lesson.steps.at(-1);
    if (field === 'lesson') continue;
    if (field === 'task') lesson.steps.push({ line, text, commands: [], until: [], while: [] });
    else if (field === 'question') lesson.steps.push({ line, text, answers: [] });
    else if (field && step) addToStep(step, item, report);
    else if (field) report(line, `"${field}" belongs below a task or a question.`);
    else if (step && !isTask(step)) report(line, 'a command belongs below a task, and not below a question.');
    else (step ?? lesson).commands.push({ line, text, words: wordsOf(text).map(unescaped) });
  }
  return lessons;
}

const commandsOf = (lesson) => [lesson, ...lesson.steps.filter(isTask)].flatMap(({ commands }) => commands);
const conditionsIn = (step) => (isTask(step) ? [...step.until, ...step.while] : step.answers.flatMap((each) => each.if));

function nodesOf({ commands }) {
  const nodes = commands.flatMap(({ words: [verb, ...names] }) =>
    verb === 'cluster' ? names : verb === 'node' ? names.slice(0, 1) : [],
  );
  return nodes.length > 0 ? nodes : ['A', 'B', 'C'];
}

// The keys that the commands of a lesson write.
function keysOf(lesson) {
  const keys = commandsOf(lesson).flatMap(({ words }) => {
    const [verb, , ...rest] = withWholeVerb(words.slice({ quietly: 1, dying: 4 }[words[0]] ?? 0));
    if (verb === 'write') return rest.map((operation) => operation.replace(/^-|=.*/g, ''));
    return isWrite(verb) ? rest.slice(0, 1) : [];
  });
  return [...new Set(keys)];
}

// Returns what is wrong with a condition or a placeholder, if anything. `table` is CONDITIONS or PLACEHOLDERS.
function flawOf(table, kind, [name, ...words], { nodes, keys }) {
  if (!Object.hasOwn(table, name)) return `"${name}" is not a ${kind}; use ${Object.keys(table).join(', ')}.`;
  const form = wordsOf(table[name][0]);
  const wordsFor = (pattern) => words.filter((_, i) => form[i] === pattern);
  const hasCount = form.at(-1) === 'WORD…' ? words.length >= form.length : words.length === form.length;
  if (!hasCount || wordsFor('NUMBER').some((word) => !/^\d+$/.test(word)))
    return `the form of this ${kind} is "${[name, ...form].join(' ')}".`;
  const node = wordsFor('NODE').find((word) => !nodes.includes(word));
  if (node) return `there is no node ${node}; the nodes are ${listOf(nodes)}.`;
  const key = wordsFor('KEY').find((word) => !keys.includes(word));
  return key && `no command of this lesson writes the key ${key}.`;
}

function checkPlaceholders({ line, text }, lesson, report) {
  for (const [, inside] of text.matchAll(PLACEHOLDER)) {
    const words = wordsOf(inside);
    const isNode = words.length === 1 && (/^[A-Z]$/.test(words[0]) || lesson.nodes.includes(words[0]));
    const flaw = flawOf(PLACEHOLDERS, 'placeholder', isNode ? ['clock', ...words] : words, lesson);
    if (flaw) report(line, flaw);
  }
  const open = text.replace(PLACEHOLDER, '').match(/\{[A-Za-z]+(?= |$)/);
  if (open) report(line, `"${open[0]}" has no closing brace.`);
  if (text.split('}').length > text.split('{').length) report(line, '"}" has no opening brace.');
}

function checkSteps(lesson, report) {
  const { line, steps } = lesson;
  if (steps.length === 0) report(line, 'the lesson has no task and no question.');
  steps.forEach((step, i) => {
    for (const { line: at, name, words } of conditionsIn(step)) {
      const flaw = flawOf(CONDITIONS, 'condition', [name, ...words], lesson);
      if (flaw) report(at, flaw);
    }
    if (isTask(step)) {
      if (step.until.length === 0) report(step.line, 'the task has no "until".');
      return;
    }
    const count = (isRight) => step.answers.filter((answer) => answer.isRight === isRight).length;
    if (count(true) !== 1 || count(false) === 0)
      report(step.line, 'the question needs exactly one "right", and at least one "wrong".');
    if (!step.why && !(steps[i + 1] && isTask(steps[i + 1])))
      report(step.line, 'the question needs a "why", or a following task that decides it.');
    if (step.why && conditionsIn(step).length > 0)
      report(step.line, 'the question has a "why", so no task tests its "if".');
  });
}

// Returns {lessons, mistakes}. Lessons with mistakes must not be played.
export function parseLessons(text) {
  const mistakes = [];
  const report = (line, flaw) => mistakes.push({ line, text: flaw });
  const items = itemsOf(text, report);
  const lessons = lessonsOf(items, report);
  lessons.forEach((lesson, i) => {
    Object.assign(lesson, { nodes: nodesOf(lesson), keys: keysOf(lesson) });
    checkSteps(lesson, report);
    for (const item of items) {
      const isOwn = item.line > lesson.line && item.line < (lessons[i + 1]?.line ?? Infinity);
      if (isOwn && ['task', 'question', 'right', 'wrong', 'result', 'why'].includes(item.field))
        checkPlaceholders(item, lesson, report);
    }
  });
  return { lessons, mistakes };
}

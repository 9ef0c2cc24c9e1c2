// The Script tab: the commands so far, and the reader's own script or lessons. Only the reader changes the reader's text.
import { button, byId, hint, make, remembered, row } from '../clients/console/elements.js';
import { hasLessons } from '../clients/console/lesson_text.js';
import { countOf } from '../clients/console/state.js';

const OUTPUT_LINES_MAX = 30;

// Selects the line that a mistake names, because the editor has no line numbers.
function showLineOf(mistake) {
  const editor = byId('script');
  const all = editor.value.split('\n');
  const lines = all.slice(0, Number(mistake.match(/\d+/)[0]));
  const end = lines.join('\n').length;
  editor.focus();
  editor.setSelectionRange(end - lines.at(-1).length, end);
  editor.scrollTo(0, (editor.scrollHeight * lines.length) / all.length - editor.clientHeight / 2);
}

export class ScriptTab {
  name = 'Script';
  #page;
  // Until there is a `text`, the editor follows the commands so far. `isTyped`: the text exists nowhere else.
  #saved = remembered('script', { text: undefined, isTyped: false });
  #mistakes = [];

  constructor(page) {
    this.#page = page;
  }

  // Shows a text from a file or an address in the editor, unless that would replace the reader's own text.
  offer(text) {
    const saved = this.#saved;
    if (!text.startsWith('{') && !(saved.isTyped && saved.text.trim())) Object.assign(saved, { text, isTyped: false });
  }

  // Runs an action that opens a text. If the text has mistakes, lists them. `source` names the text.
  async check(source, open) {
    this.#mistakes = [];
    try {
      await open();
    } catch (error) {
      if (!error.mistakes) throw error;
      this.#mistakes = error.mistakes;
      this.#page.saved.tab = this.name;
      const count = countOf(error.mistakes.length, 'mistake');
      throw new Error(`${source} was not played, because it has ${count}. See the Script tab.`, { cause: error });
    }
  }

  render() {
    const page = this.#page;
    const { timeline } = page.backend;
    const commands = timeline.text?.() ?? '';
    const text = this.#saved.text ?? commands;
    const keep = (typed) => Object.assign(this.#saved, { text: typed, isTyped: true });
    const play = () => page.attempt(() => this.check('The text', () => page.open(text)));
    const addOutput = () =>
      page.attempt(() => {
        if (hasLessons(text)) throw new Error('A lesson has no output. Add the output only to a plain script.');
        keep(page.backend.withOutput(text));
        this.#mistakes = []; // The lines have moved.
      });
    const output = timeline.entries
      .slice(0, timeline.position)
      .map((entry) => entry.output)
      .join('')
      .split('\n')
      .slice(-OUTPUT_LINES_MAX);
    return [
      hint('Write a script or a lesson here. The address of this page contains the current state and your lessons.'),
      make('textarea', {
        id: 'script',
        rows: 8,
        wrap: 'off',
        spellcheck: 'false',
        'aria-label': 'Script',
        oninput: ({ target }) => {
          keep(target.value);
          page.render();
        },
        value: text,
      }),
      make(
        'ul',
        { id: 'mistakes', class: 'bad' },
        this.#mistakes.map((mistake, i) =>
          make('li', {}, button(`mistake-${i}`, mistake, () => showLineOf(mistake), { class: 'plain', title: 'Show this line' })),
        ),
      ),
      this.#mistakes.length > 0 &&
        hint('docs/labs/teaching.md lists the fields and commands. Write a MESSAGE as A->B, and a space in a value as \\040.'),
      row(
        button('play', 'Play this text', play, { class: 'primary' }),
        button('add-output', 'Add the output', addOutput, { title: 'Turns the text into a golden test' }),
        make(
          'label',
          {},
          'Open a script, lesson or recording ',
          make('input', { id: 'file', type: 'file', onchange: ({ target }) => this.#openFile(target) }),
        ),
      ),
      text !== commands &&
        make('details', {}, make('summary', {}, 'The commands so far'), make('pre', { id: 'commands' }, commands)),
      make('pre', { id: 'output', 'aria-label': 'Latest output' }, output.join('\n')),
    ];
  }

  #openFile(input) {
    const [file] = input.files;
    return this.#page.attempt(async () => {
      const text = await file.text().finally(() => {
        input.value = '';
      });
      this.offer(text);
      await this.check(`The file ${file.name}`, () => this.#page.open(text));
    });
  }
}

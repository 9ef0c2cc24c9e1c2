// Creates and updates elements. Texts are never parsed as markup, so keys and values cannot change the page.
//
// Every control acts once. If a listener for a click or a submission returns a promise, the element with that id is busy
// until the promise settles, and ignores further such events. A button also ignores the second click of a double click and
// a key that is held down, unless the button or an ancestor has the attribute data-repeats.
import { numberOf, shortened } from './state.js';

const SVG_NAMES = new Set(['svg', 'g', 'line', 'path', 'rect', 'text']);
const IS_ELEMENT = Symbol('marks the results of make, which no JSON can imitate');
const SHOWN = Symbol('the description that an element shows');
const TINTS = 7; // As in clients/diagram/drawing.css.

export const byId = (id) => document.getElementById(id);

const busyIds = new Set();

const once = (id, listener) => (event) => {
  if (busyIds.has(id)) return event.preventDefault();
  const result = listener(event);
  if (!(result instanceof Promise)) return undefined;
  busyIds.add(id);
  markBusy(byId(id));
  return result.finally(() => {
    busyIds.delete(id);
    markBusy(byId(id));
  });
};

function markBusy(element) {
  if (element) element.ariaBusy = busyIds.has(element.id) ? 'true' : null;
}

// The first click can end its action, and bring another button under the pointer, before the second click arrives.
function dropRepetition(event) {
  const isRepeated = event.type === 'click' ? event.detail > 1 : event.repeat && event.key === 'Enter';
  const control = event.target.closest?.(event.type === 'click' ? 'button' : 'button, input');
  if (!isRepeated || !control || control.closest('[data-repeats]')) return;
  event.preventDefault();
  event.stopPropagation();
}
for (const type of ['click', 'keydown']) addEventListener(type, dropRepetition, { capture: true });

const isPresent = (value) => value !== false && value !== undefined && value !== null;
const flatten = (children) => children.flat(Infinity).filter(isPresent);

// Describes an element for `show`. Children may be nested in arrays. Attributes and children that are false or undefined
// are left out. An attribute such as `onclick` is a listener.
export const make = (name, attributes = {}, ...children) => ({
  [IS_ELEMENT]: true,
  name,
  attributes,
  children: flatten(children),
});

// Creates the node for a description or a text.
export function create(wanted) {
  if (!wanted[IS_ELEMENT]) return new Text(wanted);
  const element = SVG_NAMES.has(wanted.name)
    ? document.createElementNS('http://www.w3.org/2000/svg', wanted.name)
    : document.createElement(wanted.name);
  return update(element, wanted);
}

function update(node, wanted) {
  if (!wanted[IS_ELEMENT]) {
    if (node.data !== String(wanted)) node.data = wanted;
    return node;
  }
  const before = node[SHOWN]?.attributes ?? {};
  const { name, attributes, children } = wanted;
  node[SHOWN] = wanted;
  for (const key of Object.keys({ ...before, ...attributes })) {
    const value = attributes[key];
    if (value === before[key]) continue;
    if (key === 'onclick' || key === 'onsubmit') node[key] = value && attributes.id ? once(attributes.id, value) : value;
    else if (key.startsWith('on') || key === 'selected') node[key] = value;
    else if (isPresent(value)) node.setAttribute(key, value === true ? '' : value);
    else node.removeAttribute(key);
  }
  if (attributes.onclick || attributes.onsubmit) markBusy(node);
  // The reader changes these controls, so they can differ from their previous description.
  if (attributes.selected && !node.selected) node.selected = true;
  if (attributes.type === 'checkbox') node.checked = attributes.checked;
  if ((['range', 'search'].includes(attributes.type) || name === 'textarea') && node.value !== String(attributes.value))
    node.value = attributes.value;
  updateChildren(node, children);
  return node;
}

function updateChildren(parent, children) {
  const unused = [];
  for (let child = parent.firstChild; child; child = child.nextSibling) unused.push(child);
  const nodes = children.map((wanted) => {
    const index = unused.findIndex((old) =>
      wanted[IS_ELEMENT]
        ? old[SHOWN]?.name === wanted.name && old[SHOWN].attributes.id === wanted.attributes.id
        : old instanceof Text,
    );
    return index < 0 ? create(wanted) : update(unused.splice(index, 1)[0], wanted);
  });
  for (const old of unused) old.remove();
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

// Gives an element these children. Reuses existing children with the same name and id, so that the focus, typed text and
// a click in progress survive.
export const show = (parent, ...children) => updateChildren(parent, flatten(children));

export const button = (id, text, onclick, attributes) =>
  make('button', { id, type: 'button', onclick, ...attributes }, text);
export const row = (...children) => make('div', { class: 'row' }, children);
export const hint = (...children) => make('p', { class: 'small' }, children);
export const card = (title, ...children) =>
  make('section', { class: 'card' }, title !== '' && make('h2', {}, title), children);
export const badge = (tone, text) => make('span', { class: `badge ${tone}` }, text);

// Shows a short text as it is. The reader can open a longer one.
export const expandable = (text, length) =>
  text.length > length
    ? make('details', {}, make('summary', {}, shortened(text, length)), make('div', { tabindex: 0 }, text))
    : text;

// Returns the class that gives a node its colour. The diagram also counts the nodes in this order.
export function tintOf(state, id) {
  const index = state.nodes.findIndex((node) => node.id === id);
  return index < 0 ? '' : `tint-${index % TINTS}`;
}

// The name of a node in its colour. As a heading of a table, it names its column with `label`.
export const chip = (state, id) => ({
  ...make('span', { class: `chip ${tintOf(state, id)}` }, shortened(id, 30)),
  label: id,
});

// Calls onsearch(text) after each change.
export const searchInput = (id, label, value, onsearch) =>
  make('input', {
    id,
    type: 'search',
    class: 'search',
    placeholder: label,
    'aria-label': label,
    autocomplete: 'off',
    autocapitalize: 'none',
    value,
    oninput: ({ target }) => onsearch(target.value),
  });

// Moves through `count` rows, of which `size` are shown, beginning with `first`. Calls move(first).
export function pager({ first, size, count, hasMore, move }) {
  const end = Math.min(first + size, count);
  return make(
    'div',
    { id: 'pager', class: 'row', 'data-repeats': true },
    make('small', {}, `${numberOf(first + 1)}–${numberOf(end)}${hasMore ? '' : ` of ${numberOf(count)}`}`),
    (first > 0 || end < count) && [
      button('previous', 'Previous', () => move(first - size), { disabled: first === 0 }),
      button('next', 'Next', () => move(end), { disabled: end >= count }),
    ],
  );
}

// On a narrow screen, the style sheet breaks the rows of a wide table, and repeats the heading in each cell.
export function table(id, headings, ...rows) {
  for (const each of flatten(rows))
    each.children.forEach((cell, i) => {
      cell.attributes['data-column'] = headings[i].label ?? (typeof headings[i] === 'string' && headings[i]);
    });
  return make(
    'div',
    { id, class: headings.length > 5 ? 'scroll wide' : 'scroll' },
    make(
      'table',
      {},
      make(
        'thead',
        {},
        make(
          'tr',
          {},
          headings.map((heading) => make('th', { scope: 'col' }, heading)),
        ),
      ),
      make('tbody', {}, rows),
    ),
  );
}

// Returns an object that survives a reload of the page.
export function remembered(name, initial) {
  const value = { ...initial, ...JSON.parse(sessionStorage.getItem(name)) };
  addEventListener('pagehide', () => sessionStorage.setItem(name, JSON.stringify(value)));
  return value;
}

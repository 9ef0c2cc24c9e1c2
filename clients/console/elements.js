// Creates and updates elements. Texts are never parsed as markup, so keys and values cannot change the page.

const SVG_NAMES = new Set(['svg', 'g', 'line', 'circle', 'rect', 'text', 'title']);
const LISTENERS = ['onclick', 'onkeydown', 'onchange', 'oninput', 'onsubmit'];

export const byId = (id) => document.getElementById(id);

const isPresent = (value) => value !== false && value !== undefined && value !== null;
const flatten = (children) => children.flat(Infinity).filter(isPresent);

// Creates an element. Children may be nested in arrays. Attributes and children that are false or undefined are left out.
export function make(name, attributes = {}, ...children) {
  const element = SVG_NAMES.has(name) ? document.createElementNS('http://www.w3.org/2000/svg', name) :
    document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (LISTENERS.includes(key)) element[key] = value;
    else if (isPresent(value)) element.setAttribute(key, value === true ? '' : value);
  }
  element.append(...flatten(children));
  return element;
}

function update(old, wanted) {
  if (old instanceof Text) {
    if (old.data !== wanted.data) old.data = wanted.data;
    return;
  }
  if (old.defaultSelected !== wanted.defaultSelected) old.selected = wanted.defaultSelected;
  for (const name of old.getAttributeNames()) if (!wanted.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  for (const listener of LISTENERS) old[listener] = wanted[listener];
  if (old.type === 'checkbox') old.checked = wanted.checked;
  show(old, ...wanted.childNodes);
}

// Gives an element these children. Reuses existing children with the same name and id, so that the focus, typed text and
// a click in progress survive.
export function show(parent, ...children) {
  const unused = [...parent.childNodes];
  const nodes = flatten(children).map((child) => {
    const wanted = child instanceof Node ? child : new Text(child);
    const index = unused.findIndex((old) => old.nodeName === wanted.nodeName && old.id === wanted.id);
    if (index < 0) return wanted;
    const [old] = unused.splice(index, 1);
    update(old, wanted);
    return old;
  });
  for (const old of unused) old.remove();
  nodes.forEach((node, i) => {
    if (parent.childNodes[i] !== node) parent.insertBefore(node, parent.childNodes[i] ?? null);
  });
}

export const button = (id, text, onclick, attributes) => make('button', { id, type: 'button', onclick, ...attributes }, text);
export const row = (...children) => make('div', { class: 'row' }, children);
export const hint = (...children) => make('p', { class: 'small' }, children);

// On a narrow screen, the style sheet breaks the rows of a wide table, and repeats the heading in each cell.
export function table(id, headings, ...rows) {
  for (const each of flatten(rows)) [...each.cells].forEach((cell, i) => { cell.dataset.column = headings[i]; });
  return make('div', { id, class: headings.length > 5 ? 'scroll wide' : 'scroll' }, make('table', {},
    make('thead', {}, make('tr', {}, headings.map((heading) => make('th', { scope: 'col' }, heading)))), make('tbody', {}, rows)));
}

// Returns an object that survives a reload of the page.
export function remembered(name, initial) {
  const value = { ...initial, ...JSON.parse(sessionStorage.getItem(name)) };
  addEventListener('pagehide', () => sessionStorage.setItem(name, JSON.stringify(value)));
  return value;
}

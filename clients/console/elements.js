// Creates and updates elements. Texts are never parsed as markup, so keys and values cannot change the page.

const SVG_NAMES = new Set(['svg', 'g', 'line', 'path', 'rect', 'text']);
const IS_ELEMENT = Symbol('marks the results of make, which no JSON can imitate');
const SHOWN = Symbol('the description that an element shows');

export const byId = (id) => document.getElementById(id);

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
    if (key.startsWith('on') || key === 'selected') node[key] = value;
    else if (isPresent(value)) node.setAttribute(key, value === true ? '' : value);
    else node.removeAttribute(key);
  }
  // The reader changes checkboxes, sliders and text areas, so they can differ from their previous description.
  if (attributes.type === 'checkbox') node.checked = attributes.checked;
  if ((attributes.type === 'range' || name === 'textarea') && node.value !== String(attributes.value))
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

// On a narrow screen, the style sheet breaks the rows of a wide table, and repeats the heading in each cell.
export function table(id, headings, ...rows) {
  for (const each of flatten(rows))
    each.children.forEach((cell, i) => {
      cell.attributes['data-column'] = headings[i];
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

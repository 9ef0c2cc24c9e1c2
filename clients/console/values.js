// Turns values into text for reading and for editing, and back. Values have the JSON form of docs/reference/api.md. No
// side effects.
import { enumWord, textOf } from './state.js';

const DEPTH_MAX = 32; // Of the indentation.
const INDENTED_LENGTH_MAX = 1 << 20;

// Splits valid JSON. A regular expression for whole strings would overflow the stack on a long one.
function tokensOf(json) {
  const start = /"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g;
  const tokens = [];
  for (let match = start.exec(json); match; match = start.exec(json)) {
    if (match[0] === '"') {
      let end = match.index + 1;
      while (json[end] !== '"') end += json[end] === '\\' ? 2 : 1;
      start.lastIndex = end + 1;
    }
    tokens.push(json.slice(match.index, start.lastIndex));
  }
  return tokens;
}

function isJsonStructure(text) {
  try {
    return JSON.parse(text) instanceof Object;
  } catch {
    return false;
  }
}

const isLargeInteger = (token) => /^-?\d+$/.test(token) && BigInt(token.replace('-', '')) > 2n ** 53n;

// Returns the first number of a JSON text that JSON.parse would turn into another whole number, or into Infinity.
export const inexactNumberOf = (json) =>
  tokensOf(json).find((token) => isLargeInteger(token) || Math.abs(Number(token)) === Infinity);

// As JSON.stringify, which writes 1e20 as a whole number. Function servers would reject that.
export const withExponents = (value) =>
  tokensOf(JSON.stringify(value))
    .map((token) => (isLargeInteger(token) ? Number(token).toExponential() : token))
    .join('');

// Changes only white space. JSON.stringify would round large numbers and reorder members.
function indented(json) {
  let depth = 0;
  const lineBreak = (step) => {
    depth += step;
    return `\n${'  '.repeat(Math.min(depth, DEPTH_MAX))}`;
  };
  const spaced = (token) => {
    if (token === '{' || token === '[') return token + lineBreak(1);
    if (token === '}' || token === ']') return lineBreak(-1) + token;
    if (token === ',') return token + lineBreak(0);
    return token === ':' ? ': ' : token;
  };
  return tokensOf(json).map(spaced).join('');
}

// "text", "data", "map", "set", "list", "sorted set" or "stream".
export const typeOf = (value) => (value.collection ? enumWord(value.collection.type) : Object.keys(value)[0]);

// Joins two pages of a map or set.
export const joined = (first, next) =>
  first.set
    ? { set: { members: [...first.set.members, ...(next.set.members ?? [])].sort() } }
    : { map: { fields: { ...first.map.fields, ...next.map.fields } } };

// A text area turns all line ends into \n, so it cannot hold a text that has several kinds of them.
export const hasMixedLineEnds = ({ text = '' }) => text.includes('\r') && /\r(?!\n)|(?<!\r)\n/.test(text);

// Data is base64, and a text with mixed line ends is a JSON string.
// A map is a JSON object, in which a field with data is {"data": base64}. A set is a JSON array.
export function editableOf(value) {
  if (value.set) return JSON.stringify(value.set.members ?? [], null, 2);
  if (hasMixedLineEnds(value)) return JSON.stringify(value.text);
  if (!value.map) return value.text?.replaceAll('\r\n', '\n') ?? value.data;
  const fields = Object.entries(value.map.fields ?? {}).sort(([a], [b]) => (a < b ? -1 : 1));
  return JSON.stringify(Object.fromEntries(fields.map(([name, field]) => [name, field.text ?? field])), null, 2);
}

// Indents a text that is JSON, and shows the readable parts of data.
export function readableOf(value) {
  const { text, data } = value;
  if (text !== undefined) return text.length <= INDENTED_LENGTH_MAX && isJsonStructure(text) ? indented(text) : text;
  if (data !== undefined) return escapedOf(data);
  if (!value.map) return editableOf(value);
  const fields = Object.entries(value.map.fields ?? {}).map(([name, field]) => [name, { text: wholeTextOf(field) }]);
  return editableOf({ map: { fields: Object.fromEntries(fields) } });
}

// As textOf, but omits nothing, and shows the readable parts of data.
export const wholeTextOf = (value) => (value.data === undefined ? (value.text ?? textOf(value, Infinity)) : `bytes ${escapedOf(value.data)}`);

function parseJsonString(text) {
  try {
    const value = JSON.parse(text);
    if (typeof value === 'string') return value;
  } catch {
    // Reported below.
  }
  throw new Error('The text is not a valid JSON string. Keep the quotes, and write line ends as \\n or \\r\\n.');
}

// Returns a value of the same type as `before`. Throws if the text does not have the form of editableOf.
export function parseEdited(text, before) {
  const type = typeOf(before);
  if (type === 'data') return { data: text.trim() };
  if (hasMixedLineEnds(before)) return { text: parseJsonString(text) };
  if (type === 'text') return { text: before.text.includes('\r\n') ? text.replaceAll('\n', '\r\n') : text };
  const json = isJsonStructure(text) && JSON.parse(text);
  const isText = (part) => typeof part === 'string';
  if (type === 'set') {
    if (Array.isArray(json) && json.every(isText)) return { set: { members: json } };
    throw new Error('The set is not valid. Enter a JSON array of strings, such as ["a", "b"].');
  }
  if (!json || Array.isArray(json) || !Object.values(json).every((field) => isText(field) || isText(field?.data)))
    throw new Error('The map is not valid. Enter a JSON object of strings, such as {"a": "1"}.');
  const fields = Object.entries(json).map(([name, field]) => [name, isText(field) ? { text: field } : field]);
  return { map: { fields: Object.fromEntries(fields) } };
}

const bytesOfBase64 = (base64 = '') => Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));

export const byteCountOf = (base64) => Math.floor((base64.replace(/=?=$/, '').length * 3) / 4);

// Keeps printable ASCII and line feeds, and writes any other byte as \xff, like redis-cli.
const escaped = (binary) =>
  binary.replace(/[^\n -[\]-~]/g, (byte) =>
    byte === '\\' ? '\\\\' : `\\x${byte.charCodeAt(0).toString(16).padStart(2, '0')}`,
  );
export const escapedOf = (base64) => escaped(atob(base64));

// Returns UTF-8 as it is, and other bytes as "bytes \x00\xff".
function wordOf(bytes) {
  try {
    return new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
  } catch {
    return `bytes ${escaped(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''))}`;
  }
}

// An entry of a stream has its fields and values in turn, each after its length as a varint.
function fieldsOfEntry(bytes) {
  const words = [];
  for (let at = 0; at < bytes.length; ) {
    let length = 0;
    for (let factor = 1, hasMore = true; hasMore && at < bytes.length; factor *= 128) {
      hasMore = bytes[at] >= 128;
      length += (bytes[at++] % 128) * factor;
    }
    words.push(wordOf(bytes.subarray(at, at + length)));
    at += length;
  }
  return words.flatMap((word, i) => (i % 2 === 1 ? [`${words[i - 1]}=${word}`] : []));
}

// Returns {headings, rows} for a page of a list, a sorted set or a stream. A row has a text for each heading. `first`
// is the index of the page's first element.
export function tableOfElements({ type, elements = [] }, first) {
  const nameOf = ({ name }) => wordOf(bytesOfBase64(name));
  const valueOf = ({ value }) => value.text ?? wordOf(bytesOfBase64(value.data));
  const [headings, rowOf] = {
    list: [['Index', 'Value'], (element, i) => [String(first + i), valueOf(element)]],
    'sorted set': [['Score', 'Member'], (element) => [valueOf(element), nameOf(element)]],
    stream: [['Id', 'Fields'], (element) => [nameOf(element), fieldsOfEntry(bytesOfBase64(element.value.data)).join('\n')]],
  }[enumWord(type)];
  return { headings, rows: elements.map(rowOf) };
}

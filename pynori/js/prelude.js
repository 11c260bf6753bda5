// The inside of a context: what scripts may call, and the one function through which Python reaches them.
//
// The value of this file takes the native functions of the binding (ext/pynori_core/scripts/interpreter.pyx) and returns
// `host(operation)`, which reads its input through them and returns a string. `define` takes the sources of a program and
// compiles them, and `run` calls it once. Nothing in here is visible to scripts but the functions given at the end, which
// they cannot replace.
//
// What a script writes is only noted down. A document that `load` does not find among those that came with the call is
// fetched from Python. If that is not possible, it is asked for: the result of a call that asked is thrown away, and the
// call is repeated with what it asked for.
//
// A call is *exact* if it has a number that no double holds, such as a 64-bit id: see "numbers" below.
(function (native) {
'use strict';
let WRITES_MAX, INCLUDES_MAX, OUTPUT_CHARACTERS_MAX;   // `define` brings them
const QUESTION = '\u0001';   // begins what is loaded and is no document; no id has this character
const GIVEN_UP = '{"given_up":true}';
// What the engine throws when it has no memory left even for an error.
const OUT_OF_MEMORY = 'InternalError: out of memory, or null was thrown';
const parse = JSON.parse, stringify = JSON.stringify, evaluate = eval, { hasOwn, defineProperty } = Object;
const { Proxy, RegExp, WeakMap, Float64Array, BigInt64Array, Reflect } = globalThis;   // guard.js hides them from scripts
// guard.js puts a check before these methods, which costs more than they do. The uses here need none.
const unbound = method => Function.prototype.call.bind(method);
const { apply } = Reflect, { isArray } = Array;
const indexOf = unbound(String.prototype.indexOf), join = unbound(Array.prototype.join);
// A replacer for values that a script has made. The engine looks at the clock only while `stringify` calls a function.
const keepValue = (key, value) => value;

let program = null;   // compiled: call(input) -> text
let script = null;    // of a patch or a projection: what `scripted` takes
let is_stateless = false;   // calls cannot leave anything in their arguments or declared functions (stateless.py)
let is_map = false;
let is_patch = false;
let name_count = 0;   // of the program
let parameter_names = [];   // that the program reads as `$name`
let call = null;      // what the running call has noted
let exact = null;     // of the running call when it is exact
let given_up = false; // the running call has done something that guard.js does not allow

// ---- numbers

// A script holds numbers as doubles, so a double has to tell which number it stands for. In an exact call different numbers
// get different doubles: the nearest one, or if that is taken the next free one, in the order of the numbers. Whatever the
// script does with such a double, it is written with the digits of its number. Doubles of small integers, of numbers that
// JavaScript holds as they are written, and of the program's literals stand for nothing else. A number that stays in its
// place also keeps its spelling (1.0).
const GREAT = 2 ** 53, SMALL_INTEGER_END = 1e15, SHORT_NUMBER_MAX = 15;
const NUMBER = /^(-?)(\d*)\.?(\d*)(?:e(.*))?$/i, LITERAL = /(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d+)?/gi;
let literals = null;   // double -> names of the program's literals that round to it

// A number as sign * 0.digits * 10 ** exponent. Equal numbers have equal names.
function decimal(text) {
  const [, minus, whole, fraction, exponent = 0] = NUMBER.exec(text);
  const all = whole + fraction, first = all.search(/[1-9]/);
  if (first < 0) return { name: '0', sign: 0, digits: '', exponent: 0 };
  let end = all.length;
  while (all[end - 1] === '0') end--;
  const made = { sign: minus ? -1 : 1, digits: all.slice(first, end), exponent: whole.length - first + Number(exponent) };
  made.name = minus + made.digits + 'e' + made.exponent;
  return made;
}

function order(a, b) {
  return a.sign - b.sign || a.sign * (a.exponent - b.exponent || (a.digits < b.digits ? -1 : +(a.digits > b.digits)));
}

function neighbour(value, direction) {
  if (value === 0) return direction * Number.MIN_VALUE;
  const doubles = Float64Array.of(value);
  new BigInt64Array(doubles.buffer)[0] += value * direction > 0 ? 1n : -1n;
  return doubles[0];
}

function literals_of(sources) {
  const found = new Map();
  for (const text of sources.flatMap(source => source.match(LITERAL) ?? []))
    for (const signed of [text, '-' + text]) found.set(+signed, [...found.get(+signed) ?? [], decimal(signed).name].slice(-8));
  return found;
}

function is_free(value, number) {
  if (!isFinite(value) || exact.digits.has(value)) return false;
  if (Number.isInteger(value) && Math.abs(value) < SMALL_INTEGER_END) return false;
  return (literals ??= literals_of(texts)).get(value)?.includes(number.name) ?? true;
}

// Many programs print the double 19.99 as 19.989999999999998. That is the same number, so it may share the double.
function is_printed_double({ nearest, name }) {
  return Math.abs(nearest) < GREAT && decimal(nearest.toPrecision(17)).name === name;
}

// Gives new numbers their doubles. Those that lie below the number which has their nearest double go down from there.
function give_doubles(numbers) {
  const rising = [], falling = [];
  for (const number of numbers.sort(order)) {
    const { nearest } = number;
    if (is_free(nearest, number) && literals.has(nearest)) take(number, nearest);
    else if (!is_free(nearest, number) && !exact.digits.get(nearest) && is_printed_double(number)) number.value = nearest;
    else if (Math.abs(nearest) > 1e308) (nearest > 0 ? falling : rising).push(number);
    else (is_free(nearest, number) || order(number, decimal(String(nearest))) > 0 ? rising : falling).push(number);
  }
  for (const [direction, waiting] of [[-1, falling.reverse()], [1, rising]]) {
    let value = -direction * Infinity;
    for (const number of waiting) {
      value = direction * Math.max(direction * value, direction * number.nearest);
      while (!is_free(value, number)) value = neighbour(value, direction);
      take(number, value);
    }
  }
}

function take(number, value) {
  number.value = value;
  exact.digits.set(value, number.text);
}

// The number that a text spells, unless its double is enough. One that this call has not met yet is added to `fresh`.
function long_number(text, nearest, fresh) {
  const is_small = Math.abs(nearest) < GREAT;
  const is_plain = is_small && ((text.length <= SHORT_NUMBER_MAX && Math.abs(nearest) > 1e-300) || text === String(nearest));
  const number = is_plain ? null : decimal(text);
  if (is_plain || (is_small && number.name === decimal(String(nearest)).name)) {
    if (!exact.digits.has(nearest)) exact.digits.set(nearest, null);
    return null;
  }
  if (!exact.numbers.has(number.name)) {
    exact.numbers.set(number.name, Object.assign(number, { text, nearest }));
    fresh.push(number);
  }
  return exact.numbers.get(number.name);
}

// Reads the current text of the binding, with which a call begins. The call becomes exact if the native reader declines.
function read_first() {
  const value = parse_documents();
  if (value !== undefined) return value;
  is_partial = false;
  exact = exactness();
  return read_exactly(native.text());
}

// Reads a further text of the call. It has no number that the call's other texts lack, unless the call is exact.
function read(text) {
  return exact === null ? native.parse(text) ?? parse(text) : read_exactly(text);
}

function read_exactly(text) {
  const fresh = [], places = [];
  const root = parse('[' + text + ']', function (key, value, { source }) {
    if (typeof value !== 'number') return value;
    const number = long_number(source, value, fresh);
    if (number !== null || source !== String(value)) places.push([this, key, source, number]);
    return value;
  });
  if (fresh.length > 0) give_doubles(fresh);
  for (const [holder, key, text, number] of places) {
    if (number !== null) holder[key] = number.value;
    if (!exact.spellings.has(holder)) exact.spellings.set(holder, new Map());
    exact.spellings.get(holder).set(key, { text, value: holder[key] });
  }
  return root[0];
}

function restore(key, value) {
  if (typeof value !== 'number') return value;
  const was = exact.spellings.get(this)?.get(key);
  const text = was !== undefined && Object.is(was.value, value) ? was.text : exact.digits.get(value);
  return text ? exact.mark + text : value;
}

function write(value) {
  const text = exact === null ? native.stringify(value) : stringify(value, restore);
  if (text === undefined) return 'null';
  return exact === null ? text : text.replace(exact.pattern, '$1');
}

function marking() {
  const nonce = Math.random().toString(36).slice(2);
  return { mark: '\u0000' + nonce + ':', pattern: new RegExp('"\\\\u0000' + nonce + ':([-+.0-9eE]+)"', 'g') };
}

// spellings: by object and key. digits: by double; null: as JavaScript writes it. numbers: by name.
function exactness() {
  return { ...marking(), spellings: new Map(), digits: new Map(), numbers: new Map() };
}

// ---- built-in objects that data can reach

// `groups[key][name] = value` changes an object that all calls share when the key names a member of Object.prototype, such
// as "__proto__", "constructor" or "toString". What a call reaches in this way is put back when it ends, and the functions
// one step further are frozen. What a call changes before it reaches them stays, as libraries expect.
const { ownKeys, deleteProperty, getPrototypeOf, setPrototypeOf, getOwnPropertyDescriptor } = Reflect;
const try_to_define = Reflect.defineProperty, to_object = Object, OBJECT_PROTOTYPE = Object.prototype;
let reached = null;   // a linked list of objects, each with its prototype and properties as they were

function reach(object) {
  if (call === null || object === null) return object;
  for (let link = reached; link !== null; link = link.next) if (link.object === object) return object;
  const properties = { __proto__: null };
  for (const key of ownKeys(object)) setPrototypeOf(properties[key] = getOwnPropertyDescriptor(object, key), null);
  reached = { object, prototype: getPrototypeOf(object), properties, next: reached };
  return object;
}

function put_back() {
  for (; reached !== null; reached = reached.next) {
    const { object, prototype, properties } = reached;
    setPrototypeOf(object, prototype);
    for (const key of ownKeys(object)) if (!(key in properties)) deleteProperty(object, key);
    for (const key of ownKeys(properties)) try_to_define(object, key, properties[key]);
  }
}

function watch_inherited(name) {
  const member = OBJECT_PROTOTYPE[name];
  defineProperty(OBJECT_PROTOTYPE, name, {
    get() {
      if (member === to_object) reach(OBJECT_PROTOTYPE);
      return reach(member);
    },
    set(value) {
      const enumerable = this !== OBJECT_PROTOTYPE;
      defineProperty(this, name, { __proto__: null, value, enumerable, writable: true, configurable: true });
    },
  });
}

for (const name of ownKeys(OBJECT_PROTOTYPE)) if (name !== '__proto__') watch_inherited(name);
defineProperty(OBJECT_PROTOTYPE, '__proto__', { get() { return reach(getPrototypeOf(to_object(this))); } });

// ---- partial documents

// The plain calls of a projection get only the properties whose names occur in its sources (partial.py). The binding
// notices every other use of such an object (partial.pyx), and the call is then repeated with fewer levels of partial
// objects: first only the documents themselves, and then none. Later calls keep that number.
const ALL_LEVELS = 64;
let wanted_names = [];
let partial_levels = 0;   // of the next plain call
let is_partial = false;   // the running call reads its documents partially

function want(names) {
  const marks = { __proto__: null };
  for (const name of names) marks[name] = true;
  native.want(marks);
  wanted_names = names;
  partial_levels = names.length > 0 ? ALL_LEVELS : 0;
}

function parse_documents() {
  return is_partial ? native.parsePartially(partial_levels) : native.parse();
}

// ---- what scripts call

function id(document) {
  if (document === null || typeof document !== 'object') return null;
  const known = document === call.self ? call.self_id : call.ids.get(document);
  if (known !== undefined) return known;
  const metadata = document['@metadata'];
  return metadata && typeof metadata['@id'] === 'string' ? metadata['@id'] : null;
}

function getMetadata(document) {
  if (document === null || typeof document !== 'object') throw new TypeError('getMetadata(doc) takes a document');
  if (!document['@metadata']) document['@metadata'] = {};
  return document['@metadata'];
}

// Ids are one when their keys are: lower case, character by character. The capital I with a dot has none.
function keyOf(id) {
  return /^[\0-\x7f]*$/.test(id) ? id.toLowerCase()
    : Array.from(id, each => each === '\u0130' ? each : each.toLowerCase()).join('');
}

// Whether the call has a document (part: 'loaded') or a compare-exchange value ('values'), or knows that there is none.
function has(part, name) {
  call.has_looked_up = true;
  if (hasOwn(call[part], name)) return true;
  if (!call.fetches || !native.fetch(part, stringify(name))) return false;
  // A document that needs an exact call is asked for, so that the repeated call has all long numbers from the start.
  const parse_fetched = name[0] === QUESTION ? native.parse : parse_documents;
  const value = exact === null ? parse_fetched() : read_exactly(native.text());
  if (value !== undefined) defineProperty(call[part], name, { value });
  return value !== undefined;
}

function find(id, collection, tracked) {
  if (id === null || id === undefined || id === '') return null;
  if (Array.isArray(id)) return id.map(one => find(one, collection, tracked));
  if (typeof id !== 'string') throw new TypeError('load(id) takes a string or an array of strings');
  if (id[0] === QUESTION) return null;
  id = id.toWellFormed();
  if (tracked) call.references.set(id, typeof collection === 'string' ? collection : null);
  const written = call.written.size > 0 ? call.written.get(keyOf(id)) : undefined;
  if (written !== undefined) return written === null ? null : named(as_stored(read(written), id), id);
  if (!has('loaded', id)) {
    call.asked.add(id);
    return null;
  }
  const found = call.loaded[id];
  return found === null || !belongs(found, collection) ? null : named(found, id);
}

// An index follows the collections that its maps name, and documents without one. So a map must not see any other.
function belongs(document, collection) {
  if (!is_map || typeof collection !== 'string' || collection === '') return true;
  const own = keyOf(document['@metadata']?.['@collection'] || '@empty');
  return own === '@empty' || keyOf(collection) === own || keyOf(collection) === '@all_docs';
}

// Gives a document that the script has put the id and the time that the writer will add.
function as_stored(document, id) {
  correct_metadata(document, id);
  const metadata = getMetadata(document);
  if (typeof metadata === 'object') {
    metadata['@id'] ??= id;
    metadata['@last-modified'] ??= new Date().toJSON();
  }
  return document;
}

function named(document, id) {
  correct_metadata(document, id);
  const metadata = document['@metadata'];
  call.ids.set(document, metadata && metadata['@id'] || id);
  return document;
}

// A document that is not written yet has the metadata of whatever it was made from, until the writer replaces that.
const VERSION_FIELDS = ['@change-vector', '@last-modified', '@flags'];
const UNWRITTEN = QUESTION + 'unwritten';   // a property that marks what another request has changed (script_reads.py)
let storing = null;   // the metadata of a document that is being written, and how many of these fields are left to write

function correct_metadata(document, id) {
  const metadata = document['@metadata'];
  const own_id = metadata?.['@id'];
  if (typeof own_id === 'string' && own_id !== id && keyOf(own_id) !== keyOf(id)) {   // it is a copy of another one
    if (String(metadata['@flags']).includes('Archived')) delete metadata['@archived'];
    for (const name of [...VERSION_FIELDS, '@attachments', '@counters', '@timeseries']) delete metadata[name];
    metadata['@id'] = id;
  }
  if (is_patch && hasOwn(document, UNWRITTEN)) {
    delete document[UNWRITTEN];
    if (typeof (metadata ?? {}) === 'object') watch_version(getMetadata(document));
  }
}

// Report each read of the version, which makes the patch run again after the other request's commit.
function watch_version(metadata) {
  for (const name of VERSION_FIELDS) {
    const outdated = metadata[name];
    const get = () => {
      const is_only_stored = storing?.metadata === metadata && storing.reads_left-- > 0;
      if (!is_only_stored) forExtensions.ask('version');
      return outdated;
    };
    const set = value => defineProperty(metadata, name, { value, writable: true });
    defineProperty(metadata, name, { get, set, enumerable: true, configurable: true });
  }
}

// The writer ignores the version in a document's own metadata, so writing it there does not count as a read.
function write_document(document) {
  storing = { metadata: document['@metadata'], reads_left: VERSION_FIELDS.length };
  try {
    return write(document);
  } finally {
    storing = null;
  }
}

function load(id, collection) {
  return find(id, collection, true);
}

function loadPath(document, path) {
  if (document === null || typeof document !== 'object') throw new TypeError('loadPath(doc, path) takes a document');
  let values = [document];
  for (const part of String(path).split('.')) {
    const name = part.endsWith('[]') ? part.slice(0, -2) : part;
    values = values.flatMap(value => value === null || typeof value !== 'object' ? [] : value[name] ?? []);
  }
  const ids = values.filter(value => typeof value === 'string');
  return String(path).includes('[]') || ids.length > 1 ? load(ids) : load(ids[0]);
}

function note(kind, id, expected, text) {
  if (typeof id !== 'string') throw new TypeError(kind + '(id) takes a string');
  if (call.writes.length >= WRITES_MAX)
    throw new RangeError(`a script can write at most SCRIPT_WRITES_MAX (${WRITES_MAX}) documents`);
  call.writes.push('[' + stringify(kind) + ',' + stringify(id) + ',' +
    (typeof expected === 'string' ? stringify(expected) : 'null') + ',' + text + ']');
  if (kind === 'put' || kind === 'del') call.written.set(keyOf(id), kind === 'put' ? text : null);
}

// The object that lies under a key of the cluster's compare-exchange values; null when there is none.
function cmpxchg(key) {
  if (typeof key !== 'string') throw new TypeError('cmpxchg(key) must be called with a single string argument');
  key = key.toWellFormed();
  if (has('values', key)) return call.values[key];
  call.asked_values.add(key);
  return null;
}

// An id that the server is to complete gets its end at once, for the script may refer to it: a number behind a slash or
// the database's separator, or all of an empty one. The call brings what makes it unique.
function wholeId(id, expected) {
  if (call.new_ids === null || typeof id !== 'string') return id;
  const { number, tag, guid, separator } = call.new_ids;
  const names_stored = Boolean(expected) || keyOf(id) === keyOf(call.id ?? '');
  const is_prefix = id.endsWith('/') || (id.endsWith(separator) && !names_stored);
  if (id !== '' && !is_prefix) return id;
  const made = id === '' ? guid.slice(0, -4) + (call.made.length + 0x1000).toString(16).slice(-4)
    : id + String(number + call.made.length).padStart(19, '0') + '-' + tag;
  call.made.push(made);
  return made;
}

function put(id, document, expected) {
  if (document === null || typeof document !== 'object' || Array.isArray(document))
    throw new TypeError('put(id, doc) takes an object to store');
  const stored = wholeId(id ?? '', expected);
  note('put', stored, stored === (id ?? '') ? expected : '', write_document(document));
  return stored;
}

// Whether there was a document. Only a script that uses the answer has to read the document for it.
function del(id, expected) {
  const was_there = typeof id === 'string' && call.uses_del && find(id, null, false) !== null;
  note('del', id, expected, 'null');
  return was_there;
}

const DEL = /\bdel\s*\(/g, DEL_ALONE = /(?:^|[;{}]|\)\s)\s*del\s*\(/g;
const uses_del = source => (source.match(DEL) ?? []).length > (source.match(DEL_ALONE) ?? []).length;

// What a result of a query is to bring along. Ids and keys may come in arrays; what is none is passed over.
function noteIncluded(kind, values) {
  for (const value of values.flat(Infinity)) {
    if (typeof value !== 'string' || value === '') continue;
    if (call.includes.length >= INCLUDES_MAX)
      throw new RangeError(`a script can include at most SCRIPT_INCLUDES_MAX (${INCLUDES_MAX}) items`);
    call.includes.push([kind, value]);
  }
}

function include(...ids) {
  noteIncluded('document', ids);
}

const includes = Object.freeze({
  document: include,
  cmpxchg: (...keys) => noteIncluded('cmpxchg', keys),
  revisions(...given) {
    noteIncluded('revisions', given.map(each => each instanceof Date ? each.toJSON() : each));
    noteIncluded('revisions of', [call.id]);
  },
});

function output(...values) {
  const line = values.map(value => typeof value === 'string' ? value : write(value)).join(' ');
  call.output_characters += line.length;
  if (call.output_characters > OUTPUT_CHARACTERS_MAX)
    throw new RangeError(`a script can output at most SCRIPT_OUTPUT_SIZE_MAX (${OUTPUT_CHARACTERS_MAX}) characters`);
  call.output.push(line);
}

function createField(name, value, options) {
  return { $name: name, $value: value ?? null, $options: options ?? null };
}

function boost(value, factor) {
  return { $value: value ?? null, $boost: factor };
}

function createSpatialField(latitude, longitude) {
  if (longitude === undefined) return { $spatial: latitude ?? null };
  return { $spatial: [latitude ?? null, longitude ?? null] };
}

const listed = name => document => {
  const metadata = document && document['@metadata'];
  return metadata && metadata[name] || [];
};

// ---- what documents carry

// What library.js and the files of EXTENSIONS in engine.py make their functions of.
const forExtensions = Object.freeze({
  keyOf,
  keepValue,

  // The digits of the number that a double stands for, if JavaScript would write others.
  digitsOf: value => exact?.digits.get(value) ?? null,

  // The id of a document that is given as itself or by its id.
  owner(document, usage) {
    const found = typeof document === 'string' ? document : id(document);
    if (!found) throw new TypeError(`${usage}: 'doc' must be a document or its id`);
    return found.toWellFormed();
  },

  // The database's answer; null in a call that is going to be repeated with it. A question is loaded like a document.
  ask(topic, ...values) {
    const name = QUESTION + readable(stringify([topic, ...values], keepValue));
    if (has('loaded', name)) return call.loaded[name];
    call.asked.add(name);
    return null;
  },

  // Note a change of what a document carries. Only a patch brings new_ids.
  order(topic, owner, ...values) {
    if (call.new_ids === null) throw new TypeError(`${topic} writes data, which only a patch can do`);
    note(topic, owner, null, write(values));
  },

  // A map that lasts as long as the call, by which a script reads what it has ordered.
  state: () => call.state ??= new Map(),

  // Make the running call end as given up, whatever the script catches. A child process then repeats it.
  giveUp() {
    given_up = true;
    throw new Error('given up');
  },

  // Add a kind of programs. `make` gets its sources, its names, and the functions of this file that kinds are made of.
  addKind(name, make) {
    const written = value => write(completed(value, projected));
    kinds[name] = (sources, names) => make(sources, names, { within, prepared, written });
  },
});

// ---- compiling

// Sources start at this line or below, so that a line of a stack trace tells a script's own from those of this file.
const FIRST_LINE = 1001;
const REPAIRS_MAX = 100;
const spans = [];       // {first, last, text}: lines that each source of this context stands on, and which text it is
let texts = [];         // of the program: its sources, then its names

// parts: what stands around the sources and the sources in turn, each on lines of its own.
function compile(parts) {
  const base = spans.length === 0 ? FIRST_LINE : spans[spans.length - 1].last + 2;
  let line = base;
  parts.forEach((part, index) => {
    const count = part.split('\n').length;
    if (index % 2 === 1) spans.push({ first: line, last: line + count - 1, text: texts.indexOf(part) });
    line += count;
  });
  const padding = '\n'.repeat(base - 1);
  let text = parts.join('\n');
  for (let repairs = 0; ; repairs++) {
    try {
      return evaluate(padding + text);
    } catch (error) {
      const repaired = error instanceof SyntaxError && repairs < REPAIRS_MAX ? repair(text, error, base) : null;
      if (repaired === null) throw error;
      text = repaired;
    }
  }
}

// Where in a source an error was raised, or null.
function position(error) {
  for (const match of String(error.stack ?? '').matchAll(/<input>:(\d+):(\d+)/g)) {
    const line = Number(match[1]);
    const span = spans.find(({ first, last }) => first <= line && line <= last);
    if (span !== undefined) return { line: line - span.first + 1, column: Number(match[2]), text: span.text };
  }
  return null;
}

// The one mistake that is mended: no comma between two properties of an object literal that stand on two lines.
function repair(text, error, base) {
  const match = /<input>:(\d+):(\d+)/.exec(error.stack);
  if (match === null || !/^unexpected (identifier|string)/i.test(error.message)) return null;
  const lines = text.split('\n');
  const number = Number(match[1]) - base;
  const property = /^(\s*)(?:[A-Za-z_$\x80-\uffff][\w$\x80-\uffff]*|'[^']*'|"[^"]*")\s*:/.exec(lines[number] ?? '');
  if (property === null || Number(match[2]) - 1 !== property[1].length) return null;
  let previous = number - 1;
  while (previous >= 0 && lines[previous].trim() === '') previous--;
  if (previous < 0 || lines[previous].includes('//')) return null;
  lines[previous] += ',';
  return lines.join('\n');
}

// A function of the arguments that gives `function(names) { before body after }`; declared functions stand beside it.
function within(declared, names, before, body, after, is_strict = true) {
  const constants = new Set();
  for (const source of [...declared, body])
    for (const match of source.matchAll(/\$([A-Za-z_][A-Za-z_0-9]*)/g)) constants.add(match[1]);
  parameter_names = [...constants];
  const head = '(function(args){' + (is_strict ? '"use strict";' : '') +
    [...constants].map(name => `const $${name}=args.${name};`).join('');
  const parts = [head];
  for (const source of declared) parts.push(source, '');
  parts[parts.length - 1] += 'return function(' + names.join(',') + '){' + before;
  return compile([...parts, body, after + '}})']);
}

// ---- projections

// C# may call a document `package`, and LINQ writes the name as it is. Only strict mode reserves these words.
const RESERVED = /\b(?:arguments|eval|implements|interface|let|package|private|protected|public|static|yield)\b/;

function projection(declared, names, expression) {
  try {
    return within(declared, names, 'return(', expression, ')');
  } catch (error) {
    if (!(error instanceof SyntaxError) || ![expression, ...names].some(text => RESERVED.test(text))) throw error;
    return within(declared, names, 'return(', expression, ')', false);
  }
}

// What a projection reads properties of in the place of null and of a missing value; null_safe.py puts in the calls.
const OF_NULL = new Proxy({}, { get: () => null });
const OF_MISSING = new Proxy({}, { get: (_, name) => name === 'length' ? 0 : null });
const held = value => value ?? (value === null ? OF_NULL : OF_MISSING);

class MissingList extends Array {
  reduce(...given) {
    return this.length === 0 && given.length < 2 ? null : super.reduce(...given);
  }
}

// Clients expect each property that they asked for, and read a number that JSON lacks from its name.
const projected = value => value === undefined ? null : String(value);

// A result in which `replace` has given another value for each that JSON cannot hold: undefined, NaN, infinity.
function completed(value, replace) {
  if (typeof value !== 'object')
    return value === undefined || (typeof value === 'number' && !isFinite(value)) ? replace(value) : value;
  for (const name in value) {
    const one = value[name];
    if (typeof one === 'string') continue;
    const made = completed(one, replace);
    if (made !== one) Reflect.set(value, name, made);
  }
  return value;
}

// For each field of an index entry, whether it has a value. JSON would leave out those that are undefined.
const has_values = entry => Object.fromEntries(Object.entries(entry).map(([name, value]) => [name, (value ?? null) !== null]));

// ---- kinds of programs

const kinds = {
  // sources: [script, declared functions...]; names: of `this`, then of the documents beside it
  patch(sources, names) {
    const [statements, ...declared] = sources;
    const asks = sources.some(uses_del);
    return scripted({
      field: '"document":',
      make: within(declared, names, '', statements, ''),
      begin(self, id) {
        call.uses_del = asks;
        if (id !== null) correct_metadata(self, id);
      },
      result: (value, self) => write_document(self),
    });
  },

  // sources: [expression, declared functions...]; names as in patch
  project(sources, names) {
    const [expression, ...declared] = sources;
    return scripted({
      field: '"value":',
      make: projection(declared, names, expression),
      begin: null,
      result: value => value === true ? 'true' : value === false ? 'false' : write(completed(value, projected)),
    });
  },

  // sources: [statements over the versions of one document]
  resolve(sources) {
    const make = within([], ['docs', 'hasTombstone', 'resolveToTombstone'], '', sources[0], '');
    const tombstone = Object.freeze({});
    return input => {
      const merged = make({}).call(undefined, input.docs, input.has_tombstone, tombstone);
      return '"value":' + (merged === tombstone ? 'true' : write(merged ?? null));
    };
  },

  // sources: maps; names: additional sources, which are programs beside them
  map(sources, additional) {
    const maps = sources.map(source => defined(source, additional, 'map'));
    return {
      describe: maps.map(({ source, collections, name }) => ({ source, collections, name })),
      run: input => {
        const entries = [];
        for (const map of maps) {
          if (!maps_item(map, input)) continue;
          const made = map.run(map.source === 'Documents' ? prepared(input) : item(map.source, input.self));
          for (const entry of Array.isArray(made) ? made : [made])
            if (entry !== null && typeof entry === 'object') entries.push(write(input.only_names ? has_values(entry) : entry));
        }
        return '"entries":[' + entries.join(',') + ']';
      },
    };
  },

  // sources: [reduce]; names: additional sources
  reduce(sources, additional) {
    const { key, aggregate } = defined(sources[0], additional, 'reduce');
    return input => {
      if (input.keys) return '"keys":' + stringify(input.values.map(value => write(ordered(key(value)))));
      const made = aggregate({ key: key(input.values[0]) ?? null, values: input.values });
      return '"value":' + write(completed(made, () => null));
    };
  },
};

// Returns the program of a patch or a projection, and keeps its parts for `run_many`. `make` takes the arguments and gives
// the script as a function. `begin` gets the document before the script does, and `result` gives the JSON of the `field`.
function scripted(parts) {
  script = parts;
  const { field, make, begin, result } = parts;
  return input => {
    const self = prepared(input);
    begin?.(self, input.id);
    return field + result(make(input.args).call(self, self, ...beside(input, self)), self);
  };
}

function prepared(input) {
  call.self = input.self;
  call.self_id = input.id ?? undefined;
  if (input.kept !== undefined) overlay(input.self, input.kept);
  return input.self;
}

// A script reads the fields that an index stores in the place of the document's own. The document is written without them.
function overlay(document, kept) {
  const saved = new Map();   // the document's own values, until the script sets others
  for (const name of is_partial ? wanted_names : Object.keys(kept)) {
    if (!hasOwn(kept, name)) continue;
    const stored = kept[name];
    const enumerable = hasOwn(document, name);
    if (enumerable && (document[name] === stored || stringify(document[name]) === stringify(stored))) continue;
    if (enumerable) saved.set(name, document[name]);
    const set = value => {
      saved.delete(name);
      defineProperty(document, name, { value, enumerable: true, writable: true });
    };
    defineProperty(document, name, { get: () => stored, set, enumerable, configurable: true });
  }
  const own = () => Object.fromEntries([...saved].filter(([name]) => hasOwn(document, name)));
  if (saved.size > 0 && !('toJSON' in document))
    defineProperty(document, 'toJSON', { value: () => ({ ...document, ...own() }) });
}

// The documents beside the first: they came with the call, or paths within the first one lead to them.
function beside(input, self) {
  return input.paths ? input.paths.map(path => loadPath(self, path)) : input.beside;
}

function ordered(value) {
  if (value === null || typeof value !== 'object' || Array.isArray(value) || value instanceof Date) return value ?? null;
  return Object.fromEntries(Object.keys(value).sort().map(name => [name, ordered(value[name])]));
}

function maps_item(map, input) {
  if (map.name !== null && keyOf(map.name) !== keyOf(input.name ?? input.self.Name ?? map.name)) return false;
  if (map.collections === null) return true;
  const metadata = input.self['@metadata'];
  const collection = input.collection ?? (metadata && metadata['@collection']) ?? '@empty';
  return map.collections.some(name => keyOf(name) === keyOf(collection));
}

function item(source, value) {
  if (source !== 'TimeSeries') return value;
  for (const entry of value.Entries ?? []) entry.Timestamp = new Date(entry.Timestamp);
  return { ...value, Start: new Date(value.Start), End: new Date(value.End) };
}

// What a definition's text says when it runs: `map(...)` and the like note themselves down here.
let definition = null;

function defined(source, additional, wanted) {
  definition = { maps: [], reduce: null };
  try {
    compile(['(function(){"use strict";', ...additional.flatMap(text => [text, '']), source, '})'])();
    const found = wanted === 'map' ? definition.maps[0] : definition.reduce;
    if (!found)
      throw new SyntaxError(wanted === 'map' ? "a map must call map('Collection', function)"
        : 'a reduce must be groupBy(function).aggregate(function)');
    if (definition.maps.length > 1) throw new SyntaxError('a map must call map(...) once');
    if (wanted === 'reduce' && !found.aggregate) throw new SyntaxError('groupBy(...) lacks .aggregate(function)');
    return found;
  } finally {
    definition = null;
  }
}

function mapping(source, with_name) {
  return function map(...given) {
    if (definition === null) throw new TypeError('map(...) can only be called in an index definition');
    const run = given.pop();
    if (typeof run !== 'function') throw new TypeError('the last argument of map(...) must be a function');
    let collections = given.shift() ?? null;
    if (collections !== null) collections = Array.isArray(collections) ? collections.map(String) : [String(collections)];
    const name = with_name && given.length ? String(given.shift()) : null;
    definition.maps.push({ source, collections, name, run });
  };
}

function groupBy(key) {
  if (definition === null) throw new TypeError('groupBy(...) can only be called in an index definition');
  if (typeof key !== 'function') throw new TypeError('groupBy(...) takes a function');
  const reduce = definition.reduce = { key, aggregate: null };
  return {
    aggregate(aggregate) {
      if (typeof aggregate !== 'function') throw new TypeError('aggregate(...) takes a function');
      reduce.aggregate = aggregate;
    },
  };
}

// ---- the door

function failure(error) {
  let message = '', at = null;   // at: where in which text
  try {
    message = error instanceof Error ? error.name + ': ' + error.message
      : typeof error === 'string' ? error
      : error === null ? OUT_OF_MEMORY : 'thrown: ' + stringify(error, keepValue);
    if (error instanceof Error) at = position(error);
  } catch {
    message = message || 'a value was thrown that cannot be shown';
  }
  return stringify({ error: message, ...(at ?? { line: 0, column: 0, text: -1 }) });
}

function define(text) {
  const { kind, sources, names, limits, wanted, stateless } = parse(text);
  [WRITES_MAX, INCLUDES_MAX, OUTPUT_CHARACTERS_MAX] = limits;
  texts = [...sources, ...names];
  is_map = kind === 'map';
  is_patch = kind === 'patch';
  is_stateless = stateless;
  name_count = names.length;
  want(wanted);
  const made = kinds[kind](sources, names);
  program = typeof made === 'function' ? made : made.run;
  return stringify({ described: made.describe ?? null });
}

// is_always_exact: the call fetches documents with any numbers, and is not repeated for them.
function run(is_always_exact) {
  if (is_always_exact) exact = exactness();
  const input = is_always_exact ? read_exactly(native.text()) : read_first();
  call = {
    id: input.id, ids: new WeakMap(), loaded: input.loaded ?? {}, asked: new Set(), values: input.values ?? {},
    asked_values: new Set(), references: new Map(), writes: [], uses_del: false, written: new Map(), includes: [],
    self: null, self_id: undefined, has_looked_up: false,
    output: [], output_characters: 0, new_ids: input.new_ids ?? null, made: [], fetches: is_always_exact || exact === null,
  };
  let answer;
  try {
    answer = program(input);
  } catch (error) {
    if (call.asked.size + call.asked_values.size === 0) throw error;   // else: very likely for want of what it asked for
  }
  if (call.asked.size + call.asked_values.size > 0)
    return stringify({ asked: [...call.asked], asked_values: call.asked_values.size ? [...call.asked_values] : undefined });
  if (call.writes.length > 0) answer += ',"writes":[' + join(call.writes, ',') + ']';
  if (call.made.length > 0) answer += ',"made":' + stringify(call.made);
  if (call.references.size > 0) answer += ',"references":' + stringify([...call.references]);
  if (call.includes.length > 0) answer += ',"includes":' + stringify(call.includes);
  if (call.output.length > 0) answer += ',"output":' + stringify(call.output);
  return '{' + answer + '}';
}

const MANY_SIZE_MAX = 524288;   // characters of results, after which no further call is made

// The input has the arguments on its first line, and then a line for each call: a document, or an array of a document, the
// values of the program's further names, and perhaps the fields that an index stores. The output has an empty line and then
// the results, up to the first call that is not plain (many.py). Such a call throws, or looks for something that `call`
// does not have here.
function run_many() {
  native.nextLine();
  const args = native.text(), parsed_args = native.parse(), results = [''];
  const are_args_exact = parsed_args === undefined;
  let is_plain = true, room = MANY_SIZE_MAX;
  const refuse = () => { is_plain = false; throw new Error('the call is not plain'); };
  call = {
    __proto__: new Proxy({}, { get: refuse, set: refuse }), ids: new Map(), uses_del: false, loaded: {}, fetches: false,
    written: new Map(), references: new Map(), state: null, self: null, self_id: undefined, has_looked_up: false,
  };
  try {
    const shared_function = is_stateless && !are_args_exact ? make_shared_function(parsed_args) : null;
    let has_line = native.nextLine();
    while (room > 0 && has_line) {
      const json = run_line(args, are_args_exact, shared_function);
      if (json === null) {
        if (!is_partial) break;   // The script has kept an object of an earlier call, and engine.py starts anew.
        partial_levels = partial_levels > 1 ? 1 : 0;
        native.sameLine();
      } else if (is_plain) {
        results[results.length] = json;
        room -= json.length;
        has_line = native.nextLine();
      }
      if (!is_plain) break;
      if (call.has_looked_up) forget_loaded();
      call.state = call.self = null;
      if (reached !== null) put_back();
    }
  } catch {
    // The call is made again on its own, and tells its error then.
  }
  return join(results, '\n');
}

function forget_loaded() {
  call.loaded = {};
  call.ids.clear();
  call.references.clear();
  call.has_looked_up = false;
}

// Returns the script as one function for all calls, or null if a `$name` is an object, which a call could change.
function make_shared_function(args) {
  for (const name of parameter_names) {
    const is_primitive = hasOwn(args, name) ? typeof args[name] !== 'object' || args[name] === null : !(name in args);
    if (!is_primitive) return null;
  }
  return script.make(args);
}

// Makes the plain call of the current line, and returns its JSON, or null if it has to be repeated with more of its documents.
function run_line(args, are_args_exact, shared_function) {
  is_partial = partial_levels > 0 && !are_args_exact;
  exact = are_args_exact ? exactness() : null;
  const line = are_args_exact ? read_exactly(native.text()) : read_first();
  const is_alone = !isArray(line);
  const values = is_alone ? [line] : line;   // of the program's names
  const self = values[0];
  let kept;
  if (!is_alone && line.length > name_count) {
    kept = line[name_count];
    line.length = name_count;
  }
  call.fetches = exact === null;
  try {
    const id = (is_alone ? self['@metadata'] : self['@metadata'] ?? {})['@id'];   // the group of a query has no metadata
    let json;
    if (script === null) {
      const answer = program({ self, id, args: args === '{}' ? {} : read(args), kept });
      json = answer.slice(indexOf(answer, ':') + 1);
    } else {
      // An exact call gives doubles to the numbers of the arguments too, so it has to read them.
      const is_shared = shared_function !== null && exact === null;
      const own_args = is_shared ? null : args === '{}' ? {} : read(args);
      call.self = self;
      call.self_id = id ?? undefined;
      if (kept !== undefined) overlay(self, kept);
      script.begin?.(self, id);
      json = script.result(apply(is_shared ? shared_function : script.make(own_args), self, values), self);
    }
    return native.lacks() ? null : json;
  } catch (error) {
    if (native.lacks()) return null;
    throw error;
  }
}

// A script that cuts an emoji in two has half a surrogate pair, which is no text: U+FFFD goes out in its place. JSON has it
// as an escape; an escaped backslash is matched too, so that none is looked for behind it. engine.py does this to results.
const HALF = /\\(?:\\|ud[89a-f][0-9a-f]{2})/g;
function readable(text) {
  return indexOf(text, '\\ud') >= 0 ? text.replace(HALF, found => found === '\\\\' ? found : '\ufffd') : text;
}

const give = (name, value) => Object.defineProperty(globalThis, name, { value });
for (const name of ['Atomics', 'SharedArrayBuffer', 'performance', 'WeakRef', 'FinalizationRegistry', 'queueMicrotask'])
  delete globalThis[name];
give('id', id);
give('getMetadata', getMetadata);
give('metadataFor', getMetadata);
give('load', load);
give('loadPath', loadPath);
give('noTracking', Object.freeze({ load: (id, collection) => find(id, collection, false) }));
give('cmpxchg', cmpxchg);
give('put', put);
give('del', del);
give('__held', held);
give('__nothing', OF_NULL);
give('__listed', value => value === undefined ? new MissingList() : value);
give('include', include);
give('includes', includes);
give('output', output);
give('console', Object.freeze({ log: output }));
give('createField', createField);
give('createSpatialField', createSpatialField);
give('createVector', value => ({ $vector: value ?? null }));
give('boost', boost);
give('attachmentsFor', listed('@attachments'));
give('counterNamesFor', listed('@counters'));
give('timeSeriesNamesFor', listed('@timeseries'));
give('map', mapping('Documents', false));
give('counters', Object.freeze({ map: mapping('Counters', true) }));
give('timeSeries', Object.freeze({ map: mapping('TimeSeries', true) }));
give('groupBy', groupBy);
Object.defineProperty(Object, 'map', {
  value: function map(object, run) { return Object.entries(object).map(([name, value]) => run(value, name)); },
});
// A text never becomes code.
function Refused() {
  throw new EvalError('String compilation is not available: a script cannot turn a string into a function');
}
for (const made of [function () {}, function* () {}, async function () {}, async function* () {}]) {
  const prototype = Object.getPrototypeOf(made);
  Object.defineProperty(prototype, 'constructor', { value: Refused });
}
Refused.prototype = Function.prototype;
give('Function', Refused);
give('eval', Refused);
// With it a script would get hold of the functions that are on the stack, those of this file among them.
Object.defineProperty(Error, 'prepareStackTrace', { value: undefined });
// Dates are written as the database writes them, with seven digits of a second.
Object.defineProperty(Date.prototype, 'toJSON', {
  value() { return isNaN(this) ? null : this.toISOString().slice(0, -1) + '0000Z'; },
});
// These are two keys away from every plain object.
for (const name of ['call', 'apply', 'bind', 'toString', 'constructor']) Object.freeze(Function.prototype[name]);
for (const name of ownKeys(Object)) if (typeof Object[name] === 'function') Object.freeze(Object[name]);

return function host(operation) {
  if (operation === 'extend') {
    Object.entries(evaluate(native.text())(forExtensions)).forEach(each => give(...each));
    return '';
  }
  given_up = false;
  try {
    const answer = operation === 'define' ? define(native.text())
      : operation === 'run_many' ? run_many() : run(operation === 'run_fetching');
    return given_up ? GIVEN_UP : answer;
  } catch (error) {
    return given_up ? GIVEN_UP : failure(error);
  } finally {
    call = exact = null;
    is_partial = false;
    if (reached !== null) put_back();
  }
};
})

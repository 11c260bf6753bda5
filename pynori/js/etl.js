// The kind `etl`: scripts that hand objects to a target by `loadTo<Name>(...)`. pynori/etl/script.py reads the results.
//
// sources: [script]. names: the flavour of the target, then the `loadTo<Name>` and `...Behavior` functions that the
// script mentions. A call gives a list of [name, object] or [name, object, options]. With the argument `behaviors`, a
// list of [function, arguments...], it calls those functions instead of the script and gives their results. With
// `documents` and `texts` it runs for many documents at once (pynori/etl/many.py).
(function (prelude) {
'use strict';
const { keyOf, keepValue, addKind } = prelude;
const REFERENCE = '\u0001';   // the one key of an object that stands for an attachment, a counter or a time series
const ATTRIBUTES = ['Id', 'Type', 'Source', 'PartitionKey', 'DataSchema', 'Subject', 'Time'];
const LOADERS_MAX = 256;   // that are kept for the names in `loadTo(name, ...)`
const stringify = JSON.stringify, parse = JSON.parse, isArray = Array.isArray;
let self = null, loads = [];   // of the running call; for each load the beginning of its JSON, then its options

const isObject = value => typeof value === 'object' && value !== null && !isArray(value) && !(value instanceof Date);

// ---- attachments, counters and time series of the document

const listed = field => self?.['@metadata']?.[field] ?? [];
const attachments = () => listed('@attachments'), counters = () => listed('@counters'), series = () => listed('@timeseries');

function named(list, name) {
  if (typeof name !== 'string') throw new TypeError('the name of an attachment, a counter or a time series must be a string');
  return list.find(each => keyOf(each.Name ?? each) === keyOf(name)) ?? null;
}

const reference = (...values) => ({ [REFERENCE]: values });

// What `loadTo` returns for a document database.
function Loaded(carried) {
  const adder = (kind, usage) => (...given) => {
    const last = given.at(-1);
    if (last === null) return this;
    if (last?.[REFERENCE]?.[0] !== kind) throw new TypeError(`${usage} got another value`);
    carried.push(given.length > 1 ? [...last[REFERENCE], String(given[0])] : last[REFERENCE]);
    return this;
  };
  this.addAttachment = adder('attachment', 'addAttachment([name,] loadAttachment(name))');
  this.addCounter = adder('counter', 'addCounter(loadCounter(name))');
  this.addTimeSeries = adder('series', 'addTimeSeries(loadTimeSeries(name))');
}

// ---- the arguments of loadTo, by flavour

class Partition {
  constructor(levels) { this.levels = levels; }
}

function partitionBy(...given) {
  if (given.length === 1 && isArray(given[0]) && isArray(given[0][0])) given = given[0];
  const levels = given.length === 1 && !isArray(given[0]) ? [['_partition', given[0]]] : given;
  if (levels.length === 0 || !levels.every(level => isArray(level) && level.length === 2))
    throw new TypeError('partitionBy takes a value, or pairs of a name and a value');
  const shown = value => value instanceof Date ? value.toISOString().slice(0, 16).replace(/[T:]/g, '-') : String(value);
  return new Partition(levels.map(([name, value]) => [String(name), (value ?? null) === null ? null : shown(value)]));
}

function attributesOf(given) {
  if (given === undefined) return null;
  if (!isObject(given)) throw new TypeError('the attributes of a message must be an object');
  return Object.fromEntries(Object.entries(given).filter(([, value]) => (value ?? null) !== null).map(([name, value]) => {
    if (!ATTRIBUTES.includes(name)) throw new TypeError(`'${name}' is not one of the attributes ${ATTRIBUTES.join(', ')}`);
    return [name, value instanceof Date ? value.toJSON() : String(value)];
  }));
}

// `note(object, options)` keeps a load. These run for each document, so they avoid rest arguments and destructuring.
const FLAVOURS = {
  raven: note => object => new Loaded(note(object, [])),
  sql: note => object => void note(object),
  olap: note => (partition, object) => {
    if (!(partition instanceof Partition)) throw new TypeError('the first argument must be partitionBy(...) or noPartition()');
    note(object, partition.levels);
  },
  kafka: note => (object, attributes) => void note(object, attributes === undefined ? undefined : [null, attributesOf(attributes)]),
  rabbitmq: note => (object, key, attributes) => {
    if (typeof key === 'string') note(object, [key, attributesOf(attributes)]);
    else note(object, (key ?? attributes) === undefined ? undefined : [null, attributesOf(key ?? attributes)]);
  },
};

// ---- many documents in one call

let texts = null, wanted = null;   // of such a call: the JSON of the documents that came with it, and the ids that did not
let misses = 0;

function loadMany(id) {
  if (isArray(id)) return id.map(loadMany);
  if (typeof id !== 'string' || id === '') return load(id);
  const text = texts[id];
  if (typeof text === 'string') return parse(text);   // anew, since the script may change it
  wanted.add(id);
  misses++;
  return null;
}

// The loads of each document; null where it has thrown, or wants a document that is not there.
function runMany(documents, run) {
  const results = [];
  for (let place = 0; place < documents.length; place++) {
    misses = 0;
    try {
      const made = run(documents[place]);
      results.push(misses === 0 ? made : 'null');
    } catch {
      results.push('null');
    }
  }
  return '"value":[' + results.join(',') + '],"wanted":' + stringify([...wanted]);
}

addKind('etl', ([script], [flavour, ...functions], { within, prepared, written }) => {
  const loader = name => {
    const head = '[' + stringify(name) + ',';
    return FLAVOURS[flavour]((object, options) => {
      if (!isObject(object)) throw new TypeError(`loadTo${name} must be given an object`);
      loads.push(head + written(object), options);
      return options;
    });
  };
  const refuse = () => { throw new TypeError('an ETL script cannot change the database'); };
  const loaders = new Map();
  const given = {
    put: refuse,
    del: refuse,
    load: id => texts === null ? load(id) : loadMany(id),
    loadTo(name, first, second, third) {
      if (!loaders.has(name) && loaders.size < LOADERS_MAX) loaders.set(name, loader(String(name)));
      return (loaders.get(name) ?? loader(String(name)))(first, second, third);
    },
  };
  for (const name of functions) if (name.startsWith('loadTo')) given[name] = loader(name.slice('loadTo'.length));
  // Declared functions are hoisted, so the behaviors can be returned before the script's first statement.
  const behaviors = functions.filter(name => !name.startsWith('loadTo')).map(name => `${name}: typeof ${name} === 'function' && ${name}`);
  const make = within([], Object.keys(given), `return function (__asks) { if (__asks) return { ${behaviors} };`, script, '}');
  const values = Object.values(given), plain = make({})(...values);
  const run = (body, document) => {
    self = document;
    loads = [];
    body.call(document, false);
    let text = '[';
    for (let at = 0; at < loads.length; at += 2)
      text += (at ? ',' : '') + loads[at] + (loads[at + 1] === undefined ? ']' : ',' + stringify(loads[at + 1], keepValue) + ']');
    return text + ']';
  };
  return input => {
    const body = input.args.customPartitionValue === undefined ? plain : make(input.args)(...values);
    texts = input.texts ?? null;
    if (texts !== null) {
      wanted = new Set();
      return runMany(input.documents, document => run(body, document));
    }
    const asked = input.args.behaviors;
    if (asked === undefined) return '"value":' + run(body, prepared(input));
    const found = body(true);
    return '"value":' + written(asked.map(([name, ...rest]) => found[name] ? found[name](...rest) : true));
  };
});

return {
  getAttachments: attachments,
  getCounters: counters,
  getTimeSeries: series,
  hasAttachment: name => named(attachments(), name) !== null,
  hasCounter: name => named(counters(), name) !== null,
  hasTimeSeries: name => named(series(), name) !== null,
  loadAttachment(name) {
    const found = named(attachments(), name);
    return found && reference('attachment', found.Name);
  },
  loadCounter: name => named(counters(), name) && reference('counter', named(counters(), name)),
  loadTimeSeries: (name, from, to) => named(series(), name) && reference('series', named(series(), name), from ?? null, to ?? null),
  partitionBy,
  noPartition: () => new Partition([]),
  varchar: (value, size = 50) => ({ Type: 'AnsiString', Value: value ?? null, Size: size }),
  nvarchar: (value, size = 50) => ({ Type: 'String', Value: value ?? null, Size: size }),
};
})

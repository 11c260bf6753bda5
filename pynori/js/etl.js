// The kind `etl`: scripts that hand objects to a target by `loadTo<Name>(...)`. pynori/etl/script.py reads the results.
//
// sources: [script]. names: the flavour of the target, then the `loadTo<Name>` and `...Behavior` functions that the
// script mentions. A call gives a list of [name, object] or [name, object, options]. With the argument `behaviors`, a
// list of [function, arguments...], it calls those functions instead of the script and gives their results.
(function (prelude) {
'use strict';
const { keyOf, addKind } = prelude;
const REFERENCE = '\u0001';   // the one key of an object that stands for an attachment, a counter or a time series
const ATTRIBUTES = ['Id', 'Type', 'Source', 'PartitionKey', 'DataSchema', 'Subject', 'Time'];
const stringify = JSON.stringify, isArray = Array.isArray;
let self = null, loads = [];   // of the running call; a load is [name, JSON of the object, options]

const isObject = value => typeof value === 'object' && value !== null && !isArray(value) && !(value instanceof Date);

// ---- attachments, counters and time series of the document

const listed = field => self?.['@metadata']?.[field] ?? [];
const attachments = () => listed('@attachments'), counters = () => listed('@counters'), series = () => listed('@timeseries');

function named(list, name) {
  if (typeof name !== 'string') throw new TypeError('the name of an attachment, a counter or a time series must be a string');
  return list.find(each => keyOf(each.Name ?? each) === keyOf(name)) ?? null;
}

const reference = (...values) => ({ [REFERENCE]: values });

function adder(kind, usage, carried) {
  return function (...given) {
    const last = given.at(-1);
    if (last === null) return this;
    if (last?.[REFERENCE]?.[0] !== kind) throw new TypeError(`${usage} got another value`);
    carried.push(given.length > 1 ? [...last[REFERENCE], String(given[0])] : last[REFERENCE]);
    return this;
  };
}

// ---- the arguments of loadTo, by flavour. Each gives the object, the options, and what the script gets back.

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

const FLAVOURS = {
  raven(object) {
    const carried = [];
    return [object, carried, {
      addAttachment: adder('attachment', 'addAttachment([name,] loadAttachment(name))', carried),
      addCounter: adder('counter', 'addCounter(loadCounter(name))', carried),
      addTimeSeries: adder('series', 'addTimeSeries(loadTimeSeries(name))', carried),
    }];
  },
  sql: object => [object],
  olap(partition, object) {
    if (!(partition instanceof Partition)) throw new TypeError('the first argument must be partitionBy(...) or noPartition()');
    return [object, partition.levels];
  },
  kafka: (object, attributes) => [object, attributes === undefined ? undefined : [null, attributesOf(attributes)]],
  rabbitmq(object, ...rest) {
    const key = typeof rest[0] === 'string' ? rest.shift() : null;
    return [object, key === null && rest[0] === undefined ? undefined : [key, attributesOf(rest[0])]];
  },
};

addKind('etl', ([script], [flavour, ...functions], { within, prepared, written }) => {
  const split = FLAVOURS[flavour];
  const loader = name => (first, second, third) => {
    const [object, options, result] = split(first, second, third);
    if (!isObject(object)) throw new TypeError(`loadTo${name} must be given an object`);
    loads.push([name, written(object), options]);
    return result;
  };
  const refuse = () => { throw new TypeError('an ETL script cannot change the database'); };
  const given = { put: refuse, del: refuse, loadTo: (name, ...rest) => loader(String(name))(...rest) };
  for (const name of functions) if (name.startsWith('loadTo')) given[name] = loader(name.slice('loadTo'.length));
  // Declared functions are hoisted, so the behaviors can be returned before the script's first statement.
  const behaviors = functions.filter(name => !name.startsWith('loadTo')).map(name => `${name}: typeof ${name} === 'function' && ${name}`);
  const make = within([], [`{ ${Object.keys(given)} }`, '__asks'], `{ if (__asks) return { ${behaviors} };`, script, '}');
  return input => {
    const run = make(input.args), asked = input.args.behaviors;
    self = prepared(input);
    loads = [];
    if (asked !== undefined) {
      const found = run(given, true);
      return '"value":' + written(asked.map(([name, ...values]) => found[name] ? found[name](...values) : true));
    }
    run.call(self, given, false);
    let text = '';
    for (const [name, object, options] of loads)
      text += (text ? ',[' : '[') + stringify(name) + ',' + object + (options === undefined ? ']' : ',' + stringify(options) + ']');
    return '"value":[' + text + ']';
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

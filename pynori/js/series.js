// `timeseries(doc, name)` of patches and projections. documents/script_extensions.py runs its reads and writes.
// Times are milliseconds since 1970 here.
(function (prelude) {
'use strict';
const { keyOf, owner, ask, order, state } = prelude;
const FIRST = -62135596800000, LAST = 253402300799999;   // of the years 1 to 9999

// A text without an offset is in UTC. Date alone would take 30 February for a day of March.
function timeOf(given, usage) {
  const is_text = typeof given === 'string' && /^\d{4}-\d\d-\d\d(T|$)/.test(given)
    && new Date(given.slice(0, 10)).getUTCDate() === Number(given.slice(8, 10));
  const time = is_text ? Date.parse(/T[\d:.]+$/.test(given) ? given + 'Z' : given)
    : given instanceof Date ? given.getTime() : NaN;
  if (!(time >= FIRST && time <= LAST))
    throw new TypeError(`${usage}: '${given}' is not a Date or a string like 2026-12-31T23:59:59Z`);
  return time;
}

function rangeOf(given, usage) {
  if (given.length !== 0 && given.length !== 2) throw new TypeError(`${usage} takes both ends or none`);
  return [FIRST, LAST].map((open, at) => given.length === 0 || given[at] === null ? open : timeOf(given[at], usage));
}

function valuesOf(given, usage) {
  const values = Array.isArray(given) ? [...given] : [given];
  if (!values.every(Number.isFinite)) throw new TypeError(`${usage}: 'values' must be a number or an array of numbers`);
  return values;
}

function timeseries(document, name) {
  const id = owner(document, 'timeseries(doc, name)');
  if (typeof name !== 'string') throw new TypeError("timeseries(doc, name): 'name' must be a string");
  const key = `series\n${keyOf(id)}\n${keyOf(name)}`;
  if (!state().has(key)) state().set(key, []);
  const changes = state().get(key);   // of this call; each does to a map of entries what the database is going to do

  // [time, values, tag] of each entry.
  function entries(low, high) {
    const known = new Map((ask('seriesEntries', id, name, low, high) ?? []).map(entry => [entry[0], entry]));
    for (const change of changes) change(known);
    return [...known.values()].filter(([time]) => time >= low && time <= high).sort((one, other) => one[0] - other[0]);
  }

  return {
    append(timestamp, given, tag = null) {
      const usage = 'append(timestamp, values, tag)';
      if (tag !== null && typeof tag !== 'string') throw new TypeError(`${usage}: 'tag' must be a string`);
      const entry = [timeOf(timestamp, usage), valuesOf(given, usage), tag];
      order('appendSeries', id, name, ...entry);
      changes.push(known => known.set(entry[0], entry));
    },
    increment(...given) {
      const usage = 'increment([timestamp,] values)';
      const time = given.length > 1 ? timeOf(given.shift(), usage) : Date.now();
      const values = valuesOf(given[0], usage);
      order('incrementSeries', id, name, time, values);
      changes.push(known => {
        const sums = [...known.get(time)?.[1] ?? []];
        values.forEach((value, at) => sums[at] = (sums[at] ?? 0) + value);
        known.set(time, [time, sums, null]);
      });
    },
    delete(...ends) {
      const [low, high] = rangeOf(ends, 'delete(from, to)');
      order('deleteSeries', id, name, low, high);
      changes.push(known => known.forEach((_, time) => time >= low && time <= high && known.delete(time)));
    },
    get: (...ends) => entries(...rangeOf(ends, 'get(from, to)')).map(([time, values, Tag]) => (
      { Timestamp: new Date(time).toJSON(), Tag, Values: values.map(Number), IsRollup: name.includes('@') })),
    getStats() {
      const all = changes.length ? entries(FIRST, LAST) : null;
      const [Count, first, last] = all ? [all.length, all[0]?.[0], all.at(-1)?.[0]] : ask('seriesExtent', id, name) ?? [0];
      return { Start: new Date(first ?? FIRST), End: new Date(last ?? FIRST), Count };
    },
  };
}

// What stands behind the name of a `declare timeseries`.
timeseries.declared = (name, values) => ask('seriesQuery', name, values) ?? { Count: 0, Results: [] };

return { timeseries };
})

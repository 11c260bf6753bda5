// Functions of scripts that work on plain values: texts, dates, numbers, places. engine.py loads this file into
// the contexts of programs that name one of them.
//
// The value of this file gives the functions by name. Names of formats and errors are those that RavenDB's clients know.
(function (prelude) {
'use strict';
const { BigInt, Symbol } = globalThis, { create } = Object;   // guard.js hides them from scripts
const TICKS_PER_MS = 10000;
const DEGREE_MILES = 69.09, MILE_KM = 1.609344;   // of latitude, as RavenDB counts: the same script gives the same length
const DIGITS_MAX = 99;

function refuse(message) {
  throw new TypeError(message);
}

// ---- texts

function two_texts(name, second, text, other) {
  if (typeof text !== 'string' || typeof other !== 'string')
    refuse(`${name}(text, ${second}) must be called with two string parameters`);
}

function startsWith(text, contained) {
  two_texts('startsWith', 'contained', text, contained);
  return text.toLowerCase().startsWith(contained.toLowerCase());
}

function endsWith(text, contained) {
  two_texts('endsWith', 'contained', text, contained);
  return text.toLowerCase().endsWith(contained.toLowerCase());
}

function regex(text, pattern) {
  two_texts('regex', 'regex', text, pattern);
  return new RegExp(pattern, 'i').test(text);
}

// `"{0} of {1}".format(a, b)`, which LINQ writes for C#'s interpolation. A place without a value stays.
Object.defineProperty(String.prototype, 'format', {
  writable: true,   // a script may bring its own
  value(...values) {
    return this.replace(/\{(\d+)\}/g, (place, index) => values[index] === undefined ? place : String(values[index]));
  },
});

// Two values in the order of LINQ's Min and Max: nothing comes first, and texts compare in any case.
function ascending(name, values) {
  if (values.length !== 2) refuse(`${name} must be called with exactly two arguments`);
  if (values.some(value => value !== null && typeof value === 'object')) refuse(`${name} cannot be called on an object`);
  const [a, b] = values.map(value => typeof value === 'string' ? value.toLowerCase() : value ?? null);
  return a === null || (b !== null && a <= b) ? values : values.reverse();
}

const Raven_Min = (...values) => ascending('Raven_Min', values)[0];
const Raven_Max = (...values) => ascending('Raven_Max', values)[1];

function scalarToRawString(document, field) {
  if (arguments.length !== 2) refuse('scalarToRawString(document, lambdaToField) may be called on with two parameters only');
  if (document === null || typeof document !== 'object')
    refuse('scalarToRawString(document, lambdaToField) may be called with a document first parameter only');
  if (typeof field !== 'function')
    refuse('scalarToRawString(document, lambdaToField) must be called with a second lambda argument');
  const value = field(document);
  if (value !== null && typeof value === 'object')
    refuse('scalarToRawString(document, lambdaToField) lambda to field must return either raw numeric or raw string types');
  const digits = prelude.digitsOf(value);
  if (digits === null || digits === String(value)) return value;
  // It computes and is stored as the number, and has all its digits as a string.
  return create(Number.prototype, {
    toJSON: { value: () => value },
    toString: { value: () => digits },
    valueOf: { value: () => value },
    [Symbol.toPrimitive]: { value: hint => hint === 'number' ? value : digits },
  });
}

// The number that a text stands for; undefined for anything else.
const DECIMAL = /^\s*[-+]?(?:\d+\.?\d*|\.\d+)(?:e[-+]?\d+)?\s*$/i;
function tryConvertToNumber(value) {
  if (typeof value === 'number') return value;
  return typeof value === 'string' && DECIMAL.test(value) ? Number(value) : undefined;
}

// A value, what a function gives for it, what it gives for that, and so on; arrays are taken apart, each value comes once.
function recurse(value, next) {
  const found = new Set();
  let level = [value];
  while (level.length > 0) {
    level = level.flat().filter(one => one !== null && one !== undefined && !found.has(one));
    for (const one of level) found.add(one);
    level = level.map(one => next(one));
  }
  return [...found];
}

// ---- dates and spans, in ticks of 100 ns

const MOMENT = /^(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(?:\.(\d{1,7}))?(Z?)$/;

// {date, fraction, zone} of a Date or a text as documents hold them; null for anything else.
function moment(value) {
  if (value instanceof Date)
    return isNaN(value) ? null
      : { date: value, fraction: BigInt(value.getUTCMilliseconds()) * 10000n, zone: 'Z' };
  const match = typeof value === 'string' ? MOMENT.exec(value) : null;
  if (match === null) return null;
  const date = new Date(match[1] + 'Z');
  return isNaN(date) ? null : { date, fraction: BigInt((match[2] ?? '').padEnd(7, '0')), zone: match[3] };
}

function ticks({ date, fraction }) {
  return BigInt(Math.floor(date.getTime() / 1000)) * 10000000n + fraction;
}

function span(ticks) {
  const size = ticks < 0n ? -ticks : ticks;
  const two = number => String(number).padStart(2, '0');
  const seconds = size / 10000000n, rest = size % 10000000n, days = seconds / 86400n;
  return (ticks < 0n ? '-' : '') + (days > 0n ? days + '.' : '') +
    two(seconds / 3600n % 24n) + ':' + two(seconds / 60n % 60n) + ':' + two(seconds % 60n) +
    (rest > 0n ? '.' + String(rest).padStart(7, '0') : '');
}

const comparisons = {
  Subtract: (a, b) => span(a - b),
  GreaterThan: (a, b) => a > b,
  GreaterThanOrEqual: (a, b) => a >= b,
  LessThan: (a, b) => a < b,
  LessThanOrEqual: (a, b) => a <= b,
  Equal: (a, b) => a === b,
  NotEqual: (a, b) => a !== b,
};

function compareDates(first, second, operation = 'Subtract') {
  const moments = [first, second].map((value, index) => moment(value) ??
    refuse(`compareDates(date1, date2, binaryOp) : date${index + 1} must be of type 'DateInstance' or a DateTime string`));
  if (typeof operation !== 'string' || !Object.hasOwn(comparisons, operation))
    refuse(`compareDates(date1, date2, binaryOp) : unsupported binary operation '${operation}'`);
  return comparisons[operation](...moments.map(ticks));
}

// The nearest integer, an even one from the middle.
function nearest(number) {
  const floor = Math.floor(number);
  return number - floor === 0.5 ? floor + Math.abs(floor % 2) : Math.round(number);
}

function convertJsTimeToTimeSpanString(milliseconds) {
  if (typeof milliseconds !== 'number' || !isFinite(milliseconds))
    refuse('convertJsTimeToTimeSpanString(ticks) must be called with a single long argument');
  return span(BigInt(nearest(milliseconds)) * BigInt(TICKS_PER_MS));
}

function convertToTimeSpanString(...parts) {
  if (![1, 3, 4, 5].includes(parts.length))
    refuse('supported overloads are: convertToTimeSpanString(ticks), convertToTimeSpanString(hours, minutes, seconds), ' +
      'convertToTimeSpanString(days, hours, minutes, seconds), ' +
      'convertToTimeSpanString(days, hours, minutes, seconds, milliseconds)');
  if (!parts.every(Number.isFinite))
    refuse(parts.length === 1 ? 'convertToTimeSpanString(ticks) must be called with a single long argument'
      : 'convertToTimeSpanString(...) must be called with integer values');
  if (parts.length === 1) return span(BigInt(Math.trunc(parts[0])));
  if (parts.length === 3) parts.unshift(0);
  const [days, hours, minutes, seconds, milliseconds = 0n] = parts.map(part => BigInt(nearest(part)));
  return span((((days * 24n + hours) * 60n + minutes) * 60n + seconds) * 10000000n + milliseconds * 10000n);
}

// Milliseconds since 1970, or null for an object that is no stored document.
function lastModified(...given) {
  if (given.length !== 1) refuse('lastModified(doc) must be called with a single argument');
  if (given[0] === null || given[0] === undefined) return null;
  if (typeof given[0] !== 'object') refuse('lastModified(doc) must be called with an object argument');
  const found = moment(given[0]['@metadata']?.['@last-modified']);
  return found === null ? null : Number(ticks(found)) / TICKS_PER_MS;
}

// ---- formats of the invariant culture

const MONTHS = 'January February March April May June July August September October November December'.split(' ');
const DAYS = 'Sunday Monday Tuesday Wednesday Thursday Friday Saturday'.split(' ');
const DATE_FORMATS = {
  d: 'MM/dd/yyyy', D: 'dddd, dd MMMM yyyy', f: 'dddd, dd MMMM yyyy HH:mm', F: 'dddd, dd MMMM yyyy HH:mm:ss',
  g: 'MM/dd/yyyy HH:mm', G: 'MM/dd/yyyy HH:mm:ss', m: 'MMMM dd', M: 'MMMM dd', o: "yyyy-MM-dd'T'HH:mm:ss.fffffffK",
  O: "yyyy-MM-dd'T'HH:mm:ss.fffffffK", r: "ddd, dd MMM yyyy HH:mm:ss 'GMT'", R: "ddd, dd MMM yyyy HH:mm:ss 'GMT'",
  s: "yyyy-MM-dd'T'HH:mm:ss", t: 'HH:mm', T: 'HH:mm:ss', u: "yyyy-MM-dd HH:mm:ss'Z'", U: 'dddd, dd MMMM yyyy HH:mm:ss',
  y: 'yyyy MMMM', Y: 'yyyy MMMM',
};
const DATE_PARTS = /\\(.)|'([^']*)'|"([^"]*)"|%|([yMdHhmsfFtKz])\4*|[^]/g;

function format_date({ date, fraction, zone }, format) {
  if (format.length === 1) format = DATE_FORMATS[format] ?? refuse('Input string was not in a correct format.');
  const digits = String(fraction).padStart(7, '0'), hours = date.getUTCHours();
  const padded = (number, size) => String(number).padStart(size, '0');
  const write = {
    y: size => size <= 2 ? padded(date.getUTCFullYear() % 100, size) : padded(date.getUTCFullYear(), size),
    M: size => size <= 2 ? padded(date.getUTCMonth() + 1, size)
      : size === 3 ? MONTHS[date.getUTCMonth()].slice(0, 3) : MONTHS[date.getUTCMonth()],
    d: size => size <= 2 ? padded(date.getUTCDate(), size)
      : size === 3 ? DAYS[date.getUTCDay()].slice(0, 3) : DAYS[date.getUTCDay()],
    H: size => padded(hours, Math.min(size, 2)),
    h: size => padded(hours % 12 || 12, Math.min(size, 2)),
    m: size => padded(date.getUTCMinutes(), Math.min(size, 2)),
    s: size => padded(date.getUTCSeconds(), Math.min(size, 2)),
    f: size => digits.slice(0, size),
    F: size => digits.slice(0, size).replace(/0+$/, ''),
    t: size => (hours < 12 ? 'AM' : 'PM').slice(0, size),
    K: () => zone,
    z: size => size === 1 ? '+0' : size === 2 ? '+00' : '+00:00',
  };
  return format.replace(DATE_PARTS, (part, escaped, quoted, quoted_twice, letter) =>
    letter !== undefined ? write[letter](part.length) : part === '%' ? '' : escaped ?? quoted ?? quoted_twice ?? part);
}

const grouped = digits => digits.replace(/\B(?=(\d{3})+(?!\d))/g, ',');

// The digits of a size with so many decimals. From the middle between two exact values the even one is taken.
function fixed(size, decimals) {
  const text = size.toFixed(decimals), exact = size.toFixed(100);
  if (size >= 1e21 || decimals > 60 || !/^50*$/.test(exact.slice(exact.indexOf('.') + 1 + decimals))) return text;
  const below = exact.slice(0, exact.indexOf('.') + (decimals === 0 ? 0 : 1 + decimals));
  return '02468'.includes(below[below.length - 1]) ? below : text;
}

function general(number) {
  const size = Math.abs(number);
  if (size === 0 || !isFinite(size) || (size >= 1e-4 && size < 1e17)) return String(number);
  return exponential(number.toExponential(), 'E', 2);
}

function exponential(text, letter, digits_min) {
  const [mantissa, exponent] = text.split('e');
  return mantissa + letter + exponent[0] + exponent.slice(1).padStart(digits_min, '0');
}

function format_number(number, format) {
  if (format === '' || !isFinite(number)) return general(number);
  const standard = /^([A-Za-z])(\d{0,2})$/.exec(format);
  if (standard === null) return custom_number(number, format);
  const [, letter, given] = standard, sign = number < 0 || Object.is(number, -0) ? '-' : '', size = Math.abs(number);
  const decimals = Math.min(given === '' ? 2 : Number(given), DIGITS_MAX);
  const in_groups = value => fixed(value, decimals).replace(/^\d+/, grouped);
  switch (letter.toUpperCase()) {
    case 'F': return sign + fixed(size, decimals);
    case 'N': return sign + in_groups(size);
    case 'P': return sign + in_groups(size * 100) + ' %';
    case 'C': return sign ? '(¤' + in_groups(size) + ')' : '¤' + in_groups(size);
    case 'E': return exponential(number.toExponential(given === '' ? 6 : decimals), letter, 3);
    case 'R': return general(number);
    case 'G': {
      if (given === '' || given === '0') return general(number);
      const exponent = Number(number.toExponential(decimals - 1).split('e')[1]);
      if (exponent >= -5 && exponent < decimals) return String(Number(number.toPrecision(decimals)));
      return exponential(number.toExponential(decimals - 1).replace(/\.?0+e/, 'e'), 'E', 2);
    }
    default: return refuse('Format specifier was invalid.');
  }
}

const NUMBER_PARTS = /\\(.)|'([^']*)'|"([^"]*)"|[^]/g;

// Sections for positive numbers, negative ones and zero; 0 and # for digits, a comma for groups, % for hundredths.
function custom_number(number, format) {
  const sections = format.split(';');
  const own = number < 0 && sections[1] ? 1 : number === 0 && sections[2] ? 2 : 0;
  const section = sections[own], plain = section.replace(/\\.|'[^']*'|"[^"]*"/g, '');
  if (/[0#][eE][-+]?0/.test(plain)) refuse(`the format '${format}' with an exponent is not supported; write E2`);
  const [whole, ...rest] = plain.split('.'), decimals_format = rest.join('');
  const places = decimals_format.match(/[0#]/g) ?? [], wanted = whole.match(/[0#]/g) ?? [];
  const size = Math.abs(number) * (plain.includes('%') ? 100 : 1);
  // Fifteen digits count, as in a decimal that a person has written.
  let [integer, decimals = ''] = Number(size.toPrecision(15)).toFixed(Math.min(places.length, DIGITS_MAX)).split('.');
  decimals = decimals.slice(0, places.lastIndexOf('0') + 1) + decimals.slice(places.lastIndexOf('0') + 1).replace(/0+$/, '');
  const least = wanted.includes('0') ? wanted.length - wanted.indexOf('0') : 0;
  integer = (integer === '0' ? '' : integer).padStart(least, '0');
  if (/[0#],+[0#]/.test(whole)) integer = grouped(integer);
  let written = false, is_behind_point = false;
  const text = section.replace(NUMBER_PARTS, (part, escaped, quoted, quoted_twice) => {
    if (escaped ?? quoted ?? quoted_twice) return escaped ?? quoted ?? quoted_twice;
    if (part === '.') is_behind_point = true;
    if (!'0#.,'.includes(part)) return part;
    if (written || (part === ',' && !is_behind_point)) return '';
    written = true;
    return integer + (decimals === '' ? '' : '.' + decimals);
  });
  return (number < 0 && own === 0 ? '-' : '') + text;
}

const INVARIANT = ['', 'iv', 'en', 'en-us'];

function toStringWithFormat(value, ...options) {
  if (arguments.length < 1 || arguments.length > 3)
    refuse(`No overload for method 'toStringWithFormat' takes ${arguments.length} arguments. Supported overloads are : ` +
      'toStringWithFormat(object), toStringWithFormat(object, format), toStringWithFormat(object, culture), ' +
      'toStringWithFormat(object, format, culture).');
  if (!options.every(option => typeof option === 'string'))
    refuse("toStringWithFormat : 'format' and 'culture' must be string arguments");
  const culture = options.length === 2 ? options.pop() : /^[a-z]{2}-[A-Z]{2}$/.test(options[0] ?? '') ? options.pop() : '';
  if (!INVARIANT.includes(culture.toLowerCase()))
    refuse(`toStringWithFormat supports only the invariant culture, got '${culture}'`);
  const format = options[0] ?? '';
  if (typeof value === 'number') return format_number(value, format);
  if (typeof value === 'boolean') return value ? 'True' : 'False';
  if (typeof value === 'string' || value instanceof Date) {
    const found = moment(value) ??
      refuse("toStringWithFormat(dateString) : 'dateString' is not a valid DateTime string");
    return format_date(found, format || 'G');
  }
  return refuse(`toStringWithFormat() is not supported for objects of type ${value == null ? 'Null' : 'Object'} `);
}

// ---- places

function distance(latitude, longitude, other_latitude, other_longitude, unit = 'kilometers') {
  if (arguments.length < 4 || arguments.length > 5)
    refuse('Called with unexpected number of arguments, expected: ' +
      'spatial.distance(lat1, lng1, lat2, lng2, kilometers | miles | cartesian)');
  const places = [latitude, longitude, other_latitude, other_longitude];
  if (!places.every(Number.isFinite)) return null;
  const name = typeof unit === 'string' ? unit.toLowerCase() : 'kilometers';
  if (name === 'cartesian') return Math.hypot(latitude - other_latitude, longitude - other_longitude);
  if (name !== 'kilometers' && name !== 'miles') refuse(`the unit of spatial.distance must be kilometers, miles or cartesian, got '${unit}'`);
  const [a, b, c, d] = places.map(degrees => degrees * Math.PI / 180);
  const half = Math.sin((c - a) / 2) ** 2 + Math.cos(a) * Math.cos(c) * Math.sin((d - b) / 2) ** 2;
  const length_miles = 2 * Math.asin(Math.min(1, Math.sqrt(half))) * 180 / Math.PI * DEGREE_MILES;
  return name === 'miles' ? length_miles : length_miles * MILE_KM;
}

return {
  startsWith, endsWith, regex, scalarToRawString, tryConvertToNumber, recurse, lastModified, compareDates, Raven_Min, Raven_Max,
  convertJsTimeToTimeSpanString, convertToTimeSpanString, toStringWithFormat, spatial: Object.freeze({ distance }),
};
})

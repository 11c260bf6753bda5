// Keeps the steps of a script short, so that it may run in the server's process (short.py says why they have to be).
//
// The binding looks at the clock every few calls and jumps, but not within a built-in function. Most of those take time in
// proportion to their strings, which the small memory of such a context keeps short. This file takes care of the others:
// it lets a call give up before it searches a long string, works on a long array, or uses a part of the language that is
// not listed here. A child process then repeats the call. engine.py loads this file last.
(function (prelude) {
'use strict';
const giveUp = Object.freeze(prelude.giveUp);
const { apply, defineProperty, getPrototypeOf, ownKeys } = Reflect, { isArray } = Array, { RegExp } = globalThis;
const ITEMS_MAX = 10000;         // An array may have a length of billions without taking memory.
const COMPARISONS_MAX = 4000000; // of characters, in a search or in the normalization of a string
const SORTED_STRING_SIZE_MAX = 1000;

// The standard globals that a script may use. Those that the prelude has added cannot be configured, and stay too.
const GLOBALS = `
  Object Array String Number Boolean Math JSON Date Map Set globalThis parseInt parseFloat isNaN isFinite
  Error TypeError RangeError SyntaxError ReferenceError EvalError URIError InternalError
  encodeURI decodeURI encodeURIComponent decodeURIComponent`.trim().split(/\s+/);
// The others change prototypes or define accessors, with which a value could change between its check and its use.
const OBJECT_FUNCTIONS = 'keys values entries fromEntries assign hasOwn is freeze groupBy map'.split(' ');

for (const name of ownKeys(globalThis))
  if (typeof name === 'string' && !GLOBALS.includes(name)) defineProperty(globalThis, name, { get: giveUp, set: giveUp });

const refuse = (holder, name) => defineProperty(holder, name, { value: giveUp });
for (const name of ownKeys(Object))
  if (typeof Object[name] === 'function' && !OBJECT_FUNCTIONS.includes(name)) refuse(Object, name);
refuse(Array, 'fromAsync');
refuse(String, 'raw');
for (const name of 'union intersection difference symmetricDifference isSubsetOf isSupersetOf isDisjointFrom'.split(' '))
  refuse(Set.prototype, name);   // They read any iterator to its end in one step.
const iteratorPrototype = getPrototypeOf(getPrototypeOf([].values()));   // with `drop`, `toArray` and the like
for (const name of ownKeys(iteratorPrototype)) if (typeof name === 'string') refuse(iteratorPrototype, name);

// Lets a method run only if `isShort(this, arguments)` holds.
function limit(holder, name, isShort) {
  const method = holder[name];
  defineProperty(holder, name, {
    value() {
      if (!isShort(this, arguments)) giveUp();
      return apply(method, this, arguments);
    },
  });
}

// ---- strings

// An object is not converted here, since it could give another string when the method converts it again.
const isPrimitive = value => value === null || (typeof value !== 'object' && typeof value !== 'function');
// A script cannot make a regular expression in this context. Those of the prelude and the library are harmless.
const isOurPattern = value => value instanceof RegExp;

function isShortSearch(text, given) {
  if (typeof text !== 'string') return false;
  const part = given[0];
  return isPrimitive(part) ? text.length * `${part}`.length <= COMPARISONS_MAX : isOurPattern(part);
}

// The replacement is built for each match, even after the memory has run out. A `$` in it may stand for the whole string.
function isShortReplacement(text, given) {
  if (!isShortSearch(text, given)) return false;
  if (typeof given[1] === 'function') return true;
  if (!isPrimitive(given[1])) return false;
  const replacement = `${given[1]}`;
  const size = replacement.includes('$') ? replacement.length * text.length : replacement.length;
  return text.length * size <= COMPARISONS_MAX;
}

const isShortToNormalize = text => typeof text === 'string' && text.length ** 2 <= COMPARISONS_MAX;

for (const name of ['indexOf', 'lastIndexOf', 'includes', 'split', 'replace']) limit(String.prototype, name, isShortSearch);
limit(String.prototype, 'replaceAll', isShortReplacement);
for (const name of ['match', 'matchAll', 'search']) limit(String.prototype, name, (_, given) => isOurPattern(given[0]));
limit(String.prototype, 'normalize', isShortToNormalize);
limit(String.prototype, 'localeCompare', (text, given) => isShortToNormalize(text) && isShortToNormalize(given[0]));

// ---- arrays

const isShortArray = value => isArray(value) && value.length <= ITEMS_MAX;

// As `limit` with `isShortArray`. Scripts call these methods most, so this saves a call and the object `arguments`.
function limitLength(name) {
  const method = Array.prototype[name];
  defineProperty(Array.prototype, name, {
    value(...given) {
      if (!isArray(this) || this.length > ITEMS_MAX) giveUp();
      return apply(method, this, given);
    },
  });
}

// Returns how many items may still be visited after those of this value and of the arrays within it; below 0: too many.
function itemsLeft(value, depth, budget) {
  if (!isArray(value)) return budget;
  budget -= value.length;
  for (let index = 0; depth > 0 && budget >= 0 && index < value.length; index++)
    budget = itemsLeft(value[index], depth - 1, budget);
  return budget;
}

// Without a function to call, sorting is one step, and every item may be the same long string.
function isShortSort(array, given) {
  if (!isShortArray(array)) return false;
  if (given[0] !== undefined) return true;
  for (let index = 0; index < array.length; index++)
    if (typeof array[index] === 'string' && array[index].length > SORTED_STRING_SIZE_MAX) return false;
  return true;
}

const FLAT_DEPTH_MAX = 16;
const isShallow = (value, depth) => !isArray(value) || (depth > 0 && value.every(item => isShallow(item, depth - 1)));
const CHECKS = {
  __proto__: null,
  sort: isShortSort,
  toSorted: isShortSort,
  concat: (array, given) => isShortArray(array) && itemsLeft([...given], 1, ITEMS_MAX) >= 0,
  flat: (array, given) => isArray(array) && isPrimitive(given[0])
    && itemsLeft(array, FLAT_DEPTH_MAX, ITEMS_MAX) >= 0 && isShallow(array, FLAT_DEPTH_MAX),
  flatMap(array, given) {
    const callback = given[0];
    if (typeof callback !== 'function' || !isShortArray(array)) return false;
    given[0] = function () {
      const items = apply(callback, this, arguments);
      return isArray(items) && items.length > ITEMS_MAX ? giveUp() : items;
    };
    return true;
  },
};
const arrayMethods = ownKeys(Array.prototype).filter(name => typeof name === 'string' && name !== 'constructor');
for (const name of arrayMethods) {
  if (name in CHECKS) limit(Array.prototype, name, CHECKS[name]);
  else if (typeof Array.prototype[name] === 'function') limitLength(name);
}

// Without a replacer to call, writing is one step, and a small value may contain the same array billions of times.
const { stringify } = JSON;
defineProperty(JSON, 'stringify', {
  value(value, replacer, space) {
    if (isArray(replacer)) giveUp();   // It lists the names to write.
    return stringify(value, typeof replacer === 'function' ? replacer : prelude.keepValue, space);
  },
});

return {};
})

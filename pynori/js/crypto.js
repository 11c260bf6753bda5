// `crypto` of scripts: digests, signatures and random values. engine.py loads this file into the contexts of programs that
// name it.
//
// The value of this file is `make(seed)`, which gives the object. seed: 32 random bytes in hexadecimal, which no script
// sees. Random bytes are digests of the seed and a counter, so they are as hard to guess as the seed.
(function (seed) {
'use strict';
const DRAWN_BYTES_MAX = 65536;

// ---- SHA-2, as FIPS 180-4 defines it: words of 32 bits in 64 rounds, or of 64 bits in 80

const root_bits = (prime, power) => {   // the first 64 bits behind the point of a square root or a cube root
  const target = BigInt(prime) << BigInt(64 * power);
  let low = 0n, high = 1n << 69n;
  while (low + 1n < high) {
    const middle = (low + high) >> 1n;
    if (middle ** BigInt(power) <= target) low = middle; else high = middle;
  }
  return low & 0xffffffffffffffffn;
};
let primes = [];
const constants = () => {
  for (let number = 2; primes.length < 80; number++) if (primes.every(prime => number % prime)) primes.push(number);
  return primes.map(prime => root_bits(prime, 3));
};
const kinds = {
  'SHA-256': { bits: 32n, rounds: 64, from: 0, words: 8, turns: [[2, 13, 22], [6, 11, 25], [7, 18, 3], [17, 19, 10]] },
  'SHA-384': { bits: 64n, rounds: 80, from: 8, words: 6, turns: [[28, 34, 39], [14, 18, 41], [1, 8, 7], [19, 61, 6]] },
  'SHA-512': { bits: 64n, rounds: 80, from: 0, words: 8, turns: [[28, 34, 39], [14, 18, 41], [1, 8, 7], [19, 61, 6]] },
};
let added = null;   // the constants of the rounds

function sha({ bits, rounds, from, words, turns }, bytes) {
  added ??= constants();
  const mask = (1n << bits) - 1n, shift = 64n - bits, size = Number(bits) / 8, block = 16 * size;
  const turn = (word, by) => (word >> BigInt(by) | word << (bits - BigInt(by))) & mask;
  const turned = (word, [a, b, c]) => turn(word, a) ^ turn(word, b) ^ turn(word, c);
  const mixed = (word, [a, b, c]) => turn(word, a) ^ turn(word, b) ^ word >> BigInt(c);
  const padded = new Uint8Array(Math.ceil((bytes.length + 1 + 2 * size) / block) * block);
  padded.set(bytes);
  padded[bytes.length] = 0x80;
  new DataView(padded.buffer).setBigUint64(padded.length - 8, BigInt(bytes.length) * 8n);
  const view = new DataView(padded.buffer);
  let state = primes.slice(from, from + 8).map(prime => root_bits(prime, 2) >> shift);
  for (let start = 0; start < padded.length; start += block) {
    const schedule = [];
    for (let index = 0; index < rounds; index++)
      schedule.push(index < 16
        ? size === 4 ? BigInt(view.getUint32(start + index * 4)) : view.getBigUint64(start + index * 8)
        : mixed(schedule[index - 15], turns[2]) + mixed(schedule[index - 2], turns[3]) +
          schedule[index - 16] + schedule[index - 7] & mask);
    let [a, b, c, d, e, f, g, h] = state;
    for (let index = 0; index < rounds; index++) {
      const first = h + turned(e, turns[1]) + (e & f ^ ~e & g) + (added[index] >> shift) + schedule[index];
      const second = turned(a, turns[0]) + (a & b ^ a & c ^ b & c);
      [a, b, c, d, e, f, g, h] = [first + second & mask, a, b, c, d + first & mask, e, f, g];
    }
    state = [a, b, c, d, e, f, g, h].map((word, index) => word + state[index] & mask);
  }
  const result = new DataView(new ArrayBuffer(words * size));
  state.slice(0, words).forEach((word, index) =>
    size === 4 ? result.setUint32(index * 4, Number(word)) : result.setBigUint64(index * 8, word));
  return new Uint8Array(result.buffer);
}

function hmac(kind, key, data) {
  const size = Number(kind.bits) * 2;
  const padded = new Uint8Array(size);
  padded.set(key.length > size ? sha(kind, key) : key);
  return sha(kind, joined(padded.map(byte => byte ^ 0x5c), sha(kind, joined(padded.map(byte => byte ^ 0x36), data))));
}

// ---- bytes

function joined(first, second) {
  const both = new Uint8Array(first.length + second.length);
  both.set(first);
  both.set(second, first.length);
  return both;
}

const LETTERS = 'ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/';

function base64(bytes) {
  const parts = [];
  for (let index = 0; index < bytes.length; index += 3) {
    const three = bytes[index] << 16 | (bytes[index + 1] ?? 0) << 8 | (bytes[index + 2] ?? 0);
    const four = [18, 12, 6, 0].map(by => LETTERS[three >> by & 63]).join('');
    parts.push(four.slice(0, bytes.length - index + 1).padEnd(4, '='));
  }
  return parts.join('');
}

const hexadecimal = bytes => Array.from(bytes, byte => byte.toString(16).padStart(2, '0')).join('');

function bytes_of(value, usage) {
  if (typeof value === 'string')
    return Uint8Array.from(unescape(encodeURIComponent(value)), character => character.charCodeAt(0));
  if (value instanceof ArrayBuffer) return new Uint8Array(value);
  if (ArrayBuffer.isView(value)) return new Uint8Array(value.buffer, value.byteOffset, value.byteLength);
  throw new TypeError(`${usage}: Unsupported value type for bytes: ${value === null ? 'Null' : typeof value}`);
}

// ---- what scripts call

const HASHES = "'SHA-256' | 'SHA-384' | 'SHA-512'";
const DIGEST = `crypto.digest(algorithm: ${HASHES}, data: BufferSource | string): string (base64)`;
const SIGN = `crypto.sign(hash: ${HASHES}, key: BufferSource, data: BufferSource | string): string (base64)`;
const VERIFY = `crypto.verify(hash: ${HASHES}, key: BufferSource, signature: string (base64) | BufferSource, ` +
  'data: BufferSource | string): boolean';

function kind_of(given, count, usage, called) {
  if (given.length !== count) throw new TypeError(`${usage} requires ${count} arguments`);
  const name = String(given[0]).toUpperCase();
  if (!Object.hasOwn(kinds, name)) throw new TypeError(`${usage}: ${called} '${given[0]}' is not supported`);
  return kinds[name];
}

function digest(...given) {
  return base64(sha(kind_of(given, 2, DIGEST, 'Algorithm'), bytes_of(given[1], DIGEST)));
}

function sign(...given) {
  const kind = kind_of(given, 3, SIGN, 'the hash algorithm');
  return base64(hmac(kind, bytes_of(given[1], SIGN), bytes_of(given[2], SIGN)));
}

function verify(...given) {
  const kind = kind_of(given, 4, VERIFY, 'the hash algorithm');
  const signature = typeof given[2] === 'string' ? given[2] : base64(bytes_of(given[2], VERIFY));
  return base64(hmac(kind, bytes_of(given[1], VERIFY), bytes_of(given[3], VERIFY))) === signature;
}

let drawn = 0;

function draw(count) {
  if (!Number.isInteger(count) || count < 1 || count > DRAWN_BYTES_MAX)
    throw new RangeError(`crypto can generate 1 to ${DRAWN_BYTES_MAX} random bytes at once`);
  let bytes = new Uint8Array(0);
  while (bytes.length < count) bytes = joined(bytes, sha(kinds['SHA-512'], bytes_of(seed + ':' + drawn++)));
  return bytes.slice(0, count);
}

function getRandomValues(array) {
  if (!ArrayBuffer.isView(array)) throw new TypeError('crypto.getRandomValues(typedArray): Argument must be a TypedArray');
  if (array.byteLength > 0) bytes_of(array).set(draw(array.byteLength));
  return array;
}

function randomUUID() {
  const bytes = draw(16);
  bytes[6] = bytes[6] & 0x0f | 0x40;
  bytes[8] = bytes[8] & 0x3f | 0x80;
  return hexadecimal(bytes).replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');
}

return Object.freeze({
  digest, sign, verify, getRandomValues, getRandomValuesBase64: count => base64(draw(count)), randomUUID,
});
})

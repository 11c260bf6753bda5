// Writes objects, arrays and strings of several lines for people: on one line for a cell, or on many.
import { typeOf } from "../fields";
import { counted } from "../format";
import { isObject, type Json, stringify } from "../json";
import { CELL_LENGTH_MAX, shorten, textOf, textWithin } from "./columns";

const LONG_TEXT_LENGTH_MAX = 4_000;
const PIECES_MAX = 24; // Each is an element, and a table must draw its rows while it scrolls.
const SEPARATOR = /[,[\]{}]|: /;

/** A part of a cell's text, with the class that gives it its look. */
export type Piece = [text: string, look: string];

const hasLines = (value: Json | undefined): value is string =>
  typeof value === "string" && value.includes("\n") && value.trim() !== "";

/** Tells whether a value has parts: members, items or lines. */
export const hasParts = (value: Json | undefined) =>
  hasLines(value) || ((isObject(value) || Array.isArray(value)) && Object.keys(value).length > 0);

/** Writes a name or a plain value, with quotes if it could be taken for several. */
const innerText = (value: Json) =>
  typeof value === "string" && SEPARATOR.test(value) ? shorten(stringify(value), CELL_LENGTH_MAX) : textOf(value);

function* walk(value: Json, isOutermost = false): Generator<Piece> {
  if (Array.isArray(value)) {
    yield ["[", "quiet"];
    for (const [index, item] of value.entries()) {
      if (index) yield [", ", "quiet"];
      yield* walk(item);
    }
    yield ["]", "quiet"];
  } else if (isObject(value)) {
    if (!isOutermost) yield ["{", "quiet"];
    for (const [index, [name, inner]] of Object.entries(value).entries()) {
      yield [`${index ? ", " : ""}${innerText(name)}: `, "quiet"];
      yield* walk(inner);
    }
    if (!isOutermost) yield ["}", "quiet"];
  } else if (hasLines(value)) {
    for (const [index, line] of value.split(/\r?\n/, CELL_LENGTH_MAX).entries()) {
      if (index) yield [" ↵ ", "quiet"];
      yield [shorten(line, CELL_LENGTH_MAX), "is-string"];
    }
  } else yield [innerText(value), `is-${typeOf(value)}`];
}

/** Returns the beginning of a value that has parts, for one line. The items of a shortened one are not counted. */
export function piecesOf(value: Json, isShortened = false): Piece[] {
  const pieces: Piece[] = [];
  if (Array.isArray(value) && isObject(value[0]) && !isShortened)
    pieces.push([counted(value.length, "item"), "amount"]);
  let length = 0;
  for (const piece of walk(value, true)) {
    if (length >= CELL_LENGTH_MAX || pieces.length >= PIECES_MAX) return [...pieces, ["…", "quiet"]];
    pieces.push(piece);
    length += piece[0].length;
  }
  return pieces;
}

/** Returns a value with its line breaks, and an object or an array as indented JSON. */
export function longTextOf(value: Json): string {
  if (!hasParts(value)) return textWithin(value, LONG_TEXT_LENGTH_MAX);
  return shorten(hasLines(value) ? value.replaceAll("\r\n", "\n") : stringify(value, ""), LONG_TEXT_LENGTH_MAX);
}

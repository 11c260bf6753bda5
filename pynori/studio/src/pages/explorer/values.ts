// Single values of a document: where one is, how it is typed into a form, and how it is replaced in the stored text.
import { isNumber, type Json, type JsonObject, member, parse } from "../../json";
import { itemsOf, jsonProblem, membersOf, objectOf } from "../../jsonText";
import { withVisibleEscapes } from "../../parts/columns";

/** The way to a value: names of members, and positions in arrays. */
export type Steps = (string | number)[];

export const VALUE_TYPES = ["string", "number", "boolean", "null", "JSON"] as const;
export type ValueType = (typeof VALUE_TYPES)[number];

/** A value as it stands in a form. */
export interface Typed {
  type: ValueType;
  text: string;
}

export const NUMBER = /^-?(0|[1-9]\d*)(\.\d+)?([eE][-+]?\d+)?$/;

/** Writes steps as the path of a field, such as Lines[].Product. */
export const fieldPathOf = (steps: Steps) => nameOf(steps.map((step) => (typeof step === "number" ? -1 : step)));

/** Writes steps for people, such as Lines[2].Product. */
export function nameOf(steps: Steps): string {
  const parts = steps.map((step, index) => {
    if (typeof step === "number") return step < 0 ? "[]" : `[${step}]`;
    return index ? `.${step}` : step;
  });
  return parts.join("");
}

/** Returns the steps to the value that `valueAt` finds at a path, or undefined if it finds none without an array. */
export function stepsOf(value: Json | undefined, path: string): string[] | undefined {
  if (member(value, path) !== undefined) return [path];
  for (const { index } of path.matchAll(/\./g)) {
    const rest = stepsOf(member(value, path.slice(0, index)), path.slice(index + 1));
    if (rest) return [path.slice(0, index), ...rest];
  }
  return undefined;
}

/** Returns the steps for the cell of a row, also if its field is missing. `names` are the top-level fields of others. */
export function cellSteps(row: JsonObject, path: string, names: Set<string>): Steps | undefined {
  const steps = stepsOf(row, path);
  if (steps) return steps;
  if (names.has(path)) return [path];
  return path.includes("[]") ? undefined : path.split(".");
}

/** Returns the text of the value at the end of the steps within valid JSON, or undefined if there is none. */
export function textAt(text: string | undefined, steps: Steps): string | undefined {
  if (!steps.length || text === undefined) return text;
  const [step, ...rest] = steps;
  if (typeof step === "number") return text.startsWith("[") ? textAt(itemsOf(text)[step], rest) : undefined;
  return text.startsWith("{") ? textAt(membersOf(text).get(step), rest) : undefined;
}

/** Replaces or adds one value in valid JSON. It throws an Error if the object or array that holds it is not there. */
export function withTextAt(text: string | undefined, steps: Steps, value: string): string {
  if (!steps.length) return value;
  const [step, ...rest] = steps;
  if (typeof step === "string" && text?.startsWith("{")) {
    const members = membersOf(text);
    return objectOf(members.set(step, withTextAt(members.get(step), rest, value)));
  }
  const items = text?.startsWith("[") ? itemsOf(text) : [];
  if (typeof step === "string" || step >= items.length)
    throw new Error(
      "The object or array that would hold this value is not in the document. Use the document's editor.",
    );
  return `[${items.with(step, withTextAt(items[step], rest, value)).join(",")}]`;
}

/**
 * Returns the part of a document that must not have changed when a value is saved. Within an array that is the whole
 * array, since the same position may otherwise mean another item.
 */
export function guardedText(text: string, steps: Steps): string | undefined {
  const firstPosition = steps.findIndex((step) => typeof step === "number");
  return textAt(text, firstPosition < 0 ? steps : steps.slice(0, firstPosition));
}

/** Turns a value's JSON into what a form shows. A string with characters that an input would lose or hide stays JSON. */
export function typedOf(json: string): Typed {
  const value = parse(json) as Json;
  if (value === null) return { type: "null", text: "" };
  if (isNumber(value)) return { type: "number", text: json };
  if (typeof value === "boolean") return { type: "boolean", text: json };
  if (typeof value === "string" && withVisibleEscapes(value) === value) return { type: "string", text: value };
  return { type: "JSON", text: withVisibleEscapes(json) };
}

/** Turns what a form holds into JSON. It throws an Error if the text does not fit the type. */
export function jsonOf({ type, text }: Typed): string {
  if (type === "string") return JSON.stringify(text);
  if (type === "null") return "null";
  if (type === "boolean") return `${text === "true"}`;
  if (type === "number" && !NUMBER.test(text.trim()))
    throw new Error("A number is written as 12, -3.5 or 1e6. To enter text, choose the type string.");
  const problem = jsonProblem(text);
  if (problem) throw new Error(`The value is not valid JSON: ${problem.message}`);
  return text.trim();
}

/** Returns the plain values within a value, with those of nested arrays. Objects are left out. */
export function scalarsOf(value: Json | undefined): Json[] {
  if (Array.isArray(value)) return value.flatMap(scalarsOf);
  const isScalar = value === null || isNumber(value) || typeof value === "string" || typeof value === "boolean";
  return isScalar ? [value] : [];
}

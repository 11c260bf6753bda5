// Compares the attachments and counters of two versions of a document.
import { size } from "../../format";
import { type Json, type JsonObject, member, stringify } from "../../json";

export interface Attachment {
  Name: string;
  ContentType: string;
  Size: number;
  Hash: string;
}

/** The attachments of a version, and the digits of its counters, by name. */
export interface Carried {
  attachments: Map<string, Attachment>;
  counters: Map<string, string>;
}

/** `counters` has the values of a present document's counters. A revision has its own in its metadata. */
export function carriedBy(
  version?: JsonObject,
  counters = member(version?.["@metadata"], "@counters-snapshot"),
): Carried {
  const attachments = (member(version?.["@metadata"], "@attachments") ?? []) as unknown as Attachment[];
  return {
    attachments: new Map(attachments.map((attachment) => [attachment.Name, attachment])),
    counters: new Map(
      Object.entries((counters ?? {}) as Record<string, Json>).map(([name, value]) => [name, stringify(value)]),
    ),
  };
}

/** Returns the lines that follow the JSON of a version in a comparison, each after a line break. */
export function carriedLines({ attachments, counters }: Carried): string {
  const attachmentLine = ({ Name, ContentType, Size, Hash }: Attachment) =>
    `Attachment ${JSON.stringify(Name)}: ${[size(Size), ContentType, `hash ${Hash.slice(0, 12)}`].filter(Boolean).join(", ")}`;
  const lines = [
    ...[...attachments.values()].map(attachmentLine),
    ...[...counters].map(([name, value]) => `Counter ${JSON.stringify(name)}: ${value}`),
  ];
  return lines
    .toSorted()
    .map((line) => `\n${line}`)
    .join("");
}

/** Says in a sentence each what becomes of attachments and counters when `now` is reverted to `then`. */
export function effectsOfRevert(now: Carried, then: Carried): string[] {
  const effects: string[] = [];
  for (const [name, { Size, Hash, ContentType }] of now.attachments) {
    const earlier = then.attachments.get(name);
    if (!earlier) effects.push(`The attachment ${name} (${size(Size)}) is removed.`);
    else if (earlier.Hash !== Hash || earlier.ContentType !== ContentType)
      effects.push(`The attachment ${name} is set back to its earlier content (${size(earlier.Size)}).`);
  }
  for (const [name, value] of now.counters) {
    const earlier = then.counters.get(name);
    if (earlier === undefined) effects.push(`The counter ${name}, now ${value}, is removed.`);
    else if (earlier !== value) effects.push(`The counter ${name} is set back from ${value} to ${earlier}.`);
  }
  for (const name of then.attachments.keys()) {
    if (!now.attachments.has(name)) effects.push(`The attachment ${name} is restored.`);
  }
  for (const [name, value] of then.counters) {
    if (!now.counters.has(name)) effects.push(`The counter ${name} is restored, with the value ${value}.`);
  }
  return effects;
}

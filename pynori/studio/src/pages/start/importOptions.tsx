// The form fields for the options of an import. Flags that the server's error messages suggest become buttons.
import type { FieldSpec } from "../../parts/Field";

const DETECT = ["", "Detect"] as const;

/** The encodings that the page offers. Excel saves its plain "CSV" in the Windows code page of the user's language. */
export const ENCODING: FieldSpec = {
  name: "encoding",
  label: "Encoding",
  options: [
    ["", "UTF-8, or by byte order mark"],
    ["windows-1252", "Western European (windows-1252)"],
    ["windows-1250", "Central European (windows-1250)"],
    ["windows-1251", "Cyrillic (windows-1251)"],
    ["windows-1253", "Greek (windows-1253)"],
    ["windows-1254", "Turkish (windows-1254)"],
    ["windows-1255", "Hebrew (windows-1255)"],
    ["windows-1256", "Arabic (windows-1256)"],
    ["windows-1257", "Baltic (windows-1257)"],
    ["windows-1258", "Vietnamese (windows-1258)"],
    ["cp874", "Thai (cp874)"],
    ["cp932", "Japanese (Shift JIS)"],
    ["gb18030", "Simplified Chinese (GB 18030)"],
    ["cp950", "Traditional Chinese (Big5)"],
    ["cp949", "Korean (EUC-KR)"],
    ["iso-8859-2", "Central European (ISO 8859-2)"],
    ["iso-8859-15", "Western European (ISO 8859-15)"],
    ["koi8-r", "Russian (KOI8-R)"],
    ["mac-roman", "Old Macintosh (mac-roman)"],
    ["cp850", "DOS (cp850)"],
    ["utf-16-le", "UTF-16, little endian"],
    ["utf-16-be", "UTF-16, big endian"],
  ],
};

/** What happens to a stored document that differs from the row of its id. The value is the name of a switch. */
export const STORED: FieldSpec = {
  name: "stored",
  label: "If a stored document differs",
  options: [
    ["", "Import nothing"],
    ["replace", "Replace it"],
    ["merge", "Merge the row into it"],
  ],
};

export const OPTIONS: FieldSpec[] = [
  { name: "decimal", label: "Numbers", options: [DETECT, ["point", "1,234.5"], ["comma", "1.234,5"]] },
  { name: "date-format", label: "Date formats", placeholder: "%d.%m.%Y; %d/%m/%Y" },
  { name: "null", label: "Words for a missing value", placeholder: "NA; NaN" },
  { name: "separator", label: "Separator", placeholder: "; or tab" },
  { name: "quote", label: "Quotes", options: [DETECT, "double", "single", "none"] },
  { name: "heading-line", label: "Line of the header", placeholder: "0 for none" },
  { name: "columns", label: "Column names", placeholder: "Name,Age" },
  { name: "rows-at", label: "Path of the rows in JSON", placeholder: "data.items" },
  { name: "format", label: "Format", options: [DETECT, "csv", "json", "jsonl", "xlsx", "parquet"] },
  { name: "text", label: "All values as text", type: "checkbox" },
  { name: "new-ids", label: "New ids for all rows", type: "checkbox" },
  { name: "full-ids", label: "Keep ids with another prefix", type: "checkbox" },
  { name: "plain-json", label: "Keep MongoDB's wrappers", type: "checkbox" },
  { name: "allow-partial", label: "Accept stale or partial query results", type: "checkbox" },
  { name: "no-rules", label: "Ignore the rules of an export", type: "checkbox" },
  { name: "start-over", label: "Ignore earlier runs", type: "checkbox" },
];

/** Options whose field holds several values, with semicolons between them. */
export const LISTS = ["date-format", "null"];

const NAMED: FieldSpec[] = [
  ...OPTIONS,
  ENCODING,
  { name: "replace", label: "Replace", type: "checkbox" },
  { name: "merge", label: "Merge", type: "checkbox" },
  { name: "collection", label: "Collection" },
  { name: "id-field", label: "Id column" },
  { name: "sheet", label: "Sheet" },
  { name: "type", label: "Type" },
];
const QUOTED = String.raw`'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"`;
// FLAG matches a flag such as --decimal and its value. It also matches quoted text that follows no flag, without
// capturing it: such text comes from the file, and a flag within it must not become a button.
const FLAG = new RegExp(
  String.raw`(?<!\S)(?:${QUOTED}|--([a-z-]+)(?:[ =](${QUOTED}|(?:point|comma|none|\d+)\b|\.(?= )|(?<==)\S+))?)`,
  "g",
);

/** Receives an option and the advised value. The value is absent if the user has to choose it. */
export type OnAdvice = (name: string, value?: string) => void;

/** Shows a message of the server, with each known flag replaced by a button that applies it. */
export function Advice({ text, onAdvice }: { text: string; onAdvice: OnAdvice }) {
  const parts = [];
  let end = 0;
  for (const { 0: whole, 1: name, 2: given, index } of text.matchAll(FLAG)) {
    const option = NAMED.find((field) => field.name === name);
    if (!option) continue;
    const value = given?.replace(/^(['"])(.*)\1$/s, "$2").replace(/\\(['"\\])/g, "$1");
    const shown = option.options?.find((option) => option[0] === value && typeof option !== "string")?.[1] ?? value;
    const onClick = () => onAdvice(name, option.type === "checkbox" ? "true" : value);
    parts.push(
      text.slice(end, index),
      <button type="button" class="inline" onClick={onClick}>
        {option.label}
        {shown && `: ${shown}`}
      </button>,
    );
    end = index + whole.length;
  }
  return (
    <>
      {parts}
      {text.slice(end)}
    </>
  );
}

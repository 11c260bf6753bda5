// Completes collections, indexes, fields, functions and keywords. Fields are those of some stored documents.
import type { Completion, CompletionSource } from "@codemirror/autocomplete";
import { fieldsOf } from "../../fields";
import { escaped, fieldName, quoted } from "../../format";
import type { JsonObject } from "../../json";
import { ask, databasePath } from "../../server";
import { listing } from "../documents/pagesOf";
import { type Checked, checkCall } from "./requests";

const FUNCTIONS =
  `array average avg boost cmpxchg count counter counterRaw counters custom embedding.f32 embedding.f32_i1
  embedding.f32_i8 embedding.forDoc embedding.i1 embedding.i8 embedding.Raw embedding.text embedding.text_i1
  embedding.text_i8 endsWith exact exists explanations facet fuzzy getMetadata highlight hybrid id intersect key
  lucene max min moreLikeThis now proximity random regex revisions score search spatial.circle spatial.contains
  spatial.disjoint spatial.distance spatial.intersects spatial.point spatial.within spatial.wkt startsWith suggest
  sum timeseries timings today unaccented vector.search verbatim when`.split(/\s+/);
const REPORT_FUNCTIONS = "coalesce countDistinct day floor hour length minute month second substring year".split(" ");
const KEYWORDS =
  "from,where,and,or,not,in,all in,between,group by,order by,desc,load,as,select,distinct,include,filter,limit,offset,update,true,false,null".split(
    ",",
  );
const SAMPLE_SIZE = 50;
const PLAIN_NAME = /^[\p{L}_@][\p{L}\w]*$/u;
/** While the typed word matches this, the list is only filtered, and the server is not asked again. */
const WITHIN_WORD = /^[\p{L}_][\p{L}\w]*$/u;

const WORDS: Completion[] = [
  ...KEYWORDS.map((label) => ({ label })),
  ...FUNCTIONS.map((label) => ({ label, apply: `${label}(`, detail: "function", boost: -1 })),
  ...REPORT_FUNCTIONS.map((label) => ({ label, apply: `${label}(`, detail: "report function", boost: -1 })),
];

/** Returns the source of completions for the RQL editor. It fetches the fields of each collection or index once. */
export function completion(database: string, collections: string[]): CompletionSource {
  const known = new Map<string, Promise<Completion[]>>();
  const indexes = async () =>
    (await ask<{ Results: string[] }>({ path: databasePath(database, "indexes", { namesOnly: true }) })).value
      ?.Results ?? [];

  async function fields(name: string, isIndex?: boolean): Promise<Completion[]> {
    if (isIndex && !(await indexes()).some((indexName) => indexName.toLowerCase() === name.toLowerCase())) return [];
    const call = isIndex
      ? {
          path: databasePath(database, "queries", { debug: "entries" }),
          body: { Query: `from index ${quoted(name)}`, PageSize: SAMPLE_SIZE },
        }
      : listing(database, name === "@all_docs" ? undefined : name, 0, SAMPLE_SIZE);
    const { value, error } = await ask<{ Results: JsonObject[] }>(call);
    if (error) known.delete(`${isIndex} ${name}`);
    return fieldsOf(value?.Results ?? [])
      .filter(({ path }) => !path.endsWith("[]"))
      .map(({ path, types }) => ({
        label: path,
        detail: [...types.keys()].join(", "),
        boost: 1,
        apply: fieldName(path),
      }));
  }

  return async (context) => {
    const word = context.matchBefore(/[\p{L}\w.@/[\]]*/u)!;
    const before = context.state.sliceDoc(0, word.from);
    // Directly after `from` or `from index`, offer the names of collections or indexes.
    const [, index, quote] = /\bfrom\s+(index\s+)?(['"]?)$/i.exec(before) ?? [];
    if (quote !== undefined) {
      const names = !index ? [...collections, "@all_docs"] : await indexes();
      const asTyped = (name: string) => {
        if (quote) return escaped(name, quote);
        return PLAIN_NAME.test(name) ? name : quoted(name);
      };
      const options = names.map((label) => ({ label, apply: asTyped(label) }));
      return { from: word.from, options: index || quote ? options : [...options, { label: "index", boost: -1 }] };
    }
    // Offer nothing within a string, a parameter or a number. An odd number of quotes means an open string.
    const isInString = (before.replace(/\\./g, "").match(/'/g)?.length ?? 0) % 2;
    if (isInString || before.endsWith("$") || /^\d/.test(word.text) || (!word.text && !context.explicit)) return null;
    const { value: checked } = await ask<Checked>(checkCall(database, context.state.doc.toString()));
    const { Name: name, IsIndex: isIndex, Alias: alias } = checked?.Source ?? {};
    const key = `${isIndex} ${name}`;
    if (name && !known.has(key)) known.set(key, fields(name, isIndex));
    const options = (await known.get(key)) ?? [];
    // After "alias." or "this.", offer only fields.
    const owner = [alias, "this"].find((prefix) => prefix && word.text.startsWith(`${prefix}.`));
    return owner
      ? { from: word.from + owner.length + 1, options, validFor: WITHIN_WORD }
      : { from: word.from, options: [...options, ...WORDS], validFor: WITHIN_WORD };
  };
}

// The buttons that copy a request as a curl command or as a Python program.
import { bodyOf, type Call, LITERAL_IDS, methodOf, urlOf } from "../server";
import { hasToken, isEmbedded } from "../session";
import { asCurl } from "../snippets/curl";
import { asPython } from "../snippets/python";
import type { CopiedRequest } from "../snippets/request";
import { Copy } from "./basics";

interface Props {
  /** A function is asked at the time of the click, and returns undefined if the request cannot be built. */
  call: Call | (() => Call | undefined);
  /** The file into which the response is written. */
  output?: string;
  /** Returns a program that does the same through `pynori.open`. Without it, the program sends the request itself. */
  program?: () => string | undefined;
}

export function CopyRequest({ call: given, output, program }: Props) {
  function written(write: (request: CopiedRequest) => string): string | undefined {
    const call = typeof given === "function" ? given() : given;
    if (!call) return undefined;
    const storesDocuments = call.body !== undefined && /\/(bulk_)?docs(\?|$)/.test(call.path);
    const headers = storesDocuments ? { ...LITERAL_IDS, ...call.headers } : call.headers;
    const request = { method: methodOf(call), url: urlOf(call.path), headers, body: bodyOf(call) };
    return write({ ...request, output, usesToken: hasToken() });
  }
  if (isEmbedded.value) return null; // its page serves only the browser that has its secret
  return (
    <span class="joined">
      <Copy label="Copy as curl" text={() => written(asCurl)} />
      <Copy label="Copy as Python" caption="Python" text={() => program?.() ?? written(asPython)} />
    </span>
  );
}

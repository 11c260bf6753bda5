// What the writers of curl commands and of Python programs share.
//
// Their output is pasted into terminals, which act on control characters before any quoting applies, and which cut
// long lines. In some locales they also take bytes above 127 for keys. So the output has only printable ASCII and line
// feeds, in short lines.

export interface CopiedRequest {
  method: string;
  url: string;
  headers?: Record<string, string>;
  /** A string is JSON, unless `headers` has a Content-Type. */
  body?: string | Blob | FormData;
  /** The file into which the response is written. */
  output?: string;
  /** The request is authenticated by the token in `TOKEN_VARIABLE`, not by a certificate. */
  usesToken?: boolean;
}

// The files for a secured server are named by the variables that the command line and `pynori.open` read. Without
// those, they are the ones that `pynori certificate create certificates` writes.
export const CERTIFICATE = { variable: "PYNORI_CLIENT_CERTIFICATE", otherwise: "certificates/admin.pem" };
export const AUTHORITY = { variable: "PYNORI_CLIENT_AUTHORITY", otherwise: "certificates/authority.crt" };
export const TOKEN_VARIABLE = "PYNORI_CLIENT_TOKEN";

export const isSecured = (url: string) => url.startsWith("https:");

export const fileNameOf = (blob: Blob) => (blob instanceof File ? blob.name : "file");

/** Splits a text into pieces of at most `lengthMax` code points. A line feed ends its piece. */
export const piecesOf = (text: string, lengthMax: number): string[] =>
  text.match(new RegExp(`[^\\n]{1,${lengthMax}}\\n?|\\n`, "gu")) ?? [""];

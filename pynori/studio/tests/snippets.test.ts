// Tests that copied commands and programs send the bytes of the request, and are safe to paste into a terminal.
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { test } from "node:test";
import { promisify } from "node:util";
import { asCurl, shellWord } from "../src/snippets/curl";
import { asPython } from "../src/snippets/python";
import type { CopiedRequest } from "../src/snippets/request";

const CONTROLS = String.fromCharCode(...Array.from({ length: 31 }, (_, code) => code + 1), 0x7f, 0x85, 0x2028);
const AWKWARD = [
  "",
  "O'Brien",
  'say "hi"',
  "back\\slash\\",
  "\\n \\c \\0101 %s",
  "a\n\nb\n",
  "first\n^first^x",
  "é\n\n",
  "$HOME `id` ; * !!",
  "größe 日本 😀",
  "'\u007f; touch MARK; #",
  CONTROLS,
  "'".repeat(3_000),
  "😀".repeat(3_000),
];
const WRITERS = [
  ["sh", asCurl],
  ["bash", asCurl],
  ["python3", asPython],
] as const;

function assertSafeToPaste(text: string) {
  assert.doesNotMatch(text, /[^\n -~]|^\^/m);
  assert.ok(text.split("\n").every((line) => line.length < 1_024));
}

/** Runs what each writer makes of a request, in a folder with `files`, and returns what a server has received. */
async function received(request: Omit<CopiedRequest, "url">, files: File[] = []): Promise<Response[]> {
  const requests: Response[] = [];
  const server = createServer(async (incoming, outgoing) => {
    const headers = { "Content-Type": incoming.headers["content-type"] ?? "" };
    requests.push(new Response(new Uint8Array(await buffer(incoming)), { headers }));
    outgoing.end();
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  const cwd = mkdtempSync(join(tmpdir(), "snippets-"));
  try {
    for (const file of files) writeFileSync(join(cwd, file.name), await file.text());
    for (const [program, write] of WRITERS) {
      const script = write({ ...request, url: `http://127.0.0.1:${(server.address() as AddressInfo).port}/docs` });
      assertSafeToPaste(script);
      writeFileSync(join(cwd, "script"), script);
      await promisify(execFile)(program, ["script"], { cwd, env: { ...process.env, no_proxy: "*" } });
    }
  } finally {
    server.close();
    rmSync(cwd, { recursive: true });
  }
  assert.equal(requests.length, WRITERS.length);
  return requests;
}

test("a shell reads a quoted word as the original text", () => {
  const words = AWKWARD.map(shellWord).join(" \\\n");
  assertSafeToPaste(words);
  const output = execFileSync("sh", { input: `printf '%s\\0' ${words}`, encoding: "utf8" });
  assert.deepEqual(output.split("\0").slice(0, -1), AWKWARD);
});

test("JSON arrives with the same values, also if it is too large for an argument", async () => {
  for (const value of [AWKWARD.slice(0, -2), [...AWKWARD, "x".repeat(300_000)]]) {
    const body = JSON.stringify(value, null, "\t");
    for (const request of await received({ method: "PUT", body })) assert.deepEqual(await request.json(), value);
  }
});

test("a body that is not JSON arrives byte for byte", async () => {
  for (const body of [`\0${AWKWARD.join("")}`, '{"name":\t"é"}', "@script"]) {
    const requests = await received({ method: "PUT", body, headers: { "Content-Type": "text/plain" } });
    for (const request of requests) assert.equal(await request.text(), body);
  }
});

test("a file is found whatever its name has", async () => {
  const file = new File(["content"], 'a;b, "c" \u007fé.csv');
  for (const request of await received({ method: "PUT", body: file }, [file]))
    assert.equal(await request.text(), "content");
  const form = new FormData();
  form.append("options", "@é");
  form.append("file", file);
  for (const request of await received({ method: "POST", body: form }, [file])) {
    const sent = await request.formData();
    assert.equal(sent.get("options"), "@é");
    assert.equal(await (sent.get("file") as File).text(), "content");
  }
});

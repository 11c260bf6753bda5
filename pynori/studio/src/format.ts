// Numbers for readers, and names for RQL and the shell.

export const count = (number: number) => number.toLocaleString("en");

export const counted = (number: number, noun: string) => `${count(number)} ${noun}${number === 1 ? "" : "s"}`;

export function size(bytes: number): string {
  const units = ["B", "KB", "MB", "GB", "TB"];
  let unit = 0;
  for (; bytes >= 1024 && unit < units.length - 1; unit++) bytes /= 1024;
  return `${bytes.toLocaleString("en", { maximumFractionDigits: unit && bytes < 10 ? 1 : 0 })} ${units[unit]}`;
}

export const shellWord = (text: string) => `'${text.replaceAll("'", "'\\''")}'`;

export const quoted = (name: string) => `'${name.replace(/['\\]/g, "\\$&")}'`;

export const queryOf = (collection?: string) => `from ${collection ? quoted(collection) : "@all_docs"}`;

/** A field as RQL takes it. */
export const fieldName = (path: string) => (/^[\p{L}_][\p{L}\w.[\]()]*$/u.test(path) ? path : quoted(path));

export function duration(ms: number): string {
  const [unit, length] = (
    [
      ["d", 864e5],
      ["h", 36e5],
      ["min", 6e4],
      ["s", 1e3],
    ] as const
  ).find(([, each]) => ms >= each) ?? ["ms", 1];
  return `${(ms / length).toLocaleString("en", { maximumFractionDigits: ms / length < 10 ? 1 : 0 })} ${unit}`;
}

/** The server leaves out the Z of some timestamps in UTC. */
export const dateOf = (utc: string) => new Date(/(Z|[+-]\d\d:\d\d)$/.test(utc) ? utc : `${utc}Z`);

/** Milliseconds since 1970 as an input of local time takes them. */
export const localOf = (ms: number) =>
  Number.isNaN(ms) ? "" : new Date(ms - new Date(ms).getTimezoneOffset() * 60_000).toISOString().slice(0, 19);

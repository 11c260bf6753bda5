// Resolves the links and the anchors of the manual as a git browser does.

const ROOT = "file:///docs/";

/** Returns the file and the section that a link in `page` leads to, or undefined if that is outside of the manual. */
export function resolveLink(page: string, target: string): { file: string; section: string } | undefined {
  const { href } = new URL(target, ROOT + page);
  if (!href.startsWith(ROOT)) return undefined;
  const [file, section = ""] = href.slice(ROOT.length).split("#").map(decodeURIComponent);
  return { file, section };
}

export const anchorOf = (heading: string) =>
  heading
    .toLowerCase()
    .replace(/[^\p{L}\p{N}_ -]/gu, "")
    .replaceAll(" ", "-");

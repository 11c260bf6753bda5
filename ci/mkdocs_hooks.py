"""MkDocs hooks that make the manual's links work in the site as they do in a git browser.

The manual links to files outside docs/, such as the changelog, the format descriptions and the examples. MkDocs only
knows the files inside docs/. These hooks add each linked file to the site below `repository/` and rewrite the links, so
that no file needs a second copy. A file that is not Markdown becomes a page that shows its text.
"""

from __future__ import annotations

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).resolve().parent.parent
DOCS = ROOT / "docs"
INCLUDED_FOLDER = "repository/"
IMAGE_SUFFIXES = (".png", ".svg")
RELATIVE_LINK = re.compile(r"\[(?P<label>[^\[\]]*)\]\((?!\w+:)(?P<target>[^)#\s]+)(?P<anchor>#[^)\s]+)?\)")


def on_config(config: MkDocsConfig) -> None:
    """Give headings the anchors that they have in a git browser."""
    config.mdx_configs.setdefault("toc", {})["slugify"] = heading_anchor


def on_files(files: Files, config: MkDocsConfig) -> None:
    """Add the files outside docs/ that the pages link to, and the files that those link to in turn."""
    unvisited = [DOCS / page.src_uri for page in files.documentation_pages()]
    while unvisited:
        for path in linked_files(unvisited.pop()):
            uri = site_uri(path)
            if files.get_file_from_path(uri) is not None:
                continue
            if path.suffix == ".md":
                unvisited.append(path)
            files.append(File.generated(config, uri, content=site_content(path)))


def on_page_markdown(markdown: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Rewrite the links of a page, which are relative to its place in the repository, for its place in the site."""
    page_uri = page.file.src_uri
    source = ROOT / page_uri.removeprefix(INCLUDED_FOLDER) if page_uri.startswith(INCLUDED_FOLDER) else DOCS / page_uri

    def rewrite(link: re.Match[str]) -> str:
        path = (source.parent / link["target"]).resolve()
        if path.is_dir():
            return link["label"]  # the site has no pages for folders
        if not path.is_file():
            return link[0]  # MkDocs reports it
        target = posixpath.relpath(site_uri(path), posixpath.dirname(page_uri) or ".")
        return f"[{link['label']}]({target}{link['anchor'] or ''})"

    return RELATIVE_LINK.sub(rewrite, markdown)


def on_page_content(html: str, page: Page, config: MkDocsConfig, files: Files) -> str:
    """Remove the backslash that keeps a `|` within code from ending a table cell, as a git browser does."""
    return re.sub(r"<td.*?</td>", lambda cell: cell[0].replace("\\|", "|"), html)


def heading_anchor(heading: str, separator: str) -> str:
    """Return the heading in lower case and without punctuation, with the separator in place of each space."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", separator)


def linked_files(page: Path) -> list[Path]:
    """Return the existing files that a Markdown file links to."""
    links = RELATIVE_LINK.finditer(page.read_text(encoding="utf-8"))
    paths = [(page.parent / link["target"]).resolve() for link in links]
    return [path for path in paths if path.is_file()]


def site_uri(path: Path) -> str:
    """Return the name under which MkDocs knows a file of the repository."""
    if path.is_relative_to(DOCS):
        return path.relative_to(DOCS).as_posix()
    uri = INCLUDED_FOLDER + path.relative_to(ROOT).as_posix()
    return uri if path.suffix in (".md", *IMAGE_SUFFIXES) else f"{uri}.md"


def site_content(path: Path) -> str | bytes:
    """Return Markdown and images unchanged, and any other file as a page with one block of code."""
    if path.suffix in IMAGE_SUFFIXES:
        return path.read_bytes()
    text = path.read_text(encoding="utf-8")
    if path.suffix == ".md":
        return text
    language = path.suffix.removeprefix(".") or "text"
    return f"# {path.relative_to(ROOT)}\n\n`````{language}\n{text}\n`````\n"

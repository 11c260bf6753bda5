"""The built files of the Studio, the manual, and the header fields with which they are served."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

from pynori.runtime.files import filesystem

_PACKAGE: Final = Path(__file__).parents[2]
START: Final = "/studio/index.html"
CONTENT_TYPES: Final = {
    "css": b"text/css; charset=utf-8",
    "html": b"text/html; charset=utf-8",
    "js": b"text/javascript; charset=utf-8",
    "md": b"text/plain; charset=utf-8",
    "png": b"image/png",
    "svg": b"image/svg+xml",
    "txt": b"text/plain; charset=utf-8",
}
# These header fields let a page load files only from this server, forbid it to turn strings into markup or script, and
# keep other sites from embedding it in a frame.
PAGE_FIELDS: Final = {
    "Content-Security-Policy": (
        "default-src 'none'; connect-src 'self'; img-src 'self' data:; media-src 'self'; script-src 'self'; "
        "style-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        "require-trusted-types-for 'script'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Cache-Control": "no-cache",
}


class PageFile(NamedTuple):
    etag: str
    content_type: bytes
    body: bytes


def find_file(name: str, manual_path: str) -> PageFile | None:
    """Return the file for `/studio/NAME`, which for the name `manual` is the one at `manual_path` in the manual.

    Requests are served only from two dictionaries, so they reach no other file.
    """
    return manual_files().get(manual_path) if name == "manual" else page_files().get(name)


@cache
def page_files() -> dict[str, PageFile]:
    """Return the Studio's files by name."""
    return dict(_read_files(_PACKAGE / "studio" / "dist"))


@cache
def manual_files() -> dict[str, PageFile]:
    """Return the manual's files by path. setup.py copies them into the package, and a checkout has them in docs/."""
    is_checkout = filesystem.is_dir(_PACKAGE / "studio" / "src")
    return dict(_read_files(_PACKAGE.parent / "docs" if is_checkout else _PACKAGE / "manual"))


def _read_files(folder: Path) -> Iterator[tuple[str, PageFile]]:
    for path in filesystem.glob(folder, "**/*.*"):
        content_type = CONTENT_TYPES.get(path.suffix.removeprefix("."))
        if content_type is not None:
            body = path.read_bytes()
            etag = hashlib.sha256(body).hexdigest()[:16]
            yield path.relative_to(folder).as_posix(), PageFile(etag, content_type, body)

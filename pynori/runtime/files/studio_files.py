"""The built files of the Studio, and the header fields with which they are served."""

from __future__ import annotations

import hashlib
from functools import cache
from importlib import resources
from typing import Final, NamedTuple

START: Final = "/studio/index.html"
CONTENT_TYPES: Final = {
    "css": b"text/css; charset=utf-8",
    "html": b"text/html; charset=utf-8",
    "js": b"text/javascript; charset=utf-8",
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


@cache
def page_files() -> dict[str, PageFile]:
    """Return the Studio's files by name. Requests are served only from this dictionary, so they reach no other file."""
    found = {}
    for each in resources.files("pynori").joinpath("studio", "dist").iterdir():
        content_type = CONTENT_TYPES.get(each.name.rpartition(".")[2])
        if content_type is not None:
            body = each.read_bytes()
            found[each.name] = PageFile(hashlib.sha256(body).hexdigest()[:16], content_type, body)
    return found

"""Conditional writes with `If-Match: *`, `If-None-Match` or lists of etags (RFC 9110, 13.1).

The database's writer can only compare a document with one expected change vector. So the condition is first checked
against the stored version, and the write then expects exactly that version. If another write comes between the two
steps, the condition is checked again.
"""

from __future__ import annotations

from collections.abc import Callable

from pynori.errors import ConcurrencyError, PreconditionFailed
from pynori.http.core.request import ANY_ETAG, Handler, Request
from pynori.http.core.response import Answer, settle
from pynori.limits import UPDATE_TRIES_MAX

IF_MATCH, IF_NONE_MATCH = b"if-match", b"if-none-match"


def needs_version(request: Request) -> bool:
    """Return whether a write's conditions cannot be expressed as one expected change vector."""
    if IF_MATCH not in request.fields:
        return IF_NONE_MATCH in request.fields
    expected = request.etags(IF_MATCH)
    return len(expected) > 1 or ANY_ETAG in expected or IF_NONE_MATCH in request.fields


def expected_version(request: Request, stored: str) -> str:
    """Return `stored` if it meets the request's conditions, or raise PreconditionFailed.

    `stored` is the current change vector, or "" if nothing is stored.
    """
    for name, must_match in ((IF_MATCH, True), (IF_NONE_MATCH, False)):
        etags = request.etags(name)
        matches = stored in etags or bool(stored and ANY_ETAG in etags)
        if etags and matches != must_match:
            actual = f"the stored version is {stored}" if stored else "no version is stored"
            raise PreconditionFailed(f"the condition '{name.decode().title()}' does not hold: {actual}")
    return stored


async def with_version(request: Request, handler: Handler, stored: Callable[[], str]) -> Answer:
    """Check the request's conditions, and call the handler with the stored change vector as its `If-Match`.

    `stored` reads the current change vector. Both steps are repeated if a concurrent write has changed it.
    """
    fields = request.fields
    tries = 0
    plain = {name: value for name, value in fields.items() if name != IF_NONE_MATCH}
    while True:
        version = expected_version(request, stored())
        request.fields = plain | {IF_MATCH: version.encode("ascii")}
        try:
            return await settle(handler(request))
        except ConcurrencyError:
            tries += 1
            if tries >= UPDATE_TRIES_MAX or stored() == version:
                raise
        finally:
            request.fields = fields

"""Formats errors and sizes as the JSON that RavenDB's clients expect."""

from __future__ import annotations

import logging
from functools import lru_cache
from typing import Any

from pynori_core.base import EngineError

from pynori.config.page import explained
from pynori.errors import CODE_FIELD, InternalError, PynoriError, from_engine
from pynori.http.core.response import Response, encode_json, field
from pynori.runtime.reporting.log import mask_tokens

HUMANE_SIZES_CACHED = 1_024  # Statistics show four sizes for each collection, and few of them change.

log = logging.getLogger("pynori.http")


def error_body(error: PynoriError, url: str) -> dict[str, Any]:
    """The body of an error answer. `Error` begins with the type's name and contains the message: clients show it."""
    name = error.wire_name
    return {
        "Url": url,
        "Type": name,
        "Message": error.message,
        "Error": f"{name}: {error.message}",
        **error.body_fields(),
    }


def as_pynori_error(error: BaseException, url: str) -> PynoriError:
    """The failure of a handler as an error that clients know. An unexpected one is logged as a defect.

    An error that names a limit gets the advice that docs/settings.md gives for that limit.
    """
    if isinstance(error, EngineError):
        error = from_engine(error)
    if isinstance(error, PynoriError):
        if (message := explained(error.message)) != error.message:
            error.args = (message,)
        return error
    log.error("unexpected failure at %s", mask_tokens(url), exc_info=error)
    return InternalError(f"the server failed unexpectedly: {type(error).__name__}: {error}")


def error_response(error: BaseException, url: str, close: bool = False) -> Response:
    known = as_pynori_error(error, url)
    fields = b"".join(field(name, value) for name, value in {**known.headers(), CODE_FIELD: known.code}.items())
    return Response(known.status, encode_json(error_body(known, url)), fields, close=close)


def size_shape(size_bytes: int) -> dict[str, Any]:
    return {"SizeInBytes": size_bytes, "HumaneSize": humane_size(size_bytes)}


@lru_cache(HUMANE_SIZES_CACHED)
def humane_size(size_bytes: int) -> str:
    """A size as RavenDB's clients and Studio show it, such as `64 KBytes` or `1.5 MBytes`."""
    if size_bytes < 1024:
        return f"{size_bytes} Bytes"
    size = float(size_bytes)
    for unit in ("KBytes", "MBytes", "GBytes", "TBytes"):
        size /= 1024
        if size < 1024 or unit == "TBytes":
            break
    return f"{size:.2f}".rstrip("0").rstrip(".") + f" {unit}"

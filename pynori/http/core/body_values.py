"""Bounds the Python objects that a body becomes.

Three bytes of JSON make a dictionary of 64, so the size of a body says too little. Its values are counted before any is
made. A thread reads a long body, and lets the event loop in meanwhile.
"""

from __future__ import annotations

from typing import Any

from pynori_core.base import EngineError, JsonError
from pynori_core.encoding import Value, count_values, parse_json

from pynori.errors import InvalidArgument, LimitExceeded, from_engine
from pynori.limits import BODY_VALUES_MAX

# Properties that the structs of commands keep as text: documents, arguments of scripts, entries of time series.
KEPT_AS_TEXT = (b"Document", b"CreateIfMissing", b"Values", b"Appends")


def counted(body: bytes, opaque: tuple[bytes, ...] = ()) -> int:
    """The number of its values; that of a property in `opaque` is one. Raises: LimitExceeded."""
    count = count_values(body, opaque)
    if count > BODY_VALUES_MAX:
        raise LimitExceeded(f"the request body has {count} values, more than BODY_VALUES_MAX ({BODY_VALUES_MAX})")
    return count


def check_values(body: bytes, opaque: tuple[bytes, ...] = ()) -> None:
    """Raises: LimitExceeded, as `counted`. Most bodies are too short for that."""
    if len(body) > 2 * BODY_VALUES_MAX:
        counted(body, opaque)


def values_of(body: bytes) -> Any:
    """A long body as JSON values, for a thread. Raises: InvalidArgument, LimitExceeded."""
    try:
        root = parse_json(body)
    except JsonError as error:
        raise InvalidArgument(f"the request body is not valid JSON: {error}") from None
    except EngineError as error:
        raise from_engine(error) from error
    return root.to_python(floats=True) if isinstance(root, Value) else root

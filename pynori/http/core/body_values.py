"""Limits the number of Python objects that a JSON request body is parsed into.

Three bytes of JSON can become a dictionary of 64 bytes, so a limit on the size of a body does not bound its memory. The
values are therefore counted before any of them is built. A long body is parsed in a thread by `values_of`, which lets
the event loop run meanwhile.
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
    """Return the number of JSON values in a body, or raise LimitExceeded if there are too many.

    The value of a property that is named in `opaque` counts as one, whatever it contains.
    """
    count = count_values(body, opaque)
    if count > BODY_VALUES_MAX:
        raise LimitExceeded(f"the request body has {count} values, more than BODY_VALUES_MAX ({BODY_VALUES_MAX})")
    return count


def check_values(body: bytes, opaque: tuple[bytes, ...] = ()) -> None:
    """Raise LimitExceeded if a body has too many values. A body that is too short for that is not scanned."""
    if len(body) > 2 * BODY_VALUES_MAX:
        counted(body, opaque)


def values_of(body: bytes) -> Any:
    """Parse a long body into Python values. Call it in a thread. Raises: InvalidArgument, LimitExceeded."""
    try:
        root = parse_json(body)
    except JsonError as error:
        raise InvalidArgument(f"the request body is not valid JSON: {error}") from None
    except EngineError as error:
        raise from_engine(error) from error
    return root.to_python(floats=True) if isinstance(root, Value) else root

"""Refuses the requests of a client of Pynori that has another protocol number (`pynori/protocol/fields.py`)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from pynori.documents.wire import LITERAL_IDS_FIELD
from pynori.protocol.fields import HELLO, HELLO_FIELD, HELLO_KEY, require_same_hello
from pynori.protocol.hello import require_same_protocol
from pynori.runtime.net.http_connection import END_MARK_FIELD

HELLO_NAME: Final = HELLO_KEY.encode()
OWN_HELLO: Final = HELLO.encode()
HELLO_LINE: Final = f"{HELLO_FIELD}: {HELLO}\r\n".encode()  # of each response
END_MARK_NAME: Final = END_MARK_FIELD.lower().encode()
_LITERAL_IDS_NAME: Final = LITERAL_IDS_FIELD.lower().encode()


def check_client(method: str, path: str, fields: Mapping[bytes, bytes]) -> None:
    """Raise ProtocolMismatch if a request is from a client of Pynori with another number, or with none."""
    if HELLO_NAME in fields:
        require_same_hello(fields[HELLO_NAME].decode("latin-1"), peer="the client", this="the server")
    elif _is_of_own_client(method, path, fields):
        require_same_protocol(None, None, peer="the client", this="the server")


def _is_of_own_client(method: str, path: str, fields: Mapping[bytes, bytes]) -> bool:
    """Return whether a request without a number has the header fields that only Pynori's clients combine.

    Any program may ask for an end mark, but browsers, curl and nearly all libraries also send `User-Agent`.
    """
    if END_MARK_NAME not in fields or b"user-agent" in fields or fields.get(b"accept-encoding") != b"identity":
        return False
    if _LITERAL_IDS_NAME in fields or b"topology-etag" in fields or path == "/topology":
        return True
    return method not in ("GET", "HEAD") and fields.get(b"content-length") in (None, b"0")

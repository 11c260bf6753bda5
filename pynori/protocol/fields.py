"""How the protocol number travels in the header fields of HTTP and the metadata of gRPC.

A client's connection may lead to another server at any time, after a restart or through a proxy. So each request of
Pynori's clients is its own hello: it has the number in `HELLO_FIELD`, and a server with another number refuses it.
Other programs send no such field, and are served.

The client also appends the number to the id of the cluster for which the request is meant. A server that compares no
numbers takes that for the id of another cluster, and so refuses the request too.
"""

from __future__ import annotations

from typing import Final

from pynori.protocol.hello import PROTOCOL, RELEASE, require_same_protocol

HELLO_FIELD: Final = "Pynori-Protocol"
HELLO_KEY: Final = HELLO_FIELD.lower()
HELLO: Final = f"{PROTOCOL} {RELEASE}"  # the value of the field
CLUSTER_SUFFIX: Final = f"/{PROTOCOL}"
_DIGITS_MAX: Final = 9


def require_same_hello(hello: str, *, peer: str, this: str) -> None:
    """Raise ProtocolMismatch unless a value of `HELLO_FIELD` has our number."""
    number, _, release = hello.partition(" ")
    is_number = number.isdecimal() and len(number) <= _DIGITS_MAX
    require_same_protocol(int(number) if is_number else number, release, peer=peer, this=this)


def cluster_id_in(value: bytes) -> bytes:
    """Return the id in the value of the field that names a cluster."""
    return value.partition(b"/")[0]

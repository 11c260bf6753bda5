"""Compares the protocol number of a server with that of this client (`pynori/protocol/fields.py`).

A server tells its number in a header field of each response. Without that field, the response is RavenDB's, or that of
a release of Pynori without a number, or a proxy has removed the field. The server's `BUILD_PATH` tells these apart.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from pynori.protocol.fields import HELLO_KEY, require_same_hello
from pynori.protocol.hello import require_same_protocol

BUILD_PATH: Final = "/build/version"


class _Build(msgspec.Struct, rename="pascal"):
    pynori_version: str = ""
    pynori_protocol: int | None = None


def check_response(url: str, fields: Mapping[str, str]) -> bool:
    """Raise ProtocolMismatch if a response names another number. Return whether it names one."""
    if HELLO_KEY not in fields:
        return False
    require_same_hello(fields[HELLO_KEY], peer=f"the server at {url}", this="this client")
    return True


def is_of_server(fields: Mapping[str, str]) -> bool:
    """Return whether a response was made by Pynori or RavenDB, and not by a proxy."""
    return "raven-server-version" in fields


def check_build(url: str, body: bytes) -> None:
    """Raise ProtocolMismatch if the response to `BUILD_PATH` is that of Pynori with another number, or with none."""
    try:
        build = msgspec.json.decode(body, type=_Build)
    except msgspec.DecodeError, UnicodeDecodeError:
        return
    if build.pynori_version:
        peer = f"the server at {url}"
        require_same_protocol(build.pynori_protocol, build.pynori_version, peer=peer, this="this client")

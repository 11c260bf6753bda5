"""Keys and values in JSON, for the HTTP forms and the command line: a string if they are UTF-8, or else base64."""

from __future__ import annotations

from base64 import b64encode
from typing import Any, Protocol


class Versioned(Protocol):
    @property
    def term(self) -> int: ...
    @property
    def index(self) -> int: ...


def text_form(name: str, data: bytes) -> dict[str, Any]:
    """`{name: string}`, or `{name_base64: string}`."""
    try:
        return {name: data.decode("utf-8")}
    except UnicodeDecodeError:
        return {f"{name}_base64": b64encode(data).decode("ascii")}


def version_form(version: Versioned) -> dict[str, int]:
    return {"term": version.term, "index": version.index}


def entry_form(key: bytes, value: bytes, version: Versioned, ttl_ms: int = 0) -> dict[str, Any]:
    form = {**text_form("key", key), **text_form("value", value), "version": version_form(version)}
    return {**form, "ttl_ms": ttl_ms} if ttl_ms else form

"""Runs an RQL query through an `HttpClient`, and returns its results as dictionaries."""

from __future__ import annotations

from typing import Any

import msgspec

from pynori.client.http import HttpClient, database_path


class QueryAnswer(msgspec.Struct, rename="pascal"):
    """Those fields of a server's response to a query that callers use."""

    results: list[dict[str, Any]]
    total_results: int
    is_stale: bool
    index_name: str = ""
    includes: dict[str, Any] = {}


_encode = msgspec.json.Encoder().encode
_decode = msgspec.json.Decoder(QueryAnswer).decode


def query(
    client: HttpClient, database: str, text: str, parameters: dict[str, Any] | None = None, *, wait: bool = False
) -> QueryAnswer:
    """Run a query. With `wait`, the server first lets the index catch up. Raises the errors of `HttpClient.request`."""
    body = _encode({"Query": text, "QueryParameters": parameters or {}, "WaitForNonStaleResults": wait})
    return _decode(client.request("POST", database_path(database, "/queries"), body))

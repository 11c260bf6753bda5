"""Bulk inserts, which the server confirms as a whole, and ranges of ids for documents that have none."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

import msgspec

from pynori.client.http import HttpClient, RequestFailed, database_path

Document = tuple[str, bytes]  # id, JSON text of one object
IdRange = tuple[int, int, str]  # first and last number, and the tag of the node that has given them


def bulk_insert(client: HttpClient, database: str, documents: Iterable[Document]) -> None:
    """Store documents in order. After an error, some of the first ones may be stored.

    Raises: RequestFailed with the server's reason, ServerNotReachable.
    """
    encode = msgspec.json.encode
    commands = [b'{"Id":%b,"Type":"PUT","Document":%b}' % (encode(id), body) for id, body in documents]
    operation_id = client.get_json(database_path(database, "/operations/next-operation-id"))["Id"]
    path = database_path(database, "/bulk_insert", {"id": operation_id})
    try:
        client.request("POST", path, b"[" + b",".join(commands) + b"]")
    except RequestFailed as error:
        raise _reason(client, database, operation_id, error) from error


def _reason(client: HttpClient, database: str, operation_id: int, error: RequestFailed) -> RequestFailed:
    """The error of the operation, which says more than the answer of an aborted request."""
    try:
        state = client.get_json(database_path(database, "/operations/state", {"id": operation_id}))
    except RequestFailed:
        return error
    result = state.get("Result") if isinstance(state, dict) and state.get("Status") == "Faulted" else None
    if not isinstance(result, dict) or not result.get("Message"):
        return error
    return RequestFailed(error.status, str(result.get("Type") or error.wire_name), str(result["Message"]))


class JsonGetter(Protocol):
    def get_json(self, path: str) -> Any: ...


class IdRanges:
    """New ids of one collection, such as `people/1-A`. The server gives each range of numbers to one client only."""

    def __init__(self, client: JsonGetter, database: str, prefix: str, ranges: Iterable[IdRange] = ()) -> None:
        self._client = client
        self._database = database
        self._prefix = prefix  # "people/"
        self._last_size = 0
        self._last_range_at = ""
        self.ranges: list[IdRange] = list(ranges)  # unused numbers, in the order of their use
        self.taken: list[IdRange] = []  # new ranges from the server; the caller notes and clears them

    def next(self) -> str:
        """The next id. Without an unused number, this asks the server for a range."""
        return self.take(1)[0]

    def take(self, count: int) -> list[str]:
        """So many next ids."""
        ids: list[str] = []
        while len(ids) < count:
            if not self.ranges:
                self.ranges.append(self._ask())
                self.taken.append(self.ranges[-1])
            first, last, tag = self.ranges.pop(0)
            end = min(first + count - len(ids), last + 1)
            ids += [f"{self._prefix}{number}-{tag}" for number in range(first, end)]
            if end <= last:
                self.ranges.insert(0, (end, last, tag))
        return ids

    def _ask(self) -> IdRange:
        query = {
            "tag": self._prefix.removesuffix("/"),
            "lastBatchSize": self._last_size,
            "lastRangeAt": self._last_range_at,
            "identityPartsSeparator": "/",
            "lastMax": 0,
        }
        answer = self._client.get_json(database_path(self._database, "/hilo/next", query))
        # Who tells the server of the last range, and asks again soon, gets a range of twice the size.
        self._last_size = answer["LastSize"]
        self._last_range_at = answer["LastRangeAt"]
        return (answer["Low"], answer["High"], answer["ServerTag"])

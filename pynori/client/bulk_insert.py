"""Stores many documents with one bulk insert request, and generates ids for documents that have none.

The server confirms a bulk insert only as a whole. Ids come from RavenDB's HiLo scheme: the server reserves a range of
numbers for one client, which then makes ids from it without further requests (`IdRanges`).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, Protocol

import msgspec

from pynori.client.http import HttpClient, RequestFailed, database_path

# The id and the JSON of a document, and perhaps the change vector that it must have: "" if it must not exist.
Document = tuple[str, bytes] | tuple[str, bytes, str | None]
IdRange = tuple[int, int, str]  # first and last number, and the tag of the node that has given them


def bulk_insert(client: HttpClient, database: str, documents: Iterable[Document]) -> None:
    """Store documents in order. After an error, some of the first ones may be stored.

    Raises: RequestFailed with the server's reason, ServerNotReachable.
    """
    encode = msgspec.json.encode
    commands = [
        b'{"Id":%b,"Type":"PUT","ChangeVector":%b,"Document":%b}' % (encode(id), encode(*expected or [None]), body)
        for id, body, *expected in documents
    ]
    operation_id = client.get_json(database_path(database, "/operations/next-operation-id"))["Id"]
    path = database_path(database, "/bulk_insert", {"id": operation_id})
    try:
        client.request("POST", path, b"[" + b",".join(commands) + b"]")
    except RequestFailed as error:
        raise _reason(client, database, operation_id, error) from error


def _reason(client: HttpClient, database: str, operation_id: int, error: RequestFailed) -> RequestFailed:
    """Return the error that the server has recorded for a failed bulk insert, or else `error`.

    The recorded one says more than the response to the aborted request.
    """
    try:
        state = client.get_json(database_path(database, "/operations/state", {"id": operation_id}))
    except RequestFailed:
        return error
    result = state.get("Result") if isinstance(state, dict) and state.get("Status") == "Faulted" else None
    if not isinstance(result, dict) or not result.get("Message"):
        return error
    return RequestFailed(error.status, str(result.get("Type") or error.wire_name), str(result["Message"]))


def ids_in(prefix: str, numbers: range, tag: str) -> list[str]:
    """Return the ids for some numbers of a range."""
    suffix = f"-{tag}" if tag else ""
    return [f"{prefix}{number}{suffix}" for number in numbers]


class JsonGetter(Protocol):
    def get_json(self, path: str) -> Any: ...


class IdRanges:
    """New ids of one collection, such as `people/1-A`. The server gives each range of numbers to one client only.

    Without `is_tagged`, the ids end with their number, and the tag of each range is "".
    """

    def __init__(
        self, client: JsonGetter, database: str, prefix: str, ranges: Iterable[IdRange] = (), is_tagged: bool = True
    ) -> None:
        self._is_tagged = is_tagged
        self._client = client
        self._database = database
        self._prefix = prefix  # "people/"
        self._last_size = 0
        self._last_range_at = ""
        self.ranges: list[IdRange] = list(ranges)  # unused numbers, in the order of their use
        # The ranges that were fetched from the server. The caller may record and clear them.
        self.taken: list[IdRange] = []

    def next(self) -> str:
        """Return the next id. If no unused number is left, ask the server for a new range."""
        return self.take(1)[0]

    def take(self, count: int) -> list[str]:
        """Return the next `count` ids, asking the server for as many ranges as that needs."""
        ids: list[str] = []
        while len(ids) < count:
            if not self.ranges:
                self.ranges.append(self._ask())
                self.taken.append(self.ranges[-1])
            first, last, tag = self.ranges.pop(0)
            end = min(first + count - len(ids), last + 1)
            ids += ids_in(self._prefix, range(first, end), tag)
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
            "untagged": None if self._is_tagged else "true",
        }
        answer = self._client.get_json(database_path(self._database, "/hilo/next", query))
        # The next request sends these two values back. If it comes soon, the server doubles the size of the range.
        self._last_size = answer["LastSize"]
        self._last_range_at = answer["LastRangeAt"]
        return (answer["Low"], answer["High"], answer["ServerTag"])

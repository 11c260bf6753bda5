"""The routes that read, list, put and delete the compare-exchange values of a database.

These values are stored in the cluster's state. Each has an *index* as its version, and a write succeeds only if it
names the current one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from functools import partial
from typing import Any

import msgspec

from pynori.cluster.model.compare_exchange import GUARD_PREFIX, ExchangeOutcome, StoredValue, read_cells
from pynori.cluster.model.records import values_id
from pynori.cluster.state import ClusterState
from pynori.documents.database import Database
from pynori.errors import CompareExchangeKeyTooBig, DocumentConflict, InvalidArgument, WrongShard
from pynori.http.core.request import Request
from pynori.http.core.response import Reply, Response, StreamResponse, encode_json, json_response
from pynori.http.core.stream import at_once
from pynori.queries.json_text import METADATA, cut, fields_of
from pynori.server.base.bodies import value_of

COMPARE_EXCHANGE_PAGE_SIZE = 2**31 - 1  # of a list when none is asked for
LISTED_VALUES_STEP = 512  # read and written at once


class ShownValue(msgspec.Struct, rename="pascal", gc=False):
    """One value of a list, as clients read it."""

    key: str
    index: int
    value: msgspec.Raw | None


def get(request: Request) -> Reply:
    """Return compare-exchange values by key, or those whose keys begin with `startsWith`.

    The answer holds every change that the cluster had agreed on when the request came.
    """
    request.open_database()
    return values(request) if request.server.state.driver.is_alone else agreed_values(request)


async def agreed_values(request: Request) -> Response | StreamResponse:
    await request.server.state.driver.read_barrier()
    return values(request)


def values(request: Request) -> Response | StreamResponse:
    """Respond with the requested values as this node has them now."""
    state, name = request.server.state, request.database_name
    database = request.open_database().database
    keys = request.texts("key")
    if keys:
        entries = [(key, state.compare_exchange.get(name, key)) for key in dict.fromkeys(keys)]
        if len(entries) == 1 and entries[0][1] is None:
            return Response(404)
        return json_response({"Results": [shape(database, key, stored) for key, stored in entries]})
    prefix = request.text("startswith") if "startswith" in request.query else ""
    start = request.number("start", 0)
    size = request.number("pagesize", COMPARE_EXCHANGE_PAGE_SIZE)
    return at_once(listed(database, partial(state.compare_exchange.rows, name, prefix), start, size))


def listed(database: Database, read: Callable[[int, int, str], list[bytes]], skip: int, size: int) -> Iterator[bytes]:
    """Yield the JSON of a list of values. They are read a few at a time, because there may be any number of them."""
    yield b'{"Results":['
    separator, after = b"", ""
    while size > 0:
        cells = read_cells(read(skip, min(size, LISTED_VALUES_STEP), after))
        if cells:
            shown = [ShownValue(cell.key, cell.index, shown_value(database, cell.key, cell.value)) for cell in cells]
            yield separator + encode_json(shown)[1:-1]
            separator = b","
        if len(cells) < LISTED_VALUES_STEP:
            break
        skip = 0
        size -= len(cells)
        after = cells[-1].key
    yield b"]}"


async def put(request: Request) -> Response:
    """Write a compare-exchange value if its index is still `index`; 0 means that there is none."""
    request.open_database().database.admission.check_size()
    text, expires = value_of(request.body)
    outcome = await request.server.state.compare_exchange.put(
        request.database_name, request.required("key"), request.number("index", 0), text, expires,
        request.raft_request_id(),
    )  # fmt: skip
    return json_response(outcome_shape(outcome))


async def delete(request: Request) -> Response:
    """Delete a compare-exchange value if its index is still `index`."""
    request.open_database()
    outcome = await request.server.state.compare_exchange.delete(
        request.database_name, request.required("key"), request.number("index", 0), request.raft_request_id()
    )
    return json_response(outcome_shape(outcome))


def finder(state: ClusterState, database_name: str) -> Callable[[str], dict[str, Any] | None]:
    """Return a function that reads one value of a database as clients see it, or None. Any thread may call it."""

    def find(key: str) -> dict[str, Any] | None:
        try:
            stored = state.compare_exchange.get(database_name, key)
        except CompareExchangeKeyTooBig:  # The key may be any string of a document.
            return None
        if stored is None:
            return None
        return {"Key": stored.key, "Index": stored.index, "Value": msgspec.json.decode(stored.value)}

    return find


def versioner(state: ClusterState, record: Mapping[str, Any]) -> Callable[[], int]:
    """Return a function whose result changes whenever the values of a database do."""
    group = values_id(record)
    return lambda: state.compare_exchange.unchanged_since(group)


def shown_value(database: Database, key: str, value: msgspec.Raw) -> msgspec.Raw:
    """Return a value for clients. An atomic guard is deleted with its document, so it shows when that expires."""
    if not key.startswith(GUARD_PREFIX):
        return value
    try:
        document = database.get(key.removeprefix(GUARD_PREFIX), metadata_only=True)
    except DocumentConflict, InvalidArgument, WrongShard:
        return value
    expires = None if document is None else cut(fields_of(document.json), (METADATA, "@expires"))
    if expires is None:
        return value
    return msgspec.Raw(encode_json({**fields_of(bytes(value)), METADATA: {"@expires": msgspec.Raw(expires)}}))


def shape(database: Database, key: str, stored: StoredValue | None) -> ShownValue:
    """One value of a list; what is not there has no value and index -1."""
    if stored is None:
        return ShownValue(key, -1, None)
    return ShownValue(stored.key, stored.index, shown_value(database, stored.key, msgspec.Raw(stored.value)))


def outcome_shape(outcome: ExchangeOutcome) -> dict[str, Any]:
    value = None if outcome.value is None else msgspec.Raw(outcome.value)
    return {"Index": outcome.index, "Value": value, "Successful": outcome.successful}

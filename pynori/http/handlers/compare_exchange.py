"""Compare-exchange values of a database: read, listed, put and deleted by index."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import msgspec

from pynori.cluster.model.compare_exchange import ExchangeOutcome, StoredValue, read_cells
from pynori.cluster.state import ClusterState
from pynori.errors import CompareExchangeKeyTooBig
from pynori.http.core.request import Request
from pynori.http.core.response import Reply, Response, StreamResponse, encode_json, json_response
from pynori.http.core.stream import at_once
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
    state, name = request.server.state, request.database_name
    keys = request.texts("key")
    if keys:
        found = [(key, state.compare_exchange.get(name, key)) for key in dict.fromkeys(keys)]
        if len(found) == 1 and found[0][1] is None:
            return Response(404)
        return json_response({"Results": [shape(key, stored) for key, stored in found]})
    prefix = request.text("startswith") if "startswith" in request.query else ""
    start = request.number("start", 0)
    size = request.number("pagesize", COMPARE_EXCHANGE_PAGE_SIZE)
    return at_once(listed(partial(state.compare_exchange.rows, name, prefix), start, size))


def listed(read: Callable[[int, int, str], list[bytes]], skip: int, size: int) -> Iterator[bytes]:
    """The body of a list, a bounded number of values at a time: there may be any number of them."""
    yield b'{"Results":['
    separator, after = b"", ""
    while size > 0:
        found = read_cells(read(skip, min(size, LISTED_VALUES_STEP), after))
        if found:
            shown = [ShownValue(cell.key, cell.index, cell.value) for cell in found]
            yield separator + encode_json(shown)[1:-1]
            separator = b","
        if len(found) < LISTED_VALUES_STEP:
            break
        skip, size, after = 0, size - len(found), found[-1].key
    yield b"]}"


async def put(request: Request) -> Response:
    """Write a compare-exchange value if its index is still `index`; 0 means that there is none."""
    request.open_database().database.check_size()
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
    """What reads one value of a database as clients see it; None when there is none. May be called in any thread."""

    def find(key: str) -> dict[str, Any] | None:
        try:
            stored = state.compare_exchange.get(database_name, key)
        except CompareExchangeKeyTooBig:  # The key may be any string of a document.
            return None
        if stored is None:
            return None
        return {"Key": stored.key, "Index": stored.index, "Value": msgspec.json.decode(stored.value)}

    return find


def shape(key: str, stored: StoredValue | None) -> ShownValue:
    """One value of a list; what is not there has no value and index -1."""
    if stored is None:
        return ShownValue(key, -1, None)
    return ShownValue(stored.key, stored.index, msgspec.Raw(stored.value))


def outcome_shape(outcome: ExchangeOutcome) -> dict[str, Any]:
    value = None if outcome.value is None else msgspec.Raw(outcome.value)
    return {"Index": outcome.index, "Value": value, "Successful": outcome.successful}

"""Makes requests idempotent: a command that a client sends twice under the same request id is applied once.

A client that got no response repeats its request, to any node. The command `once` wraps the actual command. It stores a
*note* with the raft index and the result under the id, and returns those again for the next REQUESTS_WINDOW indexes. A
command that was refused has changed nothing and leaves no note, so it is tried again.

The large table `requests` holds the notes by id. `requests_order` lists them by index, so that old ones can be deleted.
"""

from __future__ import annotations

from typing import Any

import msgspec

from pynori import limits
from pynori.cluster.commands.view import View
from pynori.cluster.model.compare_exchange import ExchangeOutcome
from pynori.errors import InvalidArgument

TABLE = "requests"
ORDER = "requests_order"
_FORGOTTEN = ("cluster", "requests_forgotten")  # the index at which old ones were forgotten last


class _Answer(msgspec.Struct, array_like=True, frozen=True):
    """A stored note: the raft index of a command, and its result in one of two forms."""

    index: int
    outcome: ExchangeOutcome | None = None
    number: int | None = None


_decode = msgspec.json.Decoder(_Answer).decode


def check_id(request: str) -> str:
    """Return a request id unchanged, or raise InvalidArgument if it is too long."""
    if len(request.encode("utf-8", "surrogatepass")) > limits.REQUEST_ID_SIZE_BYTES_MAX:
        raise InvalidArgument(
            f"a raft-request-id must have at most {limits.REQUEST_ID_SIZE_BYTES_MAX} bytes (REQUEST_ID_SIZE_BYTES_MAX)"
        )
    return request


def recall(view: View, request: str) -> tuple[int, Any] | None:
    """Return the index and result of the command that was applied under this id, or None if there is no note."""
    return read_note(view.get(TABLE, request))


def read_note(data: bytes | None) -> tuple[int, Any] | None:
    """Return the index and the result in a value of the table `requests`."""
    if data is None:
        return None
    answer = _decode(data)
    return answer.index, answer.number if answer.outcome is None else answer.outcome


def remember(view: View, request: str, index: int, result: ExchangeOutcome | int | None) -> None:
    """Store the note for a command that was applied under this id."""
    _forget_old(view, index)
    answer = _Answer(index, result) if isinstance(result, ExchangeOutcome) else _Answer(index, None, result)
    view.put(TABLE, request, msgspec.json.encode(answer))
    view.put(ORDER, f"{index:016x}/{request}", b"1")


def _forget_old(view: View, index: int) -> None:
    """Delete notes that are older than REQUESTS_WINDOW, once in every REQUESTS_FORGET_STEP indexes.

    Each time it may delete twice as many as can have been added since, so a backlog shrinks.
    """
    if index - (view.get(*_FORGOTTEN) or 0) < limits.REQUESTS_FORGET_STEP:
        return
    view.put(*_FORGOTTEN, index)
    for key in view.first_keys(ORDER, "", 2 * limits.REQUESTS_FORGET_STEP):
        at, _, request = key.partition("/")
        if int(at, 16) >= index - limits.REQUESTS_WINDOW:
            return
        view.delete_existing(TABLE, request)
        view.delete_existing(ORDER, key)

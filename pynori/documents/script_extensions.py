"""Implements the functions with which scripts read and change attachments, counters and time series.

A script's read arrives as a *question*, and its write as an *order*. Each is a topic with JSON arguments, which the
JavaScript side (`pynori/js`) has encoded. ANSWERS and ORDERS map the topics to their implementations.

A script can tamper with the functions that encode these, so malformed arguments are reported as the script's error.
Scripts give times in milliseconds since 1970.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import msgspec
from pynori_core.base import xxh3_64_of
from pynori_core.documents import DocumentSnapshot

from pynori.documents.attachments import copy_attachment, delete_attachment, find_attachment
from pynori.documents.counters import CounterAction, counter_command, counter_value, find_counter
from pynori.documents.kinds import ExtensionCommand
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.series.reads import Series
from pynori.documents.series.times import TIME_MAX, UNIX_EPOCH
from pynori.errors import JavaScriptError, LimitExceeded, with_our_errors
from pynori.js.bridge import QUESTION, Write
from pynori.limits import SERIES_SCRIPT_ENTRIES_MAX


def _time(unix_ms: int) -> int:
    return min(max(int(unix_ms) + UNIX_EPOCH, 0), TIME_MAX)


def _entries(snapshot: DocumentSnapshot, id: str, name: str, low: int, high: int) -> list[Any]:
    found: list[Any] = []
    for chunk in Series(snapshot, id, name).chunks(_time(low), _time(high)):
        found += zip([time - UNIX_EPOCH for time in chunk.times], chunk.values(), chunk.tags, strict=True)
        if len(found) > SERIES_SCRIPT_ENTRIES_MAX:
            limit = f"SERIES_SCRIPT_ENTRIES_MAX ({SERIES_SCRIPT_ENTRIES_MAX})"
            raise LimitExceeded(f"a script reads more entries of time series '{name}' of '{id}' than {limit}")
    return found


def _extent(snapshot: DocumentSnapshot, id: str, name: str) -> tuple[int, int, int]:
    count, first, last = Series(snapshot, id, name).extent()
    return count, first - UNIX_EPOCH, last - UNIX_EPOCH


def _append(id: str, name: str, time: int, values: list[float], tag: str | None) -> ExtensionCommand:
    return SeriesChange(id, name).append([Entry(_time(time), tuple(values), tag)]).command()


def _increment(id: str, name: str, time: int, values: list[float]) -> ExtensionCommand:
    return SeriesChange(id, name).increment([Entry(_time(time), tuple(values))]).command()


def _delete(id: str, name: str, low: int, high: int) -> ExtensionCommand:
    return SeriesChange(id, name).delete(_time(low), _time(high)).command()


Answers = dict[str, Callable[..., Any]]

# Each takes a snapshot and the values of the question, and gives a value of JSON.
ANSWERS: Answers = {
    "counter": counter_value,
    "counterRaw": lambda snapshot, id, name: (found := find_counter(snapshot, id, name)) and found.shares,
    "hasAttachment": lambda snapshot, id, name: find_attachment(snapshot, id, name) is not None,
    "seriesEntries": _entries,
    "seriesExtent": _extent,
}
# Each takes the id of the document and the values of the order.
ORDERS: dict[str, Callable[..., ExtensionCommand]] = {
    "incrementCounter": lambda id, name, delta: counter_command(id, [(CounterAction.INCREMENT, name, int(delta))]),
    "deleteCounter": lambda id, name: counter_command(id, [(CounterAction.DELETE, name, 0)]),
    "deleteAttachment": delete_attachment,
    "copyAttachment": lambda id, name, source_id, source: copy_attachment(source_id, source, id, name, if_there=True),
    "appendSeries": _append,
    "incrementSeries": _increment,
    "deleteSeries": _delete,
}


def digest_of_rows(snapshot: DocumentSnapshot, id: str, kind: int) -> int:
    """Return a hash of the versions of a document's rows of one kind, which is the same on all members of a shard."""
    rows = snapshot.extensions(kind, id, bodies=False)
    return xxh3_64_of(msgspec.msgpack.encode([(row.name, row.change_vector) for row in rows]))


def _answer_with_digest(snapshot: DocumentSnapshot, id: str, kind: int, topic: str, *values: Any) -> tuple[Any, int]:
    return ANSWERS[topic](snapshot, id, *values), digest_of_rows(snapshot, id, kind)


WITH_DIGEST = "withDigest"
SHARD_ANSWERS: Answers = {**ANSWERS, WITH_DIGEST: _answer_with_digest}  # for the questions of other shards


@with_our_errors
def answer(snapshot: DocumentSnapshot, question: str, answers: Answers = ANSWERS) -> bytes:
    """Return the JSON result of a script's question, which is a load whose name begins with QUESTION.

    Raises: PynoriError.
    """
    with _wrong_values():
        topic, *values = msgspec.json.decode(question.removeprefix(QUESTION))
        return msgspec.json.encode(answers[topic](snapshot, *values))


def ordered(write: Write) -> ExtensionCommand:
    """Return the command for a script's write to an extension. Raises: PynoriError."""
    with _wrong_values():
        return ORDERS[write.kind](write.id, *msgspec.json.decode(write.body))


@contextmanager
def _wrong_values() -> Iterator[None]:
    try:
        yield
    except (AttributeError, KeyError, TypeError, ValueError, msgspec.DecodeError) as error:
        raise JavaScriptError(f"the script passed invalid values to the database: {error}") from error

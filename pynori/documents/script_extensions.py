"""What scripts ask and order about the things that documents carry: two tables, by the topics that `pynori/js` notes.

A script can bend the functions that note these, so values of a wrong form are its error.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.attachments import copy_attachment, delete_attachment, find_attachment
from pynori.documents.counters import CounterAction, counter_command, counter_value, find_counter
from pynori.documents.kinds import ExtensionCommand
from pynori.documents.series.scripts import SERIES_ANSWERS, SERIES_ORDERS
from pynori.errors import JavaScriptError, with_our_errors
from pynori.js.bridge import QUESTION, Write

Answers = dict[str, Callable[..., Any]]

# Each takes a snapshot and the values of the question, and gives a value of JSON.
ANSWERS: Answers = {
    "counter": counter_value,
    "counterRaw": lambda snapshot, id, name: (found := find_counter(snapshot, id, name)) and found.shares,
    "hasAttachment": lambda snapshot, id, name: find_attachment(snapshot, id, name) is not None,
    **SERIES_ANSWERS,
}
# Each takes the id of the document and the values of the order.
ORDERS: dict[str, Callable[..., ExtensionCommand]] = {
    "incrementCounter": lambda id, name, delta: counter_command(id, [(CounterAction.INCREMENT, name, int(delta))]),
    "deleteCounter": lambda id, name: counter_command(id, [(CounterAction.DELETE, name, 0)]),
    "deleteAttachment": delete_attachment,
    "copyAttachment": lambda id, name, source_id, source: copy_attachment(source_id, source, id, name, if_there=True),
    **SERIES_ORDERS,
}


@with_our_errors
def answer(snapshot: DocumentSnapshot, question: str, answers: Answers = ANSWERS) -> bytes:
    """The JSON for what a script loads under a name that begins with QUESTION. Raises: PynoriError."""
    with _wrong_values():
        topic, *values = msgspec.json.decode(question.removeprefix(QUESTION))
        return msgspec.json.encode(answers[topic](snapshot, *values))


def ordered(write: Write) -> ExtensionCommand:
    """The command for a write that is neither a put nor a deletion. Raises: PynoriError."""
    with _wrong_values():
        return ORDERS[write.kind](write.id, *msgspec.json.decode(write.body))


@contextmanager
def _wrong_values() -> Iterator[None]:
    try:
        yield
    except (AttributeError, KeyError, TypeError, ValueError, msgspec.DecodeError) as error:
        raise JavaScriptError(f"the script passed invalid values to the database: {error}") from error

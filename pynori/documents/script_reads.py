"""What the script of one patch reads: documents through its view, and what they carry.

A counter changes without its document, so the document's change vector does not guard it. A script that reads a counter
and changes it gets a guard of its own. One that only reads it gets none: increments could refuse it without end.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

from pynori_core.documents import DocumentSnapshot

from pynori.documents.counters import CounterAction, counter_command, counter_value, operations_of
from pynori.documents.kinds import ExtensionCommand, Kind
from pynori.documents.script_extensions import ANSWERS, answer
from pynori.documents.view import PreparedView, key
from pynori.js.bridge import QUESTION
from pynori.text.filters import lower


class ScriptReads:
    """The reads of one script."""

    __slots__ = ("_counters", "_view")

    def __init__(self, view: PreparedView) -> None:
        self._view = view
        self._counters: dict[tuple[bytes, str], int | None] = {}  # as the script has seen them, until they are guarded

    def load(self, name: str) -> bytes | None:
        """A document by its id, or the answer to a question."""
        if not name.startswith(QUESTION):
            return self._view.load(name)
        stored = {topic: partial(self._stored, read) for topic, read in ANSWERS.items()}
        return answer(self._view.snapshot, name, stored | {"counter": self._counter})

    def guards(self, command: ExtensionCommand) -> Iterator[ExtensionCommand]:
        """What has to stand before a command that the script has ordered."""
        for _, name, _ in operations_of(command) if command.kind is Kind.COUNTER else ():
            if (key(command.id), lower(name)) in self._counters:
                value = self._counters.pop((key(command.id), lower(name)))
                action = CounterAction.EXPECT_NONE if value is None else CounterAction.EXPECT
                yield counter_command(command.id, [(action, name, value or 0)])

    def _stored(self, read: Callable[..., Any], snapshot: DocumentSnapshot, id: str, *values: Any) -> Any:
        self._view.note_stored_read(id)
        return read(snapshot, id, *values)

    def _counter(self, snapshot: DocumentSnapshot, id: str, name: str) -> int | None:
        """The value with the changes that are prepared."""
        if self._view.load(id) is None:
            return None
        value = counter_value(snapshot, id, name)
        for command in self._view.extensions_of(id):
            if command is None:
                value = None
            elif command.kind is Kind.COUNTER:
                value = _value_after(command, lower(name), value)
        return self._counters.setdefault((key(id), lower(name)), value)


def _value_after(command: ExtensionCommand, lowered: str, value: int | None) -> int | None:
    for action, name, number in operations_of(command):
        if lower(name) != lowered:
            continue
        if action is CounterAction.INCREMENT:
            value = (value or 0) + number
        elif action in (CounterAction.PUT, CounterAction.DELETE):
            value = number if action is CounterAction.PUT else None
    return value

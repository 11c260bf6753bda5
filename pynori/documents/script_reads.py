"""Serves what the script of one patch reads: documents through its view, and their counters and other extensions.

A counter changes without its document, so the document's change vector does not guard it. A script that reads a counter
and changes it gets a guard: a command that expects the value that was read. A script that only reads it gets none,
since a stream of increments could then refuse the patch without end.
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
        # The counter values that the script has seen and that have no guard yet, by document key and lower-case name.
        self._counters: dict[tuple[bytes, str], int | None] = {}

    def load(self, name: str) -> bytes | None:
        """Return the JSON of a document by its id. A name that begins with QUESTION asks about extensions instead."""
        if not name.startswith(QUESTION):
            return self._view.load(name)
        stored = {topic: partial(self._stored, read) for topic, read in ANSWERS.items()}
        return answer(self._view.snapshot, name, stored | {"counter": self._counter})

    def guards(self, command: ExtensionCommand) -> Iterator[ExtensionCommand]:
        """Yield a guard for each counter that the script has read and that this command changes."""
        for _, name, _ in operations_of(command) if command.kind is Kind.COUNTER else ():
            if (key(command.id), lower(name)) in self._counters:
                yield self._guard(command.id, name)

    def guards_of_deletion(self, id: str) -> list[ExtensionCommand]:
        """Return what has to stand before the deletion of a document, which deletes its counters too."""
        names = [name for document_key, name in self._counters if document_key == key(id)]
        return [self._guard(id, name) for name in names]

    def _guard(self, id: str, name: str) -> ExtensionCommand:
        """Return a command that fails unless a counter still has the value that the script has seen."""
        value = self._counters.pop((key(id), lower(name)))
        action = CounterAction.EXPECT_NONE if value is None else CounterAction.EXPECT
        return counter_command(id, [(action, name, value or 0)])

    def _stored(self, read: Callable[..., Any], snapshot: DocumentSnapshot, id: str, *values: Any) -> Any:
        """Answer a question about extensions from what is stored, which lacks the changes that are being prepared."""
        self._view.note_stored_read(id)
        return read(snapshot, id, *values)

    def _counter(self, snapshot: DocumentSnapshot, id: str, name: str) -> int | None:
        """Return a counter's value, including the changes that are prepared but not written."""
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

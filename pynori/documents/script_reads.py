"""Serves the reads of one patch script: documents through the request's view, and their counters and other extensions.

A counter changes without its document, so checking the document's change vector does not detect that. A request that
reads a counter and also changes or deletes it therefore gets a *guard*: a command that expects the value that was read.
A request that only reads the counter gets none, since a stream of increments could then make the patch fail forever.
A strong database promises serializability, so there every other read of a counter or time series gets a *read check*.

A document that an earlier request of the group has changed gets its change vector and time only when it is written. Its
JSON is given a mark, which makes the script's runtime (`prelude.js`) report any read of those fields. The request is
then prepared again after that write.
"""

from __future__ import annotations

from functools import partial
from typing import Any, Final, NamedTuple

from pynori_core.documents import Batch, DocumentSnapshot
from pynori_core.writer import add_extension_check

from pynori.documents.counters import CounterAction, counter_command, operations_of
from pynori.documents.kinds import ExtensionCommand, Kind
from pynori.documents.patch import DeleteCommand
from pynori.documents.script_extensions import ANSWERS, WITH_DIGEST, answer
from pynori.documents.view import PreparedDatabase, PreparedView, key
from pynori.js.bridge import QUESTION
from pynori.text.filters import lower

UNWRITTEN_MARK = b'"\\u0001unwritten":true'  # UNWRITTEN of prelude.js
_KINDS_BY_TOPIC: Final = {
    "counter": Kind.COUNTER,
    "counterRaw": Kind.COUNTER,
    "seriesEntries": Kind.SEGMENT,
    "seriesExtent": Kind.SEGMENT,
}


class ReadCheck(NamedTuple):
    """Expects that a document's rows of one kind are unchanged since an etag. It precedes its request's writes."""

    id: str
    kind: Kind
    etag: int  # or, for a document of another shard, the digest of the rows

    def add(self, batch: Batch) -> None:
        add_extension_check(batch, self.id, self.kind, self.etag)


class ScriptReads:
    """The reads of one script."""

    __slots__ = ("_view",)

    def __init__(self, view: PreparedView) -> None:
        self._view = view

    def load(self, name: str) -> bytes | None:
        """Return the JSON of a document by its id. A name that begins with QUESTION asks about extensions instead."""
        if not name.startswith(QUESTION):
            document = self._view.load(name)
            return None if document is None else self.marked(name, document)
        stored = {topic: partial(self._stored, topic) for topic in ANSWERS}
        return answer(self._view.snapshot, name, stored | {"counter": self._counter, "version": self._version})

    def marked(self, id: str, document: bytes) -> bytes:
        """Return the JSON of a document for the script, with a mark if another request has changed it."""
        if not self._view.has_unwritten_version(id):
            return document
        members = bytes(document).partition(b"{")[2].lstrip()
        separator = b"" if members.startswith(b"}") else b","
        return b"{%b%b%b" % (UNWRITTEN_MARK, separator, members)

    def _version(self, snapshot: DocumentSnapshot) -> None:
        """Note that the script has read the change vector, the time or the flags of a marked document."""
        self._view.missed_unwritten = True

    def _stored(self, topic: str, snapshot: DocumentSnapshot, id: str, *values: Any) -> Any:
        """Answer a question about extensions from what is stored, which lacks the changes that are being prepared."""
        self._view.note_stored_read(id)
        result, version = self._read(topic, snapshot, id, *values)
        if topic in _KINDS_BY_TOPIC and version is not None and self._view.find_for_script(id) is not None:
            self._view.extension_reads.setdefault((id, _KINDS_BY_TOPIC[topic]), version)
        return result

    def _read(self, topic: str, snapshot: DocumentSnapshot, id: str, *values: Any) -> tuple[Any, int | None]:
        """Return a result, and what a `ReadCheck` for it expects, if that is known."""
        foreign = self._view.foreign
        if foreign is None or foreign.holds(id):
            return ANSWERS[topic](snapshot, id, *values), _last_etag(snapshot)
        if topic not in _KINDS_BY_TOPIC:
            return foreign.ask(topic, id, *values), None
        result, digest = foreign.ask(WITH_DIGEST, id, _KINDS_BY_TOPIC[topic], topic, *values) or (None, None)
        return result, digest

    def _counter(self, snapshot: DocumentSnapshot, id: str, name: str) -> int | None:
        """Return a counter's value, including the changes that are prepared but not written."""
        if self._view.find_for_script(id) is None:
            return None
        stored, version = self._read("counter", snapshot, id, name)
        value: int | None = stored
        if self._view.foreign is not None and self._view.foreign.is_lacking:
            return value  # the script runs again, so this value must not become a guard
        for command in self._view.extensions_of(id):
            if command is None:
                value = None
            elif command.kind is Kind.COUNTER:
                value = _value_after(command, lower(name), value)
        self._view.seen_counters.setdefault(key(id), {}).setdefault(lower(name), value)
        if version is not None:
            self._view.counter_reads.setdefault(id, version)
        return value


def _last_etag(snapshot: DocumentSnapshot) -> int:
    _, _, last_etag = snapshot.counts()
    return last_etag


def read_checks(database: PreparedDatabase, view: PreparedView) -> list[ReadCheck]:
    """Return the checks for the extensions that a prepared request has read, except the counters that have guards."""
    if database.read_barrier is None and not database.may_become_strong and database.neighbours is None:
        return []
    checks = [ReadCheck(id, kind, etag) for (id, kind), etag in view.extension_reads.items()]
    checks += [
        ReadCheck(id, Kind.COUNTER, etag) for id, etag in view.counter_reads.items() if view.seen_counters[key(id)]
    ]
    return checks


def counter_guards(
    view: PreparedView, command: DeleteCommand | ExtensionCommand, is_from_script: bool
) -> list[ExtensionCommand]:
    """Return a guard for each counter that a script of the request has read, and that a command changes or deletes.

    An increment that the client has sent needs none, since it cannot depend on what the script has read.
    """
    read_values = view.seen_counters.get(key(command.id)) if view.seen_counters else None
    if not read_values:
        return []
    if isinstance(command, DeleteCommand):
        names = list(read_values)
    else:
        operations = operations_of(command) if command.kind is Kind.COUNTER else ()
        names = [
            lower(name) for action, name, _ in operations if is_from_script or action is not CounterAction.INCREMENT
        ]
    guards = []
    for name in names:
        if name in read_values:
            value = read_values.pop(name)
            action = CounterAction.EXPECT_NONE if value is None else CounterAction.EXPECT
            guards.append(counter_command(command.id, [(action, name, value or 0)]))
    return guards


def _value_after(command: ExtensionCommand, lowered: str, value: int | None) -> int | None:
    """Return the value that a counter has after a command, given its lower-case name and its value before."""
    for action, name, number in operations_of(command):
        if lower(name) != lowered:
            continue
        if action is CounterAction.INCREMENT:
            value = (value or 0) + number
        elif action in (CounterAction.PUT, CounterAction.DELETE):
            value = number if action is CounterAction.PUT else None
    return value

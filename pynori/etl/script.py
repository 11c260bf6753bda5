"""Runs the script of an ETL task over a batch of changes. `pynori/js/etl.js` has the functions that scripts call.

A document takes the fastest way that can serve it: native steps, many documents in one call of a child process, or a
call of its own, which also tells the output and the reason of a failure.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import Any, Final, Generic, NamedTuple, TypeVar

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.database import Database
from pynori.documents.stream.readers import Departure
from pynori.errors import JavaScriptError
from pynori.etl.many import ManyCalls
from pynori.etl.source import Change
from pynori.js.bridge import QUESTION, ScriptOutcome, call_all, document_input
from pynori.js.engine import Program

REFERENCE: Final = "\x01"  # as in etl.js
TRANSFORMATION, LOAD = "Transformation", "Load"  # the steps at which a document can fail
Value = TypeVar("Value")


class Load(msgspec.Struct, Generic[Value], array_like=True, gc=False):
    """One call of `loadTo`. options: as its flavour in etl.js gives them."""

    name: str
    fields: dict[str, Value]
    options: Any = None


Entry = tuple[Change, Sequence[Load[Any]]]


class Failed(NamedTuple):
    change: Change
    step: str
    reason: str
    is_waiting: bool = False  # for a change of other documents, so it is tried again by itself


class Script:
    """One thread at a time may use it. program: None for a task without a script. is_raw: fields stay JSON."""

    def __init__(self, database: Database, program: Program | None, arguments: dict[str, Any], is_raw: bool) -> None:
        self.output: list[str] = []  # of the last `run`
        self.size_bytes = 0  # of the JSON that it has made
        self._database = database
        self._program = program
        self._arguments = msgspec.json.encode(arguments)
        self._many = None if program is None else ManyCalls(database.scripts, program, self._arguments)
        self._decode = (_decode_raw if is_raw else _decode_values).decode

    def run(self, snapshot: DocumentSnapshot, changes: Sequence[Change]) -> tuple[list[Entry], list[Failed]]:
        """The changes that it has accepted with their loads, and the others. Raises: JavaScriptError."""
        self.output, self.size_bytes = [], 0
        documents = [each for each in changes if not isinstance(each, Departure)]
        if self._many is None or not documents:
            return [(each, ()) for each in changes], []
        results = self._many.run([each.json for each in documents], partial(_load, snapshot))
        self.size_bytes = sum(map(len, results))
        loads, failed = list[Any](), list[Failed]()
        with suppress(msgspec.DecodeError, RecursionError):  # some are missing
            loads = self._decode(b"[%b]" % b",".join(results))
        if len(loads) != len(documents):
            loads, failed = self._run_singly(snapshot, documents, results)
        if len(documents) == len(changes) and not failed:
            return list(zip(changes, loads, strict=True)), []
        made = iter(loads)
        entries = [(each, () if isinstance(each, Departure) else next(made)) for each in changes]
        return [each for each in entries if each[1] is not None], failed

    def ask(self, snapshot: DocumentSnapshot, id: str, calls: Sequence[Sequence[Any]]) -> list[Any]:
        """The results of behavior functions; a call is a name and arguments. Raises: JavaScriptError."""
        (outcome,) = self._call(snapshot, [(b"{}", id)], msgspec.json.encode({"behaviors": calls}))
        if isinstance(outcome, JavaScriptError):
            raise outcome
        self.output += outcome.output
        return msgspec.json.decode(outcome.value, type=list[Any])

    def _run_singly(
        self, snapshot: DocumentSnapshot, documents: Sequence[Any], results: Sequence[bytes]
    ) -> tuple[list[Any], list[Failed]]:
        """Make the calls whose results are missing or wrong."""
        loads, failed = [self._decoded(each) for each in results], []
        left = [place for place, each in enumerate(loads) if each is None]
        outcomes = self._call(snapshot, [(documents[at].json, documents[at].id) for at in left], self._arguments)
        for place, outcome in zip(left, outcomes, strict=True):
            if isinstance(outcome, ScriptOutcome):
                loads[place] = self._decoded(bytes(outcome.value))
                self.size_bytes += len(outcome.value)
                self.output = [*self.output, *outcome.output] if len(documents) == 1 else []
            if loads[place] is None:
                reason = str(outcome) if isinstance(outcome, JavaScriptError) else "loadTo must be given an object"
                failed.append(Failed(documents[place], TRANSFORMATION, reason))
        return loads, failed

    def _decoded(self, result: bytes) -> Any:
        try:
            return self._decode(b"[%b]" % result)[0] if result else None
        except (msgspec.DecodeError, RecursionError):
            return None

    def _call(
        self, snapshot: DocumentSnapshot, documents: Sequence[tuple[bytes, str]], arguments: bytes
    ) -> list[ScriptOutcome | JavaScriptError]:
        assert self._program is not None
        database, inputs = self._database, [document_input(json, id, arguments) for json, id in documents]
        return call_all(database.scripts, self._program, inputs, partial(_load, snapshot), database.value_of)


def _load(snapshot: DocumentSnapshot, id: str) -> bytes | None:
    document = None if id.startswith(QUESTION) else snapshot.get(id)
    return None if document is None else document.json


_decode_raw = msgspec.json.Decoder(list[list[Load[msgspec.Raw]]])
_decode_values = msgspec.json.Decoder(list[list[Load[Any]]], float_hook=Decimal)

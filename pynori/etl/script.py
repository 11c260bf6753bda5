"""Runs the script of an ETL task over a batch of changes. `pynori/js/etl.js` has the functions that scripts call.

The batch first goes to `ManyCalls`, which evaluates a simple script natively, and otherwise runs many documents in each
call of a child process. A document that gets no valid result there is run again in a call of its own. Only such a call
reports the script's debug output and the reason for a failure.

The result is a list of *entries*. An entry is a change together with the objects that the script has loaded for it.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from typing import Any, Final, NamedTuple

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.database import Database
from pynori.documents.stream.readers import Departure
from pynori.errors import JavaScriptError
from pynori.etl.many import ManyCalls
from pynori.etl.source import Change
from pynori.js.bridge import QUESTION, ScriptOutcome, call_all, document_input
from pynori.js.engine import Program

REFERENCE: Final = "\x01"  # The key with which etl.js marks a reference, for example to an attachment.
TRANSFORMATION, LOAD = "Transformation", "Load"  # the steps at which a document can fail


class Load[Value](msgspec.Struct, array_like=True, gc=False):
    """One call of `loadTo`: the name of the destination, and the fields of the loaded object.

    `options` depends on the kind of target. etl.js fills it in, for example with partitions or a routing key.
    """

    name: str
    fields: dict[str, Value]
    options: Any = None


Entry = tuple[Change, Sequence[Load[Any]]]


class Failed(NamedTuple):
    """A change that could not be sent, with the step (TRANSFORMATION or LOAD) at which it failed, and why."""

    change: Change
    step: str
    reason: str
    # True if the failure may go away when other documents change. Such a change is retried automatically.
    is_waiting: bool = False


class Script:
    """Runs one ETL script. Only one thread at a time may use it.

    program: None for a task without a script.
    is_raw: if true, the fields of loaded objects are left as JSON instead of being decoded.
    """

    def __init__(self, database: Database, program: Program | None, arguments: dict[str, Any], is_raw: bool) -> None:
        self.output: list[str] = []  # The debug output of the last `run`.
        self.size_bytes = 0  # The size of the JSON that the last `run` has produced.
        self._database = database
        self._program = program
        self._arguments = msgspec.json.encode(arguments)
        self._many = None if program is None else ManyCalls(database.scripts, program, self._arguments)
        self._decode = (_decode_raw if is_raw else _decode_values).decode

    def run(self, snapshot: DocumentSnapshot, changes: Sequence[Change]) -> tuple[list[Entry], list[Failed]]:
        """Run the script, and return the entries of the changes that succeeded, and the failures of the others.

        A deletion does not go through the script, and gets an entry without loads. Raises: JavaScriptError.
        """
        self.output = []
        self.size_bytes = 0
        documents = [change for change in changes if not isinstance(change, Departure)]
        if self._many is None or not documents:
            return [(change, ()) for change in changes], []
        results = self._many.run([change.json for change in documents], partial(_load, snapshot))
        self.size_bytes = sum(map(len, results))
        loads: list[Any] = []
        failed: list[Failed] = []
        with suppress(msgspec.DecodeError, RecursionError):  # Some results may be missing or invalid.
            loads = self._decode(b"[%b]" % b",".join(results))
        if len(loads) != len(documents):
            loads, failed = self._run_singly(snapshot, documents, results)
        if len(documents) == len(changes) and not failed:
            return list(zip(changes, loads, strict=True)), []
        # Put the deletions back among the documents, and leave out the documents that failed, whose loads are None.
        document_loads = iter(loads)
        entries = [(change, () if isinstance(change, Departure) else next(document_loads)) for change in changes]
        return [entry for entry in entries if entry[1] is not None], failed

    def ask(self, snapshot: DocumentSnapshot, id: str, calls: Sequence[Sequence[Any]]) -> list[Any]:
        """Call behavior functions of the script, and return their results. Raises: JavaScriptError.

        Each item of `calls` is the name of a function, followed by its arguments.
        """
        (outcome,) = self._call(snapshot, [(b"{}", id)], msgspec.json.encode({"behaviors": calls}))
        if isinstance(outcome, JavaScriptError):
            raise outcome
        self.output += outcome.output
        return msgspec.json.decode(outcome.value, type=list[Any])

    def _run_singly(
        self, snapshot: DocumentSnapshot, documents: Sequence[Any], results: Sequence[bytes]
    ) -> tuple[list[Any], list[Failed]]:
        """Run each document whose result is missing or invalid in a call of its own.

        Return the loads of all documents, with None for those that failed, and the failures.
        """
        loads = [self._decoded(result) for result in results]
        failed = []
        retried = [index for index, decoded in enumerate(loads) if decoded is None]
        outcomes = self._call(
            snapshot, [(documents[index].json, documents[index].id) for index in retried], self._arguments
        )
        for index, outcome in zip(retried, outcomes, strict=True):
            if isinstance(outcome, ScriptOutcome):
                loads[index] = self._decoded(bytes(outcome.value))
                self.size_bytes += len(outcome.value)
                self.output = [*self.output, *outcome.output] if len(documents) == 1 else []
            if loads[index] is None:
                reason = str(outcome) if isinstance(outcome, JavaScriptError) else "loadTo must be given an object"
                failed.append(Failed(documents[index], TRANSFORMATION, reason))
        return loads, failed

    def _decoded(self, result: bytes) -> Any:
        """Return the loads in one document's result, or None if the result is missing or invalid."""
        try:
            return self._decode(b"[%b]" % result)[0] if result else None
        except msgspec.DecodeError, RecursionError:
            return None

    def _call(
        self, snapshot: DocumentSnapshot, documents: Sequence[tuple[bytes, str]], arguments: bytes
    ) -> list[ScriptOutcome | JavaScriptError]:
        assert self._program is not None
        database = self._database
        inputs = [document_input(json, id, arguments) for json, id in documents]
        return call_all(database.scripts, self._program, inputs, partial(_load, snapshot), database.value_of)


def _load(snapshot: DocumentSnapshot, id: str) -> bytes | None:
    document = None if id.startswith(QUESTION) else snapshot.get(id)
    return None if document is None else document.json


_decode_raw = msgspec.json.Decoder(list[list[Load[msgspec.Raw]]])
_decode_values = msgspec.json.Decoder(list[list[Load[Any]]], float_hook=Decimal)

"""Calls a JavaScript program on documents. Input and output are JSON, and the script may load further documents.

A call in the server's process fetches each document at the moment the script loads it. In a child process, that would
cost a round trip per document. So such a call instead *asks*: it returns the ids of the documents that it was missing,
and is repeated with them until it asks for nothing more. The same happens to a call that loads more than the event loop
has time for. Repeating is safe because a call changes nothing. It only returns what the script wants to write.

A script that follows a chain of references would need one repetition for each link. After SCRIPT_REPEATS rounds, the
child therefore fetches documents one by one after all.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from pynori.errors import JavaScriptError
from pynori.js.engine import RUN, Fetch, FetchingRunner, Program, ProgramCall, ProgramRunner
from pynori.limits import (
    JSON_DEPTH_MAX,
    SCRIPT_LOAD_ROUNDS_MAX,
    SCRIPT_LOADS_MAX,
    SCRIPT_LOADS_SIZE_BYTES_MAX,
    SCRIPT_PART_SIZE_BYTES,
    SCRIPT_REPEATS,
    SCRIPT_SHORT_INPUT_SIZE_MAX,
)
from pynori.runtime.scheduling import gil, jobs

# The JSON of a document with its metadata by its id, or None when there is none.
Load = Callable[[str], bytes | None]
# A script reads attachments, counters and time series through `Load` too. Instead of an id, it then passes this prefix
# followed by a request in JSON.
QUESTION = "\x01"

encode = msgspec.json.Encoder().encode


class Write(msgspec.Struct, array_like=True, frozen=True):
    """One write that a script requests: a `put` or `del` of a document, or a change to one of its extensions."""

    kind: str  # "put", "del", or the kind of an extension command. For the latter, `body` is an array of its arguments.
    id: str
    expected_change_vector: str | None
    body: msgspec.Raw


class NewIds(msgspec.Struct, frozen=True):
    """What a call needs to generate ids: `users/` is completed with the number and the tag, and "" becomes the GUID."""

    number: int  # the first one that may be free
    tag: str
    guid: str
    separator: str = "/"  # the database's, which ends an incomplete id as a slash does


class ScriptOutcome(msgspec.Struct, frozen=True):
    """The result of one call. Which fields are filled depends on the kind of the program."""

    document: msgspec.Raw = msgspec.Raw()  # patch: `this` as the script left it
    value: msgspec.Raw = msgspec.Raw()  # project, reduce
    entries: list[msgspec.Raw] = []  # map
    keys: list[str] = []  # reduce
    references: list[tuple[str, str | None]] = []  # (id, collection) that load was called with
    writes: list[Write] = []
    made: list[str] = []  # ids that the call has completed for what it writes; no document may have them yet
    # What a result brings along: ("document", id), ("cmpxchg", key), ("revisions", change vector or timestamp), and
    # ("revisions of", id of the document that a timestamp is meant for).
    includes: list[tuple[str, str]] = []
    output: list[str] = []
    asked: list[str] = []  # ids that must come with the call when it is repeated
    asked_values: list[str] = []  # keys of compare-exchange values that must come too


decode_outcome = msgspec.json.Decoder(ScriptOutcome).decode


def read_outcome(answer: bytes) -> ScriptOutcome | JavaScriptError:
    """Decode what a call has returned. A value that is too deep for the decoder fails this call alone."""
    try:
        return gil.decoded(decode_outcome, answer, (b"document",))
    except RecursionError:
        return JavaScriptError(f"the script's result is nested deeper than JSON_DEPTH_MAX ({JSON_DEPTH_MAX}) levels")


class Input:
    """The input of one call, with the documents and compare-exchange values that have been loaded for it so far."""

    __slots__ = ("_fields", "loaded", "loaded_bytes", "values")

    def __init__(self, fields: Mapping[str, bytes]) -> None:
        self._fields = fields  # name -> JSON
        self.loaded: dict[str, bytes] = {}  # id -> JSON of the document, or null
        self.values: dict[str, bytes] = {}  # key -> JSON of the compare-exchange value, or null
        self.loaded_bytes = 0  # of both

    @property
    def size_bytes(self) -> int:
        return sum(map(len, self._fields.values())) + self.loaded_bytes

    def call(self, fetch: Fetch | None = None) -> ProgramCall:
        """Return a call whose input includes everything that has been loaded so far."""
        fields = dict(self._fields)
        if self.loaded:
            fields["loaded"] = gil.joined_object(self.loaded)
        if self.values:
            fields["values"] = gil.joined_object(self.values)
        return ProgramCall(RUN, gil.joined_object(fields), fetch)


def document_input(
    document: bytes, id: str | None, arguments: bytes = b"{}", beside: Sequence[bytes | None] = (),
    paths: Sequence[str] = (), new_ids: NewIds | None = None, kept: bytes | None = None,
) -> Input:  # fmt: skip
    """Return the input for running a patch or a projection on one document.

    id: what `id(this)` returns if the document's metadata has no id.
    arguments: the script's parameters, as a JSON object.
    beside: the documents for the program's further names, such as the aliases of a query's `load` clause.
    paths: used instead of `beside`. These are the paths in the document that hold the ids of those documents.
    new_ids: needed for scripts that may store documents.
    kept: a JSON object of the fields that an index stores. A projection reads them as properties of the document.
    """
    fields = {"self": document, "id": encode(id), "args": arguments}
    if paths:
        fields["paths"] = encode(list(paths))
    else:
        fields["beside"] = b"[%b]" % b",".join(b"null" if other is None else other for other in beside)
    if new_ids is not None:
        fields["new_ids"] = encode(new_ids)
    if kept is not None:
        fields["kept"] = kept
    return Input(fields)


def call_all(
    runner: ProgramRunner, program: Program, inputs: Sequence[Input], load: Load, value_of: Load | None = None
) -> list[ScriptOutcome | JavaScriptError]:
    """Run the program on each input, loading the documents that it needs. Return the outcomes or errors in order.

    `value_of` returns the compare-exchange value of a key. If it is None, the script cannot use `cmpxchg`. Raises
    JavaScriptError if the program does not compile.
    """
    calls = _Calls(runner, program, inputs, load, value_of)
    calls.run(range(len(inputs)), round=1)
    return calls.outcomes


class _Calls:
    """The calls of one `call_all`. They run in parts, so that only the loaded documents of a part are in memory."""

    def __init__(
        self, runner: ProgramRunner, program: Program, inputs: Sequence[Input], load: Load, value_of: Load | None
    ) -> None:
        self._runner = runner
        self._program = program
        self._inputs = inputs
        self._load = load
        self._value_of = value_of
        self._fetched: dict[str, bytes] = {}
        self._part_loaded_bytes = 0  # what the calls of the running part have got at once
        self.outcomes: list[Any] = [None] * len(inputs)

    def run(self, positions: Iterable[int], round: int) -> None:
        """Run the calls at some positions, a part at a time. `round` counts their attempts, from 1."""
        part: dict[int, ProgramCall] = {}
        size = 0
        for position in positions:
            input = self._inputs[position]
            part[position] = call = input.call(partial(self._fetch_while_small, input))
            size += len(call.text)
            if size >= SCRIPT_PART_SIZE_BYTES:
                self._run_part(part, round)
                self._fetched.clear()
                size = 0
        if part:
            self._run_part(part, round)

    def _run_part(self, part: dict[int, ProgramCall], round: int) -> None:
        """Run the calls to their ends, and empty the part."""
        self._part_loaded_bytes = 0
        answers = self._runner.run(self._program, list(part.values()))
        asking = [
            position
            for position, answer in zip(part, answers, strict=True)
            if not self._store_outcome(position, answer)
        ]
        part.clear()
        if not asking:
            return
        if round >= SCRIPT_REPEATS and isinstance(self._runner, FetchingRunner):
            for position in self._supply_requested(asking):
                self._store_outcome(position, self._run_fetching(self._runner, self._inputs[position]))
                self._fetched.clear()
        elif round < SCRIPT_LOAD_ROUNDS_MAX:
            self.run(self._supply_requested(asking), round + 1)
        else:
            too_often = f"more than SCRIPT_LOAD_ROUNDS_MAX ({SCRIPT_LOAD_ROUNDS_MAX}) times"
            for position in asking:
                self._store_outcome(
                    position, JavaScriptError(f"the script loads documents one after the other, {too_often}")
                )

    def _store_outcome(self, position: int, answer: bytes | JavaScriptError) -> bool:
        """Store a call's result, and return whether the call is finished. It is not if it asks for more documents."""
        outcome = answer if isinstance(answer, JavaScriptError) else read_outcome(answer)
        self.outcomes[position] = outcome
        if isinstance(outcome, ScriptOutcome) and (outcome.asked or outcome.asked_values):
            return False
        self._inputs[position].loaded.clear()
        return True

    def _supply_requested(self, positions: Iterable[int]) -> Iterator[int]:
        """Give each call what it has asked for, and yield it to be repeated. A call that exceeds a limit fails."""
        for position in positions:
            input, outcome = self._inputs[position], self.outcomes[position]
            failure = supply(input, outcome.asked, self._fetched, self._load)
            failure = failure or supply_values(input, outcome.asked_values, self._value_of)
            if failure is None:
                yield position
            else:
                self._store_outcome(position, failure)
                self._fetched.clear()

    def _run_fetching(self, runner: FetchingRunner, input: Input) -> bytes | JavaScriptError:
        return runner.run_fetching(self._program, input.call().text, partial(self._fetch, input))

    def _fetch(self, input: Input, part: str, name: str) -> bytes:
        """Add a document or a compare-exchange value to an input, and return it. Raises JavaScriptError at a limit."""
        if part == "loaded":
            failure = supply(input, [name], self._fetched, self._load)
        else:
            failure = supply_values(input, [name], self._value_of)
        if failure is not None:
            raise failure
        return input.loaded[name] if part == "loaded" else input.values[name]

    def _fetch_while_small(self, input: Input, part: str, name: str) -> bytes | None:
        """Fetch a document for a call that may be running on the event loop.

        Return None once the call has loaded too much. It then has to ask instead, and is repeated in a child process.
        """
        if input.loaded_bytes > SCRIPT_SHORT_INPUT_SIZE_MAX or self._part_loaded_bytes > SCRIPT_PART_SIZE_BYTES:
            return None
        fetched = self._fetch(input, part, name)
        self._part_loaded_bytes += len(fetched)
        return fetched if input.loaded_bytes <= SCRIPT_SHORT_INPUT_SIZE_MAX else None


def supply(input: Input, asked: Sequence[str], fetched: dict[str, bytes], load: Load) -> JavaScriptError | None:
    """Put the documents that a call asked for into its input; returns an error when that cannot be done."""
    asked = [id for id in asked if id not in input.loaded]  # an earlier run of the call may have fetched it
    if len(input.loaded) + len(asked) > SCRIPT_LOADS_MAX:
        return JavaScriptError(f"the script loads more than SCRIPT_LOADS_MAX ({SCRIPT_LOADS_MAX}) documents")
    for id in jobs.checked(asked):
        if id not in fetched:
            fetched[id] = load(id) or b"null"
        input.loaded[id] = fetched[id]
        if failure := _count_loaded(input, fetched[id]):
            return failure
    return None


def supply_values(input: Input, asked: Sequence[str], value_of: Load | None) -> JavaScriptError | None:
    """Put the compare-exchange values that a call asked for into its input, like `supply`."""
    asked = [key for key in asked if key not in input.values]
    if len(input.values) + len(asked) > SCRIPT_LOADS_MAX:
        return JavaScriptError(f"the script reads more than SCRIPT_LOADS_MAX ({SCRIPT_LOADS_MAX}) values")
    if asked and value_of is None:
        return JavaScriptError("cmpxchg is not available in a reduce or a conflict resolution script")
    for key in asked:
        input.values[key] = (value_of and value_of(key)) or b"null"
        if failure := _count_loaded(input, input.values[key]):
            return failure
    return None


def _count_loaded(input: Input, loaded: bytes) -> JavaScriptError | None:
    input.loaded_bytes += len(loaded)
    if input.loaded_bytes <= SCRIPT_LOADS_SIZE_BYTES_MAX:
        return None
    return JavaScriptError(f"the script loads more than SCRIPT_LOADS_SIZE_BYTES_MAX ({SCRIPT_LOADS_SIZE_BYTES_MAX})")


def load_nothing(id: str) -> bytes | None:
    """The `load` of callers without documents."""
    return None

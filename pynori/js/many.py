"""The fast path for running a patch, a projection or an ETL script on many documents.

It handles only *plain* calls. A plain call needs nothing but its document and the arguments, and only returns a value:
it writes nothing and throws nothing. Such calls are independent of each other, so they can be batched. They run as
native steps if the script is simple (simple.py). Otherwise many documents go into one call of the engine, one per line.
A small batch runs in this process, where the calls of a query may also load documents. A large one is split among child
processes. Since plain calls have no side effects, children may start on a batch while the caller is still reading.

The result for a call that was not made is b"". The caller makes those calls one by one, through bridge.py.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import accumulate
from typing import TYPE_CHECKING

from pynori_core.bulk import ScriptLoads

from pynori.errors import JavaScriptError
from pynori.js.bridge import Load
from pynori.js.engine import RUN_MANY, Program, ProgramCall, ProgramRunner
from pynori.js.scripts import Scripts
from pynori.limits import (
    SCRIPT_AHEAD_SIZE_BYTES_MAX,
    SCRIPT_FETCH_COST_BYTES,
    SCRIPT_MANY_LOADS_SIZE_BYTES,
    SCRIPT_MANY_PAUSE_BATCHES,
    SCRIPT_MANY_SIZE_BYTES,
    SCRIPT_PART_SIZE_BYTES,
    SCRIPT_SHORT_CALLS_MAX,
    SCRIPT_SHORT_INPUT_SIZE_MAX,
)
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

Answers = Callable[[], Sequence[bytes | JavaScriptError]]  # waits for the calls of some parts


class PlainCalls:
    """The calls of one program with the same arguments, batch after batch."""

    def __init__(
        self,
        scripts: Scripts,
        program: Program,
        arguments: bytes,
        load: Load | None = None,
        snapshot: DocumentSnapshot | None = None,
    ) -> None:
        """Prepare to call a program with the same `arguments` for every document.

        load: reads a document from a snapshot that no call changes. Without it, a call that loads is not plain.
        snapshot: the snapshot that `load` reads. If given, the engine reads ordinary documents from it without Python.
        """
        from pynori.js.simple import steps_of

        self._scripts = scripts
        self._program = program
        self._arguments = arguments
        self._load = load
        self._snapshot = snapshot
        self._loaded_bytes = 0  # by the calls of the current part
        self._steps = steps_of(program)
        self._is_proven = False  # the last calls in children were all plain
        self._batches_to_skip = 0  # How many more batches skip the engine, because recent calls were not plain.
        self._started_batches: deque[tuple[Sequence[bytes], Answers]] = deque()

    @property
    def is_simple(self) -> bool:
        """Whether the script compiles to native steps. Such a script neither loads nor writes."""
        return self._steps is not None

    @property
    def is_short(self) -> bool:
        """Whether a few calls at a time run in this process."""
        return self._scripts.is_short(self._program)

    @property
    def has_plain_arguments(self) -> bool:
        """Whether the arguments fit on one short line. Otherwise no call is made."""
        return len(self._arguments) <= SCRIPT_SHORT_INPUT_SIZE_MAX and b"\n" not in self._arguments

    @property
    def is_proven(self) -> bool:
        """Whether the last calls in children were all plain."""
        return self._is_proven

    def begin(self, documents: Sequence[bytes]) -> bool:
        """Start a child process on documents that will later be passed to `run`, in the same order.

        Return False, and start nothing, if that would not be worthwhile.
        """
        if self.is_simple or not self._is_proven or len(documents) <= SCRIPT_SHORT_CALLS_MAX:
            return False
        if sum(map(len, documents)) > SCRIPT_AHEAD_SIZE_BYTES_MAX:
            return False
        calls = [self._make_call(part) for part in parts_of(documents)]
        self._started_batches.append((documents, self._scripts.begin(self._program, calls).result))
        return True

    def forget_begun(self) -> None:
        """Give up the documents that were begun, so that `run` takes any others."""
        self._started_batches.clear()

    def run(self, documents: Sequence[bytes]) -> list[bytes]:
        """Return the JSON result for each document, or b"" where the call was not made.

        The documents must be JSON without line breaks. Raises ScriptWouldBlock on the event loop if a child is needed.
        """
        if self._started_batches:
            started_documents, wait = self._started_batches.popleft()
            assert started_documents == documents, "documents are run in the order in which they were begun"
            results = _collect_results(list(parts_of(documents)), wait)
            self._is_proven = all(results)
            return results
        if not self.has_plain_arguments:
            return [b""] * len(documents)
        results = self.run_steps(documents)
        unmade_positions = [position for position, result in enumerate(results) if not result]
        for position, result in zip(
            unmade_positions, self.run_in_engine([documents[position] for position in unmade_positions]), strict=True
        ):
            results[position] = result
        return results

    def run_in_engine(self, lines: Sequence[bytes]) -> list[bytes]:
        """As `run`, without native steps.

        A line is a document, or an array of a document, the values of the program's further names, and perhaps the
        fields that an index stores.
        """
        if self._batches_to_skip:
            self._batches_to_skip -= 1
            return [b""] * len(lines)
        if not lines or not self.has_plain_arguments:
            return [b""] * len(lines)
        if len(lines) == 1:
            return self._try_single(lines[0])
        results = self._run_children(lines) if len(lines) > SCRIPT_SHORT_CALLS_MAX else self._run_few(lines)
        self._batches_to_skip = 0 if all(results) else SCRIPT_MANY_PAUSE_BATCHES
        return results

    def run_joined(self, lines: bytes) -> bytes:
        """Like `run_in_engine`, but for one part whose lines are already joined. `has_plain_arguments` must be true.

        In the returned bytes, each result is preceded by a line break. From the first call that was not made, the
        results are empty or missing.
        """
        call = self._make_call([lines])
        if len(call.text) > SCRIPT_SHORT_INPUT_SIZE_MAX:  # smaller parts may still run in this process
            return b"\n".join([b"", *self._run_few(lines.split(b"\n"))])
        try:
            (answer,) = self._call_with_loads(self._scripts, call)
        except JavaScriptError:
            return b""
        return b"" if isinstance(answer, JavaScriptError) else answer

    def run_steps(self, documents: Sequence[bytes]) -> list[bytes]:
        """As `run`, with native steps only."""
        if self._steps is None:
            return [b""] * len(documents)
        results = []
        growth_left_bytes = SCRIPT_PART_SIZE_BYTES  # by which the results may be larger than the documents
        for part in parts_of(documents):
            jobs.check()
            lines = b"\n".join(part)
            output = self._steps.run(lines, self._arguments)
            results += output.split(b"\n")
            growth_left_bytes -= len(output) - len(lines)
            if growth_left_bytes < 0:
                break
        return results + [b""] * (len(documents) - len(results))

    def _try_single(self, line: bytes) -> list[bytes]:
        """Make a single call of a query in this process. This is worthwhile because it reads documents only partially.

        The call never goes to a child, where a script that does not end would use up its time twice.
        """
        call = self._make_call([line])
        if self._load is None or len(call.text) > SCRIPT_SHORT_INPUT_SIZE_MAX or not self.is_short:
            return [b""]
        self._scripts.workers.check()
        return self._run_loading(self._scripts.engine, [line], call)

    def _run_few(self, documents: Sequence[bytes]) -> list[bytes]:
        """Run part after part while all calls are plain, in this process if the program is short."""
        results: list[bytes] = []
        for part in parts_of(documents):
            results += self._run_loading(self._scripts, part, self._make_call(part))
            if not all(results):
                break
        return results + [b""] * (len(documents) - len(results))

    def _run_loading(self, runner: ProgramRunner, part: Sequence[bytes], call: ProgramCall) -> list[bytes]:
        """Return the JSON for each document of a part, as `_call_with_loads` makes it."""
        return _collect_results([part], partial(self._call_with_loads, runner, call))

    def _call_with_loads(self, runner: ProgramRunner, call: ProgramCall) -> list[bytes | JavaScriptError]:
        """Make the call of a part, which may load documents up to the limits of one part."""
        self._loaded_bytes = 0
        if self._snapshot is None:
            return runner.run(self._program, [call])
        limits = (SCRIPT_SHORT_INPUT_SIZE_MAX, SCRIPT_MANY_LOADS_SIZE_BYTES, SCRIPT_FETCH_COST_BYTES)
        with ScriptLoads(self._snapshot, *limits) as loader:
            call.loader = loader
            return runner.run(self._program, [call])

    def _fetch(self, part: str, id: str) -> bytes | None:
        """Return a document that a call loads, or None to make the call not plain. No such call fetches values."""
        if self._load is None or self._loaded_bytes > SCRIPT_MANY_LOADS_SIZE_BYTES:
            return None
        document = self._load(id) or b"null"
        self._loaded_bytes += len(document) + SCRIPT_FETCH_COST_BYTES
        return document if len(document) <= SCRIPT_SHORT_INPUT_SIZE_MAX else None

    def _run_children(self, documents: Sequence[bytes]) -> list[bytes]:
        """Run a large batch in child processes, and note whether all its calls were plain."""
        parts = list(parts_of(documents))
        # Try an unproven script on a single part, so that an endless loop uses up the time of only one call.
        trial_part_count = 0 if self._is_proven else 1
        results = self._run_parts(parts[:trial_part_count])
        if all(results):
            results += self._run_parts(parts[trial_part_count:])
        self._is_proven = all(results)
        return results + [b""] * (len(documents) - len(results))

    def _run_parts(self, parts: Sequence[Sequence[bytes]]) -> list[bytes]:
        calls = [self._make_call(part) for part in parts]
        return _collect_results(parts, partial(self._scripts.run_side_by_side, self._program, calls))

    def _make_call(self, documents: Sequence[bytes]) -> ProgramCall:
        """Build the call of `run_many` in prelude.js: the arguments on the first line, and then a document on each."""
        return ProgramCall(RUN_MANY, b"\n".join([self._arguments, *documents]), self._fetch)


def _collect_results(parts: Sequence[Sequence[bytes]], wait: Answers) -> list[bytes]:
    """Wait for the calls of some parts, and return the JSON for each document, or b"" if its call was not made."""
    results = []
    try:
        outputs = wait()
    except JavaScriptError as error:
        outputs = [error] * len(parts)
    for part, output in zip(parts, outputs, strict=True):
        part_results = [] if isinstance(output, JavaScriptError) else output.split(b"\n")[1:]
        results += part_results + [b""] * (len(part) - len(part_results))
    return results


def parts_of(documents: Sequence[bytes]) -> Iterator[Sequence[bytes]]:
    """Split documents into consecutive parts of at most SCRIPT_MANY_SIZE_BYTES.

    A larger document is a part by itself.
    """
    offsets = list(accumulate(map(len, documents), initial=0))  # the total size of the documents before each one
    start = 0
    while start < len(documents):
        end = max(start + 1, bisect_right(offsets, offsets[start] + SCRIPT_MANY_SIZE_BYTES) - 1)
        yield documents[start:end]
        start = end

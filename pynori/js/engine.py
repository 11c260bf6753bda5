"""Runs JavaScript programs in quickjs-ng, within limits on time, memory and stack. Input and output are JSON.

A `Program` consists of a kind (such as "patch" or "map", see `prelude.js`), source texts, and names. A `ScriptContext`
is an interpreter in which one program has been compiled. `ScriptEngine` keeps contexts for later calls of the same
program, and lends each to one caller at a time. A context is discarded when a call hits a limit. Scripts cannot reach
Python. `prelude.js` lists everything that they can reach.

The binding (`pynori_core.scripts`) releases the GIL while a script runs, but the calling thread waits for it. A call's
time is the CPU time of that thread. QuickJS checks it only between the steps of a script, and a single step may take
minutes. So a program that is not known to have short steps must run in a process that can be killed. `scripts.py` makes
that decision.
"""

from __future__ import annotations

import mmap
import re
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

import msgspec
from pynori_core.scripts import Interpreter, ScriptStopped, load_library

from pynori.errors import JavaScriptError, JavaScriptParseError
from pynori.js.partial import wanted_names
from pynori.js.stateless import is_stateless
from pynori.js_syntax.facts import facts_of
from pynori.limits import (
    MIB,
    SCRIPT_CONTEXTS_MAX,
    SCRIPT_GROWN_MEMORY_SIZE_BYTES_MAX,
    SCRIPT_INCLUDES_MAX,
    SCRIPT_MEMORY_SIZE_BYTES_MAX,
    SCRIPT_OUTPUT_SIZE_MAX,
    SCRIPT_SIZE_BYTES_MAX,
    SCRIPT_STACK_SIZE_BYTES_MAX,
    SCRIPT_TIME_MS_MAX,
    SCRIPT_WRITES_MAX,
)
from pynori.runtime.scheduling import jobs
from pynori.runtime.system.borrowed import explain_unusable
from pynori.runtime.system.isolation import isolate
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.threadsafe.locking import Locked

if TYPE_CHECKING:
    from pynori.js.null_safe import NullSafe

PRELUDE = Path(__file__).with_name("prelude.js").read_text("utf-8")
# What only some programs use is loaded when a program names it.
LIBRARY = Path(__file__).with_name("library.js").read_text("utf-8")
GUARD = Path(__file__).with_name("guard.js").read_text("utf-8")
CRYPTO = Path(__file__).with_name("crypto.js").read_text("utf-8")
LIBRARY_NAMES = frozenset(
    ["startsWith", "endsWith", "regex", "lastModified", "scalarToRawString", "compareDates", "convertToTimeSpanString",
     "convertJsTimeToTimeSpanString", "toStringWithFormat", "spatial", "tryConvertToNumber", "recurse", "Raven_Min",
     "Raven_Max", "format"]
)  # fmt: skip
# Optional script files. Each is loaded for the listed kinds of programs, if they have one of the listed words.
EXTENSIONS: dict[str, tuple[tuple[str, ...], tuple[str, ...]]] = {
    "extensions.js": (
        ("patch", "project"),
        ("counter", "counterRaw", "incrementCounter", "deleteCounter", "attachments", "archiveAt", "unarchive"),
    ),
    "series.js": (("patch", "project"), ("timeseries",)),
    "attachment_texts.js": (("map",), ("loadAttachment", "loadAttachments")),
}
DEFINE_TIME_MS = 1_000  # to compile a program, and to run the top level of an index's sources
GUARDED_DEFINE_TIME_MS = 50  # the same on the event loop

PROGRAM_CONTEXTS_MAX = 8  # kept for one program, which several threads may run at the same time

# For these kinds, `Program.names` are aliases that become parameters. For the others, they are additional sources.
NAMING_KINDS = ("patch", "project")

RUN = "run"
RUN_MANY = "run_many"  # plain calls, a line each (many.py)
RUN_FETCHING = "run_fetching"  # in a child process, which asks its parent for each document that the script loads

# Takes ("loaded", id) or ("values", key), and returns the JSON of a document or of a compare-exchange value, or null.
# It may also return None, and the call then asks for the document and is repeated.
Fetch = Callable[[str, str], bytes | None]


class Program(msgspec.Struct, frozen=True, cache_hash=True):
    """What is compiled. `kinds` in prelude.js says what the kinds, sources and names mean.

    realm: the owner. Two realms never share a context, in which one call could leave something for the next.
    memory_size_bytes_max: the owner's own limit; 0: it has none.
    """

    kind: str
    sources: tuple[str, ...]
    names: tuple[str, ...] = ()
    realm: str = ""
    memory_size_bytes_max: int = 0

    def check(self) -> None:
        """Raise JavaScriptError if the program is too large, is not valid text, or has an invalid alias."""
        size = 0
        for source in (*self.sources, *self.names):
            try:
                size += len(source.encode())
            except UnicodeEncodeError:
                raise JavaScriptError("a script must be valid Unicode") from None
            if "\0" in source:
                raise JavaScriptError("a script must not contain a NUL character")
        if self.kind in NAMING_KINDS and not all(name.replace("$", "_").isidentifier() for name in self.names):
            raise JavaScriptError("an alias that a script uses must be a JavaScript identifier")
        if size > SCRIPT_SIZE_BYTES_MAX:
            raise JavaScriptError(f"a script is larger than SCRIPT_SIZE_BYTES_MAX ({SCRIPT_SIZE_BYTES_MAX})")


@dataclass(frozen=True, slots=True)
class ScriptLimits:
    """What one call may use."""

    time_ms: int = SCRIPT_TIME_MS_MAX
    memory_size_bytes: int = SCRIPT_MEMORY_SIZE_BYTES_MAX
    stack_size_bytes: int = SCRIPT_STACK_SIZE_BYTES_MAX
    is_guarded: bool = False  # Load guard.js, which abandons a call before it takes a long step.

    def for_input(self, size: int) -> ScriptLimits:
        """Return the limits for a call whose input has `size` bytes.

        Each megabyte adds the base time once more, and half of the base memory. Guarded limits never grow.
        """
        megabytes = size // MIB
        if not megabytes or self.is_guarded:
            return self
        memory = self.memory_size_bytes
        grown = min(memory + megabytes * memory // 2, max(memory, SCRIPT_GROWN_MEMORY_SIZE_BYTES_MAX))
        return replace(self, time_ms=self.time_ms * (1 + megabytes), memory_size_bytes=grown)


class ScriptTooSlow(JavaScriptError):
    """The script has used up its time. A caller with more time may run it again, since a call changes nothing."""

    code = "script_too_slow"


class ProgramCall(msgspec.Struct):
    """One call of a program: the operation, and the text that goes in, which may be UTF-8.

    fetch: gives a call in this process the documents that it loads. A call in a child process asks for them.
    loader: what `ScriptLoads` gives. It takes the place of `fetch` for ordinary documents.
    """

    operation: str
    text: str | bytes
    fetch: Fetch | None = None
    loader: object = None

    def encoded(self) -> bytes:
        return self.text.encode() if isinstance(self.text, str) else self.text


class ProgramRunner(Protocol):
    """Runs programs: in this process (ScriptEngine) or in a child (ScriptWorkers)."""

    def define(self, program: Program) -> Any:
        """Compile a program, and return its description, such as what an index maps. Raises JavaScriptError."""

    def run(self, program: Program, calls: Sequence[ProgramCall]) -> list[bytes | JavaScriptError]:
        """Make the calls, and return each one's output or error. Raises JavaScriptError if compiling fails."""


@runtime_checkable
class FetchingRunner(Protocol):
    """A runner that can hand documents to a call while it runs."""

    def run_fetching(self, program: Program, text: str | bytes, fetch: Fetch) -> bytes | JavaScriptError:
        """Make one call, and return its output or error. A JavaScriptError from `fetch` ends the call."""


class ErrorAnswer(msgspec.Struct):
    """What the prelude says about a script that failed."""

    error: str
    line: int
    column: int
    text: int  # position among sources and names; -1: not known


decode_error = msgspec.json.Decoder(ErrorAnswer).decode
ERROR_BEGIN = b'{"error":'
# Half a surrogate pair in JSON, or an escaped backslash, after which no escape begins. See `readable` in prelude.js.
HALF_PAIR = re.compile(rb"(\\\\)|\\ud[89a-f][0-9a-f]{2}")
GIVEN_UP = b'{"given_up":true}'
STACK_OVERFLOW = "RangeError: Maximum call stack size exceeded"


@cache
def load_engine() -> None:
    """Load the library of quickjs-ng. This waits for the first script, since many processes never run one."""
    module = find_spec("_quickjs")
    if module is None or module.origin is None:
        raise ImportError(explain_unusable(["quickjs-ng"], "JavaScript", "the module _quickjs"))
    try:
        load_library(isolate(module.origin, "JS_GetVersion"))
    except ImportError as error:
        message = explain_unusable(["quickjs-ng"], "JavaScript", error)
        if ".abi3." not in module.origin:  # Python prefers the module of the same name that `quickjs` installs.
            message = f"{module.origin} may belong to the package quickjs. If so, uninstall that first. {message}"
        raise ImportError(message) from None


class ScriptContext:
    """An interpreter with one compiled program. Only one thread at a time may use it."""

    __slots__ = (
        "_interpreter", "_limits", "_memory_max", "_program", "_reads_partially", "_texts", "described", "spoilt",
    )  # fmt: skip

    def __init__(self, program: Program, limits: ScriptLimits) -> None:
        """Compile a program in a new context."""
        from pynori.js.null_safe import NullSafe, null_safe  # like the engine, when the first script runs

        program.check()
        self.spoilt = False  # a limit was reached: not to be used again
        self._program = program
        self._reads_partially = program.kind == "project"
        self._limits = limits
        self._memory_max = program.memory_size_bytes_max or sys.maxsize
        # Sources as they are compiled, then names, which for an index are sources too.
        sources = [null_safe(source, is_projection=program.kind == "project") for source in program.sources]
        names = [null_safe(name) for name in program.names]
        originals = [NullSafe(text) for text in (*program.sources, *program.names)]
        try:
            self._start(program.kind, [*sources, *names], len(sources), limits)
        except JavaScriptError:
            if [*sources, *names] == originals:
                raise
            # Compile the original text instead. An error then refers to what the user wrote, and if only the null-safe
            # rewrite was at fault, the program runs.
            self._start(program.kind, originals, len(sources), limits)

    def _start(self, kind: str, texts: Sequence[NullSafe], source_count: int, limits: ScriptLimits) -> None:
        """Create the interpreter and compile the program. `texts` has `source_count` sources, and then the names."""
        load_engine()
        self._texts = texts
        self._interpreter = Interpreter(limits.stack_size_bytes, min(limits.memory_size_bytes, self._memory_max))
        try:
            self._interpreter.start(PRELUDE)
        except ScriptStopped as error:
            raise self._limit_error(str(error)) from None
        for extension in _extensions_for(self._program, limits.is_guarded):
            self.call("extend", extension.encode())
        define_time_ms = min(DEFINE_TIME_MS, GUARDED_DEFINE_TIME_MS) if limits.is_guarded else DEFINE_TIME_MS
        self.allow(replace(limits, time_ms=define_time_ms))
        definition = {
            "kind": kind,
            "sources": [source.text for source in texts[:source_count]],
            "names": [source.text for source in texts[source_count:]],
            "limits": (SCRIPT_WRITES_MAX, SCRIPT_INCLUDES_MAX, SCRIPT_OUTPUT_SIZE_MAX),
            "wanted": wanted_names(self._program.sources) if self._reads_partially else [],
            "stateless": kind in NAMING_KINDS and is_stateless(self._program.sources),
        }
        try:
            answer = self.call("define", msgspec.json.encode(definition))
        except JavaScriptError as error:
            raise definition_error(error) from None
        self.described = msgspec.json.decode(answer)["described"]
        self.allow(limits)

    def allow(self, limits: ScriptLimits) -> None:
        """Set the time and memory of the next calls, and of one that is running."""
        self._limits = limits
        self._interpreter.limit(limits.time_ms, min(limits.memory_size_bytes, self._memory_max))

    def call(self, operation: str, text: bytes, fetch: Fetch | None = None, loader: object = None) -> bytes:
        """Run one operation of the prelude and return its output. Raises JavaScriptError, and what `fetch` raises."""
        try:
            answer = self._interpreter.call(operation, text, fetch, loader)
        except ScriptStopped as error:
            self.spoilt = True
            raise self._limit_error(str(error)) from None
        if self._interpreter.lacks:
            self._restart_with_whole_documents()
            return self.call(operation, text, fetch, loader)
        if answer == GIVEN_UP:
            raise ScriptTooSlow("the script takes too long for the event loop")
        if b"\\ud" in answer:
            answer = HALF_PAIR.sub(lambda escape: escape[1] or "\ufffd".encode(), answer)
        if answer.startswith(ERROR_BEGIN):
            raise self._failure(answer)
        return answer

    def _restart_with_whole_documents(self) -> None:
        """Replace the interpreter, because the script has kept a partial document from an earlier call."""
        self._reads_partially = False
        self.spoilt = True  # until the new one is complete
        self._start(self._program.kind, self._texts, len(self._program.sources), self._limits)
        self.spoilt = False

    def _failure(self, answer: bytes) -> JavaScriptError:
        """Turn the prelude's report of a failed script into an error, with its column in the original source."""
        failure = decode_error(answer)
        if failure.error.startswith("InternalError: out of memory"):
            self.spoilt = True
            return self._limit_error(failure.error)
        if self._limits.is_guarded and failure.error.startswith(STACK_OVERFLOW):
            return ScriptTooSlow("the script needs too much stack for the event loop")
        column = failure.column
        if failure.text >= 0:
            column = self._texts[failure.text].original_column(failure.line, column)
        return JavaScriptError(failure.error, failure.line, column)

    def _limit_error(self, message: str) -> JavaScriptError:
        """The error for a script that a limit has stopped."""
        if "interrupted" in message:
            time_ms = self._limits.time_ms
            return ScriptTooSlow(f"the script took longer than SCRIPT_TIME_MS_MAX ({time_ms}), and was stopped")
        if "out of memory" in message:
            if self._limits.is_guarded:
                return ScriptTooSlow("the script needs too much memory for the event loop")
            size_bytes = self._limits.memory_size_bytes
            unused_bytes = min(size_bytes, self._memory_max) - self._interpreter.used_memory_bytes
            _require_memory(max(unused_bytes, mmap.PAGESIZE))
            if self._memory_max < size_bytes:
                return JavaScriptError(
                    f"the script needs more memory than Limits.MaxScriptMemoryInMb ({self._memory_max // MIB}). "
                    "Do less in one call, or ask an operator to raise the limit."
                )
            return JavaScriptError(f"the script needs more memory than SCRIPT_MEMORY_SIZE_BYTES_MAX ({size_bytes})")
        return JavaScriptError(message.partition("\n")[0])


def _extensions_for(program: Program, is_guarded: bool) -> list[str]:
    """Return the sources that the prelude needs for a program, in the order in which they are loaded."""
    words = {*facts_of(*program.sources).words, *facts_of(*program.names).words}
    extensions = []
    if not words.isdisjoint(LIBRARY_NAMES):
        extensions.append(LIBRARY)
    if "crypto" in words:
        seed = SystemRand().random_bytes(32).hex()
        extensions.append(f"() => ({{ crypto: {CRYPTO}('{seed}') }})")
    files = ["etl.js"] if program.kind == "etl" else []
    for file, (kinds, names) in EXTENSIONS.items():
        if program.kind in kinds and not words.isdisjoint(names):
            files.append(file)
    extensions += [Path(__file__).with_name(file).read_text("utf-8") for file in files]
    if is_guarded:
        extensions.append(GUARD)
    return extensions


def _require_memory(size_bytes: int) -> None:
    """Raise MemoryError if the operating system refuses to allocate this much.

    QuickJS reports a refusal by the system and its own memory limit in the same way. This test tells them apart.
    """
    try:
        mmap.mmap(-1, size_bytes, mmap.MAP_PRIVATE).close()
    except OSError:
        raise MemoryError("the system has refused memory to a script") from None


def definition_error(error: JavaScriptError) -> JavaScriptError:
    """Return the error to raise for a program that does not compile: a SyntaxError becomes JavaScriptParseError."""
    if not str(error).startswith("SyntaxError"):
        return error
    parse_error = JavaScriptParseError(str(error))
    parse_error.line, parse_error.column = error.line, error.column
    return parse_error


class ScriptEngine(Locked):
    """Runs programs in this process. It keeps their contexts and drops those that were not used for longest."""

    def __init__(self, limits: ScriptLimits | None = None, contexts_max: int = SCRIPT_CONTEXTS_MAX) -> None:
        super().__init__()
        self.limits = limits or ScriptLimits()
        self._program_contexts_max = min(contexts_max, PROGRAM_CONTEXTS_MAX)
        # A context is taken out while it is in use, so that no two threads meet in it.
        self._idle: LruCache[Program, list[ScriptContext]] = LruCache(contexts_max)

    def define(self, program: Program) -> Any:
        """Compile a program, and return its description, such as what an index maps. Raises JavaScriptError."""
        script = self._take(program)
        self._give_back(program, script)
        return script.described

    def run(self, program: Program, calls: Sequence[ProgramCall]) -> list[bytes | JavaScriptError]:
        """Make the calls, and return each one's output or error. Raises JavaScriptError if compiling fails."""
        script = self._take(program)
        answers: list[bytes | JavaScriptError] = []
        try:
            for call in calls:
                jobs.check()
                try:
                    answers.append(self._call(script, call))
                except JavaScriptError as error:
                    if self.limits.is_guarded and isinstance(error, ScriptTooSlow):
                        return answers + [error] * (len(calls) - len(answers))  # the rest needs a child process
                    answers.append(error)
                    if script.spoilt:
                        script = ScriptContext(program, self.limits)
        finally:
            if not script.spoilt:
                self._give_back(program, script)
        return answers

    def _call(self, script: ScriptContext, call: ProgramCall) -> bytes:
        limits = self.limits.for_input(len(call.text))
        if limits is self.limits:
            return script.call(call.operation, call.encoded(), call.fetch, call.loader)
        script.allow(limits)
        try:
            return script.call(call.operation, call.encoded(), call.fetch, call.loader)
        finally:
            script.allow(self.limits)

    def _take(self, program: Program) -> ScriptContext:
        with self._lock:
            contexts = self._idle.get(program)
            if contexts:
                return contexts.pop()
        return ScriptContext(program, self.limits)

    def _give_back(self, program: Program, script: ScriptContext) -> None:
        with self._lock:
            contexts = self._idle.get(program)
            if contexts is None:
                self._idle.put(program, [script])
            elif not contexts:  # The cache entry still has the size of at least one context.
                contexts.append(script)
            elif len(contexts) < self._program_contexts_max:
                self._idle.put(program, [*contexts, script], size=len(contexts) + 1)

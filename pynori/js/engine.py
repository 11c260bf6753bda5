"""Runs programs of JavaScript in contexts of quickjs-ng: text in, text out, within limits of time, memory and stack.

A Program is what is compiled: a kind of `prelude.js`, the texts of its sources, and names. A context holds one program.
It is kept for the next call of the same program, and one caller at a time uses it. A context whose call hits a limit is
thrown away. Scripts cannot reach Python; `prelude.js` lists everything that they can reach.

The binding releases the GIL while a script runs, but the thread waits for the script. The engine looks at the time only
between steps of a script, and a step may take minutes. So a program that is not known to have short steps belongs into
a process that can be killed: scripts.py decides. The time of a call is the processor time of the whole process.
"""

from __future__ import annotations

import mmap
import re
import sys
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

import msgspec

from pynori.errors import JavaScriptError, JavaScriptParseError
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
from pynori.runtime.cache import LruCache
from pynori.runtime.rand import SystemRand
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori.js.null_safe import NullSafe

PRELUDE = Path(__file__).with_name("prelude.js").read_text("utf-8")
# What only some programs use is loaded when a program names it.
LIBRARY = Path(__file__).with_name("library.js").read_text("utf-8")
CRYPTO = Path(__file__).with_name("crypto.js").read_text("utf-8")
NAMES_CRYPTO = re.compile(r"\bcrypto\b")
NAMES_LIBRARY = re.compile(
    r"\b(?:startsWith|endsWith|regex|lastModified|scalarToRawString|compareDates|convertJsTimeToTimeSpanString"
    r"|convertToTimeSpanString|toStringWithFormat|spatial|tryConvertToNumber|recurse|Raven_Min|Raven_Max|format)\b"
)
# Optional script files. Each is loaded for the listed kinds of programs, if their text matches the pattern.
EXTENSIONS: dict[str, tuple[tuple[str, ...], re.Pattern[str]]] = {
    "extensions.js": (
        ("patch", "project"),
        re.compile(r"\b(?:counter|counterRaw|incrementCounter|deleteCounter|attachments|archiveAt|unarchive)\b"),
    ),
    "series.js": (("patch", "project"), re.compile(r"\btimeseries\b")),
    "etl.js": (("etl",), re.compile("")),
    "attachment_texts.js": (("map",), re.compile(r"\bloadAttachments?\b")),
}
GIVE = "{const given = (%s);for (const name in given) Object.defineProperty(globalThis, name, { value: given[name] });}"
DEFINE_TIME_MS = 1_000  # to compile the prelude and a program

NAMING_KINDS = ("patch", "project")  # their names become parameters; those of other kinds are sources

RUN = "run"
RUN_EXACT = "run_exact"  # numbers that JavaScript would change keep their text; slower
RUN_MANY = "run_many"  # plain calls, a line each (many.py)
RUN_FETCHING = "run_fetching"  # exact, and gets what it loads at once; only the end of its process stops it

# ("loaded", id) or ("values", key) -> the JSON of a document or of a compare-exchange value, or null
Fetch = Callable[[str, str], bytes]


@dataclass(frozen=True, slots=True)
class Program:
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
    is_guarded: bool = False  # long steps and long repetitions are given up, as `guard` in prelude.js says

    def for_input(self, size: int) -> ScriptLimits:
        """The limits of a call whose documents have this size: each megabyte adds the time, and half of the memory."""
        megabytes = size // MIB
        if not megabytes or self.is_guarded:
            return self
        memory = self.memory_size_bytes
        grown = min(memory + megabytes * memory // 2, max(memory, SCRIPT_GROWN_MEMORY_SIZE_BYTES_MAX))
        return replace(self, time_ms=self.time_ms * (1 + megabytes), memory_size_bytes=grown)


class ScriptTooSlow(JavaScriptError):
    """The script has used up its time. A caller with more time may run it again, since a call changes nothing."""

    code = "script_too_slow"


class ProgramCall(msgspec.Struct, array_like=True):
    """One call of a program: the operation, and the text that goes in, which may be UTF-8."""

    operation: str
    text: str | bytes

    def decoded(self) -> str:
        return self.text if isinstance(self.text, str) else self.text.decode()

    def encoded(self) -> bytes:
        return self.text.encode() if isinstance(self.text, str) else self.text


class ProgramRunner(Protocol):
    """Runs programs: in this process (ScriptEngine) or in a child (ScriptWorkers)."""

    def define(self, program: Program) -> Any:
        """Compile; returns what the program says of itself. Raises JavaScriptError."""

    def run(self, program: Program, calls: Sequence[ProgramCall]) -> list[bytes | JavaScriptError]:
        """The text that each call gives, or how it failed. Raises JavaScriptError when the program does not compile."""


@runtime_checkable
class FetchingRunner(Protocol):
    """A runner that can hand documents to a call while it runs."""

    def run_fetching(self, program: Program, text: str | bytes, fetch: Fetch) -> bytes | JavaScriptError:
        """The text that one call gives, or how it failed. A JavaScriptError of `fetch` ends the call."""


class ErrorAnswer(msgspec.Struct):
    """What the prelude says about a script that failed."""

    error: str
    line: int
    column: int
    text: int  # position among sources and names; -1: not known


decode_error = msgspec.json.Decoder(ErrorAnswer).decode
decode_text = msgspec.json.Decoder(str).decode
ERROR_BEGIN = '{"error":'
GIVEN_UP = '{"given_up":true}'


class ScriptContext:
    """One context with one program."""

    __slots__ = ("_context", "_fetch", "_host", "_limits", "_memory_max", "_texts", "_thrown", "described", "spoilt")

    def __init__(self, program: Program, limits: ScriptLimits, fetch: Fetch | None = None) -> None:
        """Compile a program in a new context. `fetch` serves the calls of RUN_FETCHING."""
        from pynori.js.null_safe import NullSafe, null_safe  # like the engine, when the first script runs

        program.check()
        self.spoilt = False  # a limit was reached: not to be used again
        self._limits = limits
        self._memory_max = program.memory_size_bytes_max or sys.maxsize
        self._fetch = fetch
        # Sources as they are compiled, then names, which for an index are sources too.
        sources = [null_safe(source, is_projection=program.kind == "project") for source in program.sources]
        names = [null_safe(name) for name in program.names]
        plain = [NullSafe(text) for text in (*program.sources, *program.names)]
        try:
            self._start(program.kind, [*sources, *names], len(sources), limits)
        except JavaScriptError:
            if [*sources, *names] == plain:
                raise
            # Compile the original text instead. An error then refers to what the user wrote, and if only the null-safe
            # rewrite was at fault, the program runs.
            self._start(program.kind, plain, len(sources), limits)

    def _start(self, kind: str, texts: Sequence[NullSafe], sources: int, limits: ScriptLimits) -> None:
        import quickjs  # type: ignore[import-untyped]

        self._thrown: type[Exception] = quickjs.JSException
        self._texts = texts
        self._context = quickjs.Context()
        self._context.set_max_stack_size(limits.stack_size_bytes)
        self._context.set_memory_limit(min(limits.memory_size_bytes, self._memory_max))
        if (fetch := self._fetch) is not None:
            self._context.add_callable("__fetch", lambda part, name: fetch(part, decode_text(name)).decode())
        self._host = self._context.eval(PRELUDE)
        if any(NAMES_LIBRARY.search(one.text) for one in texts):
            self._host("extend", LIBRARY)
        if any(NAMES_CRYPTO.search(one.text) for one in texts):
            self._context.eval(GIVE % f"{{ crypto: {CRYPTO}('{SystemRand().random_bytes(32).hex()}') }}")
        for file, (kinds, names) in EXTENSIONS.items():
            if kind in kinds and any(names.search(one.text) for one in texts):
                self._host("extend", Path(__file__).with_name(file).read_text("utf-8"))
        self._context.set_time_limit(DEFINE_TIME_MS / 1_000)
        form = {
            "kind": kind,
            "sources": [one.text for one in texts[:sources]],
            "names": [one.text for one in texts[sources:]],
            "guarded_ms": limits.time_ms if limits.is_guarded else 0,
            "limits": (SCRIPT_WRITES_MAX, SCRIPT_INCLUDES_MAX, SCRIPT_OUTPUT_SIZE_MAX),
        }
        try:
            answer = self.call("define", msgspec.json.encode(form).decode())
        except JavaScriptError as error:
            raise definition_error(error) from None
        self.described = msgspec.json.decode(answer)["described"]
        self.allow(limits)

    def allow(self, limits: ScriptLimits) -> None:
        """Set time and memory. The binding calls no Python under a time limit, so a context that fetches has none."""
        self._limits = limits
        self._context.set_memory_limit(min(limits.memory_size_bytes, self._memory_max))
        self._context.set_time_limit(limits.time_ms / 1_000 if self._fetch is None else -1)

    def call(self, operation: str, text: str) -> str:
        """One operation of the prelude. Raises JavaScriptError."""
        try:
            answer: str = self._host(operation, text)
        except self._thrown as error:
            self.spoilt = True
            raise self._limit_error(str(error)) from None
        if answer == GIVEN_UP:
            raise ScriptTooSlow("the script takes too long for the event loop")
        if answer.startswith(ERROR_BEGIN):
            raise self._failure(answer)
        return answer

    def _failure(self, answer: str) -> JavaScriptError:
        failure = decode_error(answer)
        if failure.error.startswith("InternalError: out of memory"):
            self.spoilt = True
            return self._limit_error(failure.error)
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
            unused_bytes = min(size_bytes, self._memory_max) - self._context.memory()["malloc_size"]
            _require_memory(max(unused_bytes, mmap.PAGESIZE))
            if self._memory_max < size_bytes:
                return JavaScriptError(
                    f"the script needs more memory than Limits.MaxScriptMemoryInMb ({self._memory_max // MIB}). "
                    "Do less in one call, or ask an operator to raise the limit."
                )
            return JavaScriptError(f"the script needs more memory than SCRIPT_MEMORY_SIZE_BYTES_MAX ({size_bytes})")
        return JavaScriptError(message.partition("\n")[0])


def _require_memory(size_bytes: int) -> None:
    """Raise MemoryError if the system refuses so much. The engine reports that just as it reports its own limit."""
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


class ScriptEngine:
    """Runs programs in this process. It keeps their contexts and drops those that were not used for longest."""

    def __init__(self, limits: ScriptLimits | None = None, contexts_max: int = SCRIPT_CONTEXTS_MAX) -> None:
        self.limits = limits or ScriptLimits()
        # A context is taken out while it is in use, so that no two threads meet in it.
        self._idle: LruCache[Program, ScriptContext] = LruCache(contexts_max)

    def define(self, program: Program) -> Any:
        """Compile; returns what the program says of itself. Raises JavaScriptError."""
        script = self._take(program)
        self._idle.put(program, script)
        return script.described

    def run(self, program: Program, calls: Sequence[ProgramCall]) -> list[bytes | JavaScriptError]:
        """The text that each call gives, or how it failed. Raises JavaScriptError when the program does not compile."""
        script = self._take(program)
        answers: list[bytes | JavaScriptError] = []
        try:
            for call in calls:
                jobs.check()
                try:
                    answers.append(self._call(script, call).encode())
                except JavaScriptError as error:
                    if self.limits.is_guarded and isinstance(error, ScriptTooSlow):
                        return answers + [error] * (len(calls) - len(answers))  # the rest needs a child process
                    answers.append(error)
                    if script.spoilt:
                        script = ScriptContext(program, self.limits)
        finally:
            if not script.spoilt:
                self._idle.put(program, script)
        return answers

    def _call(self, script: ScriptContext, call: ProgramCall) -> str:
        limits = self.limits.for_input(len(call.text))
        if limits is self.limits:
            return script.call(call.operation, call.decoded())
        script.allow(limits)
        try:
            return script.call(call.operation, call.decoded())
        finally:
            script.allow(self.limits)

    def _take(self, program: Program) -> ScriptContext:
        script = self._idle.pop(program)
        return ScriptContext(program, self.limits) if script is None else script

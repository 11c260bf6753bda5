"""Runs the JavaScript within queries: projections, declared functions, regular expressions and custom sorters.

An expression runs on a batch of rows at once. It can use the query's alias, the aliases of `load`, the declared
functions, and parameters as `$name`. It loads documents from the snapshot that the whole query uses.

There are three ways to run it, from the fastest to the most general. A *simple* script runs as native steps, without
the JavaScript engine. A *plain* call only computes a value, so many can run in one call of that engine (`PlainCalls`).
Both return b"" for a row that they cannot handle, and `QueryScripts.run` then makes a full call for it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any

import msgspec

from pynori.documents.script_extensions import ANSWERS, answer
from pynori.errors import InvalidQuery, JavaScriptError, JavaScriptParseError, SorterDoesNotExist
from pynori.js.bridge import QUESTION, Input, Load, call_all, document_input
from pynori.js.engine import Program
from pynori.js.many import PlainCalls
from pynori.js.scripts import Scripts
from pynori.js_syntax.facts import facts_of
from pynori.letters import to_lower
from pynori.limits import SCRIPT_SHORT_CALLS_MAX
from pynori.queries.json_text import encode, quoted
from pynori.rql.ast import Query
from pynori.runtime.scheduling import jobs

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.queries.match.rows import Row

UNNAMED = "__document"  # the name of the document where the query gives it none
# A pattern may begin with flags as .NET writes them, such as `(?i)`.
_FIND = r"""(([, flags, source]) => {
    const pattern = new RegExp(source, [...'ims'].filter(flag => flags.includes(flag)).join(''));
    return args.texts.map(text => pattern.test(text));
})(/^((?:\(\?[ims]+\))*)(.*)$/s.exec(args.pattern))"""
FINDER = Program("project", (_FIND,), (UNNAMED,))


def sorter_program(code: str, realm: str = "") -> Program:
    """The program that sorts positions by a sorter, which is a function that compares two values."""
    text = (
        "(compare => { const given = args.values;"
        " return given.map((_, position) => position).sort((x, y) => compare(given[x], given[y])); })(\n"
        f"{code}\n)"
    )
    return Program("project", (text,), (UNNAMED,), realm)


def query_program(query: Query, text: str, further_names: Sequence[str] = (), realm: str = "") -> Program:
    """Return the program of an expression, with the query's declared functions and aliases."""
    declared = [declaration.script for declaration in query.declarations]
    loaded = [load.alias for load in query.loads]
    return Program("project", (text, *declared), (query.source.alias or UNNAMED, *loaded, *further_names), realm)


class QueryScripts:
    """The scripts of one query over one snapshot."""

    def __init__(
        self, query: Query, parameters: Mapping[str, Any], documents: DocumentSnapshot, scripts: Scripts,
        sorters: Mapping[str, str], value_of: Load, realm: str = "",
    ) -> None:  # fmt: skip
        """Prepare to run the scripts of a query.

        sorters: the code of the custom sorters, by name.
        value_of: returns the JSON of the compare-exchange value with a key.
        realm: the owner of the scripts, normally the database's id. Two realms never share a JavaScript context.
        """
        self._query = query
        self.answers = ANSWERS  # The functions that serve a script's reads of counters and other extensions.
        self._loaded_aliases = [load.alias for load in query.loads]
        self.has_loads = bool(query.loads)
        self._parameters = parameters
        self._documents = documents
        self._process = scripts
        self.included: dict[tuple[str, str], None] = {}  # (kind, id or key) that scripts want with the results
        self._sorters = sorters
        self._value_of = value_of
        self._realm = realm

    def runner(self, text: str, *further: str) -> Expression:
        """Return an Expression for some JavaScript.

        `further` names an extra variable that gets a value for each row.
        """
        program = query_program(self._query, text, further, self._realm)
        arguments = encode(self._parameters)
        return Expression(program, arguments, self, self.plain_calls(program, arguments))

    def plain_calls(self, program: Program, arguments: bytes) -> PlainCalls:
        """Return the plain calls of a program, which load documents from the query's snapshot."""
        return PlainCalls(self._process, program, arguments, self.load, self._documents)

    def find(self, pattern: str, texts: Sequence[str]) -> Sequence[bool]:
        """Return for each string whether the regular expression occurs in it. Raises JavaScriptError."""
        arguments = encode({"pattern": pattern, "texts": texts})
        (outcome,) = self._call(FINDER, [document_input(b"{}", None, arguments)])
        verdicts: list[bool] = msgspec.json.decode(outcome)
        return verdicts

    def sort(self, name: str, values: list[Any]) -> list[int]:
        """The positions of values in the order of a registered sorter. Raises SorterDoesNotExist, JavaScriptError."""
        code = next(
            (code for sorter_name, code in self._sorters.items() if to_lower(sorter_name) == to_lower(name)), None
        )
        if code is None:
            raise SorterDoesNotExist(f"There is no sorter with '{name}' name")
        program = sorter_program(code, self._realm)
        (outcome,) = self._call(program, [document_input(b"{}", None, encode({"values": values}))])
        positions: list[int] = msgspec.json.decode(outcome)
        return positions

    def load(self, id: str) -> bytes | None:
        if id.startswith(QUESTION):
            return answer(self._documents, id, self.answers)
        document = self._documents.get(id)
        return None if document is None else document.json

    def run(
        self, program: Program, arguments: bytes, rows: Sequence[Row], further: Sequence[bytes] = ()
    ) -> Iterator[bytes]:
        """Yield the JSON that the program gives for each row, and raise JavaScriptError at a row for which it fails.

        further: JSON, one for each row.
        """
        inputs = [
            document_input(
                row.json or b"{}", row.id or None, arguments, [*self.loaded(row), *further[position : position + 1]],
                kept=None if further else row.kept,
            )
            for position, row in enumerate(rows)
        ]  # fmt: skip
        try:
            yield from self._call(program, inputs)
        except JavaScriptParseError as error:
            raise InvalidQuery(f"the query contains an invalid script: {error}") from error

    def loaded(self, row: Row) -> list[bytes | None]:
        """The JSON of the documents that `load` names; None: there is none."""
        return [
            None if document is None else encode(document) for document in map(row.loaded.get, self._loaded_aliases)
        ]

    def _call(self, program: Program, inputs: Sequence[Input]) -> Iterator[bytes]:
        """Yield a program's result for each input.

        Raises JavaScriptError, and on the event loop ScriptWouldBlock if the calls have to go to a child process.
        """
        for outcome in call_all(self._process, program, inputs, self.load, self._value_of):
            if isinstance(outcome, JavaScriptError):
                raise outcome
            self.included.update(dict.fromkeys(outcome.includes))
            yield bytes(outcome.value) or b"null"


class Expression:
    """One expression, ready to run over rows."""

    __slots__ = ("_arguments", "_has_further_names", "_plain", "_program", "_scripts")

    def __init__(self, program: Program, arguments: bytes, scripts: QueryScripts, plain: PlainCalls) -> None:
        self._has_further_names = len(program.names) > 1
        self._plain = plain
        self._program = program
        self._arguments = arguments
        self._scripts = scripts

    @property
    def is_short(self) -> bool:
        """Whether it runs in this process, where a call with many rows saves little."""
        return self._plain.is_short

    def begin(self, rows: Sequence[Row]) -> bool:
        """Start on rows ahead of `run`, as `ScriptRunner.begin` describes."""
        if self._has_further_names or not self._plain.is_proven or not rows or any(row.kept for row in rows):
            return False
        return self._plain.begin([row.json or b"{}" for row in rows])

    def forget_begun(self) -> None:
        """Discard the rows that `begin` has started on."""
        self._plain.forget_begun()

    def run(self, rows: Sequence[Row]) -> list[bytes]:
        """Return the JSON that it gives for each row."""
        return list(self.results(rows))

    def results(self, rows: Sequence[Row], further: Sequence[bytes] = ()) -> Iterator[bytes]:
        """Yield the JSON result for each row, and raise JavaScriptError at a row for which the script fails.

        `further` has the JSON of the extra variable for each row. Without it, the expression is a projection, and sees
        the index's stored fields in place of the document's.
        """
        if not rows:
            return iter(())
        if rows[0].is_group:
            return self._scripts.run(self._program, self._arguments, rows, further)
        if further:
            return self._completed(rows, self._run_lines(rows, further), further)
        has_kept = any(row.kept for row in rows)
        if self._has_further_names and self._plain.is_simple and not has_kept:
            return self._completed(rows, self._run_simple_with_loaded(rows))
        if self._has_further_names or (has_kept and _takes_whole_document(self._program)):
            return self._completed(rows, self._run_lines(rows, [row.kept for row in rows]))
        if has_kept:  # Merge the stored fields into the document. The script only reads it by name.
            words = frozenset(facts_of(*self._program.sources).words)
            rows = [row.with_kept(words) for row in rows]
        return self._completed(rows, self._plain.run([row.json or b"{}" for row in rows]))

    def run_plain(self, rows: Sequence[Row]) -> list[bytes]:
        """Return the results of plain calls over documents without stored fields; b"" where a call was not plain."""
        if not rows:
            return []
        if not self._plain.is_simple:
            return self._run_lines(rows, [None] * len(rows))
        if self._has_further_names:
            return self._run_simple_with_loaded(rows)
        return self._plain.run([row.json or b"{}" for row in rows])

    def _run_lines(self, rows: Sequence[Row], last_values: Sequence[bytes | None]) -> list[bytes]:
        """Return the results of plain calls over rows and their loaded documents; b"" where a call was not plain.

        `last_values` has for each row the value of the program's last name, or else the fields that the index stores.
        """
        if not self._plain.has_plain_arguments:
            return [b""] * len(rows)
        lines = []
        for row, last_value in zip(jobs.checked(rows), last_values, strict=True):
            values = [row.json or b"{}"]
            if self._scripts.has_loads:
                values += [value or b"null" for value in self._scripts.loaded(row)]
            if last_value is not None:
                values.append(last_value)
            lines.append(b"[%b]" % b",".join(values))
        if len(lines) <= SCRIPT_SHORT_CALLS_MAX or not self._plain.is_short:
            return self._plain.run_in_engine(lines)
        results = []  # The query waits for these calls, so the round trip to a child would only add to their time.
        for start in range(0, len(lines), SCRIPT_SHORT_CALLS_MAX):
            results += self._plain.run_in_engine(lines[start : start + SCRIPT_SHORT_CALLS_MAX])
        return results

    def _run_simple_with_loaded(self, rows: Sequence[Row]) -> list[bytes]:
        """As `_run_lines` for a simple script, which the engine runs only for the rows that its steps give up."""
        results = self._steps_with_loaded(rows)
        remaining_rows = [row for row, result in zip(rows, results, strict=True) if not result]
        if not remaining_rows:
            return results
        from_engine = iter(self._run_lines(remaining_rows, [None] * len(remaining_rows)))
        return [result or next(from_engine) for result in results]

    def _steps_with_loaded(self, rows: Sequence[Row]) -> list[bytes]:
        """The results of a simple script over rows and their loaded documents; b"" where the engine is needed."""
        from pynori.js.simple import BESIDE

        if not self._plain.has_plain_arguments or any(BESIDE in source for source in self._program.sources):
            return [b""] * len(rows)
        # Native steps take one document, so each loaded one is added to it as a property named BESIDE + alias.
        mark = BESIDE.encode()
        aliases = self._program.names[1:]
        openings = [(alias, quoted(BESIDE + alias) + b":") for alias in aliases]
        lines = []
        for row in rows:
            jobs.check()
            json = row.json
            if not json or mark in json or len(row.loaded) != len(aliases):
                return [b""] * len(rows)
            pieces = [b"{"]
            for alias, opening in openings:
                pieces += (opening, encode(row.loaded[alias]), b",")
            pieces.append(json[1:])
            lines.append(b"".join(pieces))
        # A result with such a name may hold the whole document, to which the loaded ones were added.
        return [b"" if b'"@' in result else result for result in self._plain.run_steps(lines)]

    def _completed(self, rows: Sequence[Row], results: list[bytes], further: Sequence[bytes] = ()) -> Iterator[bytes]:
        """Fill in the empty results by running full calls for their rows."""
        if all(results):
            return iter(results)
        remaining_rows = [row for row, result in zip(rows, results, strict=True) if not result]
        remaining_further = [value for value, result in zip(further, results, strict=False) if not result]
        full_results = self._scripts.run(self._program, self._arguments, remaining_rows, remaining_further)
        return (result or next(full_results) for result in results)


def _takes_whole_document(program: Program) -> bool:
    """Whether a script may do more with the document than to read properties by their names."""
    facts = facts_of(*program.sources)
    return "arguments" in facts.global_names or not facts.used_whole.isdisjoint(("this", program.names[0]))

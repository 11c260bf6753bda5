"""Decides which rows pass the `filter` clause.

Conditions run in the engine (match/filter.py), except for declared functions and regex(), which need JavaScript. In
`filter dear(p) and p.Stock > 0`, the native conditions are tested first, and the script sees only the rows that pass
them. A script is more efficient with many rows in one call, so rows are tested in batches.

A batch may reach beyond the end of the page, where RavenDB tests nothing. A script's error is therefore raised only
when its row is actually needed.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import TYPE_CHECKING, Final

from pynori.errors import InvalidQuery, JavaScriptError
from pynori.limits import QUERY_ROWS_BATCH
from pynori.queries.json_text import encode
from pynori.queries.match.candidates import Candidates, Condition, Outcome, RowCandidates, passed_rows
from pynori.queries.match.field_filter import FieldFilter
from pynori.queries.match.loads import load_documents
from pynori.queries.match.rows import Row
from pynori.queries.results.projection import script_text
from pynori.queries.scripts import QueryScripts
from pynori.queries.values import Values
from pynori.rql.ast import (
    And,
    Between,
    Call,
    Comparison,
    Expression,
    In,
    Literal,
    Not,
    Or,
    Query,
    declared_functions,
    field_filter_of,
    is_call,
    walk,
)

if TYPE_CHECKING:
    from pynori.queries.match.filter import CompiledFilter

OPERATORS: Final = {"=": "===", "!=": "!=="}  # The other operators are the same in JavaScript.
SHORT_SCRIPT_BATCH: Final = 32  # Larger batches would mostly test matches that come after the end of the page.
GIVEN: Final = "__given"  # The script's variable with the outcomes of the native conditions that are nested in it.


class SplitFilter:
    """A `filter` clause as native conditions and a script. Raises InvalidQuery for what it cannot test.

    In RavenDB, a function must return `true` in a query, and any truthy value in a subscription (`accepts_truthy`).
    """

    def __init__(self, query: Query, values: Values, *, accepts_truthy: bool = False) -> None:
        assert query.filter is not None
        self._accepts_truthy = accepts_truthy
        self._query = query
        self._values = values
        self._script_functions = declared_functions(query) | {"regex"}
        operands = query.filter.operands if isinstance(query.filter, And) else (query.filter,)
        native_operands = tuple(operand for operand in operands if not self._is_scripted(operand))
        scripted_operands = tuple(operand for operand in operands if self._is_scripted(operand))
        self.first = self._compile(
            And(native_operands) if native_operands else Literal(True)
        )  # decides which rows the script sees
        self.given: list[CompiledFilter] = []  # native conditions within the script
        self.script = self._condition_script(And(scripted_operands)) if scripted_operands else None

    def _is_scripted(self, node: Expression) -> bool:
        return any(
            isinstance(descendant, Call) and descendant.name in self._script_functions for descendant in walk(node)
        )

    def _compile(self, node: Expression) -> CompiledFilter:
        from pynori.queries.match.filter import CompiledFilter

        return CompiledFilter(replace(self._query, filter=node), self._values)

    # ---- conditions in JavaScript

    def _condition_script(self, node: Expression) -> str:
        """Translate a condition to JavaScript. Parts without scripts are compiled natively, and read from GIVEN."""
        if not self._is_scripted(node):
            self.given.append(self._compile(node))
            return f"{GIVEN}[{len(self.given) - 1}]"
        if isinstance(node, And | Or):
            joiner = " && " if isinstance(node, And) else " || "
            return f"({joiner.join(map(self._condition_script, node.operands))})"
        if isinstance(node, Not):
            return f"!{self._condition_script(node.operand)}"
        if isinstance(node, Comparison):
            operator = OPERATORS.get(node.operator, node.operator)
            return f"({self._value_script(node.left)} {operator} {self._value_script(node.right)})"
        if isinstance(node, Between):
            low, high = self._value_script(node.low), self._value_script(node.high)
            return f"(value => value >= {low} && value <= {high})({self._value_script(node.value)})"
        if isinstance(node, In) and not node.every:
            options = ", ".join(map(self._value_script, node.options))
            return f"[{options}].flat().includes({self._value_script(node.value)})"
        if is_call(node, "regex"):
            field, pattern = map(self._value_script, node.arguments)
            return f"[{field}].flat().some(text => typeof text === 'string' && regex(text, {pattern}))"
        if isinstance(node, Call) and node.name in self._script_functions:
            call = self._value_script(node)
            return f"(!!{call})" if self._accepts_truthy else f"({call} === true)"
        raise InvalidQuery("a declared function or regex() is not allowed at this position in a filter")

    def _value_script(self, node: Expression) -> str:
        return script_text(node, self._query)


class Filter:
    """The `filter` clause of one query. Raises InvalidQuery for what it cannot test."""

    def __init__(
        self,
        query: Query,
        values: Values,
        scripts: QueryScripts,
        *,
        accepts_truthy: bool = False,
        split: SplitFilter | None = None,
    ) -> None:
        """`split` is the compiled clause, if the caller has kept it."""
        self._query = query
        self._values = values
        self._failure: JavaScriptError | None = None  # The error that cut the last `test` short.
        self._runner = None
        if (argument := field_filter_of(query)) is not None:
            self._first: Condition = FieldFilter(argument, values)
            return
        split = split or SplitFilter(query, values, accepts_truthy=accepts_truthy)
        self._first = split.first.bind(values)
        self._given = [condition.bind(values) for condition in split.given]
        if split.script is not None:
            self._runner = scripts.runner(split.script, GIVEN)

    @property
    def batch_size_max(self) -> int:
        """How many matches it pays to test at a time."""
        return SHORT_SCRIPT_BATCH if self._runner is not None and self._runner.is_short else QUERY_ROWS_BATCH

    def test(self, candidates: Candidates, count: int) -> list[Outcome]:
        """Test the next `count` matches, and return nothing if there are none.

        The outcomes end before a match for which the script fails. A caller that needs more calls `raise_failure`.
        """
        outcomes = candidates.test(self._first, count)
        if self._runner is None or not outcomes:
            return outcomes
        rows = passed_rows(outcomes)
        load_documents([row for row in rows if not row.loaded], self._query, self._values)
        native_outcomes = [b"[]"] * len(rows)
        if self._given:
            native_outcomes = [encode([condition.holds(row) for condition in self._given]) for row in rows]
        verdicts = self._runner.results(rows, native_outcomes)
        decided: list[Outcome] = []
        try:
            for outcome in outcomes:
                is_rejected = isinstance(outcome, Row) and next(verdicts) != b"true"
                decided.append(1 if is_rejected else outcome)  # a number counts matches that have not passed
        except JavaScriptError as error:
            if not decided:
                raise
            self._failure = error
        return decided

    def raise_failure(self) -> None:
        """Raise the error that has cut the last test short, if there is one. The filter can then test other rows."""
        failure = self._failure
        self._failure = None
        if failure is not None:
            raise failure

    def passing(self, rows: Iterable[Row]) -> list[Row]:
        """Return the rows that pass."""
        candidates = RowCandidates(iter(rows))
        passed: list[Row] = []
        while outcomes := self.test(candidates, QUERY_ROWS_BATCH):
            self.raise_failure()
            passed += passed_rows(outcomes)
        return passed

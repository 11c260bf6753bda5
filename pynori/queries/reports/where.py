"""Compiles the `where` of a report, so that it selects the documents that it would select without aggregates.

**Invariant:** the code of the index decides each test of a stored field against constants (`pynori_core.sieve`). Only
what the index would round or cut is compared as it is stored: a number with numbers, and a long prefix or suffix.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Final

from pynori.documents.scan_plans import Tree
from pynori.queries.match.digits import Terms, long_numbers
from pynori.queries.match.matcher import OPEN_HIGH, OPEN_LOW
from pynori.queries.match.sieves import term_tests
from pynori.queries.match.written import fitting_part
from pynori.queries.reports.expressions import STORED, RowScope, constant_tree, flattened, is_constant
from pynori.queries.reports.values import NUMBERS
from pynori.rql.ast import Between, Call, Comparison, Expression, In, as_path

_ZERO: Final = constant_tree(0)


class WhereScope(RowScope):
    def condition(self, node: Expression, is_exact: bool = False) -> Tree:
        match node:
            case Comparison(operator="!="):
                return "not", self.condition(replace(node, operator="="), is_exact)
            case Between() if self._is_open_end(node.low, OPEN_LOW, node.high):
                return self.condition(Comparison(left=node.value, operator="<=", right=node.high), is_exact)
            case Between() if self._is_open_end(node.high, OPEN_HIGH, node.low):
                return self.condition(Comparison(left=node.value, operator=">=", right=node.low), is_exact)
            case Comparison():
                return self._terms(node, node.left, [node.right], is_exact)
            case Between():
                return self._terms(node, node.value, [node.low, node.high], is_exact)
            case In():
                return self._terms(node, node.value, node.options, is_exact)
            case Call(name="exists", arguments=(field,)) if path := as_path(field):
                if (position := self._load_named(path, self._query.loads)) is not None:
                    inner = self._inner()
                    return inner._enclosed("any", ("exists", inner._loaded(position)))
                if self._is_stored(path):
                    return self._for_any([path], partial(_indexed, ("exists",), is_exact))
            case Call(name="startsWith" | "endsWith", arguments=(field, part)) if path := as_path(field):
                text = self.values.text(part, f"the second argument of {node.name}()")
                if self._is_stored(path) and fitting_part(text) == text:
                    return self._for_any([path], partial(_indexed, (node.name, text), is_exact))
        return super().condition(node, is_exact)

    def _is_open_end(self, end: Expression, mark: str, other_end: Expression) -> bool:
        """Return whether a range is open at this end only."""
        value, other = (self._constant(node) if is_constant(node) else node for node in (end, other_end))
        return value == mark and other not in (OPEN_LOW, OPEN_HIGH, None)

    def _is_stored(self, field: Expression) -> bool:
        return self._inner().value(field)[0] in STORED

    def _terms(self, node: Terms, field: Expression, operands: Sequence[Expression], is_exact: bool) -> Tree:
        if not self._is_stored(field) or not all(map(is_constant, operands)):
            return super().condition(node, is_exact)
        constants = flattened([self._constant(operand) for operand in operands])
        tests = term_tests(node, self.values)
        if len(tests) == 1 and all(type(constant) in NUMBERS for constant in constants):
            of_others = self._for_any([field], partial(_indexed_unless_number, tests[0], is_exact))
            return "or", super().condition(node, is_exact), of_others
        if long_numbers(node, self.values):
            return super().condition(node, is_exact)
        return "and", *(self._for_any([field], partial(_indexed, test, is_exact)) for test in tests)


def _indexed(test: Tree, is_exact: bool, value: Tree) -> Tree:
    return "indexed", value, json.dumps([is_exact, *test])


def _indexed_unless_number(test: Tree, is_exact: bool, value: Tree) -> Tree:
    is_number = "or", ("<=", _ZERO, value), ("<", value, _ZERO)
    return "and", ("not", is_number), _indexed(test, is_exact, value)

"""Compiles the `where` of a report, so that it selects the documents that it would select without aggregates.

**Invariant:** the code of the index decides each test of a stored field against constants (`pynori_core.sieve`). Only
a constant that the index would round or cut is compared with the stored value itself.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import replace
from decimal import Decimal

from pynori.documents.scan_plans import Tree
from pynori.queries.match.digits import Terms, long_numbers
from pynori.queries.match.matcher import OPEN_HIGH, OPEN_LOW
from pynori.queries.match.sieves import term_tests
from pynori.queries.match.written import fitting_part
from pynori.queries.reports.expressions import STORED, RowScope, flattened, is_constant
from pynori.rql.ast import Between, Call, Comparison, Expression, In, as_path


class WhereScope(RowScope):
    def condition(self, node: Expression, is_exact: bool = False) -> Tree:
        match node:
            case Comparison(operator="!="):
                return "not", self.condition(replace(node, operator="="), is_exact)
            case Comparison() if self._index_decides(node, node.left, [node.right]):
                return self._indexed(node.left, term_tests(node, self.values), is_exact)
            case In() if self._index_decides(node, node.value, node.options):
                return self._indexed(node.value, term_tests(node, self.values), is_exact)
            case Between() if self._index_decides(node, node.value, [node.low, node.high]):
                return self._indexed(node.value, term_tests(node, self.values), is_exact)
            case Between() if is_constant(node.low) and self._constant(node.low) == OPEN_LOW:
                return self._compare(node.value, [("<=", node.high)], is_exact)
            case Between() if is_constant(node.high) and self._constant(node.high) == OPEN_HIGH:
                return self._compare(node.value, [(">=", node.low)], is_exact)
            case Call(name="exists", arguments=(field,)) if (path := as_path(field)) and self._is_stored(path):
                return self._indexed(path, [("exists",)], is_exact)
            case Call(name="startsWith" | "endsWith", arguments=(field, part)) if path := as_path(field):
                text = self.values.text(part, f"the second argument of {node.name}()")
                if self._is_stored(path) and fitting_part(text) == text:
                    return self._indexed(path, [(node.name, text)], is_exact)
        return super().condition(node, is_exact)

    def _is_stored(self, field: Expression) -> bool:
        return self._inner().value(field)[0] in STORED

    def _index_decides(self, node: Terms, field: Expression, operands: Sequence[Expression]) -> bool:
        if not self._is_stored(field) or not all(map(is_constant, operands)):
            return False
        constants = flattened([self._constant(operand) for operand in operands])
        return not (long_numbers(node, self.values) or any(map(_would_be_rounded, constants)))

    def _indexed(self, field: Expression, tests: list[Tree], is_exact: bool) -> Tree:
        def condition_for(test: Tree) -> Tree:
            return self._for_any([field], lambda value: ("indexed", value, json.dumps([is_exact, *test])))

        return "and", *map(condition_for, tests)


def _would_be_rounded(constant: object) -> bool:
    return isinstance(constant, Decimal) and constant != Decimal(repr(float(constant)))

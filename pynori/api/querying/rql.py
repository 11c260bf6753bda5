"""Conditions in RQL with their values, and the algebra that combines them."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, NamedTuple

from pynori.api.names import quoted

_KEYWORDS = ("true", "false", "null", "not", "and", "or", "distinct")  # that RQL would not take for a field


class Clause(NamedTuple):
    """text: a format string with `{}` for each value. depth: the nesting of its parentheses, at most."""

    text: str
    values: tuple[Any, ...] = ()
    depth: int = 2


ALWAYS, NEVER = Clause("true"), Clause("false")


def all_of(*clauses: Clause) -> Clause:
    return _joined(" and ", clauses, ALWAYS, NEVER)


def any_of(*clauses: Clause) -> Clause:
    return _joined(" or ", clauses, NEVER, ALWAYS)


def negated(clause: Clause) -> Clause:
    if clause is ALWAYS or clause is NEVER:
        return NEVER if clause is ALWAYS else ALWAYS
    return Clause(f"(true and not {clause.text})", clause.values, clause.depth + 2)


def _joined(operator: str, clauses: Iterable[Clause], neutral: Clause, decisive: Clause) -> Clause:
    operands = []
    for clause in clauses:
        if clause is decisive:
            return decisive
        if clause is not neutral:
            operands.append(clause)
    if len(operands) < 2:
        return operands[0] if operands else neutral
    text = operator.join([operand.text for operand in operands])
    values = tuple([value for operand in operands for value in operand.values])
    return Clause(f"({text})", values, max([operand.depth for operand in operands]) + 1)


def escaped(text: str) -> str:
    """RQL as a part of the text of a clause."""
    return text.replace("{", "{{").replace("}", "}}")


def name_in_rql(name: str) -> str:
    is_plain = re.fullmatch(r"[A-Za-z]\w*", name) and name.lower() not in _KEYWORDS
    return name if is_plain else quoted(name)


def name_of_items(path: str) -> str:
    """The path in RQL of the items of a list."""
    if path.endswith("'"):
        return path[:-1].removesuffix("[]") + "[]'"
    return path.removesuffix("[]") + "[]"

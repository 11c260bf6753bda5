"""`Clause`, a piece of an RQL condition with its values, and the functions that combine clauses.

The combining functions simplify ALWAYS and NEVER away, and return those very objects when the result is constant.
Callers can therefore test for them with `is`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, NamedTuple

from pynori.api.names import quoted

_KEYWORDS = ("true", "false", "null", "not", "and", "or", "distinct")  # As the names of fields, these need quotes.


class Clause(NamedTuple):
    """An RQL condition. `text` is a format string with `{}` for each of `values`.

    `depth` is an upper bound for how deeply it is nested.
    """

    text: str
    values: tuple[Any, ...] = ()
    depth: int = 2


ALWAYS, NEVER = Clause("true"), Clause("false")


def all_of(*clauses: Clause) -> Clause:
    return _joined(" and ", clauses, ALWAYS, NEVER)


def any_of(*clauses: Clause) -> Clause:
    return _joined(" or ", clauses, NEVER, ALWAYS)


def negated(clause: Clause) -> Clause:
    """Return the negation of a clause."""
    if clause is ALWAYS or clause is NEVER:
        return NEVER if clause is ALWAYS else ALWAYS
    return Clause(f"(true and not {clause.text})", clause.values, clause.depth + 2)


def _joined(operator: str, clauses: Iterable[Clause], neutral: Clause, decisive: Clause) -> Clause:
    """Join clauses with an operator. A `neutral` operand is dropped, and a `decisive` one is the whole result."""
    texts = []
    values: list[Any] = []
    depth = 0
    last = neutral
    for clause in clauses:
        if clause is decisive:
            return decisive
        if clause is not neutral:
            last = clause
            texts.append(clause.text)
            values += clause.values
            depth = max(depth, clause.depth)
    return last if len(texts) < 2 else Clause(f"({operator.join(texts)})", tuple(values), depth + 1)


def escaped(text: str) -> str:
    """Escape the braces in some RQL, so that it can be part of a clause's format string."""
    return text.replace("{", "{{").replace("}", "}}")


def name_in_rql(name: str) -> str:
    is_plain = re.fullmatch(r"[A-Za-z]\w*", name) and name.lower() not in _KEYWORDS
    return name if is_plain else quoted(name)


def name_of_items(path: str) -> str:
    """Return the RQL path for the items of the list at `path`, such as `tags[]`."""
    if path.endswith("'"):
        return path[:-1].removesuffix("[]") + "[]'"
    return path.removesuffix("[]") + "[]"

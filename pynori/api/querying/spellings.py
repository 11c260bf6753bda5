"""Makes the searches of an index, which knows only stored names, find a field under each of its names."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import takewhile

from pynori.api.querying.paths import FieldPath
from pynori.api.querying.rql import Clause, all_of, any_of, escaped, name_in_rql, negated


def search_clause(path: FieldPath, words: str) -> Clause:
    """Match the documents that have one of some words under the name from which their class reads a field."""
    clauses = []
    for spelling in path.spellings:
        unless_overridden = negated(any_of(*_overriding(path, spelling)))
        clauses.append(all_of(Clause(f"search({spelling.text}, {{}})", (words,)), unless_overridden))
    return any_of(*clauses)


def _overriding(path: FieldPath, spelling: FieldPath) -> Iterator[Clause]:
    """Yield a clause for each property that counts before those of a spelling. The items of a list may differ."""
    holder = ""
    for step, spelt in zip(path.steps, spelling.steps, strict=True):
        for name in takewhile(spelt.name.__ne__, step.read_names):
            field = escaped(holder + name_in_rql(name))
            yield Clause(f"(exists({field}) or exists({field}.Count))")
        if spelt.rql.endswith(("[]", "[]'")):
            return
        holder += f"{spelt.rql}."


def read_from_former_name(path: FieldPath) -> Clause:
    """Match the documents whose value for a field is not under its current name."""
    others = (spelling for spelling in path.spellings if spelling.rql != path.rql)
    clauses = (all_of(Clause(f"exists({other.text})"), negated(any_of(*_overriding(path, other)))) for other in others)
    return any_of(*clauses)

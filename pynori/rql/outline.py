"""Describes a query for an editor: its kind, its source, what it does to its results, and texts derived from it.

The derived texts are cut from the original instead of being formatted from the tree. They keep the user's comments, and
the line and column of an error in them are those of the original.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any

from pynori.errors import InvalidQuery
from pynori.limits import RQL_SIZE_BYTES_MAX
from pynori.rql.ast import Query, Source, SourceKind, included
from pynori.rql.parser import Parser, parse_with_clause_starts
from pynori.rql.reports import has_aggregate, is_report


def outline(text: str) -> dict[str, Any]:
    """Return the response of `queries/check`. An invalid text has only its `Error` and, if it has one, its `Source`."""
    try:
        query, starts = parse_with_clause_starts(text)
    except InvalidQuery as error:
        source = _source_of_unfinished(text[:RQL_SIZE_BYTES_MAX], error)
        return {"Error": error.message, "Source": None if source is None else _source_as_json(source)}
    is_patch = query.update is not None
    is_reshaped = query.select is not None or bool(query.group_by)
    return {
        "Error": None,
        "Source": _source_as_json(query.source),
        "Kind": "Patch" if is_patch else "Query",
        "Projects": query.select is not None,
        "Groups": bool(query.group_by) or is_report(query),
        "KeyPositions": _key_positions(query),
        "IsDistinct": query.select is not None and query.select.distinct,
        "Limits": query.skip is not None or query.take is not None,
        "Filters": query.filter is not None,
        "Texts": {
            "WithoutUpdate": _without_clause(text, starts, "update"),
            "WithoutIncludes": _without_clause(text, starts, "include"),
            "WithTimings": None if is_patch else _with_timings(query, starts),
            "WithUpdate": None if is_patch or is_reshaped else _with_update(query, starts),
        },
    }


def _key_positions(query: Query) -> list[int]:
    """Return which of the fields of `select` name a group, as opposed to those that aggregate it."""
    fields = query.select.fields if query.select is not None and query.group_by else ()
    return [position for position, field in enumerate(fields) if not has_aggregate(field.expression)]


def _source_as_json(source: Source) -> dict[str, Any]:
    return {"Name": source.name, "IsIndex": source.kind is SourceKind.INDEX, "Alias": source.alias}


def _source_of_unfinished(text: str, error: InvalidQuery) -> Source | None:
    """Return the source of a text if it comes before the error. What follows may not even consist of tokens."""
    lines = text.split("\n")[: error.line]
    if not lines:
        return None
    lines[-1] = lines[-1][: error.column - 1]
    with suppress(InvalidQuery):
        parser = Parser("\n".join(lines))
        while parser.word() == "declare":
            parser.declaration()
        return parser.source()
    return None


def _without_clause(text: str, starts: dict[str, int], keyword: str) -> str:
    """Replace a clause with spaces, so that the rest of the text keeps its position."""
    if keyword not in starts:
        return text
    start = starts[keyword]
    end = min((other for other in starts.values() if other > start), default=len(text))
    return (text[:start] + re.sub(r"[^\n]", " ", text[start:end]) + text[end:]).rstrip()


def _with_timings(query: Query, starts: dict[str, int]) -> str:
    if included(query, "timings"):
        return query.text
    if "include" not in starts:
        return f"{query.text}\ninclude timings()"
    keyword_end = starts["include"] + len("include")
    return f"{query.text[:keyword_end]} timings(),{query.text[keyword_end:]}"


def _with_update(query: Query, starts: dict[str, int]) -> str:
    """Turn a query into a patch with an empty `update` clause for the user to fill in."""
    finder = _without_clause(query.text, starts, "include").rstrip()
    alias = query.source.alias
    owner = alias if alias is not None and alias.isidentifier() else "this"
    return f"{finder}\nupdate {{\n  // For example: {owner}.Seen = true\n}}"

"""Builds the requests for RQL queries, and validates their parameters.

Values are always sent as parameters, and never become a part of the query's text. A parameter is refused if the
database would not compare it as the caller expects.
"""

from __future__ import annotations

import contextlib
import math
import re
import sys
from collections.abc import Iterable, Mapping
from datetime import timedelta
from decimal import Decimal
from functools import lru_cache
from typing import Any

import msgspec

from pynori.api.backend import Query
from pynori.api.names import NAMES_CACHED, quoted
from pynori.api.options import Options
from pynori.api.untyped import encode_untyped
from pynori.api.values import plain
from pynori.documents.wire import CUT_SIZE, SCAN_UNLESS_TIED, SHARD_CONTEXT, QueryBody
from pynori.errors import InvalidArgument, InvalidQuery

# Matches after a keyword that begins a clause. A field may have the same name, but then a comparison follows it.
_NO_FIELD = r"(?=\s|[{*(])(?!\s*(?:[=<>!.\[]|(?:in|between|all\s+in)\b))"
_CLAUSE = rf"(?i)\s*(?:$|(?:order|group)\s+by\b|(?:where|select|limit|offset|include|filter|load|as){_NO_FIELD})"
_WHOLE = rf"(?i)\s*(?:from|declare){_NO_FIELD}"
# Matches JSON in which a number may have been changed or lost.
_DOUBTFUL = re.compile(rb"null|NaN|Infinity|[:,\[]-?\d{19}")


def over(collection: str, condition: str) -> str:
    """Return the full query on a collection for a `where` condition with any further clauses, or for clauses alone."""
    if not isinstance(condition, str):
        raise InvalidQuery(
            f"a condition must be an RQL string such as 'price > $least', got a {type(condition).__name__}. "
            "Pass field expressions to where()."
        )
    return _over(collection, condition)


@lru_cache(NAMES_CACHED)
def _over(collection: str, condition: str) -> str:
    if re.match(_WHOLE, condition):
        raise InvalidQuery("expected a condition such as 'price > $least', got a full query. Use db.query() for it.")
    return f"from {quoted(collection)} {'' if re.match(_CLAUSE, condition) else 'where '}{condition}"


def sources_of(text: str, is_count: bool) -> str | None:
    """Return a query for the documents on which a count, a grouping or a similar result depends.

    Return None if those are simply the query's own results. Raises InvalidQuery.
    """
    from pynori.rql import ast, format_query, parse
    from pynori.rql.reports import is_report

    query = parse(text)
    select = query.select or ast.Select()
    has_facets = any(
        isinstance(field.expression, ast.Call) and field.expression.name == "facet" for field in select.fields
    )
    is_grouped = bool(query.group_by) or is_report(query)
    if not (is_count or is_grouped or query.loads or select.distinct or has_facets):
        return None
    loaded = tuple(load.path for load in query.loads if isinstance(load.path, ast.Path))
    where = None if is_grouped else query.where  # The `where` of a grouping may filter groups.
    sources = format_query(ast.Query(query.source, where=where, includes=loaded))
    return sources if loaded else f"{sources} select id()"


def used_in(text: str, parameters: Mapping[str, Any], original_text: str) -> dict[str, Any]:
    """Return those parameters of an original query that a derived one refers to, and the original's shard context."""
    used = {name: value for name, value in parameters.items() if _is_used(name, text)}
    if "shard_context" in parameters:
        add_shard_context(used, take_shard_context(dict(parameters), [original_text]))
    return used


def request(
    text: str, parameters: Mapping[str, Any], options: Options, page_size: int | None = None, start: int = 0
) -> Query:
    """Return the request for a query.

    Raises InvalidQuery for an unused parameter, and InvalidArgument for one that cannot be compared correctly.
    """
    if "shard_context" in parameters:
        parameters = dict(parameters)
        add_shard_context(parameters, take_shard_context(parameters, [text]))
    for name, value in parameters.items():
        if not _is_used(name, text) and name not in (SHARD_CONTEXT, CUT_SIZE):
            raise InvalidQuery(f"the query does not use the parameter '{name}'. Refer to it as ${name}.")
        if isinstance(value, timedelta):
            raise InvalidArgument(f"${name} is a timedelta, which queries cannot compare. Store seconds instead.")
    if text.isascii() and all(map(_is_plain, parameters.values())):
        return unchecked_request(text, dict(parameters), options, page_size, start)
    try:
        text.encode()  # This refuses a surrogate.
        values = b"null"
        with contextlib.suppress(ValueError):  # an infinite Decimal
            values = encode_untyped(parameters)
        if _DOUBTFUL.search(values):
            values = encode_untyped({name: _comparable(each, name, text) for name, each in parameters.items()})
        is_exact = any(map(_has_long_decimal, parameters.values()))
        return unchecked_request(text, msgspec.Raw(values), options, page_size, start, is_exact)
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidArgument(f"the query or a parameter cannot be serialized as JSON: {error}") from error


def take_shard_context(parameters: dict[str, Any], conditions: Iterable[object]) -> tuple[str, ...]:
    """Remove the keyword `shard_context` and return its ids, unless RQL uses it as a value. Raises InvalidArgument."""
    if any(isinstance(text, str) and _is_used("shard_context", text) for text in conditions):
        return ()
    given = parameters.pop("shard_context")
    ids = [given] if isinstance(given, str) else given
    if not (isinstance(ids, list | tuple | set | frozenset) and ids and all(isinstance(id, str) and id for id in ids)):
        raise InvalidArgument(f"shard_context must be a document id or a list of them, got {given!r:.60}")
    return tuple(sorted(ids))


def add_shard_context(parameters: dict[str, Any], ids: tuple[str, ...]) -> None:
    """Add the parameter that limits a query to the shards of some ids, if there are any."""
    if ids:
        parameters[SHARD_CONTEXT] = {"DocumentIds": list(ids)}


def unchecked_request(
    text: str, parameters: Any, options: Options, page_size: int | None, start: int, is_exact: bool = False
) -> Query:
    """Return the request for a query whose parameters are known to be valid. They are a dict, or its JSON.

    With `is_exact`, numbers are compared with all their digits.
    """
    members = QueryBody(text, parameters, start or None, page_size)
    if options.allow_stale:
        members.allow_stale = True
    else:
        members.wait_for_non_stale_results = True
        members.wait_for_non_stale_results_timeout = _timeout_text(options.timeout)
    if options.scan_first:
        members.scan_first = SCAN_UNLESS_TIED
    if not options.allow_partial:
        members.require_all_documents = True
    if is_exact:
        members.exact_numbers = True
    return Query(b"", members)


@lru_cache(NAMES_CACHED)
def _timeout_text(timeout_s: float) -> str:
    return duration_text(max(1, round(timeout_s * 1_000)))


def waiting(timeout_ms: int) -> Mapping[str, Any]:
    """Return the members of a request that make it wait until its index has caught up."""
    return {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": duration_text(timeout_ms)}


def duration_text(duration_ms: int) -> str:
    """Format a duration of less than an hour as requests expect it, such as `00:01:30.000`."""
    minutes, ms = divmod(duration_ms, 60_000)
    return f"00:{minutes:02}:{ms / 1_000:06.3f}"


def _is_plain(value: Any) -> bool:
    """Return whether a parameter is immutable, and needs neither a conversion nor a further check."""
    kind = type(value)
    if kind is str:
        return bool(value.isascii() or value.isprintable())
    if kind is int or kind is float:
        return bool(-(2**63) <= value < 2**63)
    return value is None or kind is bool


def _has_long_decimal(value: Any) -> bool:
    if isinstance(value, list | tuple | set | frozenset):
        return Decimal in map(type, value) and any(map(_has_long_decimal, value))
    return isinstance(value, Decimal) and len(value.as_tuple().digits) > sys.float_info.dig


@lru_cache(NAMES_CACHED)
def _is_used(name: str, text: str) -> bool:
    return re.search(_use_of(name), text) is not None


def _use_of(name: str) -> str:
    return rf"\${re.escape(name.removeprefix('$'))}(?!\w)"


def _comparable(value: Any, name: str, text: str) -> Any:
    """Return a parameter in a form that an index compares correctly, or raise InvalidArgument if there is none.

    JSON has no infinity, so that becomes the largest float. No document holds a greater number.
    """
    if hasattr(value, "tolist"):
        value = plain(value)
    if isinstance(value, float | Decimal) and not math.isfinite(value):
        if math.isnan(value):
            raise InvalidArgument(f"${name} must not be NaN. To find missing values, compare with None.")
        return math.copysign(sys.float_info.max, value)
    if isinstance(value, int) and not -(2**63) <= value < 2**63:
        is_bound = not re.search(rf"(?i)(?:(?<![<>])=|<>|\bin\s*(?:\([^)]*)?)\s*{_use_of(name)}", text)
        if not (is_bound and abs(value) > 2**64):
            raise InvalidArgument(
                f"queries compare integers exactly only within 64 signed bits, got ${name} = {value}. "
                "Store such numbers as strings."
            )
    if isinstance(value, list | tuple | set | frozenset):
        return [_comparable(each, name, text) for each in value]
    return value

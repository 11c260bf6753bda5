"""Makes the requests for queries. Values travel as parameters, and never become a part of the text."""

from __future__ import annotations

import re
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from pynori.api.backend import Query
from pynori.api.names import quoted
from pynori.api.options import Options
from pynori.api.values import to_json
from pynori.errors import InvalidArgument, InvalidQuery

# Behind a keyword that begins a clause. A field may have the same name, but then a comparison follows.
_NO_FIELD = r"(?=\s|[{*(])(?!\s*(?:[=<>!.\[]|(?:in|between|all\s+in)\b))"
_CLAUSE = rf"(?i)\s*(?:$|(?:order|group)\s+by\b|(?:where|select|limit|offset|include|filter|load|as){_NO_FIELD})"
_WHOLE = rf"(?i)\s*(?:from|declare){_NO_FIELD}"


def over(collection: str, condition: str) -> str:
    """The whole query for a condition, with the clauses behind it, or for clauses alone."""
    if not isinstance(condition, str):
        raise InvalidQuery(
            f"a condition must be an RQL string such as 'price > $least', got a {type(condition).__name__}"
        )
    if re.match(_WHOLE, condition):
        raise InvalidQuery("expected a condition such as 'price > $least', got a full query. Use db.query() for it.")
    return f"from {quoted(collection)} {'' if re.match(_CLAUSE, condition) else 'where '}{condition}"


def request(text: str, parameters: Mapping[str, Any], options: Options, page_size: int | None = None) -> Query:
    """Raises: InvalidQuery and InvalidArgument, for a parameter that would not do what it seems to."""
    for name, value in parameters.items():
        if not re.search(rf"\${re.escape(name.removeprefix('$'))}(?!\w)", text):
            raise InvalidQuery(f"the query does not use the parameter '{name}'. Refer to it as ${name}.")
        if isinstance(value, timedelta):
            raise InvalidArgument(f"${name} is a timedelta, which queries cannot compare. Store seconds instead.")
    body: dict[str, Any] = {"Query": text, "QueryParameters": parameters}
    if not options.allow_stale:
        minutes, ms = divmod(options.timeout_ms, 60_000)
        body |= {"WaitForNonStaleResults": True, "WaitForNonStaleResultsTimeout": f"00:{minutes:02}:{ms / 1_000:06.3f}"}
    if page_size is not None:
        body["PageSize"] = page_size
    try:
        return Query(to_json(body))
    except (TypeError, ValueError, RecursionError) as error:
        raise InvalidArgument(f"the query or a parameter cannot be serialized as JSON: {error}") from error

"""Finds what a query's result depends on besides the documents: the time, random numbers or compare-exchange values.

Such a result can change without any write to the database, so its etag and its caching have to account for that.
"""

from __future__ import annotations

from datetime import datetime
from typing import Final

from pynori.errors import InvalidQuery
from pynori.js_syntax.facts import ScriptFacts, facts_of
from pynori.limits import QUERY_SHORT_TEXT_SIZE_MAX
from pynori.rql.ast import Query
from pynori.rql.parser import parse

_VARY_EACH_TIME: Final = frozenset(["now", "random"])  # functions of RQL
_WITHOUT_SCRIPTS: Final = facts_of()


def script_facts(query: Query) -> ScriptFacts:
    """Return what the JavaScript in a query uses, such as global names and parameters."""
    sources = [declaration.script for declaration in query.declarations]
    if sources:  # A call among the arguments of a declared function runs as JavaScript, as in `f(Date.now())`.
        sources += [f"{name}()" for name in sorted(query.called_names)]
    if query.select is not None and query.select.script is not None:
        sources.append(query.select.script.text)
    if query.update is not None:
        sources.append(query.update.text)
    return facts_of(*sources) if sources else _WITHOUT_SCRIPTS


def is_volatile(query: Query) -> bool:
    """Return whether a query reads the time, random numbers or compare-exchange values."""
    return _varies_each_time(query) or "today" in query.called_names or reads_cluster_state(query.text)


def reads_cluster_state(text: str) -> bool:
    """Return whether a query may read compare-exchange values.

    Every request asks this on the event loop, so only a short text that has the word somewhere is parsed for it.
    """
    if "cmpxchg" not in text.lower():
        return False
    if len(text) > QUERY_SHORT_TEXT_SIZE_MAX:
        return True
    try:
        query = parse(text)
    except InvalidQuery:
        return True  # The request fails where it is planned.
    return any("cmpxchg" in name.lower() for name in (*query.called_names, *script_facts(query).words))


def time_read_by(query: Query, now: datetime) -> str:
    """Return the time or date that a query's result depends on, or an empty string if it depends on neither."""
    if _varies_each_time(query):
        return now.isoformat()
    return now.date().isoformat() if "today" in query.called_names else ""


def _varies_each_time(query: Query) -> bool:
    return not query.called_names.isdisjoint(_VARY_EACH_TIME) or script_facts(query).is_volatile

"""Says what the result of a query depends on besides the documents: time, random numbers, the cluster's values."""

from __future__ import annotations

from datetime import datetime
from typing import Final

from pynori.js_syntax.facts import ScriptFacts, facts_of
from pynori.rql.ast import Query

_VARY_EACH_TIME: Final = frozenset(["now", "random"])  # functions of RQL
_WITHOUT_SCRIPTS: Final = facts_of()


def script_facts(query: Query) -> ScriptFacts:
    """Return the facts of all JavaScript in a query."""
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
    """Return whether a query may read compare-exchange values. Requests need this before their text is parsed."""
    return "cmpxchg" in text.lower()


def time_read_by(query: Query, now: datetime) -> str:
    """Return the time or date that a query's result depends on, or an empty string if it depends on neither."""
    if _varies_each_time(query):
        return now.isoformat()
    return now.date().isoformat() if "today" in query.called_names else ""


def _varies_each_time(query: Query) -> bool:
    return not query.called_names.isdisjoint(_VARY_EACH_TIME) or script_facts(query).is_volatile

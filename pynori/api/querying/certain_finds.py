"""Reads a page or a count by one find, and builds its objects without testing or sorting them again.

That is the usual way of a selection outside a transaction. Each function returns None if the database is uncertain of a
result, or if a result does not fit its class. `matching.py` then reads the selection with the help of that class.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgspec

from pynori.api.connected import running_transactions
from pynori.api.document import Document
from pynori.api.documents import Documents
from pynori.api.edit_types import NeedsClient
from pynori.api.models import DICTS
from pynori.api.querying.conditions import AllOf
from pynori.api.querying.criteria import Criteria
from pynori.api.querying.find_shapes import plan_json_of
from pynori.api.querying.finding import find_clause
from pynori.api.querying.lookups import SELECT_IDS, Lookup
from pynori.api.querying.matching import LOOP_ROWS_MAX
from pynori.api.querying.sort_keys import SortKey
from pynori.api.records import ReceivedDocument, Stored
from pynori.api.results import fresh_answer
from pynori.documents.finds import ALL_MATCHES, DOUBTED, FindMode, with_page
from pynori.errors import DocumentDoesNotFit
from pynori.runtime.scheduling.waits import run_blocking


class Page[T](msgspec.Struct):
    objects: list[T]
    versions: Sequence[Stored]
    total: int  # as the database gives it for the `count_max` of the find


def read_page[T](documents: Documents[T], criteria: Criteria, limit: int | None, count_max: int = 0) -> Page[T] | None:
    """Return up to `limit` matches from the offset on. `count_max` is as in `with_page`."""
    if limit == 0 or criteria.offset >= ALL_MATCHES:
        return None
    if (plan_json := _plan(documents, criteria, criteria.order)) is None:
        return None
    skip = criteria.offset
    take = ALL_MATCHES if limit is None else min(limit, ALL_MATCHES)
    plan_json = with_page(plan_json, skip + take, FindMode.PAGE, count_max)
    found = documents.database.backend.find_directly(documents.name, plan_json, skip)
    versions, total = found or _ask(documents, Lookup(find_clause(plan_json), take=take, skip=skip))
    if total >= DOUBTED:
        return None
    model = documents.model
    unread: Any = Document.of_results(versions) if model is DICTS else map(model.read, versions)
    try:
        objects = list(unread) if len(versions) <= LOOP_ROWS_MAX else run_blocking(list, unread)
    except DocumentDoesNotFit:
        return None
    return Page(objects, versions, total)


def count(documents: Documents[Any], criteria: Criteria) -> int | None:
    """Return the number of all matches."""
    if (plan_json := _plan(documents, criteria, ())) is None:
        return None
    plan_json = with_page(plan_json, 0, FindMode.COUNT)
    found = documents.database.backend.find_directly(documents.name, plan_json, 0)
    uncertain, total = found or _ask(documents, Lookup(find_clause(plan_json), results=SELECT_IDS, take=1))
    return None if uncertain else total


def _plan(documents: Documents[Any], criteria: Criteria, keys: tuple[SortKey, ...]) -> bytes | None:
    if criteria.includes or criteria.skips_invalid or criteria.shard_context or running_transactions.get():
        return None
    documents.model.prepare()
    conditions = criteria.conditions
    return plan_json_of(documents, conditions[0] if len(conditions) == 1 else AllOf.of(*conditions), keys, _give_up)


def _give_up() -> bool:
    """Only a plan that no value index serves asks about RQL. It is left to `matching.py`."""
    raise NeedsClient


def _ask(documents: Documents[Any], lookup: Lookup) -> tuple[Sequence[Stored], int]:
    options = documents.database.options
    _, query = lookup.request(documents.name, options, False)
    answer = fresh_answer(documents.database.backend.ask([query])[0], options)
    return list(map(ReceivedDocument.of, answer.results)), answer.total_results

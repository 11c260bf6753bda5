"""Has the writer update, claim or delete the matches of a condition (`api/edits.py`).

The writer declines a document for which it is not sure of Python's result, or which may belong to another class. An
edit is all or nothing, so one that covers all candidates needs none of the checks that `Selection` otherwise makes
beforehand.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import lru_cache
from itertools import repeat
from typing import Any

import msgspec

from pynori.api import edits
from pynori.api.backend import Edited
from pynori.api.document import members_of
from pynori.api.documents import Documents
from pynori.api.edit_types import NeedsClient
from pynori.api.names import NAMES_CACHED
from pynori.api.querying import ordering, writing
from pynori.api.querying.conditions import Condition
from pynori.api.querying.edit_plans import claim_key, condition_tree
from pynori.api.querying.lookups import SELECT_IDS, Lookup, filtered_ids_text
from pynori.api.querying.matching import Matching
from pynori.api.querying.ordering import SortKey
from pynori.api.querying.rql import NEVER, Clause, all_of
from pynori.documents.edits import CANDIDATES_MAX, CLAIM_KEYS_MAX, ClaimKey, Plan


class ConditionalEdit:
    """One call of a selection."""

    def __init__(self, matching: Matching[Any], plan: Plan) -> None:
        self._matching = matching
        self._plan = plan

    @classmethod
    def of(
        cls, documents: Documents[Any], condition: Condition, make_plan: Callable[[], Plan]
    ) -> ConditionalEdit | None:
        """Return None if the client has to do the work."""
        if documents.name[:1] in ("", "@") or not edits.are_possible(documents.database):
            return None
        try:
            plan = make_plan()
            plan.where = condition_tree(condition)
        except NeedsClient:
            return None
        matching = Matching(documents, condition, documents.database.options, is_for_write=True)
        return None if matching.upper is NEVER else cls(matching, plan)

    def run(self) -> Edited | None:
        """Edit all matches in one transaction. Return None if that is declined, as it is for too many candidates."""
        self._matching.takes_any_order = True
        return self._send(CANDIDATES_MAX, query=self._ids_query(self._matching.upper))

    def claim(self, keys: tuple[SortKey, ...]) -> Edited | None:
        """Edit the first match in the order of some keys."""
        if (order := ordering.index_order(keys)) is None:
            return None
        upper = self._matching.upper
        doubts = all_of(upper, order.doubts)
        doubts_query = {} if doubts is NEVER else self._ids_query(doubts)
        query = self._ids_query(upper, order.text)
        for body in (query, doubts_query):  # A queue is polled, and only an index keeps the order of its ties.
            body.pop("ScanFirst", None)
        filtered = filtered_ids_text(self._matching.documents.name, upper) if doubts_query else ""
        return self._send(1, is_claim=True, query=query, doubts=doubts_query, keys=_claim_keys(keys), filtered=filtered)

    def run_in_parts(self, checked: Matching[Any], new_body: writing.NewBody) -> Iterator[object]:
        """After `run` was declined, yield once for each match that is written.

        `checked` has the condition that has passed the checks of `Selection`. The client writes the declined parts.
        """
        ids = checked.candidate_ids()
        for start in range(0, len(ids), CANDIDATES_MAX):
            part = ids[start : start + CANDIDATES_MAX]
            edited = self._send(CANDIDATES_MAX, ids=part) if len(part) < len(ids) else None
            if edited is None:
                yield from writing.write_ids(checked, new_body, part, len(part))
            else:
                yield from repeat(None, edited.match_count)

    def _ids_query(self, clause: Clause, order: str = "") -> dict[str, msgspec.Raw]:
        lookup = Lookup(clause, order, SELECT_IDS, filter=self._matching.useful_filter())
        return members_of(self._matching.query_for(lookup)[1].body)

    def _send(self, limit: int, **candidates: Any) -> Edited | None:
        documents = self._matching.documents
        self._plan.limit = limit
        return edits.send(documents.database, documents.name, self._plan, **candidates)


@lru_cache(NAMES_CACHED)
def _claim_keys(keys: tuple[SortKey, ...]) -> list[ClaimKey]:
    """Describe an order to the engine, or return no keys if it cannot compare one of them."""
    if len(keys) > CLAIM_KEYS_MAX or any(key.ignores_case or len(key.path.steps) > CLAIM_KEYS_MAX for key in keys):
        return []
    try:
        return [claim_key(key.path, key.is_descending) for key in keys]
    except NeedsClient:
        return []

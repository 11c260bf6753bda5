"""Has the writer update, claim or delete the matches of a condition (`api/edits.py`).

The writer declines a document for which it is not sure of Python's result, or which may belong to another class. An
edit is all or nothing, so one that covers all candidates needs none of the checks that `Selection` otherwise makes
beforehand.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import repeat
from typing import Any

import msgspec

from pynori.api import edits
from pynori.api.backend import Edited
from pynori.api.documents import Documents
from pynori.api.edit_types import NeedsClient
from pynori.api.querying import writing
from pynori.api.querying.conditions import Condition
from pynori.api.querying.edit_plans import condition_tree
from pynori.api.querying.find_plans import encode_plan, find_plan
from pynori.api.querying.find_shapes import fill_template
from pynori.api.querying.finding import named_ids
from pynori.api.querying.matching import Matching
from pynori.api.querying.rql import ALWAYS
from pynori.api.querying.sort_keys import SortKey
from pynori.documents.edits import CANDIDATES_MAX, Plan


class ConditionalEdit:
    """One call of a selection."""

    def __init__(self, documents: Documents[Any], condition: Condition, plan: Plan) -> None:
        self._documents = documents
        self._condition = condition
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
        return cls(documents, condition, plan)

    def run(self) -> Edited | None:
        """Edit all matches in one transaction. Return None if that is declined, as it is for too many candidates."""
        ids = named_ids(self._condition)
        return self._send_find((), CANDIDATES_MAX) if ids is None else self._send(CANDIDATES_MAX, ids=ids)

    def claim(self, keys: Sequence[SortKey]) -> Edited | None:
        """Edit the first match in the order of some keys."""
        if (ids := named_ids(self._condition)) is None:
            return self._send_find(keys, 1, is_claim=True)
        return None if keys else self._send(1, ids=ids)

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

    def _send_find(self, keys: Sequence[SortKey], limit: int, is_claim: bool = False) -> Edited | None:
        try:
            plan_json = fill_template(self._condition, tuple(keys)) or encode_plan(
                find_plan(self._documents.root, self._condition, keys, self._is_narrowed_by_rql)
            )
        except NeedsClient:
            return None
        find = msgspec.Raw(plan_json)
        return self._send(limit, find=find, is_claim=is_claim, scans_first=self._documents.database.options.scan_first)

    def _is_narrowed_by_rql(self) -> bool:
        documents = self._documents
        return Matching(documents, self._condition, documents.database.options).upper is not ALWAYS

    def _send(self, limit: int, **candidates: Any) -> Edited | None:
        self._plan.limit = limit
        documents = self._documents
        return edits.send(documents.database, documents.name, self._plan, **candidates)

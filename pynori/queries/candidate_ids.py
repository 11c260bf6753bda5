"""Finds the candidates of an edit (`documents/editing.py`) without reading their documents."""

from __future__ import annotations

from contextlib import closing

import msgspec

from pynori.documents.editing import CandidatePage
from pynori.queries.pipeline.planned import PlannedQuery
from pynori.queries.serializable import read_response


def read_candidates(planned: PlannedQuery) -> tuple[bytes, int]:
    """As `read_response`, but return the JSON of a `CandidatePage`."""
    if planned.plan.query.filter is not None or planned.finds_groups:  # The native stages are faster at a filter.
        return read_response(planned)
    with closing(planned.begin()) as execution:
        facts = execution.facts
        page = CandidatePage(ids=execution.indexed_ids(), is_stale=facts.is_stale, index_name=facts.index_name)
    return msgspec.json.encode(page), facts.last_etag

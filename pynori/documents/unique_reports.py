"""Asks the writer whether it has built a unique rule, and which documents may break it."""

from __future__ import annotations

from typing import Final

import msgspec
from pynori_core.documents import Batch, DocumentSnapshot, key_of
from pynori_core.writer import add_owner_check, marked_documents, refusal_name

from pynori.documents.unique_rules import UniqueRule
from pynori.errors import PynoriError, with_our_errors

_SUSPECTS_MAX: Final = 20_000  # They are listed with the GIL, in a few milliseconds.
_HEALTH_READS_MAX: Final = 1_000  # for one rule, since a report of health runs on an event loop


def probe_of(rule: UniqueRule) -> Batch:
    """Return a batch that the writer always refuses, after it has tried to build its rules."""
    batch = Batch()
    add_owner_check(batch, msgspec.json.encode({"Rule": rule.for_writer()}))
    return batch


def is_built(refusal: PynoriError) -> bool | None:
    """Return what the refusal of a probe says about its rule. None means that the database itself has failed."""
    return {"outdated": True, "unbuilt": False}.get(refusal_name(refusal.__cause__))


@with_our_errors
def list_suspects(snapshot: DocumentSnapshot, rule: UniqueRule) -> list[str] | None:
    """Return ids among which are all duplicates under a rule that is built, or None if they are too many."""
    documents = _marked(snapshot, rule, _SUSPECTS_MAX + 1)
    return [id for id, _ in documents] if len(documents) <= _SUSPECTS_MAX else None


def first_duplicate(snapshot: DocumentSnapshot, rule: UniqueRule) -> tuple[str, str] | None:
    """Return the ids of two documents with the same value."""
    first_ids: dict[bytes, str] = {}
    for id, value in _marked(snapshot, rule, _HEALTH_READS_MAX):
        if value and (first_id := first_ids.setdefault(value, id)) != id:
            return first_id, id
    return None


def _marked(snapshot: DocumentSnapshot, rule: UniqueRule, count_max: int) -> list[tuple[str, bytes]]:
    return marked_documents(snapshot, key_of(rule.collection), msgspec.json.encode(rule.for_writer()), count_max)

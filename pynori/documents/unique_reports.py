"""Asks the writer whether it has built a unique rule, and which documents may break it."""

from __future__ import annotations

from typing import Final

import msgspec
from pynori_core.documents import Batch, DocumentSnapshot
from pynori_core.writer import add_owner_check, refusal_name, suspected_ids

from pynori.documents.unique_rules import UniqueRule
from pynori.errors import PynoriError, with_our_errors

_SUSPECTS_MAX: Final = 20_000  # They are listed with the GIL, in a few milliseconds.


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
    return suspected_ids(snapshot, msgspec.json.encode(rule.for_writer()), _SUSPECTS_MAX)

"""Decides what a new instance does with a folder that already has its name. No other module decides that.

Two rules hold, whoever has added the instance, once the node has closed an earlier one that was removed:

1. A folder that may have acknowledged writes which no remaining instance has is neither renamed nor opened unasked.
   These are its *unsent writes*. The node refuses the instance until an operator has moved the folder away, or has
   asked for a merge.
2. The folder of a removed instance is merged only on that request. It may have documents whose deletion no member
   remembers, and change vectors cannot tell a client's write from a row that the instance has derived.

So an error in favour of unsent writes costs only a refusal. Writes count as given up if their whole database was
deleted. A forced removal renames the folder instead of erasing it, since the instance may have taken later writes.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Final

from pynori.errors import OperationFailed

MERGE: Final = "merge"  # The empty file with which an operator asks for the merge of a folder.


@dataclass(frozen=True, slots=True)
class EarlierFolder:
    """What a node knows of the folder that a new instance finds."""

    path: Path
    node_tag: str
    is_foreign: bool  # It has not served this database, and is not offered to a new one either.
    is_outdated: bool  # A deletion has kept it and no creation has chosen it, or its database has gone on without it.
    may_have_unsent_writes: bool  # This concerns only writes to this database.
    can_merge: bool  # A strong instance cannot: it would replace the content by a copy.
    is_merge_wanted: bool


def must_put_aside(folder: EarlierFolder) -> bool:
    """Return whether a new instance renames the folder instead of opening it. Raises OperationFailed if neither."""
    if not folder.may_have_unsent_writes:
        return folder.is_foreign or folder.is_outdated
    if folder.can_merge and folder.is_merge_wanted:
        return False
    raise OperationFailed(
        f"the folder {folder.path} on node {folder.node_tag} may have writes that the members lack. "
        + describe_choices(can_merge=folder.can_merge)
    )


def describe_choices(*, can_merge: bool) -> str:
    """Return the sentences that tell an operator what to do with a folder that may have unsent writes."""
    new_copy = (
        "To start with a new copy, move it out of the folder Databases, and read it with `pynori export --folder`."
    )
    if not can_merge:
        return f"{new_copy} A strong database cannot merge it."
    return f"{new_copy} To merge it, which may bring back deleted documents, create an empty file `{MERGE}` in it."

"""Decides what a new instance does with a folder that already has its name. No other module decides that.

Two rules hold, whoever has added the instance, once the node has closed an earlier one that was deleted:

1. A folder with acknowledged writes that no remaining instance has is never put aside in silence. These are its
   *unsent writes*, and an instance of the same database merges them.
2. A folder that a deletion has kept, and that has no unsent writes, is outdated and is never merged. It may have
   documents whose deletion no member remembers.

If the node cannot tell which rule applies, or cannot merge, it refuses the instance and leaves the folder as it is.
Writes count as given up if their whole database was deleted, or if an operator has forced their loss. A node
that was removed from its cluster has nothing to compare with: it reuses its folder, or renames it and reports that.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from pynori.errors import OperationFailed


@dataclass(frozen=True, slots=True)
class EarlierFolder:
    """What a node knows of the folder that a new instance finds."""

    path: Path
    node_tag: str
    is_foreign: bool  # It has not served this database, and is not offered to a new one either.
    is_kept: bool  # A deletion has kept it, and no creation has chosen it.
    has_unsent_writes: bool | None  # This concerns only writes to this database. None: the node cannot tell.
    can_merge: bool  # A strong instance cannot: it would replace the content by a copy.


def must_put_aside(folder: EarlierFolder) -> bool:
    """Return whether a new instance renames the folder instead of opening it. Raises OperationFailed if neither."""
    if folder.has_unsent_writes is False:
        return folder.is_foreign or folder.is_kept
    if folder.has_unsent_writes and folder.can_merge:
        return False
    verb = "has" if folder.has_unsent_writes else "may have"
    refusal = (
        f"the folder {folder.path} on node {folder.node_tag} {verb} writes that the members lack. To start with a new "
        "copy, move it out of the folder Databases, and read it with `pynori export --folder`."
    )
    if not folder.can_merge:
        raise OperationFailed(f"{refusal} A strong database cannot merge it.")
    raise OperationFailed(
        f"{refusal} To merge it, which may bring back deleted documents, create an empty file `unsent` in it."
    )

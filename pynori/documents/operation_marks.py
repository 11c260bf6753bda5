"""Tells from a database's documents alone whether a rename or a drop is half done.

**Invariant:** a snapshot in which an operation has written some documents, and has not ended, has a *mark* that names
the operation (`pynori/parts/collections/marks.py`). So whatever copies a snapshot calls `require_whole` with it. The
record would not do: it is not part of the snapshot, and the folder of a stopped server lacks it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import msgspec

from pynori.documents.collection_names import record_id
from pynori.errors import OperationFailed

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

RENAMES: Final = "@renames"  # in the id of a mark, in place of a collection's name
DROPS: Final = "@drops"
MARK_PREFIXES: Final = (record_id(RENAMES, ""), record_id(DROPS, ""))


class MarkBody(msgspec.Struct, rename="pascal"):
    names: list[str] = []  # in lower case
    operation: str = ""  # "": it has failed, and its caller was told what it has left
    count: int = 0


read_mark = msgspec.json.Decoder(MarkBody).decode


def rename_mark_id(old_name: str, new_name: str) -> str:
    return record_id(RENAMES, f"{old_name}/@to/{new_name}/@mark")


def require_whole(snapshot: DocumentSnapshot, is_copied: Callable[[str], bool] = lambda _: True) -> None:
    """Raise OperationFailed if a snapshot is from the middle of a rename or a drop of a collection that is copied.

    `is_copied` takes a name in lower case.
    """
    for prefix in MARK_PREFIXES:
        with snapshot.by_prefix(prefix) as marks:
            for mark in marks:
                refuse_running(mark.id, mark.json, is_copied)


def running_marks(snapshot: DocumentSnapshot) -> dict[str, int]:
    """Return the etag of each mark for which `require_whole` raises, by id. It changes with each step."""
    etags: dict[str, int] = {}
    for prefix in MARK_PREFIXES:
        with snapshot.by_prefix(prefix) as marks:
            etags |= {mark.id: mark.etag for mark in marks if running_mark(mark.id, mark.json) is not None}
    return etags


def running_mark(id: str, json: bytes) -> MarkBody | None:
    """Return the body of a document if that is the mark of an operation which has not ended."""
    if not id.startswith(MARK_PREFIXES):
        return None
    try:
        mark = read_mark(json)
    except msgspec.ValidationError:  # A client has stored something else under such an id.
        return None
    return mark if mark.operation and mark.names else None


def refuse_running(id: str, json: bytes, is_copied: Callable[[str], bool]) -> None:
    """Do what `require_whole` does for one document of a snapshot, which need not be a mark."""
    mark = running_mark(id, json)
    if mark is not None and any(map(is_copied, mark.names)):
        kind = "rename" if len(mark.names) > 1 else "drop"
        names = " to ".join(f"'{name}'" for name in mark.names)
        raise OperationFailed(
            f"the {kind} of {names} is half done, and a copy would stay so. Try again when it has ended. If it is not "
            f"running, start the database's server, or repeat it. To accept the present state, delete its mark, the "
            f"document '{id}'."
        )

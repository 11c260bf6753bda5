"""Finds what a task has written to another database and no longer maintains (`etl/dropped.py`).

A *leftover* is a marked document in a collection to which the task no longer writes, or an extension of a marked
document, of a kind that the task no longer sends. No script has a command for it, so a repair deletes it directly. The
deletion of a document names the change vector that was seen, and so cannot remove what anybody has written since.

Extensions have no marks. One that the source document has too counts as the task's, and any other as unknown.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing
from typing import Final

import msgspec

from pynori import limits
from pynori.errors import Unavailable
from pynori.etl.dropped import ATTACHMENTS, COUNTERS, SERIES
from pynori.etl.ownership import DROPPED, EVERY_NAME, unclaimed
from pynori.etl.source import is_possible_id
from pynori.etl.targets import commands
from pynori.etl.targets.base import METADATA, Refused, Setting
from pynori.etl.targets.commands import Command
from pynori.etl.targets.documents import DocumentTarget
from pynori.etl.targets.marks import Head, Marks
from pynori.letters import to_lower
from pynori.verify.report import Finding, Kind, Options
from pynori.verify.verification import Comparison, Findings, Page, WatchedTask

Extension = tuple[str, str]  # its kind and its name
_DELETIONS: Final[dict[str, Callable[[str, str], Command]]] = {
    ATTACHMENTS: commands.delete_attachment_command,
    COUNTERS: commands.delete_counter_command,
    SERIES: commands.delete_series_command,
}
_UNKNOWN: Final = "the source document has no extension of that name. See --unknown."


class _Original(msgspec.Struct):
    head: Head = msgspec.field(name=METADATA)


def may_have_leftovers(setting: Setting, written: Collection[str]) -> bool:
    """Return whether a task has dropped extensions, or owns more than the lower-case collections that it writes to."""
    owned = setting.read_owned()
    owns_more = owned is not None and EVERY_NAME not in written and any(name not in written for name in owned)
    return owns_more or bool(setting.task.get(DROPPED))


class _DeletingTarget(DocumentTarget):
    def heads(self, ids: Sequence[str]) -> list[Head]:
        """Return the heads of those of the ids that the target has. Raises: Unavailable."""
        try:
            return list(self._heads_of(ids))
        except Refused as refusal:
            raise Unavailable(str(refusal)) from None

    def delete(self, deletions: list[Command]) -> None:
        """Send the commands in one request. Raises: Refused, Unavailable."""
        with closing(self.setting.database.wide_snapshot()) as snapshot:
            self._post(snapshot, deletions, ())


class LeftoverComparison(Comparison):
    """Reports each leftover as extra.

    setting: that of any script of the task.
    written: the collections to which its scripts write, in lower case.
    """

    def __init__(self, setting: Setting, task: WatchedTask, written: Collection[str], options: Options) -> None:
        super().__init__(setting.transform.name, task)
        self._database = setting.database
        self._target = _DeletingTarget(setting)
        self._marks = Marks(setting)
        self._owned = setting.read_owned()
        self._dropped_kinds: dict[str, list[str]] = setting.task.get(DROPPED) or {}
        self._written = written
        self._takes_unknown = options.unknown == "delete"

    def scan(self) -> Iterator[Page]:
        for heads in self._target.head_pages(""):
            yield Page(0, [head.id for head in heads if self._finding(head)])

    def compare(self, ids: Sequence[str]) -> Findings:
        return {head.id: finding for head in self._target.heads(ids) if (finding := self._finding(head))}

    def barrier(self) -> Callable[[], bool]:
        return lambda: True

    def repair(self, findings: Findings) -> dict[str, str]:
        ids = list(findings)
        refusals: dict[str, str] = {}
        for start in range(0, len(ids), limits.ETL_REQUEST_DOCUMENTS):
            heads = self._target.heads(ids[start : start + limits.ETL_REQUEST_DOCUMENTS])
            if reason := self.task.why_stopped():  # Another definition may write these again.
                raise Unavailable(reason)
            try:
                self._target.delete([deletion for head in heads for deletion in self._deletions(head)])
            except Refused as refusal:
                refusals |= {head.id: str(refusal) for head in heads}
        return refusals

    def notes(self) -> list[str]:
        return []

    def close(self) -> None:
        self._target.close()

    def _finding(self, head: Head) -> Finding | None:
        if not self._is_own(head):
            return None
        if self._is_in_dropped_collection(head):
            return Finding(Kind.EXTRA, f"document {head.id} (the task no longer writes to '{head.collection}')")
        extensions = self._dropped_extensions(head)
        if not extensions:
            return None
        names = ", ".join(name for _, name in extensions)
        is_unknown = not self._of_original(head.id, extensions)
        obstacle = _UNKNOWN if is_unknown and not self._takes_unknown else ""
        return Finding(
            Kind.EXTRA, f"{names} of document {head.id} (the task no longer sends them)", obstacle, is_unknown
        )

    def _deletions(self, head: Head) -> list[Command]:
        """Return the commands that delete the leftovers of a document."""
        if not self._is_own(head):
            return []
        if self._is_in_dropped_collection(head):
            return [commands.delete_command(head.id) | {"ChangeVector": head.change_vector}]
        extensions = self._dropped_extensions(head)
        if not self._takes_unknown:
            extensions = self._of_original(head.id, extensions)
        return [_DELETIONS[kind](head.id, name) for kind, name in extensions]

    def _is_own(self, head: Head) -> bool:
        """Return whether the task has written a document, and this is the one shard that would hold its id."""
        return head.mark == self._marks.of(head.id) and is_possible_id(head.id) and self._database.holds(head.id)

    def _is_in_dropped_collection(self, head: Head) -> bool:
        is_written = EVERY_NAME in self._written or to_lower(head.collection) in self._written
        return not is_written and not unclaimed(self._owned, [head.collection])

    def _dropped_extensions(self, head: Head) -> list[Extension]:
        kinds = self._dropped_kinds.get(to_lower(head.collection), ())
        return [(kind, name) for kind, name in _extensions_of(head) if kind in kinds]

    def _of_original(self, id: str, extensions: Sequence[Extension]) -> list[Extension]:
        """Return those extensions that the source document with an id has too."""
        with closing(self._database.snapshot()) as snapshot:
            text = snapshot.json(id, True)
        original = _extensions_of(msgspec.json.decode(text, type=_Original).head) if isinstance(text, bytes) else []
        keys = {(kind, to_lower(name)) for kind, name in original}
        return [(kind, name) for kind, name in extensions if (kind, to_lower(name)) in keys]


def _extensions_of(head: Head) -> list[Extension]:
    return [
        *((ATTACHMENTS, attachment["Name"]) for attachment in head.attachments or ()),
        *((COUNTERS, name) for name in head.counters or ()),
        *((SERIES, name) for name in head.series or ()),
    ]

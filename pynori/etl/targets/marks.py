"""Keeps an ETL task from replacing or deleting a document of another database that it has not written.

A task that records what it owns puts a *mark* into the metadata of each document that it writes. A document of the
target is *foreign* if it lacks that mark, unless the task may replace the data of its collection (`ownership.py`).
`Guard` checks the commands of one request against the heads of the documents that they reach.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

import msgspec

from pynori.documents.marks import ETL_MARK, bind_mark
from pynori.etl.ownership import MARK, may_replace
from pynori.etl.source import Change
from pynori.etl.targets.base import Blocked, Refused, Setting
from pynori.etl.targets.commands import Command, delete_command
from pynori.text.filters import lower

ADVICE: Final = "Delete it there, or run `pynori etl update --replace`, and retry."
_GENERATED_ID: Final = re.compile(r".+/(\d+-)?\d+", re.DOTALL)


class Head(msgspec.Struct, gc=False):
    """What a listing shows of a document."""

    id: str = msgspec.field(name="@id")
    collection: str = msgspec.field(name="@collection", default="@empty")
    change_vector: str | None = msgspec.field(name="@change-vector", default=None)
    mark: Any = msgspec.field(name=ETL_MARK, default=None)
    attachments: Any = msgspec.field(name="@attachments", default=None)
    counters: Any = msgspec.field(name="@counters", default=None)
    series: Any = msgspec.field(name="@timeseries", default=None)


class Marks:
    """Tells the documents of a script's task from foreign ones, by what the task owns when this is created."""

    def __init__(self, setting: Setting) -> None:
        self._owned = setting.read_owned()
        self._task_mark = setting.task.get(MARK)
        self._loaded = {lower(name) for name in setting.transform.loaded()}
        self.are_used = self._owned is not None

    def of(self, id: str) -> str:
        """Return the mark for an id."""
        return bind_mark(str(self._task_mark), id)

    def is_foreign(self, head: Head) -> bool:
        return head.mark != self.of(head.id) and not may_replace(self._owned, head.collection)

    def may_be_made_from(self, head: Head, change: Change) -> bool:
        """Return whether a document that a change reaches has an id and a collection that the script could give it."""
        if lower(head.id) == lower(change.id):
            return lower(head.collection) == lower(change.collection)
        return lower(head.collection) in self._loaded and _GENERATED_ID.fullmatch(head.id) is not None


class Guard:
    """Rewrites the commands of one request, so that they change no foreign document.

    The first put or deletion of an id names the change vector that was seen, so the target refuses the request if
    someone has written there since. A command for an extension changes that change vector, so it is held back until
    after the put, and dropped by a deletion.

    heads: of those documents that the commands name, and that exist.
    heads_by_prefix: of all documents below each prefix that is deleted.
    surrendered: the lower-case ids of foreign documents that the user has given up.
    """

    def __init__(
        self,
        marks: Marks,
        heads: Iterable[Head],
        heads_by_prefix: Mapping[str, Sequence[Head]],
        surrendered: frozenset[str],
    ) -> None:
        self._marks = marks
        self._heads = {lower(head.id): head for listed in (heads, *heads_by_prefix.values()) for head in listed}
        self._heads_by_prefix = heads_by_prefix
        self._surrendered = surrendered
        self._is_stored: dict[str, bool] = {}  # after the commands so far, for each lower-case id that they write
        self._put_ids: dict[str, list[str]] = defaultdict(list)  # so far, by the lower-case id up to its last slash
        self._held: dict[str, list[Command]] = defaultdict(list)  # by lower-case id, those for extensions
        # Set if a deletion has spared what may be a copy whose mark was lost. The other commands can still be sent.
        self.spared: Refused | None = None

    def rewrite(self, pending: Iterable[tuple[Change, Command]]) -> list[Command]:
        """Return what to send instead of the commands. Raises Refused if one would write to a foreign document."""
        commands = [guarded for change, command in pending for guarded in self._commands_for(change, command)]
        return commands + [command for held in self._held.values() for command in held]

    def _commands_for(self, change: Change, command: Command) -> Sequence[Command]:
        """Return what to send in the place of one command."""
        id = command["Id"]
        if command["Type"] == "DELETE":
            ids = [id]
            if command.get("IdPrefixed"):
                ids = [*(head.id for head in self._heads_by_prefix.get(id, ())), *self._put_ids.pop(lower(id), ())]
            return [deletion for id in ids if (deletion := self._deletion(change, id, command["ChangeVector"]))]
        key = lower(id)
        head = None if key in self._is_stored else self._heads.get(key)
        if head is not None and self._is_protected(change, head):
            if not self._marks.may_be_made_from(head, change):  # Another task may be about to delete its old copy.
                raise Blocked(f"the target has '{head.id}' in the collection '{head.collection}'")
            raise Refused(f"the target has a document '{head.id}' that the task has not written. {ADVICE}")
        if command["Type"] != "PUT":  # An extension that comes before its document is sent again with that.
            if head is not None:  # The request has not put or deleted the document so far.
                self._held[key].append(command)
                return []
            return [command] if self._is_stored.get(key) else []
        if key not in self._is_stored:
            command = command | {"ChangeVector": "" if head is None else head.change_vector}
        self._is_stored[key] = True
        self._put_ids[key[: key.rfind("/") + 1]].append(id)
        return [command, *self._held.pop(key, ())]

    def _deletion(self, change: Change, id: str, expected: str | None) -> Command | None:
        """Return the command that deletes a document, or None if it is missing or foreign."""
        key = lower(id)
        if key in self._is_stored:
            was_stored = self._is_stored[key]
            self._is_stored[key] = False
            return delete_command(id) if was_stored else None
        head = self._heads.get(key)
        if head is None:
            return None
        if self._is_protected(change, head):
            if self._marks.may_be_made_from(head, change):
                self.spared = Refused(f"the target keeps '{head.id}', which the task has not written. {ADVICE}")
            return None
        self._is_stored[key] = False
        self._held.pop(key, None)
        return delete_command(id) | {"ChangeVector": expected or head.change_vector}

    def _is_protected(self, change: Change, head: Head) -> bool:
        if not self._marks.is_foreign(head):
            return False
        return lower(head.id) not in self._surrendered or not self._marks.may_be_made_from(head, change)

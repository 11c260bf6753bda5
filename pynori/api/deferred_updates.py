"""The updates and increments that a session makes to documents which it has not read.

They are applied at the save, to the versions of that time. If another write intervenes, only they are applied again. So
they guard nothing, and never make the function of a transaction run again.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, NamedTuple

from pynori.api.connected import Connected
from pynori.api.documents import Documents
from pynori.api.keys import are_same_ids, collision, is_same_id
from pynori.api.names import folded
from pynori.api.tracking import Tracked
from pynori.errors import InvalidArgument

Update = Callable[[Tracked], None]


class _Target(NamedTuple):
    id: str
    collection: Documents[Any]
    updates: list[Update]


class DeferredUpdates:
    """The updates that wait for a save, by the lower-case ids of their documents."""

    def __init__(self, database: Connected) -> None:
        self._database = database
        self.targets: dict[str, _Target] = {}

    def add(self, collection: Documents[Any], id: str, update: Update) -> None:
        target = self.targets.setdefault(folded(id), _Target(id, collection, []))
        _check_kind(target, collection)
        if not are_same_ids(collection.name, id, target.id):  # At most one of the two can exist.
            raise collision(target.id)
        target.updates.append(update)

    def discard(self, id: str) -> None:
        """Forget the updates of a document that the session has replaced or deleted."""
        if self._target_of(id) is not None:
            del self.targets[folded(id)]

    def _target_of(self, id: str) -> _Target | None:
        target = self.targets.get(folded(id)) if self.targets else None
        return target if target is not None and are_same_ids(target.collection.name, id, target.id) else None

    def move_into(self, tracked: Tracked) -> None:
        """Apply the updates of a document that the session has now read. They are then ordinary changes."""
        if (target := self._target_of(tracked.id)) is not None:
            _apply(target, tracked)
            self.discard(tracked.id)

    def apply_to_latest(self) -> list[Tracked]:
        """Read the documents in one request, and return them with their updates. Raises DocumentDoesNotExist."""
        if not self.targets:
            return []
        latest = self._database.backend.load([target.id for target in self.targets.values()])
        updated = []
        for key, target in self.targets.items():
            stored = latest.get(key)
            if stored is None or not is_same_id(target.id, stored) or not target.collection.is_in_collection(stored):
                raise target.collection.missing(target.id)
            tracked = Tracked(stored.id, target.collection.model.read(stored), target.collection, stored)
            _apply(target, tracked)
            updated.append(tracked)
        return updated


def _apply(target: _Target, tracked: Tracked) -> None:
    _check_kind(target, tracked.collection)
    for update in target.updates:
        update(tracked)


def _check_kind(target: _Target, collection: Documents[Any]) -> None:
    if collection.model is not target.collection.model or folded(collection.name) != folded(target.collection.name):
        raise InvalidArgument(f"the session already updates '{target.id}' through another class or collection")

"""Lets a scan go on after its snapshot is lost: when a folder's holder exits, or a server restarts or fails over.

The rest comes from the current data. A scan in the order of ids continues after the last one. Any other begins again,
and leaves out the documents that it has yielded, because a write moves a document within that order. With `skip` or
`limit`, that would shift its window past documents that it has not yielded, so it fails instead.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import closing
from typing import Any, Final

import msgspec

from pynori import limits
from pynori.api.snapshot import ScanSource
from pynori.api.spool import Place, Spool

_IDS_IN_MEMORY_MAX: Final = 4_096
Begin = Callable[[str, int, int | None], ScanSource]  # takes `start_after`, `skip` and `limit`


class _YieldedIds:
    """Notes ids in a spool, since they are needed only after a loss."""

    def __init__(self, spool: Spool) -> None:
        self._spool = spool
        self._places: list[Place] = []
        self._recent_ids: list[str] = []

    def add(self, id: str) -> None:
        self._recent_ids.append(id)
        if len(self._recent_ids) == _IDS_IN_MEMORY_MAX:
            self._places.append(self._spool.add(msgspec.json.encode(self._recent_ids)))
            self._recent_ids = []

    def all(self) -> set[str]:
        ids = set(self._recent_ids)
        for place in self._places:
            ids.update(msgspec.json.decode(self._spool.read(place)))
        return ids


class Resumable(msgspec.Struct, frozen=True):
    """A scan that can begin again."""

    begin: Begin
    id_of: Callable[[Any], str]  # of what its sources yield
    loss: type[Exception]  # which a source raises when its snapshot is gone
    is_by_id: bool  # It is in the order of ids.
    needs_cipher: bool = False  # as in `Spool`

    def run(self, start_after: str, skip: int, limit: int | None) -> Generator[Any]:
        """Begin the scan now, and return what its sources yield."""
        items = self._items(start_after, skip, limit)
        next(items)  # From here on, closing the generator closes the source.
        return items

    def _items(self, start_after: str, skip: int, limit: int | None) -> Generator[Any]:
        source = self.begin(start_after, skip, limit)
        yielded_ids = _YieldedIds(Spool(self.needs_cipher))
        repeated_ids: set[str] = set()
        last_item = None
        count = 0
        fruitless_count = 0  # of the losses since the last document
        try:
            yield None
            while True:
                try:
                    with closing(source):
                        for item in iter(source.__next__, None):
                            if not self.is_by_id:
                                id = self.id_of(item)
                                if id in repeated_ids:
                                    continue
                                yielded_ids.add(id)
                            last_item = item
                            count += 1
                            fruitless_count = 0
                            yield item
                    return
                except self.loss:
                    if count == limit:
                        return
                    fruitless_count += 1
                    loses_window = count > 0 and not self.is_by_id and (skip > 0 or limit is not None)
                    if loses_window or fruitless_count == limits.JOIN_TRIES_MAX:
                        raise
                if self.is_by_id and last_item is not None:
                    source = self.begin(self.id_of(last_item), 0, None if limit is None else limit - count)
                else:
                    repeated_ids = yielded_ids.all()
                    source = self.begin(start_after, skip, limit)
        finally:
            source.close()

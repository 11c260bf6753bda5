"""Stores and reads the part that one shard has of each group of a map-reduce index.

A query reduces the parts of all shards again (`group_merge.py`). A *part* is a group's key, with rows that the reduce
accepts as input. The shard's own result for the group would not do: it may lack the key, an average cannot be reduced
again, and a condition in the reduce may leave no result at all. The static index of a shard therefore keeps each part
in its metadata, beside the results. An automatic index only counts and sums, so its results serve as parts.

A group that has a part but no result is *hidden*. It has no index entry by which a query could find it, so the ids of
hidden groups are listed in the metadata too.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from operator import itemgetter
from typing import TYPE_CHECKING, Final

import msgspec
from pynori_core.reduce import SumReduce

from pynori.errors import OperationFailed
from pynori.indexes.auto import AutoIndexDefinition, count_field, sum_field

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot, IndexWriter, Matches

Part = tuple[bytes, list[bytes]]  # the key of a group, and rows

PART_PREFIX: Final = "part/"  # before the id of a group
# The list of hidden groups is split into pages. A page has the ids that differ only in their last PAGE_DIGITS digits.
HIDDEN_PREFIX: Final = "hidden/"
HIDDEN_PAGES: Final = "hidden"
PAGE_DIGITS: Final = 3
GROUP_ID_SIZE: Final = 16  # The length of a group's id, which is also the prefix of the ids of its results.
READ_STEP: Final = 1_024  # entries

_encode = msgspec.msgpack.Encoder().encode
_decode_part = msgspec.msgpack.Decoder(Part).decode
_decode_names = msgspec.msgpack.Decoder(set[str]).decode
_encode_json = msgspec.json.Encoder().encode
_decode_json = msgspec.json.Decoder().decode
_NO_NAMES: Final = _encode([])


class PartWriter:
    """Keeps the parts of the groups that one commit changes."""

    def __init__(self, writer: IndexWriter) -> None:
        self._writer = writer
        self._pages = _decode_names(writer.meta(HIDDEN_PAGES) or _NO_NAMES)
        self._open_pages: dict[str, set[str]] = {}

    def put(self, group_id: str, key: bytes, rows: list[bytes], has_entries: bool) -> None:
        """Replace the part of a group. One without rows is deleted."""
        self._writer.set_meta(PART_PREFIX + group_id, _encode((key, rows)) if rows else None)
        page = group_id[:-PAGE_DIGITS]
        if rows and not has_entries:
            self._open(page).add(group_id)
        elif page in self._pages:
            self._open(page).discard(group_id)

    def _open(self, page: str) -> set[str]:
        """Return the ids of the hidden groups on one page, as a set that `finish` writes back."""
        if page not in self._open_pages:
            self._open_pages[page] = _decode_names(self._writer.meta(HIDDEN_PREFIX + page) or _NO_NAMES)
            self._pages.add(page)
        return self._open_pages[page]

    def finish(self) -> None:
        """Write the pages of hidden groups that `put` has touched, and the list of all pages."""
        for page, group_ids in self._open_pages.items():
            self._writer.set_meta(HIDDEN_PREFIX + page, _encode(sorted(group_ids)) if group_ids else None)
            if not group_ids:
                self._pages.discard(page)
        if self._open_pages:
            self._writer.set_meta(HIDDEN_PAGES, _encode(sorted(self._pages)))


def static_parts(snapshot: IndexSnapshot, entries: Matches) -> Iterator[tuple[str, Part]]:
    """Yield the ids and parts of the groups of some entries, and those of all groups without an entry."""
    for group_id in _group_ids(snapshot, entries):
        stored = snapshot.meta(PART_PREFIX + group_id)
        if stored is None:
            raise OperationFailed("the files of a map-reduce index were not built by a shard. Reset the index.")
        yield group_id, _decode_part(stored)


def changed_parts(
    snapshot: IndexSnapshot, entries: Matches | None, group_ids: Collection[str], is_auto: bool
) -> Iterator[tuple[str, Part | bytes | None]]:
    """Yield some groups as `static_parts` or `auto_results` would, and with None those that they would leave out.

    `entries` is None to select all groups.
    """
    ids = sorted(group_ids)
    for start in range(0, len(ids), READ_STEP):
        step = ids[start : start + READ_STEP]
        present = snapshot.documents_in(step)
        selected = present if entries is None else present & entries
        if is_auto:
            results = dict(auto_results(snapshot, selected))
            yield from zip(step, map(results.get, step), strict=True)
            continue
        unselected_ids = set(snapshot.documents(present - selected))
        for id in step:
            stored = None if id in unselected_ids else snapshot.meta(PART_PREFIX + id)
            yield id, None if stored is None else _decode_part(stored)


def _group_ids(snapshot: IndexSnapshot, entries: Matches) -> Iterator[str]:
    for start in range(0, len(entries), READ_STEP):
        ids = snapshot.documents(entries[start : start + READ_STEP])
        yield from (id for id in ids if len(id) == GROUP_ID_SIZE)  # the further results of a group have longer ids
    for page in sorted(_decode_names(snapshot.meta(HIDDEN_PAGES) or _NO_NAMES)):
        yield from sorted(_decode_names(snapshot.meta(HIDDEN_PREFIX + page) or _NO_NAMES))


def auto_results(snapshot: IndexSnapshot, entries: Matches) -> Iterator[tuple[str, bytes]]:
    """Yield the ids and the JSON of some groups of an automatic index."""
    for start in range(0, len(entries), READ_STEP):
        step = entries[start : start + READ_STEP]
        results = zip(snapshot.documents(step), snapshot.stored(step), strict=True)
        yield from [(id, json) for id, json in results if json]


def auto_part_reader(definition: AutoIndexDefinition) -> Callable[[bytes], Part]:
    """Return a function that makes a part for a definition from a result of an automatic index that covers it."""
    keys = [group.path for group in definition.group_by]
    sums = [sum_field(path, keys) for path in definition.summed_paths]
    names = [*keys, *sums, count_field(keys)]
    values_of = itemgetter(*names)
    key_places = slice(len(keys))
    sum_places = slice(len(keys), -1)
    pack = SumReduce(len(sums)).pack

    def read_part(json: bytes) -> Part:
        values = values_of(_decode_json(json))
        return _encode_json(values[key_places]), [pack(values[-1], values[sum_places])]

    return read_part

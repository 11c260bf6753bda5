"""Carries a program's changes over to the stored text of a document, which keeps everything else as it is spelt.

There are three versions: the stored text, the text of the object as it was read, and its text now. A part of the object
that was read keeps its own stored text wherever it has moved. A new part may be a changed copy, so it continues the
one whose place it has taken.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cached_property
from itertools import groupby
from typing import Any

import msgspec

from pynori.api.document import Members, members_of
from pynori.api.mapping.codec import CLASS
from pynori.api.mapping.origins import SCALARS, Origin, is_list, is_object, items_in, members_in, texts_of_items
from pynori.api.mapping.shapes import shape_of
from pynori.api.values import to_json

# By the id of a part, which is kept so that no other gets it. None: the class has put it in several places.
PartOrigins = dict[int, tuple[Any, Origin | None]]
_Pairing = Callable[[dict[int, msgspec.Raw], dict[int, Origin], bool], Iterator[tuple[int, int]]]


class Baseline:
    """An object as it was read. stored, before: its properties as they are stored, and as its class wrote them.

    value: the object, if its parts are to be recognized later. kind: its class, if only that is given.
    shared: the parts of all objects of a session, which may move from one to another.
    """

    def __init__(
        self,
        stored: Members,
        before: Members,
        value: Any = None,
        kind: type | None = None,
        shared: PartOrigins | None = None,
    ) -> None:
        self._kind = kind or type(value)
        self.stored = stored
        self.before = before
        self._origins: PartOrigins = {}
        if value is not None and any(stored.get(name, text) != text for name, text in before.items()):
            self._note_parts(value, self.root)
        self._shared = {} if shared is None else shared
        self._shared.update(self._origins)

    def withdraw(self) -> None:
        """Take its parts out of the shared ones, because a newer version of the document replaces it."""
        for key, entry in self._origins.items():
            if self._shared.get(key) is entry:
                del self._shared[key]

    @cached_property
    def root(self) -> Origin:
        return Origin.of_document(self.stored, self.before, self._kind)

    def _note_parts(self, value: Any, origin: Origin) -> None:
        parts: list[tuple[Any, Origin | None]]
        if is_list(origin.before):
            if not any(map(_is_container, value if isinstance(value, list | tuple | deque) else ())):
                return
            parts = list(zip(items_in(value, len(origin.items)), origin.items, strict=True))
        else:
            parts = [(member, origin.members.get(name)) for name, member in members_in(value).items()]
        for part, part_origin in parts:
            if part_origin is not None and _is_container(part):
                self._origins[id(part)] = part, None if id(part) in self._origins else part_origin
                self._note_parts(part, part_origin)

    def merged(self, after: Members, value: Any = None) -> Members:
        """The properties to store for the object as it is now, which its class writes as `after`."""
        parts = _parts_of(value) if self._origins or self._shared else ()
        known = filter(None, (self._origins.get(id(part)) or self._shared.get(id(part)) for part in parts))
        origins = {id(part): origin for part, origin in known if origin is not None}
        return _Merge(origins).members(self.root, after, value if origins else None)


def merged_members(stored: Members, before: Members, after: Members) -> Members:
    """For values of which only the texts are known. All values are `Raw`."""
    return _Merge({}).members(Origin.of_document(stored, before), after, None)


def merged_text(origin: Origin, after: msgspec.Raw) -> msgspec.Raw:
    return _Merge({}).text(origin, after, None)


def with_renewed(stored: msgspec.Raw, first: msgspec.Raw, second: msgspec.Raw) -> msgspec.Raw:
    """A stored text, with the first reading of each property that it lacks and that differs between two readings."""
    if first == second:
        return stored
    if all(map(is_object, (stored, first, second))):
        members, others = members_of(stored), members_of(second)
        for name, text in members_of(first).items():
            if others.get(name, text) != text:
                members[name] = with_renewed(members[name], text, others[name]) if name in members else text
        return msgspec.Raw(to_json(members))
    if all(map(is_list, (stored, first, second))):
        items, other_items = texts_of_items(stored), texts_of_items(second)
        for origin, other in zip(Origin(stored, first).items, other_items, strict=False):
            if origin is not None:
                items[origin.position] = with_renewed(origin.stored, origin.before, other)
        return msgspec.Raw(to_json(items))
    return stored


class _Merge:
    """origins: by id, those of the parts that were read and are still in the object."""

    def __init__(self, origins: Mapping[int, Origin]) -> None:
        self._origins = origins
        self._taken = set(origins.values())

    def members(self, origin: Origin, after: Members, value: Any) -> Members:
        stored, before = members_of(origin.stored), members_of(origin.before)
        merged = {name: text for name, text in stored.items() if name in after or name not in before}
        if before.get(CLASS) != after.get(CLASS):  # another class has other defaults
            return {**merged, **after}
        parts = members_in(value)
        for name, text in after.items():
            if name in stored or before.get(name) != text:
                merged[name] = self.text(origin.members.get(name), text, parts.get(name))
        return merged

    def text(self, place: Origin | None, after: msgspec.Raw, value: Any) -> msgspec.Raw:
        """place: of the value that was there when the object was read."""
        origin = self._origins.get(id(value), place) or Origin(after, after)
        if not _is_container(value) and (origin.before == after or origin.stored == origin.before):
            return origin.stored if origin.before == after else after
        if is_object(after):
            is_known = is_object(origin.stored) and is_object(origin.before)
            merged: Any = self.members(origin if is_known else Origin(after, after), members_of(after), value)
            is_kept = origin.before == after and (not is_known or merged == members_of(origin.stored))
        elif is_list(after):
            texts = texts_of_items(after)
            items = items_in(value, len(texts))
            if origin.before == after and not any(map(_is_container, items)):
                return origin.stored
            merged = list(map(self.text, self._places(origin.items, texts, items), texts, items))
            is_kept = origin.before == after and merged == [
                text if old is None else old.stored for old, text in zip(origin.items, texts, strict=True)
            ]
        else:
            merged, is_kept = after, origin.before == after
        return origin.stored if is_kept else msgspec.Raw(to_json(merged))

    def _places(self, old: list[Origin | None], texts: list[msgspec.Raw], items: list[Any]) -> list[Origin | None]:
        """For each item of a list, the old one that it continues."""
        owners = [self._origins.get(id(item)) for item in items]
        free = {at: origin for at, origin in enumerate(old) if origin is not None and origin not in self._taken}
        index_of = {origin: at for at, origin in enumerate(old) if origin is not None}
        sources = [None if owner is None else index_of.get(owner) for owner in owners]

        def pair_anywhere(pair: Callable[[dict[int, msgspec.Raw]], Iterable[tuple[int, int]]]) -> None:
            waiting = {at: texts[at] for at, source in enumerate(sources) if source is None and owners[at] is None}
            note(pair(waiting) if waiting and free else ())

        def pair_in_gaps(pair: _Pairing) -> None:
            for new, between, is_end in _gaps(sources, len(old)):
                candidates = {at: free[at] for at in between if at in free}
                note(pair({at: texts[at] for at in new if owners[at] is None}, candidates, is_end))

        def note(pairs: Iterable[tuple[int, int]]) -> None:
            for at, source in pairs:
                if free.pop(source, None) is not None:
                    sources[at] = source

        pair_in_gaps(_pair_equal)
        pair_anywhere(lambda waiting: _pair_equal(waiting, dict(free), True))
        pair_anywhere(lambda waiting: _pair_by_key(waiting, old))
        pair_in_gaps(_pair_changed)
        return [None if source is None else old[source] for source in sources]


def _gaps(sources: Sequence[int | None], old_count: int) -> Iterator[tuple[list[int], range, bool]]:
    """Each run of items without a source, the old positions between its neighbours, and whether it ends the list."""
    known = list(sources)
    for is_gap, run in groupby(range(len(known)), lambda at: known[at] is None):
        if is_gap:
            new = list(run)
            is_end = new[-1] == len(known) - 1
            previous = known[new[0] - 1] if new[0] else -1
            following = old_count if is_end else known[new[-1] + 1]
            assert previous is not None and following is not None
            yield new, range(min(previous, following) + 1, max(previous, following)), is_end


def _pair_equal(new: dict[int, msgspec.Raw], old: dict[int, Origin], is_end: bool) -> Iterator[tuple[int, int]]:
    """Items with the same text keep their order. If some of them were changed in place, the others keep theirs."""
    groups: dict[bytes, tuple[list[int], list[int]]] = {}
    for at, text in new.items():
        groups.setdefault(bytes(text), ([], []))[0].append(at)
    for at, origin in old.items():
        groups.setdefault(bytes(origin.before), ([], []))[1].append(at)
    for current, earlier in groups.values():
        common = sorted({*current} & {*earlier})
        is_in_place = new.keys() == old.keys() and len(common) == min(len(current), len(earlier))
        yield from zip(common, common, strict=True) if is_in_place else zip(current, earlier, strict=False)


def _pair_changed(new: dict[int, msgspec.Raw], old: dict[int, Origin], is_end: bool) -> Iterator[tuple[int, int]]:
    """Items stand for as many old ones in the same place. Further items at the end of the list were appended."""
    if len(new) == len(old) or (is_end and list(new)[: len(old)] == list(old)):
        yield from zip(new, old, strict=False)


def _pair_by_key(new: dict[int, msgspec.Raw], old: list[Origin | None]) -> Iterator[tuple[int, int]]:
    """A changed copy is known by the first key, unless another key names another old item.

    A key is a string property that tells all old items apart. The first property may also be a number, unless some
    copy has a new one, as after a renumbering.
    """
    records = [_properties_of(origin.before) for origin in old if origin is not None]
    if len(records) < max(2, len(old)):
        return
    copies = {at: _properties_of(text) for at, text in new.items()}
    keys: dict[str, dict[bytes | None, int]] = {}
    for number, (name, text) in enumerate(records[0].items()):
        positions = {record.get(name): at for at, record in enumerate(records)}
        if len(positions) == len(records) and None not in positions:
            is_kept = all(copy.get(name) in positions for copy in copies.values())
            if text.startswith(b'"') or (number == 0 and is_kept):
                keys[name] = positions
    for at, copy in copies.items():
        matches = {name: positions[copy[name]] for name, positions in keys.items() if copy.get(name) in positions}
        if len({*matches.values()}) == 1 and (first_key := next(iter(keys))) in matches:
            yield at, matches[first_key]


def _properties_of(text: msgspec.Raw) -> dict[str, bytes]:
    return {name: bytes(member) for name, member in members_of(text).items()} if is_object(text) else {}


def _is_container(value: Any) -> bool:
    """Whether the identity of a value tells where it was read. All empty tuples are one object."""
    if type(value) in SCALARS:
        return False
    if type(value) is tuple:
        return bool(value)
    return isinstance(value, dict | list | deque) or shape_of(type(value)) is not None


def _parts_of(value: Any) -> Iterator[Any]:
    for part in value if isinstance(value, list | tuple | deque) else members_in(value).values():
        if _is_container(part):
            yield part
            yield from _parts_of(part)

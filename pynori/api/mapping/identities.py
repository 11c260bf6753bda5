"""Merges a changed object into its stored JSON, following the objects within it by their identity.

**Invariant:** an object that was read from a document is merged with its own stored JSON, wherever in that document it
is now. Only an object that was not read from it can get the stored JSON of another, as its copy (`copies.py`).

Values without a layout, such as numbers and sets, are merged by their texts (`merging.py`).
"""

from __future__ import annotations

from collections import defaultdict
from typing import Any, NamedTuple

import msgspec

from pynori.api.document import Members, members_of
from pynori.api.mapping import copies
from pynori.api.mapping.copies import Pairs, Part
from pynori.api.mapping.layouts import Layout, Place, layout_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.merging import merged_members, merged_text
from pynori.api.mapping.origins import Origin, is_list, is_object, texts_of_items
from pynori.api.values import to_json


class Baseline(NamedTuple):
    """The properties of an object as they are stored, and as its class wrote them just after reading it.

    `layout` is from that moment too. It is None if no nested object has more in the stored JSON than it shows.
    """

    stored: Members
    before: Members
    layout: Layout | None = None

    def merged(self, after: Members, value: Any) -> Members:
        """Return the properties to store for `value`, which its class writes as `after`."""
        if self.layout is None:
            return merged_members(self.stored, self.before, after)
        origin = Origin.of_document(self.stored, self.before, type(self.layout.value))
        root = Part(msgspec.Raw(to_json(after)), layout_of(value))
        return members_of(_Merge(origin, self.layout, root).run())


class _Read(NamedTuple):
    """A value as it was read, with the values within it."""

    origin: Origin
    part: Part
    inner: dict[Place, _Read]


def _parts_of(whole: Part) -> dict[Place, Part]:
    if whole.layout is None or not (is_object(whole.text) or is_list(whole.text)):
        return {}
    texts: dict[Any, msgspec.Raw]
    texts = members_of(whole.text) if is_object(whole.text) else dict(enumerate(texts_of_items(whole.text)))
    layouts = whole.layout.parts_at(list(texts))
    return {place: Part(text, layouts.get(place)) for place, text in texts.items()}


class _Merge:
    def __init__(self, origin: Origin, layout: Layout, root: Part) -> None:
        self._root = root
        self._reads: defaultdict[int, list[_Read]] = defaultdict(list)
        self._read_root = self._index(origin, layout)
        # A validator may give one object for stored ones that differ. Its identity then says nothing.
        self._own = {
            identity: first
            for identity, (first, *others) in self._reads.items()
            if all(other.origin.stored == first.origin.stored for other in others)
        }
        self._remaining_ids = self._own.keys() & (root.layout.object_ids() if root.layout else ())

    def _index(self, origin: Origin, layout: Layout | None) -> _Read:
        read = _Read(origin, Part(origin.before, layout), {})
        for place, part in _parts_of(read.part).items():
            inner = origin.items[place] if isinstance(place, int) else origin.members.get(place)
            read.inner[place] = self._index(inner or Origin(part.text, part.text), part.layout)
        if layout is not None:
            self._reads[id(layout.value)].append(read)
        return read

    def run(self) -> msgspec.Raw:
        return self._merge(self._read_root, self._root)

    def _merge(self, read: _Read | None, new: Part) -> msgspec.Raw:
        """Return the JSON to store for a value. `read` is what it was read as or copied from, if anything."""
        parts = _parts_of(new)
        if not parts:
            return new.text if read is None else merged_text(read.origin, new.text)
        old = read.inner if read else {}
        sources = self._find_sources(read, new, parts)
        texts = {place: self._merge(sources.get(place), part) for place, part in parts.items()}
        changed = {
            place: text
            for place, text in texts.items()
            if place not in old or old[place].origin.stored != text or old[place].part.text != parts[place].text
        }
        if read and not changed and old.keys() == parts.keys():
            return read.origin.stored
        if is_list(new.text):
            return msgspec.Raw(to_json(list(texts.values())))
        if not (read and is_object(read.origin.stored) and is_object(read.origin.before)):
            return msgspec.Raw(to_json(texts))
        stored = members_of(read.origin.stored)
        kept = {name: text for name, text in stored.items() if name in parts or name not in old}
        # Another class may have other defaults, so all its fields are stored.
        has_other_class = CLASS in changed or (CLASS in old and CLASS not in parts)
        return msgspec.Raw(to_json(kept | (texts if has_other_class else changed)))

    def _find_sources(self, read: _Read | None, new: Part, parts: dict[Place, Part]) -> dict[Place, _Read]:
        """Return what each part of a value was read as or copied from. A new part is left out."""
        sources = {place: self._own[id(part.value)] for place, part in parts.items() if id(part.value) in self._own}
        if read is None:
            return sources
        unknown = {place: part for place, part in parts.items() if place not in sources}
        if is_list(new.text) or isinstance(new.value, dict):
            pairs = _pair_items(read, new, parts, unknown)
        else:
            pairs = {name: name for name in unknown if name in read.inner}
        for place, old_place in pairs.items():
            old = read.inner[old_place]
            has_moved = is_object(old.part.text) and id(old.part.value) in self._remaining_ids
            if not has_moved or copies.shares_a_value(old.part, parts[place]):
                sources[place] = old
        return sources


def _pair_items(read: _Read, whole: Part, parts: dict[Place, Part], unknown: dict[Place, Part]) -> Pairs:
    """Find the originals of the `unknown` items of a list or a dict: by their values, and then by their places."""
    staying_ids = {id(part.value) for place, part in parts.items() if place not in unknown}
    old = {place: item.part for place, item in read.inner.items() if id(item.part.value) not in staying_ids}
    new = dict(unknown)
    pairs: Pairs = {}

    def take(found: Pairs) -> None:
        for place, old_place in found.items():
            pairs[place] = old_place
            del new[place], old[old_place]

    if is_object(whole.text):  # A scalar belongs to its key.
        take({key: key for key, part in new.items() if key in old and not (part.layout or old[key].layout)})
    take(copies.pair_equal(old, new))
    take(copies.pair_by_keys(old, new))
    if is_object(whole.text):
        by_place = {key: key for key in new if key in old}
    elif len(old) == len(new) or list(new)[: len(old)] == list(old):
        by_place = dict(zip(new, old, strict=False))
    else:
        return pairs
    # A comprehension that copies every item may change all of their values.
    is_rebuilt = not staying_ids and whole.value is not read.part.value
    is_mapped = is_rebuilt and all(place == old_place for place, old_place in pairs.items())
    for place, old_place in by_place.items():
        if is_mapped or not copies.is_unrelated(old[old_place], new[place]):
            pairs[place] = old_place
    return pairs

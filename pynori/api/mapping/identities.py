"""Merges a changed object into its stored JSON, following the objects within it by their identity.

**Invariant:** an object that was read from a document is merged with its own stored JSON, wherever in that document it
is now. Only an object that was not read from it can get the stored JSON of another, as its copy (`copies.py`).
An item's unknown properties follow identity, equality or unambiguous evidence. Any other outcome gives a warning.

Values without a layout, such as numbers and sets, are merged by their texts (`merging.py`).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from typing import Any, NamedTuple

import msgspec

from pynori.api.document import Members, members_of
from pynori.api.mapping import copies
from pynori.api.mapping.copies import Pairs, Part
from pynori.api.mapping.layouts import Layout, Place, has_same_objects, layout_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.merging import merged_members, merged_text
from pynori.api.mapping.origins import Origin, is_list, is_object, texts_of_items
from pynori.api.mapping.shapes import shape_of
from pynori.api.values import to_json
from pynori.runtime.reporting.callers import warn_caller


def holds_objects(value: object) -> bool:
    """Return whether a value is a list, a tuple or a dict with an instance of a class among its items."""
    if not isinstance(value, list | tuple | dict):
        return False
    kinds: set[type] = set(map(type, value.values() if isinstance(value, dict) else value))
    return any(map(shape_of, kinds))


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
        layout = layout_of(value)
        changed = (text for name, text in after.items() if self.before.get(name) != text)
        if not any(b"{" in bytes(text) for text in changed) and has_same_objects(self.layout, layout):
            return merged_members(self.stored, self.before, after)
        origin = Origin.of_document(self.stored, self.before, type(self.layout.value))
        root = Part(msgspec.Raw(to_json(after)), layout)
        return members_of(_Merge(origin, self.layout, root).run())

    def with_equal_items(self, names: Sequence[str], text: msgspec.Raw) -> msgspec.Raw:
        """Return the JSON of a list or a dict assigned to a path, with the unknown properties of equal items."""
        if self.layout is None or not (is_list(text) or is_object(text)):
            return text
        origin = Origin.of_document(self.stored, self.before, type(self.layout.value))
        return _Merge(origin, self.layout, Part(text, Layout(None, {}))).assign(names)

    def unknown_names_in(self, name: str) -> set[str]:
        """Return the unknown properties at any depth of a field."""
        if self.layout is None:
            return set()
        origin = Origin.of_document(self.stored, self.before, type(self.layout.value))
        return _Merge(origin, self.layout, Part(origin.before, None)).unknown_names_in(name)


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

    def unknown_names_in(self, name: str) -> set[str]:
        read = self._read_root.inner.get(name)
        return set() if read is None else self._unknown_names(read)

    def assign(self, names: Sequence[str]) -> msgspec.Raw:
        """Return the JSON to store if the new value is the list or the dict at a path, and only equality counts."""
        read = self._read_root
        for name in names:
            if name not in read.inner:
                return self._root.text
            read = read.inner[name]
        parts = _parts_of(self._root)
        pairs = copies.pair_equal({place: item.part for place, item in read.inner.items()}, parts)
        if is_object(self._root.text):  # Equal values under different keys are different things.
            pairs = {key: old_key for key, old_key in pairs.items() if key == old_key}
        self._warn_of_doubts(read, pairs, {}, len(pairs) < len(parts))
        texts = {place: part.text for place, part in parts.items()}
        for place, old_place in pairs.items():
            if self._unknown_names(read.inner[old_place]):
                texts[place] = read.inner[old_place].origin.stored
        return msgspec.Raw(to_json(list(texts.values()) if is_list(self._root.text) else texts))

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
            pairs = self._pair_items(read, parts, unknown) if unknown else {}
        else:
            pairs = {name: name for name in unknown if name in read.inner}
        for place, old_place in pairs.items():
            old = read.inner[old_place]
            has_moved = is_object(old.part.text) and id(old.part.value) in self._remaining_ids
            if not has_moved or old.part.evidence() & parts[place].evidence():
                sources[place] = old
        return sources

    def _pair_items(self, read: _Read, parts: dict[Place, Part], unknown: dict[Place, Part]) -> Pairs:
        """Find the originals of the `unknown` items of a list or a dict: by evidence, equality, and then place."""
        items = {place: item.part for place, item in read.inner.items()}
        staying = {id(part.value) for place, part in parts.items() if place not in unknown}
        old = {place: part for place, part in items.items() if id(part.value) not in staying}
        if not old:
            return {}
        new = dict(unknown)

        def take(found: Pairs) -> Pairs:
            for place, old_place in found.items():
                del new[place], old[old_place]
            return found

        originals = copies.find_originals(items, new)
        pairs = take({place: source for place, source in copies.pair_copies(originals).items() if source in old})
        is_dict = is_object(read.part.text)
        if is_dict:  # A scalar belongs to its key.
            pairs |= take({key: key for key in new if key in old and not (new[key].layout or old[key].layout)})
        equal = take(copies.pair_equal(old, new))
        by_place = {key: key for key in new if key in old} if is_dict else _pair_in_order(old, new)
        guesses = copies.drop_contradicted(by_place, items, new, originals)
        doubtful = {place: read.inner[place] for place in (*old, *equal.values())}
        self._warn_of_doubts(read._replace(inner=doubtful), equal, guesses, bool(new))
        return pairs | equal | guesses

    def _warn_of_doubts(self, read: _Read, equal: Pairs, guesses: Pairs, has_new_items: bool) -> None:
        """Warn of the unknown properties of each vanished item for which another object may stand."""
        paired, guessed = set(equal.values()), set(guesses.values())
        twins = {bytes(read.inner[place].part.text): read.inner[place] for place in paired}
        kept: set[str] = set()
        dropped: set[str] = set()
        for place in read.inner.keys() - paired:
            item = read.inner[place]
            twin = twins.get(bytes(item.part.text), item)
            if place in guessed:
                if is_object(item.part.text):  # The items of an inner list are judged singly.
                    kept |= self._unknown_names(item)
            elif has_new_items or twin.origin.stored != item.origin.stored:
                dropped |= self._unknown_names(item)
                kept |= set() if twin is item else self._unknown_names(twin)
        for names, outcome in ((kept, "given to the object in its place"), (dropped, "dropped")):
            if names:
                warn_caller(
                    f"it is unclear which object stands for a stored item, so its unknown properties {sorted(names)} "
                    f"are {outcome}. Declare them, change the item in place in an update function, or remove and add "
                    "items in separate writes.",
                    UserWarning,
                )

    def _unknown_names(self, read: _Read) -> set[str]:
        """Return the unknown properties at any depth of a value, except in objects that are still in the document."""
        if id(read.part.value) in self._remaining_ids:
            return set()
        names: set[str] = set().union(*map(self._unknown_names, read.inner.values()))
        if is_object(read.origin.stored) and is_object(read.origin.before):
            shape = shape_of(type(read.part.value))
            declared = {CLASS, *members_of(read.origin.before), *(shape.by_name if shape else ())}
            names |= members_of(read.origin.stored).keys() - declared
        return names


def _pair_in_order(old: dict[Place, Part], new: dict[Place, Part]) -> Pairs:
    """Pair the remaining items of a list in order, if they are equally many or the further ones come last."""
    is_aligned = len(old) == len(new) or list(new)[: len(old)] == list(old)
    return dict(zip(new, old, strict=False)) if is_aligned else {}

"""Decides which new items of a list or a dict are copies of the items that have left it.

Python does not record what `dataclasses.replace` or `model_copy` has copied, so only the values can tell. Objects that
still have their identity never come here (`identities.py`).
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Mapping
from enum import Enum
from typing import Any, Literal, NamedTuple

import msgspec

from pynori.api.document import members_of
from pynori.api.mapping.layouts import Layout, Place
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.origins import is_object
from pynori.api.mapping.shapes import origin_of, shape_of, types_within

Pairs = dict[Place, Place]  # the old place for a new one
_SHARED_INTEGERS = range(-5, 257)  # Python has one object for each.


class Part(NamedTuple):
    """A value as its class writes it, with its layout."""

    text: msgspec.Raw
    layout: Layout | None

    @property
    def value(self) -> Any:
        return self.layout.value if self.layout else None

    def traits(self) -> dict[str, bytes]:
        """Return the JSON of an object's properties, without the defaults, which unrelated objects share too."""
        members = members_of(self.text) if is_object(self.text) else {}
        if shape := shape_of(type(self.value)):
            for field in shape.fields:
                if field.default and not shape.factory_of(field):
                    default, value = field.default(), shape.value_of(self.value, field)
                    if type(default) is type(value) and (default == value) is True:
                        members.pop(field.name, None)
        texts = {name: bytes(text) for name, text in members.items() if name != CLASS}
        return {name: text for name, text in texts.items() if text not in (b"null", b"[]", b"{}")}

    def evidence(self) -> set[tuple[str, int]]:
        """Return the name and the `id()` of each value that another object can only have by taking it from this one.

        Python shares strings of one character too, so such a string counts only if the object has no other.
        """
        traits = self.traits()
        values = {name: value for name, value in _free_values_of(self.value).items() if name in traits}
        length_min = 1 if sum(isinstance(value, str) for value in values.values()) == 1 else 2
        return {(name, id(value)) for name, value in values.items() if not _is_shared(value, length_min)}

    def strings(self) -> set[tuple[str, bytes]]:
        return {(name, text) for name, text in self.traits().items() if text.startswith(b'"')}


def _is_shared(value: object, length_min: int) -> bool:
    if isinstance(value, Enum):
        return True
    if isinstance(value, str | bytes):
        return len(value) < length_min
    return isinstance(value, int) and value in _SHARED_INTEGERS


def _free_values_of(record: Any) -> Mapping[str, Any]:
    """Return the values of an object by stored name, except those that its class lists in a `Literal`."""
    if shape := shape_of(type(record)):
        fields = (field for field in shape.fields if Literal not in map(origin_of, types_within(field.kind)))
        return {field.name: shape.value_of(record, field) for field in fields}
    return record if isinstance(record, dict) else {}


def pair_equal(old: Mapping[Place, Part], new: Mapping[Place, Part]) -> Pairs:
    """Pair the items that have the same JSON: first those in the same place, and then the others in order."""
    pairs = {place: place for place, part in new.items() if place in old and old[place].text == part.text}
    places_by_text: defaultdict[bytes, deque[Place]] = defaultdict(deque)
    for place, part in old.items():
        if place not in pairs:
            places_by_text[bytes(part.text)].append(place)
    for place, part in new.items():
        if place not in pairs and (places := places_by_text[bytes(part.text)]):
            pairs[place] = places.popleft()
    return pairs


def find_originals(old: Mapping[Place, Part], new: Mapping[Place, Part]) -> dict[Place, set[Place]]:
    """Return, for each new item, the old items to which its evidence points. What several old ones have is none."""
    owners = defaultdict(list)
    for place, part in old.items():
        for value in part.evidence():
            owners[value].append(place)
    return {
        place: {owners[value][0] for value in part.evidence() if len(owners[value]) == 1} for place, part in new.items()
    }


def pair_copies(originals: Mapping[Place, set[Place]]) -> Pairs:
    """Pair each new item that points to one old item, if no other points to that."""
    claims = Counter(old_place for places in originals.values() for old_place in places)
    sole = {place: next(iter(places)) for place, places in originals.items() if len(places) == 1}
    return {place: old_place for place, old_place in sole.items() if claims[old_place] == 1}


def drop_contradicted(
    guesses: Pairs, old: Mapping[Place, Part], new: Mapping[Place, Part], originals: Mapping[Place, set[Place]]
) -> Pairs:
    """Return the guesses against which nothing speaks.

    Evidence for another pair does. So does the loss of all strings that set an item with several fields apart,
    unless that is its only change and it stays in its place.
    """
    claimed = set().union(*originals.values())
    counts = Counter(string for part in old.values() for string in part.strings())

    def is_possible(place: Place, old_place: Place) -> bool:
        if originals[place] or old_place in claimed:
            return old_place in originals[place]
        item = old[old_place]
        if place == old_place and _has_one_edit(item, new[place]):
            return True
        own = {string for string in item.strings() if counts[string] == 1} or item.strings()
        return not own or len(members_of(item.text)) == 1 or bool(own & new[place].strings())

    return {place: old_place for place, old_place in guesses.items() if is_possible(place, old_place)}


def _has_one_edit(old: Part, new: Part) -> bool:
    """Return whether two objects differ in one field, and either share a trait or can only be changed by copying."""
    if type(old.value) is not type(new.value) or not (is_object(old.text) and is_object(new.text)):
        return False
    before, after = members_of(old.text), members_of(new.text)
    if sum(before.get(name) != after.get(name) for name in before | after) != 1:
        return False
    return _is_frozen(type(old.value)) or not old.traits().items().isdisjoint(new.traits().items())


def _is_frozen(kind: Any) -> bool:
    if issubclass(kind, msgspec.Struct):
        return bool(kind.__struct_config__.frozen)
    return kind.__hash__ not in (None, object.__hash__)

"""Decides which new items of a list or a dict are copies of the items that have left it.

Python does not record what `dataclasses.replace` or `model_copy` has copied, so only the values can tell. Objects that
still have their identity never come here (`identities.py`).
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Mapping
from enum import Enum
from typing import Any, NamedTuple

import msgspec

from pynori.api.document import members_of
from pynori.api.mapping.layouts import Layout, Place
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.origins import is_object
from pynori.api.mapping.shapes import shape_of

Pairs = dict[Place, Place]  # the old place for a new one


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


def pair_by_keys(old: Mapping[Place, Part], new: Mapping[Place, Part]) -> Pairs:
    """Pair the objects that alone have some value in a field. A field counts for as many objects as it pairs.

    Numbers and booleans are often equal by chance, so their field has to pair all objects of one side. A tie goes to
    the same place if no item was added or removed, and then to the first field.
    """
    old_owners = _sole_owners(old)
    votes: Counter[tuple[Place, Place]] = Counter()
    for name, owners in _sole_owners(new).items():
        texts = [text for text in owners if text in old_owners[name]]
        if len(texts) < min(len(old), len(new)):
            texts = [text for text in texts if text[:1] in b'"[{']
        votes.update({(owners[text], old_owners[name][text]): len(texts) for text in texts})
    has_same_places = old.keys() == new.keys()
    pairs: Pairs = {}
    free = set(old)
    for place, old_place in sorted(votes, key=lambda pair: (-votes[pair], has_same_places and pair[0] != pair[1])):
        if place not in pairs and old_place in free:
            pairs[place] = old_place
            free.remove(old_place)
    return pairs


def _sole_owners(parts: Mapping[Place, Part]) -> defaultdict[str, dict[bytes, Place]]:
    """Return, by property and by JSON, the place of the only object that has this value."""
    places_by_trait = defaultdict(list)
    for place, part in parts.items():
        for trait in part.traits().items():
            places_by_trait[trait].append(place)
    owners: defaultdict[str, dict[bytes, Place]] = defaultdict(dict)
    for (name, text), places in places_by_trait.items():
        if len(places) == 1:
            owners[name][text] = places[0]
    return owners


def is_unrelated(old: Part, new: Part) -> bool:
    """Return whether a mutable object with several fields was replaced by one that keeps none of its values."""
    if old.layout is None or _is_frozen(type(old.value)) or not is_object(old.text) or len(old.layout.parts) < 2:
        return False
    if isinstance(old.value, dict) and len(old.layout.object_ids()) > 1:  # The objects within it are judged singly.
        return False
    return old.traits().items().isdisjoint(new.traits().items())


def _is_frozen(kind: Any) -> bool:
    if issubclass(kind, msgspec.Struct):
        return bool(kind.__struct_config__.frozen)
    return kind.__hash__ not in (None, object.__hash__)


def shares_a_value(old: Part, new: Part) -> bool:
    """Return whether two objects have the very same value in a field, other than one that Python shares anyway."""
    old_values, new_values = _values_of(old.value), _values_of(new.value)
    shared = (old_values[name] for name in old.traits() if old_values.get(name, old) is new_values.get(name))
    return any(not isinstance(value, int | Enum) and not (type(value) is str and len(value) < 2) for value in shared)


def _values_of(record: Any) -> Mapping[str, Any]:
    if shape := shape_of(type(record)):
        return {field.name: shape.value_of(record, field) for field in shape.fields}
    return record if isinstance(record, dict) else {}

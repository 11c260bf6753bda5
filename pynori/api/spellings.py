"""Gives the floats of a dict the digits with which they were stored, such as those of `19.90`.

A read only keeps the stored JSON. At a put, a float gets the *spelling* of the stored number that it still equals:

- that of the number in the same place, where an unchanged item of a list counts as such wherever it has moved;
- or, for a copy of such a float, the same;
- or that of the numbers which have left their places, if all with this value were spelled alike.
"""

from __future__ import annotations

from collections import Counter, defaultdict, deque
from collections.abc import Hashable
from decimal import Decimal
from typing import Any

import msgspec

from pynori.api.values import StoredFloat

_decode = msgspec.json.Decoder().decode
_decode_spellings = msgspec.json.Decoder(float_hook=msgspec.Raw).decode
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode
# Only numbers matter here, so a value of an unknown type counts as null.
_encode = msgspec.json.Encoder(
    enc_hook=lambda value: msgspec.Raw(value.text) if type(value) is StoredFloat else None
).encode


class _StoredNumber(float):
    spelling: str
    is_in_place = False


def has_spellings(source: bytes) -> bool:
    """Return whether some JSON has a number that a float would not be written as."""
    try:
        written = _encode(_decode(source))
    except msgspec.ValidationError:  # It has a number that is too large for a float.
        return True
    return written != source and written != _encode(_decode_spellings(source))


def has_inexact_floats(source: bytes) -> bool:
    """Return whether some JSON has a number that would get another value as a float, and not just fewer zeros."""
    if not has_spellings(source):
        return False
    texts: list[str] = []
    msgspec.json.Decoder(float_hook=texts.append).decode(source)
    return any(Decimal(text) != Decimal(repr(float(text))) for text in texts)


def source_of(value: Any) -> bytes:
    """Return JSON that has the spellings of a value's numbers. It has none if the value cannot be encoded."""
    try:
        return _encode(value)
    except TypeError, ValueError, RecursionError:
        return b"{}"


def with_stored_numbers(value: Any, source: bytes) -> Any:
    """Return a value that was decoded from `source` and may have been changed, with the spellings of its floats."""
    if not has_spellings(source):
        return value
    if not isinstance(value, dict):
        return _Restoration().run(value, source)
    # A property that is written as it was stored, such as a long vector, need not be taken apart.
    stored = _decode_members(source)
    intact = {name for name, text in stored.items() if name in value and source_of([value[name]]) == b"[%b]" % text}
    rest = {name: member for name, member in value.items() if name not in intact}
    rest_source = _encode({name: text for name, text in stored.items() if name not in intact})
    return {**value, **_Restoration().run(rest, rest_source)}


def _spell(text: str) -> StoredFloat:
    number = StoredFloat(text)
    number.text = text
    return number


class _Restoration:
    def __init__(self) -> None:
        self._numbers: list[_StoredNumber] = []
        self._kept: dict[int, str] = {}  # the spellings of the floats that are in their places, by `id()`
        self._strays: list[tuple[Any, Any]] = []  # the container and the key of each other float

    def run(self, value: Any, source: bytes) -> Any:
        stored = msgspec.json.Decoder(float_hook=self._parse).decode(source)
        try:
            restored = self._copy(value, stored)
        except RecursionError:  # The encoder reports it.
            return value
        moved = defaultdict(set)
        for number in self._numbers:
            if not number.is_in_place:
                moved[number.hex()].add(number.spelling)
        for container, key in self._strays:
            stray = container[key]
            spellings = {self._kept[id(stray)]} if id(stray) in self._kept else moved[stray.hex()]
            if len(spellings) == 1:
                container[key] = _spell(min(spellings))
        return restored

    def _parse(self, text: str) -> _StoredNumber:
        number = _StoredNumber(text)
        number.spelling = text
        self._numbers.append(number)
        return number

    def _copy(self, value: Any, stored: Any) -> Any:
        """Copy a value with the spellings of the floats that are in their places, and note the other floats."""
        if type(value) is float and isinstance(stored, _StoredNumber) and value.hex() == stored.hex():
            stored.is_in_place = True
            self._kept[id(value)] = stored.spelling
            return _spell(stored.spelling)
        if isinstance(value, dict):
            stored_members = stored if isinstance(stored, dict) else {}
            members = {name: self._copy(member, stored_members.get(name)) for name, member in value.items()}
            self._strays += [(members, name) for name, member in members.items() if type(member) is float]
            return members
        if type(value) in (list, tuple):
            stored_items = stored if isinstance(stored, list) else []
            positions = pair_items(list(map(_outline, stored_items)), list(map(_outline, value)))
            origins = [None if position is None else stored_items[position] for position in positions]
            items = list(map(self._copy, value, origins))
            self._strays += [(items, index) for index, item in enumerate(items) if type(item) is float]
            return items
        return value


def _outline(item: Any) -> Hashable:
    return frozenset(map(repr, item.items())) if isinstance(item, dict) else repr(item)


def pair_items(old: list[Any], new: list[Any]) -> list[int | None]:
    """Return the position in `old` from which each item of `new` comes, or None. The items must have hashes.

    Equal items are paired first: those that have not moved, and then the others. An edited object, given as the
    frozenset of its properties, is recognized by those that it has kept. The rest is paired in order.
    """
    positions = [index if old[index : index + 1] == [item] else None for index, item in enumerate(new)]
    unpaired: defaultdict[Any, deque[int]] = defaultdict(deque)
    for position in sorted(set(range(len(old))).difference(positions)):
        unpaired[old[position]].append(position)
    for index, item in enumerate(new):
        if positions[index] is None and unpaired[item]:
            positions[index] = unpaired[item].popleft()
    _pair_edited(old, new, positions)
    rest = iter(sorted(set(range(len(old))).difference(positions)))
    return [next(rest, None) if position is None else position for position in positions]


def _pair_edited(old: list[Any], new: list[Any], positions: list[int | None]) -> None:
    """Fill in `positions` for the objects that have properties which only one unpaired object of `old` has."""
    free = {position for position, item in enumerate(old) if isinstance(item, frozenset)}.difference(positions)
    owners = defaultdict(list)
    for position in free:
        for member in old[position]:
            owners[member].append(position)
    votes: Counter[tuple[int, int]] = Counter()
    for index, item in enumerate(new):
        if positions[index] is None and isinstance(item, frozenset):
            votes.update((index, owners[member][0]) for member in item if len(owners[member]) == 1)
    for index, position in sorted(votes, key=lambda pair: (-votes[pair], abs(pair[0] - pair[1]), pair)):
        if positions[index] is None and position in free:
            positions[index] = position
            free.remove(position)

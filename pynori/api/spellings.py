"""Gives the floats of a dict the digits with which they were stored, such as those of `19.90`.

A read only keeps the stored JSON. At a put, a float gets the *spelling* of the stored number that it still equals:

- that of the number in the same place, where an unchanged item of a list counts as such wherever it has moved;
- or, for a copy of such a float, the same;
- or that of the numbers which have left their places, if all with this value were spelled alike.
"""

from __future__ import annotations

from collections import defaultdict, deque
from typing import Any

import msgspec

_decode = msgspec.json.Decoder().decode
_encode = msgspec.json.Encoder().encode


class _StoredNumber(float):
    spelling: bytes
    is_in_place = False


def with_stored_numbers(value: Any, source: bytes) -> Any:
    """Return a value that was decoded from `source` and may have been changed, with `Raw` for its unchanged floats."""
    try:
        if _encode(_decode(source)) == source:
            return value
    except msgspec.ValidationError:
        pass  # It has a number that is too large for a float.
    return _Restoration().run(value, source)


class _Restoration:
    def __init__(self) -> None:
        self._numbers: list[_StoredNumber] = []
        self._kept: dict[int, bytes] = {}  # the spellings of the floats that are in their places, by `id()`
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
                container[key] = msgspec.Raw(min(spellings))
        return restored

    def _parse(self, text: str) -> _StoredNumber:
        number = _StoredNumber(text)
        number.spelling = text.encode()
        self._numbers.append(number)
        return number

    def _copy(self, value: Any, stored: Any) -> Any:
        """Copy a value with the spellings of the floats that are in their places, and note the other floats."""
        if type(value) is float and isinstance(stored, _StoredNumber) and value.hex() == stored.hex():
            stored.is_in_place = True
            self._kept[id(value)] = stored.spelling
            return msgspec.Raw(stored.spelling)
        if isinstance(value, dict):
            stored_members = stored if isinstance(stored, dict) else {}
            members = {name: self._copy(member, stored_members.get(name)) for name, member in value.items()}
            self._strays += [(members, name) for name, member in members.items() if type(member) is float]
            return members
        if type(value) in (list, tuple):
            stored_items = stored if isinstance(stored, list) else []
            positions = pair_items(list(map(repr, stored_items)), list(map(repr, value)))
            origins = [None if position is None else stored_items[position] for position in positions]
            items = list(map(self._copy, value, origins))
            self._strays += [(items, index) for index, item in enumerate(items) if type(item) is float]
            return items
        return value


def pair_items(old: list[Any], new: list[Any]) -> list[int | None]:
    """Return the position in `old` from which each item of `new` comes, or None. The items must have hashes.

    Equal items are paired first: those that have not moved, and then the others. The rest is paired in order.
    """
    positions = [index if old[index : index + 1] == [item] else None for index, item in enumerate(new)]
    unpaired: defaultdict[Any, deque[int]] = defaultdict(deque)
    for position in sorted(set(range(len(old))).difference(positions)):
        unpaired[old[position]].append(position)
    for index, item in enumerate(new):
        if positions[index] is None and unpaired[item]:
            positions[index] = unpaired[item].popleft()
    rest = iter(sorted(position for equals in unpaired.values() for position in equals))
    return [next(rest, None) if position is None else position for position in positions]

"""Finds the stored item from which each item of a list was read, when the class may sort, convert or drop items.

An update needs this to keep the unknown properties of each item (`origins.py`). A wrong match would give an item those
of another, so an item is matched only if there is no doubt.

Each item is flattened to its *leaves*, which are its scalar values by their paths. All stored and all read items start
in one group. For one path after the other, each group is split by the value at that path, first by exact values and
then by normalized ones. A group with one stored and one read item is a match. In a larger group, items are matched by
their order if that is safe.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable, Iterator
from datetime import UTC
from typing import Any, NamedTuple

from pynori.api.values import moment_of

Path = tuple[str | int, ...]
Leaves = dict[Path, Hashable]  # the scalars within an item


class _Group(NamedTuple):
    """Stored and read items that may belong together, each as its leaves by its position in the list.

    `is_rest` marks the leftover group, whose items no common value has brought together.
    """

    stored: dict[int, Leaves]
    read: dict[int, Leaves]
    is_rest: bool


def paired_positions(stored: list[Any], read: list[Any]) -> list[int | None]:
    """Return the index in `stored` of each item of `read`, or None where it is uncertain. Both are decoded JSON."""
    stored_leaves, read_leaves = ([dict(_leaves_of(item, ())) for item in items] for items in (stored, read))
    paths = dict.fromkeys(path for leaves in read_leaves for path in leaves)
    groups = [_Group(dict(enumerate(stored_leaves)), dict(enumerate(read_leaves)), is_rest=True)]
    matched_groups: list[_Group] = []
    for spelling in (repr, _normal_form):
        for path in paths:
            parts = [
                part for group in groups for part in _split_group(group, path, spelling) if part.stored and part.read
            ]
            matched_groups += [part for part in parts if len(part.stored) == len(part.read) == 1]
            groups = [part for part in parts if len(part.stored) > 1 or len(part.read) > 1]
    positions: dict[int, int] = {}
    for group in (*matched_groups, *groups):
        if _is_in_order(group) or (len(group.read) == len(group.stored) == 1 and len(stored) == len(read)):
            positions.update(zip(group.read, group.stored, strict=False))
    return [positions.get(position) for position in range(len(read))]


def _leaves_of(value: Any, path: Path) -> Iterator[tuple[Path, Hashable]]:
    """Yield each scalar within a decoded JSON value, with its path."""
    if isinstance(value, dict | list):
        for step, part in value.items() if isinstance(value, dict) else enumerate(value):
            yield from _leaves_of(part, (*path, step))
    else:
        yield path, value


def _split_group(group: _Group, path: Path, spelling: Callable[[Any], Hashable]) -> Iterator[_Group]:
    """Split a group by the value at `path`. Two values count as the same if `spelling` gives the same result for them.

    A value gets a group of its own if its read items can all come from its stored items, allowing for items that the
    class has dropped. The remaining items are yielded last, as one group.
    """
    by_value: dict[Hashable, _Group] = {}
    for side, items in enumerate((group.stored, group.read)):
        for position, leaves in items.items():
            if path in leaves:
                part = by_value.setdefault(spelling(leaves[path]), _Group({}, {}, is_rest=False))
                (part.stored, part.read)[side][position] = leaves
    dropped_count = max(0, len(group.stored) - len(group.read))
    rest = _Group(dict(group.stored), dict(group.read), group.is_rest)
    for part in by_value.values():
        if part.read and 0 <= len(part.stored) - len(part.read) <= dropped_count:
            for position in part.stored:
                del rest.stored[position]
            for position in part.read:
                del rest.read[position]
            yield part
    yield rest


def _is_in_order(group: _Group) -> bool:
    """Return whether a group's items can be matched by order: the read ones are all equal, or each agrees with its
    partner.
    """
    if not group.is_rest and len(group.stored) >= len(group.read):
        first, *others = group.read.values()
        if all(leaves == first for leaves in others):
            return True
    pairs = zip(group.stored.values(), group.read.values(), strict=False)
    return len(group.stored) == len(group.read) and all(
        _normal_form(stored[path]) == _normal_form(read[path])
        for stored, read in pairs
        for path in stored.keys() & read.keys()
    )


def _normal_form(value: Any) -> Hashable:
    """Return the part of a scalar that common conversions preserve: a point in time, a number, or its letters and
    digits.
    """
    if (moment := moment_of(value)) is not None:
        return moment - moment.min.replace(tzinfo=UTC)
    try:
        return repr(float(value))
    except TypeError, ValueError, OverflowError:
        return "".join(filter(str.isalnum, str(value).casefold()))

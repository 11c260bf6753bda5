"""Compares the change vectors of whole databases, to tell whether one instance has everything that another had.

    A:17-ZnWIkSsEJ0mTdJ2MgvfMNg, B:3-Vzp1mVDEJU6uZ1p4aZ0fSg

Each entry has a node's tag, a count of changes, and the id of the instance that made them. Only the id identifies the
entry, and a missing entry counts as 0. The engine has its own comparison for the vectors of single versions.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from pynori.errors import InvalidArgument

Counts = dict[str, int]


def read(vector: str) -> Counts:
    """Parse a change vector into its counts by id. Raises InvalidArgument if it is malformed."""
    counts: Counts = {}
    for entry in vector.split(",") if vector else ():
        tag, _, rest = entry.strip().partition(":")
        number, _, id = rest.partition("-")
        if not tag or not id or not (number.isascii() and number.isdigit()):
            raise InvalidArgument(f"'{vector[:80]}' is not a change vector")
        counts[id] = max(int(number), counts.get(id, 0))
    return counts


def write(counts: Mapping[str, int]) -> str:
    """Format counts as a vector that `read` accepts. Every entry gets the placeholder tag X."""
    return ", ".join(f"X:{number}-{id}" for id, number in sorted(counts.items()))


def covers(counts: Mapping[str, int], others: Mapping[str, int]) -> bool:
    """Return whether `counts` is at least as high as `others` for every id."""
    return all(counts.get(id, 0) >= number for id, number in others.items())


def common(vectors: Iterable[Mapping[str, int]]) -> Counts:
    """Return the lowest count of each id, which is what all of the vectors cover. No vectors give an empty result."""
    found = list(vectors)
    if not found:
        return {}
    least = {id: min(each.get(id, 0) for each in found) for id in found[0]}
    return {id: number for id, number in least.items() if number}

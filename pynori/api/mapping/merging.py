"""Carries a program's changes over to the stored text of a document, which keeps everything else as it is spelt.

There are three versions: the stored text, the text of the object as it was read, and its text now. The first may hold
more than the second: unknown properties, and digits that a float lacks.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from pynori.api.document import Members, decode, members_of
from pynori.api.mapping.codec import CLASS
from pynori.api.values import moment_of, to_json

_items = msgspec.json.Decoder(list[msgspec.Raw]).decode


def merged_members(stored: Mapping[str, Any], before: Mapping[str, Any], after: Mapping[str, Any]) -> Members:
    """All values are `Raw`."""
    merged = {name: each for name, each in stored.items() if name in after or name not in before}
    if before.get(CLASS) != after.get(CLASS):  # another class has other defaults
        return {**merged, **after}
    for name, each in after.items():
        if before.get(name) != each:
            is_known = name in stored and name in before
            merged[name] = _merged(stored[name], before[name], each) if is_known else each
    return merged


def _merged(stored: msgspec.Raw, before: msgspec.Raw, after: msgspec.Raw) -> msgspec.Raw:
    if before == after:
        return stored
    starts = {memoryview(each)[0] for each in (stored, before, after)}
    if stored != before and starts == {ord("{")}:
        return msgspec.Raw(to_json(merged_members(*map(members_of, (stored, before, after)))))
    if stored != before and starts == {ord("[")}:
        return msgspec.Raw(to_json(_merged_items(*map(_items, (stored, before, after)))))
    return after


def _merged_items(stored: list[msgspec.Raw], before: list[msgspec.Raw], after: list[msgspec.Raw]) -> list[msgspec.Raw]:
    """An item that is unchanged keeps its text wherever it has moved; a changed one is known by its position."""
    if len(stored) != len(before) or not all(map(_corresponds, stored, before)):  # a set, or a list that was sorted
        return after
    found: list[int | None] = [at if before[at : at + 1] == [each] else None for at, each in enumerate(after)]
    unused: dict[bytes, list[int]] = {}
    for at in sorted(set(range(len(before))).difference(found), reverse=True):
        unused.setdefault(bytes(before[at]), []).append(at)
    for at, each in enumerate(after):
        if found[at] is None and (positions := unused.get(bytes(each))):
            found[at] = positions.pop()
    left = sorted(at for positions in unused.values() for at in positions)
    changed = [at for at, source in enumerate(found) if source is None]
    if len(left) == len(changed) or all(found[at] in (None, at) for at in range(min(len(before), len(after)))):
        for at, source in zip(changed, left, strict=False):
            found[at] = source if len(left) <= len(changed) else None
    return [
        each if at is None else _merged(stored[at], before[at], each) for at, each in zip(found, after, strict=True)
    ]


def _corresponds(stored: msgspec.Raw, before: msgspec.Raw) -> bool:
    return stored == before or _agrees(decode(bytes(stored)), decode(bytes(before)))


def _agrees(stored: Any, before: Any) -> bool:
    """Whether two values are the same, as far as both have properties."""
    if isinstance(stored, dict) and isinstance(before, dict):
        return all(_agrees(stored[name], before[name]) for name in stored.keys() & before.keys())
    if isinstance(stored, list) and isinstance(before, list):
        return len(stored) == len(before) and all(map(_agrees, stored, before))
    return bool(stored == before) or ((moment := moment_of(stored)) is not None and moment == moment_of(before))

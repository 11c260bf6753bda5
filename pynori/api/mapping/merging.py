"""Merges a program's changes to an object into the stored JSON of its document, and leaves the rest as it is stored.

This is a three-way merge of JSON texts:

- `stored` is the document as it is in the database;
- `before` is the object as its class wrote it just after reading it;
- `after` is the object as its class writes it now.

`stored` may hold more than `before`: properties that the class does not know, and digits that a float lacks. Wherever
`after` equals `before`, the stored text is kept. Only texts are compared, never the identities of objects, so data that
the class cannot see never moves to another field.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple

import msgspec

from pynori.api.document import Members, members_of
from pynori.api.mapping.codec import CLASS
from pynori.api.mapping.origins import Origin, corresponds, is_list, is_object, texts_of_items
from pynori.api.values import to_json


class Baseline(NamedTuple):
    """The properties of an object as they are stored, and as its class wrote them just after reading it."""

    stored: Members
    before: Members

    def merged(self, after: Members) -> Members:
        """Return the properties to store for the object, which its class now writes as `after`."""
        return merged_members(self.stored, self.before, after)


def merged_text(origin: Origin, after: msgspec.Raw) -> msgspec.Raw:
    return _merged(origin.stored, origin.before, after)


def merged_members(stored: Mapping[str, Any], before: Mapping[str, Any], after: Mapping[str, Any]) -> Members:
    """Merge the three versions of a JSON object, property by property. All values are undecoded JSON (`Raw`)."""
    merged = {name: each for name, each in stored.items() if name in after or name not in before}
    # The object has changed its class, whose defaults may differ, so store all its fields.
    if before.get(CLASS) != after.get(CLASS):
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
        return msgspec.Raw(to_json(_merged_items(*map(texts_of_items, (stored, before, after)))))
    return after


def _merged_items(stored: list[msgspec.Raw], before: list[msgspec.Raw], after: list[msgspec.Raw]) -> list[msgspec.Raw]:
    """Merge the three versions of a list.

    An unchanged item keeps its stored text, wherever it has moved. A changed item is matched with a remaining old item
    by order, if that is unambiguous, and merged with it. `found` has the old position of each item of `after`.
    """
    if len(stored) != len(before) or not all(map(corresponds, stored, before)):  # a set, or a list that was sorted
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


def with_renewed(stored: msgspec.Raw, first: msgspec.Raw, second: msgspec.Raw) -> msgspec.Raw:
    """Return the stored JSON with the missing properties whose defaults differ at each read, such as a random UUID.

    `first` and `second` are the class's JSON for two separate reads of `stored`. Such a property differs between them,
    and gets its value from `first`.
    """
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

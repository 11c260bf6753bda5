"""Merges a program's changes to an object into the stored JSON of its document, and leaves the rest as it is stored.

This is a three-way merge of JSON texts:

- `stored` is the document as it is in the database;
- `before` is the object as its class wrote it just after reading it;
- `after` is the object as its class writes it now.

`stored` may hold more than `before`: properties that the class does not know, and digits that a float lacks. Wherever
`after` equals `before`, the stored text is kept. Only texts are compared here. `identities.py` follows the nested
objects that a program may have moved.

For example, a class that knows only `name` reads `{"name": "Al", "age": 7}`. `before` is then `{"name": "Al"}`. If the
program renames the object, `after` is `{"name": "Bo"}`, and the merge is `{"name": "Bo", "age": 7}`.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from pynori.api.document import Members, members_of
from pynori.api.mapping.marks import CLASS
from pynori.api.mapping.origins import Origin, corresponds, is_list, is_object, texts_of_items
from pynori.api.values import to_json


def merged_text(origin: Origin, after: msgspec.Raw) -> msgspec.Raw:
    """Return the JSON to store for one value that was read from `origin`, and is now written as `after`."""
    return _merged(origin.stored, origin.before, after)


def merged_members(stored: Mapping[str, Any], before: Mapping[str, Any], after: Mapping[str, Any]) -> Members:
    """Merge the three versions of a JSON object, property by property. All values are undecoded JSON (`Raw`)."""
    # Keep every stored property, except those that the object had and has lost.
    merged = {name: text for name, text in stored.items() if name in after or name not in before}
    # The object has changed its class, whose defaults may differ, so store all its fields.
    if before.get(CLASS) != after.get(CLASS):
        return {**merged, **after}
    for name, text in after.items():
        if before.get(name) != text:
            has_old_versions = name in stored and name in before
            merged[name] = _merged(stored[name], before[name], text) if has_old_versions else text
    return merged


def _merged(stored: msgspec.Raw, before: msgspec.Raw, after: msgspec.Raw) -> msgspec.Raw:
    """Merge the three versions of any JSON value.

    Objects and lists are merged part by part if `stored` has something that `before` lacks. Any other changed value is
    simply `after`.
    """
    if before == after:
        return stored
    if stored == before:
        return after
    first_bytes = {memoryview(text)[0] for text in (stored, before, after)}
    if first_bytes == {ord("{")}:
        return msgspec.Raw(to_json(merged_members(*map(members_of, (stored, before, after)))))
    if first_bytes == {ord("[")}:
        return msgspec.Raw(to_json(_merged_items(*map(texts_of_items, (stored, before, after)))))
    return after


def _merged_items(stored: list[msgspec.Raw], before: list[msgspec.Raw], after: list[msgspec.Raw]) -> list[msgspec.Raw]:
    """Merge the three versions of a list.

    An unchanged item keeps its stored text, wherever it has moved. A changed item is matched with a remaining old item
    by order, if that is unambiguous, and merged with it.
    """
    if len(stored) != len(before) or not all(map(corresponds, stored, before)):  # a set, or a list that was sorted
        return after
    return [
        item if old_index is None else _merged(stored[old_index], before[old_index], item)
        for old_index, item in zip(_old_indexes(before, after), after, strict=True)
    ]


def _old_indexes(before: list[msgspec.Raw], after: list[msgspec.Raw]) -> list[int | None]:
    """Return the index in `before` of each item of `after`, or None for an item that is new or cannot be identified."""
    # First match the items that have neither changed nor moved.
    old_indexes: list[int | None] = [
        index if before[index : index + 1] == [item] else None for index, item in enumerate(after)
    ]

    # Then match those that have only moved. Of several equal old items, the first is taken first.
    unmatched_by_text: dict[bytes, list[int]] = {}
    for old_index in sorted(set(range(len(before))).difference(old_indexes), reverse=True):
        unmatched_by_text.setdefault(bytes(before[old_index]), []).append(old_index)
    for index, item in enumerate(after):
        if old_indexes[index] is None and (candidates := unmatched_by_text.get(bytes(item))):
            old_indexes[index] = candidates.pop()

    # Pair the rest by order if as many old items remain as new ones, or if the list has grown and nothing has moved.
    unmatched_old = sorted(old_index for candidates in unmatched_by_text.values() for old_index in candidates)
    unmatched_new = [index for index, old_index in enumerate(old_indexes) if old_index is None]
    if len(unmatched_old) == len(unmatched_new) or (
        len(unmatched_old) < len(unmatched_new)
        and all(old_indexes[index] in (None, index) for index in range(min(len(before), len(after))))
    ):
        for index, old_index in zip(unmatched_new, unmatched_old, strict=False):
            old_indexes[index] = old_index
    return old_indexes


def with_renewed(stored: msgspec.Raw, first: msgspec.Raw, second: msgspec.Raw) -> msgspec.Raw:
    """Return the stored JSON with the missing properties whose defaults differ at each read, such as a random UUID.

    `first` and `second` are the class's JSON for two separate reads of `stored`. Such a property differs between them,
    and gets its value from `first`.
    """
    if first == second:
        return stored
    if all(map(is_object, (stored, first, second))):
        members, second_members = members_of(stored), members_of(second)
        for name, text in members_of(first).items():
            if second_members.get(name, text) != text:
                members[name] = with_renewed(members[name], text, second_members[name]) if name in members else text
        return msgspec.Raw(to_json(members))
    if all(map(is_list, (stored, first, second))):
        items, second_items = texts_of_items(stored), texts_of_items(second)
        for origin, second_item in zip(Origin(stored, first).items, second_items, strict=False):
            if origin is not None:
                items[origin.position] = with_renewed(origin.stored, origin.before, second_item)
        return msgspec.Raw(to_json(items))
    return stored

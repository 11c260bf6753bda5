"""Reads the highest numbers that a database has generated for ids, which an export as JSON lines carries.

Without them, the target would give out the number of a deleted document again, and old references would find the new
document. A *tag* is the prefix of such ids without its slash, here in lower case (`pynori/documents/hilo.py`).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from pynori import limits
from pynori.documents.horizons import positions_under
from pynori.documents.numbers import ID_PREFIX, POSITION_PREFIX
from pynori.letters import to_lower
from pynori.text.filters import lower

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from pynori_core.documents import DocumentSnapshot

_NUMBER_MAX = 2**52  # Leaves room for ranges below the limit in `hilo.py`.
_decode_members = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


def highest_number(document: bytes) -> int:
    """Return the `Max` of a HiLo document, or 0 if it has no valid one."""
    text = bytes(_decode_members(document).get("Max", b""))
    return int(text) if text.isdigit() and len(text) < 20 else 0


def is_valid(tag: str, number: int) -> bool:
    """Return whether a target can generate ids after this number. A user can write anything into a HiLo document."""
    has_room = len((POSITION_PREFIX + tag).encode()) <= limits.COLLECTION_NAME_SIZE_MAX
    return bool(tag) and tag.isprintable() and has_room and 0 < number <= _NUMBER_MAX


def numbers_in(snapshot: DocumentSnapshot, collection: str) -> dict[str, int]:
    """Return the numbers by tag for an export of a collection, or of the whole database for an empty name.

    The latter has the HiLo documents, and needs only the numbers that those lack.
    """
    positions = {lower(tag): number for tag, number in positions_under(snapshot, POSITION_PREFIX)}
    for name, *_ in snapshot.collections():  # A folder has another lower case for some Turkish and Greek letters.
        if (own_tag := lower(to_lower(name))) != lower(name) and own_tag in positions:
            positions[lower(name)] = max(positions[own_tag], positions.get(lower(name), 0))
    if not collection:
        return {tag: number for tag, number in positions.items() if number > _number_in_document(snapshot, tag)}
    tag = lower(collection)
    number = max(positions.get(tag, 0), _number_in_document(snapshot, tag))
    return {tag: number} if number else {}


def numbers_among(positions: Iterable[tuple[str, int]]) -> dict[str, int]:
    """Return the numbers by tag among all positions of a database."""
    own = ((name, number) for name, number in positions if name.startswith(POSITION_PREFIX))
    return {lower(name.removeprefix(POSITION_PREFIX)): number for name, number in own}


def _number_in_document(snapshot: DocumentSnapshot, tag: str) -> int:
    id = ID_PREFIX + tag
    if len(id.encode()) > limits.ID_SIZE_BYTES_MAX:
        return 0
    with snapshot.by_prefix(id) as documents:  # Unlike `get`, it does not raise if another shard holds the id.
        first = next(iter(documents), None)
        return highest_number(first.json) if first is not None and lower(first.id) == lower(id) else 0


def highest_numbers(all_numbers: Iterable[Mapping[str, int]]) -> dict[str, int]:
    """Return the highest number of each tag."""
    highest: dict[str, int] = {}
    for numbers in all_numbers:
        for tag, number in numbers.items():
            highest[tag] = max(number, highest.get(tag, 0))
    return highest

"""Verifies the vectors of an index against the invariants V1 to V4 of FORMAT.md, for `pynori check`.

It walks through the sketches of all lists and compares each with its vector. It then checks that every vector of every
entry had a sketch. `lists.py` explains the terms.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator
from typing import TYPE_CHECKING

import msgspec

from pynori.vectors import lists
from pynori.vectors.stored import RECORD_HEAD, SKETCH_HEAD, VectorField, pieces, vector_fields

if TYPE_CHECKING:
    from pynori_core.index import IndexSnapshot

_CODES_OFFSET = SKETCH_HEAD.size + 8  # after scale and loss, whose last bits may depend on the processor


def check_vectors(index: IndexSnapshot) -> Iterator[str]:
    """Yield a message for each violated invariant. This needs about 100 bytes of memory per entry of one field."""
    try:
        for name, field in vector_fields(index).items():
            if field.dimensions:
                yield from (f"{rule} violated: field {name!r}: {text}" for rule, text in _check_field(index, field))
    except (msgspec.DecodeError, ValueError, KeyError) as error:
        yield f"V1 violated: the description of the vector fields is invalid: {error}"


def _check_field(index: IndexSnapshot, field: VectorField) -> Iterator[tuple[str, str]]:
    space = field.space
    if len(index.meta(field.centres_key) or b"") != len(field.lists) * space.sketch_size:
        yield "V1", f"its {len(field.lists)} lists do not have one centre each"
    sketched: Counter[int] = Counter()  # by entry: the sum of 2 ** position over its live sketches
    for number, wanted in enumerate(field.lists):
        blocks: list[bytes] = []
        while block := index.meta(field.block_key(number, len(blocks))):
            blocks.append(block)
        full = lists.BLOCK_SIZE // space.sketch_size * space.sketch_size
        if sum(map(len, blocks)) != wanted * space.sketch_size or any(len(each) != full for each in blocks[:-1]):
            yield "V1", f"the blocks of list {number} do not hold its {wanted} sketches"
            continue
        for sketch in pieces(b"".join(blocks), space.sketch_size):
            entry, serial, position = SKETCH_HEAD.unpack_from(sketch)
            _, latest, vectors = _record(index, field, entry)
            if serial != latest:
                continue
            made = space.sketch(vectors[position], entry, serial, position) if position < len(vectors) else b""
            if made[_CODES_OFFSET:] == sketch[_CODES_OFFSET:]:
                sketched[entry] += 1 << position
            else:
                yield "V3", f"a sketch of entry {entry} in list {number} does not match its vector"
    yield from _check_entries(index, field, sketched)


def _check_entries(index: IndexSnapshot, field: VectorField, sketched: Counter[int]) -> Iterator[tuple[str, str]]:
    entries = index.exists(field.number)
    if len(entries) != field.entries:
        yield "V4", f"{len(entries)} entries have it, but its description says {field.entries}"
    by_term: defaultdict[int, list[int]] = defaultdict(list)
    for entry in entries:
        term, _, vectors = _record(index, field, entry)
        if not vectors:
            yield "V2", f"entry {entry} has no valid record"
            continue
        by_term[term].append(entry)
        if sketched[entry] != (1 << len(vectors)) - 1:
            yield "V3", f"the vectors of entry {entry} do not have one sketch each"
    for term, listed in by_term.items():
        for entry in sorted(set(listed).difference(index.equal(field.number, term))):
            yield "V2", f"the record of entry {entry} has another term than the entry"


def _record(index: IndexSnapshot, field: VectorField, entry: int) -> tuple[int, int, list[bytes]]:
    """Return the term, the serial and the vectors of an entry's record, or (0, -1, []) if it is
    missing or malformed.
    """
    record, size = index.meta(field.record_key(entry)) or b"", field.space.vector_size
    if len(record) <= RECORD_HEAD.size or (len(record) - RECORD_HEAD.size) % size:
        return 0, -1, []
    term, serial = RECORD_HEAD.unpack_from(record)
    return term, serial, pieces(record[RECORD_HEAD.size :], size)

"""Reads and writes the segments of time series in a dump, which are in RavenDB's storage format.

A *segment* is a compressed run of entries, whose times are relative to its *baseline*. This module handles its header
and its table of tags, and the engine's module `bulk` handles the bit stream of the entries. FORMAT.md has the layout.

In an *incremental* series, RavenDB keeps several entries for one time. Each is a *share*: the amount that one node has
added or subtracted, with a tag that names the node.
"""

from __future__ import annotations

import struct
from array import array
from collections.abc import Callable, Iterator
from itertools import groupby, pairwise, zip_longest
from typing import NamedTuple

from pynori_core.base import EngineError, decompress
from pynori_core.bulk import read_segment_bits, write_segment

from pynori.documents.series.commands import Entry
from pynori.documents.series.reads import Chunk
from pynori.dumps.elements import Malformed
from pynori.errors import InvalidArgument
from pynori.runtime import codecs  # noqa: F401  (hands the engine its LZ4)

WIDTH_MAX = 32  # values of an entry
_HEADER = struct.Struct("<8xHHxBBx")  # entries, bytes of the tags, values of an entry, version
_COLUMN_SIZE_BYTES = 48
_BITS = struct.Struct("<IHH")  # plain bits, bytes of the compressed ones before them, and how many bytes those give
_PACKED = struct.Struct("<qBH")  # of an entry in a command: time, values, size of the tag plus 1
_TAG_SIZE_BYTES_MAX = 255  # as it is stored
_ESCAPED = b'\b\t\n\f\r"\\'


class Segment(NamedTuple):
    entry_count: int  # deleted ones too
    packed: bytes  # the living entries, as a command carries them
    deleted: list[int]  # times


def read_segment(segment: bytes, baseline: int) -> Segment:
    """Decode a segment. Raises Malformed if it is damaged, and InvalidArgument for a value that a series cannot
    have.
    """
    try:
        count, tags_size, width, version = _HEADER.unpack_from(segment)
        offset = _HEADER.size + width * _COLUMN_SIZE_BYTES + tags_size
        bit_count, compressed_size, unpacked_size = _BITS.unpack_from(segment, offset)
        tags = _tags_of(segment[offset - tags_size : offset])
        bits = segment[offset + _BITS.size :]
        if compressed_size:
            bits = decompress(bits[:compressed_size], unpacked_size) + bits[compressed_size:]
            bit_count += 8 * unpacked_size
        return Segment(count, *read_segment_bits(bits, bit_count, count, width, not version, baseline, tags))
    except FloatingPointError as error:
        raise InvalidArgument(str(error)) from None
    except (struct.error, ValueError, IndexError, EngineError) as error:
        raise Malformed(f"a segment of a time series cannot be read: {error}") from None


def _tags_of(table: bytes) -> list[bytes]:
    """Decode a segment's table of tags. It ends with the stored size of each tag, and then their count."""
    if not table:
        return []
    tag_count = table[-1]
    stored_sizes = table[-1 - tag_count : -1]
    tags, offset = [], 0
    for stored_size in stored_sizes:
        size = table[offset]  # below 256, so a second byte of it is always 1
        start = offset + len(_varint(size))
        tags.append(table[start : start + size].decode().encode())  # it must be UTF-8
        offset += stored_size
    return tags


def entries_of(packed: bytes) -> Iterator[Entry]:
    """Yield the entries in `Segment.packed`."""
    offset = 0
    while offset < len(packed):
        time, width, tag_size = _PACKED.unpack_from(packed, offset)
        rest = struct.Struct(f"<{width}d{max(tag_size - 1, 0)}s")
        *values, tag = rest.unpack_from(packed, offset + _PACKED.size)
        yield Entry(time, tuple(values), tag.decode() if tag_size else None)
        offset += _PACKED.size + rest.size


def summed(shares: Iterator[Entry]) -> list[Entry]:
    """Return the entries of an incremental series, by adding up the shares that have the same time."""
    return [
        Entry(time, tuple(map(sum, zip_longest(*(each.values for each in group), fillvalue=0.0))))  # type: ignore[arg-type]
        for time, group in groupby(shares, lambda each: each.time)
    ]


def share_tags(chunk: Chunk, database_id: str) -> list[str | None]:
    """Return the tags that mark the entries of an incremental series as the shares of this one node."""
    return [f"TC:{'DEC' if value < 0 else 'INC'}-{database_id}" for value in chunk.columns[0]]


def segments_of(chunk: Chunk, on_lost_tag: Callable[[str], None]) -> Iterator[tuple[int, bytes]]:
    """Encode a chunk of a series, and yield the baseline and the bytes of each segment.

    `on_lost_tag` is called for each tag that RavenDB cannot store. Its entries are written without a tag.
    """
    stored: dict[str | None, bytes | None] = {}
    for tag in set(chunk.tags):
        stored[tag] = None if tag is None else _stored_tag(tag.encode())
        if tag is not None and stored[tag] is None:
            on_lost_tag(tag)
    tags, start = list(map(stored.get, chunk.tags)), 0
    table = b"".join([array("q", chunk.times), *chunk.columns])
    while start < len(tags):
        segment, count = write_segment(table, len(chunk.columns), tags, start)
        yield chunk.times[start], segment
        start += count


def _stored_tag(tag: bytes) -> bytes | None:
    """Return a tag in its stored form, or None if it is too long or has a control character that RavenDB cannot
    store.
    """
    # The stored form is the size, the tag, and the bytes that JSON escapes: their count, and the gap before each.
    positions = [position for position, byte in enumerate(tag) if byte in _ESCAPED]
    gaps = [position - before - 1 for before, position in pairwise([-1, *positions])]
    stored = _varint(len(tag)) + tag + b"".join(map(_varint, [len(gaps), *gaps]))
    has_control = min(tag.translate(None, _ESCAPED), default=32) < 32
    return None if has_control or len(stored) > _TAG_SIZE_BYTES_MAX else stored


def _varint(number: int) -> bytes:
    """Encode a number below 256 as a varint."""
    return bytes([number] if number < 128 else [number, 1])

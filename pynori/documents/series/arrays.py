"""Entries of a time series as arrays, which the Python API writes and reads without an object for each entry.

Times are int64 milliseconds since the year 1, and values are float64, both little-endian.
"""

from __future__ import annotations

import math
import struct
from itertools import groupby

from pynori_core.documents import DocumentSnapshot, read_series

from pynori.documents.kinds import ExtensionCommand
from pynori.documents.series.commands import SeriesChange, is_incremental
from pynori.documents.wire import SeriesArrays
from pynori.limits import SERIES_ARRAY_ENTRIES, SERIES_TAG_SIZE_BYTES_MAX, SERIES_VALUES_MAX


def append_command(id: str, name: str, times: bytes, values: bytes, tag: str | None) -> ExtensionCommand:
    """Return the command that appends entries given as arrays, all with one tag.

    `values` has one row of doubles for each time. The engine checks that the times ascend. Raises: InvalidArgument,
    LimitExceeded.
    """
    change, count, text = SeriesChange(id, name), len(times) // 8, (tag or "").encode()
    if is_incremental(name):
        raise change.refused("an incremental time series takes no appends")
    if len(times) % 8 or not 0 < count <= SERIES_ARRAY_ENTRIES:
        raise change.refused(f"times must be 1 to {SERIES_ARRAY_ENTRIES} 64-bit integers, got {len(times)} bytes")
    width, rest = divmod(len(values), len(times))
    if rest or not 0 < width <= SERIES_VALUES_MAX:
        raise change.refused(f"expected {count} rows of 1 to {SERIES_VALUES_MAX} doubles, got {len(values)} bytes")
    if len(text) > SERIES_TAG_SIZE_BYTES_MAX:
        raise change.refused(f"a tag must have at most {SERIES_TAG_SIZE_BYTES_MAX} bytes, got {len(text)}")
    exponents = values[7::8]
    if (0x7F in exponents or 0xFF in exponents) and any(map(math.isnan, memoryview(values).cast("d"))):
        raise change.refused("values must not contain NaN")
    # Lay the entries out as the engine's `series_pack` does. Each slice assignment copies one byte position of all
    # entries at once, which avoids a Python loop over the entries.
    head = struct.pack("<qBH", 0, width, 0 if tag is None else len(text) + 1)
    entry = head + bytes(8 * width) + text
    packed = bytearray(entry * count)
    for source, size, offset in ((times, 8, 0), (values, 8 * width, len(head))):
        for at in range(size):
            packed[offset + at :: len(entry)] = source[at::size]
    return change.append_packed(bytes(packed)).command()


def read_arrays(snapshot: DocumentSnapshot, id: str, name: str, low: int, high: int) -> SeriesArrays:
    """The first SERIES_ARRAY_ENTRIES entries of a range. Raises the errors of the engine."""
    times, columns, tags = read_series(snapshot, id, name, low, high, SERIES_ARRAY_ENTRIES, None, False)
    runs = [(tag, len(list(same))) for tag, same in groupby(tags)]
    return SeriesArrays(bytes(times), list(map(bytes, columns)), runs)

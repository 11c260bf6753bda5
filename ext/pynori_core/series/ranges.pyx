"""Writes a range of a stored series as JSON while its segments are decoded, and parses the ends of a range.

`write_range` returns one piece of the JSON: its bytes, the number of entries, the time of the last one, and the time
at which the next piece begins, or None at the end. A *marker* is an entry without values, which hides a deleted one.
"""

from libc.stdint cimport int64_t, uint64_t

from pynori_core.base cimport E_NOT_FOUND, OK
from pynori_core.documents cimport (
    ID_SIZE_MAX, DocumentSnapshot, Series, SeriesReader, Snapshot, Text, series_close, series_init, series_open,
    series_step, snapshot_exception, snapshot_view, text_of, timestamp_parse,
)

cdef enum:
    PIECE_SIZE_BYTES = 262144          # a piece ends with the entry that reaches this size


def write_range(DocumentSnapshot snapshot not None, str id not None, str name not None, int64_t low, int64_t high,
                uint64_t count_max, bint is_rollup, offset_ms, tuple increment_tags):
    cdef Text id_text = text_of(id)
    cdef Text name_text = text_of(name)
    cdef ArrayItems items = ArrayItems(offset_ms)
    cdef Text tags_by_sign[2]
    cdef Text tag
    cdef Snapshot view
    cdef Series series
    cdef SeriesReader reader
    cdef uint64_t count = 0
    cdef int64_t last_time = 0
    cdef int code
    if not 0 < id_text.size <= ID_SIZE_MAX or not 0 < name_text.size <= ID_SIZE_MAX or "\0" in name or low > high:
        return b"", 0, 0, None
    if increment_tags is not None:
        tags_by_sign[0] = text_of(<str?>increment_tags[0])
        tags_by_sign[1] = text_of(<str?>increment_tags[1])
    snapshot.enter()
    snapshot_view(&snapshot.snapshot, &view)
    series_init(&series, &view.tables, id_text.data, id_text.size, name_text.data, name_text.size)
    try:
        code = series_open(&reader, &series, low, high, NULL) or step_over_markers(&reader)
        while code == OK and count < count_max and items.output.size < PIECE_SIZE_BYTES:
            if increment_tags is None:
                tag = Text(reader.entry.tag, reader.entry.tag_size)
            else:
                tag = tags_by_sign[reader.entry.values[0] < 0]
            items.write_entry(reader.entry.time, tag, reader.entry.values, reader.entry.width, is_rollup)
            count += 1
            last_time = reader.entry.time
            code = step_over_markers(&reader)
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        series_close(&reader)
        snapshot.leave()
    if code == E_NOT_FOUND:
        return items.finish(), count, last_time, None
    return items.finish(), count, last_time, reader.entry.time


cdef int step_over_markers(SeriesReader* reader) noexcept:
    """Read the next entry that has values."""
    cdef int code = series_step(reader)
    while code == OK and reader.entry.width == 0:
        code = series_step(reader)
    return code


def parse_ticks(str timestamp not None):
    cdef Text text
    if not timestamp.isascii():
        return None
    text = text_of(timestamp)
    cdef int64_t ticks = timestamp_parse(text.data, text.size)
    return ticks if ticks >= 0 else None

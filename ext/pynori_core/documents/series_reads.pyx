"""Read time series for Python: count the entries of a range, or copy them into columns.

series.pyx merges the *lanes* of a series, one for each instance that writes it, into a single sequence. The functions
here run that merge on a DocumentSnapshot. `low` and `high` are inclusive, in milliseconds since 0001-01-01 UTC. Entries
without values record deletions and are skipped.
"""

from cpython.bytearray cimport PyByteArray_FromStringAndSize, PyByteArray_Resize
from libc.math cimport NAN
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memset

from pynori_core.base cimport E_NOT_FOUND, OK

cdef enum:
    RECENT_TAGS = 61                   # a prime, so that tags of equal size in a segment get different slots


cdef bint series_view(DocumentSnapshot snapshot, Snapshot* view, Series* series, str id, str name) except -1:
    """Enter the snapshot and set up `view` and `series`. Return False, without entering, for an invalid id or name."""
    cdef Text id_text = text_of(id)
    cdef Text name_text = text_of(name)
    if not 0 < id_text.size <= ID_SIZE_MAX or not 0 < name_text.size <= ID_SIZE_MAX or "\0" in name:
        return False
    snapshot.enter()
    snapshot_view(&snapshot.snapshot, view)
    series_init(series, &view.tables, id_text.data, id_text.size, name_text.data, name_text.size)
    return True


def measure_series(DocumentSnapshot snapshot not None, str id not None, str name not None, int64_t low, int64_t high,
                   uint64_t count_max):
    """(count, first time, last time) of the first count_max entries of a range; zeros without any."""
    cdef Snapshot view
    cdef Series series
    cdef SeriesExtent extent
    cdef int code
    if not series_view(snapshot, &view, &series, id, name):
        return 0, 0, 0
    with nogil:
        code = series_measure(&series, low, high, count_max, &extent)
    snapshot.leave()
    if code != OK:
        raise snapshot_exception(&view, code)
    return extent.count, extent.first, extent.last


def read_series(DocumentSnapshot snapshot not None, str id not None, str name not None, int64_t low, int64_t high,
                uint32_t count_max, bytes lane, bint share):
    """The first count_max entries of a range: (times, a column for each value, tags).

    Times are int64, columns are doubles with NaN where an entry is shorter.
    lane: only the entries that belong to this lane, or with `share` what it adds to entries; None: all.
    """
    cdef Snapshot view
    cdef Series series
    cdef SeriesReader reader
    cdef SeriesEntry* entry = &reader.entry
    cdef bytearray times = PyByteArray_FromStringAndSize(NULL, <size_t>count_max * 8)
    cdef list columns = [], tags = []
    cdef double* cells[SERIES_WIDTH_MAX]
    cdef const uint8_t* tag_addresses[RECENT_TAGS]     # a segment stores each of its tags once
    cdef list recent_tags = [None] * RECENT_TAGS       # the string for each of those addresses
    cdef size_t slot
    cdef uint32_t count = 0, width = 0, index
    cdef int code
    memset(tag_addresses, 0, sizeof(tag_addresses))
    if (lane is not None and len(lane) != LANE_SIZE) or not series_view(snapshot, &view, &series, id, name):
        return bytearray(), columns, tags
    code = series_open(&reader, &series, low, high, NULL)
    try:
        if share:
            reader.share_of = lane
        while code == OK and count < count_max:
            code = series_step(&reader)
            if code != OK or entry.width == 0 \
                    or (lane is not None and not share and memcmp(reader.winner.id, <char*>lane, LANE_SIZE) != 0):
                continue
            while width < entry.width:
                column = PyByteArray_FromStringAndSize(NULL, len(times))
                columns.append(column)
                cells[width] = <double*><char*>column
                for index in range(count):
                    cells[width][index] = NAN
                width += 1
            for index in range(width):
                cells[index][count] = entry.values[index] if index < entry.width else NAN
            slot = <size_t>entry.tag % RECENT_TAGS
            if entry.tag != NULL and tag_addresses[slot] != entry.tag:
                tag_addresses[slot] = entry.tag
                recent_tags[slot] = (<const char*>entry.tag)[:entry.tag_size].decode("utf-8", "replace")
            tags.append(None if entry.tag == NULL else recent_tags[slot])
            (<int64_t*><char*>times)[count] = entry.time
            count += 1
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        series_close(&reader)
        snapshot.leave()
    for column in [times, *columns]:
        PyByteArray_Resize(column, <size_t>count * 8)      # the rest was never written
    return times, columns, tags

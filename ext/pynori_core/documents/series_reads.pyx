"""Read time series for Python: the loops over single entries. pynori/documents/series has the rest."""

from libc.math cimport INFINITY, NAN, isinf, isnan
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, strlen

from pynori_core.base cimport E_NOT_FOUND, OK
from pynori_core.encoding cimport json_write_double


cdef bint series_view(DocumentSnapshot snapshot, Snapshot* view, Series* series, str id, str name) except -1:
    """Enter the snapshot, unless no series can have this id and name."""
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

    Times are int64, columns are doubles with NaN where an entry is shorter; each has room for count_max of them.
    lane: only the entries that belong to this lane, or with `share` what it adds to entries; None: all.
    """
    cdef Snapshot view
    cdef Series series
    cdef SeriesReader reader
    cdef SeriesEntry* entry = &reader.entry
    cdef bytearray times = bytearray(<size_t>count_max * 8)
    cdef list columns = [], tags = []
    cdef double* cells[SERIES_WIDTH_MAX]
    cdef const uint8_t* known = NULL
    cdef uint32_t count = 0, width = 0, index
    cdef int code
    tag = None
    if (lane is not None and len(lane) != LANE_SIZE) or not series_view(snapshot, &view, &series, id, name):
        return times, columns, tags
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
                column = bytearray(len(times))
                columns.append(column)
                cells[width] = <double*><char*>column
                for index in range(count):
                    cells[width][index] = NAN
                width += 1
            for index in range(width):
                cells[index][count] = entry.values[index] if index < entry.width else NAN
            if entry.tag != known:
                known = entry.tag
                tag = None if known == NULL else (<const char*>known)[:entry.tag_size].decode("utf-8", "replace")
            tags.append(tag)
            (<int64_t*><char*>times)[count] = entry.time
            count += 1
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        series_close(&reader)
        snapshot.leave()
    return times, columns, tags


def write_series(DocumentSnapshot snapshot not None, str id not None, str name not None, int64_t low, int64_t high,
                 uint32_t count_max, bint is_rollup):
    """The first count_max entries of a range as the items of a JSON array: (their bytes, count, last time)."""
    cdef Snapshot view
    cdef Series series
    cdef SeriesReader reader
    cdef Output output
    cdef uint32_t count = 0
    cdef int64_t last = 0
    cdef int code
    if not series_view(snapshot, &view, &series, id, name):
        return b"", 0, 0
    output_init(&output, 0)
    code = series_open(&reader, &series, low, high, NULL)
    try:
        while code == OK and count < count_max:
            code = series_step(&reader)
            if code == OK and reader.entry.width:
                entry_write(&output, &reader.entry, is_rollup)
                count, last = count + 1, reader.entry.time
        if output.failure != OK or (code != OK and code != E_NOT_FOUND):
            raise snapshot_exception(&view, output.failure or code)
        return PyBytes_FromStringAndSize(<const char*>output.data, output.size - (count > 0)), count, last
    finally:
        output_release(&output)
        series_close(&reader)
        snapshot.leave()


cdef void entry_write(Output* output, const SeriesEntry* entry, bint is_rollup) noexcept nogil:
    """As `ShownEntry` of pynori/documents/series/reads.py, and a comma."""
    cdef char time_text[TIMESTAMP_TEXT_SIZE]
    cdef const char* word
    cdef uint32_t index
    cdef bint is_first = True
    timestamp_format(<uint64_t>entry.time * (TICKS_PER_SECOND // 1000), time_text)
    output_append(output, b'{"Timestamp":"', 14)
    output_append(output, time_text, TIMESTAMP_TEXT_SIZE)
    output_append(output, b'","Tag":', 8)
    if entry.tag == NULL:
        output_append(output, b"null", 4)
    else:
        json_write_string(output, entry.tag, entry.tag_size)
    output_append(output, b',"Values":[', 11)
    for index in range(entry.width):
        if isnan(entry.values[index]):
            continue
        if not is_first:
            output_byte(output, c',')
        is_first = False
        if isinf(entry.values[index]):
            word = b'"Infinity"' if entry.values[index] > 0 else b'"-Infinity"'
            output_append(output, word, strlen(word))
        else:
            json_write_double(output, entry.values[index])
    word = b'],"IsRollup":true},' if is_rollup else b'],"IsRollup":false},'
    output_append(output, word, strlen(word))


def fold_doubles(bytes column not None):
    """(first, last, least, greatest, sum, count, sum of squared deviations) of the doubles that are not NaN."""
    cdef const char* cells = column
    cdef double value, first = NAN, last = NAN, least = INFINITY, greatest = -INFINITY, total = 0
    cdef double shifted = 0, squares = 0       # about the first value: large values then lose no digits
    cdef Py_ssize_t index, count = 0
    for index in range(len(column) // 8):
        memcpy(&value, cells + index * 8, 8)
        if isnan(value):
            continue
        if count == 0:
            first = value
        last, least, greatest = value, min(least, value), max(greatest, value)
        total += value
        shifted += value - first
        squares += (value - first) * (value - first)
        count += 1
    return first, last, least, greatest, total, count, squares - shifted * shifted / max(count, 1)

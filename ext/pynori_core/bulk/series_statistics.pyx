"""Writes the statistics of the time series of a document, as clients read them."""

from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint64_t
from libc.string cimport memchr

from pynori_core.base cimport E_CORRUPT, E_NOT_FOUND, OK, Output, output_decimal
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, ID_SIZE_MAX, SERIES_TIME_MAX, TIMESTAMP_TEXT_SIZE, DocumentSnapshot, Item, Series, SeriesExtent,
    Snapshot, Text, identifier_key, metadata_get, series_init, series_measure, snapshot_exception, snapshot_find,
    snapshot_find_exception, snapshot_view, text_of, timestamp_format,
)
from pynori_core.encoding cimport BlittableValue, blittable_at, blittable_count, blittable_string


def write_series_statistics(DocumentSnapshot documents not None, str id not None):
    """Write the number of entries, and the first and last timestamp, of each time series that a document lists.

    Returns None if the document does not exist. Raises ConflictError if it is in conflict.
    """
    cdef Text id_text = text_of(id)
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef size_t key_size
    cdef Snapshot view
    cdef Output output
    cdef Item document
    cdef int code
    if not 0 < id_text.size <= ID_SIZE_MAX:
        return None
    key_size = identifier_key(id_text.data, id_text.size, key)
    documents.enter()
    output_init(&output, 0)
    try:
        snapshot_view(&documents.snapshot, &view)
        code = snapshot_find(&view, key, key_size, &document)
        if code == E_NOT_FOUND:
            return None
        if code != OK:
            raise snapshot_find_exception(&view, code, key, key_size)
        with nogil:
            code = series_statistics_write(&view, id_text, &document, &output)
        if code != OK:
            raise snapshot_exception(&view, code)
        return output_bytes(&output)
    finally:
        output_release(&output)
        documents.leave()


cdef int series_statistics_write(Snapshot* snapshot, Text id, const Item* document, Output* output) noexcept nogil:
    cdef BlittableValue names
    cdef BlittableValue listed
    cdef SeriesExtent extent
    cdef Text name
    cdef size_t name_count = 0
    cdef size_t index
    cdef int code
    if metadata_get(document.body, document.body_size, "@timeseries", &names):
        name_count = blittable_count(&names)
    field_write(output, '{"DocumentId":', id.data, id.size)
    word_write(output, ',"TimeSeries":[')
    for index in range(name_count):
        if blittable_at(&names, index, &listed) != OK or blittable_string(&listed, &name.data, &name.size) != OK:
            return E_CORRUPT
        code = whole_series_measure(snapshot, id, name, &extent)
        if code != OK:
            return code
        if index:
            output_byte(output, c',')
        field_write(output, '{"Name":', name.data, name.size)
        word_write(output, ',"NumberOfEntries":')
        output_decimal(output, extent.count)
        entry_time_write(output, ',"StartDate":', extent.first)
        entry_time_write(output, ',"EndDate":', extent.last)
        output_byte(output, c'}')
    word_write(output, "]}")
    return OK


cdef int whole_series_measure(Snapshot* snapshot, Text id, Text name, SeriesExtent* extent) noexcept nogil:
    """Measure all entries of a series. A name that no series can have gives an empty extent."""
    cdef Series series
    if not 0 < name.size <= ID_SIZE_MAX or memchr(name.data, 0, name.size) != NULL:
        extent[0] = SeriesExtent(0, 0, 0)
        return OK
    series_init(&series, &snapshot.tables, id.data, id.size, name.data, name.size)
    return series_measure(&series, 0, SERIES_TIME_MAX, UINT64_MAX, extent)


cdef void entry_time_write(Output* output, const char* before, int64_t time_ms) noexcept nogil:
    cdef char timestamp[TIMESTAMP_TEXT_SIZE]
    timestamp_format(<uint64_t>time_ms * TICKS_PER_MS, timestamp)
    field_write(output, before, timestamp, TIMESTAMP_TEXT_SIZE)

"""Writes entries, and the times and numbers of any result, as the JSON that clients read."""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.math cimport isfinite, isnan
from libc.stdint cimport int64_t, uint64_t
from libc.string cimport strlen

from pynori_core.base cimport OK, Output, output_append, output_byte, output_init, output_release
from pynori_core.documents cimport SERIES_TIME_MAX, TIMESTAMP_TEXT_SIZE, Text, text_of, timestamp_format
from pynori_core.encoding cimport json_write_double, json_write_string

cdef enum:
    TICKS_PER_MS = 10000


@cython.final
@cython.no_gc
cdef class ArrayItems:
    """The items of a JSON array while they are written, without its brackets."""
    cdef Output output
    cdef bint is_local                 # times are local ones, without the Z
    cdef int64_t offset_ms             # from UTC

    def __cinit__(self, offset_ms):
        output_init(&self.output, 0)
        self.is_local = offset_ms is not None
        self.offset_ms = <int>(offset_ms or 0)

    def __dealloc__(self):
        output_release(&self.output)

    cdef inline void append(self, const char* text) noexcept:
        output_append(&self.output, text, strlen(text))

    cdef inline void append_bytes(self, bytes text) noexcept:
        output_append(&self.output, <const char*>text, len(text))

    cdef void begin_object(self) noexcept:
        if self.output.size:
            output_byte(&self.output, c',')
        output_byte(&self.output, c'{')

    cdef void write_time(self, int64_t time) noexcept:
        """Write a time as a string. One outside the calendar stands for its nearest end."""
        cdef char text[TIMESTAMP_TEXT_SIZE]
        cdef int64_t shown = min(max(time, -self.offset_ms), SERIES_TIME_MAX - self.offset_ms) + self.offset_ms
        timestamp_format(<uint64_t>shown * TICKS_PER_MS, text)
        output_byte(&self.output, c'"')
        output_append(&self.output, text, TIMESTAMP_TEXT_SIZE - 1)
        if not self.is_local:
            output_byte(&self.output, c'Z')
        output_byte(&self.output, c'"')

    cdef void write_number(self, double number) noexcept:
        """Write a number. NaN and the infinities, which JSON lacks, become the names that clients read."""
        if isfinite(number):
            json_write_double(&self.output, number)
        elif isnan(number):
            self.append(b'"NaN"')
        elif number > 0:
            self.append(b'"Infinity"')
        else:
            self.append(b'"-Infinity"')

    cdef bytes finish(self):
        if self.output.failure != OK:
            raise MemoryError("no memory for the results of a time series")
        return PyBytes_FromStringAndSize(<const char*>self.output.data, self.output.size)


def write_entries(times, list columns not None, list tags not None, bint is_rollup, offset_ms):
    cdef Cells time_cells = times_of(times)
    cdef tuple value_cells = columns_of(columns, time_cells.count)
    cdef ArrayItems items = ArrayItems(offset_ms)
    cdef Py_ssize_t position
    check_count(len(tags), time_cells.count)
    for position in range(time_cells.count):
        items.begin_object()
        items.append(b'"Timestamp":')
        items.write_time(time_cells.times[position])
        items.append(b',"Tag":')
        write_tag(items, tags[position])
        items.append(b',"Values":[')
        write_values(items, value_cells, position)
        if is_rollup:
            items.append(b'],"IsRollup":true}')
        else:
            items.append(b'],"IsRollup":false}')
    return items.finish()


cdef int write_tag(ArrayItems items, str tag) except -1:
    cdef Text text
    if tag is None:
        items.append(b"null")
    else:
        text = text_of(tag)
        json_write_string(&items.output, text.data, text.size)
    return 0


cdef void write_values(ArrayItems items, tuple value_cells, Py_ssize_t position) noexcept:
    """Write the values that the entry at a position has."""
    cdef bint is_first = True
    cdef double value
    for cells in value_cells:
        value = (<Cells>cells).values[position]
        if isnan(value):
            continue
        if not is_first:
            output_byte(&items.output, c',')
        is_first = False
        items.write_number(value)

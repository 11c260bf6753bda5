"""Writes entries, and the times and numbers of any result, as the JSON that clients read."""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.math cimport fabs, isfinite, isnan
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, strlen

from pynori_core.base cimport (
    OK, Output, output_append, output_byte, output_decimal, output_init, output_release, output_reserve,
)
from pynori_core.documents cimport (
    SERIES_TIME_MAX, SERIES_WIDTH_MAX, TIMESTAMP_TEXT_SIZE, Text, text_of, timestamp_format,
)
from pynori_core.encoding cimport json_write_double, json_write_string

cdef enum:
    TICKS_PER_MS = 10000
    MS_PER_DAY = 86400000


cdef inline void put_two_digits(uint8_t* text, uint32_t number) noexcept:
    text[0] = <uint8_t>(c'0' + number // 10)
    text[1] = <uint8_t>(c'0' + number % 10)


cdef inline void put_three_digits(uint8_t* text, uint32_t number) noexcept:
    text[0] = <uint8_t>(c'0' + number // 100)
    put_two_digits(text + 1, number % 100)


@cython.final
@cython.no_gc
cdef class ArrayItems:
    """The items of a JSON array while they are written, without its brackets."""
    cdef Output output
    cdef bint is_local                 # times are local ones, without the Z
    cdef int64_t offset_ms             # from UTC
    cdef int64_t day                   # of the last time that was written; -1 before the first one
    cdef char midnight[TIMESTAMP_TEXT_SIZE]    # the timestamp at which that day begins

    def __cinit__(self, offset_ms):
        output_init(&self.output, 0)
        self.is_local = offset_ms is not None
        self.offset_ms = <int>(offset_ms or 0)
        self.day = -1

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
        cdef uint64_t shown = min(max(time, -self.offset_ms), SERIES_TIME_MAX - self.offset_ms) + self.offset_ms
        cdef int64_t day = shown // MS_PER_DAY
        cdef uint32_t ms_of_day = shown % MS_PER_DAY
        cdef uint32_t second_of_day = ms_of_day // 1000
        cdef uint8_t* text
        if day != self.day:
            self.day = day
            timestamp_format(<uint64_t>day * MS_PER_DAY * TICKS_PER_MS, self.midnight)
        output_byte(&self.output, c'"')
        if not output_reserve(&self.output, TIMESTAMP_TEXT_SIZE):
            return
        text = self.output.data + self.output.size
        memcpy(text, self.midnight, TIMESTAMP_TEXT_SIZE)
        put_two_digits(text + 11, second_of_day // 3600)
        put_two_digits(text + 14, second_of_day // 60 % 60)
        put_two_digits(text + 17, second_of_day % 60)
        put_three_digits(text + 20, ms_of_day % 1000)
        self.output.size += TIMESTAMP_TEXT_SIZE - 1 if self.is_local else TIMESTAMP_TEXT_SIZE
        output_byte(&self.output, c'"')

    cdef bint write_thousandths(self, double number) noexcept:
        """Write a number of at most three decimal places, as most measurements are. Return False for any other.

        No two decimals of up to 15 digits parse to the same double, so this is what `json_write_double` would write.
        """
        cdef double magnitude = fabs(number)
        cdef uint64_t thousandths
        cdef uint32_t fraction
        if not 0 < magnitude < 1e11:
            return False
        thousandths = <int64_t>(magnitude * 1000 + 0.5)
        if <double><int64_t>thousandths / 1000 != magnitude:
            return False
        if number < 0:
            output_byte(&self.output, c'-')
        output_decimal(&self.output, thousandths // 1000)
        output_byte(&self.output, c'.')
        if output_reserve(&self.output, 3):
            fraction = thousandths % 1000
            put_three_digits(self.output.data + self.output.size, fraction)
            self.output.size += 1 + (fraction % 100 != 0) + (fraction % 10 != 0)       # without zeros at the end
        return True

    cdef void write_number(self, double number) noexcept:
        """Write a number. NaN and the infinities, which JSON lacks, become the names that clients read."""
        if self.write_thousandths(number):
            return
        if isfinite(number):
            json_write_double(&self.output, number)
        elif isnan(number):
            self.append(b'"NaN"')
        elif number > 0:
            self.append(b'"Infinity"')
        else:
            self.append(b'"-Infinity"')

    cdef void write_entry(self, int64_t time, Text tag, const double* values, size_t width, bint is_rollup) noexcept:
        """Write an entry. A tag without data is null, and NaN stands for a value that the entry lacks."""
        cdef bint is_first = True
        cdef size_t index
        self.begin_object()
        self.append(b'"Timestamp":')
        self.write_time(time)
        self.append(b',"Tag":')
        if tag.data == NULL:
            self.append(b"null")
        else:
            json_write_string(&self.output, tag.data, tag.size)
        self.append(b',"Values":[')
        for index in range(width):
            if isnan(values[index]):
                continue
            if not is_first:
                output_byte(&self.output, c',')
            is_first = False
            self.write_number(values[index])
        if is_rollup:
            self.append(b'],"IsRollup":true}')
        else:
            self.append(b'],"IsRollup":false}')

    cdef bytes finish(self):
        if self.output.failure != OK:
            raise MemoryError("no memory for the results of a time series")
        return PyBytes_FromStringAndSize(<const char*>self.output.data, self.output.size)


def write_entries(times, list columns not None, list tags not None, bint is_rollup, offset_ms):
    cdef Cells time_cells = times_of(times)
    cdef tuple value_cells = columns_of(columns, time_cells.count)
    cdef ArrayItems items = ArrayItems(offset_ms)
    cdef Py_ssize_t width = len(value_cells)
    cdef double values[SERIES_WIDTH_MAX]
    cdef Py_ssize_t position, index
    cdef Text tag_text
    cdef str tag
    check_count(len(tags), time_cells.count)
    if width > SERIES_WIDTH_MAX:
        raise ValueError(f"an entry can have at most {<int>SERIES_WIDTH_MAX} values, got {width}")
    for position in range(time_cells.count):
        for index in range(width):
            values[index] = (<Cells>value_cells[index]).values[position]
        tag = tags[position]
        tag_text = Text(NULL, 0) if tag is None else text_of(tag)
        items.write_entry(time_cells.times[position], tag_text, values, width, is_rollup)
    return items.finish()

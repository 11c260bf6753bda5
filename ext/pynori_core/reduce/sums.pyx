"""The reduce of an automatic map-reduce index, which adds up counts and sums.

A row is a count (8 bytes), and for each summed field a `SumKind` (1 byte) and a value (8 bytes). Mapped rows,
partial results and final results all have this form. A sum stays an integer until a double is added or it overflows.
"""

cimport cython
from cpython.bytes cimport PyBytes_AS_STRING, PyBytes_GET_SIZE
from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_INVALID, OK, Output, load64, output_byte, store64
from pynori_core.encoding cimport json_write_string
from pynori_core.expressions cimport set_double, set_integer
from pynori_core.index cimport path_value_write
from pynori_core.trees cimport Value

cdef enum:
    SUM_HEAD = 8
    SUM_SIZE = 9                   # kind, value
    SUM_FIELDS_MAX = 32

cdef enum SumKind:
    SUM_NONE = 0
    SUM_INTEGER = 1
    SUM_DOUBLE = 2

cdef extern from *:
    """
    static inline int pyn_add_overflow(int64_t a, int64_t b, int64_t *sum) { return __builtin_add_overflow(a, b, sum); }
    """
    bint add_overflow "pyn_add_overflow"(int64_t a, int64_t b, int64_t* sum) noexcept nogil


# ---- sums

cdef struct Sum:
    int kind                       # SumKind
    int64_t integer
    double number


cdef struct Sums:
    uint64_t count
    Sum each[32]                   # SUM_FIELDS_MAX


@cython.final
cdef class SumReduce(RowReduce):
    """Adds up natively."""

    def __cinit__(self, uint32_t fields):
        if fields > SUM_FIELDS_MAX:
            raise ValueError(f"at most {SUM_FIELDS_MAX} fields are added up")
        self.fields = fields

    cdef int reduce_rows(self, Reduction* reduction, bint whole, Value* out) noexcept nogil:
        cdef Sums sums
        cdef size_t index
        sums_clear(&sums, self.fields)
        for index in range(reduction.row_count):
            if not sums_add(&sums, self.fields, reduction.rows[index].data, reduction.rows[index].size):
                return E_INVALID
        out.data = self.row
        out.size = sums_write(&sums, self.fields, self.row)
        return OK

    cdef bint result_read(self, const ChangedGroup* group, ResultField* fields, size_t count,
                          Output* json) noexcept nogil:
        """The fields are the parts of the key, the sums, and the count."""
        cdef size_t keys = count - self.fields - 1
        cdef Sums sums
        cdef size_t index
        sums_clear(&sums, self.fields)
        if (count < self.fields + 2 or not key_read(group.key, group.key_size, fields, keys)
                or not sums_add(&sums, self.fields, group.result, group.result_size)):
            return False
        for index in range(self.fields):
            if sums.each[index].kind == SUM_DOUBLE:
                set_double(&fields[keys + index].value, sums.each[index].number)
            else:
                set_integer(&fields[keys + index].value, sums.each[index].integer)
        set_integer(&fields[count - 1].value, <int64_t>sums.count)
        for index in range(count):
            output_byte(json, c',' if index else c'{')
            json_write_string(json, <const uint8_t*>fields[index].name, fields[index].name_size)
            output_byte(json, c':')
            path_value_write(json, &fields[index].value)
        output_byte(json, c'}')
        return True

    def pack(self, uint64_t count, sums not None):
        """Return the bytes of a row with this count and these sums. None stands for a field without a number."""
        cdef Sums row
        cdef uint32_t index = 0
        cdef uint8_t packed[SUM_HEAD + SUM_SIZE * SUM_FIELDS_MAX]
        if <uint32_t>len(sums) != self.fields:
            raise ValueError(f"{self.fields} sums")
        memset(&row, 0, sizeof(Sums))
        row.count = count
        for value in sums:
            if isinstance(value, int) and -(1 << 63) <= value < 1 << 63:
                sum_integer(&row.each[index], value)
            elif value is not None:
                sum_double(&row.each[index], value)
            index += 1
        return (<const char*>packed)[:sums_write(&row, self.fields, packed)]

    def unpack(self, bytes row not None):
        """Return the count and the list of sums that a row holds."""
        cdef Sums sums
        cdef uint32_t index
        cdef list found = []
        memset(&sums, 0, sizeof(Sums))
        if not sums_add(&sums, self.fields, <const uint8_t*>PyBytes_AS_STRING(row), <uint64_t>PyBytes_GET_SIZE(row)):
            raise ValueError("these bytes are not a row of sums")
        for index in range(self.fields):
            if sums.each[index].kind == SUM_NONE:
                found.append(None)
            elif sums.each[index].kind == SUM_INTEGER:
                found.append(sums.each[index].integer)
            else:
                found.append(sums.each[index].number)
        return sums.count, found


cdef inline void sums_clear(Sums* sums, uint32_t fields) noexcept nogil:
    sums.count = 0
    memset(sums.each, 0, fields * sizeof(Sum))


cdef void sum_integer(Sum* sum, int64_t value) noexcept nogil:
    if sum.kind == SUM_DOUBLE:
        sum.number += <double>value
    elif sum.kind == SUM_NONE or not add_overflow(sum.integer, value, &value):
        sum.kind = SUM_INTEGER
        sum.integer = value
    else:
        sum.kind = SUM_DOUBLE      # `value` wrapped around; undo that to add as doubles
        sum.number = <double>sum.integer + <double>(value - sum.integer)


cdef void sum_double(Sum* sum, double value) noexcept nogil:
    if sum.kind == SUM_INTEGER:
        sum.number = <double>sum.integer
    elif sum.kind == SUM_NONE:
        sum.number = 0
    sum.kind = SUM_DOUBLE
    sum.number += value


cdef size_t sums_write(const Sums* sums, uint32_t fields, uint8_t* out) noexcept nogil:
    cdef uint32_t index
    cdef uint8_t* here = out + SUM_HEAD
    store64(out, sums.count)
    for index in range(fields):
        here[0] = <uint8_t>sums.each[index].kind
        memset(here + 1, 0, 8)
        if sums.each[index].kind == SUM_INTEGER:
            memcpy(here + 1, &sums.each[index].integer, 8)
        elif sums.each[index].kind == SUM_DOUBLE:
            memcpy(here + 1, &sums.each[index].number, 8)
        here += SUM_SIZE
    return here - out


cdef bint sums_add(Sums* sums, uint32_t fields, const uint8_t* row, uint64_t size) noexcept nogil:
    """Add a packed row to the sums. Return False if it has the wrong size."""
    cdef uint32_t index
    cdef int64_t integer
    cdef double number
    if size != SUM_HEAD + SUM_SIZE * fields:
        return False
    sums.count += load64(row)
    row += SUM_HEAD
    for index in range(fields):
        if row[0] == SUM_INTEGER:
            memcpy(&integer, row + 1, 8)
            sum_integer(&sums.each[index], integer)
        elif row[0] == SUM_DOUBLE:
            memcpy(&number, row + 1, 8)
            sum_double(&sums.each[index], number)
        row += SUM_SIZE
    return True

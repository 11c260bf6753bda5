"""Compares, selects and scales columns, and selects and maps the tags beside them.

A column is an `array` with a *cell* for each entry: either the times, as 64-bit integers, or one of the values, as
doubles. A cell is NaN where an entry lacks the value. A *mask* has a byte for each entry, which is 1 if it is selected.
"""

cimport cython
from cpython.buffer cimport PyBUF_FORMAT, PyBuffer_Release, PyObject_GetBuffer
from cpython.bytes cimport PyBytes_FromStringAndSize
from cpython.dict cimport PyDict_GetItemWithError
from cpython.object cimport PyObject
from libc.math cimport isnan
from libc.stdint cimport int64_t, uint8_t
from libc.string cimport strcmp

cdef enum Order:                       # of two cells; `order_cells` returns these numbers
    ORDER_LESS
    ORDER_EQUAL
    ORDER_GREATER
    ORDER_LEFT_MISSING
    ORDER_RIGHT_MISSING
    ORDER_BOTH_MISSING


@cython.final
@cython.no_gc
cdef class Cells:
    """The memory of a column. The array cannot be resized while this object exists."""
    cdef Py_buffer buffer
    cdef Py_ssize_t count
    cdef const int64_t* times          # exactly one of these two is set, unless the column is empty
    cdef const double* values

    def __dealloc__(self):
        PyBuffer_Release(&self.buffer)


cdef Cells cells_of(object column):
    """Return the cells of a column of either kind."""
    cdef Cells cells = Cells.__new__(Cells)
    PyObject_GetBuffer(column, &cells.buffer, PyBUF_FORMAT)
    if strcmp(cells.buffer.format, b"q") == 0:
        cells.times = <const int64_t*>cells.buffer.buf
    elif strcmp(cells.buffer.format, b"d") == 0:
        cells.values = <const double*>cells.buffer.buf
    else:
        raise TypeError("a column must be an array of the type 'q' or 'd'")
    cells.count = cells.buffer.len // 8
    return cells


cdef Cells times_of(object column):
    cdef Cells cells = cells_of(column)
    if cells.values != NULL:
        raise TypeError("the times must be an array of the type 'q'")
    return cells


cdef Cells values_of(object column):
    cdef Cells cells = cells_of(column)
    if cells.times != NULL:
        raise TypeError("the values must be an array of the type 'd'")
    return cells


cdef tuple columns_of(list columns, Py_ssize_t count):
    """Return the `Cells` of each column of values, all of which must have `count` cells."""
    cdef tuple opened = tuple([values_of(column) for column in columns])
    for cells in opened:
        check_count((<Cells>cells).count, count)
    return opened


cdef int check_count(Py_ssize_t count, Py_ssize_t expected_count) except -1:
    if count != expected_count:
        raise ValueError(f"expected one item for each of {expected_count} entries, got {count}")
    return 0


cdef inline double number_at(Cells cells, Py_ssize_t position) noexcept:
    """Return a cell of either kind as a double, which holds any time exactly."""
    return cells.values[position] if cells.times == NULL else <double>cells.times[position]


def order_cells(left_column, right_column):
    cdef Cells left = cells_of(left_column)
    cdef Cells right = cells_of(right_column)
    cdef Py_ssize_t position
    check_count(right.count, left.count)
    cdef bytes orders = PyBytes_FromStringAndSize(NULL, left.count)
    cdef uint8_t* target = <uint8_t*><char*>orders
    for position in range(left.count):
        target[position] = order_of(number_at(left, position), number_at(right, position))
    return orders


cdef inline Order order_of(double left, double right) noexcept:
    if isnan(left):
        return ORDER_BOTH_MISSING if isnan(right) else ORDER_LEFT_MISSING
    if isnan(right):
        return ORDER_RIGHT_MISSING
    return <Order>((left >= right) + (left > right))


def select_cells(column, bytes mask not None):
    cdef Cells cells = cells_of(column)
    cdef const int64_t* source = <const int64_t*>cells.buffer.buf      # a double is copied as its bits
    cdef const uint8_t* is_selected = mask
    cdef Py_ssize_t position
    cdef Py_ssize_t count = 0
    check_count(len(mask), cells.count)
    cdef bytearray selected = bytearray(cells.count * 8)
    cdef int64_t* target = <int64_t*><char*>selected
    for position in range(cells.count):
        target[count] = source[position]
        count += is_selected[position] != 0
    return PyBytes_FromStringAndSize(<char*>target, count * 8)


def scale_cells(column, double factor):
    cdef Cells cells = values_of(column)
    cdef Py_ssize_t position
    cdef bytearray scaled = bytearray(cells.count * 8)
    cdef double* target = <double*><char*>scaled
    for position in range(cells.count):
        target[position] = cells.values[position] * factor
    return scaled


def select_tags(list tags not None, bytes mask not None):
    cdef const uint8_t* is_selected = mask
    cdef Py_ssize_t position
    check_count(len(mask), len(tags))
    return [tags[position] for position in range(len(mask)) if is_selected[position]]


def map_tags(list tags not None, function):
    cdef dict results_by_tag = {}
    cdef list results = []
    cdef PyObject* known
    for tag in tags:
        known = PyDict_GetItemWithError(results_by_tag, tag)
        if known == NULL:
            result = function(tag)
            results_by_tag[tag] = result
        else:
            result = <object>known
        results.append(result)
    return results

"""A *fold* is the running summary of one value of a time series: first, last, extremes, sum, count and spread.

Entries arrive in chunks. `fold_take` adds the values of one chunk to an open fold. The fold is then *closed*, and
merged with that of the earlier chunks. Sums of doubles depend on this order, and stored rollups are compared with
new ones, so the order must not change.

An entry of a *rollup* already summarizes a period, in six columns for each original value.
"""

cimport cython
from libc.math cimport INFINITY, NAN, floor, isnan, trunc
from libc.stdlib cimport free, malloc
from libc.string cimport memcpy

from pynori_core.base cimport OK, Output, output_append, output_expect, output_init, output_release

cdef enum:
    ROLLUP_WIDTH = 6                   # first, last, minimum, maximum, sum and count
    KEPT_SIZE_FIRST = 128              # bytes; most groups are small, and there may be very many
    SORT_WITH_GIL_MAX = 4096           # values


@cython.final
@cython.no_gc
@cython.freelist(16)
cdef class Fold:
    cdef readonly double first, last, least, greatest, total
    cdef readonly double count         # a whole number; a rollup stores it as a double
    # While values are taken, these add up the deviations from the first value and their squares, so that large values
    # lose no digits. After `close_folds`, `squares` is the sum of the squared deviations from the mean.
    cdef double deviations, squares
    cdef Output kept                   # all values, if a percentile needs them

    def __cinit__(self):
        self.least = INFINITY
        self.greatest = -INFINITY
        output_init(&self.kept, 0)

    def __dealloc__(self):
        output_release(&self.kept)


cdef int fold_take(Fold fold, const double* values, Py_ssize_t count, bint keeps) except -1:
    """Add successive cells to a fold that is not closed yet."""
    cdef Py_ssize_t position
    cdef double value, deviation
    for position in range(count):
        value = values[position]
        if isnan(value):
            continue
        if fold.count == 0:
            fold.first = value
        fold.last = value
        fold.least = min(fold.least, value)
        fold.greatest = max(fold.greatest, value)
        fold.total += value
        deviation = value - fold.first
        fold.deviations += deviation
        fold.squares += deviation * deviation
        fold.count += 1
        if keeps:
            fold_keep(fold, &value, sizeof(double))
    return 0


cdef int fold_keep(Fold fold, const void* values, size_t size_bytes) except -1:
    if fold.kept.data == NULL:
        output_expect(&fold.kept, KEPT_SIZE_FIRST)
    output_append(&fold.kept, values, size_bytes)
    if fold.kept.failure != OK:
        raise MemoryError("no memory for the values of a percentile")
    return 0


cdef list close_folds(list folds):
    """Close the folds of a chunk's columns, and return those that have any value."""
    cdef list closed = []
    cdef Fold fold
    for fold in folds:
        if fold.count:
            fold.squares -= fold.deviations * fold.deviations / fold.count
            closed.append(fold)
    return closed


cdef list close_rollup_folds(list folds):
    """Turn the folds of a rollup's columns into those of the entries that it stands for, one for each six columns."""
    cdef list closed = []
    cdef Py_ssize_t start
    cdef double count
    cdef Fold fold
    for start in range(0, len(folds) - ROLLUP_WIDTH + 1, ROLLUP_WIDTH):
        count = (<Fold>folds[start + 5]).total
        if not 1 <= count < INFINITY:
            continue
        fold = Fold.__new__(Fold)
        fold.first = (<Fold>folds[start]).first if (<Fold>folds[start]).count else NAN
        fold.last = (<Fold>folds[start + 1]).last if (<Fold>folds[start + 1]).count else NAN
        fold.least = (<Fold>folds[start + 2]).least
        fold.greatest = (<Fold>folds[start + 3]).greatest
        fold.total = (<Fold>folds[start + 4]).total
        fold.count = trunc(count)
        fold.squares = NAN
        closed.append(fold)
    return closed


cdef int fold_merge(Fold fold, Fold later) except -1:
    """Add a fold of later entries. Both are closed."""
    cdef double count = fold.count + later.count
    cdef double distance = later.total / later.count - fold.total / fold.count
    fold.squares += later.squares + distance * distance * fold.count * later.count / count
    fold.last = later.last
    fold.least = min(fold.least, later.least)
    fold.greatest = max(fold.greatest, later.greatest)
    fold.total += later.total
    fold.count = count
    if later.kept.size:
        fold_keep(fold, later.kept.data, later.kept.size)
    return 0


cdef double fold_percentile(Fold fold, double percent) except? -1:
    """Return a percentile of the kept values, interpolated between the two nearest ranks."""
    cdef size_t count = fold.kept.size // sizeof(double)
    cdef double rank = min(max(percent / 100 * (count + 1), 1), <double>count)
    cdef double share = rank - floor(rank)
    cdef const double* ordered
    cdef double percentile
    if count == 0 or isnan(rank):
        return NAN
    cdef double* room = <double*>malloc(2 * fold.kept.size)
    if room == NULL:
        raise MemoryError("no memory to sort the values of a percentile")
    memcpy(room, fold.kept.data, fold.kept.size)
    if count <= SORT_WITH_GIL_MAX:
        ordered = merge_sort(room, room + count, count)
    else:
        with nogil:
            ordered = merge_sort(room, room + count, count)
    percentile = ordered[<size_t>rank - 1]
    if share:
        percentile += share * (ordered[<size_t>rank] - percentile)
    free(room)
    return percentile


cdef const double* merge_sort(double* values, double* spare, size_t count) noexcept nogil:
    """Sort values, and return whichever of the two arrays has the result. 0.0 and -0.0 keep their order."""
    cdef size_t run_length = 1
    cdef size_t start
    while run_length < count:
        start = 0
        while start < count:
            merge_runs(values + start, min(run_length, count - start), min(2 * run_length, count - start),
                       spare + start)
            start += 2 * run_length
        values, spare = spare, values
        run_length *= 2
    return values


cdef inline void merge_runs(const double* values, size_t middle, size_t end, double* merged) noexcept nogil:
    """Merge the sorted values before `middle` with those from there to `end`."""
    cdef size_t left = 0
    cdef size_t right = middle
    cdef size_t position
    for position in range(end):
        if left == middle or (right < end and values[right] < values[left]):
            merged[position] = values[right]
            right += 1
        else:
            merged[position] = values[left]
            left += 1

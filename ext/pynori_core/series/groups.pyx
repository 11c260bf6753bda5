"""Computes the aggregations of each group, fills the gaps between groups by interpolation, and writes them as JSON.

A *group* is the entries of one frame that have the same key (`frames.pyx`). It becomes one JSON object, with an
array for each aggregation. The array has one number for each value of the entries.
"""

cimport cython
from libc.math cimport NAN, fabs, sqrt, trunc
from libc.stdint cimport int64_t, uint64_t
from libc.stdlib cimport free, malloc

from pynori_core.base cimport output_byte, output_decimal

cdef enum:
    AGGREGATION_KINDS = 10
    GROUPS_UNCHECKED = 256             # groups between two calls of `check`

cdef enum Aggregation:                 # in the order of MEMBER_NAMES
    OF_COUNT
    OF_FIRST
    OF_LAST
    OF_MIN
    OF_MAX
    OF_SUM
    OF_AVERAGE
    OF_SLOPE
    OF_STANDARD_DEVIATION
    OF_PERCENTILE

cdef tuple MEMBER_NAMES = (
    "Count", "First", "Last", "Min", "Max", "Sum", "Average", "Slope", "StandardDeviation", "Percentile",
)
cdef tuple MEMBER_BEGINNINGS = tuple([f'"{name}":['.encode() for name in MEMBER_NAMES])


@cython.final
@cython.no_gc
@cython.freelist(4)
cdef class Group:
    """The numbers of one result."""
    cdef Interval interval
    cdef Py_ssize_t width              # values of its entries; at least 1
    cdef double* numbers               # malloc'd: `width` of them for each aggregation of the query

    def __dealloc__(self):
        free(self.numbers)


cdef double aggregate(Aggregation aggregation, Fold fold, Frame frame, double percent) except? -1:
    if aggregation == OF_COUNT:
        return fold.count
    if aggregation == OF_FIRST:
        return fold.first
    if aggregation == OF_LAST:
        return fold.last
    if aggregation == OF_MIN:
        return fold.least
    if aggregation == OF_MAX:
        return fold.greatest
    if aggregation == OF_SUM:
        return fold.total
    if aggregation == OF_AVERAGE:
        return fold.total / fold.count
    if aggregation == OF_SLOPE:
        return (fold.last - fold.first) / <double>(frame.end - frame.start)
    if aggregation == OF_STANDARD_DEVIATION:
        return sqrt(fabs(fold.squares) / (fold.count - 1)) if fold.count > 1 else NAN
    return fold_percentile(fold, percent)


@cython.final
cdef class GroupWriter:
    cdef Aggregation aggregations[AGGREGATION_KINDS]   # the first one is the count
    cdef Py_ssize_t aggregation_count
    cdef double percent
    cdef Calendar calendar
    cdef bytes range_members           # `From` and `To` of all groups, if there is no period
    cdef str interpolation             # None: gaps stay
    cdef dict latest                   # the last Group of each key, for interpolation
    cdef Py_ssize_t groups_max
    cdef object check
    cdef ArrayItems items
    cdef readonly Py_ssize_t group_count
    cdef readonly object entry_count

    def __cinit__(self, *, members, double percent, period, offset_ms, bytes range_members not None,
                  str interpolation, Py_ssize_t groups_max, check):
        cdef tuple names = tuple(members)
        if names[:1] != ("Count",) or len(names) > AGGREGATION_KINDS:
            raise ValueError(f"the members must be Count and some others of {MEMBER_NAMES}, got {names}")
        for name in names:
            self.aggregations[self.aggregation_count] = <Aggregation><int>MEMBER_NAMES.index(name)
            self.aggregation_count += 1
        self.percent = percent
        self.calendar = Calendar(period, offset_ms or 0)
        self.range_members = range_members
        self.interpolation = interpolation
        self.latest = {}
        self.groups_max = groups_max
        self.check = check
        self.items = ArrayItems(offset_ms)
        self.entry_count = 0

    def write(self, frames):
        cdef Frame frame
        cdef Group group
        for given in frames:
            frame = <Frame?>given
            for key, folds in frame.groups.items():
                group = self.compute_group(frame, tuple(folds))
                if self.interpolation is not None:
                    self.fill_gap(self.latest.get(key, group), group, key)
                    self.latest[key] = group
                self.write_group(group, group.interval, key)
                if self.group_count > self.groups_max:
                    return None
        return self.items.finish()

    cdef Group new_group(self, Interval interval, Py_ssize_t width):
        cdef Group group = Group.__new__(Group)
        if width == 0:
            raise ValueError("a group must have at least one fold")
        group.interval = interval
        group.width = width
        group.numbers = <double*>malloc(width * self.aggregation_count * sizeof(double))
        if group.numbers == NULL:
            raise MemoryError("no memory for a group of a time series")
        return group

    cdef Group compute_group(self, Frame frame, tuple folds):
        cdef Group group = self.new_group(Interval(frame.start, frame.end), len(folds))
        cdef Py_ssize_t row, column
        cdef Fold fold
        for column in range(group.width):
            fold = <Fold?>folds[column]
            for row in range(self.aggregation_count):
                group.numbers[row * group.width + column] = aggregate(self.aggregations[row], fold, frame, self.percent)
        return group

    cdef int fill_gap(self, Group before, Group after, bytes key) except -1:
        """Write a group for each frame between two groups of one key."""
        cdef int64_t time = before.interval.end
        cdef Interval interval
        cdef double share
        cdef Group source
        while time < after.interval.start and self.group_count <= self.groups_max:
            interval = Interval(time, min(self.calendar.frame_at(time).end, after.interval.start))
            # Python's division rounds only once, even if the durations have more digits than a double.
            share = <object>(time - before.interval.start) / <object>(after.interval.start - before.interval.start)
            if self.interpolation == "linear":
                source = self.interpolate(before, after, share)
            elif self.interpolation == "last" or (self.interpolation == "nearest" and share <= 0.5):
                source = before
            else:
                source = after
            self.write_group(source, interval, key)
            time = interval.end
        return 0

    cdef Group interpolate(self, Group before, Group after, double share):
        """Return the numbers at a share of the way between two groups, for the values that both of them have."""
        cdef Group group = self.new_group(before.interval, min(before.width, after.width))
        cdef Py_ssize_t row, column
        cdef double old, new, number
        for row in range(self.aggregation_count):
            for column in range(group.width):
                old = before.numbers[row * before.width + column]
                new = after.numbers[row * after.width + column]
                number = old + share * (new - old)
                group.numbers[row * group.width + column] = trunc(number) if row == 0 else number
        return group

    cdef int write_group(self, Group group, Interval interval, bytes key) except -1:
        """Write the numbers of a group as the result of an interval."""
        cdef ArrayItems items = self.items
        cdef Py_ssize_t row
        self.group_count += 1
        self.entry_count += int(group.numbers[0])
        if self.group_count % GROUPS_UNCHECKED == 0:
            self.check()
        items.begin_object()
        for row in range(self.aggregation_count):
            self.write_member(self.aggregations[row], group.numbers + row * group.width, group.width)
        if self.calendar.period is None:
            items.append_bytes(self.range_members)
        else:
            items.append(b'"From":')
            items.write_time(interval.start)
            items.append(b',"To":')
            items.write_time(interval.end)
        items.append(b',"Key":')
        items.append_bytes(b"null" if key is None else key)
        output_byte(&items.output, c'}')
        return 0

    cdef int write_member(self, Aggregation aggregation, const double* numbers, Py_ssize_t count) except -1:
        """Write the array of one aggregation with its name, and a comma."""
        cdef ArrayItems items = self.items
        cdef Py_ssize_t column
        items.append_bytes(<bytes>MEMBER_BEGINNINGS[<int>aggregation])
        for column in range(count):
            if column:
                output_byte(&items.output, c',')
            if aggregation != OF_COUNT:
                items.write_number(numbers[column])
            elif 0 <= numbers[column] < 1e18:
                output_decimal(&items.output, <uint64_t>numbers[column])
            else:                      # a client may have stored any count in a rollup
                items.append_bytes(str(int(numbers[column])).encode())
        items.append(b"],")
        return 0

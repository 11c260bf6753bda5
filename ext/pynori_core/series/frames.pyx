"""Divides the entries of a time series into *frames*, the intervals that a query groups by, such as hours.

A `Folder` takes the entries chunk by chunk and returns the frames that are complete. Within a frame, entries are
grouped by an optional key, and each group has one fold (`folds.pyx`) for each value.

An entry of a rollup covers a period of its own, and cannot be divided. A boundary of a frame that falls inside such
an entry moves to the entry's end.
"""

cimport cython
from libc.stdint cimport int64_t

from pynori_core.documents cimport SERIES_TIME_MAX

cdef extern from *:
    """
    #define PYN_PERIOD_MS_MAX (1LL << 61)  /* so that the ends of a frame, and its length, fit into 64 bits */
    """
    const int64_t PERIOD_MS_MAX "PYN_PERIOD_MS_MAX"

cdef struct Interval:
    int64_t start
    int64_t end                        # exclusive


@cython.final
cdef class Calendar:
    """The frames of a `Period` (pynori/documents/series/times.py), which begin by a clock with an offset from UTC."""
    cdef object period                 # None: all times are in one frame
    cdef int64_t length_ms             # 0 for months, whose frames the period finds itself
    cdef int64_t offset_ms

    def __cinit__(self, period, int offset_ms):
        self.period = period
        self.offset_ms = offset_ms
        if period is not None and not period.months:
            self.length_ms = min(period.milliseconds, PERIOD_MS_MAX)

    cdef Interval frame_at(self, int64_t time) except *:
        cdef int64_t local_time = time + self.offset_ms
        cdef int64_t start, end
        if self.period is None:
            return Interval(0, SERIES_TIME_MAX + 1)
        if self.length_ms > 0:
            start = local_time - local_time % self.length_ms
            if start > local_time:     # C rounds a negative time up
                start -= self.length_ms
            end = start + self.length_ms
        else:
            start, end = self.period.frame(local_time)
        if not start <= local_time < end:
            raise ValueError(f"the frame of the time {local_time} must contain it, got {start} to {end}")
        return Interval(start - self.offset_ms, end - self.offset_ms)


@cython.final
@cython.freelist(16)
cdef class Frame:
    cdef readonly int64_t start, end
    cdef readonly dict groups


@cython.final
cdef class Folder:
    cdef Calendar calendar
    cdef bint keeps
    cdef Frame frame                   # of the last entry; later chunks may add to it
    cdef readonly Py_ssize_t most_groups, most_kept
    # The chunk that is being added.
    cdef Cells times
    cdef tuple columns                 # of Cells
    cdef bint is_rollup
    cdef Calendar covered              # the period of each entry; None if it has none, or if that is unknown

    def __cinit__(self, period, int offset_ms, bint keeps):
        self.calendar = Calendar(period, offset_ms)
        self.keeps = keeps

    def add(self, times, list columns not None, list keys, bint is_rollup, covered_period):
        cdef list completed = []
        cdef Py_ssize_t begin = 0
        cdef Py_ssize_t end
        self.times = times_of(times)
        self.columns = columns_of(columns, self.times.count)
        self.is_rollup = is_rollup
        self.covered = None if covered_period is None else Calendar(covered_period, 0)
        cdef tuple fixed_keys = None if keys is None else tuple(keys)
        if fixed_keys is not None:
            check_count(len(fixed_keys), self.times.count)
        while begin < self.times.count:
            if self.frame is None or self.times.times[begin] >= self.frame.end:
                if self.frame is not None:
                    completed.append(self.frame)
                self.frame = self.next_frame(self.times.times[begin])
            end = begin + 1
            while end < self.times.count and self.times.times[end] < self.frame.end:
                end += 1
            if self.covered is not None:
                self.frame.end = max(self.frame.end, self.covered.frame_at(self.times.times[end - 1]).end)
            if fixed_keys is None:
                self.add_to_group(None, self.take(self.new_folds(), begin, end))
            else:
                self.add_by_key(fixed_keys, begin, end)
            begin = end
        return completed

    def finish(self):
        return [] if self.frame is None else [self.frame]

    cdef Frame next_frame(self, int64_t time):
        """Return the frame that begins with the entry of this time."""
        cdef Interval interval = self.calendar.frame_at(time)
        cdef Interval entry_at_start
        cdef Frame frame = Frame.__new__(Frame)
        frame.start = interval.start
        frame.end = interval.end
        frame.groups = {}
        if self.covered is not None and self.calendar.period is not None:
            entry_at_start = self.covered.frame_at(frame.start)
            if self.covered.frame_at(time).end > frame.end:
                frame.start = time
            elif entry_at_start.start < frame.start:
                frame.start = min(time, entry_at_start.end)    # what is before counts in an earlier frame, if at all
        if self.frame is not None:
            frame.start = max(frame.start, self.frame.end)
        return frame

    cdef list new_folds(self):
        return [Fold.__new__(Fold) for _ in self.columns]

    cdef list take(self, list folds, Py_ssize_t begin, Py_ssize_t end):
        """Add the entries from `begin` to before `end` to the folds of their columns, and return those."""
        cdef Py_ssize_t column
        for column in range(len(self.columns)):
            fold_take(<Fold>folds[column], (<Cells>self.columns[column]).values + begin, end - begin, self.keeps)
        return folds

    cdef int add_by_key(self, tuple keys, Py_ssize_t begin, Py_ssize_t end) except -1:
        """Add entries of the present frame to the groups of their keys."""
        cdef dict folds_by_key = {}
        cdef list folds
        cdef Py_ssize_t position
        for position in range(begin, end):
            folds = folds_by_key.get(keys[position])
            if folds is None:
                folds = self.new_folds()
                folds_by_key[keys[position]] = folds
            self.take(folds, position, position + 1)
        for key, folds in folds_by_key.items():
            self.add_to_group(key, folds)
        return 0

    cdef int add_to_group(self, object key, list open_folds) except -1:
        """Close the folds of some entries of the chunk, and merge them with what their group has from earlier ones."""
        cdef list later = close_rollup_folds(open_folds) if self.is_rollup else close_folds(open_folds)
        cdef list known
        cdef Py_ssize_t position
        cdef Fold fold
        if not later:
            return 0
        known = self.frame.groups.setdefault(key, later)
        self.most_groups = max(self.most_groups, len(self.frame.groups))
        if known is later:
            return 0
        for position in range(min(len(known), len(later))):
            fold = <Fold?>known[position]
            fold_merge(fold, <Fold>later[position])
            self.most_kept = max(self.most_kept, <Py_ssize_t>(fold.kept.size // sizeof(double)))
        known.extend(later[len(known):])
        return 0

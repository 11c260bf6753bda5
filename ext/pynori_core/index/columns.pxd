"""Columns of an index as arrays in memory: for fields that many queries sort or compare by between two commits.

A column in the tree is a walk to a block of 256 entries for each look; in an array it is one look. Reading a column
into an array costs about as much as looking at a part of its entries one by one, so one is read when the queries of one
commit have looked at so many. Arrays belong to one commit and are never changed. All stores of a process share one
bound.

Other modules keep arrays of their own here, under names that are bytes. These outlive their commit: the cache knows
which entries the last commits have changed, so their owner can bring them up to date.
"""

cimport cython
from libc.stdint cimport uint32_t, uint64_t


@cython.final
cdef class ColumnArray:
    cdef uint64_t* values          # by entry id; of memory_take
    cdef uint64_t count
    cdef uint64_t txn_id           # of the last commit for which it is known to be right
    cdef object cache              # the ColumnCache that lists it
    cdef object name               # there: a field, or bytes


@cython.final
cdef class ColumnCache:
    """The arrays of one store's last commit that was read."""
    cdef uint64_t txn_id
    cdef dict arrays               # name -> ColumnArray
    cdef dict looks                # name -> how much was looked at without one
    cdef list columns              # the names of arrays that end with their commit
    cdef dict changed              # txn id -> the ids of the entries that it has changed, as bytes, the oldest first
    cdef object __weakref__

    # The column of a field as of the commit of `trees`, when there is an array or it is time to make one; else None.
    # `looks`: how many entries the caller is about to look at. `trees` belong to the caller, and to one transaction.
    cdef ColumnArray array(self, IndexTrees* trees, uint32_t field, uint64_t looks)
    cdef void clear(self)


# Whether the cache is of this commit now. It leaves older snapshots behind.
cdef bint cache_follows(ColumnCache cache, const IndexTrees* trees) except -1
cdef ColumnArray cache_find(ColumnCache cache, name)
# Count looks without an array. When they are enough the count starts again, so that only one caller makes it.
cdef bint cache_is_due(ColumnCache cache, name, uint64_t looks, uint64_t looks_max) except -1
# At least so many zeros, in whole pages. None: no memory, or too large.
cdef ColumnArray array_make(uint64_t count)
# Keep an array, if there is one and its commit is still that of the cache.
cdef void cache_keep(ColumnCache cache, const IndexTrees* trees, name, ColumnArray array)
# Add the entries that commits after `txn_id` have changed, up to that of the cache. False: they are not known.
cdef bint cache_changes(ColumnCache cache, uint64_t txn_id, IdList* ids) except -1

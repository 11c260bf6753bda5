"""Sums up the numbers of many entries through an array in memory, which saves reading the record of each.

A column cannot serve, since it lacks the last byte of a number. The array has one slot for each entry id, and is kept
in the cache of columns.pxd. It begins empty, and a slot is filled when its entry is first summed up. Threads that fill
the same slot write the same value. After a commit, a copy without the changed entries replaces the array.

A slot holds the inverted bits of the entry's number, or of NaN if it has none. So zero means that it is not filled yet.
"""

from libc.math cimport NAN, isnan
from libc.stddef cimport size_t
from libc.stdint cimport uint32_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport OK, atomic_load64, atomic_store64, load64


cdef ColumnArray numbers_array(ColumnCache cache, const IndexTrees* trees, uint32_t field, uint64_t looks):
    """Return the array of a field for the commit of `trees`, or None if so few looks are not worth one."""
    cdef bytes name = b"numbers of %d" % <object>field
    cdef ColumnArray earlier, array
    if trees.fields.records[field].flags & FIELD_SEVERAL or not cache_follows(cache, trees):
        return None
    earlier = cache_find(cache, name)
    if earlier is not None and earlier.txn_id == trees.txn.id:
        return earlier
    if not cache_is_due(cache, name, looks * LOOKS_SHARE, trees.state.next_entry):
        return None
    array = array_make(trees.state.next_entry)
    if array is not None and earlier is not None:
        unchanged_copy(cache, earlier, array)
    cache_keep(cache, trees, name, array)
    return array


cdef int unchanged_copy(ColumnCache cache, ColumnArray earlier, ColumnArray array) except -1:
    """Fill a new array with the slots of an earlier one that no commit has changed since, if the cache knows them."""
    cdef IdList changed
    cdef uint64_t id
    cdef size_t index
    ids_init(&changed)
    try:
        if not cache_changes(cache, earlier.txn_id, &changed):
            return 0
        with nogil:
            for id in range(min(earlier.count, array.count)):
                if atomic_load64(&earlier.values[id]):         # pages without a filled slot need no memory
                    array.values[id] = atomic_load64(&earlier.values[id])
            for index in range(changed.count):
                if changed.ids[index] < array.count:
                    array.values[changed.ids[index]] = 0
        return 0
    finally:
        ids_release(&changed)


cdef int numbers_aggregate(IndexTrees* trees, uint32_t field, uint64_t* slots, uint64_t slot_count,
                           const uint64_t* ids, size_t count, Aggregate* out) noexcept nogil:
    """Do what values_aggregate does, and add in the same order, with the slots of the field's array."""
    cdef Aggregate total = Aggregate(0, 0, NAN, NAN)
    cdef Aggregate one
    cdef uint64_t bits
    cdef double number = 0
    cdef size_t index
    cdef int code
    for index in range(count):
        if ids[index] >= slot_count:
            continue
        bits = ~atomic_load64(&slots[ids[index]])
        if ~bits == 0:
            code = trees_step(trees) or values_aggregate(trees, field, &ids[index], 1, &one)
            if code != OK:
                return code
            bits = load64(&one.low)
            atomic_store64(&slots[ids[index]], ~bits)
        memcpy(&number, &bits, sizeof(number))
        if isnan(number):
            continue
        if total.count == 0 or number < total.low:
            total.low = number
        if total.count == 0 or number > total.high:
            total.high = number
        total.count += 1
        total.sum += number
    out[0] = total
    return OK

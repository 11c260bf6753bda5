"""One ordered pass over memory tables and runs, which yields the newest entry of each key.

Cursors and compaction both use it. A *source* is a position in one memory table or run. `Merge.order` keeps the
sources sorted by their current keys, the newer source first among equal keys. `merge_next` returns the first one,
and only marks the sources that have to advance as *stale*. They move at the start of the next call. So an entry
stays valid until then, and a call that failed, or would have had to wait, can be repeated.

An entry is *covered* if a newer range deletion includes its key. Each source remembers the last `Cover` (see
ranges.pyx) that was looked up in its ranges, since the next key is usually in it too.
"""

from libc.stdint cimport UINT64_MAX, uint32_t, uint64_t
from libc.stdlib cimport free, malloc
from libc.string cimport memmove

from pynori_core.base cimport E_NOT_FOUND, OK, ErrorDetail

cdef enum Move:
    MOVE_NONE = 0
    MOVE_STEP = 1
    MOVE_SEEK = 2                  # to the first key at or above `target`; backwards, to the last below it

cdef enum:
    READ_AHEAD_AFTER_BLOCKS = 4    # in a row

cdef struct Source:
    Memtable* memtable             # one of these two
    Run* run
    const Boundary* ranges
    Cover cover                    # of the last key that was looked up in `ranges`
    bint covered                   # `cover` is set
    int move
    Key target
    Entry entry
    uint64_t position              # of the entry; in a run, above that of its ranges
    Place place
    size_t file_index
    uint32_t block_index
    uint32_t entry_index
    uint32_t blocks_read           # since the last seek
    uint32_t until_read_ahead      # blocks
    Block* block

cdef struct Merge:
    Lsm* lsm
    uint64_t position              # of the snapshot
    int direction                  # 1 or -1
    Key limit                      # forwards, keys are below it unless it is empty; backwards, they are not below it
    Source* sources                # newest first
    size_t count
    Source** order
    size_t live                    # in `order`
    size_t stale                   # at its front
    size_t ranged                  # sources from this one on have no ranges
    Source* failed                 # the last one that could not move


cdef bint merge_init(Merge* merge, Lsm* lsm, size_t sources_max, uint64_t position, int direction,
                     Key limit) noexcept nogil:
    merge.lsm, merge.position, merge.direction, merge.limit = lsm, position, direction, limit
    merge.count = merge.live = merge.stale = merge.ranged = 0
    merge.failed = NULL
    merge.sources = <Source*>malloc(sources_max * (sizeof(Source) + sizeof(Source*)))
    merge.order = <Source**>(merge.sources + sources_max) if merge.sources != NULL else NULL
    return merge.sources != NULL


cdef void merge_add(Merge* merge, Memtable* memtable, Run* run, const Boundary* ranges, Key start) noexcept nogil:
    """Add a source that is older than all before it. The caller keeps it and `start` alive until the release."""
    cdef Source* source = &merge.sources[merge.count]
    source.memtable, source.run, source.ranges, source.covered = memtable, run, ranges, False
    source.move, source.target, source.block, source.position = MOVE_SEEK, start, NULL, UINT64_MAX
    merge.order[merge.count] = source
    merge.count = merge.live = merge.stale = merge.count + 1
    if ranges != NULL:
        merge.ranged = merge.count


cdef void merge_release(Merge* merge) noexcept nogil:
    cdef size_t i
    for i in range(merge.count):
        block_release(merge.sources[i].block)
    free(merge.sources)


cdef inline bint merge_is_past(const Merge* merge, Key key) noexcept nogil:
    if merge.direction < 0:
        return key_compare(key, merge.limit) < 0
    return merge.limit.size != 0 and key_compare(key, merge.limit) >= 0


cdef Cover source_cover(const Source* source, Key key) noexcept nogil:
    cdef Cover cover = cover_find(source.ranges, key)
    if source.run == NULL:
        return cover
    if key_compare(key, source.run.floor) < 0:
        return Cover(NO_KEY, source.run.floor, 0)
    cover.start = key_max(cover.start, source.run.floor)
    return cover


cdef Key source_target(const Merge* merge, const Source* source) noexcept nogil:
    """Return the key to seek, moved past ranges that newer sources have deleted, so that no dead block is read."""
    cdef Key target = source.target
    cdef Cover cover
    cdef size_t i
    if merge.direction > 0 and source.run.count:
        target = key_max(key_max(target, source.run.floor), source.run.files[0].first)
    for i in range(min(merge.ranged, <size_t>(source - merge.sources))):
        cover = source_cover(&merge.sources[i], target)
        if cover.position:
            target = cover.end if merge.direction > 0 else cover.start
    return target


# Moving in a run. Each function leaves the source as it was unless it returns OK.

cdef int source_enter(Merge* merge, Source* source, size_t file_index, uint32_t block_index, int flags,
                      ErrorDetail* error) noexcept nogil:
    cdef Block* block = NULL
    cdef int result = block_get(merge.lsm, source.run.files[file_index], block_index, flags, &block, error)
    if result == OK:
        block_release(source.block)
        source.block, source.file_index, source.block_index = block, file_index, block_index
        source.entry_index = 0 if merge.direction > 0 else block.count - 1
    return result


cdef int source_open(Merge* merge, Source* source, size_t file_index, int flags, ErrorDetail* error) noexcept nogil:
    """E_NOT_FOUND if the pass does not reach this file."""
    cdef RunFile* file
    if file_index >= source.run.count:
        return E_NOT_FOUND
    file = source.run.files[file_index]
    if merge_is_past(merge, file.first if merge.direction > 0 else file.last):
        return E_NOT_FOUND
    return file_prepare(merge.lsm, file, flags, error)


cdef int source_next_block(Merge* merge, Source* source, int flags, ErrorDetail* error) noexcept nogil:
    cdef RunFile* file = source.run.files[source.file_index]
    cdef uint32_t block_index = source.block_index + merge.direction
    cdef size_t file_index = source.file_index + merge.direction
    if block_index >= file.record.blocks:
        source.until_read_ahead = 0
        return source_open(merge, source, file_index, flags, error) or source_enter(
            merge, source, file_index, 0 if merge.direction > 0 else source.run.files[file_index].record.blocks - 1,
            flags, error)
    source.blocks_read += 1
    if source.until_read_ahead:
        source.until_read_ahead -= 1
    elif not flags & LSM_NO_WAIT:
        source.until_read_ahead = min(source.blocks_read, <uint32_t>READ_AHEAD_BLOCKS)
        file_read_ahead(file, block_index, merge.direction * 2 * <int>source.until_read_ahead)
    return source_enter(merge, source, source.file_index, block_index, flags, error)


cdef int source_seek(Merge* merge, Source* source, int flags, ErrorDetail* error) noexcept nogil:
    cdef const Run* run = source.run
    cdef Key target = source_target(merge, source)
    cdef size_t file_index = run_search(run, target)
    cdef uint32_t below
    cdef int result
    if merge_is_past(merge, target):
        return E_NOT_FOUND
    if merge.direction < 0 and (file_index == run.count or key_compare(run.files[file_index].first, target) >= 0):
        file_index -= 1
    result = source_open(merge, source, file_index, flags, error) \
        or source_enter(merge, source, file_index, file_search(run.files[file_index], target), flags, error)
    if result != OK:
        return result
    source.blocks_read, source.until_read_ahead = 0, READ_AHEAD_AFTER_BLOCKS
    below = block_search(source.block, target)
    source.entry_index = below - (merge.direction < 0)
    return OK if source.entry_index < source.block.count else source_next_block(merge, source, flags, error)


cdef inline int source_move(Merge* merge, Source* source, int flags, ErrorDetail* error) noexcept nogil:
    """Make the source's pending step or seek. Return E_NOT_FOUND if it has no more entries."""
    cdef const Record* record
    cdef bint seeks = source.move == MOVE_SEEK
    cdef int result = OK
    if source.move == MOVE_NONE:
        return OK
    if source.memtable != NULL:
        record = memtable_move(source.memtable, &source.place, source.target if seeks else source.entry.key, seeks,
                               merge.direction, merge.position)
        if record == NULL:
            return E_NOT_FOUND
        source.position = record.position
        entry_read(record_entry(record), &source.entry)
    else:
        if seeks:
            result = source_seek(merge, source, flags, error)
        elif <uint32_t>(source.entry_index + merge.direction) < source.block.count:
            source.entry_index += merge.direction
        else:
            result = source_next_block(merge, source, flags, error)
        if result != OK:
            return result
        entry_read(block_entry(source.block, source.entry_index), &source.entry)
        if merge.direction < 0 and key_compare(source.entry.key, source.run.floor) < 0:
            return E_NOT_FOUND
    source.move = MOVE_NONE
    return OK


# The pass.

cdef inline bint source_precedes(const Merge* merge, const Source* a, const Source* b) noexcept nogil:
    cdef int order = key_compare(a.entry.key, b.entry.key) * merge.direction
    return order < 0 or (order == 0 and a < b)


cdef inline int merge_settle(Merge* merge, int flags, ErrorDetail* error) noexcept nogil:
    cdef Source* source
    cdef size_t i
    cdef int result
    while merge.stale:
        i = merge.stale - 1
        source = merge.order[i]
        result = source_move(merge, source, flags, error)
        if result == E_NOT_FOUND:
            merge.live -= 1
            memmove(merge.order + i, merge.order + i + 1, (merge.live - i) * sizeof(Source*))
        elif result != OK:
            merge.failed = source
            return result
        else:
            while i + 1 < merge.live and source_precedes(merge, merge.order[i + 1], source):
                merge.order[i] = merge.order[i + 1]
                i += 1
            merge.order[i] = source
        merge.stale -= 1
    return OK


cdef inline bint cover_holds(const Merge* merge, const Cover* cover, Key key) noexcept nogil:
    """Return whether the cover still includes `key`, given that it included an earlier key of the pass."""
    if merge.direction < 0:
        return key_compare(key, cover.start) >= 0
    return cover.end.size == 0 or key_compare(key, cover.end) < 0


cdef bint merge_skip_covered(Merge* merge, const Source* top) noexcept nogil:
    """Whether a range has deleted the entry. The sources that are older than the range then jump over it."""
    cdef Source* source
    cdef size_t i, j
    for i in range(min(merge.ranged, <size_t>(top - merge.sources) + 1)):
        source = &merge.sources[i]
        if source.ranges == NULL:
            continue
        if not source.covered or not cover_holds(merge, &source.cover, top.entry.key):
            source.cover, source.covered = source_cover(source, top.entry.key), True
        if source.cover.position <= (top.position if source == top else 0):
            continue
        for j in range(merge.live):
            if merge.order[j] > source and cover_holds(merge, &source.cover, merge.order[j].entry.key):
                merge.order[j].move = MOVE_SEEK
                merge.order[j].target = source.cover.end if merge.direction > 0 else source.cover.start
                merge.stale = max(merge.stale, j + 1)
        return True
    return False


cdef int merge_next(Merge* merge, int flags, Source** found, ErrorDetail* error) noexcept nogil:
    """The source whose entry is next, deletions included. E_NOT_FOUND at the end."""
    cdef int result = merge_settle(merge, flags, error)
    cdef Source* top
    if result != OK:
        return result
    if merge.live == 0 or merge_is_past(merge, merge.order[0].entry.key):
        return E_NOT_FOUND
    found[0] = top = merge.order[0]
    top.move = MOVE_STEP
    merge.stale = 1
    while merge.stale < merge.live and key_compare(merge.order[merge.stale].entry.key, top.entry.key) == 0:
        merge.order[merge.stale].move = MOVE_STEP
        merge.stale += 1
    if merge.ranged and merge_skip_covered(merge, top):
        top.entry.kind = ENTRY_COVERED
    return OK

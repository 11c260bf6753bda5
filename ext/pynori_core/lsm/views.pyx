"""Runs, views and snapshots, which count their references.

A view lists the memory tables and runs of one moment. A change publishes a new view, and readers keep the one that
they took. Memory tables and files take long to free, and the last holder may be an event loop. So when they lose
their last reference they go to the *trash*, two lists that the background threads empty.
"""

from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t
from libc.stdlib cimport calloc, free, malloc

from pynori_core.base cimport (
    OK, ErrorDetail, atomic_add32, atomic_add64, atomic_load64, atomic_store32, condition_broadcast, mutex_lock,
    mutex_unlock,
)


cdef void file_release(Lsm* lsm, RunFile* file) noexcept nogil:
    if unreference(&file.references):
        mutex_lock(&lsm.mutex)
        file.next, lsm.trashed_files = lsm.trashed_files, file
        condition_broadcast(&lsm.changed)
        mutex_unlock(&lsm.mutex)


cdef void memtable_release(Lsm* lsm, Memtable* table) noexcept nogil:
    if table != NULL and unreference(&table.references):
        mutex_lock(&lsm.mutex)
        table.next, lsm.trashed_memtables = lsm.trashed_memtables, table
        condition_broadcast(&lsm.changed)
        mutex_unlock(&lsm.mutex)


cdef void trash_empty(Lsm* lsm) noexcept nogil:
    cdef Memtable* table
    cdef RunFile* file
    while True:
        mutex_lock(&lsm.mutex)
        table, file = lsm.trashed_memtables, lsm.trashed_files
        lsm.trashed_memtables = NULL if table == NULL else table.next
        lsm.trashed_files = NULL if file == NULL else file.next
        mutex_unlock(&lsm.mutex)
        if table == NULL and file == NULL:
            return
        if table != NULL:
            charge(&lsm.counters.memtable_bytes, -<int64_t>table.charged_bytes)
            atomic_add64(&lsm.counters.memtables, <uint64_t>-1)
            memtable_free(table)
        if file != NULL:
            file_free(lsm, file)


# Runs.

cdef Run* run_new(uint64_t number, Key floor, Ranges* ranges, size_t files_max) noexcept nogil:
    """Create a run with room for `files_max` files, which `run_extend` adds. NULL: no memory."""
    cdef Run* run = <Run*>calloc(1, sizeof(Run) + files_max * sizeof(RunFile*) + floor.size)
    if run != NULL:
        run.references, run.number, run.ranges, run.files = 1, number, ranges, <RunFile**>(run + 1)
        run.floor = key_copy(<uint8_t*>(run.files + files_max), floor)
        atomic_add32(&ranges.references, 1)
    return run


cdef void run_extend(Run* run, RunFile** files, size_t count) noexcept nogil:
    cdef size_t i
    for i in range(count):
        atomic_add32(&files[i].references, 1)
        run.files[run.count] = files[i]
        run.count += 1
        run.size_bytes += files[i].record.size_bytes


cdef void run_release(Lsm* lsm, Run* run) noexcept nogil:
    cdef size_t i
    if run != NULL and unreference(&run.references):
        for i in range(run.count):
            file_release(lsm, run.files[i])
        ranges_release(run.ranges)
        free(run)


cdef size_t run_search(const Run* run, Key key) noexcept nogil:
    """The number of files whose keys are all below `key`."""
    cdef size_t low = 0
    cdef size_t high = run.count
    cdef size_t middle
    while low < high:
        middle = (low + high) // 2
        if key_compare(run.files[middle].last, key) < 0:
            low = middle + 1
        else:
            high = middle
    return low


cdef uint64_t runs_bytes(Lsm* lsm, Run** runs, size_t count, Interval keys) noexcept nogil:
    """Estimate how many bytes of the runs' files hold these keys. A file that cannot be read counts in full."""
    cdef uint64_t size_bytes = 0
    cdef ErrorDetail ignored
    cdef RunFile* file
    cdef Key start
    cdef size_t i, j
    for i in range(count):
        start = key_max(keys.start, runs[i].floor)
        for j in range(run_search(runs[i], start), runs[i].count):
            file = runs[i].files[j]
            if key_compare(key_max(start, file.first), keys.end) >= 0:
                break
            ignored.code = OK
            if (key_compare(start, file.first) <= 0 and key_compare(file.last, keys.end) < 0) \
                    or file_prepare(lsm, file, 0, &ignored) != OK:
                size_bytes += file.record.size_bytes
            else:
                size_bytes += file.index.offsets[file_search(file, keys.end)] \
                    - file.index.offsets[file_search(file, start)]
    return size_bytes


# Views.

cdef View* view_new() noexcept nogil:
    cdef View* view = <View*>malloc(sizeof(View))
    if view != NULL:
        view.references, view.count = 1, 0
        view.active = view.frozen = NULL
    return view


cdef void view_extend(View* view, Run** runs, size_t count) noexcept nogil:
    cdef size_t i
    for i in range(count):
        atomic_add32(&runs[i].references, 1)
        view.runs[view.count] = runs[i]
        view.count += 1


cdef void view_release(Lsm* lsm, View* view) noexcept nogil:
    """Drop a reference to the view. The caller must not hold Lsm.mutex."""
    cdef size_t i
    if view != NULL and unreference(&view.references):
        for i in range(view.count):
            run_release(lsm, view.runs[i])
        memtable_release(lsm, view.active)
        memtable_release(lsm, view.frozen)
        free(view)


cdef size_t view_depth(const View* view) noexcept nogil:
    """Count the runs that one key may be in, which excludes unfinished outputs of merges. Needs Lsm.mutex."""
    cdef size_t depth = 0
    cdef size_t i
    for i in range(view.count):
        depth += not view.runs[i].growing
    return depth


cdef uint64_t view_bytes(const View* view) noexcept nogil:
    cdef uint64_t size_bytes = 0
    cdef size_t i
    for i in range(view.count):
        size_bytes += view.runs[i].size_bytes
    return size_bytes


cdef void pressure_update(Lsm* lsm) noexcept nogil:
    """Recompute the pressure from the runs above `runs_throttle`, and the active table's fill during a flush."""
    cdef const View* view = lsm.present.view
    cdef uint64_t depth = view_depth(view) + 1
    cdef uint64_t half = lsm.options.flush_bytes // 2
    cdef uint64_t filled = atomic_load64(&view.active.charged_bytes)
    cdef uint64_t pressure = 0
    if depth > lsm.options.runs_throttle:
        pressure = (depth - lsm.options.runs_throttle) * LSM_PRESSURE_STALL \
            // (lsm.options.runs_stall + 1 - lsm.options.runs_throttle)
    if view.frozen != NULL and filled > half:
        pressure = max(pressure, (filled - half) * LSM_PRESSURE_STALL // half)
    atomic_store32(&lsm.pressure, <uint32_t>min(pressure, <uint64_t>LSM_PRESSURE_STALL))


cdef View* view_publish(Lsm* lsm, View* view, Memtable* active, Memtable* frozen) noexcept nogil:
    """Make `view` the present one, with Lsm.mutex held. Return the previous view, which the caller releases."""
    cdef View* before = lsm.present.view
    view.active, view.frozen = active, frozen
    atomic_add32(&active.references, 1)
    if frozen != NULL:
        atomic_add32(&frozen.references, 1)
    lsm.present.view, lsm.idle_at = view, NULL
    pressure_update(lsm)
    condition_broadcast(&lsm.changed)
    return before


# Snapshots.

cdef inline void snapshot_take(Lsm* lsm, const LsmSnapshot* given, LsmSnapshot* snapshot) noexcept nogil:
    """Copy `given`, or the present state if it is NULL. The caller must pass its view to `view_release`."""
    if given != NULL:
        snapshot[0] = given[0]
        atomic_add32(&snapshot.view.references, 1)
        return
    mutex_lock(&lsm.mutex)
    snapshot[0] = lsm.present
    atomic_add32(&snapshot.view.references, 1)
    mutex_unlock(&lsm.mutex)


cdef LsmSnapshot* snapshot_open(Lsm* lsm, const LsmSnapshot* given) noexcept nogil:
    cdef LsmSnapshot* snapshot = <LsmSnapshot*>malloc(sizeof(LsmSnapshot))
    if snapshot != NULL:
        atomic_add64(&lsm.counters.snapshots, 1)
        snapshot_take(lsm, given, snapshot)
    return snapshot


cdef LsmSnapshot* lsm_snapshot_open(Lsm* lsm) noexcept nogil:
    return snapshot_open(lsm, NULL)


cdef void lsm_snapshot_close(LsmSnapshot* snapshot) noexcept nogil:
    if snapshot != NULL and not snapshot.lsm.env.forked:
        view_release(snapshot.lsm, snapshot.view)
        atomic_add64(&snapshot.lsm.counters.snapshots, <uint64_t>-1)
        free(snapshot)

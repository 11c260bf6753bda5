"""The threads of an Lsm, and the choice of what to merge.

Runs of similar size are merged four at a time, so an entry is written once for each fourfold growth. All runs are
merged when garbage exceeds `garbage_percent` of the live data, or the newer runs have outgrown the oldest. Garbage is
estimated from samples, so keys that are only added cause none.

There are three kinds of thread. `sync_main` writes the log, on request and at each *tick* of one second while there
is work. `flush_main` freezes and flushes memory tables, estimates what has expired, and empties the trash. Each
`compaction_main` chooses and runs merges. A run is *free* if it is neither being merged nor damaged. *Garbage* is
the space that overwritten, deleted and expired entries take.
"""

from libc.stdint cimport UINT32_MAX, UINT64_MAX, uint64_t

from pynori_core.base cimport (
    E_CLOSED, E_CORRUPT, OK, ErrorDetail, atomic_add64, atomic_load32, atomic_load64, atomic_store64,
    condition_broadcast, condition_wait, condition_wait_ms, error_clear, mutex_lock, mutex_unlock, now_ms,
    slice_shorten,
)

cdef enum:
    MERGED_RUNS = 4
    SIMILAR_FACTOR = 2             # a run joins newer ones if it is at most so many times the largest of them
    RETRY_MS = 1000                # after a failure, unless somebody waits
    TICK_MS = 1000                 # writes that nobody syncs are durable after this long
    MEMTABLE_AGE_MS = 30000        # then it is flushed, so that deletions free space and journals go

cdef struct Choice:                # neighbouring runs
    size_t first
    size_t count


# What to merge. All of it with Lsm.mutex.

cdef inline bint run_is_free(const Run* run) noexcept nogil:
    return not run.merging and not run.damaged


cdef uint64_t run_garbage(const Run* run) noexcept nogil:
    cdef uint64_t size_bytes = run.garbage_bytes
    cdef size_t i
    for i in range(run.count):
        size_bytes += atomic_load64(&run.files[i].expired_bytes)
    return size_bytes


cdef Choice choose_oldest(const Lsm* lsm, const View* view) noexcept nogil:
    """Choose all free runs at the old end if they have too much garbage, or have outgrown the oldest one."""
    cdef size_t first = view.count
    cdef uint64_t size_bytes = 0
    cdef uint64_t garbage = 0
    while first > 0 and run_is_free(view.runs[first - 1]):
        first -= 1
        size_bytes += view.runs[first].size_bytes
        garbage += run_garbage(view.runs[first])
    if garbage * 100 > (size_bytes - min(size_bytes, garbage)) * lsm.options.garbage_percent \
            or (view.count - first >= MERGED_RUNS and size_bytes > 2 * view.runs[view.count - 1].size_bytes):
        return Choice(first, view.count - first)
    return Choice(0, 0)


cdef Choice choose_similar(const View* view) noexcept nogil:
    cdef size_t first = 0
    cdef size_t end
    cdef uint64_t largest
    while first < view.count:
        largest, end = view.runs[first].size_bytes, first
        while end < view.count and run_is_free(view.runs[end]) \
                and view.runs[end].size_bytes <= SIMILAR_FACTOR * largest:
            largest = max(largest, view.runs[end].size_bytes)
            end += 1
        if end - first >= MERGED_RUNS:
            return Choice(first, end - first)
        first = max(end, first + 1)
    return Choice(0, 0)


cdef Choice choose_cheapest(const View* view) noexcept nogil:
    """Choose the neighbouring runs whose merge rewrites the fewest bytes for each run that it removes."""
    cdef Choice best = Choice(0, 0)
    cdef uint64_t best_cost = UINT64_MAX
    cdef uint64_t size_bytes
    cdef size_t first, last
    for first in range(view.count):
        size_bytes = 0
        for last in range(first, view.count):
            if not run_is_free(view.runs[last]):
                break
            size_bytes += view.runs[last].size_bytes
            if last > first and size_bytes // (last - first) <= best_cost:
                best, best_cost = Choice(first, last + 1 - first), size_bytes // (last - first)
    return best


cdef Choice choose(Lsm* lsm) noexcept nogil:
    cdef const View* view = lsm.present.view
    cdef Choice choice = Choice(0, view.count)
    cdef size_t i
    if lsm.compactions_wanted > lsm.compactions_done and lsm.damage.code == OK:
        if lsm.is_rewriting:
            return Choice(0, 0)
        for i in range(view.count):
            if view.runs[i].merging:
                return Choice(0, 0)
        if view.count == 0:
            lsm.compactions_done = lsm.compactions_wanted
            condition_broadcast(&lsm.changed)
        return choice
    choice = choose_oldest(lsm, view)
    if choice.count == 0:
        choice = choose_similar(view)
    if choice.count == 0 and view_depth(view) >= lsm.options.runs_throttle * 3 // 4:
        choice = choose_cheapest(view)
    return choice


cdef uint64_t debt_bytes(Lsm* lsm) noexcept nogil:
    """Return the total size of the runs that are being merged or are due for a merge."""
    cdef const View* view = lsm.present.view
    cdef Choice choice = choose_oldest(lsm, view)
    cdef uint64_t size_bytes = 0
    cdef size_t i
    if choice.count == 0:
        choice = choose_similar(view)
    for i in range(view.count):
        if choice.first <= i < choice.first + choice.count or (view.runs[i].merging and not view.runs[i].growing):
            size_bytes += view.runs[i].size_bytes
    return size_bytes


# Jobs.

cdef void job_record(Job* job, uint64_t start_us, bint failed) noexcept nogil:
    """With Lsm.mutex."""
    cdef Durations* durations = &job.lsm.durations[job.work][failed]
    cdef uint64_t duration_us = now_us() - start_us
    cdef int bucket = 0
    while bucket < DURATION_BUCKETS - 1 and duration_us > <uint64_t>DURATION_BOUNDS[bucket] * 1000:
        bucket += 1
    durations.counts[bucket] += 1
    durations.sum_us += duration_us


cdef void job_set_aside(Job* job, const ErrorDetail* damage) noexcept nogil:
    """No merge takes the damaged run again; those of the others go on. With Lsm.mutex."""
    cdef size_t i
    job.unreadable.damaged = True
    for i in range(job.count):
        job.inputs[i].merging = False
    if job.output != NULL:
        job.output.merging = job.output.growing = False
    if job.lsm.damage.code == OK:
        job.lsm.damage = damage[0]
    pressure_update(job.lsm)


cdef void damage_forget(Lsm* lsm) noexcept nogil:
    """Let merges try damaged runs again, since a range may have deleted the bad blocks by now. Needs Lsm.mutex."""
    cdef size_t i
    lsm.damage.code = OK
    for i in range(lsm.present.view.count):
        lsm.present.view.runs[i].damaged = False


cdef void job_pause(Lsm* lsm, uint64_t retries_wanted) noexcept nogil:
    """With Lsm.mutex."""
    cdef uint64_t start_ms = now_ms()
    while lsm.retries_wanted == retries_wanted and now_ms() - start_ms < RETRY_MS and not atomic_load32(&lsm.closing):
        condition_wait_ms(&lsm.changed, &lsm.mutex, RETRY_MS)


cdef void job_run(Job* job) noexcept nogil:
    """Run steps until the job is finished, meets damage, or the stores close. Entered and left with Lsm.mutex."""
    cdef Lsm* lsm = job.lsm
    cdef uint64_t start_us = now_us()
    cdef uint64_t retries_wanted, clock_position
    cdef ErrorDetail error
    cdef bint damaged = False
    while not job.finished and not damaged and not atomic_load32(&lsm.closing):
        retries_wanted = lsm.retries_wanted
        clock_position = lsm.clock_position
        mutex_unlock(&lsm.mutex)
        error_clear(&error)
        job.unreadable = NULL
        damaged = job_step(job, &error) == E_CORRUPT and job.unreadable != NULL
        trash_empty(lsm)
        if error.code != E_CLOSED and (error.code != OK or job.finished):
            mutex_lock(&lsm.mutex)
            job_record(job, start_us, error.code != OK)    # first, so that who hears of a failure finds it counted
            mutex_unlock(&lsm.mutex)
        if error.code != E_CLOSED and not damaged:
            note_outcome(lsm, job.work, &error)
        mutex_lock(&lsm.mutex)
        if lsm.clock_position != clock_position:
            estimate_outdate(lsm)  # the step has judged its entries by older clocks, and no estimate has seen its files
        if damaged:
            job_set_aside(job, &error)
        elif error.code != OK:
            job_pause(lsm, retries_wanted)
            start_us = now_us()
    mutex_unlock(&lsm.mutex)
    job_release(job)
    trash_empty(lsm)
    mutex_lock(&lsm.mutex)
    atomic_add64(&lsm.counters.jobs, <uint64_t>-1)
    lsm.idle_at = NULL
    condition_broadcast(&lsm.changed)


cdef void* compaction_main(void* argument) noexcept nogil:
    cdef Lsm* lsm = <Lsm*>argument
    cdef uint64_t wanted
    cdef Choice choice
    cdef Job job
    mutex_lock(&lsm.mutex)
    while not atomic_load32(&lsm.closing):
        choice = choose(lsm)
        if choice.count == 0:
            if lsm.idle_at == NULL and lsm.damage.code != OK:
                condition_broadcast(&lsm.changed)
            lsm.idle_at = lsm.present.view
            condition_wait(&lsm.changed, &lsm.mutex)
            continue
        wanted = lsm.compactions_wanted
        job_init(&job, lsm, NULL, choice.first, choice.count)
        job.rewrites = wanted > lsm.compactions_done and lsm.damage.code == OK
        if job.rewrites:
            lsm.is_rewriting = True
        job_run(&job)
        if job.rewrites:
            lsm.is_rewriting = False
        if job.rewrites and job.finished:
            lsm.compactions_done = max(lsm.compactions_done, wanted)
    mutex_unlock(&lsm.mutex)
    return NULL


cdef void estimate_expired(Lsm* lsm) noexcept nogil:
    """Estimate the expired bytes of each file, by comparing its samples with the clocks of their stores."""
    cdef Clock clock = Clock(UINT32_MAX, 0)
    cdef LsmSnapshot snapshot
    cdef ErrorDetail ignored
    cdef RunFile* file
    cdef uint64_t expired
    cdef size_t i, j, k
    snapshot_take(lsm, NULL, &snapshot)
    for i in range(snapshot.view.count):
        for j in range(snapshot.view.runs[i].count):
            file, expired = snapshot.view.runs[i].files[j], 0
            for k in range(EXPIRY_SAMPLES if file.record.expiring_bytes else 0):
                ignored.code = OK
                expired += clock_read(&clock, &snapshot, file.record.samples[k].store, 0, &ignored) == OK \
                    and file.record.samples[k].expires <= clock.time
            atomic_store64(&file.expired_bytes,
                           stored_share(file, file.record.expiring_bytes) * expired // EXPIRY_SAMPLES)
    view_release(lsm, snapshot.view)


cdef void rotate_if_due(Lsm* lsm) noexcept nogil:
    cdef ErrorDetail error
    cdef bint due
    error_clear(&error)
    mutex_lock(&lsm.write_mutex)
    mutex_lock(&lsm.mutex)
    due = rotation_is_due(lsm)
    mutex_unlock(&lsm.mutex)
    if lsm.broken.code != OK:
        error = lsm.broken         # the memory table has part of a batch, which no run may get
    elif due and not memtable_rotate(lsm):
        no_memory(&error)
    mutex_unlock(&lsm.write_mutex)
    if error.code != OK:
        note_outcome(lsm, WORK_FLUSH, &error)
        mutex_lock(&lsm.mutex)
        job_pause(lsm, lsm.retries_wanted)
        mutex_unlock(&lsm.mutex)


cdef void* flush_main(void* argument) noexcept nogil:
    cdef Lsm* lsm = <Lsm*>argument
    cdef bint rotates, estimates
    cdef Job job
    mutex_lock(&lsm.mutex)
    while not atomic_load32(&lsm.closing):
        rotates, estimates = rotation_is_due(lsm), lsm.estimate_wanted
        if lsm.present.view.frozen != NULL and view_depth(lsm.present.view) < lsm.options.runs_stall:
            job_init(&job, lsm, lsm.present.view.frozen, 0, 0)
            job_run(&job)
        elif rotates or estimates or lsm.trashed_files != NULL or lsm.trashed_memtables != NULL:
            lsm.estimate_wanted = False
            mutex_unlock(&lsm.mutex)
            if rotates:
                rotate_if_due(lsm)
            if estimates:
                estimate_expired(lsm)
            trash_empty(lsm)
            mutex_lock(&lsm.mutex)
            condition_broadcast(&lsm.changed)
        else:
            condition_wait(&lsm.changed, &lsm.mutex)
    mutex_unlock(&lsm.mutex)
    return NULL


cdef void tick(Lsm* lsm) noexcept nogil:
    """With Lsm.mutex."""
    cdef uint64_t begun_ms = lsm.present.view.active.begun_ms
    if begun_ms and now_ms() - begun_ms >= MEMTABLE_AGE_MS:
        lsm.flush_wanted = lsm.present.position
    if lsm.estimate_is_stale:
        lsm.estimate_is_stale = False
        lsm.estimate_wanted = True
    if lsm.estimate_wanted or rotation_is_due(lsm):
        condition_broadcast(&lsm.changed)


cdef void* sync_main(void* argument) noexcept nogil:
    """Sync the log on request and at each tick. While the runs hold all writes, sleep without a timer."""
    cdef Lsm* lsm = <Lsm*>argument
    cdef uint64_t ticked_ms = now_ms()
    cdef uint64_t position, waited_ms
    cdef ErrorDetail error
    cdef bint asked
    slice_shorten()
    mutex_lock(&lsm.mutex)
    while not atomic_load32(&lsm.closing):
        waited_ms = now_ms() - ticked_ms
        if lsm.sync_wanted or waited_ms >= TICK_MS:
            if waited_ms >= TICK_MS:
                ticked_ms += waited_ms
                tick(lsm)
            asked, position, lsm.sync_wanted = lsm.sync_wanted, lsm.present.position, False
            mutex_unlock(&lsm.mutex)
            sync_until(lsm, position, asked, &error)
            mutex_lock(&lsm.mutex)
        elif lsm.present.position == lsm.flushed and not lsm.estimate_is_stale:
            condition_wait(&lsm.sync_work, &lsm.mutex)
            ticked_ms = now_ms()
        else:
            condition_wait_ms(&lsm.sync_work, &lsm.mutex, TICK_MS - waited_ms)
    mutex_unlock(&lsm.mutex)
    return NULL


cdef int lsm_flush(Lsm* lsm, bint compact, ErrorDetail* error) noexcept nogil:
    cdef int result = refuse_unwritable(lsm, error)
    cdef uint64_t wanted, failure_count
    if result != OK:
        return result
    mutex_lock(&lsm.mutex)
    lsm.flush_wanted = wanted = lsm.present.position
    failure_count = wait_begin(lsm)
    while result == OK and lsm.flushed < wanted:
        result = wait_for_workers(lsm, failure_count, error)
    if result == OK and compact:
        damage_forget(lsm)
        lsm.compactions_wanted = wanted = lsm.compactions_wanted + 1
        condition_broadcast(&lsm.changed)
        while result == OK and lsm.compactions_done < wanted:
            if lsm.damage.code != OK:
                error[0] = lsm.damage
            result = lsm.damage.code or wait_for_workers(lsm, failure_count, error)
    mutex_unlock(&lsm.mutex)
    return result

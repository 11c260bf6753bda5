"""Flushes and merges, which both read their sources in key order and write what is still needed to a new run.

A `Job` is one flush of the frozen memory table, or one merge. workers.pyx chooses the jobs, and calls `job_step`
until they are finished. A flush takes a single step.

A merge of neighbouring runs goes through the keys in steps. Each step adds a file to the output run, which is listed
as older than the inputs. It then raises the inputs' *floor*, the key below which a run is ignored, to the next key,
and commits the manifest. So the inputs give their space back as the output grows, every step can be retried, and an
interrupted merge leaves ordinary runs.

A job also estimates the *garbage* of its output: the bytes of its deletions, and of the entries that it hides in
older runs. For that it looks up one in every `stride` keys, on average, in the older runs.

A large file that overlaps no other source or deleted range, and holds no deletions or expired entries, is *moved* to
the output as it is.
"""

from libc.stdint cimport UINT32_MAX, UINT64_MAX, uint64_t
from libc.string cimport memset

from pynori_core.base cimport (
    E_CLOSED, E_NOT_FOUND, OK, ErrorDetail, Output, atomic_add32, atomic_add64, atomic_load32, atomic_load64,
    condition_wait_ms, error_set, hash64, load32_be, mutex_lock, mutex_unlock, output_append, output_clear, output_init,
    output_release,
)

cdef enum:
    GARBAGE_SAMPLES = 512          # keys of a job that are looked up in the older runs
    PACE_STEP_BYTES = 65536        # of entries between two looks at the rate and at closing

cdef struct Job:
    Lsm* lsm
    int work
    bint bottom                    # no run is older than its output, so deletions can go
    bint rewrites                  # also the files that could be moved as they are
    Memtable* memtable             # of a flush
    size_t count                   # inputs of a merge, newest first
    Run* inputs[RUNS_MAX]
    Run* output                    # as committed, or NULL
    Ranges* ranges                 # of the output
    uint64_t ranges_garbage
    uint64_t stride                # entries for each sample
    bint finished
    Run* unreadable                # one of `inputs`

cdef struct Step:
    Job* job
    LsmSnapshot snapshot
    Run** older                    # than the inputs
    size_t older_count
    Clock clock
    Merge merge
    Builder builder
    Output floor                   # where the next step begins; empty: nothing is left
    Output deletion                # an entry that stands for an expired one
    uint64_t garbage_bytes
    uint64_t until_sample
    uint64_t unpaced_bytes
    uint64_t paced_bytes           # of the current file


cdef int step_make_ranges(Step* step, ErrorDetail* error) noexcept nogil:
    """Give the output all deleted ranges of the inputs. That is safe from the first step: they affect older runs."""
    cdef Job* job = step.job
    cdef Output intervals, encoded
    cdef size_t i
    output_init(&intervals, 0)
    output_init(&encoded, 0)
    if job.memtable != NULL and not job.bottom:
        intervals_collect(&intervals, job.memtable.ranges, NO_KEY)
    for i in range(0 if job.bottom else job.count):
        intervals_collect(&intervals, job.inputs[i].ranges.root, job.inputs[i].floor)
    intervals_encode(<Interval*>intervals.data, intervals.size // sizeof(Interval), &encoded)
    job.ranges = NULL if intervals.failure or encoded.failure else ranges_make(output_key(&encoded))
    output_release(&intervals)
    output_release(&encoded)
    if job.ranges == NULL:
        return no_memory(error)
    job.ranges_garbage = job.ranges.encoded.size
    for i in range(0, job.ranges.count, 2):
        job.ranges_garbage += runs_bytes(job.lsm, step.older, step.older_count,
                                         Interval(job.ranges.boundaries[i].key, job.ranges.boundaries[i + 1].key))
    return OK


cdef int step_begin(Step* step, Job* job, ErrorDetail* error) noexcept nogil:
    """Prepare a step. The caller must call `step_release` even if this fails."""
    cdef Lsm* lsm = job.lsm
    cdef View* view
    cdef size_t first_older, i
    memset(step, 0, sizeof(Step))
    step.job, step.clock = job, Clock(UINT32_MAX, 0)
    output_init(&step.floor, 0)
    output_init(&step.deletion, 0)
    snapshot_take(lsm, NULL, &step.snapshot)
    view = step.snapshot.view
    first_older = view_find(view, job.inputs[0].number) + job.count + (job.output != NULL) if job.count else 0
    step.older, step.older_count = view.runs + first_older, view.count - first_older
    builder_init(&step.builder, lsm, view, &lsm.counters.compacted_bytes if job.count else &lsm.counters.flushed_bytes)
    if not merge_init(&step.merge, lsm, job.count + 1, UINT64_MAX, 1, NO_KEY):
        return no_memory(error)
    if job.memtable != NULL:
        merge_add(&step.merge, job.memtable, NULL, job.memtable.ranges, NO_KEY)
    for i in range(job.count):
        merge_add(&step.merge, NULL, job.inputs[i], job.inputs[i].ranges.root, NO_KEY)
    return step_make_ranges(step, error) if job.ranges == NULL else OK


cdef void step_release(Step* step) noexcept nogil:
    merge_release(&step.merge)
    builder_release(&step.builder)
    output_release(&step.floor)
    output_release(&step.deletion)
    view_release(step.job.lsm, step.snapshot.view)


cdef int step_pace(Step* step, ErrorDetail* error) noexcept nogil:
    """Wait as needed to keep all merges together under `compaction_bytes_per_s`. Fail if the stores are closing."""
    cdef Lsm* lsm = step.job.lsm
    cdef uint64_t offset = builder_offset(&step.builder)
    cdef uint64_t until_us
    if step.job.count and lsm.options.compaction_bytes_per_s:
        mutex_lock(&lsm.mutex)
        lsm.paced_until_us = until_us = max(lsm.paced_until_us, now_us() - 100000) \
            + (offset - min(offset, step.paced_bytes)) * 1000000 // lsm.options.compaction_bytes_per_s
        while now_us() < until_us and not atomic_load32(&lsm.closing):
            condition_wait_ms(&lsm.changed, &lsm.mutex, (until_us - min(until_us, now_us())) // 1000 + 1)
        mutex_unlock(&lsm.mutex)
    step.unpaced_bytes, step.paced_bytes = 0, offset
    if atomic_load32(&lsm.closing):
        error_set(error, E_CLOSED, "the stores are closing")
        return E_CLOSED
    return OK


cdef void step_sample(Step* step, const Entry* entry) noexcept nogil:
    """Count the entry that this one hides as garbage, `stride` times. A failed read leaves the estimate low."""
    cdef uint64_t stride = step.job.stride
    cdef uint64_t hash = key_hash(entry.key)
    cdef ErrorDetail ignored
    cdef Found found
    ignored.code = OK
    step.until_sample = hash64(&hash, 8, step.snapshot.position) % (2 * stride - 1)
    if step.job.ranges.root != NULL and cover_find(step.job.ranges.root, entry.key).position:
        return                     # counted with the range
    if runs_get(step.job.lsm, step.older, step.older_count, entry.key, hash, READ_UNCACHED, &found, &ignored) == OK:
        step.garbage_bytes += stride * stored_share(found.file, found.entry.whole.size)
        block_release(found.block)


cdef int step_add(Step* step, const Entry* entry, ErrorDetail* error) noexcept nogil:
    """Write the entry, or a deletion if it has expired. Omit it if no reader can need it."""
    cdef ErrorDetail ignored
    cdef Entry deletion
    ignored.code = OK
    if entry.kind == ENTRY_EXPIRING \
            and entry_judge(entry, &step.clock, &step.snapshot, 0, READ_UNCACHED, &ignored) == E_NOT_FOUND:
        output_clear(&step.deletion)
        if entry_append(&step.deletion, load32_be(entry.key.data), entry.key.data + STORE_SIZE,
                        entry.key.size - STORE_SIZE, ENTRY_DELETE, 0, 0) == NULL:
            return no_memory(error)
        entry_read(step.deletion.data, &deletion)
        entry = &deletion
    if entry.kind == ENTRY_COVERED or (entry.kind == ENTRY_DELETE and step.job.bottom):
        return OK
    if entry.kind == ENTRY_DELETE:
        step.garbage_bytes += entry.whole.size
    if step.until_sample:
        step.until_sample -= 1
    elif not step.job.bottom:
        step_sample(step, entry)
    return builder_add(&step.builder, entry, error)


cdef bint step_can_move(Step* step, const Source* top) noexcept nogil:
    """Return whether the file that this entry begins can join the output without being rewritten."""
    cdef const RunFile* file = top.run.files[top.file_index]
    cdef const Merge* merge = &step.merge
    cdef const Source* source
    cdef size_t i
    if step.job.rewrites or top.entry.kind == ENTRY_COVERED or file.record.size_bytes < step.builder.file_bytes // 2 \
            or file.record.deletions or atomic_load64(&file.expired_bytes) \
            or (merge.live > 1 and key_compare(merge.order[1].entry.key, file.last) <= 0):
        return False
    for i in range(top - merge.sources):
        source = &merge.sources[i]
        if source.ranges != NULL and not cover_holds(merge, &source.cover, file.last):
            return False
    return True


cdef int step_move(Step* step, Source* top, ErrorDetail* error) noexcept nogil:
    cdef RunFile* file = top.run.files[top.file_index]
    if not step.job.bottom:
        step.garbage_bytes += <uint64_t>(<double>top.run.garbage_bytes * file.record.size_bytes / top.run.size_bytes)
    top.block_index, top.entry_index = file.record.blocks - 1, top.block.count - 1
    return builder_end_file(&step.builder, error) or builder_keep(&step.builder, file, error)


cdef int step_write(Step* step, ErrorDetail* error) noexcept nogil:
    """Write the files of one step: all of them for a flush, and up to the first full one for a merge."""
    cdef Source* top = NULL
    cdef int result = merge_next(&step.merge, READ_UNCACHED, &top, error)
    while result == OK:
        if builder_is_full(&step.builder):
            result = builder_end_file(&step.builder, error) or step_pace(step, error)
            if result != OK:
                return result
            if step.job.count:
                output_append(&step.floor, top.entry.key.data, top.entry.key.size)
                return no_memory(error) if step.floor.failure else OK
        step.unpaced_bytes += top.entry.whole.size
        if top.run != NULL and top.entry_index == 0 and top.block_index == 0 and step_can_move(step, top):
            result = step_move(step, top, error)
        else:
            result = step_add(step, &top.entry, error)
        if result == OK and step.unpaced_bytes >= PACE_STEP_BYTES:
            result = step_pace(step, error)
        result = result or merge_next(&step.merge, READ_UNCACHED, &top, error)
    if step.merge.failed != NULL:
        step.job.unreadable = step.merge.failed.run
    return builder_end_file(&step.builder, error) if result == E_NOT_FOUND else result


cdef Run* run_trimmed(const Run* run, Key floor) noexcept nogil:
    cdef size_t first = run_search(run, floor)
    cdef Run* rest = run_new(run.number, key_max(floor, run.floor), run.ranges, run.count - first)
    if rest != NULL:
        run_extend(rest, run.files + first, run.count - first)
        rest.garbage_bytes = <uint64_t>(<double>run.garbage_bytes * (rest.size_bytes + 1) / (run.size_bytes + 1))
        rest.merging = True
    return rest


cdef Run* step_output(Step* step) noexcept nogil:
    cdef Job* job = step.job
    cdef const Run* before = job.output
    cdef size_t count = builder_count(&step.builder)
    cdef Run* run = run_new(atomic_add64(&job.lsm.next_number, 1) if before == NULL else before.number, NO_KEY,
                            job.ranges, count + (0 if before == NULL else before.count))
    if run != NULL:
        if before != NULL:
            run_extend(run, before.files, before.count)
        run_extend(run, builder_files(&step.builder), count)
        run.garbage_bytes = step.garbage_bytes + (job.ranges_garbage if before == NULL else before.garbage_bytes)
        run.merging = run.growing = step.floor.size != 0
    return run


cdef int step_commit(Step* step, ErrorDetail* error) noexcept nogil:
    cdef Job* job = step.job
    cdef Run* runs[RUNS_MAX + 1]
    cdef size_t count = job.count if step.floor.size else 0
    cdef size_t i
    cdef int result = OK
    for i in range(count + 1):
        runs[i] = run_trimmed(job.inputs[i], output_key(&step.floor)) if i < count else step_output(step)
        if runs[i] == NULL:
            result = no_memory(error)
    result = result or manifest_replace(
        job.lsm, job.inputs[0].number if job.count else 0, job.count + (job.output != NULL), runs,
        count + (runs[count].count + runs[count].ranges.count != 0), job.memtable, error)
    if result == OK:
        job.finished = count == 0
        job.output, runs[count] = runs[count], job.output
        for i in range(count):
            job.inputs[i], runs[i] = runs[i], job.inputs[i]
    for i in range(count + 1):
        run_release(job.lsm, runs[i])
    return result


cdef int job_step(Job* job, ErrorDetail* error) noexcept nogil:
    cdef Step step
    cdef int result = step_begin(&step, job, error) or step_write(&step, error) or step_commit(&step, error)
    step_release(&step)
    return result


cdef void job_init(Job* job, Lsm* lsm, Memtable* memtable, size_t first, size_t count) noexcept nogil:
    """Set up a flush of `memtable`, or a merge of `count` runs from index `first`. The caller holds Lsm.mutex."""
    cdef View* view = lsm.present.view
    cdef uint64_t entries = 0 if memtable == NULL else memtable.keys
    cdef size_t i, j
    memset(job, 0, sizeof(Job))
    job.lsm, job.memtable, job.count = lsm, memtable, count
    job.bottom = first + count == view.count and (count != 0 or lsm.ingests == 0)
    job.work = WORK_FLUSH if count == 0 else WORK_FULL_MERGE if job.bottom else WORK_MERGE
    for i in range(count):
        job.inputs[i] = view.runs[first + i]
        job.inputs[i].merging = True
        atomic_add32(&job.inputs[i].references, 1)
        for j in range(job.inputs[i].count):
            entries += job.inputs[i].files[j].record.entries
    job.stride = entries // GARBAGE_SAMPLES + 1
    atomic_add64(&lsm.counters.jobs, 1)


cdef void job_release(Job* job) noexcept nogil:
    cdef size_t i
    for i in range(job.count):
        run_release(job.lsm, job.inputs[i])
    run_release(job.lsm, job.output)
    ranges_release(job.ranges)

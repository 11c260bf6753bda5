"""Native threads that take brief queries off a busy event loop, so that those use all cores.

A worker does the second step of a run (see stages.pyx): it finds the matches and writes the results. It touches no
Python object, and takes the GIL only to renew a cached list of entries (runs.pyx).
"""

cimport cython
from cpython.ref cimport Py_DECREF, Py_INCREF
from posix.time cimport CLOCK_THREAD_CPUTIME_ID, clock_gettime, timespec

from pynori_core.base cimport atomic_store64
from pynori_core.documents cimport monotonic_ns
from pynori_core.thread_pool cimport (
    PoolTask, ThreadPool, pool_add, pool_is_ready, pool_open, pool_release, pool_stop, pool_take_done, pool_wake,
)

cdef enum:
    PENDING_MAX = 256                  # runs, each of which holds two snapshots


@cython.final
cdef class Workers:
    """Belongs to one event loop, which calls `finish` when `descriptor` is readable."""
    cdef ThreadPool pool
    cdef object create_future

    def __cinit__(self, int count_max, create_future not None):
        self.create_future = create_future
        pool_open(&self.pool, work_in_thread, count_max)

    def __dealloc__(self):
        pool_release(&self.pool)

    @property
    def descriptor(self):
        return self.pool.wake.reader

    @property
    def pending(self):
        """The number of runs that were given and not finished."""
        return self.pool.pending_count

    def finish(self):
        """Resolve the futures of the runs that have ended."""
        cdef PoolTask* task = pool_take_done(&self.pool)
        cdef list runs = []
        cdef Run run
        while task != NULL:
            runs.append(<object>task.owner)
            Py_DECREF(<object>task.owner)
            task = task.next
        for run in runs:
            run_resolve(run)

    def close(self):
        pool_stop(&self.pool)
        self.finish()


cdef bint workers_can_take(Workers workers) noexcept:
    """Return whether there is room for another run."""
    return pool_is_ready(&workers.pool) and workers.pool.pending_count < PENDING_MAX


cdef void workers_give(Workers workers, Run run) noexcept:
    """Queue the second step of a run. The queue keeps a reference to the run until `finish` takes it back."""
    Py_INCREF(run)
    run.work.task.owner = <void*>run
    run.work.task.data = &run.work
    pool_add(&workers.pool, &run.work.task)
    pool_wake(&workers.pool)


cdef void work_in_thread(void* data, int thread_index) noexcept nogil:
    cdef Work* work = <Work*>data
    cdef double began_ms = cpu_ms()
    work.source.deadline_ns = monotonic_ns() + work.time_ns
    if work.source.access == OF_INDEX:
        atomic_store64(work.answer.finding.trees.deadline_ns, work.source.deadline_ns)
    work_execute(work)
    work.taken_ms = cpu_ms() - began_ms


cdef double cpu_ms() noexcept nogil:
    """Return the CPU time of the calling thread."""
    cdef timespec now
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now)
    return now.tv_sec * 1e3 + now.tv_nsec / 1e6

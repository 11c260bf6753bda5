"""Native threads that take brief prepared queries off a busy event loop, so that those use all cores.

A worker does the second step of a run (see prepared.pyx): it finds the matches and writes the results. It touches no
Python object, and takes the GIL only to renew a cached list of entries (runs.pyx). Work is done in the order of its
arrival. The event loop is woken once for all the work that has ended since it last looked.
"""

cimport cython
from cpython.ref cimport Py_DECREF, Py_INCREF
from libc.stdint cimport uint64_t
from posix.time cimport CLOCK_THREAD_CPUTIME_ID, clock_gettime, timespec
from posix.unistd cimport close

from pynori_core.base cimport (
    Mutex, Thread, atomic_store64, mutex_destroy, mutex_init, mutex_lock, mutex_unlock, thread_join, thread_start,
)
from pynori_core.documents cimport monotonic_ns

cdef extern from "<sys/eventfd.h>" nogil:
    int eventfd(unsigned int count, int flags) noexcept
    int eventfd_write(int descriptor, uint64_t count) noexcept
    int eventfd_read(int descriptor, uint64_t* count) noexcept
    enum:
        EFD_NONBLOCK, EFD_CLOEXEC

cdef extern from "<semaphore.h>" nogil:        # a post wakes one thread, and is no system call while none waits
    ctypedef struct sem_t:
        pass
    int sem_init(sem_t* semaphore, int is_shared, unsigned int count) noexcept
    int sem_destroy(sem_t* semaphore) noexcept
    int sem_post(sem_t* semaphore) noexcept
    int sem_wait(sem_t* semaphore) noexcept

cdef enum:
    WORKERS_MAX = 64
    PENDING_MAX = 256                  # runs, each of which holds two snapshots

cdef struct WorkQueue:
    sem_t posted                       # posted once for each queued work, and at the end once for each thread
    int descriptor                     # an eventfd that wakes the event loop
    Mutex lock                         # guards the rest
    Work* first                        # the queue of waiting work
    Work* last
    Work* done                         # finished work, the latest first


@cython.final
cdef class Workers:
    """Belongs to one event loop, which calls `finish` when `descriptor` is readable."""
    cdef WorkQueue queue
    cdef Thread threads[WORKERS_MAX]
    cdef int started, count_max
    cdef readonly int pending          # runs that were given and not finished
    cdef object create_future

    def __cinit__(self, int count_max, create_future not None):
        self.count_max = min(count_max, <int>WORKERS_MAX)
        self.create_future = create_future
        mutex_init(&self.queue.lock)
        sem_init(&self.queue.posted, 0, 0)
        self.queue.descriptor = eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC)
        if self.queue.descriptor < 0:
            raise OSError("cannot create a descriptor to wake the event loop")

    def __dealloc__(self):
        workers_end(self)
        if self.queue.descriptor >= 0:
            close(self.queue.descriptor)
        sem_destroy(&self.queue.posted)
        mutex_destroy(&self.queue.lock)

    @property
    def descriptor(self):
        return self.queue.descriptor

    def finish(self):
        """Resolve the futures of the runs that have ended."""
        cdef uint64_t count
        cdef list runs = []
        cdef Work* work
        cdef Run run
        eventfd_read(self.queue.descriptor, &count)
        mutex_lock(&self.queue.lock)
        work = self.queue.done
        self.queue.done = NULL
        mutex_unlock(&self.queue.lock)
        while work != NULL:
            runs.append(<object>work.run)
            Py_DECREF(<object>work.run)
            work = work.next
        self.pending -= len(runs)
        for run in reversed(runs):
            run_resolve(run)

    def close(self):
        workers_end(self)
        self.finish()


cdef void workers_end(Workers workers) noexcept:
    """Let the threads finish the queued work, and wait until they have ended."""
    cdef int index, _
    cdef int started = workers.started
    workers.started = workers.count_max = 0
    with nogil:
        for _ in range(started):
            sem_post(&workers.queue.posted)
        for index in range(started):
            thread_join(&workers.threads[index])


cdef bint workers_can_take(Workers workers) noexcept:
    """Return whether there is room for another run. Start one more thread if all others may be busy."""
    if workers.started <= workers.pending and workers.started < workers.count_max:
        workers.started += thread_start(&workers.threads[workers.started], worker_main, &workers.queue) == 0
    return workers.started and workers.pending < PENDING_MAX


cdef void workers_give(Workers workers, Run run) noexcept:
    """Queue the second step of a run. The queue keeps a reference to the run until `finish` takes it back."""
    cdef WorkQueue* queue = &workers.queue
    Py_INCREF(run)
    run.work.run = <void*>run
    workers.pending += 1
    mutex_lock(&queue.lock)
    if queue.first == NULL:
        queue.first = &run.work
    else:
        queue.last.next = &run.work
    queue.last = &run.work
    mutex_unlock(&queue.lock)
    sem_post(&queue.posted)


cdef void* worker_main(void* argument) noexcept nogil:
    cdef WorkQueue* queue = <WorkQueue*>argument
    cdef Work* work
    cdef double began_ms
    cdef bint is_first
    while True:
        if sem_wait(&queue.posted) != 0:       # a signal
            continue
        mutex_lock(&queue.lock)
        work = queue.first
        queue.first = NULL if work == NULL else work.next
        mutex_unlock(&queue.lock)
        if work == NULL:
            return NULL
        began_ms = cpu_ms()
        work.source.deadline_ns = monotonic_ns() + work.time_ns
        if work.source.access == OF_INDEX:
            atomic_store64(work.answer.finding.trees.deadline_ns, work.source.deadline_ns)
        work_execute(work)
        work.taken_ms = cpu_ms() - began_ms
        mutex_lock(&queue.lock)
        is_first = queue.done == NULL
        work.next = queue.done
        queue.done = work
        mutex_unlock(&queue.lock)
        if is_first:
            eventfd_write(queue.descriptor, 1)


cdef double cpu_ms() noexcept nogil:
    """Return the CPU time of the calling thread."""
    cdef timespec now
    clock_gettime(CLOCK_THREAD_CPUTIME_ID, &now)
    return now.tv_sec * 1e3 + now.tv_nsec / 1e6

"""Native threads that run tasks for an event loop, in the order of their arrival and without the GIL.

The loop adds tasks and wakes the threads. A descriptor becomes readable once for all tasks that have ended since the
loop last took them. Threads are started when they are first needed. All functions belong to the thread of the loop.
"""

from pynori_core.base cimport (
    Mutex, Thread, Wake, mutex_destroy, mutex_init, mutex_lock, mutex_unlock, thread_join, thread_start, wake_clear,
    wake_close, wake_open, wake_up,
)

cdef extern from "pynori_system.h" nogil:      # A post wakes one thread, and is no system call while none waits.
    ctypedef struct Semaphore "pyn_semaphore":
        pass
    void semaphore_init "pyn_semaphore_init"(Semaphore* semaphore) noexcept
    void semaphore_destroy "pyn_semaphore_destroy"(Semaphore* semaphore) noexcept
    void semaphore_post "pyn_semaphore_post"(Semaphore* semaphore) noexcept
    void semaphore_wait "pyn_semaphore_wait"(Semaphore* semaphore) noexcept

cdef enum:
    POOL_THREADS_MAX = 64

cdef struct PoolTask:
    PoolTask* next
    void* data                         # what the pool's function works on
    void* owner                        # the Python object that holds the task; its giver keeps a reference to it

ctypedef void (*PoolFunction)(void* data, int thread_index) noexcept nogil

cdef struct PoolThread:
    Thread thread
    void* pool
    int index

cdef struct ThreadPool:
    PoolFunction function
    PoolThread threads[POOL_THREADS_MAX]
    int thread_count
    int thread_count_max
    int pending_count                  # tasks that were added and have not been taken back
    int unposted_count                 # tasks that were added since the threads were last woken
    Wake wake                          # wakes the event loop
    Semaphore posted                   # posted once for each task, and at the end once for each thread
    Mutex lock                         # guards the rest
    PoolTask* first                    # the queue of waiting tasks
    PoolTask* last
    PoolTask* done                     # finished tasks, the latest first


cdef inline int pool_open(ThreadPool* pool, PoolFunction function, int thread_count_max) except -1:
    """Set up a pool whose memory is zero. It must be released, also if this raises OSError."""
    pool.function = function
    pool.thread_count_max = min(thread_count_max, <int>POOL_THREADS_MAX)
    mutex_init(&pool.lock)
    semaphore_init(&pool.posted)
    pool.wake = wake_open()
    if pool.wake.reader < 0:
        raise OSError("cannot create a descriptor to wake the event loop")
    return 0


cdef inline bint pool_is_ready(ThreadPool* pool) noexcept nogil:
    """Return whether a thread would run a task. Start one more if all others may be busy."""
    cdef PoolThread* thread
    if pool.thread_count <= pool.pending_count and pool.thread_count < pool.thread_count_max:
        thread = &pool.threads[pool.thread_count]
        thread.pool = pool
        thread.index = pool.thread_count
        if thread_start(&thread.thread, pool_thread_main, thread) == 0:
            pool.thread_count += 1
    return pool.thread_count > 0


cdef inline void pool_add(ThreadPool* pool, PoolTask* task) noexcept nogil:
    """Queue a task. It runs after the next `pool_wake`."""
    task.next = NULL
    pool.pending_count += 1
    pool.unposted_count += 1
    mutex_lock(&pool.lock)
    if pool.first == NULL:
        pool.first = task
    else:
        pool.last.next = task
    pool.last = task
    mutex_unlock(&pool.lock)


cdef inline void pool_wake(ThreadPool* pool) noexcept nogil:
    while pool.unposted_count > 0:
        pool.unposted_count -= 1
        semaphore_post(&pool.posted)


cdef inline PoolTask* pool_take_done(ThreadPool* pool) noexcept nogil:
    """Return the list of finished tasks, the earliest first."""
    cdef PoolTask* earliest = NULL
    cdef PoolTask* task
    cdef PoolTask* earlier
    wake_clear(pool.wake)
    mutex_lock(&pool.lock)
    task = pool.done
    pool.done = NULL
    mutex_unlock(&pool.lock)
    while task != NULL:
        earlier = task.next
        task.next = earliest
        earliest = task
        task = earlier
        pool.pending_count -= 1
    return earliest


cdef inline void pool_stop(ThreadPool* pool) noexcept:
    """Let the threads finish the queued tasks, and wait until they have ended. No thread starts afterwards."""
    cdef int thread_count = pool.thread_count
    cdef int index
    pool.thread_count = 0
    pool.thread_count_max = 0
    pool.unposted_count += thread_count
    pool_wake(pool)
    with nogil:
        for index in range(thread_count):
            thread_join(&pool.threads[index].thread)


cdef inline void pool_release(ThreadPool* pool) noexcept:
    if pool.function == NULL:          # It was never opened.
        return
    pool_stop(pool)
    wake_close(pool.wake)
    semaphore_destroy(&pool.posted)
    mutex_destroy(&pool.lock)


cdef inline void* pool_thread_main(void* argument) noexcept nogil:
    cdef PoolThread* thread = <PoolThread*>argument
    cdef ThreadPool* pool = <ThreadPool*>thread.pool
    cdef PoolTask* task
    cdef bint is_first
    while True:
        semaphore_wait(&pool.posted)
        mutex_lock(&pool.lock)
        task = pool.first
        pool.first = NULL if task == NULL else task.next
        mutex_unlock(&pool.lock)
        if task == NULL:
            return NULL
        pool.function(task.data, thread.index)
        mutex_lock(&pool.lock)
        is_first = pool.done == NULL
        task.next = pool.done
        pool.done = task
        mutex_unlock(&pool.lock)
        if is_first:
            wake_up(pool.wake)

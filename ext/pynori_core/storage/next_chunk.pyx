"""Prepares the next chunk of scratch memory in a background thread, while a writer fills the current one.

Page faults in fresh memory take a quarter of the time of a writer that adds pages quickly, so another processor
takes those faults in advance. The process holds at most one prepared chunk, for whichever environment grows next.
Nobody waits for it: a writer that comes too early allocates its memory as usual.
"""

from libc.stdint cimport uint8_t

from pynori_core.base cimport Thread, atomic_load_pointer, atomic_store_pointer, compare_swap_pointer, thread_start

cdef extern from *:
    """
    #include <pthread.h>
    static void pyn_detach_this_thread(void) { pthread_detach(pthread_self()); }
    """
    void detach_this_thread "pyn_detach_this_thread"() noexcept nogil

cdef enum:
    CHUNK_BYTES_MAX = 4194304      # chunks double up to this; a larger buffer gets a chunk of its own size
    FAULT_BYTES = 4096             # the smallest page of any system
    CHUNK_ON_ITS_WAY = 1           # in the place of an address

cdef void* next_chunk = NULL       # atomic


cdef void* chunk_memory(size_t size_bytes) noexcept nogil:
    """Return zeroed memory that is already faulted in, or NULL. After a large chunk, start preparing the next."""
    cdef void* memory = next_chunk_take() if size_bytes == CHUNK_BYTES_MAX else NULL
    cdef Thread thread
    if size_bytes >= CHUNK_BYTES_MAX // 2 and compare_swap_pointer(&next_chunk, NULL, <void*>CHUNK_ON_ITS_WAY):
        if thread_start(&thread, next_chunk_make, NULL) != 0:
            atomic_store_pointer(&next_chunk, NULL)
    return memory if memory != NULL else memory_take(size_bytes, 1)


cdef void* next_chunk_take() noexcept nogil:
    cdef void* memory = atomic_load_pointer(&next_chunk)
    return memory if <size_t>memory > CHUNK_ON_ITS_WAY and compare_swap_pointer(&next_chunk, memory, NULL) else NULL


cdef void* next_chunk_make(void* argument) noexcept nogil:
    """Fault a chunk in page by page. Populating it in one call would block other threads that map memory."""
    cdef uint8_t* memory = <uint8_t*>memory_take(CHUNK_BYTES_MAX, 0)
    cdef size_t index
    detach_this_thread()
    for index in range(CHUNK_BYTES_MAX // FAULT_BYTES if memory != NULL else 0):
        memory[index * FAULT_BYTES] = 0
    atomic_store_pointer(&next_chunk, memory)
    return NULL


cdef void next_chunk_drop() noexcept nogil:
    cdef void* memory = next_chunk_take()
    if memory != NULL:
        memory_give(memory, CHUNK_BYTES_MAX)

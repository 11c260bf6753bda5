"""Short time slices for the threads that every request waits for: the event loop, writers and journals.

A thread that wakes on a busy processor waits until the slice of the running one is over, some milliseconds. Since Linux
6.12 one with a shorter slice goes first. It gets no more time in all, and needs no privilege. Older kernels ignore it.
"""

# For the calling thread, and not those that it starts. Does nothing unless the process has called use_short_slices,
# nor in a thread with a lower priority than the process's first one.
cdef void slice_shorten() noexcept nogil

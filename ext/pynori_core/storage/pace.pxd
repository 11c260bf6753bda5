"""Whether long writes have to leave room on the disk for the commits of other databases."""

cdef bint disk_is_shared() noexcept nogil

"""The memory budget of the process, for memory other than page images."""

from libc.stdint cimport int64_t, uint64_t

cdef void budget_charge(int64_t change_bytes) noexcept nogil
# What one who has charged `held_bytes` may hold now; UINT64_MAX without a budget.
cdef uint64_t budget_share(uint64_t held_bytes) noexcept nogil

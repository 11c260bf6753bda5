"""The gauges and counters of an Lsm, read at one moment."""

from libc.stdint cimport uint64_t

from pynori_core.base cimport atomic_load64, mutex_lock, mutex_unlock
from pynori_core.storage cimport env_journal_bytes


cdef void lsm_statistics(Lsm* lsm, LsmStatistics* statistics) noexcept nogil:
    cdef const View* view
    cdef size_t i
    statistics.journal_bytes, statistics.pressure = env_journal_bytes(lsm.env), lsm_pressure(lsm)
    mutex_lock(&lsm.mutex)
    for i in range(sizeof(LsmCounters) // 8):
        (<uint64_t*>&statistics.counters)[i] = atomic_load64(<uint64_t*>&lsm.counters + i)
    view = lsm.present.view
    statistics.runs, statistics.run_bytes, statistics.debt_bytes = view_depth(view), view_bytes(view), debt_bytes(lsm)
    statistics.run_files = statistics.garbage_bytes = 0
    for i in range(view.count):
        statistics.run_files += view.runs[i].count
        statistics.garbage_bytes += run_garbage(view.runs[i])
    mutex_unlock(&lsm.mutex)

"""Decides when dead rows are deleted, and how many at a time.

A row is *dead* once its document was replaced or deleted, but it takes space until `table_clean` removes it. A
*pass* goes over all groups of rows in bounded steps. Its *bar* says how many live rows may be moved for two dead
ones, so a higher bar also cleans groups with fewer dead rows. There are two passes, with the thresholds that
`cleaner.pxd` gives:

- The *pressing* pass runs inside write transactions while too many rows are dead, in proportion to their commands.
  Its bar starts low, and rises after each pass until few enough rows are dead.
- The *idle* pass runs when the writer has nothing to do, always with the highest bar.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memset

from pynori_core.base cimport E_NOT_FOUND, OK, atomic_add64, atomic_store64, max64, min64
from pynori_core.documents cimport rows_counted_all
from pynori_core.storage cimport TreeHeader
from pynori_core.trees cimport CLEAN_BAR_ALL, CLEAN_BAR_STRICT, table_clean, tree_header


cdef void cleaner_init(Cleaner* cleaner) noexcept nogil:
    memset(cleaner, 0, sizeof(Cleaner))
    cleaner.pressing.bar = CLEAN_BAR_STRICT
    cleaner.idle.bar = CLEAN_BAR_ALL


cdef void cleaner_count(Cleaner* cleaner, Table* items, const DatabaseState* state) noexcept nogil:
    cdef const TreeHeader* header = tree_header(&items.rows)
    cdef uint64_t alive = rows_counted_all(state)
    cdef uint64_t kept = alive - state.tombstones - state.versions     # extensions weigh as documents do
    atomic_store64(&cleaner.dead, header.entries - alive if header != NULL and header.entries > alive else 0)
    if not cleaner.counted:
        cleaner.counted = True
        cleaner.deleted = state.tombstones
    else:
        cleaner.deleted += cleaner.documents - min64(cleaner.documents, kept)
        cleaner.deleted += cleaner.tombstones - min64(cleaner.tombstones, state.tombstones)
    cleaner.deleted = min64(cleaner.deleted, cleaner.dead)
    cleaner.documents = kept
    cleaner.tombstones = state.tombstones


cdef bint pass_rests(const CleanPass* clean_pass, uint64_t dead) noexcept nogil:
    """After a pass that found nothing, only more dead rows make another one worth while."""
    cdef uint64_t rest = clean_pass.rest_dead
    return rest != 0 and dead <= rest + max64(CLEAN_DEAD_MIN, rest // 16)


cdef int pass_step(Cleaner* cleaner, CleanPass* clean_pass, Table* items, uint64_t rows_max,
                   bint* ended) noexcept nogil:
    """One step; `ended` tells that it was the last one of a pass."""
    cdef const TreeHeader* header = tree_header(&items.rows)
    cdef uint64_t before = header.entries if header != NULL else 0
    cdef uint64_t freed = 0
    cdef int code = table_clean(items, &clean_pass.position, rows_max, clean_pass.bar, &freed)
    header = tree_header(&items.rows)
    if header != NULL and header.entries < before:
        cleaner.deleted -= min64(cleaner.deleted, before - header.entries)
    atomic_add64(&cleaner.pages_freed, freed)
    clean_pass.freed += freed
    ended[0] = code != OK
    if code == E_NOT_FOUND:
        clean_pass.rest_dead = cleaner.dead if clean_pass.freed == 0 and clean_pass.bar == CLEAN_BAR_ALL else 0
        clean_pass.freed = 0
        return OK
    if code != OK:
        clean_pass.rest_dead = cleaner.dead    # pause, so that the error does not fail the next writes too
    return code


cdef int cleaner_press(Cleaner* cleaner, Table* items, const DatabaseState* state, uint64_t commands) noexcept nogil:
    cdef CleanPass* pressing = &cleaner.pressing
    cdef uint64_t threshold, excess, rows
    cdef bint ended = False
    cdef int code
    cleaner_count(cleaner, items, state)
    threshold = cleaner.documents * 2 // 3
    threshold -= min64(threshold, cleaner.deleted)
    if cleaner.dead <= threshold + CLEAN_DEAD_MIN:
        pressing.bar = CLEAN_BAR_STRICT
        return OK
    if pass_rests(pressing, cleaner.dead):
        return OK
    # More than the writing makes, so that deleted documents leave room for those that come next.
    excess = (cleaner.dead - threshold) * CLEAN_ROWS_PER_EXCESS // max64(cleaner.documents, CLEAN_DEAD_MIN)
    cleaner.due += commands * (CLEAN_ROWS_PER_COMMAND + min64(excess, CLEAN_ROWS_PER_EXCESS))
    if cleaner.due < CLEAN_ROWS_MIN:
        return OK                  # a step cleans a group at least: single writes share one
    rows = cleaner.due
    cleaner.due = 0
    code = pass_step(cleaner, pressing, items, rows, &ended)
    if ended:
        pressing.bar = CLEAN_BAR_ALL if pressing.bar * 2 > CLEAN_BAR_ALL else pressing.bar * 2
    return code


cdef bint cleaner_wants_idle(Cleaner* cleaner) noexcept nogil:
    if not cleaner.idle_pass:
        cleaner.idle_pass = (cleaner.dead > cleaner.documents // 4 + CLEAN_DEAD_MIN
                             and not pass_rests(&cleaner.idle, cleaner.dead))
    return cleaner.idle_pass


cdef int cleaner_idle(Cleaner* cleaner, Table* items) noexcept nogil:
    cdef bint ended = False
    cdef int code = pass_step(cleaner, &cleaner.idle, items, CLEAN_IDLE_ROWS, &ended)
    cleaner.idle_pass = not ended
    return code

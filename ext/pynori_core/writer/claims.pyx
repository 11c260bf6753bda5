"""Decides whether the candidates of a claim still begin with its first match (`pynori/documents/claim_windows.py`).

**Invariant:** a claim takes a document that was the first match at some moment of the call, and finds nothing only if
nothing matched at such a moment. If the call's own query has found the candidates, and none up to the match has
changed, that is the moment of the query. Otherwise it is the present one, provided that no document has *entered* the
window since its etag. Any other claim is refused as outdated.
"""

from libc.stdint cimport uint32_t, uint64_t

from pynori_core.base cimport E_NOT_FOUND, OK
from pynori_core.conditions cimport Evaluation, condition_holds, give_up, member_of, root_of, type_fits
from pynori_core.documents cimport ITEM_DOCUMENT, Item, tables_set
from pynori_core.encoding cimport BLITTABLE_OBJECT, BLITTABLE_TRUE, BlittableValue
from pynori_core.trees cimport set_next

cdef enum:
    WINDOW_CHANGES_MAX = 256           # After more of them, a query is cheaper.

cdef enum Placement:
    IS_OUTSIDE                         # It does not match, or is beyond the window.
    IS_WITHIN
    MAY_BE_WITHIN

cdef struct ClaimWindow:
    bint is_given                      # The edit is a claim.
    bint is_of_call                    # The candidates so far are as the call's own query has found them.
    uint64_t etag
    BlittableValue beyond              # holds only for documents that are sorted after the last candidate


cdef ClaimWindow window_of(const BlittableValue* plan) noexcept nogil:
    cdef BlittableValue window = member_of(plan, b"Window")
    cdef bint is_new = member_of(&window, b"IsNew").type == BLITTABLE_TRUE
    cdef uint64_t etag = <uint64_t>member_of(&window, b"Etag").integer
    return ClaimWindow(window.type == BLITTABLE_OBJECT, is_new, etag, member_of(&window, b"Beyond"))


cdef inline void evaluation_turn_to(Evaluation* evaluation, const Item* item) noexcept nogil:
    evaluation.document = root_of(item.body, item.body_size)
    evaluation.id.data = item.id
    evaluation.id.size = item.header.id_size


cdef Placement placement_of(const ClaimWindow* window, const BlittableValue* plan, Evaluation* evaluation,
                            const Item* item) noexcept nogil:
    evaluation_turn_to(evaluation, item)
    if evaluation.has_class and not type_fits(evaluation, member_of(plan, b"Type"), evaluation.document):
        give_up(evaluation)
    cdef bint is_within = condition_holds(evaluation, member_of(plan, b"Where")) \
        and not condition_holds(evaluation, window.beyond)
    if evaluation.is_undecided:
        return MAY_BE_WITHIN
    return IS_WITHIN if is_within else IS_OUTSIDE


cdef int window_check(Writer* writer, const ClaimWindow* window, const BlittableValue* plan, Evaluation* evaluation,
                      uint32_t collection, bint* is_current) noexcept nogil:
    """Find out whether no document has entered a window."""
    cdef uint64_t etag = window.etag
    cdef Item item
    cdef int code
    is_current[0] = False
    for _ in range(WINDOW_CHANGES_MAX):
        code = set_next(&writer.tables.items, tables_set(collection, ITEM_DOCUMENT), etag + 1, &etag)
        if code == E_NOT_FOUND:
            is_current[0] = True
            break
        code = code or version_row(writer, etag, &item)
        if code != OK or placement_of(window, plan, evaluation, &item) != IS_OUTSIDE:
            return code
    return OK

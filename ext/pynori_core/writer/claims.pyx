"""Decides whether a candidate of a claim is still its first match.

**Invariant:** a claim takes a document that was the first match at some moment of the call, and finds nothing only if
nothing matched at such a moment. Its candidates are the first matches of a find. If none up to the match has changed
since, that is the moment of the find. Otherwise it is the present one, provided that the match itself is unchanged and
no changed document precedes it. Any other claim is refused as outdated.
"""

from libc.stdint cimport uint64_t

from pynori_core.base cimport E_NOT_FOUND, OK, Output, output_clear
from pynori_core.conditions cimport Evaluation, condition_holds, give_up, member_of, root_of, type_fits
from pynori_core.documents cimport ITEM_DOCUMENT, Item, tables_set
from pynori_core.encoding cimport BLITTABLE_OBJECT, BlittableValue
from pynori_core.trees cimport set_next
from pynori_core.values cimport columns_append, keys_compare, output_text, sort_key_append

cdef enum:
    CLAIM_CHANGES_MAX = 1024           # After more of them, another find is cheaper.

cdef struct Claim:
    bint is_given                      # The edit is a claim.
    bint is_unchanged                  # The candidates so far are as the find has read them.
    uint64_t etag                      # the last one that the find has seen


cdef Claim claim_begin(Writer* writer, const BlittableValue* plan, Evaluation* evaluation) noexcept nogil:
    cdef BlittableValue claim = member_of(plan, b"Claim")
    cdef BlittableValue order = member_of(&claim, b"Order")
    output_clear(&writer.values.order)
    if not columns_append(&writer.values.order, &order):
        give_up(evaluation)
    return Claim(claim.type == BLITTABLE_OBJECT, True, <uint64_t>member_of(&claim, b"Etag").integer)


cdef inline void evaluation_turn_to(Evaluation* evaluation, const Item* item) noexcept nogil:
    evaluation.document = root_of(item.body, item.body_size)
    evaluation.id.data = item.id
    evaluation.id.size = item.header.id_size


cdef inline bint claim_key_read(Writer* writer, const Item* item, Output* key) noexcept nogil:
    output_clear(key)
    return sort_key_append(key, output_text(&writer.values.order), item, &writer.values.work)


cdef bint may_precede(Writer* writer, const BlittableValue* plan, Evaluation evaluation,
                      const Item* item) noexcept nogil:
    """Return whether a document may match, and be sorted before the key in `writer.values.old_entries`."""
    cdef Output* key = &writer.values.new_entries
    evaluation_turn_to(&evaluation, item)
    if evaluation.has_class and not type_fits(&evaluation, member_of(plan, b"Type"), evaluation.document):
        return True
    if not condition_holds(&evaluation, member_of(plan, b"Where")) and not evaluation.is_undecided:
        return False
    if not claim_key_read(writer, item, key):
        return True
    return keys_compare(output_text(key), output_text(&writer.values.old_entries)) < 0


cdef int claim_check(Writer* writer, const Claim* claim, const BlittableValue* plan, Evaluation* evaluation,
                     const Item* match, bint* is_first) noexcept nogil:
    """Find out whether the first match may be taken. That is undecided if it has no place in the order."""
    cdef uint64_t etag = claim.etag
    cdef Item changed
    cdef int code
    is_first[0] = True
    if not claim_key_read(writer, match, &writer.values.old_entries):
        give_up(evaluation)
    if claim.is_unchanged or evaluation.is_undecided:
        return OK
    is_first[0] = False
    for _ in range(CLAIM_CHANGES_MAX):
        code = set_next(&writer.tables.items, tables_set(match.header.collection, ITEM_DOCUMENT), etag + 1, &etag)
        if code == E_NOT_FOUND:
            is_first[0] = True
            break
        code = code or version_row(writer, etag, &changed)
        if code != OK or may_precede(writer, plan, evaluation[0], &changed):
            return code
    return OK

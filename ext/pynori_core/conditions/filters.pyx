"""Decides whether a document passes the filter `pynori.holds()`, whose argument is a `FilterPlan`.

The result depends only on the plan and the document. It can therefore be cached and guarded, and two queries of one
snapshot agree on which documents are undecided.
"""

from pynori_core.documents cimport Text
from pynori_core.encoding cimport BLITTABLE_ARRAY, BLITTABLE_TRUE, BlittableValue, document_view

cdef enum:
    FILTER_STEPS_MAX = 20000           # for one document, since a query looks at its deadline only between them


cdef bint filter_passes(const BlittableValue* plan, Text id, BlittableValue document) noexcept nogil:
    cdef BlittableValue wanted = member_of(plan, b"Type")
    cdef Evaluation evaluation = Evaluation(document, id, wanted.type == BLITTABLE_ARRAY, False, FILTER_STEPS_MAX)
    if evaluation.has_class and not type_fits(&evaluation, wanted, document):
        give_up(&evaluation)
    cdef bint holds = condition_holds(&evaluation, member_of(plan, b"Where"))
    if evaluation.is_undecided:
        return member_of(plan, b"PassesUndecided").type == BLITTABLE_TRUE
    return holds and member_of(plan, b"PassesMatches").type == BLITTABLE_TRUE


def passes(plan not None, str id not None, document not None):
    cdef bytes id_text = id.encode()
    cdef BlittableValue plan_root, document_root
    document_view(plan, &plan_root)
    document_view(document, &document_root)
    return filter_passes(&plan_root, Text(id_text, len(id_text)), document_root)

"""Reads the plan of a find (`pynori/documents/finds.py`), and judges a document by it.

A verdict depends only on the plan and the document, so a scan and every index give the same result.
"""

from libc.stdint cimport int64_t, uint32_t, uint64_t

from pynori_core.base cimport E_INVALID, E_NO_MEMORY, OK, Arena, Output, arena_take, output_clear
from pynori_core.conditions cimport Evaluation, condition_holds, element_of, member_of, root_of, type_fits
from pynori_core.documents cimport ITEM_ARCHIVED, Item, Text
from pynori_core.encoding cimport BLITTABLE_ARRAY, BLITTABLE_TRUE, BlittableValue, blittable_count

cdef enum:
    BRANCHES_MAX = 16
    TESTS_MAX = 16                     # of one branch
    ORDER_COLUMNS_MAX = 32
    VERDICT_STEPS_MAX = 20000          # for one document, since a find looks at its deadline only between them

cdef enum Verdict:
    NO_MATCH
    UNCERTAIN_MATCH                    # The client decides.
    CERTAIN_MATCH


cdef int plan_read(FindPlan* plan, const BlittableValue* root, Arena* arena, Output* work) noexcept nogil:
    cdef BlittableValue branches = member_of(root, b"Branches")
    cdef BlittableValue order = member_of(root, b"Order")
    cdef BlittableValue tests
    cdef int64_t mode = member_of(root, b"Mode").integer
    cdef uint32_t index
    cdef int code = OK
    plan.where = member_of(root, b"Where")
    plan.type = member_of(root, b"Type")
    plan.is_exact = plan.where.type != BLITTABLE_ARRAY
    plan.takes_archived = member_of(root, b"TakesArchived").type == BLITTABLE_TRUE
    plan.take = <uint64_t>max(member_of(root, b"Take").integer, 0)
    plan.count_max = <uint64_t>max(member_of(root, b"CountMax").integer, 0)
    plan.branch_count = blittable_count(&branches)
    output_clear(work)
    if (not FIND_PAGE <= mode <= FIND_DOUBTS or branches.type != BLITTABLE_ARRAY or plan.branch_count > BRANCHES_MAX
            or blittable_count(&order) > ORDER_COLUMNS_MAX or not columns_append(work, &order)):
        return E_INVALID
    plan.mode = <FindMode>mode
    plan.order = text_keep(arena, output_text(work))
    plan.branches = <Branch*>arena_take(arena, (plan.branch_count + 1) * sizeof(Branch), 8)
    if plan.order.data == NULL or plan.branches == NULL:
        return E_NO_MEMORY
    for index in range(plan.branch_count):
        tests = element_of(&branches, index)
        code = code or branch_read(&plan.branches[index], &tests, arena, work)
    return code


cdef int branch_read(Branch* branch, const BlittableValue* tests, Arena* arena, Output* work) noexcept nogil:
    cdef BlittableValue description, column
    cdef uint32_t index
    cdef int code
    branch.test_count = blittable_count(tests)
    if tests.type != BLITTABLE_ARRAY or branch.test_count > TESTS_MAX:
        return E_INVALID
    branch.tests = <Test*>arena_take(arena, (branch.test_count + 1) * sizeof(Test), 8)
    if branch.tests == NULL:
        return E_NO_MEMORY
    for index in range(branch.test_count):
        description = element_of(tests, index)
        column = element_of(&description, 0)
        output_clear(work)
        if not described_column_append(work, &column):
            return E_INVALID
        branch.tests[index].column = <const Column*>text_keep(arena, output_text(work)).data
        if branch.tests[index].column == NULL:
            return E_NO_MEMORY
        code = intervals_bind(&branch.tests[index], &description, arena, work)
        if code != OK:
            return code
    return OK


cdef Placement plan_place(const FindPlan* plan, const BlittableValue* document, Text id, Output* work) noexcept nogil:
    cdef Placement best = IS_OUTSIDE
    cdef Placement placement
    cdef size_t branch_index, test_index
    for branch_index in range(plan.branch_count):
        placement = IS_WITHIN
        for test_index in range(plan.branches[branch_index].test_count):
            placement = min(placement, test_place(&plan.branches[branch_index].tests[test_index], document, id, work))
            if placement == IS_OUTSIDE:
                break
        best = max(best, placement)
        if best == IS_WITHIN:
            break
    return best


cdef Verdict plan_judge(const FindPlan* plan, const Item* item, Output* work) noexcept nogil:
    cdef BlittableValue document = root_of(item.body, item.body_size)
    cdef Text id = Text(item.id, item.header.id_size)
    cdef bint is_hidden = item.header.flags & ITEM_ARCHIVED != 0 and not plan.takes_archived
    cdef Placement placement = IS_OUTSIDE if is_hidden else plan_place(plan, &document, id, work)
    cdef Evaluation evaluation
    cdef bint holds
    if placement == IS_OUTSIDE:
        return NO_MATCH
    if placement == MAY_BE_WITHIN and plan.is_exact:
        return UNCERTAIN_MATCH
    if not plan.is_exact:
        evaluation = Evaluation(document, id, plan.type.type == BLITTABLE_ARRAY, False, VERDICT_STEPS_MAX)
        if evaluation.has_class and not type_fits(&evaluation, plan.type, document):
            return UNCERTAIN_MATCH
        holds = condition_holds(&evaluation, plan.where)
        if evaluation.is_undecided:
            return UNCERTAIN_MATCH
        if not holds:
            return NO_MATCH
    return CERTAIN_MATCH

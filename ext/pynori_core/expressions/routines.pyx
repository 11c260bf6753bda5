"""Evaluate statements, and calls of the routines that hold them.

A *routine* is a compiled helper method. A statement is evaluated like any other node, and its value is ignored. A
jump unwinds like an error, but with `Evaluation.jump` set, until the label with that number catches it. That is also
the only way out of a loop.

Each call has its own variables, in a *frame* that later calls reuse. The result of a call with INVOKE_ONCE is
remembered for the rest of the run.
"""

from libc.string cimport memcpy, memset

from pynori_core.base cimport E_EXPRESSION, OK, arena_take


cdef int evaluate_statement(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef uint32_t place
    cdef int code = OK
    if node.operation == OP_BLOCK:
        set_missing(out)
        for place in range(node.b):
            code = evaluate(e, e.code.words[node.a + place], out)
            if code != OK:
                break
        return code
    if node.operation == OP_INVOKE:
        return evaluate_invoke(e, node, out)
    code = evaluate(e, node.a, out)
    while code == OK and node.operation == OP_REPEAT:
        code = evaluate(e, node.a, out)
    if code == OK and node.operation == OP_ASSIGN:
        e.variables[node.number] = out[0]
    elif code == OK and node.operation == OP_JUMP:
        e.jump = 1 + <uint32_t>node.number
        e.jumped = out[0]
        return E_EXPRESSION
    elif node.operation == OP_LABEL and e.jump == 1 + <uint32_t>node.number:
        e.jump = 0
        out[0] = e.jumped
        return OK
    return code


cdef int evaluate_invoke(Evaluation* e, const Node* node, FieldValue* out) noexcept nogil:
    cdef const Node* routine = &e.code.nodes[node.c]
    cdef FieldValue* outer = e.variables
    cdef FieldValue* frame
    cdef uint32_t place
    cdef int code = OK
    if node.flags & INVOKE_ONCE and recall(e, node.c, out):
        return OK
    e.work.position = node.position
    if e.call_depth + routine.flags > CALLS_DEPTH_MAX:
        return work_fail(&e.work, b"the calls of helper methods are nested too deeply")
    frame = frame_take(e)
    if frame == NULL:
        return work_no_memory(&e.work)
    memcpy(frame, outer, VARIABLES_GIVEN * sizeof(FieldValue))
    for place in range(node.b):
        code = code or evaluate(e, e.code.words[node.a + place], &frame[VARIABLES_GIVEN + place])
    e.variables = frame
    e.call_depth += routine.flags
    code = code or evaluate(e, routine.a, out)
    e.call_depth -= routine.flags
    e.variables = outer
    frame.text = <const uint8_t*>e.spare_frames
    e.spare_frames = frame
    return remember(e, node.c, out) if code == OK and node.flags & INVOKE_ONCE else code


cdef FieldValue* frame_take(Evaluation* e) noexcept nogil:
    """Take a spare frame, or allocate one. Spare frames are linked through the `text` of their first value."""
    cdef FieldValue* frame = e.spare_frames
    if frame != NULL:
        e.spare_frames = list_items(frame)
        return frame
    frame = take_values(&e.work, e.code.header.variables)
    if frame != NULL:
        memset(frame, 0, e.code.header.variables * sizeof(FieldValue))
    return frame


cdef bint recall(Evaluation* e, uint32_t routine, FieldValue* out) noexcept nogil:
    cdef const Remembered* each = e.remembered
    while each != NULL and each.routine != routine:
        each = each.next
    if each != NULL:
        out[0] = each.value
    return each != NULL


cdef int remember(Evaluation* e, uint32_t routine, const FieldValue* value) noexcept nogil:
    cdef Remembered* made = <Remembered*>arena_take(&e.work.arena, sizeof(Remembered), 8)
    if made == NULL:
        return work_no_memory(&e.work)
    made[0] = Remembered(e.remembered, routine, value[0])
    e.remembered = made
    return OK

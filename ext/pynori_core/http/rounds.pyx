"""A busy loop reads all sockets of a poll, then starts their requests, then sends the responses.

The kernel's TCP code and the interpreter do not fit into a core's caches together, so a request that runs between two
system calls finds its code and its branches forgotten. Responses that leave together also wake a client only once.

No other callback runs between a response and its sending, so nothing can overtake it on its connection.
"""

cdef enum:
    ROUND_RESPONSES_MAX = 16           # that are sent together; meanwhile their clients have work
    ROUND_DELAY_US_MAX = 300           # no further request is started while a response has waited so long


cdef int round_join(Wire wire, bytes data) except -1:
    if not wire.shared.waiting:
        wire.shared.loop.call_soon(wire.shared.run_round)
    wire.shared.waiting.append(wire)
    wire.held = data
    return 0


cdef int round_run(Shared shared) except -1:
    cdef list waiting = shared.waiting
    cdef double began_us = now_us()
    cdef Wire wire
    cdef bytes data
    shared.waiting = []
    for wire in waiting:
        if wire.held is None or wire.transport is None or wire.transport.is_closing():
            continue
        data, wire.held = wire.held, None
        try:
            if not (wire_is_idle(wire) and wire_take(wire, data, True)):
                wire.parse(data)
        except Exception as error:
            wire_fail(wire, error)
        if len(shared.responded) == ROUND_RESPONSES_MAX or now_us() - began_us > ROUND_DELAY_US_MAX:
            round_send(shared)
            began_us = now_us()
    round_send(shared)
    shared.left_us = now_us()
    shared.saturated_until_us = max(shared.saturated_until_us, shared.left_us + SATURATED_US)
    return 0


cdef int round_send(Shared shared) except -1:
    cdef Wire wire
    cdef bytes message
    if shared.compressors is not None:
        pool_wake(&shared.compressors.pool)
    for wire in shared.responded:
        message, wire.unsent = wire.unsent, None
        try:
            if wire.transport is not None and not wire.closing:
                wire.transport.write(message)
        except Exception as error:
            wire_fail(wire, error)
    del shared.responded[:]
    return 0

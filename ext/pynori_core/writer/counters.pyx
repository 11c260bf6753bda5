"""Counters in the writer: runs operations, merges what other instances send, and lists names.

A counter's value is the sum of its *shares*, one for each instance, and an instance changes only its own. Of two
concurrent versions, each share is taken from the one that has seen more of its instance. So increments add up, and a
deletion removes the shares that it has seen.

The *owner* is the counter's document. Setting `owner.relist` has the names in its metadata listed again.
"""

from libc.stddef cimport size_t
from libc.stdint cimport INT64_MAX, INT64_MIN, int64_t, uint8_t, uint16_t, uint32_t
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport (
    E_CONCURRENCY, E_INVALID, E_NOT_FOUND, OK, Output, output_append, output_byte, output_clear,
)
from pynori_core.documents cimport (
    DATABASE_ID_SIZE, ITEM_COUNTER, VECTOR_ENTRIES_MAX, CommandFailure, CounterHeader, CounterRow, CounterShare,
    ExtensionWalk, Item, VectorEntry, counter_decode, extension_next, item_vector, key_order, vector_etag,
)
from pynori_core.encoding cimport Builder, builder_integer, builder_name, builder_string

cdef extern from *:
    ctypedef long long Int128 "__int128"

cdef extern from "pynori_counters.h":
    enum:
        COUNTER_INCREMENT "PYN_COUNTER_INCREMENT"
        COUNTER_PUT "PYN_COUNTER_PUT"
        COUNTER_DELETE "PYN_COUNTER_DELETE"
        COUNTER_GET "PYN_COUNTER_GET"
        COUNTER_GET_ALL "PYN_COUNTER_GET_ALL"
        COUNTER_EXPECT "PYN_COUNTER_EXPECT"
        COUNTER_EXPECT_NONE "PYN_COUNTER_EXPECT_NONE"
    ctypedef struct CounterOperation "pyn_counter_operation":
        uint8_t action
        uint16_t name_size
        int64_t number


cdef Int128 counter_sum(const CounterRow* row) noexcept nogil:
    cdef Int128 total = 0
    cdef size_t index
    for index in range(row.count):
        total += row.shares[index].value
    return total


cdef inline int64_t within_64_bits(Int128 number) noexcept nogil:
    return INT64_MAX if number > INT64_MAX else INT64_MIN if number < INT64_MIN else <int64_t>number


cdef void counter_begin(Output* body, const uint8_t* name, size_t name_size, bint is_new) noexcept nogil:
    cdef CounterHeader header = CounterHeader(<uint16_t>name_size, is_new)
    output_clear(body)
    output_append(body, &header, sizeof(CounterHeader))
    output_append(body, name, name_size)


cdef void counter_answer(Writer* writer, const uint8_t* body, uint32_t size) noexcept nogil:
    """Append a counter's body, after its size, to the result of the command."""
    output_append(&writer.answer, &size, sizeof(uint32_t))
    output_append(&writer.answer, body, size)


# ---- operations

cdef int counters_execute(Writer* writer, Owner* owner, const uint8_t* payload, size_t size,
                          CommandFailure* failure) noexcept nogil:
    """Run the operations of one command.

    The result is a byte that says whether a counter was created or deleted, and then the size and the body of each
    counter that an operation returns.
    """
    cdef const CounterOperation* operation
    cdef Spelt name
    cdef int code = OK
    output_byte(&writer.answer, 0)
    while code == OK and size:
        operation = <const CounterOperation*>payload
        if size < sizeof(CounterOperation) or size - sizeof(CounterOperation) < operation.name_size:
            return refuse_payload(failure)
        if operation.action == COUNTER_GET_ALL:
            code = counters_each(writer, owner, NULL, False)
            counter_answer(writer, NULL, 0)
        elif spelt_set(&name, payload + sizeof(CounterOperation), operation.name_size):
            code = counter_execute(writer, owner, operation, &name, failure)
        else:
            return refuse_payload(failure)
        payload += sizeof(CounterOperation) + operation.name_size
        size -= sizeof(CounterOperation) + operation.name_size
    if writer.answer.size:
        writer.answer.data[0] = owner.relist
    return code if code != OK else writer.answer.failure


cdef int counter_execute(Writer* writer, Owner* owner, const CounterOperation* operation, const Spelt* name,
                         CommandFailure* failure) noexcept nogil:
    cdef Item item
    cdef CounterRow row
    cdef uint8_t action = operation.action
    cdef int code = row_find(writer, ITEM_COUNTER, owner.key, owner.key_size, name.key, name.key_size, &item)
    if code != OK:
        return code
    counter_decode(item.body, item.body_size, &row)
    if action == COUNTER_GET:
        counter_answer(writer, item.body, <uint32_t>item.body_size)
        return OK
    if action == COUNTER_EXPECT or action == COUNTER_EXPECT_NONE:
        if (row.count > 0) == (action == COUNTER_EXPECT) and within_64_bits(counter_sum(&row)) == operation.number:
            return OK
        refuse_named(failure, E_CONCURRENCY, "Counter '%.*s' of document '%.*s' has changed since it was read", name,
                     owner.id, owner.id_size)
        failure.detail.offset = REFUSAL_COUNTER_MOVED
        return E_CONCURRENCY
    if not COUNTER_INCREMENT <= action <= COUNTER_DELETE:
        return refuse_payload(failure)
    # Counters never conflict, so they keep working while their document is in conflict.
    code = OK if owner.conflicted else document_require(writer, owner, "counters", name, failure)
    if code != OK or (action == COUNTER_DELETE and row.count == 0):
        return code
    output_clear(&writer.scratch)
    if action != COUNTER_DELETE and not counter_incremented(
            writer, &row, name, operation.number - (counter_sum(&row) if action == COUNTER_PUT else 0)):
        refuse_named(failure, E_INVALID, "Could not increment counter '%.*s' from document '%.*s': its value would "
                     "not fit 64 bits", name, owner.id, owner.id_size)
        failure.detail.offset = REFUSAL_COUNTER_OVERFLOW
        return E_INVALID
    if writer.scratch.failure != OK:
        return writer.scratch.failure
    if action == COUNTER_INCREMENT:
        counter_answer(writer, writer.scratch.data, <uint32_t>writer.scratch.size)
    if row.count == 0 or action == COUNTER_DELETE:
        return counter_come_or_go(writer, owner, name.key, name.key_size, writer.scratch.data, writer.scratch.size)
    return extension_put(writer, owner, ITEM_COUNTER, name.key, name.key_size, writer.scratch.data, writer.scratch.size)


cdef bint counter_incremented(Writer* writer, const CounterRow* row, const Spelt* name, Int128 delta) noexcept nogil:
    """Build the counter's new body in `writer.scratch`. Return False if its value or this share would overflow."""
    cdef Output* body = &writer.scratch
    cdef CounterShare own
    cdef Int128 total = counter_sum(row) + delta
    cdef Int128 share = delta
    cdef size_t before = 0
    cdef size_t behind
    own.made.etag = writer.state.last_etag + 1
    own.made.tag = writer.tables.tag
    memcpy(own.made.id, writer.author_id, DATABASE_ID_SIZE)
    while before < row.count and memcmp(row.shares[before].made.id, own.made.id, DATABASE_ID_SIZE) < 0:
        before += 1
    behind = before
    if before < row.count and memcmp(row.shares[before].made.id, own.made.id, DATABASE_ID_SIZE) == 0:
        share += row.shares[before].value
        behind += 1
    own.value = within_64_bits(share)
    if own.value != share or (total > INT64_MAX and delta > 0) or (total < INT64_MIN and delta < 0):
        return False
    counter_begin(body, row.name if row.count else name.text, row.name_size if row.count else name.size, not row.count)
    output_append(body, row.shares, before * sizeof(CounterShare))
    output_append(body, &own, sizeof(CounterShare))
    if behind < row.count:
        output_append(body, row.shares + behind, (row.count - behind) * sizeof(CounterShare))
    return True


# ---- the number of documents with counters

cdef int counters_any(Writer* writer, Owner* owner, bint* found) noexcept nogil:
    """Find out whether a document has a counter. It searches backwards, since deletions pile up at the beginning."""
    cdef ExtensionWalk walk
    cdef int code
    owner_walk(writer, owner, ITEM_COUNTER, &walk)
    walk.backwards = walk.keys_only = True
    code = extension_next(&walk)
    found[0] = code == OK
    return OK if code == E_NOT_FOUND else code


cdef int counters_recount(Writer* writer, Owner* owner, bint had_any) noexcept nogil:
    """Update the number of documents with counters, if this one has got its first or lost its last."""
    cdef bint has_any
    cdef int code = counters_any(writer, owner, &has_any)
    return code if code != OK or has_any == had_any else total_add(writer, "counters/documents", 1 if has_any else -1)


cdef int counter_come_or_go(Writer* writer, Owner* owner, const uint8_t* name, size_t name_size, const uint8_t* body,
                            size_t size) noexcept nogil:
    """Write a counter that is created, or with an empty body deleted, and update the count of documents."""
    cdef bint had_any
    owner.relist = True
    return counters_any(writer, owner, &had_any) \
        or extension_put(writer, owner, ITEM_COUNTER, name, name_size, body, size) \
        or counters_recount(writer, owner, had_any)


cdef int counters_drop(Writer* writer, Owner* owner, const Item* item) noexcept nogil:
    return counter_come_or_go(writer, owner, item.name, item.name_size, NULL, 0)


# ---- other instances

cdef int counters_receive(Writer* writer, Owner* owner, const Arrival* arrival) noexcept nogil:
    """Merge a counter from another instance.

    The document's names are listed again only if this name may have changed, so that an increment does not cost as much
    as all the document's counters.
    """
    cdef Item here
    cdef CounterRow ours, theirs
    cdef bint had_any, same_name
    cdef int code = counters_any(writer, owner, &had_any) \
        or row_find(writer, ITEM_COUNTER, owner.key, owner.key_size, arrival.name, arrival.name_size, &here)
    if code != OK:
        return code
    same_name = counter_decode(here.body, here.body_size, &ours) \
        and counter_decode(arrival.body, arrival.body_size, &theirs) \
        and key_order(ours.name, ours.name_size, theirs.name, theirs.name_size) == 0
    code = extension_accept(writer, owner, arrival, counters_merge) \
        or row_find(writer, ITEM_COUNTER, owner.key, owner.key_size, arrival.name, arrival.name_size, &here)
    owner.relist = code == OK and not (same_name and here.body_size)
    return counters_recount(writer, owner, had_any) if owner.relist else code


cdef int counters_merge(Writer* writer, const Item* here, const Arrival* arrival, Output* body) noexcept nogil:
    """Merge two concurrent versions of a counter into `body`, which is left empty if no share remains.

    A share that only one side has stays, unless the other side's change vector covers it: then it was deleted there.
    """
    cdef CounterRow ours, theirs
    cdef const CounterRow* spelling
    cdef const CounterShare* share
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef int vector_count = item_vector(&writer.tables, here, vector)
    cdef size_t left = 0
    cdef size_t right = 0
    cdef size_t kept = 0
    cdef int order
    cdef bint stays
    counter_decode(here.body, here.body_size, &ours)
    counter_decode(arrival.body, arrival.body_size, &theirs)
    # Choose between two spellings of the name by a rule that gives the same result on every instance.
    spelling = &ours if ours.name_size > theirs.name_size or (
        ours.count and ours.name_size == theirs.name_size and memcmp(ours.name, theirs.name, ours.name_size) < 0
    ) else &theirs
    counter_begin(body, spelling.name, spelling.name_size, False)
    while left < ours.count or right < theirs.count:
        order = 1 if left == ours.count else -1 if right == theirs.count \
            else memcmp(ours.shares[left].made.id, theirs.shares[right].made.id, DATABASE_ID_SIZE)
        if order < 0 or (order == 0 and ours.shares[left].made.etag > theirs.shares[right].made.etag):
            share = &ours.shares[left]
            stays = order == 0 or share.made.etag > vector_etag(arrival.vector, arrival.vector_count, share.made.id)
        else:
            share = &theirs.shares[right]
            stays = order == 0 or share.made.etag > vector_etag(vector, vector_count, share.made.id)
        if stays:
            output_append(body, share, sizeof(CounterShare))
            kept += 1
        left += order <= 0
        right += order >= 0
    if kept == 0:
        output_clear(body)
    return body.failure


# ---- lists

cdef int counters_each(Writer* writer, Owner* owner, Builder* builder, bint with_values) noexcept nogil:
    """Add each counter of a document to a builder, or to the command's result if `builder` is NULL."""
    cdef ExtensionWalk walk
    cdef CounterRow row
    cdef int code
    owner_walk(writer, owner, ITEM_COUNTER, &walk)
    while True:
        code = extension_next(&walk)
        if code != OK:
            return OK if code == E_NOT_FOUND else code
        if not counter_decode(walk.item.body, walk.item.body_size, &row):
            continue
        if builder == NULL:
            counter_answer(writer, walk.item.body, <uint32_t>walk.item.body_size)
        elif with_values:
            builder_name(builder, <const char*>row.name, row.name_size)
            builder_integer(builder, within_64_bits(counter_sum(&row)))
        else:
            builder_string(builder, <const char*>row.name, row.name_size)


cdef int counters_names(Writer* writer, Owner* owner, Builder* builder) noexcept nogil:
    return counters_each(writer, owner, builder, False)


cdef int counters_snapshot(Writer* writer, Owner* owner, Builder* builder) noexcept nogil:
    return counters_each(writer, owner, builder, True)


HOOKS[<int>ITEM_COUNTER].execute = counters_execute
HOOKS[<int>ITEM_COUNTER].receive = counters_receive
HOOKS[<int>ITEM_COUNTER].drop = counters_drop
HOOKS[<int>ITEM_COUNTER].names = counters_names
HOOKS[<int>ITEM_COUNTER].snapshot = counters_snapshot

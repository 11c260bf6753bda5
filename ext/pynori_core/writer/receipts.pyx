"""Stores *receipts*, which keep a transaction's results under its request id so that a retry is not applied twice.

Receipts are keys in the tree `database`, not rows. So they take no etag, and readers of the item stream never see
them. Each has one key for lookup by request id, and one that orders it by age. pynori/documents/TABLES.md has the
format.

Receipts are dropped oldest first, when they expire or take too much space. The *horizon* is the etag at which the
last dropped receipt of this instance was stored. A request id contains the etag at which it was made. If that is
below the horizon, the request is refused, because its receipt may already have been dropped.

Any member of a strong database may get a request. Its id is *shared*: in place of an etag, it has a rising number with
the top bit set. Those have a horizon of their own, which counts the receipts of all members.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_INVALID, E_NOT_FOUND, OK, Output, error_set, load64_be, max64, min64, output_append, store64_be,
)
from pynori_core.documents cimport (
    COMMAND_RECEIPT, Batch, Command, CommandFailure, CommandHeader, ResultHeader, command_decode,
)
from pynori_core.trees cimport (
    PUT_INSERT, PUT_UPSERT, Cursor, Tree, Value, cursor_init, cursor_seek, cursor_value, tree_delete, tree_get,
    tree_put, tree_reserve,
)

cdef enum:
    RECEIPT_NAME_SIZE = 24             # the etag at which the request id was made (big endian), and 16 random bytes
    RECEIPT_KEY_SIZE = 32              # "receipt/" and the name
    RECEIPT_ORDER_KEY_SIZE = 41        # "receipts/", the last etag when it was stored (big endian), and the name
    RECEIPT_BYTES_MAX = 8388608        # of one receipt; a larger one is kept without the results
    RECEIPTS_BYTES_MAX = 33554432      # of all receipts
    RECEIPT_KEPT_SECONDS = 600
    RECEIPTS_PER_PURGE = 32768         # other writes wait for them, some ten milliseconds
    RECEIPTS_ARRIVED = 0x7FFFFFFF      # in the place of a count of results: receipts of another instance follow

cdef packed struct ReceiptEntry:       # in a command, after a uint32_t that counts the results to keep; then its body
    uint8_t name[24]
    uint32_t size

cdef packed struct ReceiptOrder:       # part of the format
    uint64_t ticks
    uint32_t size                      # what it counts for in ReceiptTotals
    uint8_t is_own

cdef packed struct ReceiptTotals:      # part of the format
    uint64_t horizon                   # the last etag under which a dropped receipt of this instance was stored
    uint64_t size


def add_receipts(Batch batch not None, bytes order not None):
    """Add the command that pynori/documents/receipts.py has packed. A full batch and a full disk still take it."""
    cdef CommandHeader header
    memset(&header, 0, sizeof(CommandHeader))
    header.kind = COMMAND_RECEIPT
    batch.check_handed_over()
    batch.add_plain(&header, NULL, <const uint8_t*>order, <size_t>len(order))


def list_receipts(Batch batch not None) -> list:
    """Return the position and the name of each receipt in a batch."""
    cdef size_t offset = 0
    cdef size_t name_end = sizeof(uint32_t) + RECEIPT_NAME_SIZE
    cdef Py_ssize_t position = 0
    cdef Command command
    cdef list listed = []
    while offset < batch.records.size:
        command_decode(batch.records.data + offset, &command)
        if command.header.kind == COMMAND_RECEIPT and command.header.body_size >= name_end:
            listed.append((position, command.body[sizeof(uint32_t):name_end]))
        offset += command.header.size
        position += 1
    return listed


cdef int receipts_execute(Writer* writer, const Command* command, Output* results,
                          CommandFailure* failure) noexcept nogil:
    cdef const uint8_t* here = command.body + sizeof(uint32_t)
    cdef const uint8_t* end = command.body + command.header.body_size
    cdef const ReceiptEntry* entry
    cdef ReceiptTotals totals
    cdef uint32_t count
    cdef int code = receipts_totals(writer, &totals)
    if here > end:
        return refuse_payload(failure)
    memcpy(&count, command.body, sizeof(uint32_t))
    while code == OK and here < end:
        entry = <const ReceiptEntry*>here
        if <size_t>(end - here) < sizeof(ReceiptEntry) or <size_t>(end - here) - sizeof(ReceiptEntry) < entry.size:
            return refuse_payload(failure)
        if count != RECEIPTS_ARRIVED:
            code = receipt_own(writer, entry, results, count, &totals, failure)
        else:
            code = receipt_put(writer, entry, NULL, 0, False, &totals)
            code = OK if code == E_INVALID else code
        here += sizeof(ReceiptEntry) + entry.size
    while code == OK and totals.size > RECEIPTS_BYTES_MAX:
        code = receipt_drop(writer, <uint64_t>-1, &totals)
    if code == OK or code == E_NOT_FOUND:
        code = tree_put(&writer.tables.database, b"receipts", 8, &totals, sizeof(ReceiptTotals), PUT_UPSERT)
    return code if code != OK else result_nothing(command, results)


cdef int receipts_purge(Writer* writer) noexcept nogil:
    """Drop receipts whose time is over."""
    cdef ReceiptTotals totals
    cdef int gone = 0
    cdef int code = receipts_totals(writer, &totals)
    while code == OK and gone < RECEIPTS_PER_PURGE:
        code = receipt_drop(writer, writer.now - <uint64_t>RECEIPT_KEPT_SECONDS * 10000000, &totals)
        gone += code == OK
    if code != OK and code != E_NOT_FOUND:
        return code
    return tree_put(&writer.tables.database, b"receipts", 8, &totals, sizeof(ReceiptTotals), PUT_UPSERT) if gone else OK


cdef int receipts_totals(Writer* writer, ReceiptTotals* totals) noexcept nogil:
    cdef Value value
    cdef int code = tree_get(&writer.tables.database, b"receipts", 8, &value)
    memset(totals, 0, sizeof(ReceiptTotals))
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    if value.size != sizeof(ReceiptTotals):
        return broken(writer, b"the totals of receipts")
    memcpy(totals, value.data, sizeof(ReceiptTotals))
    return OK


cdef inline bint is_shared_name(const uint8_t* name) noexcept nogil:
    return name[0] & 0x80 and load64_be(name) != <uint64_t>-1


cdef int shared_horizon_read(Writer* writer, uint64_t* horizon) noexcept nogil:
    cdef Value value
    cdef int code = tree_get(&writer.tables.database, b"receipt horizon", 15, &value)
    horizon[0] = 0
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    if value.size != sizeof(uint64_t):
        return broken(writer, b"the horizon of shared receipts")
    memcpy(horizon, value.data, sizeof(uint64_t))
    return OK


cdef int shared_horizon_pass(Writer* writer, const uint8_t* name) noexcept nogil:
    """Move the horizon of shared ids beyond a receipt that is being dropped, if its id is one of them."""
    cdef uint64_t horizon = 0
    if not is_shared_name(name):
        return OK
    cdef int code = shared_horizon_read(writer, &horizon)
    horizon = max64(horizon, load64_be(name) + 1)
    return code or tree_put(&writer.tables.database, b"receipt horizon", 15, &horizon, sizeof(uint64_t), PUT_UPSERT)


cdef int receipt_own(Writer* writer, const ReceiptEntry* entry, const Output* results, uint32_t count,
                     ReceiptTotals* totals, CommandFailure* failure) noexcept nogil:
    """Store a receipt with the last `count` results only, because a batch may hold several requests."""
    cdef size_t offset = 0
    cdef size_t total = 0
    cdef uint64_t horizon = totals.horizon
    cdef int code = E_INVALID
    while offset < results.size:
        offset += (<const ResultHeader*>(results.data + offset)).size
        total += 1
    offset = 0
    while total > count:
        offset += (<const ResultHeader*>(results.data + offset)).size
        total -= 1
    if entry.size + results.size - offset > RECEIPT_BYTES_MAX:
        offset = results.size
    if is_shared_name(entry.name):
        code = shared_horizon_read(writer, &horizon) or E_INVALID
    if code == E_INVALID and load64_be(entry.name) >= horizon:
        code = receipt_put(writer, entry, results.data + offset, results.size - offset, True, totals)
    if code == E_INVALID:
        error_set(&failure.detail, code, b"the request id is used or has expired")
    return code


cdef void receipt_collect(Output* receipts, ReceiptEntry entry, const uint8_t* body, size_t size) noexcept nogil:
    """Append a receipt in the form in which it arrives at another instance."""
    entry.size = <uint32_t>size
    output_append(receipts, &entry, sizeof(ReceiptEntry))
    output_append(receipts, body, size)


cdef int receipt_put(Writer* writer, const ReceiptEntry* entry, const uint8_t* results, size_t results_size,
                     bint is_own, ReceiptTotals* totals) noexcept nogil:
    """E_INVALID: there is one of this name, and nothing was changed."""
    cdef Tree* tree = &writer.tables.database
    cdef size_t size = entry.size + results_size
    cdef uint8_t key[RECEIPT_ORDER_KEY_SIZE]
    cdef ReceiptOrder order
    memcpy(key, b"receipt/", 8)
    memcpy(key + 8, entry.name, RECEIPT_NAME_SIZE)
    cdef uint8_t* body = tree_reserve(tree, key, RECEIPT_KEY_SIZE, size, PUT_INSERT)
    if body == NULL:
        return tree.txn.error.code if tree.txn.error.code != OK else E_INVALID
    memcpy(body, <const uint8_t*>entry + sizeof(ReceiptEntry), entry.size)
    if results_size:
        memcpy(body + entry.size, results, results_size)
    if is_own and writer.is_strong:
        receipt_collect(writer.new_receipts, entry[0], body, size)
    order.ticks = writer.now
    order.size = <uint32_t>(RECEIPT_KEY_SIZE + size + RECEIPT_ORDER_KEY_SIZE + sizeof(ReceiptOrder))
    order.is_own = is_own
    totals.size += order.size
    memcpy(key, b"receipts/", 9)
    store64_be(key + 9, writer.state.last_etag)
    memcpy(key + 17, entry.name, RECEIPT_NAME_SIZE)
    return tree_put(tree, key, RECEIPT_ORDER_KEY_SIZE, &order, sizeof(ReceiptOrder), PUT_UPSERT)


cdef int receipt_drop(Writer* writer, uint64_t ticks_max, ReceiptTotals* totals) noexcept nogil:
    """Drop the oldest receipt, or return E_NOT_FOUND if none is old enough. A date far ahead counts as old."""
    cdef Tree* tree = &writer.tables.database
    cdef uint8_t key[RECEIPT_ORDER_KEY_SIZE]
    cdef ReceiptOrder order
    cdef Cursor cursor
    cdef Value value
    cursor_init(&cursor, tree)
    cdef int code = cursor_seek(&cursor, b"receipts/", 9)
    if code == OK and (cursor.key_size != RECEIPT_ORDER_KEY_SIZE or memcmp(cursor.key, b"receipts/", 9)):
        return E_NOT_FOUND
    if code == OK:
        code = cursor_value(&cursor, &value)
    if code != OK:
        return code
    if value.size != sizeof(ReceiptOrder):
        return broken(writer, b"the order of receipts")
    memcpy(&order, value.data, sizeof(ReceiptOrder))
    if ticks_max < order.ticks < writer.now + <uint64_t>RECEIPT_KEPT_SECONDS * 10000000:
        return E_NOT_FOUND
    memcpy(key, cursor.key, RECEIPT_ORDER_KEY_SIZE)
    totals.size -= min64(order.size, totals.size)
    if order.is_own:
        totals.horizon = max64(totals.horizon, load64_be(key + 9))
    code = shared_horizon_pass(writer, key + 17) or tree_delete(tree, key, RECEIPT_ORDER_KEY_SIZE)
    memcpy(key + 9, b"receipt/", 8)
    if code == OK:
        code = tree_delete(tree, key + 9, RECEIPT_KEY_SIZE)
    return OK if code == E_NOT_FOUND else code

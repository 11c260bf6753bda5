"""Keeps and reads the *schedule*, a tree that lists the documents with `@expires` in the order of those times.

**Invariant:** each entry belongs to a document, and has its present time. Each document with `@ttl` has an entry. So
does each other one with `@expires` up to the schedule's *position*, which a *fill* advances through older documents.
`pynori/documents/EXPIRY.md` describes the stored bytes.
"""

cimport cython
from libc.stdint cimport UINT64_MAX, int64_t, uint8_t, uint64_t
from libc.string cimport memcpy

from pynori_core.base cimport E_NOT_FOUND, OK, atomic_load64, likely, load64_be, store64_be
from pynori_core.conditions cimport iso_ticks, member_of, root_of
from pynori_core.documents cimport (
    FORM_NONE, ID_KEY_SIZE_MAX, ITEM_DOCUMENT, DocumentSnapshot, DocumentStore, DocumentTables, Item, Snapshot, Text,
    identifier_key, item_decode, item_decode_head, snapshot_begin, snapshot_end, snapshot_exception, snapshot_find,
    snapshot_view, store_enter_or_raise, store_leave, stored_document,
)
from pynori_core.encoding cimport BLITTABLE_TRUE, BlittableValue
from pynori_core.storage cimport Txn
from pynori_core.trees cimport (
    PUT_UPSERT, SET_ALL, Cursor, RowScan, Value, cursor_init, cursor_next, cursor_seek, scan_next, scan_start,
    tree_create, tree_delete, tree_get, tree_open, tree_put,
)

cdef enum ScheduleSection:             # the first byte of a key; part of the format
    DUE_BY_TTL = 0
    DUE_BY_CONFIGURATION = 1           # These documents expire only while the database has expiration enabled.
    DUE_OF_DOCUMENT = 2
    DUE_POSITION = 3

cdef enum:
    SCHEDULE_NAME_SIZE = 10
    SCHEDULE_FILL_ROWS = 16384         # of one step, which takes the writer a few milliseconds

cdef packed struct DueTime:
    uint8_t section                    # DUE_BY_TTL or DUE_BY_CONFIGURATION
    uint8_t ticks[8]                   # big endian

cdef packed struct DueKey:
    DueTime time
    uint8_t id_key[ID_KEY_SIZE_MAX]

cdef packed struct DocumentKey:        # whose value is a DueTime
    uint8_t section
    uint8_t id_key[ID_KEY_SIZE_MAX]

cdef const char* SCHEDULE_NAME = b"expiries.1"
NEVER_DUE = UINT64_MAX


cdef void schedule_begin(Schedule* schedule, Txn* txn) noexcept nogil:
    schedule.txn = txn
    schedule.is_sought = False
    schedule.is_open = False


cdef int schedule_open(Schedule* schedule) noexcept nogil:
    """Return E_NOT_FOUND if the database has no schedule."""
    cdef int code
    if not schedule.is_sought:
        code = tree_open(schedule.txn, SCHEDULE_NAME, SCHEDULE_NAME_SIZE, &schedule.tree)
        if code != OK and code != E_NOT_FOUND:
            return code
        schedule.is_sought = True
        schedule.is_open = code == OK
    return OK if schedule.is_open else E_NOT_FOUND


cdef int schedule_create(Schedule* schedule) noexcept nogil:
    cdef int code = schedule_open(schedule)
    if code == E_NOT_FOUND:
        code = tree_create(schedule.txn, SCHEDULE_NAME, SCHEDULE_NAME_SIZE, 0, &schedule.tree)
        schedule.is_open = code == OK
    return code


cdef bint due_time_read(Text body, DueTime* time) noexcept nogil:
    """Return False if a document never expires."""
    cdef BlittableValue document = root_of(body.data, body.size)
    cdef BlittableValue metadata = member_of(&document, b"@metadata")
    cdef BlittableValue expires = member_of(&metadata, b"@expires")
    cdef bint has_zone
    cdef int64_t ticks = -1 if likely(expires.type == 0) else iso_ticks(&expires, &has_zone)
    if ticks == -1:                    # Other negative ones are times that their zones put before the year 1.
        return False
    time.section = DUE_BY_TTL if member_of(&metadata, b"@ttl").type == BLITTABLE_TRUE else DUE_BY_CONFIGURATION
    store64_be(time.ticks, <uint64_t>max(ticks, 0))
    return True


cdef int schedule_follow(Schedule* schedule, Text id_key, Text body) noexcept nogil:
    cdef DocumentKey document
    cdef DueKey due
    cdef DueTime time
    cdef Value stored
    cdef bint expires = body.size != 0 and due_time_read(body, &time)
    cdef int code = schedule_create(schedule) if expires else schedule_open(schedule)
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    document.section = DUE_OF_DOCUMENT
    memcpy(document.id_key, id_key.data, id_key.size)
    memcpy(due.id_key, id_key.data, id_key.size)
    code = tree_get(&schedule.tree, &document, 1 + id_key.size, &stored)
    if code == OK and stored.size == sizeof(DueTime):
        memcpy(&due.time, stored.data, sizeof(DueTime))
        code = tree_delete(&schedule.tree, &due, sizeof(DueTime) + id_key.size)
        if code == OK and not expires:
            code = tree_delete(&schedule.tree, &document, 1 + id_key.size)
    if code != OK and code != E_NOT_FOUND:
        return code
    if not expires:
        return OK
    due.time = time
    return (tree_put(&schedule.tree, &due, sizeof(DueTime) + id_key.size, &time, 0, PUT_UPSERT)
            or tree_put(&schedule.tree, &document, 1 + id_key.size, &time, sizeof(DueTime), PUT_UPSERT))


cdef int schedule_follow_item(Schedule* schedule, const Item* item) noexcept nogil:
    cdef uint8_t id_key[ID_KEY_SIZE_MAX]
    cdef size_t size = identifier_key(item.id, item.header.id_size, id_key)
    cdef size_t body_size = item.body_size if item.header.kind == ITEM_DOCUMENT else 0
    return schedule_follow(schedule, Text(&id_key[0], size), Text(item.body, body_size))


cdef int schedule_position_read(Schedule* schedule, uint64_t* position) noexcept nogil:
    cdef uint8_t key = DUE_POSITION
    cdef Value stored
    cdef int code = schedule_open(schedule) or tree_get(&schedule.tree, &key, 1, &stored)
    position[0] = load64_be(stored.data) if code == OK and stored.size == sizeof(uint64_t) else 0
    return OK if code == E_NOT_FOUND else code


cdef int schedule_position_write(Schedule* schedule, uint64_t position) noexcept nogil:
    cdef uint8_t key = DUE_POSITION
    cdef uint8_t value[8]
    store64_be(value, position)
    return schedule_create(schedule) or tree_put(&schedule.tree, &key, 1, value, sizeof(value), PUT_UPSERT)


cdef int schedule_fill(Schedule* schedule, DocumentTables* tables) noexcept nogil:
    cdef uint64_t position
    cdef RowScan scan
    cdef Item item
    cdef int code = schedule_position_read(schedule, &position)
    if code != OK or position == UINT64_MAX:
        return code
    code = scan_start(&scan, &tables.items, SET_ALL, position + 1, False)
    for _ in range(SCHEDULE_FILL_ROWS):
        code = code or scan_next(&scan) or item_decode_head(schedule.txn, scan.row_id, &scan.row, &item)
        if code == OK and item.header.kind == ITEM_DOCUMENT:
            code = item_decode(schedule.txn, scan.row_id, &scan.row, &item) or schedule_follow_item(schedule, &item)
        if code != OK:
            break
        position = scan.row_id
    if code != OK and code != E_NOT_FOUND:
        return code
    return schedule_position_write(schedule, position if code == OK else UINT64_MAX)


def schedule_fill_batch():
    """Return the batch that makes one step of the fill. It takes no etag, and reaches no other instance."""
    return batch_of(IndexOrder(ACTION_FILL_SCHEDULE, 0, 0, 0, 0), b"@all_docs", b"")


cdef int due_seek(Schedule* schedule, Cursor* cursor, Text start) noexcept nogil:
    """Go to the first entry from `start` on. Return E_NOT_FOUND if the section of `start` has none."""
    cdef int code = schedule_open(schedule)
    if code != OK:
        return code
    cursor_init(cursor, &schedule.tree)
    return stay_within(cursor_seek(cursor, start.data, start.size), cursor, start.data, 1)


cdef int first_ticks_read(Schedule* schedule, uint8_t section, uint64_t* ticks) noexcept nogil:
    cdef Cursor cursor
    cdef int code = due_seek(schedule, &cursor, Text(&section, 1))
    ticks[0] = load64_be(cursor.key + 1) if code == OK else UINT64_MAX
    return OK if code == E_NOT_FOUND else code


def due_documents(DocumentSnapshot snapshot not None, bint by_ttl, bytes after not None, uint64_t until_ticks,
                  Py_ssize_t count_max):
    """Return (place, head) of the documents that expire first. `after` is such a place, or b"" for the start."""
    cdef bytes start = after + b"\0" if after else bytes([DUE_BY_TTL if by_ttl else DUE_BY_CONFIGURATION])
    cdef const uint8_t* start_data = start
    cdef list documents = []
    cdef Schedule schedule
    cdef Snapshot view
    cdef Cursor cursor
    cdef Item item
    cdef int code
    snapshot.enter()
    try:
        snapshot_view(&snapshot.snapshot, &view)
        schedule_begin(&schedule, &view.txn)
        code = due_seek(&schedule, &cursor, Text(start_data, len(start)))
        while code == OK and len(documents) < count_max and load64_be(cursor.key + 1) <= until_ticks:
            code = snapshot_find(&view, cursor.key + sizeof(DueTime), cursor.key_size - sizeof(DueTime), &item)
            if code == OK:
                head = stored_document(snapshot.store, &view, &item, FORM_NONE)
                documents.append((cursor.key[:cursor.key_size], head))
            if code == OK or code == E_NOT_FOUND:
                code = stay_within(cursor_next(&cursor), &cursor, start_data, 1)
        if code != OK and code != E_NOT_FOUND:
            raise snapshot_exception(&view, code)
    finally:
        snapshot.leave()
    return documents


@cython.final
cdef class ScheduleReader:
    """Reads the schedule of a store as of its latest commit. It keeps the GIL, so any thread may call it."""

    cdef DocumentStore store
    cdef uint64_t txn_id               # of the commit that the next fields describe
    cdef uint64_t ttl_ticks
    cdef uint64_t configured_ticks
    cdef bint is_filled

    def __cinit__(self, DocumentStore store not None):
        self.store = store
        self.txn_id = UINT64_MAX

    def first_ticks(self, bint is_configured):
        """Return when the first document expires, or NEVER_DUE. It is 0 if that needs a fill.

        `is_configured` means that the database has expiration enabled.
        """
        self.refresh()
        if not is_configured:
            return NEVER_DUE if self.ttl_ticks == UINT64_MAX else self.ttl_ticks
        return min(self.ttl_ticks, self.configured_ticks) if self.is_filled else 0

    def needs_fill(self):
        self.refresh()
        return not self.is_filled

    cdef int refresh(self) except -1:
        store_enter_or_raise(self.store)
        try:
            return 0 if atomic_load64(&self.store.env.published_txn) == self.txn_id else self.read_latest()
        finally:
            store_leave(self.store)

    cdef int read_latest(self) except -1:
        cdef uint64_t ttl_ticks, configured_ticks, position
        cdef Schedule schedule
        cdef Snapshot snapshot
        cdef int code = snapshot_begin(self.store, &snapshot)
        try:
            schedule_begin(&schedule, &snapshot.txn)
            code = (code or first_ticks_read(&schedule, DUE_BY_TTL, &ttl_ticks)
                    or first_ticks_read(&schedule, DUE_BY_CONFIGURATION, &configured_ticks)
                    or schedule_position_read(&schedule, &position))
            if code != OK:
                raise snapshot_exception(&snapshot, code)
            self.ttl_ticks = ttl_ticks
            self.configured_ticks = configured_ticks
            self.is_filled = position == UINT64_MAX
            self.txn_id = snapshot.txn.id
        finally:
            snapshot_end(&snapshot)
        return 0

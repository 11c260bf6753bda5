"""Builds an index beside writes, and makes the writer's other commands for indexes (`writer/value_commands.pyx`).

From the commit that defines an index, the writer gives each written document its entries. A *run* has those of older
documents. It is read from a snapshot and sorted without the writer, and is then added in short batches, which touch few
pages. The writer leaves out the entries of rows that have been replaced meanwhile.
"""

cimport cython
from libc.stdint cimport uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memset

from pynori_core.base cimport E_NOT_FOUND, OK, Output, output_append, output_init, output_release
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, ITEM_DOCUMENT, Batch, CommandHeader, DocumentSnapshot, DocumentTables, Item, Snapshot, Text,
    collection_find, identifier_key, item_decode, snapshot_exception, snapshot_view, tables_set,
)
from pynori_core.encoding cimport BlittableValue, blittable_count, document_view
from pynori_core.trees cimport RowScan, Tree, prefetch, scan_next, scan_start

cdef enum:
    RUN_STEP_ROWS = 4096               # between two chances to cancel a build
    RUN_SIZE_BYTES_MAX = 67108864      # of its keys. A further run has to split most of the pages that this one fills.
    RUN_LARGE_SIZE_BYTES = 2097152     # of its keys, from which on it is kept in huge pages
    FILL_ENTRIES_MAX = 8192            # of one batch, which takes the writer a few milliseconds
    FILL_SIZE_BYTES_MAX = 1048576


cdef int item_entries_read(Output* entries, const IndexRecord* index, const Item* item, Output* values) noexcept nogil:
    cdef uint8_t id_key[ID_KEY_SIZE_MAX]
    cdef size_t size = identifier_key(item.id, item.header.id_size, id_key)
    return entries_read(entries, index, indexed_version(item), Text(&id_key[0], size), values)


cdef int run_extend(KeyList* run, DocumentTables* tables, uint32_t collection, IndexRecord* index,
                    uint32_t row_count_max) noexcept nogil:
    cdef const Entry* entry
    cdef Output entries, values
    cdef RowScan scan
    cdef Item item
    cdef size_t offset
    cdef int code = scan_start(&scan, &tables.items, tables_set(collection, ITEM_DOCUMENT), index.position + 1, False)
    output_init(&entries, 0)
    output_init(&values, 0)
    for _ in range(row_count_max):
        code = code or scan_next(&scan) or item_decode(tables.items.txn, scan.row_id, &scan.row, &item)
        code = code or item_entries_read(&entries, index, &item, &values)
        if code != OK:
            break
        offset = 0
        while offset < entries.size:
            entry = <const Entry*>(entries.data + offset)
            key_list_add(run, Text(entry_key(entry), entry.key_size), item.etag, entry.value.id_size, entry.value.flags)
            offset += sizeof(Entry) + entry.key_size
        index.position = item.etag
        if run.keys.size >= RUN_SIZE_BYTES_MAX:
            break
    output_release(&entries)
    output_release(&values)
    return code


cdef Batch batch_of(IndexOrder order, bytes collection_key, bytes payload):
    cdef Batch batch = Batch()
    cdef CommandHeader header
    if not 0 < len(collection_key) <= ID_KEY_SIZE_MAX:
        raise ValueError("this is not the key of a collection")
    order.collection_key_size = len(collection_key)
    cdef bytes body = (<const char*>&order)[:sizeof(IndexOrder)] + collection_key + payload
    memset(&header, 0, sizeof(CommandHeader))
    header.kind = COMMAND_INDEX
    batch.add_plain(&header, NULL, body, len(body))
    if order.action in (ACTION_DEFINE, ACTION_FILL):
        batch.body_bytes += len(body)      # so that a full disk refuses it
    return batch


def encode_columns(descriptions not None):
    cdef BlittableValue root, columns, description
    cdef Output encoded
    cdef uint32_t index
    document_view(descriptions, &root)
    columns = member_of(&root, b"Columns")
    output_init(&encoded, 0)
    try:
        for index in range(blittable_count(&columns)):
            description = element_of(&columns, index)
            if not described_column_append(&encoded, &description):
                raise ValueError("a column is malformed")
        if encoded.failure != OK:
            raise MemoryError()
        return encoded.data[:encoded.size] if encoded.size else b""
    finally:
        output_release(&encoded)


def define_batch(bytes collection_key not None, bytes columns not None):
    if not columns or not are_columns_sound(Text(columns, len(columns))):
        raise ValueError("these are not the columns of an index")
    return batch_of(IndexOrder(ACTION_DEFINE, 0, 0, 0, 0), collection_key, columns)


def touch_batch(bytes collection_key not None, uint32_t number, uint32_t hour):
    return batch_of(IndexOrder(ACTION_TOUCH, 0, 0, number, hour), collection_key, b"")


def drop_batch(bytes collection_key not None, uint32_t number):
    return batch_of(IndexOrder(ACTION_DROP, 0, 0, number, 0), collection_key, b"")


@cython.final
cdef class Run:
    """The sorted entries of the next documents that an index lacks. It belongs to one thread at a time."""

    cdef bytes collection_key
    cdef uint32_t number
    cdef Output record                 # whose position is that of the last document in the run
    cdef KeyList entries
    cdef bint is_large
    cdef bint is_sorted
    cdef bint is_last
    cdef size_t sent_count
    cdef bint is_sent

    def __cinit__(self, bytes collection_key not None, uint32_t number):
        self.collection_key = collection_key
        self.number = number
        output_init(&self.record, 0)
        key_list_init(&self.entries)

    def __dealloc__(self):
        output_release(&self.record)
        key_list_release(&self.entries)

    def extend(self, DocumentSnapshot snapshot not None):
        cdef Text key = Text(self.collection_key, len(self.collection_key))
        cdef Snapshot view
        cdef int code
        if self.is_sorted:
            return False
        snapshot.enter()
        try:
            snapshot_view(&snapshot.snapshot, &view)
            with nogil:
                code = self.read_rows(&view, key)
            if code != OK:
                raise snapshot_exception(&view, code)
        finally:
            snapshot.leave()
        return not self.is_sorted

    cdef int read_rows(self, Snapshot* view, Text key) noexcept nogil:
        cdef uint32_t collection = 0
        cdef Tree tree
        cdef int code = OK
        if self.record.size == 0:
            code = values_open(&view.txn, &tree) or record_read(&tree, key, self.number, 0, &self.record)
        if code != OK:
            return code
        if not self.is_large and self.entries.keys.size >= RUN_LARGE_SIZE_BYTES:
            self.is_large = True
            key_list_expect(&self.entries, RUN_SIZE_BYTES_MAX + RUN_LARGE_SIZE_BYTES)  # The last row exceeds the bound.
        code = collection_find(&view.tables, key.data, key.size, &collection) or run_extend(
            &self.entries, &view.tables, collection, <IndexRecord*>self.record.data, RUN_STEP_ROWS)
        self.is_last = code == E_NOT_FOUND
        if not self.is_last and (code != OK or self.entries.keys.size < RUN_SIZE_BYTES_MAX):
            return code
        code = key_list_sort(&self.entries)
        self.is_sorted = code == OK
        return code

    def next_batch(self):
        cdef IndexOrder order = IndexOrder(ACTION_FILL, INDEX_BUILDING, 0, self.number, 0)
        cdef Output payload
        if self.is_sent or not self.is_sorted:
            return None
        output_init(&payload, 0)
        try:
            with nogil:
                self.append_next_entries(&payload)
            if payload.failure != OK:
                self.is_sent = True
                raise MemoryError()
            self.is_sent = self.sent_count == key_list_count(&self.entries)
            if self.is_sent:
                order.position = (<const IndexRecord*>self.record.data).position
                order.state = INDEX_BUILT if self.is_last else INDEX_BUILDING
            return batch_of(order, self.collection_key, payload.data[:payload.size] if payload.size else b"")
        finally:
            output_release(&payload)

    cdef void append_next_entries(self, Output* payload) noexcept nogil:
        cdef size_t end = min(self.sent_count + FILL_ENTRIES_MAX, key_list_count(&self.entries))
        cdef const Keyed* keyed
        cdef Entry entry
        while self.sent_count < end and payload.size < FILL_SIZE_BYTES_MAX:
            keyed = key_list_at(&self.entries, min(self.sent_count + PREFETCH_DISTANCE, end - 1))
            prefetch(keyed.key)
            prefetch(keyed.key + keyed.key_size - 1)
            keyed = key_list_at(&self.entries, self.sent_count)
            entry = Entry(<uint16_t>keyed.key_size, EntryValue(keyed.id_size, <uint8_t>keyed.flags))
            output_append(payload, &keyed.etag, sizeof(uint64_t))
            output_append(payload, &entry, sizeof(Entry))
            output_append(payload, keyed.key, keyed.key_size)
            self.sent_count += 1

"""Selects the documents of a subscription's batch and writes their messages, without a Python object for any of them.

A scan passes over versions that the subscription's change vector covers, since another instance has delivered them.
Two kinds are new although their vector is not: the output of an index, which each instance makes for itself, and a
resolved conflict that lies after this instance's entry in the vector.

`SubscriptionScan.read` walks the items in the order of their etags. It selects those that are due and meet the
subscription's condition, until one of its *budgets* (of documents, bytes and items looked at) is used up. When
several workers share a subscription, each scan *claims* the ids that it selects, and stops at a document that
another worker has claimed.
"""

cimport cython
from libc.stdint cimport UINT64_MAX, uint64_t
from libc.stdlib cimport bsearch, qsort

from pynori_core.base cimport E_EXPRESSION, hash64
from pynori_core.documents cimport (
    ARCHIVED_EXCLUDED, ARCHIVED_ONLY, FORM_NONE, ID_KEY_SIZE_MAX, ID_SIZE_MAX, ITEM_ARCHIVED, ITEM_DOCUMENT,
    ITEM_FROM_INDEX, ITEM_RESOLVED, ITEM_TOMBSTONE, VECTOR_ENTRIES_MAX, VECTOR_EQUAL, VECTOR_OLDER, DocumentSnapshot,
    Item, Snapshot, VectorEntry, VectorOrder, collection_find, identifier_key, item_vector, snapshot_view,
    stored_document_again, stream_item, vector_compare, vector_parse, walk_collection_since, walk_items,
)
from pynori_core.encoding cimport FIELD_TRUE, FieldValue
from pynori_core.expressions cimport (
    Evaluation, Program, document_input, evaluation_close, evaluation_open, program_value,
)

cdef enum ScanForm:
    SCAN_MESSAGES = 0              # `text` gets the messages
    SCAN_ITEMS = 1                 # `take_items` gives the documents and tombstones
    SCAN_COUNTS = 2                # they are only counted

cdef enum ScanStop:
    STOP_END = 0                   # of the range
    STOP_FULL = 1                  # a limit is reached
    STOP_BUSY = 2                  # the item after `reached` belongs to a document that another worker has
    STOP_FAILED = 3                # the condition cannot be evaluated for the one item that `take_items` gives


@cython.final
cdef class SubscriptionScan:
    """The reads of one batch, from one snapshot and in one thread. Each `read` uses up some of the three budgets.

    collection: "" is all but `@hilo`. seen, seen_etag: the change vector, and its entry of this instance. archived: an
    ArchivedRule. busy: the `claims` of the batches that other workers have; None: there are no other workers.
    """

    cdef public Py_ssize_t count_left
    cdef public Py_ssize_t size_left
    cdef public Py_ssize_t steps_left
    cdef readonly uint64_t reached         # the etag up to which the last `read` has dealt with everything
    cdef readonly uint64_t first_etag      # of the first selected item; 0: none yet
    cdef readonly uint64_t first_ticks     # when that was written
    cdef readonly uint64_t tombstones      # of any collection, that were passed
    cdef DocumentSnapshot owner
    cdef Snapshot view
    cdef Walk walk
    cdef bytes collection
    cdef uint32_t number                   # of the collection, or of `@hilo`; 0: it does not exist
    cdef VectorEntry seen[VECTOR_ENTRIES_MAX]
    cdef int seen_count
    cdef uint64_t seen_etag
    cdef uint8_t archived
    cdef bint with_deletions
    cdef bint has_peers
    cdef ScanForm form
    cdef Program condition
    cdef bint has_condition
    cdef Evaluation evaluation
    cdef Output messages
    cdef Output items                      # Item structs, which point into the snapshot
    cdef Output claimed                    # hashes of the selected ids
    cdef Output busy                       # hashes, sorted

    def __cinit__(self, DocumentSnapshot snapshot not None, str collection not None, str seen not None,
                  uint64_t seen_etag, int form, uint8_t archived, bint with_deletions, Program condition, bytes busy):
        cdef bytes vector = seen.encode()
        cdef bytes name = (collection or "@hilo").encode()
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef int code = E_NOT_FOUND
        output_init(&self.messages, 0)
        output_init(&self.items, 0)
        output_init(&self.claimed, 0)
        output_init(&self.busy, 0)
        self.messages.ascii_only = True    # RavenDB's Python client decodes each packet on its own
        self.owner, self.collection, self.condition = snapshot, collection.encode(), condition
        self.seen_etag, self.form = seen_etag, <ScanForm>form
        self.archived, self.with_deletions, self.has_peers = archived, with_deletions, busy is not None
        self.seen_count = vector_parse(vector, len(vector), self.seen, VECTOR_ENTRIES_MAX)
        if self.seen_count < 0:
            raise ValueError(f"expected a change vector, got {seen!r:.80}")
        if busy:
            output_append(&self.busy, <const char*>busy, len(busy))
            qsort(self.busy.data, self.busy.size // 8, 8, compare_hashes)
        self.has_condition = condition is not None
        if self.busy.failure or (self.has_condition and evaluation_open(&self.evaluation, &condition.code) != OK):
            raise MemoryError
        snapshot.enter()
        try:
            snapshot_view(&snapshot.snapshot, &self.view)
            if len(name) <= ID_SIZE_MAX:
                code = collection_find(&self.view.tables, key, identifier_key(name, len(name), key), &self.number)
            if code == E_NOT_FOUND:
                self.number = 0
            elif code != OK:
                raise snapshot_exception(&self.view, code)
        finally:
            snapshot.leave()

    def __dealloc__(self):
        if self.has_condition:
            evaluation_close(&self.evaluation)
        output_release(&self.messages)
        output_release(&self.items)
        output_release(&self.claimed)
        output_release(&self.busy)

    def read(self, uint64_t start, uint64_t end, bint is_long):
        """Select from the etags after `start` up to `end`; returns a ScanStop. is_long: without the GIL."""
        cdef Span name = Span(self.collection, len(self.collection))
        cdef ScanStop stop = STOP_END
        cdef int code
        self.owner.enter()
        try:
            if is_long:
                with nogil:
                    code = self.select(name, start, end, &stop)
            else:
                code = self.select(name, start, end, &stop)
            code = code or self.messages.failure or self.items.failure or self.claimed.failure
            if code != OK:
                raise snapshot_exception(&self.view, code)
        finally:
            self.owner.leave()
        return <int>stop

    def take_text(self):
        """The messages since the last call."""
        text = output_bytes(&self.messages)
        self.messages.size = 0
        return text

    def take_items(self):
        """The StoredDocuments, and StreamItems of tombstones, since the last call."""
        cdef const Item* items = <const Item*>self.items.data
        cdef size_t index
        cdef list found = []
        self.owner.enter()
        try:
            for index in range(self.items.size // sizeof(Item)):
                if items[index].header.kind == ITEM_DOCUMENT:
                    found.append(stored_document_again(self.owner.store, &self.view, items[index]))
                else:
                    found.append(stream_item(self.owner.store, &self.view, &items[index], FORM_NONE))
        finally:
            self.owner.leave()
        self.items.size = 0
        return found

    @property
    def claims(self):
        """The selected ids, for `busy` of other scans."""
        return output_bytes(&self.claimed)

    @property
    def failure(self):
        """Why the last `read` stopped with STOP_FAILED."""
        return (<bytes>self.evaluation.work.error.text).decode("utf-8", "replace")

    def claim(self, str id not None):
        """Take an id that the caller has selected by itself. False: another worker has it."""
        cdef bytes text = id.encode()
        return self.take_id(text, min(<size_t>len(text), <size_t>ID_SIZE_MAX))

    cdef int select(self, Span name, uint64_t start, uint64_t end, ScanStop* stop) noexcept nogil:
        cdef Item* item = &self.walk.item
        cdef int code
        if name.size and not self.with_deletions:
            code = walk_collection_since(&self.walk, &self.view, name.data, name.size, start, UINT64_MAX)
        else:
            code = walk_items(&self.walk, &self.view, start, UINT64_MAX)
        while code == OK:
            code = walk_next(&self.walk)
            if code != OK or item.etag > end:
                break
            self.reached = item.etag - 1
            if self.count_left <= 0 or self.size_left <= 0 or self.steps_left <= 0:
                stop[0] = STOP_FULL
                return OK
            self.steps_left -= 1
            self.tombstones += item.header.kind == ITEM_TOMBSTONE
            if (item.header.collection == self.number) != (name.size != 0) or not self.is_due(item):
                continue
            code = self.test(item)
            if code == E_NOT_FOUND:
                code = OK
            elif code == E_EXPRESSION:
                output_append(&self.items, item, sizeof(Item))
                stop[0] = STOP_FAILED
                return OK
            elif code == OK:
                if not self.take_id(item.id, item.header.id_size):
                    stop[0] = STOP_BUSY
                    return OK
                code = self.add(item)
        self.reached = end
        return OK if code == E_NOT_FOUND else code

    cdef bint is_due(self, const Item* item) noexcept nogil:
        cdef VectorEntry entries[VECTOR_ENTRIES_MAX]
        cdef VectorOrder order
        cdef uint32_t flags = item.header.flags
        if item.header.kind == ITEM_DOCUMENT:
            if self.archived == (ARCHIVED_EXCLUDED if flags & ITEM_ARCHIVED else ARCHIVED_ONLY):
                return False
        elif item.header.kind != ITEM_TOMBSTONE or not self.with_deletions:
            return False
        if flags & ITEM_FROM_INDEX:
            return True
        if item.etag <= self.seen_etag:
            return False
        if flags & ITEM_RESOLVED or item.header.vector_count == 0:
            return True
        order = vector_compare(entries, item_vector(&self.view.tables, item, entries), self.seen, self.seen_count)
        return order != VECTOR_EQUAL and order != VECTOR_OLDER

    cdef int test(self, const Item* item) noexcept nogil:
        """Evaluate the condition. Return OK if it holds or does not apply, E_NOT_FOUND if it is false, or an error."""
        cdef BlittableValue root
        cdef FieldValue given, value
        cdef int code
        if not self.has_condition or item.header.kind != ITEM_DOCUMENT:
            return OK
        code = blittable_root(item.body, item.body_size, &root)
        if code == OK:
            document_input(&given, &root, item.id, item.header.id_size, item.header.last_modified)
            code = program_value(&self.evaluation, &given, NULL, &self.view, &value)
        return E_NOT_FOUND if code == OK and value.kind != FIELD_TRUE else code

    cdef bint take_id(self, const uint8_t* id, size_t size) noexcept nogil:
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef uint64_t hash
        if self.has_peers:
            hash = hash64(key, identifier_key(id, size, key), 0)
            if self.busy.size and bsearch(&hash, self.busy.data, self.busy.size // 8, 8, compare_hashes) != NULL:
                return False
            output_append(&self.claimed, &hash, 8)
        return True

    cdef int add(self, const Item* item) noexcept nogil:
        cdef size_t before = self.messages.size
        cdef int code = OK
        self.count_left -= 1
        if self.first_etag == 0:
            self.first_etag, self.first_ticks = item.etag, item.header.last_modified
        if self.form == SCAN_MESSAGES:
            output_append(&self.messages, <const char*>b'{"Type":"Data","Data":', 22)
            code = item_write(&self.view.tables, item, FORM_FULL, &self.messages, NULL, NULL)
            output_byte(&self.messages, c'}')
            self.size_left -= <Py_ssize_t>(self.messages.size - before)
        elif self.form == SCAN_ITEMS:
            output_append(&self.items, item, sizeof(Item))
            self.size_left -= <Py_ssize_t>item.body_size
        return code


cdef int compare_hashes(const void* left, const void* right) noexcept nogil:
    cdef uint64_t first = (<const uint64_t*>left)[0]
    cdef uint64_t second = (<const uint64_t*>right)[0]
    return (first > second) - (first < second)

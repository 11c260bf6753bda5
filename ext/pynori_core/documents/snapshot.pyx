"""Defines DocumentSnapshot, a read transaction that Python holds for many reads, and SnapshotScan, its iterator.

Several threads may use one snapshot. Each call and each scan therefore reads through its own *view*, a copy of the
small transaction struct with a separate error slot. A scan belongs to one thread at a time.

`state` combines the number of calls in progress with the flags SNAPSHOT_CLOSED and SNAPSHOT_ENDED. `enter` increments
the number. `exit` decrements it, and `leave` does the same after checking the environment for a failure. After `close`,
new calls and steps raise an error, and the last call in progress ends the transaction.
"""

cimport cython
from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t, uint64_t

from pynori_core.base cimport (
    E_CLOSED, E_CONFLICT, E_FOREIGN, E_NOT_FOUND, E_TOO_LARGE, OK, Output, atomic_add64, atomic_load32, atomic_load64,
    atomic_store64, compare_swap64, error_clear, output_init, output_release,
)
from pynori_core.storage cimport env_confirm_or_raise

cdef void snapshot_view(const Snapshot* snapshot, Snapshot* view) noexcept nogil:
    view.txn = snapshot.txn
    view.archived = snapshot.archived
    view.hints = snapshot.hints
    error_clear(&view.txn.error)
    tables_bind(&snapshot.tables, &view.txn, &view.tables)


@cython.final
@cython.no_gc_clear  # __dealloc__ needs the store, also in a reference cycle
cdef class DocumentSnapshot:
    """A read transaction over a whole database, held until `close`.

    With an `origin`, it reads the transaction of that snapshot, which lasts until both are closed. They share nothing
    else, so each has its own `elsewhere` and its own rule for archived documents.
    """

    def __cinit__(self, DocumentStore store not None, DocumentSnapshot origin=None):
        cdef int code
        self.state = SNAPSHOT_CLOSED | SNAPSHOT_ENDED
        if origin is not None:
            snapshot_join(self, store, origin)
            return
        store_enter_or_raise(store)
        self.store = store
        code = snapshot_begin(store, &self.snapshot)
        if code != OK:
            store_leave(store)
            raise snapshot_exception(&self.snapshot, code)
        self.state = 0

    def __dealloc__(self):
        self.close()

    def close(self):
        """Release the snapshot, at once or when the calls in progress have finished. Closing twice is harmless."""
        cdef uint64_t before
        while True:
            before = atomic_load64(&self.state)
            if before & SNAPSHOT_CLOSED:
                return
            if compare_swap64(&self.state, before, before | SNAPSHOT_CLOSED):
                break
        if before == 0:
            snapshot_last_out(self)

    def __enter__(self):
        return self

    def __exit__(self, kind, value, traceback):
        self.close()

    @property
    def closed(self) -> bool:
        """Whether `close` was called, or the snapshot was given back with its only scan."""
        return bool(atomic_load64(&self.state) & SNAPSHOT_CLOSED)

    cdef int enter(self) except -1:
        if atomic_add64(&self.state, 1) & SNAPSHOT_CLOSED:
            self.exit()
            raise_invalid(E_CLOSED, b"the snapshot or its database is closed")
        if atomic_load32(&self.store.closing) == STORE_FORKED:
            # The parent does not see this reader, so it may write pages under it.
            self.exit()
            raise_invalid(E_CLOSED, b"the database was opened before a fork, by the parent of this process")
        return 0

    cdef int leave(self) except -1:
        try:
            return env_confirm_or_raise(self.store.env)
        finally:
            self.exit()

    cdef void exit(self) noexcept:
        if atomic_add64(&self.state, <uint64_t>-1) == SNAPSHOT_CLOSED:
            snapshot_last_out(self)

    cdef object read(self, str id, ItemForm form, bint raises):
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef size_t key_size
        cdef Snapshot view
        cdef Item item
        cdef int code
        cdef Text text = text_of(id)
        if text.size == 0 or text.size > ID_SIZE_MAX:
            return None
        if self.elsewhere is not None and (foreign := self.elsewhere(id, raises)) is not NotImplemented:
            return foreign
        self.enter()
        try:
            snapshot_view(&self.snapshot, &view)
            key_size = identifier_key(text.data, text.size, key)
            code = snapshot_find(&view, key, key_size, &item)
            if code == E_NOT_FOUND or (code == E_CONFLICT and not raises):
                return None
            if code != OK:
                raise snapshot_find_exception(&view, code, key, key_size)
            return stored_document(self.store, &view, &item, form)
        finally:
            self.leave()

    def get(self, str id not None, *, bint conflict_raises=False):
        """Return the document with its JSON, or None. A conflict gives None, or ConflictError if `conflict_raises`."""
        return self.read(id, FORM_FULL, conflict_raises)

    def head(self, str id not None, *, bint conflict_raises=False):
        """As get, without JSON."""
        return self.read(id, FORM_NONE, conflict_raises)

    def newest(self, str id not None):
        """The newest item of an id, also a tombstone, without JSON; or None. Raises: ValueError."""
        cdef bytes key = key_of(id)
        cdef Snapshot view
        cdef IndexEntry entry
        cdef Item item
        cdef int code
        self.enter()
        try:
            snapshot_view(&self.snapshot, &view)
            code = table_find(&view.tables.items, INDEX_ID, <char*>key, len(key), &entry) if key else E_NOT_FOUND
            if code == E_NOT_FOUND and key and is_foreign(view.tables.buckets, key, len(key)):
                code = E_FOREIGN
            if code == E_NOT_FOUND:
                return None
            if code == OK:
                code = row_of(&view, entry.row_id, &item)
            if code != OK:
                raise snapshot_exception(&view, code)
            return stream_item(self.store, &view, &item, FORM_NONE)
        finally:
            self.leave()

    def json(self, str id not None, bint metadata_only=False, uint64_t size_bytes_max=UINT64_MAX):
        """Return a document's JSON, or None. If its stored size exceeds `size_bytes_max`, return that size instead."""
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef Snapshot view
        cdef Item item
        cdef int code
        cdef Text text = text_of(id)
        if not 0 < text.size <= ID_SIZE_MAX:
            return None
        self.enter()
        try:
            snapshot_view(&self.snapshot, &view)
            code = snapshot_find(&view, key, identifier_key(text.data, text.size, key), &item)
            if code == E_NOT_FOUND or code == E_CONFLICT:
                return None
            if code != OK:
                raise snapshot_exception(&view, code)
            if item.body_size > size_bytes_max:
                return item.body_size
            return json_of(self.store, &view, &item, FORM_METADATA if metadata_only else FORM_FULL)
        finally:
            self.leave()

    def outline(self, list ids not None, list includes not None):
        """What `DocumentReader.load` finds, without any JSON: (etag, ids of the included documents)."""
        cdef Snapshot view
        cdef Output unused
        cdef list included = []
        self.enter()
        output_init(&unused, 0)
        try:
            snapshot_view(&self.snapshot, &view)
            return load_all(&view, ids, includes, FORM_NONE, &unused, included).etag, included
        finally:
            output_release(&unused)
            self.leave()

    def index_archived(self, uint8_t rule):
        """Set the ArchivedRule of the index that reads this snapshot, which says which documents that index holds."""
        self.snapshot.archived = rule

    def indexes(self, StoredDocument document not None) -> bool:
        """Return whether the rule given to `index_archived` admits this document."""
        return snapshot_indexes(&self.snapshot, &document.item)

    def counts(self) -> tuple:
        """(documents, tombstones, last etag)."""
        cdef Snapshot view
        cdef DatabaseState state
        cdef int code
        self.enter()
        try:
            snapshot_view(&self.snapshot, &view)
            code = state_read(&view.tables, &state)
            if code != OK:
                raise snapshot_exception(&view, code)
        finally:
            self.leave()
        return state.documents, state.tombstones, state.last_etag

    def conflicted_collections(self) -> dict:
        """Return the name of each collection that has documents in conflict, with the id of one of them."""
        cdef Snapshot view
        cdef DatabaseState state
        cdef dict first_ids = {}
        cdef int code
        self.enter()
        try:
            snapshot_view(&self.snapshot, &view)
            code = state_read(&view.tables, &state)
            if code == OK and state.conflicts:
                code = read_collections(self.store, &view, first_ids)
            if code != OK:
                raise snapshot_exception(&view, code)
        finally:
            self.leave()
        return first_ids

    def collections(self) -> list:
        """(name as first spelt, documents, tombstones, etag of the last change) of each collection, oldest first."""
        cdef Snapshot view
        cdef int code
        cdef list found = []
        self.enter()
        try:
            snapshot_view(&self.snapshot, &view)
            code = snapshot_collections(&view, found)
            if code != OK:
                raise snapshot_exception(&view, code)
        finally:
            self.leave()
        return found

    def collection_counts(self, bytes key not None):
        """Return (documents, tombstones, etag of the last change) of the collection with this key, or None."""
        cdef Snapshot view
        cdef CollectionRecord record
        cdef const uint8_t* name
        cdef size_t name_size
        cdef uint32_t number
        cdef int code
        if not 0 < len(key) <= ID_KEY_SIZE_MAX:
            return None
        self.enter()
        try:
            snapshot_view(&self.snapshot, &view)
            code = collection_find(&view.tables, <const uint8_t*>key, <size_t>len(key), &number)
            if code == E_NOT_FOUND:
                return None
            if code == OK:
                code = collection_read(&view.tables, number, &record, &name, &name_size)
            if code != OK:
                raise snapshot_exception(&view, code)
            return record.documents, record.tombstones, record.last_etag
        finally:
            self.leave()

    def departed_since(self, str collection not None, uint64_t etag, *, uint64_t count) -> list:
        """(etag, id, collection where it is now or None) of ids that have left a collection since an etag.

        Those that are in another one after they were deleted from this one, and those that have got into conflict; in
        etag order. A purge of tombstones forgets them.
        """
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef Text name = text_of(collection)
        cdef Snapshot view
        cdef Departure departure
        cdef Item item
        cdef uint32_t number
        cdef int code
        cdef list found = []
        if name.size == 0 or name.size > ID_SIZE_MAX:
            return found
        self.enter()
        try:
            snapshot_view(&self.snapshot, &view)
            code = collection_find(&view.tables, key, identifier_key(name.data, name.size, key), &number)
            departure.etag = etag
            while code == OK and <uint64_t>len(found) < count:
                code = departure_next(&view.tables, number, departure.etag + 1, False, &departure)
                if code != OK:
                    break
                id = departure.id[:departure.id_size].decode("utf-8", "replace")
                code = snapshot_find(&view, key, identifier_key(departure.id, departure.id_size, key), &item)
                now = store_collection_name(self.store, &view, item.header.collection) if code == OK else None
                found.append((departure.etag, id, now))
                if code == E_NOT_FOUND or code == E_CONFLICT:
                    error_clear(&view.txn.error)
                    code = OK
            if code != OK and code != E_NOT_FOUND:
                raise snapshot_exception(&view, code)
        finally:
            self.leave()
        return found

    # ends_snapshot: the snapshot was made for this scan alone, and goes with it.

    def by_prefix(self, str prefix not None, *, str matches not None="", str exclude not None="",
                  str start_after not None="", uint64_t start=0, uint64_t count=UINT64_MAX, bint ends_snapshot=False):
        """Documents whose id begins with `prefix` and whose rest matches, in order of their lower-cased ids."""
        cdef Text prefix_text = text_of(prefix)
        cdef Text start_text = text_of(start_after)
        cdef Text matches_text = text_of(matches)
        cdef Text exclude_text = text_of(exclude)
        cdef SnapshotScan scan = scan_open(self, ends_snapshot)
        cdef int code = walk_prefix(&scan.walk, &scan.view, prefix_text.data, prefix_text.size, start_text.data,
                                    start_text.size, start, count)
        if code == OK:
            code = pattern_set(&scan.walk.matches, matches_text.data, matches_text.size)
        if code == OK:
            code = pattern_set(&scan.walk.exclude, exclude_text.data, exclude_text.size)
        if code == E_TOO_LARGE:
            scan_leave(scan)
            raise_invalid(E_TOO_LARGE, b"prefix, start and patterns must have at most 512 bytes (ID_SIZE_BYTES_MAX)")
        return scan_started(scan, code)

    def recent(self, *, uint64_t start=0, uint64_t count=UINT64_MAX, bint ends_snapshot=False):
        """All documents, newest change first."""
        cdef SnapshotScan scan = scan_open(self, ends_snapshot)
        return scan_started(scan, walk_recent(&scan.walk, &scan.view, start, count))

    def of_collection(self, str collection not None, *, uint64_t start=0, uint64_t count=UINT64_MAX,
                      bint descending=False, bint ends_snapshot=False):
        """Documents of a collection in order of their last change."""
        cdef Text name = text_of(collection)
        cdef SnapshotScan scan = scan_open(self, ends_snapshot)
        return scan_started(
            scan, walk_collection(&scan.walk, &scan.view, name.data, name.size, start, count, descending))

    def of_collection_since(self, str collection not None, uint64_t etag, *, uint64_t count=UINT64_MAX,
                            bint ends_snapshot=False):
        """Documents of a collection with a higher etag, in etag order."""
        cdef Text name = text_of(collection)
        cdef SnapshotScan scan = scan_open(self, ends_snapshot)
        return scan_started(scan, walk_collection_since(&scan.walk, &scan.view, name.data, name.size, etag, count))

    def items_since(self, uint64_t etag, *, uint64_t count=UINT64_MAX, bint ends_snapshot=False):
        """Documents, tombstones and versions in conflict with a higher etag, in etag order, as StreamItems."""
        cdef SnapshotScan scan = scan_open(self, ends_snapshot)
        scan.gives_items = True
        return scan_started(scan, walk_items(&scan.walk, &scan.view, etag, count))

    def documents_since(self, uint64_t etag):
        """Documents of all collections with a higher etag, in etag order."""
        cdef SnapshotScan scan = self.items_since(etag)
        scan.gives_items = False
        scan.walk.documents_only = True
        return scan

    def heads_since(self, uint64_t etag, uint64_t count, bint extensions=False) -> list:
        """Return up to `count` items like `items_since`, but with b"" as JSON. `extensions` includes all kinds."""
        if extensions:
            return self.extensions_since(0, etag, count, False)
        cdef SnapshotScan scan = self.items_since(etag, count=count)
        cdef list heads = []
        while (head := scan_step(scan, FORM_NONE)) is not None:
            heads.append(head)
        return heads

    # ---- extensions, as StreamItems

    def extension(self, uint8_t kind, str id not None, bytes name not None):
        """The extension of this name, or None."""
        cdef Snapshot view
        cdef ExtensionWalk walk
        snapshot_enter(self, &view)
        try:
            extensions_begin(&walk, &view, kind, id, name)
            walk.backwards = False
            walk.deletions = False
            found = extensions_list(self.store, &view, &walk, name, 0, 1, FORM_FULL)
        finally:
            self.leave()
        return found[0] if found else None

    def extensions(self, uint8_t kind, str id not None, bytes prefix not None=b"", *, bytes first=None,
                   bytes last=None, bint descending=False, uint64_t start=0, uint64_t count=UINT64_MAX,
                   bint deletions=False, bint bodies=True, bint metadata_only=False) -> list:
        """Those of an id whose names begin with `prefix`, by name, from `first` to `last` in the order of the walk."""
        cdef Snapshot view
        cdef ExtensionWalk walk
        snapshot_enter(self, &view)
        try:
            extensions_begin(&walk, &view, kind, id, prefix)
            walk.backwards = descending
            walk.deletions = deletions
            if first is not None:
                extension_seek(&walk, <const uint8_t*>first, <size_t>len(first))
            return extensions_list(self.store, &view, &walk, last, start, count,
                                   FORM_METADATA if metadata_only else FORM_FULL if bodies else FORM_NONE)
        finally:
            self.leave()

    def extension_count(self, uint8_t kind, str id not None, bytes prefix not None=b"") -> int:
        """How many `extensions` would give; no row is read."""
        cdef Snapshot view
        cdef ExtensionWalk walk
        cdef uint64_t count = 0
        snapshot_enter(self, &view)
        try:
            extensions_begin(&walk, &view, kind, id, prefix)
            extensions_found(&view, extension_count(&walk, &count))
            return count
        finally:
            self.leave()

    def extension_owners(self, uint8_t kind, str after not None, uint64_t count) -> list:
        """Up to `count` ids behind `after` that have extensions of a kind, in the order of their keys."""
        cdef Snapshot view
        snapshot_enter(self, &view)
        try:
            return extensions_owners(&view, kind, after, count)
        finally:
            self.leave()

    def extensions_since(self, uint8_t kind, uint64_t etag, uint64_t count, bint bodies=True,
                         bint descending=False) -> list:
        """Rows of a kind (0: of any) with a higher etag, deletions too; `descending`, with a lower one."""
        cdef Snapshot view
        snapshot_enter(self, &view)
        try:
            return extensions_by_etag(self.store, &view, tables_set(0, kind), etag - 1 if descending else etag + 1,
                                      count, descending, FORM_FULL if bodies else FORM_NONE)
        finally:
            self.leave()

    def extension_counts(self, uint8_t kind) -> tuple:
        """(extensions of a kind, deletions of such, etag of the last one that was written)."""
        cdef Snapshot view
        cdef DatabaseState state
        cdef int index = extension_kind(kind) - ITEM_REVISION
        snapshot_enter(self, &view)
        try:
            extensions_found(&view, state_read(&view.tables, &state))
            return extensions_alive(&state, kind), state.extension_deletions[index], state.extension_etags[index]
        finally:
            self.leave()

    def revision(self, str change_vector not None, bint metadata_only=False):
        """The revision with this change vector, or None."""
        cdef Snapshot view
        cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
        cdef Item item
        cdef Text text = text_of(change_vector)
        cdef int count = vector_parse(<const char*>text.data, text.size, vector, VECTOR_ENTRIES_MAX)
        snapshot_enter(self, &view)
        try:
            if count <= 0 or not extensions_found(&view, revision_find(&view.tables, vector, count, &item)):
                return None
            return stream_item(self.store, &view, &item, FORM_METADATA if metadata_only else FORM_FULL)
        finally:
            self.leave()


cdef int snapshot_enter(DocumentSnapshot snapshot, Snapshot* view) except -1:
    snapshot.enter()
    snapshot_view(&snapshot.snapshot, view)
    return 0


cdef int snapshot_join(DocumentSnapshot snapshot, DocumentStore store, DocumentSnapshot origin) except -1:
    """Open a new snapshot on the transaction of another one, which keeps the store entered for both."""
    if origin.store is not store:
        raise ValueError("this is the snapshot of another database")
    origin.enter()
    snapshot.origin = origin
    snapshot.store = store
    snapshot_view(&origin.snapshot, &snapshot.snapshot)
    snapshot.snapshot.archived = 0
    snapshot.state = 0
    return 0


cdef void snapshot_last_out(DocumentSnapshot snapshot) noexcept:
    if not compare_swap64(&snapshot.state, SNAPSHOT_CLOSED, SNAPSHOT_CLOSED | SNAPSHOT_ENDED):
        return
    if snapshot.origin is not None:
        snapshot.snapshot.txn.env = NULL
        snapshot.snapshot.txn.map_pages = 0    # as in `env_end_read`
        snapshot.origin.exit()
        return
    snapshot_end(&snapshot.snapshot)
    store_leave(snapshot.store)


cdef SnapshotScan scan_open(DocumentSnapshot owner, bint ends_snapshot):
    """Enter the snapshot and return a new scan. The caller must then call `scan_started` or `scan_leave`."""
    cdef SnapshotScan scan = SnapshotScan.__new__(SnapshotScan)
    owner.enter()
    scan.owner = owner
    scan.ends_snapshot = ends_snapshot
    snapshot_view(&owner.snapshot, &scan.view)
    return scan


cdef void scan_leave(SnapshotScan scan) noexcept:
    scan.owner.exit()
    if scan.ends_snapshot:
        scan.owner.close()


cdef SnapshotScan scan_started(SnapshotScan scan, int code):
    exception = snapshot_exception(&scan.view, code) if code != OK else None
    if exception is not None:
        scan_leave(scan)
        raise exception
    scan.owner.exit()
    return scan


@cython.final
cdef class SnapshotScan:
    """An iterator over documents, or items, of one snapshot."""

    def __iter__(self):
        return self

    def __enter__(self):
        return self

    def __exit__(self, kind, value, traceback):
        self.close()

    def __next__(self):
        found = scan_take(self, FORM_FULL)
        if found is None:
            raise StopIteration
        return found

    def next_head(self):
        """The next one without its JSON; None at the end."""
        return scan_take(self, FORM_NONE)

    def limit_misses(self, uint64_t count_max):
        """Make a scan by prefix raise TooLarge when it has to pass over more ids than this, such as deleted ones."""
        self.walk.misses_left = count_max

    def close(self):
        """Give nothing more. A snapshot that was made for this scan is given back."""
        self.ended = True
        if self.ends_snapshot and self.owner is not None:
            self.owner.close()


cdef object scan_take(SnapshotScan scan, ItemForm form):
    """As scan_step, by one thread at a time. The end closes the scan."""
    if not compare_swap64(&scan.busy, 0, 1):
        raise ValueError("another thread is using this scan")
    try:
        found = None if scan.ended else scan_step(scan, form)
        if found is None:
            scan.close()
        return found
    finally:
        atomic_store64(&scan.busy, 0)


cdef int walk_next_releasing(Walk* walk) noexcept:
    """Advance a walk in etag order. It releases the GIL only if it has to pass over many rows of other kinds."""
    cdef int code
    walk.misses_left = 0
    code = walk_next(walk)
    walk.misses_left = <uint64_t>-1
    if code == E_TOO_LARGE:
        with nogil:
            code = walk_next(walk)
    return code


cdef object scan_step(SnapshotScan scan, ItemForm form):
    """The next document or item, None at the end."""
    cdef int code
    scan.owner.enter()
    try:
        if scan.walk.skip or scan.walk.matches.size or scan.walk.exclude.size:     # the next one may be far away
            with nogil:
                code = walk_next(&scan.walk)
        elif scan.walk.is_prefix:
            code = walk_next(&scan.walk)
        else:
            code = walk_next_releasing(&scan.walk)
        if code == E_NOT_FOUND:
            return None
        if code != OK:
            raise snapshot_exception(&scan.view, code)
        if scan.gives_items:
            return stream_item(scan.owner.store, &scan.view, &scan.walk.item, form)
        return stored_document(scan.owner.store, &scan.view, &scan.walk.item, form)
    finally:
        scan.owner.leave()

"""Serializes items into frames for replication, and turns received frames into commands.

An *item* is a row of the database: a document, a tombstone, or an extension such as a revision or counter. A *frame* is
a byte string with whole user transactions in etag order; item_frames.pxd gives the layout. `outgoing` builds one from a
snapshot and omits what the receiver already has. If a transaction does not fit, it is removed again and begins the next
frame. `add_frame` validates every field of a received frame and appends its items to a batch.

An *interim* version is a document version that a later transaction has replaced; it is sent from its revision. A
*boundary* is a time series segment without a body, which announces that a segment of that name follows in a later
frame. A *content version* (tables.pxd) travels in the name field of a document.

A frame has the lowest version that can hold its items. The logs of strong databases store frames, so all are read.
"""

cimport cython
from cpython.bytes cimport PyBytes_FromStringAndSize
from libc.stdint cimport UINT16_MAX, int64_t
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_CORRUPT, E_INVALID, E_NOT_FOUND, E_NO_MEMORY, E_TOO_LARGE, E_VERSION, OK, Output, error_clear, error_set, min64,
    output_append, output_clear, output_init, output_release, raise_error,
)
from pynori_core.encoding cimport (
    BLITTABLE_OBJECT, BLITTABLE_STRING, BlittableValue, Builder, blittable_count, blittable_get, blittable_root,
    blittable_string, blittable_validate,
)
from pynori_core.trees cimport SET_ALL, IndexEntry, RowScan, scan_next, scan_start, table_find

cdef const char* MAGIC = "PIF"
cdef enum:
    SENT_BYTES_MAX = 133169152         # 127 MB: with its message, within CHANNEL_FRAME_SIZE_BYTES_MAX
    INTERIM_BYTES_MAX = 66060288       # 63 MB: a larger version does not fit a frame beside its revision


# ---- writing

cdef struct Sender:                    # one call of `outgoing`
    Snapshot* snapshot
    Output output                      # the frame
    uint64_t since
    int skip_count                     # entries of `skip`
    VectorEntry skip[256]              # what the receiver has (VECTOR_ENTRIES_MAX)
    int own_count                      # entries of `own`
    VectorEntry own[256]               # counters of cluster-wide transactions that the receiver applies, from there on
    const uint8_t* buckets             # that the receiver holds; NULL: all
    uint64_t until_ticks               # an item that was changed later waits; 0: none does
    uint64_t until_etag                # up to which no item waits
    uint64_t waiting_ticks             # of the item that waits
    uint64_t items_max
    uint64_t bytes_max
    uint64_t items
    uint64_t skipped
    uint64_t rows                      # looked at
    uint64_t last_etag                 # up to which everything is in the frame or skipped
    bint ended
    bint is_agreed                     # the frame is for a strong database's members, which share index output
    uint8_t version                    # that this frame needs
    # Where the user transaction began that is being written; what does not fit goes back to it.
    uint64_t user_txn
    uint64_t begin_size
    uint64_t begin_items
    uint64_t begin_skipped
    uint64_t begin_etag


cdef int frame_write(Sender* sender, const Item* item, uint8_t kind, uint32_t flags, const VectorEntry* vector,
                     int vector_count) noexcept nogil:
    cdef Output* output = &sender.output
    cdef CollectionRecord record
    cdef FrameItem header
    cdef const uint8_t* name = NULL
    cdef size_t name_size = 0
    cdef int code = OK
    if item.header.collection or not kind_extends(kind):
        code = collection_read(&sender.snapshot.tables, item.header.collection, &record, &name, &name_size)
    if code != OK:
        return E_CORRUPT if code == E_NOT_FOUND else code
    if flags & ITEM_INTERIM if kind_extends(kind) else item.name_size:
        sender.version = FRAME_VERSION_CONTENT
    elif sender.version == FRAME_VERSION and (kind_extends(kind) or flags > ITEM_FLAGS_PLAIN):
        sender.version = FRAME_VERSION_EXTENDED
    memset(&header, 0, sizeof(FrameItem))
    header.kind = kind
    header.id_size = item.header.id_size
    header.flags = flags
    header.vector_count = <uint16_t>vector_count
    header.collection_size = <uint16_t>name_size
    header.name_size = <uint32_t>item.name_size
    header.body_size = <uint32_t>item.body_size
    header.last_modified = item.header.last_modified
    header.size = <uint32_t>(sizeof(FrameItem) + vector_count * sizeof(VectorEntry) + name_size + header.id_size
                             + item.name_size + item.body_size)
    output_append(output, &header, sizeof(FrameItem))
    output_append(output, vector, vector_count * sizeof(VectorEntry))
    output_append(output, name, name_size)
    output_append(output, item.id, header.id_size)
    output_append(output, item.name, item.name_size)
    output_append(output, item.body, item.body_size)
    sender.items += 1
    return output.failure


cdef int send_item(Sender* sender, const Item* item, const VectorEntry* vector, int count) noexcept nogil:
    cdef uint8_t kind = item.header.kind
    cdef int code = OK
    if not kind_extends(kind):
        return send_version(sender, item[0], 0, vector, count)
    if may_have_interim(item):
        code = send_interim(sender, item[0], vector, count)
    elif may_have_boundary(sender, item):
        code = send_boundary(sender, item, vector, count)
    return code if code != OK else frame_write(sender, item, kind, item.header.flags, vector, count)


cdef int send_version(Sender* sender, Item item, uint32_t flags, const VectorEntry* vector, int count) noexcept nogil:
    cdef Builder* builder = NULL
    cdef int code = OK
    flags |= item.header.flags & (ITEM_FLAGS_VERSION | ITEM_HAS_REVISIONS | ITEM_FROM_INDEX)
    if item.header.flags & ITEM_FLAGS_LISTS and item.body_size:
        builder = builder_borrow()
        if builder == NULL:
            return E_NO_MEMORY
        code = document_relist(builder, item.body, item.body_size, NULL)
        item.body = builder.data
        item.body_size = builder.size
    if code == OK:
        code = frame_write(sender, &item, sole_kind(item.body_size), flags, vector, count)
    if builder != NULL:
        builder_return(builder)
    return code


cdef int send_interim(Sender* sender, Item revision, const VectorEntry* vector, int count) noexcept nogil:
    """A version that a later transaction has replaced is sent from its revision, so its own transaction is whole."""
    cdef DocumentTables* tables = &sender.snapshot.tables
    cdef VectorEntry later[VECTOR_ENTRIES_MAX]
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef IndexEntry entry
    cdef Item item
    cdef int code = table_find(&tables.items, INDEX_ID, key,
                               identifier_key(revision.id, min64(revision.header.id_size, ID_SIZE_MAX), key), &entry)
    if code != OK or entry.row_id < revision.etag or made_there(sender, vector, count):
        return OK if code == E_NOT_FOUND else code
    code = snapshot_row(sender.snapshot, &entry, &item)
    if code != OK or item.header.user_txn == revision.header.user_txn or vector_compare(
            later, item_vector(tables, &item, later), vector, count) not in (VECTOR_NEWER, VECTOR_EQUAL):
        return code
    # Made after the content that the document still has, it has changed only extensions too.
    revision.name, revision.name_size = item.name, item.name_size
    if vector_compare(content_vector(item.name), content_vector_count(item.name_size), vector, count) != VECTOR_OLDER:
        revision.name_size = 0
    if revision.header.flags & ITEM_DELETE_REVISION:
        revision.body_size = 0
    return send_version(sender, revision, ITEM_INTERIM, vector, count)


cdef int send_boundary(Sender* sender, const Item* segment, const VectorEntry* vector, int count) noexcept nogil:
    """A segment may have been split, and its second half may wait for as long as appends keep it young.

    The boundary tells where the next segment starts, so the receiver keeps the entries that it has from there on.
    """
    cdef VectorEntry later[VECTOR_ENTRIES_MAX]
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef ExtensionWalk walk
    cdef int code = OK
    extension_walk(&walk, &sender.snapshot.tables, ITEM_SEGMENT, key,
                   identifier_key(segment.id, min64(segment.header.id_size, ID_SIZE_MAX), key), segment.name,
                   segment.name_size - sizeof(int64_t))
    extension_seek(&walk, segment.name, segment.name_size)
    walk.deletions = walk.beyond = True
    while code == OK:
        code = extension_next(&walk)
        if code == OK and (walk.item.body_size or walk.item.etag > segment.etag):
            break
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    if vector_compare(later, item_vector(&sender.snapshot.tables, &walk.item, later), vector, count) != VECTOR_NEWER:
        return OK
    walk.item.header, walk.item.id, walk.item.body_size = segment.header, segment.id, 0
    return frame_write(sender, &walk.item, ITEM_SEGMENT, ITEM_INTERIM, vector, count)


cdef bint stays_here(const Sender* sender, const Item* item, const VectorEntry* vector, int count) noexcept nogil:
    """Return whether an item is omitted: the receiver has it or something newer, or it is never replicated.

    A change vector cannot show who has an item that a rule has created, because the item has no entry of its own in it.
    A version in conflict may be a deletion that the receiver has dropped since, so it must be sent again together with
    the other version.
    """
    cdef uint8_t travels = kind_traits(item.header.kind).travels
    if item.header.flags & ITEM_FROM_INDEX and not sender.is_agreed:
        return True
    if sender.buckets != NULL and is_for_another_shard(sender, item):
        return True
    if item.header.flags & ITEM_FLAGS_LATE or travels != TRAVELS_ONCE:
        return travels == TRAVELS_NEVER
    # A tombstone is sent anyway, so that a vector that counts its row proves that it has arrived (`follows_tombstone`).
    if item.header.kind == ITEM_DOCUMENT and made_there(sender, vector, count):
        return True
    return sender.skip_count > 0 and skipped(sender, vector, count)


cdef bint is_for_another_shard(const Sender* sender, const Item* item) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    return is_foreign(sender.buckets, key, identifier_key(item.id, min64(item.header.id_size, ID_SIZE_MAX), key))


cdef bint skipped(const Sender* sender, const VectorEntry* vector, int count) noexcept nogil:
    cdef VectorOrder order = vector_compare(vector, count, sender.skip, sender.skip_count)
    return order == VECTOR_OLDER or order == VECTOR_EQUAL


cdef bint made_there(const Sender* sender, const VectorEntry* vector, int count) noexcept nogil:
    """Return whether the receiver produces this version itself, by applying a cluster-wide transaction to its data."""
    cdef VectorEntry rest[VECTOR_ENTRIES_MAX]
    cdef int left
    if sender.own_count == 0:
        return False
    memcpy(rest, vector, <size_t>count * sizeof(VectorEntry))
    left = vector_without(rest, count, sender.own, sender.own_count)
    return vector_raft(rest, left) < vector_raft(vector, count) and (left == 0 or skipped(sender, rest, left))


cdef inline bint is_full(const Sender* sender) noexcept nogil:
    return sender.items > 0 and (sender.items >= sender.items_max or sender.output.size >= sender.bytes_max)


cdef inline bint may_have_interim(const Item* item) noexcept nogil:
    return item.header.kind == ITEM_REVISION and 0 < item.body_size <= INTERIM_BYTES_MAX \
        and not item.header.flags & ITEM_FLAGS_LATE


cdef inline bint may_have_boundary(const Sender* sender, const Item* item) noexcept nogil:
    return item.header.kind == ITEM_SEGMENT and sender.until_ticks != 0


cdef bint has_room(const Sender* sender, const Item* item) noexcept nogil:
    """Return whether the item fits the receiver's hard limits.

    Revisions and deletions of extensions can make a transaction arbitrarily large. Such a transaction is split."""
    cdef uint64_t copies = 1 + (may_have_interim(item) or may_have_boundary(sender, item))
    return sender.items == 0 or (
        sender.items + copies <= <uint64_t>FRAME_ITEMS_MAX
        and sender.output.size + copies * item.body_size <= SENT_BYTES_MAX)


cdef void send_begin_txn(Sender* sender, uint64_t user_txn) noexcept nogil:
    sender.user_txn = user_txn
    sender.begin_size = sender.output.size
    sender.begin_items = sender.items
    sender.begin_skipped = sender.skipped
    sender.begin_etag = sender.last_etag


cdef bint send_overflows(const Sender* sender) noexcept nogil:
    """Return whether the current transaction exceeds the frame's limits and is not the first one in the frame."""
    return sender.begin_items > 0 and (sender.items > sender.items_max or sender.output.size > sender.bytes_max)


cdef void send_undo_txn(Sender* sender) noexcept nogil:
    sender.output.size = sender.begin_size
    sender.output.failure = OK
    sender.items = sender.begin_items
    sender.skipped = sender.begin_skipped
    sender.last_etag = sender.begin_etag


cdef int send_items(Sender* sender) noexcept nogil:
    """Append whole user transactions up to the limits. Only the first may exceed them, or be split by `has_room`."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef RowScan scan
    cdef Item item
    cdef int count
    cdef int code = scan_start(&scan, &sender.snapshot.tables.items, SET_ALL, sender.since + 1, False)
    while code == OK:
        code = scan_next(&scan)
        if code == OK:
            code = item_decode_head(&sender.snapshot.txn, scan.row_id, &scan.row, &item)
        if code != OK:
            break
        if item.header.user_txn != sender.user_txn:
            if is_full(sender) or sender.rows >= OUTGOING_ROWS_MAX:
                return OK
            send_begin_txn(sender, item.header.user_txn)
        count = item_vector(&sender.snapshot.tables, &item, vector)
        if stays_here(sender, &item, vector, count):
            sender.skipped += 1
        elif 0 < sender.until_ticks < item.header.last_modified and item.etag > sender.until_etag:
            sender.waiting_ticks = item.header.last_modified
            send_undo_txn(sender)
            return OK
        elif not has_room(sender, &item):
            if sender.begin_items:
                send_undo_txn(sender)
            return OK
        else:
            code = item_read_body(&sender.snapshot.txn, &item) or send_item(sender, &item, vector, count)
            if send_overflows(sender):
                send_undo_txn(sender)
                return OK
        sender.rows += 1
        sender.last_etag = item.etag
    sender.ended = code == E_NOT_FOUND
    return OK if sender.ended else code


cdef int send(Sender* sender, VectorEntry* vector, int* vector_count) noexcept nogil:
    """Build the whole frame, and set `vector` to the database's change vector in the snapshot."""
    cdef FrameHeader header
    cdef DatabaseState state
    cdef int code
    memset(&header, 0, sizeof(FrameHeader))
    output_append(&sender.output, &header, sizeof(FrameHeader))
    sender.last_etag = sender.since
    sender.begin_etag = sender.since
    code = state_read(&sender.snapshot.tables, &state)
    if code == OK and sender.since < state.last_etag:
        code = send_items(sender)
    elif code == OK:
        sender.ended = True
    if code != OK:
        return code
    if sender.ended:
        sender.last_etag = state.last_etag
    memcpy(header.magic, MAGIC, 3)
    header.version = sender.version
    header.items = <uint32_t>sender.items
    header.size = sender.output.size
    if sender.output.failure != OK:
        return sender.output.failure
    memcpy(sender.output.data, &header, sizeof(FrameHeader))
    vector_count[0] = tables_vector(&sender.snapshot.tables, vector)
    return OK if vector_count[0] >= 0 else -vector_count[0]


cdef int frame_of_changes(const DocumentTables* tables, uint64_t since, Output* frame) noexcept nogil:
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef int vector_count = 0
    cdef Snapshot view
    cdef Sender sender
    memset(&view, 0, sizeof(Snapshot))
    view.txn = tables.items.txn[0]
    tables_bind(tables, &view.txn, &view.tables)
    output_clear(frame)
    memset(&sender, 0, sizeof(Sender))
    sender.snapshot = &view
    sender.output = frame[0]
    sender.is_agreed = True
    sender.since = since
    sender.version = FRAME_VERSION
    sender.items_max = FRAME_ITEMS_MAX
    sender.bytes_max = FRAME_BYTES_MAX
    cdef int code = send(&sender, vector, &vector_count)
    frame[0] = sender.output
    return E_TOO_LARGE if code == OK and not sender.ended else code


cdef bytes frame_contents(const Output* frame):
    """A ContentName for each attachment in a frame that was made here, also for those that revisions list."""
    cdef bytearray names = bytearray()
    cdef size_t offset = sizeof(FrameHeader)
    cdef const FrameItem* item
    cdef const uint8_t* body
    cdef BlittableValue listed
    cdef ContentName content
    cdef size_t index
    while offset < frame.size:
        item = <const FrameItem*>(frame.data + offset)
        offset += item.size
        body = frame.data + offset - item.body_size
        if item.kind == ITEM_ATTACHMENT and attachment_decode(body, item.body_size) != NULL:
            names += (<const char*>body)[:sizeof(ContentName)]
        elif item.flags & ITEM_HAS_ATTACHMENTS and metadata_get(body, item.body_size, "@attachments", &listed):
            for index in range(blittable_count(&listed)):
                if content_listed(&listed, index, &content):
                    names += (<const char*>&content)[:sizeof(ContentName)]
    return bytes(names)


@cython.final
cdef class Outgoing:
    """A frame for another instance, and the position in the item stream that it reaches."""
    cdef readonly bytes frame
    cdef readonly bytes contents       # that the receiver needs before the frame: digest and size (u64) of each
    cdef readonly Py_ssize_t items
    cdef readonly Py_ssize_t skipped
    cdef readonly uint64_t last_etag
    cdef readonly uint64_t waiting_ticks  # the time of the next item, if it is too young; else 0
    cdef readonly bint ended
    cdef readonly str vector

    def __repr__(self):
        return f"Outgoing(items={self.items}, skipped={self.skipped}, last_etag={self.last_etag}, ended={self.ended})"


def outgoing(DocumentStore store not None, uint64_t since, str skip not None, uint64_t items_max, uint64_t bytes_max,
             str own not None="", uint64_t until_ticks=0, uint64_t until_etag=0, bytes buckets=None):
    """Return a frame of the items after the etag `since`, without those that the change vector `skip` covers.

    The frame holds whole user transactions: the first one, and more within `items_max` items and `bytes_max` bytes. The
    next call continues from `last_etag`. If `ended` is set, nothing followed, and `vector` is the database's vector
    then.
    own: the counters of cluster-wide transactions from which on the receiver applies those transactions itself.
    until_ticks: unless 0, the frame ends before the first transaction after `until_etag` with a later change, and may
    be empty. buckets: the receiver's buckets, if it is a shard.
    Blocks without the GIL. Raises: InvalidArgument, CorruptError.
    """
    cdef Sender sender
    cdef Snapshot snapshot
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef char text[VECTOR_TEXT_MAX]
    cdef ErrorDetail error
    cdef Text skip_text = text_of(skip)
    cdef Text own_text = text_of(own)
    cdef int vector_count = 0
    cdef int code
    cdef Outgoing made
    memset(&sender, 0, sizeof(Sender))
    error_clear(&error)
    sender.skip_count = vector_parse(<const char*>skip_text.data, skip_text.size, sender.skip, VECTOR_ENTRIES_MAX)
    sender.own_count = vector_parse(<const char*>own_text.data, own_text.size, sender.own, VECTOR_ENTRIES_MAX)
    if sender.skip_count < 0 or sender.own_count < 0:
        error_set(&error, E_INVALID, b"the receiver's change vector is invalid")
        raise_error(&error)
    sender.since = since
    sender.buckets = bucket_bits(buckets)
    sender.version = FRAME_VERSION
    sender.until_ticks = until_ticks
    sender.until_etag = until_etag
    sender.items_max = min64(items_max, FRAME_ITEMS_MAX)
    sender.bytes_max = min64(bytes_max, FRAME_BYTES_MAX)
    sender.snapshot = &snapshot
    output_init(&sender.output, FRAME_BYTES_MAX)
    store_enter_or_raise(store)
    try:
        with nogil:
            code = snapshot_begin(store, &snapshot)
            if code == OK:
                code = send(&sender, vector, &vector_count)
        exception = snapshot_exception(&snapshot, code) if code != OK else None
        snapshot_end(&snapshot)
        if exception is not None:
            raise exception
        made = Outgoing.__new__(Outgoing)
        made.contents = frame_contents(&sender.output) if sender.version != FRAME_VERSION else b""
        made.frame = PyBytes_FromStringAndSize(<const char*>sender.output.data, <Py_ssize_t>sender.output.size)
    finally:
        output_release(&sender.output)
        store_leave_or_raise(store)
    made.items = <Py_ssize_t>sender.items
    made.skipped = <Py_ssize_t>sender.skipped
    made.last_etag = sender.last_etag
    made.waiting_ticks = sender.waiting_ticks
    made.ended = sender.ended
    made.vector = text[:vector_format(vector, vector_count, text)].decode("ascii")
    return made


# ---- reading

cdef int refuse(ErrorDetail* error, int code, size_t position, const char* what) noexcept nogil:
    error_set(error, code, b"invalid frame of items at byte %zu: %s", position, what)
    error.offset = position
    return code


cdef int frame_open(const uint8_t* frame, size_t size, uint32_t* items, ErrorDetail* error) noexcept nogil:
    cdef FrameHeader header
    if size < sizeof(FrameHeader) or memcmp(frame, MAGIC, 3):
        return refuse(error, E_INVALID, 0, b"it has no frame header")
    memcpy(&header, frame, sizeof(FrameHeader))
    if not FRAME_VERSION <= header.version <= FRAME_VERSION_CONTENT:
        return refuse(error, E_VERSION, 3, b"its version is not 1, 2 or 3, which this build supports")
    if header.size != size or size > FRAME_BYTES_MAX:
        return refuse(error, E_INVALID, 8, b"its size is wrong, or exceeds FRAME_BYTES_MAX")
    if header.items > FRAME_ITEMS_MAX or header.items > size // sizeof(FrameItem):
        return refuse(error, E_INVALID, 4, b"it cannot hold that many items (FRAME_ITEMS_MAX)")
    items[0] = header.items
    return OK


# Validate the item at `position`, point `parts` into it, and advance `position` to the next item.
cdef int frame_read(const uint8_t* frame, size_t size, size_t* position, VersionParts* parts,
                    ErrorDetail* error) noexcept nogil:
    cdef size_t here = position[0]
    cdef FrameItem header
    cdef uint64_t told
    cdef uint32_t known = ITEM_FLAGS_PLAIN
    cdef uint8_t version = (<const FrameHeader*>frame).version
    cdef bint extends = False
    if size - here < sizeof(FrameItem):
        return refuse(error, E_INVALID, here, b"an item is truncated")
    memcpy(&header, frame + here, sizeof(FrameItem))
    if version >= FRAME_VERSION_EXTENDED:
        extends = kind_extends(header.kind) and KINDS[header.kind].travels != TRAVELS_NEVER
        if header.kind == ITEM_REVISION:
            known = (ITEM_INTERIM - 1) | ITEM_CREATION
        elif not extends:
            known = ITEM_FLAGS_VERSION | ITEM_HAS_REVISIONS | ITEM_INTERIM | ITEM_FROM_INDEX
        elif version == FRAME_VERSION_CONTENT and header.kind == ITEM_SEGMENT and header.body_size == 0:
            known |= ITEM_INTERIM
    told = sizeof(FrameItem) + header.vector_count * sizeof(VectorEntry)
    told += <uint64_t>header.collection_size + header.id_size + header.name_size + header.body_size
    if told != header.size or header.size > size - here:
        return refuse(error, E_INVALID, here, b"the sizes of an item contradict each other")
    if header.reserved or header.last_modified > TICKS_MAX or header.name_size > UINT16_MAX \
            or (header.name_size and not extends and version < FRAME_VERSION_CONTENT):
        return refuse(error, E_INVALID, here, b"an item has an invalid timestamp or field")
    if header.flags & ~known:
        return refuse(error, E_VERSION, here, b"an item has flags that this build does not know")
    if header.kind != sole_kind(header.body_size) and not extends:
        return refuse(error, E_INVALID, here, b"an item is neither a document nor a deletion")
    position[0] = here + header.size
    memset(parts, 0, sizeof(VersionParts))
    parts.order.last_modified = header.last_modified
    parts.order.flags = header.flags
    parts.order.kind = header.kind
    parts.order.name_size = <uint16_t>header.name_size
    parts.vector = <const VectorEntry*>(frame + here + sizeof(FrameItem))
    parts.vector_count = header.vector_count
    parts.collection = <const uint8_t*>(parts.vector + header.vector_count)
    parts.collection_size = header.collection_size
    parts.id = parts.collection + header.collection_size
    parts.id_size = header.id_size
    parts.body = parts.id + header.id_size
    parts.body_size = <size_t>header.name_size + header.body_size
    if extends and not extension_valid(header.kind, parts.body, header.name_size, parts.body + header.name_size,
                                       header.body_size):
        return refuse(error, E_INVALID, here, b"the name or the body of an extension is invalid for its kind")
    return check_parts(parts, here, error)


cdef int check_parts(const VersionParts* parts, size_t here, ErrorDetail* error) noexcept nogil:
    cdef bint extends = kind_extends(parts.order.kind)
    cdef bint is_document = not extends or (parts.order.kind == ITEM_REVISION and parts.body_size > REVISION_NAME_SIZE)
    cdef size_t name_size = parts.order.name_size
    cdef ErrorDetail found
    error_clear(&found)
    if not 0 < parts.vector_count < VECTOR_ENTRIES_MAX or not vector_valid(parts.vector, parts.vector_count):
        return refuse(error, E_INVALID, here, b"the change vector of an item is invalid")
    if not <size_t>is_document <= parts.collection_size <= COLLECTION_NAME_SIZE_MAX or utf8_valid(
            parts.collection, parts.collection_size) != parts.collection_size:
        return refuse(error, E_INVALID, here, b"the collection name of an item is invalid")
    if not 0 < parts.id_size <= ID_SIZE_MAX or utf8_valid(parts.id, parts.id_size) != parts.id_size \
            or identifier_check(parts.id, parts.id_size, &found) != OK:
        return refuse(error, E_INVALID, here, b"the id of an item is invalid")
    if extends:
        return OK
    if name_size and not content_version_valid(parts.body, name_size, parts.vector, parts.vector_count):
        return refuse(error, E_INVALID, here, b"the content version of an item is invalid")
    if parts.body_size == name_size:
        return OK
    if blittable_validate(parts.body + name_size, parts.body_size - name_size, &found) != OK:
        return refuse(error, E_INVALID, here, b"the body of an item is not a document")
    if not states_collection(parts):
        return refuse(error, E_INVALID, here, b"a document and its item name different collections")
    return OK


# Return whether the document's `@collection` matches the collection name of its item, ignoring case.
cdef bint states_collection(const VersionParts* parts) noexcept nogil:
    cdef uint8_t stated_key[ID_KEY_SIZE_MAX]
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef BlittableValue root
    cdef BlittableValue metadata
    cdef BlittableValue value
    cdef const uint8_t* stated = b"@empty"
    cdef size_t stated_size = 6
    cdef size_t size
    if blittable_root(parts.body + parts.order.name_size, parts.body_size - parts.order.name_size, &root) != OK \
            or root.type != BLITTABLE_OBJECT:
        return False
    if blittable_get(&root, "@metadata", 9, &metadata) == OK and blittable_get(
            &metadata, "@collection", 11, &value) == OK and value.type == BLITTABLE_STRING:
        blittable_string(&value, &stated, &stated_size)
        if stated_size == 0:
            stated = b"@empty"
            stated_size = 6
    if stated_size > COLLECTION_NAME_SIZE_MAX:
        return False
    size = identifier_key(parts.collection, parts.collection_size, key)
    return identifier_key(stated, stated_size, stated_key) == size and memcmp(key, stated_key, size) == 0


cdef bytes empty_frame():
    cdef FrameHeader header
    memset(&header, 0, sizeof(FrameHeader))
    memcpy(header.magic, MAGIC, 3)
    header.version = FRAME_VERSION
    header.size = sizeof(FrameHeader)
    return PyBytes_FromStringAndSize(<const char*>&header, sizeof(FrameHeader))


EMPTY_FRAME = empty_frame()            # of no items: for a vector or a position alone


def add_frame(Batch batch not None, const uint8_t[::1] frame not None, str vector not None="", bint is_agreed=False):
    """Add the items of a frame to a batch, as versions that another instance made; all are checked first.

    vector: everything that it counts has been brought here with these items, and every write from then on states it.
    is_agreed: the frame is of a strong database's commit, so it may have the output of indexes.
    Raises: InvalidArgument, VersionError: the frame is wrong, the message says where; nothing is added then.
    """
    cdef Output records
    cdef Output before
    cdef VersionParts parts
    cdef ErrorDetail error
    cdef const uint8_t* bytes_ = &frame[0] if frame.shape[0] else NULL
    cdef size_t size = <size_t>frame.shape[0]
    cdef size_t position = sizeof(FrameHeader)
    cdef size_t body_bytes = 0
    cdef uint32_t items = 0
    cdef uint32_t _index
    cdef int code
    cdef VectorEntry known[VECTOR_ENTRIES_MAX]
    cdef Text vector_text = text_of(vector)
    cdef int known_count = vector_parse(<const char*>vector_text.data, vector_text.size, known, VECTOR_ENTRIES_MAX)
    error_clear(&error)
    if known_count < 0:
        error_set(&error, E_INVALID, b"the sender's change vector is invalid")
        raise_error(&error)
    batch.check_handed_over()
    # A record is an item, its header and two keys, each at most half as long again as what it is made of.
    output_init(&records, 3 * <size_t>FRAME_BYTES_MAX)
    try:
        with nogil:
            output_append(&records, batch.records.data, batch.records.size)
            code = frame_open(bytes_, size, &items, &error)
            for _index in range(items):
                if code == OK:
                    code = frame_read(bytes_, size, &position, &parts, &error)
                if code == OK and parts.order.flags & ITEM_FROM_INDEX and not is_agreed:
                    code = refuse(&error, E_VERSION, position, b"an item has flags that this build does not know")
                if code == OK:
                    body_bytes += parts.body_size
                    code = command_version(&records, &parts, &error)
            if code == OK and position != size:
                code = refuse(&error, E_INVALID, position, b"there is data after its last item")
        if code == OK:
            before = batch.records
            batch.records = records
            records = before
    finally:
        output_release(&records)
    if code != OK:
        raise_error(&error)
    batch.count += items
    batch.body_bytes += body_bytes
    if known_count:
        batch.add_known(known, known_count)

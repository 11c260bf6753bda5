"""The steps for writing extensions that all their kinds share, and the table of each kind's own functions.

An *extension* is a row that belongs to an id, such as a revision, a counter, an attachment or a part of a time
series. It is found by its kind, the id of its *owner*, and its name. A row with an empty body is a *deletion*, which
replicates like any other row. *Erasing* a row leaves no such trace.

`extension_put` writes a change made on this instance. `extension_accept` takes an `Arrival`, a row from another
instance, and compares change vectors to ignore it, store it, or merge it with the local row.

The file of each kind fills in its row of HOOKS. Every hook is optional and returns an ErrorCode. A body that is
passed to these functions must not point into a page, because writes move the bytes of pages. A name may.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memmove

from pynori_core.base cimport (
    E_CONFLICT, E_INVALID, E_NOT_FOUND, E_TOO_LARGE, OK, Output, error_set, max64, min64, output_append, output_clear,
)
from pynori_core.documents cimport (
    COVER_DELETION, EXTENSION_NAME_SIZE_MAX, ID_SIZE_MAX, ITEM_KEY_SIZE_MAX, ITEM_RESOLVED, ITEM_REVISION, KINDS,
    REFUSAL_NO_DOCUMENT, SET_DELETIONS, TRAVELS_NEVER, VECTOR_CONFLICT, VECTOR_ENTRIES_MAX, VECTOR_EQUAL, VECTOR_NEWER,
    VECTOR_OLDER, CommandFailure, Cover, ExtensionWalk, Item, PurgeOrder, VectorEntry, VectorOrder, extension_find,
    extension_key, extension_link, extension_retire, extension_unlink, extension_walk, identifier_key, item_vector,
    key_order, vector_compare, vector_merge,
)
from pynori_core.encoding cimport BlittableValue, Builder
from pynori_core.trees cimport IndexEntry, set_next

cdef enum:                             # flags of the deletions that expiration makes
    DOCUMENT_EXPIRED = 128             # ITEM_ARCHIVED, which no other deletion has
    EXTENSION_EXPIRED = 1              # ITEM_FROM_CLUSTER, which no other extension has

cdef struct Owner:                     # the id whose extensions are written
    uint8_t id[512]                    # as the document spells it, if there is one (ID_SIZE_MAX)
    size_t id_size
    uint8_t key[768]                   # ID_KEY_SIZE_MAX
    size_t key_size
    uint32_t collection                # 0: none is known
    bint exists                        # it is a document
    bint conflicted
    bint relist                        # the names in its metadata may have to change
    const VectorEntry* expiry          # while its extensions end with it by expiration: the vector of its tombstone
    int expiry_count

cdef struct Arrival:                   # an extension with the change vector that it is to have
    uint8_t kind
    const uint8_t* name
    size_t name_size
    const uint8_t* body
    size_t body_size                   # 0: a deletion
    const VectorEntry* vector
    int vector_count
    uint64_t last_modified
    uint32_t flags                     # ItemFlag

# The body of what two concurrent rows become; the same whichever of them is here.
ctypedef int (*Merge)(Writer* writer, const Item* here, const Arrival* arrival, Output* body) noexcept nogil
ctypedef int (*Lister)(Writer* writer, Owner* owner, Builder* builder) noexcept nogil

cdef struct ExtensionHooks:
    # A command of Batch.extend. What it appends to writer.answer is the payload of its result.
    int (*execute)(Writer* writer, Owner* owner, const uint8_t* payload, size_t size,
                   CommandFailure* failure) noexcept nogil
    # A row of another instance, whose document may come later. It refuses nothing.
    int (*receive)(Writer* writer, Owner* owner, const Arrival* arrival) noexcept nogil
    Lister names                       # the elements of its list in a document's metadata; it only reads
    Lister snapshot                    # the properties of what a revision keeps of it; it only reads
    # The document was deleted: end this row, of which `item` is a copy.
    int (*drop)(Writer* writer, Owner* owner, const Item* item) noexcept nogil
    # A revision with this list of attachments came (1) or went (-1).
    int (*retain)(Writer* writer, const BlittableValue* attachments, int change) noexcept nogil

cdef ExtensionHooks HOOKS[11]          # ITEM_KINDS


# ---- owners

cdef void owner_name(Owner* owner, const uint8_t* id, size_t id_size, uint32_t collection) noexcept nogil:
    memmove(owner.id, id, id_size)
    owner.id_size = id_size
    owner.key_size = identifier_key(owner.id, id_size, owner.key)
    owner.collection = collection
    owner.exists = owner.conflicted = owner.relist = False
    owner.expiry, owner.expiry_count = NULL, 0


cdef int owner_subject(Writer* writer, Owner* owner, Subject* subject) noexcept nogil:
    """Look up the current state of the owner's document."""
    subject_begin(writer, subject, owner.id, owner.id_size, owner.key, owner.key_size)
    return subject_find(writer, subject)


cdef int owner_open(Writer* writer, Owner* owner, const uint8_t* id, size_t id_size) noexcept nogil:
    cdef Subject subject
    cdef Item item
    cdef int code
    if not 0 < id_size <= ID_SIZE_MAX:
        return E_INVALID
    owner_name(owner, id, id_size, 0)
    code = owner_subject(writer, owner, &subject)
    if code != OK or not subject.found:
        return code
    code = subject_row(writer, &subject, &item)
    if code == OK:
        owner_name(owner, item.id, min64(item.header.id_size, ID_SIZE_MAX), subject.cover.collection)
        owner.exists = subject.exists
        owner.conflicted = subject.conflicted
    return code


cdef int owner_require(Writer* writer, Owner* owner, CommandFailure* failure) noexcept nogil:
    cdef int shown = <int>min64(owner.id_size, 120)
    if owner.exists:
        return OK
    if owner.conflicted:
        error_set(&failure.detail, E_CONFLICT, b"Conflict detected on '%.*s', conflict must be resolved before the "
                  b"document will be accessible.", shown, owner.id)
        return E_CONFLICT
    error_set(&failure.detail, E_INVALID, b"Document '%.*s' does not exist.", shown, owner.id)
    failure.detail.offset = REFUSAL_NO_DOCUMENT
    return E_INVALID


cdef void owner_walk(Writer* writer, Owner* owner, uint8_t kind, ExtensionWalk* walk) noexcept nogil:
    extension_walk(walk, &writer.tables, kind, owner.key, owner.key_size, NULL, 0)


# ---- one row

cdef int extension_subject(Writer* writer, Owner* owner, uint8_t kind, const uint8_t* name, size_t name_size,
                           uint8_t* key, Subject* subject) noexcept nogil:
    """Look up an extension. `key` has ITEM_KEY_SIZE_MAX bytes, and must live as long as the subject is used."""
    if name_size > EXTENSION_NAME_SIZE_MAX:
        return E_TOO_LARGE
    subject_begin(writer, subject, owner.id, owner.id_size, key,
                  extension_key(kind, owner.key, owner.key_size, name, name_size, key))
    subject.name = key + subject.key_size - name_size
    subject.name_size = name_size
    return subject_find(writer, subject)


cdef void extension_counted(Writer* writer, const Cover* cover, int change) noexcept nogil:
    writer.state.extension_rows[cover.kind - ITEM_REVISION] += change
    if cover.flags & COVER_DELETION:
        writer.state.extension_deletions[cover.kind - ITEM_REVISION] += change


cdef inline int extension_sound(Writer* writer, int code) noexcept nogil:
    """Turn E_NOT_FOUND and E_INVALID into E_CORRUPT, because here they mean that the tables are inconsistent."""
    return broken(writer, b"extensions, sets and index") if code == E_NOT_FOUND or code == E_INVALID else code


cdef int extension_append(Writer* writer, Owner* owner, uint8_t kind, Subject* subject,
                          int vector_count) noexcept nogil:
    cdef IndexEntry entry
    cdef int code
    if subject.body_size == 0:
        subject.fresh.flags = COVER_DELETION
    code = row_write(writer, subject, kind, owner.collection if KINDS[kind].owned else 0, vector_count, &entry)
    if code == OK and subject.found:
        code = extension_retire(&writer.tables, subject.key, subject.key_size, &subject.entry)
        extension_counted(writer, &subject.cover, -1)
    if code == OK:
        code = extension_link(&writer.tables, subject.key, subject.key_size, &entry)
        extension_counted(writer, &subject.fresh, 1)
    writer.state.is_extended = True
    writer.state.extension_etags[kind - ITEM_REVISION] = subject.etag
    writer.vector_count = vector_in_full(writer, subject.etag, vector_count)
    return extension_sound(writer, code)


cdef int extension_put(Writer* writer, Owner* owner, uint8_t kind, const uint8_t* name, size_t name_size,
                       const uint8_t* body, size_t body_size) noexcept nogil:
    """Write a local change, or a deletion if there is no body. Leave its change vector in writer.vector."""
    cdef uint8_t key[ITEM_KEY_SIZE_MAX]
    cdef Subject subject
    cdef int count = 0
    cdef int code = extension_subject(writer, owner, kind, name, name_size, key, &subject)
    if code != OK:
        return code
    subject.body = body
    subject.body_size = body_size
    if KINDS[kind].travels != TRAVELS_NEVER:
        count = vector_own(writer, &subject, owner.expiry, owner.expiry_count)
        subject.flags = EXTENSION_EXPIRED if owner.expiry_count else subject.flags
    return -count if count < 0 else extension_append(writer, owner, kind, &subject, count)


cdef int extension_store(Writer* writer, Owner* owner, const Arrival* arrival) noexcept nogil:
    """Write a row with exactly the given vector, time and flags, replacing any row of that name."""
    cdef uint8_t key[ITEM_KEY_SIZE_MAX]
    cdef Subject subject
    cdef int code = extension_subject(writer, owner, arrival.kind, arrival.name, arrival.name_size, key, &subject)
    return code if code != OK else extension_store_at(writer, owner, arrival, &subject)


cdef int extension_store_at(Writer* writer, Owner* owner, const Arrival* arrival, Subject* subject) noexcept nogil:
    memmove(writer.vector, arrival.vector, <size_t>arrival.vector_count * sizeof(VectorEntry))
    subject.body = arrival.body
    subject.body_size = arrival.body_size
    subject.last_modified = arrival.last_modified
    subject.flags = arrival.flags
    return extension_append(writer, owner, arrival.kind, subject, arrival.vector_count)


cdef int extension_erase(Writer* writer, Owner* owner, uint8_t kind, const uint8_t* name,
                         size_t name_size) noexcept nogil:
    """Take a row away, if it is there. Nobody who follows the item stream hears of it."""
    cdef uint8_t key[ITEM_KEY_SIZE_MAX]
    cdef Subject subject
    cdef int code = extension_subject(writer, owner, kind, name, name_size, key, &subject)
    if code != OK or not subject.found:
        return code
    extension_counted(writer, &subject.cover, -1)
    return extension_sound(writer, extension_unlink(&writer.tables, subject.key, subject.key_size, &subject.entry))


# ---- rows of other instances

cdef int extension_accept(Writer* writer, Owner* owner, const Arrival* arrival, Merge merge) noexcept nogil:
    """Ignore an old row, store a newer one, and merge a concurrent one. Without `merge`, `arrival_order` decides."""
    cdef VectorEntry seen[VECTOR_ENTRIES_MAX]
    cdef Arrival outcome = arrival[0]
    cdef VectorOrder order
    cdef Item here
    cdef int count
    cdef int code = extension_find(&writer.tables, arrival.kind, owner.key, owner.key_size, arrival.name,
                                   arrival.name_size, &here)
    if code == E_NOT_FOUND:
        if was_brought(writer, arrival.vector, arrival.vector_count):
            return OK
        owner.relist = True
        return extension_store(writer, owner, arrival)
    if code != OK:
        return code
    count = item_vector(&writer.tables, &here, seen)
    order = vector_compare(arrival.vector, arrival.vector_count, seen, count)
    if writer.is_following:  # The author has decided.
        owner.relist |= order != VECTOR_NEWER or (here.body_size == 0) != (arrival.body_size == 0)
        return extension_store(writer, owner, arrival)
    if order == VECTOR_OLDER or (order == VECTOR_EQUAL and arrival_order(arrival, &here) <= 0):
        return OK
    if arrival.flags & EXTENSION_EXPIRED and arrival.body_size == 0 and here.body_size:
        code = owner_renewed(writer, owner, arrival)
        if code != E_NOT_FOUND:
            return code if code != OK else extension_renew(writer, owner, &here, arrival.vector, arrival.vector_count)
    if order == VECTOR_CONFLICT:
        outcome.vector = seen
        outcome.vector_count = vector_merge(seen, count, VECTOR_ENTRIES_MAX - 1, arrival.vector, arrival.vector_count)
        code = E_TOO_LARGE if outcome.vector_count < 0 else extension_merge(writer, &here, arrival, merge, &outcome)
        if code != OK:
            return code
    if order != VECTOR_NEWER or (here.body_size == 0) != (outcome.body_size == 0):
        owner.relist = True
    return extension_store(writer, owner, &outcome)


cdef int owner_renewed(Writer* writer, Owner* owner, const Arrival* expiry) noexcept nogil:
    """Return OK if the document's content changed unseen by the expiration, so that it survives. Else E_NOT_FOUND."""
    cdef ContentVersion content
    cdef Subject subject
    cdef Item item
    cdef int code
    if not owner.exists:
        return OK if owner.conflicted else E_NOT_FOUND
    code = owner_subject(writer, owner, &subject) or subject_row(writer, &subject, &item)
    if code != OK:
        return code
    content_of_row(writer, &item, &content)
    return E_NOT_FOUND if vector_compare(content.vector, content.count, expiry.vector, expiry.vector_count) in (
        VECTOR_OLDER, VECTOR_EQUAL) else OK


cdef int extension_renew(Writer* writer, Owner* owner, const Item* here, const VectorEntry* seen,
                         int seen_count) noexcept nogil:
    """Rewrite a row with a new vector that also covers `seen`, such as its expiration, so that it replicates again."""
    cdef uint8_t kind = here.header.kind
    cdef uint8_t key[ITEM_KEY_SIZE_MAX]
    cdef Subject subject
    cdef int count
    output_clear(&writer.kept)
    output_append(&writer.kept, here.body, here.body_size)
    cdef int code = writer.kept.failure or extension_subject(writer, owner, kind, here.name, here.name_size, key,
                                                             &subject)
    if code != OK:
        return code
    subject.body, subject.body_size = writer.kept.data, writer.kept.size
    subject.last_modified = here.header.last_modified  # a concurrent write of the row is the later one
    count = vector_own(writer, &subject, seen, seen_count)
    return -count if count < 0 else extension_append(writer, owner, kind, &subject, count)


cdef int arrival_order(const Arrival* arrival, const Item* here) noexcept nogil:
    """Return a positive number if the arriving row wins. A body beats a deletion, then time and bytes decide."""
    if (arrival.body_size == 0) != (here.body_size == 0):
        return 1 if arrival.body_size else -1
    if arrival.last_modified != here.header.last_modified:
        return 1 if arrival.last_modified > here.header.last_modified else -1
    return key_order(arrival.body, arrival.body_size, here.body, here.body_size)


cdef int extension_merge(Writer* writer, const Item* here, const Arrival* arrival, Merge merge,
                         Arrival* outcome) noexcept nogil:
    cdef int code = OK
    outcome.flags |= ITEM_RESOLVED
    output_clear(&writer.kept)
    if merge != NULL:
        code = merge(writer, here, arrival, &writer.kept)
        outcome.last_modified = max64(arrival.last_modified, here.header.last_modified)
    elif arrival_order(arrival, here) < 0:
        output_append(&writer.kept, here.body, here.body_size)
        outcome.last_modified = here.header.last_modified
    else:
        return OK
    outcome.body = writer.kept.data
    outcome.body_size = writer.kept.size
    return code if code != OK else writer.kept.failure


# ---- the end of deletions

cdef int extensions_purge(Writer* writer, const PurgeOrder* order, uint32_t* gone) noexcept nogil:
    cdef Owner owner
    cdef Item item
    cdef uint64_t etag = 0
    cdef int code = OK
    while code == OK and gone[0] < order.count_max:
        code = set_next(&writer.tables.items, SET_DELETIONS, etag + 1, &etag)
        if code == E_NOT_FOUND or (code == OK and (etag > order.etag_max or etag >= writer.state.last_etag)):
            return OK
        if code == OK:
            code = version_row(writer, etag, &item)
        if code == OK:
            owner_name(&owner, item.id, min64(item.header.id_size, ID_SIZE_MAX), 0)
            code = extension_erase(writer, &owner, item.header.kind, item.name, item.name_size)
            writer.state.purged_etag = max64(writer.state.purged_etag, etag)
            gone[0] += 1
    return code

"""Keeps a document and its extensions consistent: its lists of names, its flags, its revisions, and its deletion.

A document is the *owner* of its attachments, counters, time series and revisions, which are separate rows. Every
version of a document is written through `document_write`. That updates the lists of names in its metadata, makes the
revisions that the rules call for (`revisions.pyx`), and on a deletion ends its other extensions.

To *relist* is to rebuild those lists from the rows that this instance has. It happens when the document is written,
or when an extension sets `owner.relist`. The lists are never replicated. So instances with the same rows have the
same lists, and the lists never cause a conflict.

Replicated rows arrive in *frames*, and a document's extensions may come before or after it. So relisting and ending
extensions are *deferred* to the end of the frame (`owners_settle`).

An *interim* version (ITEM_INTERIM) is one that another version follows, and it gets no revision.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, strlen

from pynori_core.base cimport (
    E_INVALID, E_NOT_FOUND, E_NO_MEMORY, OK, Output, error_set, likely, max64, output_append, output_byte, output_clear,
)
from pynori_core.documents cimport (
    CONFLICT_VERSIONS_MAX, COVER_LISTS, COVER_REVISED, COVER_SPELLING, ITEM_ARCHIVED, ITEM_ATTACHMENT, ITEM_CONFLICTED,
    ITEM_COUNTER, ITEM_CREATION, ITEM_FLAGS_LISTS, ITEM_FROM_INDEX, ITEM_FROM_OLD, ITEM_HAS_ATTACHMENTS,
    ITEM_HAS_REVISIONS, ITEM_INTERIM, ITEM_KINDS, ITEM_RESOLVED, ITEM_REVISION, ITEM_SERIES, KINDS, VECTOR_ENTRIES_MAX,
    Command, CommandFailure, ExtensionOrder, ExtensionWalk, Item, ResultHeader, VectorEntry, VersionOrder,
    builder_borrow, builder_return, conflict_read, document_relist, extension_find, extension_next, extension_resume,
    extensions_alive, item_decode, item_vector, key_order, sole_kind, vector_etag,
)
from pynori_core.encoding cimport (
    BlittableValue, Builder, blittable_count, blittable_property, blittable_root, builder_array_begin,
    builder_array_end, builder_begin, builder_finish, builder_name, builder_object_begin, builder_object_end,
)
from pynori_core.trees cimport Value

cdef enum Origin:                      # of a version that is written
    MADE_HERE
    MADE_UNREVISED                     # here, for other lists; neither it nor the version before gets a revision
    MADE_ANYWHERE                      # by the cluster or a resolution: each instance makes the same
    ARRIVED                            # from another instance
    RELISTED                           # it is here already, and gets other lists


cdef inline int document_write(Writer* writer, Subject* subject, uint32_t collection, int vector_count,
                               Origin origin) noexcept nogil:
    """Write a document or a tombstone like `row_append`, and also update its lists, revisions and extensions."""
    if likely(not writer.state.is_extended and not subject.conflicted and writer.former.size == 0
              and subject.flags < ITEM_HAS_REVISIONS):
        return document_append(writer, subject, collection, vector_count, origin)
    return document_write_extended(writer, subject, collection, vector_count, origin)


cdef inline int document_append(Writer* writer, Subject* subject, uint32_t collection, int vector_count,
                                Origin origin) noexcept nogil:
    """Store a version whose body and flags are final, with its entries in the value indexes and the schedule."""
    cdef bint may_refuse = origin == MADE_HERE and not subject.flags & ITEM_FROM_INDEX
    cdef int code = values_follow(writer, subject, collection, may_refuse)
    code = code or expiry_follow(writer, subject, subject.body_size)
    return code or row_append(writer, subject, sole_kind(subject.body_size), collection, vector_count)


cdef int document_write_extended(Writer* writer, Subject* subject, uint32_t collection, int vector_count,
                                 Origin origin) noexcept nogil:
    cdef bint listed = not subject.exists or subject.cover.flags & COVER_LISTS or origin == ARRIVED
    cdef bint enters_collection = not subject.exists or subject.cover.collection != collection
    cdef bint revises = False
    cdef RevisionRule rule
    cdef Owner owner
    cdef int code
    if origin == ARRIVED:
        code = rule_of_arrival(writer, collection, subject.last_modified, &rule)
    else:
        code = rule_of(writer, collection, &rule)
    owner_name(&owner, subject.id, subject.id_size, collection)
    owner.exists = subject.body_size != 0
    if code == OK and origin in (MADE_HERE, MADE_ANYWHERE):
        code = document_stay_archived(writer, subject)
    if code == OK and subject.body_size and listed and not subject.relisted:
        code = document_list(writer, &owner, subject)
    if code == OK:
        code = document_plan(writer, &owner, subject, &rule, origin, &revises)
    if subject.flags >= ITEM_HAS_REVISIONS:
        writer.state.is_extended = True
    if code == OK:
        code = document_append(writer, subject, collection, vector_count, origin)
    if writer.is_following:  # The commit has all rows that follow from this one.
        return code
    if code == OK and origin != RELISTED and (subject.flags & ITEM_HAS_REVISIONS or subject.body_size == 0):
        code = document_follow(writer, &owner, subject, vector_count, &rule, origin, revises)
    if code == OK and origin != MADE_HERE and enters_collection and subject.flags & ITEM_FLAGS_LISTS:
        code = extensions_relabel(writer, &owner)
    return code


cdef int document_plan(Writer* writer, Owner* owner, Subject* subject, const RevisionRule* rule, Origin origin,
                       bint* revises) noexcept nogil:
    """Decide whether the new version gets a revision, and keep what it replaces where that needs one."""
    cdef bint purges = subject.body_size == 0 and rule.enabled and rule.purge_on_delete
    cdef bint interim = subject.flags & ITEM_INTERIM
    # An import brings the revision of a deletion before the deletion itself.
    cdef bint brings_own = subject.flags & ITEM_HAS_REVISIONS if origin == ARRIVED else interim and not owner.exists
    cdef uint64_t old_time
    cdef Item old
    cdef int code = OK
    subject.flags &= ~<uint32_t>ITEM_INTERIM
    if subject.flags & ITEM_FROM_INDEX or origin == RELISTED:
        return OK
    if subject.conflicted and origin != ARRIVED:
        code = document_keep_versions(writer, subject)
    revises[0] = not brings_own and not purges and (
        rule_keeps(rule) or (writer.former.size and subject.flags & ITEM_RESOLVED)
        or resolves_by_hand(writer, subject, origin))
    if origin == MADE_HERE and subject.exists and subject.cover.collection != owner.collection:
        # A move must not push a revision out. Under a rule, the next write keeps this version (`moves.pyx`).
        revises[0] = not rule.enabled and subject.cover.flags & COVER_REVISED != 0
    if code == OK and subject.found and (revises[0] or subject.cover.flags & COVER_REVISED):
        code = subject_row(writer, subject, &old)
        old_time = old.header.last_modified if code == OK else 0
        if code == OK and subject.exists and revises[0] and writer.former.size == 0:
            code = revisions_end_with(writer, owner, &old) if subject.cover.flags & COVER_REVISED else E_NOT_FOUND
            if code == OK:
                revises[0] = key_order(old.body, old.body_size, subject.body, subject.body_size) != 0
            elif code == E_NOT_FOUND:      # a version of this very transaction was never committed
                code = OK if old.header.user_txn == writer.user_txn else former_keep_old(writer, owner, &old, &old_time)
        if origin == MADE_HERE:
            # Revisions are ordered by time, whatever the clocks of the nodes say.
            subject.last_modified = max64(subject.last_modified, old_time)
    if interim:
        revises[0] = False
    if code == OK and not (revises[0] or brings_own or writer.former.size):
        if subject.exists and not subject.cover.flags & COVER_REVISED:
            return OK
        code = revisions_any(writer, owner)
        revises[0] = code == OK and subject.body_size == 0 and not purges  # a history ends with its deletion
    if code == OK:
        subject.flags |= ITEM_HAS_REVISIONS
    return OK if code == E_NOT_FOUND else code


cdef inline bint resolves_by_hand(Writer* writer, const Subject* subject, Origin origin) noexcept nogil:
    """Whether a client's write ends a conflict whose versions become revisions. Its own is then marked as resolved."""
    return origin == MADE_HERE and subject.conflicted and writer.former.size != 0


cdef int document_keep_versions(Writer* writer, Subject* subject) noexcept nogil:
    """Keep the versions of a conflict that is ending, to become revisions, if the rule for conflicts says so."""
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef RevisionRule rule
    cdef Item item
    cdef int count = 0
    cdef int index
    cdef int code = rule_read(writer, NULL, 0, &rule)
    if code == OK and rule_keeps(&rule):
        code = conflict_read(&writer.tables, subject.key, subject.key_size, etags, &count)
    for index in range(count):
        if code == OK:
            code = version_row(writer, etags[index], &item)
        if code == OK:
            code = former_keep_row(writer, &item, ITEM_CONFLICTED)
    return extension_sound(writer, code)


cdef int document_follow(Writer* writer, Owner* owner, Subject* subject, int vector_count, const RevisionRule* rule,
                         Origin origin, bint revises) noexcept nogil:
    """Write what follows the document's row: revisions, and the end of extensions. Restores writer.vector."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef int count = vector_in_full(writer, subject.etag, vector_count)
    cdef Arrival version = Arrival(ITEM_REVISION, NULL, 0, subject.body, subject.body_size, &vector[0], count,
                                   subject.last_modified, subject.flags)
    cdef bint limits = rule.enabled or writer.former.size or subject.body_size == 0
    cdef int code
    memcpy(vector, writer.vector, <size_t>count * sizeof(VectorEntry))
    if subject.body_size == 0:
        version.flags &= ~<uint32_t>DOCUMENT_EXPIRED
    if origin == ARRIVED:
        version.flags |= ITEM_FROM_OLD     # an instance with the version may still lack this revision
    elif revises and not subject.found and revisions_any(writer, owner) == E_NOT_FOUND:
        version.flags |= ITEM_CREATION
    if resolves_by_hand(writer, subject, origin):
        version.flags |= ITEM_RESOLVED
    code = formers_write(writer, owner)
    if code == OK and revises and origin == MADE_ANYWHERE and not subject.flags & ITEM_RESOLVED:
        code = revision_date_last(writer, owner, &version)
    if code == OK and revises:
        code = revision_make(writer, owner, &version)
    if code == OK and limits and subject.flags & ITEM_HAS_REVISIONS:
        code = revisions_limit(writer, owner, rule, subject.body_size == 0)
    if code == OK and subject.body_size == 0:
        if subject.flags & DOCUMENT_EXPIRED:
            owner.expiry, owner.expiry_count = &vector[0], count
        code = owner_defer(writer, owner) if origin == ARRIVED else owner_drop(writer, owner, False)
    memcpy(writer.vector, vector, <size_t>count * sizeof(VectorEntry))
    return code


# ---- the lists of names

cdef int document_list(Writer* writer, Owner* owner, Subject* subject) noexcept nogil:
    """Rebuild the lists of names in the subject's body, and set its flags. The given body may point into a page."""
    cdef BlittableValue lists
    cdef BlittableValue each
    cdef Builder* names
    cdef const uint8_t* name
    cdef size_t size
    cdef uint32_t flags = 0
    cdef uint32_t index
    cdef int code
    if not (subject.flags & ITEM_FLAGS_LISTS or extensions_alive(&writer.state, ITEM_ATTACHMENT)
            or extensions_alive(&writer.state, ITEM_COUNTER) or extensions_alive(&writer.state, ITEM_SERIES)):
        return OK
    names = builder_borrow()
    if names == NULL:
        return E_NO_MEMORY
    builder_begin(names, 0)
    builder_object_begin(names)
    code = document_list_kind(writer, owner, ITEM_ATTACHMENT, "@attachments", names)
    if code == OK:
        code = document_list_kind(writer, owner, ITEM_COUNTER, "@counters", names)
    if code == OK:
        code = document_list_kind(writer, owner, ITEM_SERIES, "@timeseries", names)
    builder_object_end(names)
    if code == OK:
        code = builder_finish(names, NULL)
    if code == OK:
        blittable_root(names.data, names.size, &lists)
        for index in range(blittable_count(&lists)):
            blittable_property(&lists, index, &name, &size, &each)
            if blittable_count(&each):
                flags |= <uint32_t>ITEM_HAS_ATTACHMENTS << index
        if flags or subject.flags & ITEM_FLAGS_LISTS:
            code = body_relist(&subject.body, &subject.body_size, &lists, &writer.listed)
        subject.flags = subject.flags & ~<uint32_t>ITEM_FLAGS_LISTS | flags
    builder_return(names)
    return code


cdef int document_list_kind(Writer* writer, Owner* owner, uint8_t kind, const char* name,
                            Builder* builder) noexcept nogil:
    cdef int code = OK
    builder_name(builder, name, strlen(name))
    builder_array_begin(builder)
    if HOOKS[kind].names != NULL and extensions_alive(&writer.state, kind):
        code = HOOKS[kind].names(writer, owner, builder)
    builder_array_end(builder)
    return code


cdef int body_relist(const uint8_t** body, size_t* size, const BlittableValue* lists, Output* room) noexcept nogil:
    """As document_relist; the body lies in `room` then."""
    cdef Builder* builder = builder_borrow()
    cdef int code
    if builder == NULL:
        return E_NO_MEMORY
    code = document_relist(builder, body[0], size[0], lists)
    if code == OK:
        output_clear(room)
        output_append(room, builder.data, builder.size)
        code = room.failure
        body[0] = room.data
        size[0] = room.size
    builder_return(builder)
    return code


cdef int owner_relist(Writer* writer, Owner* owner, Origin origin, bint revised) noexcept nogil:
    """Rewrite the document if its lists or flags are out of date, or always if a revision follows (`revised`)."""
    cdef ContentVersion content
    cdef Subject subject
    cdef Item item
    cdef int count
    cdef int code = owner_subject(writer, owner, &subject)
    owner.relist = False
    if code != OK or not subject.exists:
        return code
    code = subject_row(writer, &subject, &item)
    if code != OK:
        return code
    subject.body = item.body
    subject.body_size = item.body_size
    subject.flags = item.header.flags | ITEM_HAS_REVISIONS
    subject.relisted = True
    code = OK if revised else revisions_any(writer, owner)
    if code == E_NOT_FOUND:
        subject.flags ^= ITEM_HAS_REVISIONS
    if code == OK or code == E_NOT_FOUND:
        code = document_list(writer, owner, &subject)
    if code != OK or (not revised and subject.flags == item.header.flags
                      and key_order(subject.body, subject.body_size, item.body, item.body_size) == 0):
        return code
    if subject.body == item.body:
        output_clear(&writer.listed)
        output_append(&writer.listed, item.body, item.body_size)
        subject.body = writer.listed.data
    subject.fresh.spelling = subject.cover.spelling
    subject.fresh.flags = subject.cover.flags & COVER_SPELLING
    if origin == RELISTED:
        subject.last_modified = item.header.last_modified
        count = item_vector(&writer.tables, &item, writer.vector)
    else:
        subject.flags &= ITEM_FLAGS_LISTS | ITEM_HAS_REVISIONS | ITEM_FROM_INDEX | ITEM_ARCHIVED
        if origin == MADE_UNREVISED and not revised:
            subject.last_modified = item.header.last_modified
        elif subject.flags & ITEM_HAS_REVISIONS:
            subject.last_modified = max64(subject.last_modified, item.header.last_modified)
        count = vector_own(writer, &subject, NULL, 0)
    if count < 0 or writer.listed.failure != OK:
        return -count if count < 0 else writer.listed.failure
    if not subject.flags & ITEM_FROM_INDEX:
        content_of_row(writer, &item, &content)
        content_give(writer, &subject, &content, count)
    return document_write_extended(writer, &subject, subject.cover.collection, count,
                                   RELISTED if origin == MADE_UNREVISED else origin)


# ---- the end of a document

cdef int owner_drop(Writer* writer, Owner* owner, bint own_only) noexcept nogil:
    """End the extensions of a deleted document.

    own_only: the deletion came from elsewhere. A row that another instance wrote is that instance's to end: it may
    belong to a later document of this id, which is still on its way.
    """
    cdef ExtensionWalk walk
    cdef uint8_t kind
    cdef int code
    for kind in range(ITEM_ATTACHMENT, ITEM_KINDS):
        if not KINDS[kind].owned or extensions_alive(&writer.state, kind) == 0:
            continue
        owner_walk(writer, owner, kind, &walk)
        code = OK
        while code == OK:
            code = extension_next(&walk)
            if code == OK and (not own_only or is_own_row(writer, &walk.item) or is_inherited_row(writer, &walk.item)):
                extension_resume(&walk)
                code = owner_drop_row(writer, owner, &walk.item)
        if code != E_NOT_FOUND:
            return code
    return OK


cdef bint is_own_row(Writer* writer, const Item* item) noexcept nogil:
    """Whether this instance wrote it, or a part of what it was merged of."""
    cdef uint64_t own = vector_etag(item.vector, item.header.vector_count, writer.tables.database_id)
    return item.header.vector_count == 0 or own == item.etag or (own and item.header.flags & ITEM_RESOLVED)


cdef bint is_inherited_row(Writer* writer, const Item* item) noexcept nogil:
    """Whether this instance ends it for another member of its strong database, or for a shard that was replaced.

    The instance has everything up to this row, so a later document that the row belongs to would be here.
    """
    if writer.is_strong:
        return is_counted(writer, item.vector, item.header.vector_count, writer.state.last_etag)
    return writer.tables.buckets != NULL and was_brought(writer, item.vector, item.header.vector_count)


cdef int owner_drop_row(Writer* writer, Owner* owner, const Item* item) noexcept nogil:
    cdef uint8_t kind = item.header.kind
    cdef Value row
    cdef Item copy
    cdef int code
    if HOOKS[kind].drop == NULL:
        return extension_put(writer, owner, kind, item.name, item.name_size, NULL, 0)
    output_clear(&writer.scratch)
    output_clear(&writer.listed)
    output_append(&writer.listed, item.header, item.body + item.body_size - <const uint8_t*>item.header)
    row = Value(writer.listed.data, writer.listed.size, 0)
    code = writer.listed.failure
    if code == OK:
        code = item_decode(writer_txn(writer), item.etag, &row, &copy)
    return code if code != OK else HOOKS[kind].drop(writer, owner, &copy)


cdef int orphan_drop(Writer* writer, Owner* owner, uint8_t kind, const uint8_t* payload, size_t size) noexcept nogil:
    """End one row if it is unchanged and its document is deleted. payload: the row's etag (u64) and its name."""
    cdef uint64_t etag
    cdef Subject subject
    cdef Item item
    if size < sizeof(etag) or not KINDS[kind].owned:
        return E_INVALID
    memcpy(&etag, payload, sizeof(etag))
    cdef int code = owner_subject(writer, owner, &subject)
    if code != OK or not subject.found or subject.exists or subject.conflicted:
        return code
    code = extension_find(&writer.tables, kind, owner.key, owner.key_size, payload + sizeof(etag), size - sizeof(etag),
                          &item)
    if code == OK and item.etag == etag and item.body_size:
        return owner_drop_row(writer, owner, &item)
    return OK if code == E_NOT_FOUND else code


# ---- what waits for the end of a frame

cdef int owner_defer(Writer* writer, Owner* owner) noexcept nogil:
    """Note the document for `owners_settle`. writer.deferred holds the ids, each between two zero bytes."""
    cdef Output* ids = &writer.deferred
    cdef size_t size = owner.id_size
    if ids.size < size + 2 or ids.data[ids.size - size - 2] or memcmp(ids.data + ids.size - size - 1, owner.id, size):
        output_byte(ids, 0)
        output_append(ids, owner.id, size)
        output_byte(ids, 0)
    return ids.failure


cdef int owners_settle(Writer* writer, uint64_t etag) noexcept nogil:
    """Bring the deferred documents in line with their rows. etag: the last one before the frame."""
    cdef uint64_t settled = writer.state.last_etag
    cdef const uint8_t* id
    cdef size_t offset = 0
    cdef Subject subject
    cdef Owner owner
    cdef int code = OK
    while code == OK and offset < writer.deferred.size:
        id = writer.deferred.data + offset + 1
        offset += strlen(<const char*>id) + 2
        code = owner_open(writer, &owner, id, strlen(<const char*>id))
        if code == OK:
            code = owner_subject(writer, &owner, &subject)
        if code != OK or not subject.found or subject.conflicted or subject.entry.row_id > settled:
            continue
        if subject.exists:
            code = owner_relist(writer, &owner, RELISTED, False)
        elif subject.entry.row_id > etag and not writer.is_following:
            code = owner_drop(writer, &owner, True)
    return code


# ---- the commands

cdef int extension_execute(Writer* writer, const Command* command, Output* results,
                           CommandFailure* failure) noexcept nogil:
    cdef const ExtensionOrder* order = <const ExtensionOrder*>command.body
    cdef Owner owner
    cdef int code = owner_open(writer, &owner, command.id, command.header.id_size)
    output_clear(&writer.answer)
    output_clear(&writer.scratch)
    if command.header.flags & ITEM_RESOLVED:
        code = code or orphan_drop(writer, &owner, order.kind, command.body + sizeof(ExtensionOrder),
                                   command.header.body_size - sizeof(ExtensionOrder))
        return code or result_nothing(command, results)
    if HOOKS[order.kind].execute == NULL:
        error_set(&failure.detail, E_INVALID, b"a %s has no commands", KINDS[order.kind].name)
        return E_INVALID
    if code == OK:
        code = HOOKS[order.kind].execute(writer, &owner, command.body + sizeof(ExtensionOrder),
                                         command.header.body_size - sizeof(ExtensionOrder), failure)
    if code == OK and owner.relist:
        code = owner_relist(writer, &owner, MADE_UNREVISED if command.header.flags & ITEM_INTERIM else MADE_HERE, False)
    return code if code != OK else extension_result(writer, command, &owner, results)


cdef int extension_result(Writer* writer, const Command* command, Owner* owner, Output* results) noexcept nogil:
    """Append the result: the document's current state with the last etag, and then the hook's writer.answer."""
    cdef size_t start = results.size
    cdef Subject subject
    cdef Item item
    cdef int code = owner_subject(writer, owner, &subject)
    if code == OK and subject.exists:
        code = subject_row(writer, &subject, &item)
        if code == OK:
            subject.etag = writer.state.last_etag
            subject.flags = item.header.flags
            subject.last_modified = item.header.last_modified
            code = result_append(writer, command, &subject, item.header.collection,
                                 item_vector(&writer.tables, &item, writer.vector), results)
    elif code == OK:
        code = result_nothing(command, results)
    if code != OK:
        return code
    (<ResultHeader*>(results.data + start)).size += <uint32_t>writer.answer.size
    output_append(results, writer.answer.data, writer.answer.size)
    return writer.answer.failure


cdef int extension_receive(Writer* writer, const Command* command) noexcept nogil:
    """Apply a COMMAND_VERSION that carries an extension row from another instance."""
    cdef const VersionOrder* order = <const VersionOrder*>command.body
    cdef const uint8_t* name = command.body + sizeof(VersionOrder)
    cdef Arrival arrival = Arrival(order.kind, name, order.name_size, name + order.name_size,
                                   command.header.body_size - sizeof(VersionOrder) - order.name_size, command.source,
                                   command.header.source_count, order.last_modified, order.flags)
    cdef Owner owner
    cdef int code = owner_open(writer, &owner, command.id, command.header.id_size)
    cdef bint joins_document = code == OK and owner.exists and order.kind != ITEM_REVISION and not writer.is_following
    if code == OK and command.header.collection_size and not joins_document:
        code = collection_resolve(writer, command, &owner.collection)
        if code == OK and owner.collection == 0:
            code = collection_add(writer, command, &owner.collection)
    if code != OK:
        return code
    memcpy(owner.id, command.id, command.header.id_size)
    owner.id_size = command.header.id_size
    output_clear(&writer.scratch)
    if HOOKS[order.kind].receive == NULL:
        code = extension_accept(writer, &owner, &arrival, NULL)
    else:
        code = HOOKS[order.kind].receive(writer, &owner, &arrival)
    return owner_defer(writer, &owner) if code == OK and owner.relist and KINDS[order.kind].owned else code

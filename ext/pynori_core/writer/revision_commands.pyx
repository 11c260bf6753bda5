"""Executes the commands about revisions that pynori/documents/revisions.py builds.

A payload is one byte for the `RevisionCommand`, followed by its arguments. The commands configure the rules, force a
revision of the current version, delete revisions by name, enforce the limits on existing revisions, or store a
revision again so that it is replicated. The result is a u64: how many revisions were made or removed.
"""

from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t

from pynori_core.base cimport E_INVALID, E_NOT_FOUND, OK, error_set, load64, output_append, output_clear
from pynori_core.documents cimport (
    ITEM_DELETE_REVISION, ITEM_FLAGS_LATE, ITEM_FORCED, ITEM_FROM_INDEX, ITEM_FROM_OLD, ITEM_HAS_REVISIONS,
    ITEM_REVISION, REVISION_NAME_SIZE, VECTOR_ENTRIES_MAX, CommandFailure, ExtensionWalk, Item, VectorEntry,
    extension_find, extension_next, item_vector, revision_name,
)

cdef enum:
    REFUSAL_NO_REVISION = 13           # `refusal_name` lists all refusals

cdef enum RevisionCommand:
    REVISIONS_CONFIGURE = 1            # the rules
    REVISIONS_FORCE = 2                # one byte, whether the document has to keep its change vector
    REVISIONS_DELETE = 3               # names of revisions
    REVISIONS_ENFORCE = 4              # one byte, whether forced ones may go; how many may go (u64)
    REVISIONS_PUBLISH = 5              # the name of a revision


cdef int revisions_execute(Writer* writer, Owner* owner, const uint8_t* payload, size_t size,
                           CommandFailure* failure) noexcept nogil:
    cdef uint8_t command = payload[0] if size else 0
    cdef uint64_t count = 0
    cdef int code = E_INVALID
    if command == REVISIONS_CONFIGURE and size > 2 * sizeof(RevisionRule):
        code = rules_write(writer, payload + 1, size - 1)
    elif command == REVISIONS_FORCE and size == 2:
        code = owner_require(writer, owner, failure)
        if code == E_INVALID:
            failure.detail.code = OK
            error_set(&failure.detail, code, b"Failed to create revision for document %.*s because the document does "
                      b"not exist.", <int>min(owner.id_size, 120), owner.id)
            failure.detail.offset = REFUSAL_NO_REVISION
        if code == OK:
            code = revisions_force(writer, owner, payload[1], &count)
    elif command == REVISIONS_DELETE and size % REVISION_NAME_SIZE == 1:
        code = revisions_delete(writer, owner, payload + 1, size // REVISION_NAME_SIZE, &count)
    elif command == REVISIONS_ENFORCE and size == 10:
        code = revisions_enforce(writer, owner, payload[1], load64(payload + 2), &count)
    elif command == REVISIONS_PUBLISH and size == 1 + REVISION_NAME_SIZE:
        code = revision_publish(writer, owner, payload + 1)
    if code == OK and count:
        code = owner_relist(writer, owner, RELISTED, False)
    output_append(&writer.answer, &count, sizeof(count))
    return code


cdef int owner_row(Writer* writer, Owner* owner, Item* item) noexcept nogil:
    cdef Subject subject
    cdef int code = owner_subject(writer, owner, &subject)
    return code if code != OK else subject_row(writer, &subject, item)


cdef int revisions_force(Writer* writer, Owner* owner, bint keeps_vector, uint64_t* made) noexcept nogil:
    """Force a revision. The document is rewritten first if it lacks the flag, or if this revision was deleted."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef uint8_t name[REVISION_NAME_SIZE]
    cdef Item item, revision
    cdef int code = owner_row(writer, owner, &item)
    if code != OK or item.header.flags & ITEM_FROM_INDEX:
        return code
    revision_name(item.header.last_modified, vector, item_vector(&writer.tables, &item, vector), name)
    code = extension_find(&writer.tables, ITEM_REVISION, owner.key, owner.key_size, name, REVISION_NAME_SIZE, &revision)
    if code != E_NOT_FOUND and (code != OK or revision.body_size):
        return code
    if not keeps_vector and (code == OK or not item.header.flags & ITEM_HAS_REVISIONS):
        code = owner_relist(writer, owner, MADE_UNREVISED, True)
        if code == OK:
            code = owner_row(writer, owner, &item)
        if code != OK:
            return code
    made[0] = 1
    code = former_keep_row(writer, &item, ITEM_FORCED)
    return code if code != OK else formers_write(writer, owner)


cdef int revisions_delete(Writer* writer, Owner* owner, const uint8_t* names, size_t count,
                          uint64_t* removed) noexcept nogil:
    cdef Item item
    cdef size_t index
    cdef int code
    for index in range(count):
        code = extension_find(&writer.tables, ITEM_REVISION, owner.key, owner.key_size,
                              names + index * REVISION_NAME_SIZE, REVISION_NAME_SIZE, &item)
        if code == OK and item.body_size:
            code = revision_remove(writer, owner, &item, True)
            removed[0] += 1
        if code != OK and code != E_NOT_FOUND:
            return code
    return OK


cdef int revision_publish(Writer* writer, Owner* owner, const uint8_t* name) noexcept nogil:
    """Store a revision again, flagged as made late, so that it is sent whatever the receiver's vector covers."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef Arrival again
    cdef Item item
    cdef uint32_t collection = owner.collection
    cdef int code = extension_find(&writer.tables, ITEM_REVISION, owner.key, owner.key_size, name, REVISION_NAME_SIZE,
                                   &item)
    if code != OK or item.body_size == 0:
        return OK if code == E_NOT_FOUND else code
    output_clear(&writer.kept)
    output_append(&writer.kept, item.body, item.body_size)
    again = Arrival(ITEM_REVISION, name, REVISION_NAME_SIZE, writer.kept.data, writer.kept.size, &vector[0],
                    item_vector(&writer.tables, &item, vector), item.header.last_modified, item.header.flags)
    if not again.flags & ITEM_FLAGS_LATE:
        again.flags |= ITEM_FROM_OLD
    owner.collection = item.header.collection
    code = writer.kept.failure or extension_store(writer, owner, &again)
    owner.collection = collection
    return code


cdef int revisions_enforce(Writer* writer, Owner* owner, bint forced_too, uint64_t count_max,
                           uint64_t* removed) noexcept nogil:
    """Apply the limits in full. A collection without any rule keeps only what the rule of conflicts keeps."""
    cdef ExtensionWalk walk
    cdef RevisionRule rule
    cdef Removal removal
    cdef int code
    owner_walk(writer, owner, ITEM_REVISION, &walk)
    walk.backwards = True
    code = extension_next(&walk)
    if code == OK:
        code = rule_of(writer, walk.item.header.collection, &rule)
    if code == OK:
        code = removal_by_rule(writer, &rule, not owner.exists and not owner.conflicted, &removal)
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    removal.travels = True
    removal.count_max = count_max
    removal.spared = 0 if forced_too else ITEM_FORCED
    code = revisions_remove(writer, owner, &removal)
    if code == OK and not rule.stated:
        removal.spared |= removal.only | ITEM_DELETE_REVISION
        removal.only = removal.keep_count = 0
        removal.before = UINT64_MAX
        code = revisions_remove(writer, owner, &removal)
        if code == OK:
            code = revisions_enforce_deletions(writer, owner, &removal)
    removed[0] = removal.removed
    return code


cdef int revisions_enforce_deletions(Writer* writer, Owner* owner, Removal* removal) noexcept nogil:
    """Revisions of deletions go when no revision is left before them."""
    cdef ExtensionWalk walk
    cdef int code = OK
    while code == OK and removal.removed < removal.count_max:
        owner_walk(writer, owner, ITEM_REVISION, &walk)
        code = extension_next(&walk)
        if code != OK or walk.item.header.flags & removal.spared != ITEM_DELETE_REVISION:
            break
        code = revision_remove(writer, owner, &walk.item, True)
        removal.removed += 1
    return OK if code == E_NOT_FOUND else code


HOOKS[<int>ITEM_REVISION].execute = revisions_execute

"""Reads the rules for revisions, copies versions into revisions, and removes those that are too many or too old.

A revision has the time and the change vector of its version, and its name is made of both. So it is the same row on
whichever instance it is made, and all instances order a document's revisions in the same way.

A *rule* says how many revisions a collection keeps and for how long. Revisions of conflicts have a rule of their
own. Each instance applies the limits by itself and erases the excess without a trace. Only an intentional deletion
leaves a marker that *travels*, that is, replicates to other instances. In a strong database, every removal does.

A *former* is a version that is about to be replaced and needs a revision. It is copied into `writer.former` first,
and `formers_write` stores it after its successor was written.
"""

from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset, strlen

from pynori_core.base cimport (
    E_NOT_FOUND, E_NO_MEMORY, OK, atomic_load64, load64_be, min64, output_append, output_clear, store64_be,
    unlikely,
)
from pynori_core.documents cimport (
    ID_KEY_SIZE_MAX, ID_SIZE_MAX, ITEM_ATTACHMENT, ITEM_CONFLICTED, ITEM_COUNTER, ITEM_DELETE_REVISION, ITEM_FLAGS_LATE,
    ITEM_FLAGS_LISTS, ITEM_FROM_OLD, ITEM_HAS_ATTACHMENTS, ITEM_HAS_COUNTERS, ITEM_HAS_REVISIONS, ITEM_HAS_SERIES,
    ITEM_IS_REVISION, ITEM_KEY_SIZE_MAX, ITEM_RESOLVED, ITEM_REVISION, ITEM_SERIES, REVISION_NAME_SIZE, TICKS_MAX,
    VECTOR_ENTRIES_MAX, CollectionRecord, ExtensionWalk, Item, VectorEntry, builder_borrow, builder_return,
    collection_read, document_relist, extension_find, extension_next, extension_resume, extension_seek,
    extensions_alive, identifier_key, item_vector, key_order, metadata_get, revision_name,
)
from pynori_core.encoding cimport (
    BlittableValue, Builder, blittable_root, builder_begin, builder_copy, builder_finish, builder_name,
    builder_object_begin, builder_object_end, builder_string, builder_value,
)
from pynori_core.trees cimport PUT_UPSERT, Value, tree_get, tree_put

cdef enum:
    CONFLICT_REVISIONS_KEPT = 1024     # of one document, where no rule says otherwise
    RULES_KEY_SIZE = 9

# In tree "database": RevisionRules, each with its key. That of conflicts, the default, then those of collections.
cdef const char* RULES_KEY = "revisions"

cdef packed struct Former:             # in writer.former, before its vector and its body
    uint64_t last_modified
    uint64_t body_size
    uint32_t flags
    uint32_t collection
    int vector_count


# ---- rules

cdef int rule_read(Writer* writer, const uint8_t* key, size_t key_size, RevisionRule* rule) noexcept nogil:
    """The rule of a collection, by its lower-cased name; of conflicts for NULL."""
    cdef const RevisionRule* each
    cdef Value rules
    cdef size_t offset = 0
    cdef int code = tree_get(&writer.tables.database, RULES_KEY, RULES_KEY_SIZE, &rules)
    memset(rule, 0, sizeof(RevisionRule))
    rule.enabled = key == NULL
    rule.keep_count = CONFLICT_REVISIONS_KEPT
    rule.removals_max = UINT64_MAX
    while code == OK and offset + sizeof(RevisionRule) <= rules.size:
        each = <const RevisionRule*>(rules.data + offset)
        offset += sizeof(RevisionRule) + each.key_size
        if offset > rules.size:
            return broken(writer, b"a revisions configuration is truncated")
        if each.key_size == 0 or (each.key_size == key_size and not memcmp(each + 1, key, key_size)):
            memcpy(rule, each, sizeof(RevisionRule))
        if key == NULL:
            break
    return OK if code == E_NOT_FOUND else code


cdef int rule_of(Writer* writer, uint32_t collection, RevisionRule* rule) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef CollectionRecord record
    cdef const uint8_t* name
    cdef size_t size
    cdef int code = OK
    cdef WriterCollection* slot = collection_slot(writer, collection, &code)
    if slot == NULL:
        return code
    if not slot.rule_known:
        code = collection_read(&writer.tables, collection, &record, &name, &size)
        if code == OK:
            code = rule_read(writer, key, identifier_key(name, min64(size, ID_SIZE_MAX), key), &slot.rule)
        slot.rule_known = code == OK
    rule[0] = slot.rule
    return code


cdef int rule_of_arrival(Writer* writer, uint32_t collection, uint64_t time, RevisionRule* rule) noexcept nogil:
    """The rule for a version that another instance has written at a time.

    While this instance is being filled, a version from before that began makes and removes no revisions. A later one
    may arrive long after its write, so ages count as they did then, and a limited number of removals is not repeated.
    """
    cdef uint64_t exempt_before = atomic_load64(&writer.exempt_before)
    cdef uint64_t delay = writer.now - min64(writer.now, time)
    cdef int code
    if time < exempt_before or writer.is_following:
        memset(rule, 0, sizeof(RevisionRule))  # it keeps no new revision
        rule.removals_max = 0
        rule.enabled = True            # or the rule of conflicts would apply
        return OK
    code = rule_of(writer, collection, rule)
    if code != OK or not exempt_before:
        return code
    if rule.keep_ticks:
        rule.keep_ticks += min64(delay, UINT64_MAX - rule.keep_ticks)
    if rule.removals_max != UINT64_MAX:    # the sender may have made those removals before it sent the others
        rule.removals_max = 0
    return OK


cdef inline bint rule_keeps(const RevisionRule* rule) noexcept nogil:
    return rule.enabled and (rule.keep_count != 0 or rule.keep_ticks != 0)


cdef int rules_write(Writer* writer, const uint8_t* rules, size_t size) noexcept nogil:
    cdef int index
    for index in range(WRITER_COLLECTIONS):
        writer.collections[index].rule_known = False
    writer.state.is_extended = True
    return tree_put(&writer.tables.database, RULES_KEY, RULES_KEY_SIZE, rules, size, PUT_UPSERT)


# ---- making

cdef int former_keep(Writer* writer, const Arrival* version, uint32_t collection) noexcept nogil:
    """Copy a version that is about to go: it becomes a revision when its successor is written."""
    cdef Former former
    former.last_modified = version.last_modified
    former.body_size = version.body_size
    former.flags = version.flags
    former.collection = collection
    former.vector_count = version.vector_count
    output_append(&writer.former, &former, sizeof(Former))
    output_append(&writer.former, version.vector, <size_t>version.vector_count * sizeof(VectorEntry))
    output_append(&writer.former, version.body, version.body_size)
    return writer.former.failure


cdef int former_keep_row(Writer* writer, const Item* item, uint32_t flags) noexcept nogil:
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef Arrival version = Arrival(ITEM_REVISION, NULL, 0, item.body, item.body_size, &vector[0],
                                   item_vector(&writer.tables, item, vector), item.header.last_modified,
                                   item.header.flags | flags)
    return former_keep(writer, &version, item.header.collection)


cdef int former_keep_old(Writer* writer, Owner* owner, const Item* item, uint64_t* time) noexcept nogil:
    """A version that is replaced and has no revision. time: that of its revision.

    A deleted revision never comes back under its name, on any instance. The new one is a tick later, so it has another.
    That is done too where the deletion may have been purged here, and not yet on another instance.
    """
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef uint8_t name[REVISION_NAME_SIZE]
    cdef Item found
    cdef Arrival version = Arrival(ITEM_REVISION, NULL, 0, item.body, item.body_size, &vector[0],
                                   item_vector(&writer.tables, item, vector), item.header.last_modified,
                                   item.header.flags | ITEM_FROM_OLD)
    revision_name(version.last_modified, vector, version.vector_count, name)
    cdef int code = extension_find(&writer.tables, ITEM_REVISION, owner.key, owner.key_size, name, REVISION_NAME_SIZE,
                                   &found)
    if code != OK and code != E_NOT_FOUND:
        return code
    if found.body_size == 0 if code == OK else writer.state.purged_etag != 0 and writer.known_count != 0:
        version.last_modified = min64(version.last_modified + 1, TICKS_MAX)
    time[0] = version.last_modified
    return former_keep(writer, &version, item.header.collection)


cdef int formers_write(Writer* writer, Owner* owner) noexcept nogil:
    cdef uint32_t collection = owner.collection
    cdef const Former* former
    cdef Arrival version
    cdef size_t offset = 0
    cdef int code = OK
    while code == OK and offset < writer.former.size:
        former = <const Former*>(writer.former.data + offset)
        offset += sizeof(Former) + former.vector_count * sizeof(VectorEntry)
        version = Arrival(ITEM_REVISION, NULL, 0, writer.former.data + offset, former.body_size,
                          <const VectorEntry*>(former + 1), former.vector_count, former.last_modified, former.flags)
        offset += former.body_size
        owner.collection = former.collection
        code = revision_make(writer, owner, &version)
    owner.collection = collection
    output_clear(&writer.former)
    return code


cdef int revision_make(Writer* writer, Owner* owner, const Arrival* version) noexcept nogil:
    """Write the revision of a version, unless it already has one, or had one that was deleted."""
    cdef uint8_t name[REVISION_NAME_SIZE]
    cdef uint8_t key[ITEM_KEY_SIZE_MAX]
    cdef Arrival revision = version[0]
    cdef Builder* builder = NULL
    cdef Subject subject
    cdef int code
    revision_name(version.last_modified, version.vector, version.vector_count, name)
    code = extension_subject(writer, owner, ITEM_REVISION, name, REVISION_NAME_SIZE, key, &subject)
    if code != OK or subject.found:
        return code
    revision.flags |= ITEM_HAS_REVISIONS | (ITEM_IS_REVISION if version.body_size else ITEM_DELETE_REVISION)
    if unlikely(version.body_size == 0 or version.flags & (ITEM_HAS_COUNTERS | ITEM_HAS_SERIES)):
        builder = builder_borrow()
        if builder == NULL:
            return E_NO_MEMORY
        if version.body_size:
            code = revision_with_snapshots(writer, owner, version, builder)
        else:
            code = revision_of_deletion(writer, owner, builder)
        revision.body = builder.data
        revision.body_size = builder.size
    if code == OK:
        code = extension_store_at(writer, owner, &revision, &subject)
    if code == OK:
        code = revision_retain(writer, revision.flags, revision.body, revision.body_size, 1)
    if builder != NULL:
        builder_return(builder)
    return code


cdef int revision_date_last(Writer* writer, Owner* owner, Arrival* version) noexcept nogil:
    """Date the revision of a cluster-wide write after all others of its document, if its own time is earlier.

    That time is when the cluster agreed, and the write may replace a save that came later. The document keeps that
    time, because it must be the same on all instances.
    """
    cdef ExtensionWalk walk
    cdef uint64_t newest_time
    cdef int code
    owner_walk(writer, owner, ITEM_REVISION, &walk)
    walk.keys_only = walk.backwards = True
    code = extension_next(&walk)
    if code != OK:
        return OK if code == E_NOT_FOUND else code
    if walk.item.name_size != REVISION_NAME_SIZE:
        return broken(writer, b"the name of a revision")
    newest_time = load64_be(walk.item.name)
    if newest_time > version.last_modified:
        version.last_modified = min64(newest_time + 1, TICKS_MAX)
        version.flags |= ITEM_FROM_OLD     # so that it is sent to instances that have the version
    return OK


cdef int revision_of_deletion(Writer* writer, Owner* owner, Builder* builder) noexcept nogil:
    cdef CollectionRecord record
    cdef const uint8_t* name
    cdef size_t size
    cdef int code = collection_read(&writer.tables, owner.collection, &record, &name, &size)
    if code != OK:
        return extension_sound(writer, code)
    builder_begin(builder, 0)
    builder_object_begin(builder)
    builder_name(builder, "@metadata", 9)
    builder_object_begin(builder)
    builder_name(builder, "@collection", 11)
    builder_string(builder, <const char*>name, size)
    builder_object_end(builder)
    builder_object_end(builder)
    return builder_finish(builder, NULL)


cdef int revision_with_snapshots(Writer* writer, Owner* owner, const Arrival* version, Builder* builder) noexcept nogil:
    """Build a revision's body, with the values of counters and the extents of time series in place of their names."""
    cdef BlittableValue value
    cdef Builder* listed = builder_borrow()
    cdef int code = OK
    if listed == NULL:
        return E_NO_MEMORY
    builder_begin(listed, 0)
    builder_object_begin(listed)
    if metadata_get(version.body, version.body_size, "@attachments", &value):
        builder_name(listed, "@attachments", 12)
        builder_value(listed, &value)
    if version.flags & ITEM_HAS_COUNTERS:
        code = revision_snapshot(writer, owner, ITEM_COUNTER, "@counters-snapshot", listed)
    if code == OK and version.flags & ITEM_HAS_SERIES:
        code = revision_snapshot(writer, owner, ITEM_SERIES, "@timeseries-snapshot", listed)
    builder_object_end(listed)
    if code == OK:
        code = builder_finish(listed, NULL)
    if code == OK:
        blittable_root(listed.data, listed.size, &value)
        code = document_relist(builder, version.body, version.body_size, &value)
    builder_return(listed)
    return code


cdef int revision_snapshot(Writer* writer, Owner* owner, uint8_t kind, const char* name,
                           Builder* builder) noexcept nogil:
    cdef int code = OK
    builder_name(builder, name, strlen(name))
    builder_object_begin(builder)
    if HOOKS[kind].snapshot != NULL:
        code = HOOKS[kind].snapshot(writer, owner, builder)
    builder_object_end(builder)
    return code


cdef int revision_retain(Writer* writer, uint32_t flags, const uint8_t* body, size_t size, int change) noexcept nogil:
    """Change the reference counts of a revision's attachments by `change`. `body` may point into a page."""
    cdef BlittableValue attachments
    cdef Builder* copy
    cdef int code
    if not flags & ITEM_HAS_ATTACHMENTS or HOOKS[<int>ITEM_ATTACHMENT].retain == NULL \
            or not metadata_get(body, size, "@attachments", &attachments):
        return OK
    copy = builder_borrow()
    if copy == NULL:
        return E_NO_MEMORY
    code = builder_copy(copy, &attachments, 0, NULL)
    if code == OK:
        blittable_root(copy.data, copy.size, &attachments)
        code = HOOKS[<int>ITEM_ATTACHMENT].retain(writer, &attachments, change)
    builder_return(copy)
    return code


cdef int revisions_any(Writer* writer, Owner* owner) noexcept nogil:
    """Return OK if the document has any revision, or else E_NOT_FOUND."""
    cdef ExtensionWalk walk
    if extensions_alive(&writer.state, ITEM_REVISION) == 0:
        return E_NOT_FOUND
    owner_walk(writer, owner, ITEM_REVISION, &walk)
    walk.keys_only = walk.backwards = True
    return extension_next(&walk)


cdef int revisions_end_with(Writer* writer, Owner* owner, const Item* document) noexcept nogil:
    """OK if the newest revision is of this version, or of one with its content and attachments; else E_NOT_FOUND."""
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef uint8_t name[REVISION_NAME_SIZE]
    cdef ExtensionWalk walk
    cdef int code, step
    revision_name(document.header.last_modified, vector, item_vector(&writer.tables, document, vector), name)
    for step in range(2):              # the name mostly tells, and the row is not read
        owner_walk(writer, owner, ITEM_REVISION, &walk)
        walk.backwards, walk.keys_only = True, step == 0
        code = extension_next(&walk)
        if code != OK or key_order(walk.item.name, walk.item.name_size, name, REVISION_NAME_SIZE) == 0:
            return code
    if (walk.item.header.flags ^ document.header.flags) & (ITEM_DELETE_REVISION | ITEM_CONFLICTED | ITEM_FLAGS_LISTS):
        return E_NOT_FOUND
    if key_order(walk.item.body, walk.item.body_size, document.body, document.body_size) == 0:
        return OK
    return revision_matches(writer, owner, &walk.item, document)


cdef int revision_matches(Writer* writer, Owner* owner, const Item* revision, const Item* document) noexcept nogil:
    """OK if they differ in no more than counters and time series; else E_NOT_FOUND."""
    cdef Arrival version = Arrival(ITEM_REVISION, NULL, 0, revision.body, revision.body_size, NULL, 0, 0, 0)
    cdef Builder* left = builder_borrow()
    cdef Builder* right = builder_borrow()
    cdef int code = E_NO_MEMORY
    if left != NULL and right != NULL:
        code = revision_with_snapshots(writer, owner, &version, left)
    if code == OK:
        version.body = document.body
        version.body_size = document.body_size
        code = revision_with_snapshots(writer, owner, &version, right)
    if code == OK and key_order(left.data, left.size, right.data, right.size) != 0:
        code = E_NOT_FOUND
    if right != NULL:
        builder_return(right)
    if left != NULL:
        builder_return(left)
    return code


# ---- removing

cdef struct Removal:                   # which revisions of a document go, the oldest first
    uint64_t keep_count                # the newest ones stay
    uint64_t before                    # ticks: those that were replaced since then stay
    uint64_t count_max
    uint32_t only                      # ItemFlags, of which one is needed; 0: none is
    uint32_t spared                    # ItemFlags
    bint travels                       # a deletion takes their place
    uint64_t removed


cdef int revision_remove(Writer* writer, Owner* owner, const Item* item, bint travels) noexcept nogil:
    cdef uint8_t name[REVISION_NAME_SIZE]
    cdef int code
    if item.name_size != REVISION_NAME_SIZE:
        return broken(writer, b"the name of a revision")
    memcpy(name, item.name, REVISION_NAME_SIZE)
    code = revision_retain(writer, item.header.flags, item.body, item.body_size, -1)
    if code != OK:
        return code
    if travels or writer.is_strong:
        return extension_put(writer, owner, ITEM_REVISION, name, REVISION_NAME_SIZE, NULL, 0)
    return extension_erase(writer, owner, ITEM_REVISION, name, REVISION_NAME_SIZE)


cdef int revisions_remove(Writer* writer, Owner* owner, Removal* removal) noexcept nogil:
    cdef uint8_t last[REVISION_NAME_SIZE]
    cdef uint8_t first_recent[REVISION_NAME_SIZE]
    cdef ExtensionWalk walk
    cdef int code = revisions_last_removable(writer, owner, removal, last)
    cdef bint more = True
    if code == OK:
        code = revisions_first_recent(writer, owner, removal.before, first_recent)
    owner_walk(writer, owner, ITEM_REVISION, &walk)
    while code == OK and more and removal.removed < removal.count_max:
        code = extension_next(&walk)
        if code != OK or key_order(walk.item.name, walk.item.name_size, first_recent, REVISION_NAME_SIZE) >= 0:
            break
        more = key_order(walk.item.name, walk.item.name_size, last, REVISION_NAME_SIZE) < 0
        if not walk.item.header.flags & removal.spared and (not removal.only or walk.item.header.flags & removal.only):
            extension_resume(&walk)
            code = revision_remove(writer, owner, &walk.item, removal.travels)
            removal.removed += 1
    return OK if code == E_NOT_FOUND else code


cdef int revisions_first_recent(Writer* writer, Owner* owner, uint64_t before, uint8_t* name) noexcept nogil:
    """Write the name from which on revisions stay because of their age.

    A version's age counts from the time of its successor. So the version that was current at `before` stays too,
    however long ago it was written. A deletion has no content to protect, and counts from its own time.
    A revision that a dump has added to a history has replaced nothing here, so it is no successor.
    """
    cdef ExtensionWalk walk
    cdef int code
    memset(name, 0, REVISION_NAME_SIZE)
    store64_be(name, before)
    if before == UINT64_MAX:
        return OK
    owner_walk(writer, owner, ITEM_REVISION, &walk)
    walk.backwards = True
    extension_seek(&walk, name, sizeof(before))
    code = extension_next(&walk)
    if code == OK and not walk.item.header.flags & ITEM_DELETE_REVISION:
        memcpy(name, walk.item.name, min64(walk.item.name_size, REVISION_NAME_SIZE))
    while code == OK and revision_is_imported(&walk.item):
        code = extension_next(&walk)
        if code == OK and not (walk.item.header.flags & ITEM_DELETE_REVISION or revision_is_imported(&walk.item)):
            memcpy(name, walk.item.name, min64(walk.item.name_size, REVISION_NAME_SIZE))
    return OK if code == E_NOT_FOUND else code


cdef bint revision_is_imported(const Item* revision) noexcept nogil:
    """Return whether a dump has brought a revision into a database with a history of its own."""
    cdef BlittableValue imported_at
    if not revision.header.flags & ITEM_FROM_OLD or revision.body_size == 0:
        return False
    return metadata_get(revision.body, revision.body_size, "@imported-at", &imported_at)


cdef int revisions_last_removable(Writer* writer, Owner* owner, const Removal* removal, uint8_t* name) noexcept nogil:
    """The name of the newest one that `keep_count` does not keep. E_NOT_FOUND: it keeps all."""
    cdef ExtensionWalk walk
    cdef uint64_t count = 0
    cdef int code
    if removal.keep_count == UINT64_MAX:
        return E_NOT_FOUND
    owner_walk(writer, owner, ITEM_REVISION, &walk)
    walk.backwards = True
    walk.keys_only = not removal.only
    while count <= removal.keep_count:
        code = extension_next(&walk)
        if code != OK:
            return code
        count += not removal.only or walk.item.header.flags & removal.only != 0
    memcpy(name, walk.item.name, min64(walk.item.name_size, REVISION_NAME_SIZE))
    return OK


cdef int removal_by_rule(Writer* writer, const RevisionRule* given, bint deleted, Removal* removal) noexcept nogil:
    """Turn a rule into a `Removal`. If it is disabled, the rule for conflicts applies, to their revisions only."""
    cdef RevisionRule rule = given[0]
    cdef uint64_t now
    cdef int code = OK
    memset(removal, 0, sizeof(Removal))
    if not rule.enabled:
        code = rule_read(writer, NULL, 0, &rule)
        removal.only = ITEM_CONFLICTED | ITEM_RESOLVED
    removal.before = removal.count_max = UINT64_MAX
    removal.travels = deleted and rule.enabled and rule.purge_on_delete
    if not removal.travels:
        removal.keep_count = rule.keep_count if rule.enabled else UINT64_MAX
        removal.count_max = rule.removals_max
        if rule.keep_ticks:
            now = min64(writer.now, atomic_load64(&writer.ages_until) or UINT64_MAX)
            removal.before = now - min64(now, rule.keep_ticks)
    return code


cdef int revisions_limit(Writer* writer, Owner* owner, const RevisionRule* rule, bint deleted) noexcept nogil:
    cdef Removal removal
    cdef int code = removal_by_rule(writer, rule, deleted, &removal)
    return code if code != OK else revisions_remove(writer, owner, &removal)


# ---- from other instances

cdef int revisions_receive(Writer* writer, Owner* owner, const Arrival* given) noexcept nogil:
    """A revision never changes: the first one under a name stays until its deletion comes."""
    cdef RevisionRule rule
    cdef Item here
    cdef uint8_t name[REVISION_NAME_SIZE]
    cdef Arrival arrival = given[0]
    if arrival.body_size:
        revision_name(arrival.last_modified, arrival.vector, arrival.vector_count, name)
        arrival.name = name
    cdef int code = extension_find(&writer.tables, ITEM_REVISION, owner.key, owner.key_size, arrival.name,
                                   arrival.name_size, &here)
    if code == OK and writer.is_following and here.body_size == 0:  # The author may have purged that deletion.
        code = E_NOT_FOUND
    if code == OK:
        if arrival.body_size or here.body_size == 0:
            return OK
        code = revision_retain(writer, here.header.flags, here.body, here.body_size, -1)
    elif code == E_NOT_FOUND:
        if not arrival.flags & ITEM_FLAGS_LATE and was_brought(writer, arrival.vector, arrival.vector_count):
            return OK
        code = OK
    owner.relist = arrival.body_size == 0 or arrival.flags & ITEM_FLAGS_LATE != 0
    if code == OK:
        code = extension_store(writer, owner, &arrival)
    if code != OK or arrival.body_size == 0:
        return code
    code = revision_retain(writer, arrival.flags, arrival.body, arrival.body_size, 1)
    if code != OK or writer.is_following:
        return code
    code = rule_of_arrival(writer, owner.collection, arrival.last_modified, &rule)
    if code == OK and (rule.enabled or arrival.flags & (ITEM_CONFLICTED | ITEM_RESOLVED)):
        code = revisions_limit(writer, owner, &rule, False)
    return code


HOOKS[<int>ITEM_REVISION].receive = revisions_receive

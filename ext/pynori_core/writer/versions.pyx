"""Applies a version of a document that arrives from another instance, and resolves conflicts.

A version has *seen* another if its change vector covers the other's. Two versions are *concurrent* if neither has
seen the other. `versions.pxd` lists the rules that choose between concurrent versions. They give the same result on
every instance, in whatever order the versions arrive.

`version_apply` loads the local versions of the id, and `settle` decides without changing anything. The arriving
version is ignored if a local one has seen it. Otherwise it replaces the versions that it has seen, and merges with
those for which a rule picks a winner. `store` then writes the outcome, as the only version or, if concurrent ones
are left, as one more version of a *conflict*. A version that loses by a rule may be kept as a revision.

`version_resolve` replaces all versions of a conflict with a given document or deletion. `known_merge` extends the
vector of what is known to have been received from other instances.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_CONCURRENCY, E_INVALID, E_NOT_FOUND, E_TOO_LARGE, OK, error_set, load32, max64, min64, output_append,
    output_clear,
)
from pynori_core.documents cimport (
    COMMAND_VERSION, CONFLICT_VERSIONS_MAX, COVER_SPELLING, DATABASE_ID_SIZE, ID_KEY_SIZE_MAX, INDEX_ID,
    ITEM_CONFLICTED, ITEM_FLAGS_LISTS, ITEM_FLAGS_VERSION, ITEM_FROM_CLUSTER, ITEM_FROM_INDEX, ITEM_HAS_REVISIONS,
    ITEM_INTERIM, ITEM_RESOLVED, ITEM_REVISION, TICKS_MAX, VECTOR_CONFLICT, VECTOR_ENTRIES_MAX, VECTOR_EQUAL,
    VECTOR_NEWER, VECTOR_OLDER, VERSION_CONFLICT, VERSION_IGNORED, VERSION_STORED, CollectionRecord, ContentHeader,
    Item, ResolveOrder, ResultHeader, VectorOrder, VersionOrder, VersionOutcome, collection_read, conflict_read,
    conflict_write, content_vector, content_vector_count, identifier_key, identifier_spelling, key_order, kind_extends,
    vector_compare, vector_etag, vector_merge, vector_raft,
)
from pynori_core.encoding cimport BLITTABLE_INTEGER, BlittableValue, blittable_equal, blittable_get, blittable_root
from pynori_core.trees cimport IndexEntry, table_index_put

cdef const char* HILO_PREFIX = "raven/hilo/"
cdef enum:
    HILO_PREFIX_SIZE = 11

cdef struct Version:
    const VectorEntry* vector
    int vector_count
    uint64_t last_modified
    uint32_t flags                     # ItemFlag
    uint32_t revised                   # ITEM_HAS_REVISIONS, or 0: it has no part in comparisons
    uint32_t collection                # 0: one that is not here yet, which the command names
    const uint8_t* id
    size_t id_size
    const uint8_t* body
    size_t body_size                   # 0: a deletion
    const uint8_t* name                # its content version as it is stored
    size_t name_size                   # 0: it is its own
    ContentHeader content              # of that one in any case, as the next two
    const VectorEntry* content_vector
    int content_count
    uint64_t etag                      # of its row; 0: it arrives
    bint lost                          # a rule has decided against its content
    bint gone                          # it has been seen by what arrives, or has become a part of it
    VectorEntry own                    # of a row that stores no vector

cdef struct Settled:                   # what is to be written; its vector is in writer.vector
    Version* winner
    int vector_count
    uint32_t flags
    uint64_t last_modified
    bint overtakes                     # a change of extensions has given way to other content
    ContentVersion content
    int left                           # versions that stay beside it


# ---- what is here

cdef void version_of(Writer* writer, const Item* item, Version* version) noexcept nogil:
    memset(version, 0, sizeof(Version))
    version.vector = item.vector
    version.vector_count = item.header.vector_count
    if version.vector_count == 0:
        version.own.etag = item.etag
        version.own.tag = item.header.tag
        memcpy(version.own.id, writer.tables.database_id, DATABASE_ID_SIZE)
        version.vector = &version.own
        version.vector_count = 1
    version.last_modified = item.header.last_modified
    version.flags = item.header.flags & (ITEM_FLAGS_VERSION | ITEM_FROM_INDEX)
    version.revised = item.header.flags & ITEM_HAS_REVISIONS
    version.collection = item.header.collection
    version.id = item.id
    version.id_size = item.header.id_size
    version.body = item.body
    version.body_size = item.body_size
    version.etag = item.etag
    version_name(version, item.name, item.name_size)


cdef void version_name(Version* version, const uint8_t* name, size_t name_size) noexcept nogil:
    version.name, version.name_size = name, name_size
    version.content_count = content_vector_count(name_size)
    if version.content_count:
        version.content = (<const ContentHeader*>name)[0]
        version.content_vector = content_vector(name)
    else:
        version.content = ContentHeader(version.last_modified, version.flags & ITEM_FROM_CLUSTER)
        version.content_vector, version.content_count = version.vector, version.vector_count


cdef void content_of_version(const Version* version, ContentVersion* content) noexcept nogil:
    content.header, content.count = version.content, version.content_count
    memcpy(content.vector, version.content_vector, <size_t>content.count * sizeof(VectorEntry))


cdef int versions_load(Writer* writer, Subject* subject, Version* versions, int* count) noexcept nogil:
    """All versions of the id; their pointers live until the next change."""
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef Item item
    cdef int index
    cdef int code
    count[0] = 0
    if not subject.found:
        return OK
    if not subject.conflicted:
        code = subject_row(writer, subject, &item)
        if code == OK:
            version_of(writer, &item, &versions[0])
            count[0] = 1
            if item.header.flags & ITEM_FLAGS_LISTS:
                code = body_relist(&versions[0].body, &versions[0].body_size, NULL, &writer.unlisted)
            elif item.compressed_size:  # The body has to outlast `item`.
                output_clear(&writer.unlisted)
                output_append(&writer.unlisted, item.body, item.body_size)
                versions[0].body = writer.unlisted.data
                code = writer.unlisted.failure
        return code
    code = conflict_read(&writer.tables, subject.key, subject.key_size, etags, count)
    for index in range(count[0]):
        if code == OK:
            code = version_row(writer, etags[index], &item)
        if code == OK:
            version_of(writer, &item, &versions[index])
    return broken(writer, b"a conflict without a list") if code == E_NOT_FOUND else code


cdef int subject_has_seen(Writer* writer, Subject* subject, const VectorEntry* entries, int count) noexcept nogil:
    cdef Version versions[CONFLICT_VERSIONS_MAX]
    cdef int here
    cdef int index
    cdef int code = versions_load(writer, subject, versions, &here)
    if code != OK:
        return code
    for index in range(here):
        if vector_compare(versions[index].vector, versions[index].vector_count, entries, count) in (
                VECTOR_NEWER, VECTOR_EQUAL):
            return OK
    return E_NOT_FOUND


# ---- the order of what vectors do not order

cdef size_t collection_key_of(Writer* writer, const Command* command, const Version* version,
                              uint8_t* key) noexcept nogil:
    """Write the collection's lower-cased name to `key`. Collection numbers differ between instances."""
    cdef CollectionRecord record
    cdef const uint8_t* name
    cdef size_t name_size
    if version.collection == 0:
        memcpy(key, command.collection_key, command.header.collection_key_size)
        return command.header.collection_key_size
    if collection_read(&writer.tables, version.collection, &record, &name, &name_size) != OK:
        return 0                   # writing a row of it will say so
    return identifier_key(name, name_size, key)


cdef int version_order(Writer* writer, const Command* command, const Version* left,
                       const Version* right) noexcept nogil:
    """Order two versions in the same way on every instance. Return above 0 if `left` wins, and 0 if they are equal."""
    cdef uint8_t left_key[ID_KEY_SIZE_MAX]
    cdef uint8_t right_key[ID_KEY_SIZE_MAX]
    cdef int order
    # A deletion wins: whoever made it may have dropped it since, and takes no document of its vector any more.
    if (left.body_size == 0) != (right.body_size == 0):
        return 1 if left.body_size == 0 else -1
    if left.last_modified != right.last_modified:
        return 1 if left.last_modified > right.last_modified else -1
    order = key_order(left.body, left.body_size, right.body, right.body_size)
    if order == 0:
        order = key_order(left.id, left.id_size, right.id, right.id_size)
    if order == 0 and left.collection != right.collection:
        order = key_order(left_key, collection_key_of(writer, command, left, left_key),
                          right_key, collection_key_of(writer, command, right, right_key))
    if order == 0 and left.flags != right.flags:
        return 1 if left.flags > right.flags else -1
    # A stored copy of a version may lack its content version.
    return order if order else key_order(left.name, left.name_size, right.name, right.name_size)


cdef Version* greater_content(Writer* writer, const Command* command, Version* left, Version* right) noexcept nogil:
    """As version_order would choose between the versions that wrote their contents."""
    cdef Version left_content = left[0]
    cdef Version right_content = right[0]
    if not same_content(left, right):
        left_content.last_modified = left.content.last_modified
        right_content.last_modified = right.content.last_modified
    return left if version_order(writer, command, &left_content, &right_content) > 0 else right


cdef bint same_content(const Version* left, const Version* right) noexcept nogil:
    cdef BlittableValue left_root
    cdef BlittableValue right_root
    if left.body_size == 0 or right.body_size == 0:
        return left.body_size == right.body_size
    if blittable_root(left.body, left.body_size, &left_root) != OK or blittable_root(
            right.body, right.body_size, &right_root) != OK:
        return False
    return blittable_equal(&left_root, &right_root)


cdef inline bint is_hilo(const Command* command) noexcept nogil:
    return command.header.key_size > HILO_PREFIX_SIZE and memcmp(command.key, HILO_PREFIX, HILO_PREFIX_SIZE) == 0


cdef int64_t hilo_max(const Version* version) noexcept nogil:
    """The highest number that was given; ranges of two nodes never meet, for their ids name the node."""
    cdef BlittableValue root
    cdef BlittableValue value
    if blittable_root(version.body, version.body_size, &root) != OK or blittable_get(&root, "Max", 3, &value) != OK:
        return 0
    return value.integer if value.type == BLITTABLE_INTEGER else 0


cdef bint is_ahead(const VectorEntry* left, int left_count, const VectorEntry* right, int right_count,
                   bint in_common_group) noexcept nogil:
    """Whether `left` has seen more cluster-wide writes of some group. With `in_common_group`, both must name it.

    Each group numbers its writes by itself, and a document keeps the numbers of earlier groups, as after a resharding.
    """
    cdef uint64_t right_number
    cdef int index
    for index in range(left_count):
        if not vector_raft(&left[index], 1):
            continue
        right_number = number_in_group(right, right_count, &left[index])
        if left[index].etag > right_number and (right_number or not in_common_group):
            return True
    return False


cdef uint64_t number_in_group(const VectorEntry* entries, int count, const VectorEntry* group) noexcept nogil:
    cdef int index
    for index in range(count):
        if entries[index].tag == group.tag and not memcmp(entries[index].id, group.id, DATABASE_ID_SIZE):
            return entries[index].etag
    return 0


cdef Version* winner_by_cluster(const Settled* settled, Version* right) noexcept nogil:
    """Prefer the version that has seen more cluster-wide writes, then one written on top of one. Else NULL.

    Numbers decide only if one version has seen every cluster-wide write that the other has. If each is ahead in some
    group, only a write with precedence and the later timestamp wins.

    Precedence does not reach into the future. An instance that lags accepts writes after the cluster-wide one has been
    acknowledged, so an ordinary write with a later timestamp never loses to it.

    A purge forgets the cluster entries of a tombstone, so a document without them may have been created after it. A
    deletion therefore wins over a document only by a higher number of one group, or by precedence and a later time.
    """
    cdef Version* left = settled.winner
    cdef const ContentVersion* content = &settled.content
    cdef bint left_wins = is_ahead(content.vector, content.count, right.content_vector, right.content_count, False)
    cdef bint right_wins = is_ahead(right.content_vector, right.content_count, content.vector, content.count, False)
    if left_wins and right_wins:
        left_wins = content.header.flags != 0 and content.header.last_modified > right.content.last_modified
        right_wins = right.content.flags != 0 and right.content.last_modified > content.header.last_modified
    elif not left_wins and not right_wins:
        left_wins = content.header.flags == 0
        right_wins = right.content.flags == 0
    if left_wins == right_wins:
        return NULL
    cdef Version* winner = left if left_wins else right
    cdef Version* loser = right if left_wins else left
    cdef ContentHeader winning = content.header if left_wins else right.content
    cdef ContentHeader losing = right.content if left_wins else content.header
    if not losing.flags and losing.last_modified > winning.last_modified:
        return NULL
    if winner.body_size or not loser.body_size or (winning.flags and losing.last_modified < winning.last_modified):
        return winner
    if left_wins and is_ahead(content.vector, content.count, right.content_vector, right.content_count, True):
        return left
    if right_wins and is_ahead(right.content_vector, right.content_count, content.vector, content.count, True):
        return right
    return NULL


cdef bint follows_tombstone(Writer* writer, const Version* arriving, const Version* here) noexcept nogil:
    """Whether a version was written on an instance that had received this instance's tombstone, and purged it.

    Its vector then lacks the tombstone's cluster entries, which no database vector counts. But it counts this instance
    up to the tombstone's row, and a tombstone is sent even to an instance that makes it by itself.
    """
    if here.body_size != 0:
        return False
    return vector_etag(arriving.content_vector, arriving.content_count, writer.tables.database_id) >= here.etag


cdef inline bint is_expiry(const Version* version) noexcept nogil:
    return version.body_size == 0 and version.flags & DOCUMENT_EXPIRED


cdef VectorOrder order_by_expiry(const Settled* settled, const Version* right) noexcept nogil:
    """An expiry counts as older than a concurrent write, unless it has seen more cluster-wide transactions."""
    cdef uint64_t left_seen = vector_raft(settled.content.vector, settled.content.count)
    cdef uint64_t right_seen = vector_raft(right.content_vector, right.content_count)
    if is_expiry(settled.winner) == is_expiry(right):
        return VECTOR_CONFLICT
    if is_expiry(right):
        return VECTOR_NEWER if left_seen >= right_seen else VECTOR_CONFLICT
    return VECTOR_OLDER if right_seen >= left_seen else VECTOR_CONFLICT


cdef Version* winner_by_rule(Writer* writer, const Command* command, const Settled* settled, Version* right,
                             VectorOrder contents) noexcept nogil:
    """The one that stays of what is settled so far and a concurrent version; NULL: no rule says."""
    cdef Version* left = settled.winner
    cdef Version* winner
    if right.flags & ITEM_FROM_INDEX or contents == VECTOR_OLDER:
        return right
    if contents != VECTOR_CONFLICT:
        return left if contents == VECTOR_NEWER else greater_content(writer, command, left, right)
    if left.content.flags | right.content.flags:
        winner = winner_by_cluster(settled, right)
        if winner != NULL:
            return winner
    if is_hilo(command) and left.body_size and right.body_size:
        if hilo_max(left) != hilo_max(right):
            return left if hilo_max(left) > hilo_max(right) else right
        return greater_content(writer, command, left, right)
    return greater_content(writer, command, left, right) if same_content(left, right) else NULL


# ---- deciding

cdef bint was_dropped(Writer* writer, const Version* arriving, int count) noexcept nogil:
    """Whether the arriving document was here before, and has since been deleted and its tombstone purged.

    Such a version comes from a late sender. A deletion is always accepted again, as it may be in conflict elsewhere.
    This database's own versions count only up to the last purged tombstone, so that files restored from an old copy
    get their later writes back. If there is no local version (`count` is 0), the content version decides.
    """
    if count == 0:
        return arriving.body_size != 0 and was_brought(writer, arriving.content_vector, arriving.content_count)
    return arriving.body_size != 0 and was_brought(writer, arriving.vector, arriving.vector_count)


cdef int settle(Writer* writer, const Command* command, Version* arriving, Version* versions, int count,
                Settled* settled) noexcept nogil:
    """Decide the outcome without writing. Return E_NOT_FOUND if a present or purged version has seen the arrival."""
    cdef Version* winner
    cdef Version* here
    cdef VectorOrder order
    cdef int index
    cdef bint merged = True
    cdef bint same = False
    for index in range(count):
        here = &versions[index]
        order = vector_compare(arriving.vector, arriving.vector_count, here.vector, here.vector_count)
        if order == VECTOR_OLDER or (order == VECTOR_EQUAL
                                     and version_order(writer, command, arriving, here) <= 0):
            return E_NOT_FOUND
        same = same or order == VECTOR_EQUAL
    if not same and (count == 0 or not arriving.flags & ITEM_RESOLVED) and was_dropped(writer, arriving, count):
        return E_NOT_FOUND
    settled.winner = arriving
    settled.flags = arriving.flags
    settled.last_modified = arriving.last_modified
    settled.overtakes = False
    content_of_version(arriving, &settled.content)
    settled.vector_count = arriving.vector_count
    memcpy(writer.vector, arriving.vector, <size_t>arriving.vector_count * sizeof(VectorEntry))
    while merged:
        merged = False
        settled.left = 0
        for index in range(count):
            here = &versions[index]
            if here.gone:
                continue
            order = vector_compare(writer.vector, settled.vector_count, here.vector, here.vector_count)
            if order == VECTOR_CONFLICT:
                order = vector_compare(settled.content.vector, settled.content.count, here.content_vector,
                                       here.content_count)
                if order == VECTOR_CONFLICT and count == 1 and follows_tombstone(writer, arriving, here):
                    order = VECTOR_NEWER
                if order == VECTOR_CONFLICT:
                    order = order_by_expiry(settled, here)
                winner = winner_by_rule(writer, command, settled, here, order)
                if winner == NULL:
                    settled.left += 1
                    continue
                if settle_merge(writer, command, settled, here, winner, order) != OK:
                    return E_TOO_LARGE
                merged = True      # it has seen more now: others may be older than it
            here.gone = True
    return OK


cdef int settle_merge(Writer* writer, const Command* command, Settled* settled, Version* here, Version* winner,
                      VectorOrder contents) noexcept nogil:
    """What is settled has seen `here` from now on. contents: the order of their content versions.

    The outcome has the content version of the winner, so a version that was written on top of the winner replaces it
    too. Equal contents that nothing orders both stay, and so do the ranges of two HiLo documents. Those are joined.
    """
    cdef Version* loser = settled.winner if winner == here else here
    cdef uint64_t latest = max64(settled.last_modified, here.last_modified)
    cdef uint64_t content_time = settled.content.header.last_modified
    settled.vector_count = vector_merge(writer.vector, settled.vector_count, VECTOR_ENTRIES_MAX - 1, here.vector,
                                        here.vector_count)
    if settled.vector_count < 0:
        return E_TOO_LARGE
    if contents == VECTOR_CONFLICT and (same_content(winner, loser) or is_hilo(command)):
        content_join(&settled.content, here.content_vector, here.content_count)
    elif winner == here:
        content_of_version(here, &settled.content)
    if winner == here:
        settled.last_modified, settled.content.header = here.last_modified, here.content
    if same_content(winner, loser):
        settled.content.header.last_modified = max64(content_time, here.content.last_modified)
    elif contents == VECTOR_CONFLICT:
        loser.lost = not is_hilo(command) and not winner.flags & ITEM_FROM_INDEX
    else:
        # Its revision has to follow both. And stored data may hold a resolution of this as a conflict, a version
        # with this vector and the latest time: of two such versions the later one stays.
        settled.last_modified = min64(latest + 1, TICKS_MAX)
        settled.overtakes = True
    settled.winner = winner
    settled.flags = winner.flags | ITEM_RESOLVED
    return OK


# ---- writing

cdef int keep(Writer* writer, Version* version) noexcept nogil:
    """Copy what a row holds, for it is to be written again while rows are changed."""
    if version.etag == 0:
        return OK
    output_clear(&writer.kept)
    output_append(&writer.kept, version.id, version.id_size)
    output_append(&writer.kept, version.body, version.body_size)
    if writer.kept.failure != OK:
        return writer.kept.failure
    version.id = writer.kept.data
    version.body = writer.kept.data + version.id_size
    return OK


cdef int keep_loser(Writer* writer, const Command* command, Version* version) noexcept nogil:
    """What a rule has decided against becomes a revision."""
    cdef RevisionRule rule
    if not version.lost:
        return OK
    cdef Arrival loser = Arrival(ITEM_REVISION, NULL, 0, version.body, version.body_size, version.vector,
                                 version.vector_count, version.last_modified, version.flags | ITEM_CONFLICTED)
    cdef int code = rule_read(writer, NULL, 0, &rule)
    if code != OK or not rule_keeps(&rule):
        return code
    if version.collection == 0:
        code = collection_add(writer, command, &version.collection)
    return code if code != OK else former_keep(writer, &loser, version.collection)


cdef void subject_take(Subject* subject, const Version* version, uint32_t flags) noexcept nogil:
    """The row that will be is this version's."""
    cdef uint64_t spelling = 0
    memset(&subject.fresh, 0, sizeof(subject.fresh))
    subject.id = version.id
    subject.id_size = version.id_size
    subject.body = version.body
    subject.body_size = version.body_size
    subject.last_modified = version.last_modified
    subject.flags = flags
    if identifier_spelling(version.id, version.id_size, subject.key, subject.key_size, &spelling):
        subject.fresh.spelling = spelling
        subject.fresh.flags = COVER_SPELLING


cdef void subject_settle(Writer* writer, Subject* subject, const Settled* settled, uint32_t flags) noexcept nogil:
    subject_take(subject, settled.winner, settled.flags | flags)
    subject.last_modified = settled.last_modified
    content_give(writer, subject, &settled.content, settled.vector_count)


cdef int store_alone(Writer* writer, Subject* subject, const Settled* settled) noexcept nogil:
    """Write the winner as the only version of the document."""
    cdef Version* winner = settled.winner
    subject_settle(writer, subject, settled, 0 if settled.overtakes else winner.revised)
    return document_write(writer, subject, winner.collection, settled.vector_count, ARRIVED)


cdef int store_conflict(Writer* writer, Subject* subject, const Settled* settled, Version* versions,
                        int count) noexcept nogil:
    """Add the winner to a conflict and retire the versions it replaces. A lone document becomes a version first."""
    cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
    cdef IndexEntry entry
    cdef Version* winner = settled.winner
    cdef int left = 0
    cdef int index
    cdef int code = OK
    if subject.conflicted:
        for index in range(count):
            if not versions[index].gone:
                etags[left] = versions[index].etag
                left += 1
            elif code == OK:
                code = version_retire(writer, versions[index].etag)
    else:
        code = store_first(writer, subject, &versions[0], &etags[0])
        left = 1
        memcpy(writer.vector, winner.vector, <size_t>winner.vector_count * sizeof(VectorEntry))
    if code != OK:
        return code
    subject_settle(writer, subject, settled, 0)
    etags[left] = subject.etag
    code = version_append(writer, subject, winner.collection, settled.vector_count, &entry)
    if code == OK:
        code = table_index_put(&writer.tables.items, INDEX_ID, subject.key, subject.key_size, &entry)
    if code == OK:
        code = conflict_write(&writer.tables, subject.key, subject.key_size, etags, left + 1)
    if code == OK and not subject.conflicted:
        writer.state.conflicts += 1
        code = subject_depart(writer, subject)
    return broken(writer, b"versions, sets and index") if code == E_NOT_FOUND or code == E_INVALID else code


cdef int store_first(Writer* writer, Subject* subject, Version* version, uint64_t* etag) noexcept nogil:
    """What was the document, or its tombstone, is written again as a version; the subject gets the etag behind it."""
    cdef ContentVersion content
    cdef IndexEntry entry
    cdef int code = keep(writer, version)
    content_of_version(version, &content)
    memcpy(writer.vector, version.vector, <size_t>version.vector_count * sizeof(VectorEntry))
    if code == OK:
        code = values_release(writer, subject) or expiry_follow(writer, subject, 0) or row_retire(writer, subject)
    subject_take(subject, version, version.flags)
    content_give(writer, subject, &content, version.vector_count)
    etag[0] = subject.etag
    if code == OK:
        code = version_append(writer, subject, version.collection, version.vector_count, &entry)
    subject.etag += 1
    return code


cdef int store(Writer* writer, const Command* command, Subject* subject, Settled* settled, Version* versions,
               int count) noexcept nogil:
    cdef Owner owner
    cdef int code = keep(writer, settled.winner)
    if code == OK and settled.winner.collection == 0:
        code = collection_add(writer, command, &settled.winner.collection)
    if code != OK:
        return code
    if settled.left == 0:
        return store_alone(writer, subject, settled)
    code = store_conflict(writer, subject, settled, versions, count)
    owner_name(&owner, command.id, command.header.id_size, settled.winner.collection)
    return code if code != OK else formers_write(writer, &owner)


cdef int store_with_losers(Writer* writer, const Command* command, Subject* subject, Settled* settled,
                           Version* arriving, Version* versions, int count) noexcept nogil:
    """Store what is settled, and keep the versions that have lost by a rule as revisions."""
    cdef int code = OK
    cdef int index
    for index in range(count + 1):
        if code == OK:
            code = keep_loser(writer, command, &versions[index] if index < count else arriving)
    return code if code != OK else store(writer, command, subject, settled, versions, count)


# ---- the commands

cdef void version_arriving(const Command* command, Version* version) noexcept nogil:
    cdef VersionOrder order
    memcpy(&order, command.body, sizeof(VersionOrder))
    memset(version, 0, sizeof(Version))
    version.vector = command.source
    version.vector_count = command.header.source_count
    version.last_modified = order.last_modified
    version.flags = order.flags & (ITEM_FLAGS_VERSION | ITEM_FROM_INDEX)
    version.revised = order.flags & ITEM_HAS_REVISIONS
    version.id = command.id
    version.id_size = command.header.id_size
    version.body = command.body + sizeof(VersionOrder) + order.name_size
    version.body_size = command.header.body_size - sizeof(VersionOrder) - order.name_size
    version_name(version, command.body + sizeof(VersionOrder), order.name_size)


cdef int version_result(const Subject* subject, VersionOutcome outcome, Output* results) noexcept nogil:
    """Append the result of an arriving version. It includes the id only for a conflict."""
    cdef ResultHeader header
    memset(&header, 0, sizeof(ResultHeader))
    header.kind = COMMAND_VERSION
    header.deleted = <uint8_t>outcome
    header.id_size = <uint16_t>(subject.id_size if outcome == VERSION_CONFLICT else 0)
    header.size = <uint32_t>(sizeof(ResultHeader) + header.id_size)
    output_append(results, &header, sizeof(ResultHeader))
    output_append(results, subject.id, header.id_size)
    return results.failure


cdef int version_of_extension(Writer* writer, const Command* command, Output* results) noexcept nogil:
    cdef uint64_t before = writer.state.last_etag
    cdef Subject subject
    cdef int code = extension_receive(writer, command)
    if code != OK:
        return code
    subject.id = command.id
    return version_result(&subject, VERSION_STORED if writer.state.last_etag > before else VERSION_IGNORED, results)


cdef bint repeats_content(Writer* writer, Version interim, Version here) noexcept nogil:
    """Whether an interim version changes only extensions. It is then ignored, as it may lack its content version.

    Both are relisted first, since the first extension also gives a document `@metadata` if it had none.
    """
    return interim.body_size != 0 and here.body_size != 0 \
        and body_relist(&interim.body, &interim.body_size, NULL, &writer.listed) == OK \
        and body_relist(&here.body, &here.body_size, NULL, &writer.kept) == OK and same_content(&interim, &here)


cdef inline bint may_differ_at_author(const Writer* writer, const Version* here) noexcept nogil:
    """Whether an agreed commit must disregard a stored version, which each member purges by itself.

    That is a tombstone. If the author has one in conflict, the commit brings it.
    """
    if not writer.is_following or here.etag > writer.etag_before_agreed:
        return False
    return here.body_size == 0


cdef int version_apply(Writer* writer, const Command* command, Output* results,
                       CommandFailure* failure) noexcept nogil:
    cdef Version versions[CONFLICT_VERSIONS_MAX]
    cdef Version arriving
    cdef Settled settled
    cdef Subject subject
    cdef int count = 0
    cdef const VersionOrder* order = <const VersionOrder*>command.body
    if kind_extends(order.kind):
        return version_of_extension(writer, command, results)
    cdef int code = subject_start(writer, command, &subject)
    version_arriving(command, &arriving)
    if code == OK:
        code = collection_resolve(writer, command, &arriving.collection)
    if code == OK:
        code = versions_load(writer, &subject, versions, &count)
    if code != OK:
        return code
    if count == 1 and not order.flags & ITEM_INTERIM and may_differ_at_author(writer, &versions[0]):
        count = 0
    if order.flags & ITEM_INTERIM and count == 1 and repeats_content(writer, arriving, versions[0]):
        return version_result(&subject, VERSION_IGNORED, results)
    settled.left = settled.flags = 0
    code = settle(writer, command, &arriving, versions, count, &settled)
    # An interim version starts no conflict: the version that follows it may have seen what is here.
    if code == E_NOT_FOUND or (order.flags & ITEM_INTERIM and (settled.left or settled.flags & ITEM_RESOLVED)):
        return version_result(&subject, VERSION_IGNORED, results)
    if code != OK or settled.left >= CONFLICT_VERSIONS_MAX:
        return conflict_refuse(failure)
    code = store_with_losers(writer, command, &subject, &settled, &arriving, versions, count)
    if code != OK:
        return code
    return version_result(&subject, VERSION_CONFLICT if settled.left else VERSION_STORED, results)


cdef int version_of_exact(Writer* writer, const Command* command, Subject* subject,
                          CommandFailure* failure) noexcept nogil:
    """Apply an exact put or deletion as if it had arrived from another instance. This changes `subject`."""
    cdef Version versions[CONFLICT_VERSIONS_MAX]
    cdef Version arriving
    cdef Settled settled
    cdef int count = 0
    cdef int code
    memset(&arriving, 0, sizeof(Version))
    arriving.vector = command.source
    arriving.vector_count = command.header.source_count
    arriving.last_modified = subject.last_modified
    if is_checked(command):
        arriving.flags = command.header.flags & ITEM_FROM_CLUSTER
    arriving.id = command.id
    arriving.id_size = command.header.id_size
    arriving.body = subject.body
    arriving.body_size = subject.body_size
    version_name(&arriving, <const uint8_t*>b"", 0)
    code = collection_resolve(writer, command, &arriving.collection)
    if code == OK:
        code = versions_load(writer, subject, versions, &count)
    if code != OK:
        return code
    settled.left = settled.flags = 0
    code = settle(writer, command, &arriving, versions, count, &settled)
    if code == E_NOT_FOUND:
        return OK
    if code != OK or settled.left >= CONFLICT_VERSIONS_MAX:
        return conflict_refuse(failure)
    return store_with_losers(writer, command, subject, &settled, &arriving, versions, count)


cdef int conflict_refuse(CommandFailure* failure) noexcept nogil:
    error_set(&failure.detail, E_TOO_LARGE, b"a conflict must have at most 255 versions and change vector entries")
    return E_TOO_LARGE


cdef int vector_refuse(CommandFailure* failure) noexcept nogil:
    error_set(&failure.detail, E_TOO_LARGE, b"a change vector must have at most 255 entries (VECTOR_ENTRIES_MAX)")
    return E_TOO_LARGE


cdef bint order_matches(const Command* command, const ResolveOrder* order, const Version* versions,
                        int count) noexcept nogil:
    """Whether the versions that are there are exactly those that a resolution was made of."""
    cdef const uint8_t* here = command.body + sizeof(ResolveOrder)
    cdef bint matched[CONFLICT_VERSIONS_MAX]
    cdef uint32_t entries
    cdef uint32_t _wanted
    cdef int index
    if order.versions != <uint32_t>count:
        return False
    memset(matched, 0, sizeof(matched))
    for _wanted in range(order.versions):
        entries = load32(here)
        here += sizeof(uint32_t)
        for index in range(count):
            if not matched[index] and vector_compare(
                    versions[index].vector, versions[index].vector_count, <const VectorEntry*>here,
                    <int>entries) == VECTOR_EQUAL:
                matched[index] = True
                break
        else:
            return False
        here += entries * sizeof(VectorEntry)
    return True


cdef int version_resolve(Writer* writer, const Command* command, Output* results,
                         CommandFailure* failure) noexcept nogil:
    cdef Version versions[CONFLICT_VERSIONS_MAX]
    cdef ContentVersion content
    cdef Version outcome
    cdef ResolveOrder order
    cdef Subject subject
    cdef Version* greatest = &versions[0]
    cdef uint64_t latest = 0
    cdef int vector_count = 0
    cdef int count = 0
    cdef int index
    cdef int code = subject_start(writer, command, &subject)
    memcpy(&order, command.body, sizeof(ResolveOrder))
    if code == OK:
        code = versions_load(writer, &subject, versions, &count)
    if code != OK:
        return code
    if not subject.conflicted or not order_matches(command, &order, versions, count):
        error_set(&failure.detail, E_CONCURRENCY, b"the versions of the document have changed")
        return E_CONCURRENCY
    content.header, content.count = ContentHeader(0, 0), 0
    for index in range(count):
        vector_count = vector_merge(writer.vector, vector_count, VECTOR_ENTRIES_MAX - 1, versions[index].vector,
                                    versions[index].vector_count)
        if vector_count < 0:
            return vector_refuse(failure)
        content_join(&content, versions[index].content_vector, versions[index].content_count)
        content.header.last_modified = max64(content.header.last_modified, versions[index].content.last_modified)
        latest = max64(latest, versions[index].last_modified)
        if version_order(writer, command, &versions[index], greatest) > 0:
            greatest = &versions[index]
    outcome = greatest[0]
    outcome.last_modified = latest     # The greatest version may be an earlier deletion.
    outcome.body_size = 0
    code = keep(writer, &outcome)
    if code == OK and not order.deleted:
        outcome.body = command.body + sizeof(ResolveOrder) + order.vectors_size
        outcome.body_size = command.header.body_size - sizeof(ResolveOrder) - order.vectors_size
        code = collection_resolve(writer, command, &outcome.collection)
        if code == OK and outcome.collection == 0:
            code = collection_add(writer, command, &outcome.collection)
    if code != OK:
        return code
    subject_take(&subject, &outcome, ITEM_RESOLVED)
    content_give(writer, &subject, &content, vector_count)
    code = document_write(writer, &subject, outcome.collection, vector_count, MADE_ANYWHERE)
    if code == OK:
        code = result_append(writer, command, &subject, outcome.collection, vector_count, results)
    return code


cdef int known_merge(Writer* writer, const Command* command, Output* results,
                     CommandFailure* failure) noexcept nogil:
    cdef VectorEntry merged[VECTOR_ENTRIES_MAX]
    cdef int count
    cdef int index
    if writer.is_following:  # An agreed commit is never refused. A vector that lacks an entry only claims less.
        for index in range(command.header.source_count):
            known_raise_entry(writer, &command.source[index], VECTOR_ENTRIES_MAX - 1)
        writer.known_dirty = True
        return result_nothing(command, results)
    memcpy(merged, writer.known, <size_t>writer.known_count * sizeof(VectorEntry))
    count = vector_merge(merged, writer.known_count, max(writer.known_count, <int>VECTOR_ENTRIES_MAX - 2),
                         command.source, command.header.source_count)
    if count < 0:
        return vector_refuse(failure)
    if count != writer.known_count or memcmp(merged, writer.known, <size_t>count * sizeof(VectorEntry)):
        memcpy(writer.known, merged, <size_t>count * sizeof(VectorEntry))
        writer.known_count = count
        writer.known_dirty = True
    return result_nothing(command, results)

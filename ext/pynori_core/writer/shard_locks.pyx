"""Enforces the locks of a shard, which batches over several shards hold between their two phases.

**Invariant:** while a lock is stored, only the batch that releases it changes or checks what it covers. A lock is an
agreed note (`agreed_notes.pyx`), so this holds on whichever member a write runs. pynori/sharding/PROTOCOL.md has the
format.

A lock has two sorted lists: the keys of its documents and contents, and the prefixes that it deletes.
A *closure* is a lock that is taken whatever others there are, and after which no other can be taken.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t
from libc.string cimport memcmp, memcpy, strlen

from pynori_core.base cimport E_BUSY, E_NOT_FOUND, OK, error_set, min64, output_append
from pynori_core.documents cimport (
    BUCKET_ALL, BUCKET_LOCAL, COMMAND_EXTEND, ITEM_CONTENT, ITEM_NOTE, Batch, Command, CommandFailure, ExtensionOrder,
    ExtensionWalk, command_bucket, command_decode, extension_next, extension_walk, key_order,
)

cdef const char* LOCKS_ID = "agreed/locks"
cdef const char* LOCKED_TEXT = "nothing was written, because of the shard's lock "
SHARD_LOCKS = LOCKS_ID.decode()

cdef enum LockList:
    LOCK_KEYS
    LOCK_PREFIXES
    LOCK_LIST_COUNT

cdef packed struct LockHeader:         # followed by the offset of each entry and of their end (u32), and the entries
    uint32_t is_closure
    uint32_t starts[3]                 # the number of each list's first entry, and the count of all

cdef struct ShardLock:
    LockHeader header
    const uint8_t* offsets
    Span entries


cdef bint lock_decode(Span body, ShardLock* lock) noexcept nogil:
    cdef int position
    if body.size < sizeof(LockHeader):
        return False
    memcpy(&lock.header, body.data, sizeof(LockHeader))
    for position in range(<int>LOCK_LIST_COUNT):
        if lock.header.starts[position] > lock.header.starts[position + 1]:
            return False
    cdef size_t start = sizeof(LockHeader) + (<size_t>lock_start(lock, LOCK_LIST_COUNT) + 1) * sizeof(uint32_t)
    if start > body.size:
        return False
    lock.offsets = body.data + sizeof(LockHeader)
    lock.entries = Span(body.data + start, body.size - start)
    return True


cdef inline uint32_t lock_start(const ShardLock* lock, LockList kind) noexcept nogil:
    return lock.header.starts[<int>kind]


cdef inline uint32_t lock_end(const ShardLock* lock, LockList kind) noexcept nogil:
    return lock.header.starts[<int>kind + 1]


cdef Span lock_entry(const ShardLock* lock, size_t number) noexcept nogil:
    cdef uint32_t bounds[2]
    memcpy(bounds, lock.offsets + number * sizeof(uint32_t), sizeof(bounds))
    cdef size_t end = min64(bounds[1], lock.entries.size)
    cdef size_t start = min64(bounds[0], end)
    return Span(lock.entries.data + start, end - start)


cdef inline bint begins_with(Span text, Span prefix) noexcept nogil:
    return prefix.size == 0 or (text.size >= prefix.size and memcmp(text.data, prefix.data, prefix.size) == 0)


cdef bint lock_lists(const ShardLock* lock, LockList kind, Span wanted, bint is_prefix) noexcept nogil:
    """Whether a list has an entry that equals `wanted`, or that begins with it if it is a prefix."""
    cdef size_t low = lock_start(lock, kind)
    cdef size_t high = lock_end(lock, kind)
    cdef size_t middle
    cdef Span entry
    while low < high:
        middle = (low + high) // 2
        entry = lock_entry(lock, middle)
        if begins_with(entry, wanted) and (is_prefix or entry.size == wanted.size):
            return True
        if key_order(entry.data, entry.size, wanted.data, wanted.size) < 0:
            low = middle + 1
        else:
            high = middle
    return False


cdef bint lock_has_key(const ShardLock* lock, Span key) noexcept nogil:
    cdef size_t number
    for number in range(lock_start(lock, LOCK_PREFIXES), lock_end(lock, LOCK_PREFIXES)):
        if begins_with(key, lock_entry(lock, number)):
            return True
    return lock_lists(lock, LOCK_KEYS, key, False)


cdef bint lock_meets_prefix(const ShardLock* lock, Span prefix) noexcept nogil:
    if lock_has_key(lock, prefix):
        return True
    return lock_lists(lock, LOCK_KEYS, prefix, True) or lock_lists(lock, LOCK_PREFIXES, prefix, True)


cdef bint locks_overlap(const ShardLock* lock, const ShardLock* other) noexcept nogil:
    cdef size_t number
    for number in range(lock_start(other, LOCK_KEYS), lock_end(other, LOCK_KEYS)):
        if lock_has_key(lock, lock_entry(other, number)):
            return True
    for number in range(lock_start(other, LOCK_PREFIXES), lock_end(other, LOCK_PREFIXES)):
        if lock_meets_prefix(lock, lock_entry(other, number)):
            return True
    return False


cdef bint is_lock_command(const Command* command, NoteOrder* order) noexcept nogil:
    if not is_agreed_note(command) or command.header.key_size != strlen(LOCKS_ID):
        return False
    return memcmp(command.key, LOCKS_ID, strlen(LOCKS_ID)) == 0 and note_order_decode(command, order)


cdef bint lock_forbids(const ShardLock* lock, const Command* command) noexcept nogil:
    cdef Span key = Span(command.key, command.header.key_size)
    cdef int bucket = command_bucket(command)
    cdef NoteOrder order
    cdef ShardLock wanted
    if bucket == BUCKET_ALL:
        return lock_meets_prefix(lock, Span(command.body, command.header.body_size))
    if bucket != BUCKET_LOCAL:
        return lock_has_key(lock, key)
    if command.header.kind == COMMAND_EXTEND and (<const ExtensionOrder*>command.body).kind == ITEM_CONTENT:
        return lock_lists(lock, LOCK_KEYS, key, False)
    if not is_lock_command(command, &order) or not lock_decode(order.body, &wanted) or wanted.header.is_closure:
        return False
    return lock.header.is_closure or locks_overlap(lock, &wanted)


cdef bint releases_lock(const uint8_t* commands, size_t size) noexcept nogil:
    cdef Command command
    cdef NoteOrder order
    if size == 0:
        return False
    command_decode(commands, &command)
    return is_lock_command(&command, &order) and order.action == NOTE_ERASE_EXISTING


cdef int refuse_locked(Writer* writer, const uint8_t* commands, size_t size, CommandFailure* failure) noexcept nogil:
    """Refuse a batch that meets a lock. One that begins by releasing a lock has passed all others when it took that."""
    cdef ExtensionWalk walk
    cdef ShardLock lock
    cdef Command command
    cdef size_t offset
    if releases_lock(commands, size):
        return OK
    extension_walk(&walk, &writer.tables, ITEM_NOTE, <const uint8_t*>LOCKS_ID, strlen(LOCKS_ID), NULL, 0)
    cdef int code = extension_next(&walk)
    while code == OK:
        if not lock_decode(Span(walk.item.body, walk.item.body_size), &lock):
            return broken(writer, b"the locks of a shard")
        offset = 0
        while code == OK and offset < size:
            command_decode(commands + offset, &command)
            offset += command.header.size
            code = E_BUSY if lock_forbids(&lock, &command) else OK
        code = code or extension_next(&walk)
    if code == E_BUSY:
        failure.code = code
        error_set(&failure.detail, code, b"%s%.*s", LOCKED_TEXT, <int>walk.item.name_size, walk.item.name)
    return OK if code == E_NOT_FOUND else code


def blocking_lock(error) -> bytes:
    """Return the name of the lock for which the writer has refused a batch, or b"" for any other error."""
    cdef bytes text = str(error).encode(errors="replace")
    cdef bytes beginning = LOCKED_TEXT
    return text.removeprefix(beginning) if text.startswith(beginning) else b""


def encode_lock(keys=(), prefixes=(), bint is_closure=False) -> bytes:
    """Return the body of a lock's note."""
    cdef LockHeader header
    cdef list entries = []
    cdef uint32_t offset = 0
    header.is_closure = is_closure
    header.starts[0] = 0
    for position, listed in enumerate((keys, prefixes), 1):
        entries += sorted(listed)
        header.starts[position] = len(entries)
    cdef bytearray offsets = bytearray(sizeof(uint32_t))
    for entry in entries:
        offset += len(entry)
        offsets += (<const char*>&offset)[:sizeof(uint32_t)]
    return b"".join([(<const char*>&header)[:sizeof(LockHeader)], offsets, *entries])


def lock_has_any(bytes body not None, keys not None) -> bool:
    """Return whether the lock with this body covers one of some documents."""
    cdef ShardLock lock
    cdef bytes key
    if not lock_decode(Span(body, len(body)), &lock):
        raise ValueError("these bytes are not a lock")
    for key in keys:
        if lock_has_key(&lock, Span(key, len(key))):
            return True
    return False


def copy_batch(Batch batch not None, bytes released_lock not None=b"", bytes claims not None=b""):
    """Return a copy of a batch. With the name of a lock, a first command releases that, and fails if it is gone.

    That command also has the `claims` (`unique_claims.pyx`).
    """
    cdef Batch copy = Batch()
    batch.check_handed_over()
    if released_lock or claims:
        add_note_order(copy, SHARD_LOCKS, NOTE_ERASE_EXISTING, released_lock, claims)
    if batch.count:
        output_append(&copy.records, batch.records.data, batch.records.size)
    if copy.records.failure != OK:
        raise MemoryError
    copy.count += batch.count
    copy.body_bytes = batch.body_bytes
    return copy

"""Splits a batch among the shards of a database, and converts its commands to values that can go to another node.

Each command has a destination. That is the bucket of its id (buckets.pxd) or one of three negative values: BUCKET_LOCAL
(it stays on this instance), BUCKET_ANY (its id is yet to be generated, so any shard can take it) or BUCKET_ALL (a
delete by prefix, which every shard must execute).

`command_buckets` lists the destinations, `positions_by_shard` groups them, and `select_commands` copies the commands
for one shard into a batch of their own. `export_commands` turns a batch into tuples, and `import_commands` validates
such tuples and rebuilds the batch. `place_results` puts the results of a part where its commands were.
"""

from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcpy, memset

from pynori_core.base cimport E_INVALID, OK, ErrorDetail, error_clear, let_others_run, output_append
from pynori_core.encoding cimport BLITTABLE_OBJECT, BlittableValue, blittable_root, blittable_validate

cdef extern from "pynori_patch.h":
    enum:
        COMMAND_NATIVE_PATCH "PYN_COMMAND_PATCH"


cdef enum:
    REVISION_RULES = 1                 # the first byte of the command that configures revisions


cdef inline bint extends_document(const Command* command) noexcept nogil:
    cdef uint8_t kind = (<const ExtensionOrder*>command.body).kind
    if kind == ITEM_REVISION and command.header.body_size > sizeof(ExtensionOrder):
        return command.body[sizeof(ExtensionOrder)] != REVISION_RULES
    return belongs_to_document(kind)


# Return the bucket of the document that a command names, or BUCKET_LOCAL, BUCKET_ANY or BUCKET_ALL.
cdef int command_bucket(const Command* command) noexcept nogil:
    cdef const CommandHeader* header = command.header
    if header.kind == COMMAND_DELETE_PREFIX:
        return BUCKET_ALL
    if header.kind == COMMAND_POSITION or header.id_size == 0:
        return BUCKET_LOCAL
    if header.kind == COMMAND_EXTEND and not extends_document(command):
        return BUCKET_LOCAL
    if not header.make_id:
        return <int>key_bucket(command.key, header.key_size)
    if prefix_head_size(command.key, header.key_size):
        return <int>key_bucket(command.key, header.key_size - 2)
    return BUCKET_ANY


cdef inline bint is_for_this_instance(const Command* command) noexcept nogil:
    """Whether every instance gets the command by itself: from replication, from the cluster, or from its own rules."""
    return command.header.exact or command.header.kind in (COMMAND_VERSION, COMMAND_RESOLVE, COMMAND_DEPART)


cdef int command_destination(const Command* command) noexcept nogil:
    return BUCKET_LOCAL if is_for_this_instance(command) else command_bucket(command)


def stays_within(Batch batch not None, bytes buckets):
    """Return whether a shard with these buckets can execute all of a batch. With None, it has no buckets at all."""
    cdef const uint8_t* bits = bucket_bits(buckets)
    cdef size_t offset = 0
    cdef Command command
    cdef int bucket
    while offset < batch.records.size:
        command_decode(batch.records.data + offset, &command)
        offset += command.header.size
        bucket = command_destination(&command)
        if bucket == BUCKET_LOCAL:
            continue
        if bits == NULL or bucket == BUCKET_ALL or (bucket >= 0 and not has_bucket(bits, <uint32_t>bucket)):
            return False
    return True


def command_buckets(Batch batch not None) -> list:
    """Return the bucket of each command. -1: it stays on this instance; -2: any shard can take it; -3: all must."""
    cdef size_t offset = 0
    cdef Command command
    cdef list buckets = []
    while offset < batch.records.size:
        command_decode(batch.records.data + offset, &command)
        offset += command.header.size
        buckets.append(command_destination(&command))
    return buckets


def positions_by_shard(list buckets not None, list starts not None, list numbers not None, own_number,
                       int new_ids_bucket) -> dict:
    """Group the positions of a result of `command_buckets` by the numbers of the shards that execute them.

    The range of buckets from `starts[i]` on belongs to the shard `numbers[i]`. Local commands go to `own_number`.
    """
    cdef dict positions = {}
    cdef Py_ssize_t position
    cdef int bucket
    if not starts or len(starts) != len(numbers):
        raise ValueError("each range of buckets must have a shard")
    for position in range(len(buckets)):
        bucket = buckets[position]
        if bucket == BUCKET_LOCAL:
            add_position(positions, own_number, position)
        elif bucket == BUCKET_ALL:
            for number in dict.fromkeys(numbers):
                add_position(positions, number, position)
        else:
            number = numbers[range_with(starts, new_ids_bucket if bucket == BUCKET_ANY else bucket)]
            add_position(positions, number, position)
    return positions


cdef int add_position(dict positions, number, Py_ssize_t position) except -1:
    cdef list earlier = positions.get(number)
    if earlier is None:
        positions[number] = [position]
    else:
        earlier.append(position)
    return 0


cdef Py_ssize_t range_with(list starts, int bucket) except -1:
    """Return the index of the last of the ascending `starts` that is not above a bucket."""
    cdef Py_ssize_t low = 0
    cdef Py_ssize_t high = len(starts)
    cdef Py_ssize_t middle
    while high - low > 1:
        middle = (low + high) // 2
        if <int>starts[middle] <= bucket:
            low = middle
        else:
            high = middle
    return low


def place_results(list results not None, list positions not None, part_results):
    """Put the results of a part, or their records, at its positions in `results`, whose free places have None."""
    cdef Py_ssize_t position
    for position, result in zip(positions, part_results, strict=True):
        if not 0 <= position < len(results):
            raise IndexError("a position is outside the batch")
        # Only a deletion by prefix has several results. It has deleted something if any shard has.
        if results[position] is None or not results[position].deleted:
            results[position] = CommandResult(result) if type(result) is bytes else result


def batch_keys(Batch batch not None) -> tuple:
    """Return the set of the keys of the documents that a batch names, and the list of the prefixes that it deletes."""
    cdef size_t offset = 0
    cdef Command command
    cdef set keys = set()
    cdef list prefixes = []
    cdef int bucket
    while offset < batch.records.size:
        command_decode(batch.records.data + offset, &command)
        offset += command.header.size
        bucket = command_bucket(&command)
        if bucket == BUCKET_ALL:
            prefixes.append(command.body[:command.header.body_size])
        elif bucket >= 0 and not command.header.make_id:
            keys.add(command.key[:command.header.key_size])
    return keys, prefixes


def select_commands(Batch batch not None, list positions not None):
    """Return a new batch with the commands at these ascending positions.

    In a part of a batch, a receipt keeps no results, because those of the other parts would be missing.
    """
    cdef Batch selected = Batch()
    cdef size_t offset = 0
    cdef Py_ssize_t position = 0
    cdef Command command
    batch.check_handed_over()
    while offset < batch.records.size and selected.count < len(positions):
        command_decode(batch.records.data + offset, &command)
        if position == positions[selected.count]:
            select_command(selected, &command, len(positions) < batch.count, batch.body_bytes != 0)
        offset += command.header.size
        position += 1
    return selected


cdef int select_command(Batch selected, const Command* command, bint is_part, bint may_grow) except -1:
    cdef size_t body_offset = selected.records.size + <size_t>(command.body - <const uint8_t*>command.header)
    cdef uint8_t kind = command.header.kind
    output_append(&selected.records, command.header, command.header.size)
    if selected.records.failure != OK:
        raise MemoryError
    if is_part and kind == COMMAND_RECEIPT and command.header.body_size >= sizeof(uint32_t):
        memset(selected.records.data + body_offset, 0, sizeof(uint32_t))
    if may_grow and (kind == COMMAND_PUT or kind == COMMAND_EXTEND):
        selected.body_bytes += command.header.body_size
    selected.count += 1
    return 0


def export_commands(Batch batch not None) -> list:
    """Return each command as (kind, id, makes_id, expected, source, flags, ticks, collection, body).

    The body of a put is a binary document, and that of an extension's command is its order and payload.
    Raises InvalidArgument for a native patch, which has to be prepared first, and for local commands.
    """
    cdef size_t offset = 0
    cdef Command command
    cdef list commands = []
    while offset < batch.records.size:
        command_decode(batch.records.data + offset, &command)
        offset += command.header.size
        if command.header.kind == COMMAND_NATIVE_PATCH or command_destination(&command) == BUCKET_LOCAL:
            raise_invalid(E_INVALID, b"the command has to be prepared before it can go to another shard")
        commands.append(export_command(&command))
        let_others_run(len(commands))
    return commands


cdef tuple export_command(const Command* command):
    cdef const CommandHeader* header = command.header
    cdef size_t order_size = sizeof(AgreedOrder) if header.timed else 0
    cdef uint64_t ticks = 0
    memcpy(&ticks, command.body, order_size)
    return (
        header.kind,
        decode(command.id, header.id_size),
        header.make_id != 0,
        None if header.expected == EXPECT_ANY else decode(command.expected_text, header.expected_text_size),
        vector_text(command.source, header.source_count) if header.source_count else None,
        header.flags,
        ticks,
        decode(command.collection, header.collection_size),
        command.body[order_size:header.body_size],
    )


def bodies_size(list commands not None) -> int:
    """Return the size in bytes of the bodies of exported commands."""
    cdef size_t size = 0
    for _, _, _, _, _, _, _, _, body in commands:
        size += len(body)
    return size


def extension_payloads(list commands not None, uint8_t kind) -> list:
    """Return the payloads of the exported commands that change extensions of one kind."""
    cdef list payloads = []
    for command_kind, _, _, _, _, _, _, _, body in commands:
        if <int>command_kind == COMMAND_EXTEND and len(body) and body[0] == kind:
            payloads.append(body[sizeof(ExtensionOrder):])
    return payloads


def import_commands(list commands not None, bint grows=True):
    """Return a batch of commands that `export_commands` has described. They are checked, whoever has sent them.

    grows: the batch is refused while the disk is full. Raises: InvalidArgument, TooLarge, TypeError, ValueError.
    """
    cdef Batch batch = Batch()
    for kind, id, makes_id, expected, source, flags, ticks, collection, body in commands:
        batch.flags = flags
        batch.ticks = ticks
        batch.separator = id[len(id) - 1:] if makes_id else ""
        import_command(batch, kind, id, expected, source, collection, body)
        let_others_run(batch.count)
    batch.flags = 0
    batch.ticks = 0
    batch.separator = ""
    if not grows:
        batch.body_bytes = 0
    return batch


cdef int import_command(Batch batch, int kind, str id, str expected, str source, str collection, bytes body) except -1:
    cdef Text name = text_of(collection)
    if id is None or body is None:
        raise TypeError("a command must have an id and a body")
    if kind == COMMAND_PUT:
        check_document(body)
        return batch.add(kind, id, expected, source, NULL, body, len(body), name.data, name.size)
    if kind == COMMAND_DELETE or kind == COMMAND_CHECK:
        return batch.add(kind, id, expected, source, NULL, NULL, 0, name.data, name.size)
    if kind == COMMAND_DELETE_PREFIX:
        batch.delete_prefix(body.decode())
    elif kind == COMMAND_EXTEND and <size_t>len(body) >= sizeof(ExtensionOrder):
        batch.extend(body[0], id, body[sizeof(ExtensionOrder):])
    else:
        raise_invalid(E_INVALID, b"a command of this kind cannot come from another shard")
    return 0


cdef int check_document(bytes body) except -1:
    cdef const uint8_t* data = body
    cdef size_t size = len(body)
    cdef BlittableValue root
    cdef ErrorDetail error
    cdef int code
    error_clear(&error)
    if size < PARSE_NOGIL_BYTES:
        code = blittable_validate(data, size, &error)
    else:
        with nogil:
            code = blittable_validate(data, size, &error)
    if code != OK or blittable_root(data, size, &root) != OK or root.type != BLITTABLE_OBJECT:
        raise_invalid(E_INVALID, b"the body of a put is not a binary document")
    return 0

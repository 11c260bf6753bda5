"""Puts, deletes, copies and lists the attachments of a document.

An attachment is a small row with a name, a content type and the hash of its *content*. The bytes are stored
separately, once for each hash (`contents.pyx`). So every write here also updates the reference counts of the old and
the new content. The *owner* is the attachment's document, and an *order* is the packed payload of a command.

If two instances write the same name concurrently, the later version wins, and any version wins over a deletion.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

from pynori_core.base cimport (
    E_CONCURRENCY, E_INVALID, E_NOT_FOUND, OK, output_append, output_byte, output_reserve,
)
from pynori_core.documents cimport (
    CHUNK_SIZE, HASH_TEXT_SIZE, ITEM_ATTACHMENT, VECTOR_ENTRIES_MAX, VECTOR_EQUAL, VECTOR_TEXT_MAX, AttachmentHeader,
    CommandFailure, ContentName, ExtensionWalk, Item, VectorEntry, attachment_decode, content_listed, extension_next,
    hash_format, item_vector, vector_compare, vector_format, vector_parse,
)
from pynori_core.encoding cimport (
    BlittableValue, Builder, blittable_count, builder_integer, builder_name, builder_object_begin, builder_object_end,
    builder_string,
)

cdef enum AttachmentAction:            # as in pynori/documents/attachments.py
    ATTACHMENT_PUT = 1                 # first: the body of the row; second: the content, unless it is stored
    ATTACHMENT_DELETE = 2
    ATTACHMENT_COPY = 3                # first, second: id and name of the source, which has the expected vector
    ATTACHMENT_COPY_IF_THERE = 4

cdef packed struct AttachmentOrder:    # then the four texts
    uint8_t action
    uint8_t expects
    uint32_t name_size
    uint32_t expected_size
    uint32_t first_size
    uint32_t second_size

cdef struct AttachmentCommand:         # an order taken apart
    const AttachmentOrder* order
    Spelt name
    const char* expected               # NULL: any vector will do
    const uint8_t* first
    const uint8_t* second
    CommandFailure* failure


cdef int attachments_execute(Writer* writer, Owner* owner, const uint8_t* payload, size_t size,
                             CommandFailure* failure) noexcept nogil:
    """Run one command. The result of a put or a copy is the new change vector, a zero byte, and the row's body."""
    cdef const AttachmentOrder* order = <const AttachmentOrder*>payload
    cdef AttachmentCommand command
    cdef Item item
    cdef int code
    if size < sizeof(AttachmentOrder) or not ATTACHMENT_PUT <= order.action <= ATTACHMENT_COPY_IF_THERE \
            or size != sizeof(AttachmentOrder) + order.name_size + order.expected_size + order.first_size \
            + order.second_size or not spelt_set(&command.name, payload + sizeof(AttachmentOrder), order.name_size):
        return refuse_payload(failure)
    command.order = order
    command.second = payload + size - order.second_size
    command.first = command.second - order.first_size
    command.expected = <const char*>command.first - order.expected_size if order.expects else NULL
    command.failure = failure
    if order.action >= ATTACHMENT_COPY:
        return attachment_copy(writer, owner, &command)
    code = attachment_find(writer, owner, command.name.key, command.name.key_size, &item)
    if code == OK and (order.action == ATTACHMENT_PUT or owner.conflicted):
        code = document_require(writer, owner, "attachments", &command.name, failure)
    if code == OK:
        code = attachment_expect(writer, &command, &item, &command.name, owner.id, owner.id_size)
    if code != OK:
        return code
    if order.action == ATTACHMENT_PUT:
        return attachment_put(writer, owner, &command)
    return attachment_write(writer, owner, &command.name, NULL, 0) if item.body_size else OK


cdef int attachment_find(Writer* writer, Owner* owner, const uint8_t* name, size_t size, Item* item) noexcept nogil:
    return row_find(writer, ITEM_ATTACHMENT, owner.key, owner.key_size, name, size, item)


cdef int attachment_expect(Writer* writer, const AttachmentCommand* command, const Item* item, const Spelt* name,
                           const uint8_t* id, size_t id_size) noexcept nogil:
    cdef VectorEntry expected[VECTOR_ENTRIES_MAX]
    cdef VectorEntry vector[VECTOR_ENTRIES_MAX]
    cdef int count, expected_count
    if command.expected == NULL:
        return OK
    expected_count = vector_parse(command.expected, command.order.expected_size, expected, VECTOR_ENTRIES_MAX)
    count = item_vector(&writer.tables, item, vector) if item.body_size else 0
    if count == expected_count and vector_compare(vector, count, expected, count) == VECTOR_EQUAL:
        return OK
    return refuse_named(command.failure, E_CONCURRENCY, "Attachment '%.*s' of '%.*s' does not have the expected change "
                        "vector. Optimistic concurrency violation.", name, id, id_size)


cdef int attachment_put(Writer* writer, Owner* owner, const AttachmentCommand* command) noexcept nogil:
    cdef const AttachmentHeader* header = attachment_decode(command.first, command.order.first_size)
    cdef size_t inline_size = command.order.second_size
    cdef int code
    if header == NULL or inline_size > CHUNK_SIZE or (inline_size and inline_size != header.content.size):
        return refuse_payload(command.failure)
    code = content_complete(writer, &header.content, command.second, inline_size)
    if code == E_NOT_FOUND:
        return refuse_named(command.failure, E_INVALID, "the content of attachment '%.*s' of '%.*s' is not stored",
                            &command.name, owner.id, owner.id_size)
    if code != OK:
        return code
    return attachment_write(writer, owner, &command.name, command.first, command.order.first_size)


cdef int attachment_copy(Writer* writer, Owner* owner, const AttachmentCommand* command) noexcept nogil:
    cdef Spelt id, name
    cdef Item source, taken
    cdef const AttachmentHeader* found
    cdef AttachmentHeader header
    cdef size_t type_offset
    cdef int code = OK
    source.body = NULL
    source.body_size = 0
    spelt_set(&name, command.second, command.order.second_size)
    if spelt_set(&id, command.first, command.order.first_size):
        code = row_find(writer, ITEM_ATTACHMENT, id.key, id.key_size, name.key, name.key_size, &source)
    if code != OK:
        return code
    found = attachment_decode(source.body, source.body_size)
    if found == NULL:
        if command.order.action == ATTACHMENT_COPY_IF_THERE:
            return OK
        refuse_named(command.failure, E_INVALID, "There is no attachment with '%.*s' name for document '%.*s'.", &name,
                     id.text, id.size)
        command.failure.detail.offset = REFUSAL_NO_ATTACHMENT
        return E_INVALID
    header.content = found.content
    header.name_size = <uint16_t>command.name.size
    type_offset = sizeof(AttachmentHeader) + found.name_size
    output_append(&writer.scratch, &header, sizeof(AttachmentHeader))
    output_append(&writer.scratch, command.name.text, command.name.size)
    output_append(&writer.scratch, source.body + type_offset, source.body_size - type_offset)
    code = writer.scratch.failure or attachment_expect(writer, command, &source, &name, id.text, id.size) \
        or document_require(writer, owner, "attachments", &command.name, command.failure) \
        or attachment_find(writer, owner, command.name.key, command.name.key_size, &taken)
    if code != OK:
        return code
    if taken.body_size:
        return refuse_named(command.failure, E_CONCURRENCY, "Attachment '%.*s' of '%.*s' already exists. Delete it "
                            "before another one takes its name.", &command.name, owner.id, owner.id_size)
    return attachment_write(writer, owner, &command.name, writer.scratch.data, writer.scratch.size)


cdef int attachment_write(Writer* writer, Owner* owner, const Spelt* name, const uint8_t* body,
                          size_t size) noexcept nogil:
    cdef Reference before
    cdef int code = reference_of(writer, owner, name.key, name.key_size, &before) \
        or extension_put(writer, owner, ITEM_ATTACHMENT, name.key, name.key_size, body, size)
    if code != OK:
        return code
    if size and output_reserve(&writer.answer, VECTOR_TEXT_MAX):
        writer.answer.size = vector_format(writer.vector, writer.vector_count, <char*>writer.answer.data)
        output_byte(&writer.answer, 0)
        output_append(&writer.answer, body, size)
    return writer.answer.failure or reference_replace(writer, owner, name.key, name.key_size, &before)


# ---- references to contents

cdef struct Reference:                 # what a name stands for
    bint exists
    ContentName content


cdef int reference_of(Writer* writer, Owner* owner, const uint8_t* name, size_t size, Reference* found) noexcept nogil:
    cdef Item item
    cdef int code = attachment_find(writer, owner, name, size, &item)
    found.exists = code == OK and attachment_decode(item.body, item.body_size) != NULL
    if found.exists:
        found.content = (<const AttachmentHeader*>item.body).content
    return code


cdef int reference_replace(Writer* writer, Owner* owner, const uint8_t* name, size_t size,
                           const Reference* before) noexcept nogil:
    """Add a reference to the content of the row that was just written, and remove the one that it replaced."""
    cdef Reference now
    cdef int code = reference_of(writer, owner, name, size, &now)
    owner.relist = True
    if code == OK and now.exists:
        code = content_retain(writer, now.content.digest, 1)
    if code == OK and before.exists:
        code = content_retain(writer, before.content.digest, -1)
    return code


cdef int attachments_receive(Writer* writer, Owner* owner, const Arrival* arrival) noexcept nogil:
    cdef uint64_t etag = writer.state.last_etag
    cdef Reference before
    cdef int code = reference_of(writer, owner, arrival.name, arrival.name_size, &before) \
        or extension_accept(writer, owner, arrival, NULL)
    if code != OK or writer.state.last_etag == etag:
        return code
    return reference_replace(writer, owner, arrival.name, arrival.name_size, &before)


cdef int attachments_drop(Writer* writer, Owner* owner, const Item* item) noexcept nogil:
    cdef const AttachmentHeader* header = attachment_decode(item.body, item.body_size)
    cdef int code = extension_put(writer, owner, ITEM_ATTACHMENT, item.name, item.name_size, NULL, 0)
    return code if code != OK or header == NULL else content_retain(writer, header.content.digest, -1)


cdef int attachments_retain(Writer* writer, const BlittableValue* attachments, int change) noexcept nogil:
    cdef ContentName content
    cdef size_t index
    cdef int code = OK
    for index in range(blittable_count(attachments)):
        if code == OK and content_listed(attachments, index, &content):
            code = content_retain(writer, content.digest, change)
    return code


cdef int attachments_names(Writer* writer, Owner* owner, Builder* builder) noexcept nogil:
    cdef char hash_text[HASH_TEXT_SIZE]
    cdef ExtensionWalk walk
    cdef const AttachmentHeader* header
    cdef size_t type_offset
    cdef int code
    owner_walk(writer, owner, ITEM_ATTACHMENT, &walk)
    while True:
        code = extension_next(&walk)
        if code != OK:
            return OK if code == E_NOT_FOUND else code
        header = attachment_decode(walk.item.body, walk.item.body_size)
        if header == NULL:
            continue
        type_offset = sizeof(AttachmentHeader) + header.name_size
        hash_format(header.content.digest, hash_text)
        builder_object_begin(builder)
        builder_name(builder, "Name", 4)
        builder_string(builder, <const char*>walk.item.body + sizeof(AttachmentHeader), header.name_size)
        builder_name(builder, "Hash", 4)
        builder_string(builder, hash_text, HASH_TEXT_SIZE)
        builder_name(builder, "ContentType", 11)
        builder_string(builder, <const char*>walk.item.body + type_offset, walk.item.body_size - type_offset)
        builder_name(builder, "Size", 4)
        builder_integer(builder, <int64_t>header.content.size)
        builder_object_end(builder)


HOOKS[<int>ITEM_ATTACHMENT].execute = attachments_execute
HOOKS[<int>ITEM_ATTACHMENT].receive = attachments_receive
HOOKS[<int>ITEM_ATTACHMENT].drop = attachments_drop
HOOKS[<int>ITEM_ATTACHMENT].retain = attachments_retain
HOOKS[<int>ITEM_ATTACHMENT].names = attachments_names

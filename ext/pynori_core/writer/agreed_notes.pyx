"""Writes *agreed notes*, which are the same on all members of a strong shard, and checks conditions on them.

Their ids begin with "agreed/". Unlike other notes (`notes.pyx`), they change only with a verdict of the gate, and each
change is an effect of its commit. They hold the locks, intents and decisions of batches over several shards.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint16_t, uint32_t
from libc.string cimport memcmp, strlen

from pynori_core.base cimport E_BUSY, OK, Output, error_set, output_append
from pynori_core.documents cimport COMMAND_EXTEND, ITEM_NOTE, Batch, Command, CommandFailure, ExtensionOrder, Item

cdef const char* AGREED_PREFIX = "agreed/"
cdef const char* NOTE_CHANGED_TEXT = "nothing was written, because the batch over several shards has ended"

cdef enum NoteAction:
    NOTE_WRITE                         # Without a body, the note is erased.
    NOTE_EXPECT                        # Without a body, it must be missing.
    NOTE_ERASE_EXISTING                # Its body is the batch's claims. Without a name, it only has those.

cdef packed struct NoteHeader:         # followed by the name and the body
    uint8_t name_size
    uint8_t action

cdef struct Span:
    const uint8_t* data
    size_t size

cdef struct NoteOrder:
    uint8_t action
    Span name
    Span body


cdef bint is_agreed_note(const Command* command) noexcept nogil:
    cdef size_t size = strlen(AGREED_PREFIX)
    if command.header.kind != COMMAND_EXTEND or (<const ExtensionOrder*>command.body).kind != ITEM_NOTE:
        return False
    return command.header.key_size >= size and memcmp(command.key, AGREED_PREFIX, size) == 0


cdef bint note_order_decode(const Command* command, NoteOrder* order) noexcept nogil:
    cdef size_t name_offset = sizeof(ExtensionOrder) + sizeof(NoteHeader)
    cdef const NoteHeader* header = <const NoteHeader*>(command.body + sizeof(ExtensionOrder))
    if command.header.body_size < name_offset or command.header.body_size - name_offset < header.name_size:
        return False
    order.action = header.action
    order.name = Span(command.body + name_offset, header.name_size)
    order.body = Span(order.name.data + order.name.size, command.header.body_size - name_offset - order.name.size)
    return True


cdef bint note_fits(const NoteOrder* order, const Item* stored) noexcept nogil:
    if order.action == NOTE_ERASE_EXISTING:
        return stored.body_size != 0 or order.name.size == 0
    if order.action == NOTE_WRITE:
        return True
    if stored.body_size != order.body.size:
        return False
    return stored.body_size == 0 or memcmp(stored.body, order.body.data, stored.body_size) == 0


cdef int agreed_note_execute(Writer* writer, const Command* command, Output* results,
                             CommandFailure* failure) noexcept nogil:
    cdef NoteOrder order
    cdef Owner notes
    cdef Item stored
    if not note_order_decode(command, &order):
        return refuse_payload(failure)
    owner_name(&notes, command.id, command.header.id_size, 0)
    cdef int code = row_find(writer, ITEM_NOTE, notes.key, notes.key_size, order.name.data, order.name.size, &stored)
    if code != OK:
        return code
    if not note_fits(&order, &stored):
        error_set(&failure.detail, E_BUSY, b"%s", NOTE_CHANGED_TEXT)
        return E_BUSY
    if order.action == NOTE_ERASE_EXISTING:
        order.body.size = 0
    if order.action == NOTE_EXPECT or (order.body.size == 0 and stored.body_size == 0):
        return result_nothing(command, results)
    if order.body.size == 0:
        code = extension_erase(writer, &notes, ITEM_NOTE, order.name.data, order.name.size)
    else:
        code = extension_put(writer, &notes, ITEM_NOTE, order.name.data, order.name.size, order.body.data,
                             order.body.size)
    effect_of_note(writer, &notes, &order)
    return code or result_nothing(command, results)


cdef void effect_of_note(Writer* writer, const Owner* notes, const NoteOrder* order) noexcept nogil:
    cdef uint8_t separator = 0
    cdef size_t key_size = notes.key_size + sizeof(separator) + order.name.size
    cdef EffectHeader header = EffectHeader(EFFECT_NOTE, <uint16_t>key_size, <uint32_t>order.body.size)
    if not writer.is_strong or writer.is_following:
        return
    output_append(writer.new_effects, &header, sizeof(EffectHeader))
    output_append(writer.new_effects, notes.key, notes.key_size)
    output_append(writer.new_effects, &separator, sizeof(separator))
    output_append(writer.new_effects, order.name.data, order.name.size)
    output_append(writer.new_effects, order.body.data, order.body.size)


cdef int add_note_order(Batch batch, str id, NoteAction action, bytes name, bytes body) except -1:
    batch.check_handed_over()
    cdef ExtensionOrder order = ExtensionOrder(ITEM_NOTE, False)
    cdef bytes head = (<const char*>&order)[:sizeof(ExtensionOrder)] + bytes((len(name), <int>action))
    batch.add_ordered(COMMAND_EXTEND, id, head + name + body, NULL)
    return 0


def write_agreed_note(Batch batch not None, str id not None, bytes name not None, bytes body not None):
    """Add the command that writes an agreed note, or erases it if the body is empty. A full disk still takes it."""
    add_note_order(batch, id, NOTE_WRITE, name, body)


def expect_agreed_note(Batch batch not None, str id not None, bytes name not None, bytes body not None):
    """Make a batch fail unless an agreed note has this body, or is missing if the body is empty."""
    add_note_order(batch, id, NOTE_EXPECT, name, body)


def is_note_changed(error) -> bool:
    """Return whether the writer has refused a batch because an agreed note is not as the batch expects."""
    return str(error) == NOTE_CHANGED_TEXT.decode()

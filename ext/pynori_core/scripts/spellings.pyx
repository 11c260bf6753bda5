"""Remembers how the numbers of a call were spelled, where JavaScript would spell them otherwise: 1.0, 12.50, 1e5.

A spelling belongs to a place, which is an object and the name of a property, or an array and an index. The writer uses
it if the place still holds the same number. The table keeps each object alive, so that no other gets its address.
"""

from libc.stdint cimport uint64_t
from libc.string cimport memcmp, memset

cdef enum:
    SPELLING_SIZE_MAX = 23
    SPELLING_SLOTS_FIRST = 64
    SPELLING_SLOTS_KEPT_MAX = 256   # a larger table is freed after its call

cdef struct Place:
    Value holder                # an object or an array; undefined for a value that nothing holds
    uint32_t key                # the atom of the name, or the index
    bint is_index

cdef struct Spelling:
    Place place                 # owns the holder and the atom
    double number
    uint8_t size                # 0: the slot is free
    char text[SPELLING_SIZE_MAX]

cdef struct Spellings:
    Spelling* slots             # a hash table with linear probing
    size_t slot_count           # 0 or a power of two
    size_t count                # at most half of slot_count


cdef inline Place place_in(Value holder, uint32_t key, bint is_index) noexcept nogil:
    cdef Place place
    place.holder = holder
    place.key = key
    place.is_index = is_index
    return place


cdef Spelling* find_slot(const Spellings* spellings, Place place) noexcept nogil:
    """Return the slot that has this place, or else the free slot where it belongs."""
    cdef uint64_t mixed = <uint64_t>place.holder.payload * 0xD6E8FEB86659FD93ULL + place.key
    cdef size_t position = (mixed * 0x9E3779B97F4A7C15ULL) >> 32
    cdef Spelling* slot
    while True:
        slot = &spellings.slots[position & (spellings.slot_count - 1)]
        if slot.size == 0 or (slot.place.holder.payload == place.holder.payload and slot.place.key == place.key):
            return slot
        position += 1


cdef bint grow_spellings(Context context, Spellings* spellings) noexcept nogil:
    cdef Spellings old = spellings[0]
    cdef size_t slot_count = max(<size_t>SPELLING_SLOTS_FIRST, 2 * old.slot_count)
    cdef Spelling* slots = <Spelling*>js.mallocz(context, slot_count * sizeof(Spelling))
    cdef size_t position
    if slots == NULL:
        return False
    spellings.slots = slots
    spellings.slot_count = slot_count
    for position in range(old.slot_count):
        if old.slots[position].size:
            find_slot(spellings, old.slots[position].place)[0] = old.slots[position]
    js.free(context, old.slots)
    return True


cdef bint remember_spelling(
    Context context, Spellings* spellings, Place place, double number, const char* text, size_t size
) noexcept nogil:
    """Store a spelling of at most SPELLING_SIZE_MAX bytes. Return False after throwing."""
    cdef Spelling* slot
    if 2 * (spellings.count + 1) > spellings.slot_count and not grow_spellings(context, spellings):
        return False
    slot = find_slot(spellings, place)
    if slot.size == 0:  # Otherwise the object has this name twice.
        slot.place = place
        js.DupValue(context, place.holder)
        if not place.is_index:
            js.DupAtom(context, place.key)
        spellings.count += 1
    slot.number = number
    slot.size = <uint8_t>size
    memcpy(slot.text, text, size)
    return True


cdef inline const Spelling* find_spelling(const Spellings* spellings, Place place, double number) noexcept nogil:
    """Return the spelling that this number had in this place, or NULL."""
    cdef const Spelling* slot
    if spellings.count == 0 or place.holder.tag != TAG_OBJECT:
        return NULL
    slot = find_slot(spellings, place)
    if slot.size == 0 or memcmp(&slot.number, &number, sizeof(double)) != 0:  # By bits, since -0 equals 0.
        return NULL
    return slot


cdef void forget_spellings(Context context, Spellings* spellings) noexcept nogil:
    cdef size_t position
    cdef Spelling* slot
    if spellings.count == 0:
        return
    for position in range(spellings.slot_count):
        slot = &spellings.slots[position]
        if slot.size:
            release(context, slot.place.holder)
            if not slot.place.is_index:
                js.FreeAtom(context, slot.place.key)
            slot.size = 0
    spellings.count = 0
    if spellings.slot_count > SPELLING_SLOTS_KEPT_MAX:
        free_spellings(context, spellings)


cdef void free_spellings(Context context, Spellings* spellings) noexcept nogil:
    """Free the slots of an empty table."""
    js.free(context, spellings.slots)
    memset(spellings, 0, sizeof(Spellings))

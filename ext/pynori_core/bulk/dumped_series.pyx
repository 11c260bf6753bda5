"""Reads and writes the compressed segments in which a RavenDB dump holds the entries of a time series.

A segment is a stream of bits. A timestamp is stored as the change of the *step*, which is the interval between two
entries. A value is stored as its XOR with the previous value of its *column*, without the leading and trailing
zeros. A tag is stored only where it changes. The `*_take` functions read these parts, and the `*_add` functions
write them. pynori/dumps/FORMAT.md has the details.
"""

from libc.math cimport isnan
from libc.stdint cimport INT32_MAX, int32_t, uint64_t

from pynori_core.base cimport store64
from pynori_core.documents cimport SERIES_TIME_MAX, SeriesEntry, series_pack

cdef extern from *:
    uint64_t swap_bytes "__builtin_bswap64"(uint64_t number) noexcept nogil
    int leading_zeros "__builtin_clzll"(uint64_t number) noexcept nogil
    int trailing_zeros "__builtin_ctzll"(uint64_t number) noexcept nogil

cdef enum:
    DUMPED_WIDTH_MAX = 32              # values of an entry
    DUMPED_SEGMENT_BYTES = 2048
    DUMPED_TAGS_MAX = 127
    DUMPED_NO_TAG = 255
    DUMPED_VALUE_BYTES_MAX = 10        # of one value's bits; all else of an entry takes less

cdef const uint8_t* STEP_BITS = b"\x00\x07\x09\x0c\x20"  # of a change of the step, by the number of ones before it

cdef union Number:
    double value
    uint64_t bits

cdef packed struct DumpedHeader:
    int32_t last
    int32_t step
    uint16_t count
    uint16_t tags_size
    uint8_t tag
    uint8_t width
    uint16_t version

cdef struct DumpedColumn:              # 48 bytes
    double first
    Number last
    double greatest
    double least
    double total
    int32_t count
    uint8_t leading                    # zeros around the bits in which a value differs from `last`
    uint8_t trailing

cdef struct Bits:
    uint8_t* data
    uint64_t count
    uint64_t position                  # of a reader; beyond `count`, the bits are wrong


cdef uint64_t bits_take(Bits* bits, int count) noexcept nogil:
    cdef uint64_t number = 0
    cdef int left, taken
    while count > 0:
        left = 8 - bits.position % 8
        taken = min(left, count)
        number <<= taken
        if bits.position < bits.count:
            number |= bits.data[bits.position // 8] >> (left - taken) & (1 << taken) - 1
        bits.position += taken
        count -= taken
    return number


cdef inline void bits_add(Bits* bits, uint64_t number, int count) noexcept nogil:
    """Append 1 to 64 bits. The 9 bytes from the current one on must exist, and be zero after the last bit."""
    cdef uint8_t* place = bits.data + bits.count // 8
    number <<= 64 - count
    store64(place, place[0] | swap_bytes(number >> bits.count % 8))
    place[8] = <uint8_t>(number << 8 - bits.count % 8)
    bits.count += count


def read_segment_bits(bytes data not None, uint64_t bit_count, int count, uint32_t width, bint follows_all,
                      int64_t baseline, list tags not None):
    """The living entries as a command carries them, and the times of the deleted ones.

    follows_all: a value refers to the one before it even if that is deleted or missing. tags: in UTF-8.
    Raises: ValueError; FloatingPointError for a value that a series cannot have.
    """
    cdef DumpedColumn columns[DUMPED_WIDTH_MAX]
    cdef SeriesEntry entry
    cdef Output packed
    cdef Bits bits = Bits(data, bit_count, 0)
    cdef int64_t step = 0
    cdef int index
    cdef uint64_t number
    cdef bint is_deleted
    cdef bytes tag
    cdef list deleted = []
    if width > DUMPED_WIDTH_MAX or bit_count > 8 * <uint64_t>len(data):
        raise ValueError("its header does not match its data")
    memset(columns, 0, sizeof(columns))
    entry.time, entry.tag = baseline, NULL
    output_init(&packed, 0)
    try:
        for index in range(count):
            is_deleted = bits_take(&bits, 1)
            if index:
                step += step_change_take(&bits)
            entry.time += step if index else <int64_t>bits_take(&bits, 31)
            values_take(&bits, columns, width, is_deleted, follows_all, &entry)
            if bits_take(&bits, 1):
                entry.tag = NULL
                if bits_take(&bits, 1):
                    number = bits_take(&bits, 7)
                    if number >= <uint64_t>len(tags):
                        raise ValueError("an entry refers to a missing tag")
                    tag = tags[number]
                    entry.tag, entry.tag_size = tag, <uint32_t>len(tag)
            if step < 0 or entry.time > SERIES_TIME_MAX:
                raise ValueError("its timestamps are out of order or out of range")
            if entry.width:
                series_pack(&packed, &entry)
            else:
                deleted.append(entry.time)
        if not bits.position == bits.count == bit_count:
            raise ValueError("its data is too short for its entries")
        return output_bytes(&packed), deleted
    finally:
        output_release(&packed)


cdef int values_take(Bits* bits, DumpedColumn* columns, uint32_t width, bint is_deleted, bint follows_all,
                     SeriesEntry* entry) except -1:
    cdef uint32_t place, count = 0
    entry.width = 0
    for place in range(width):
        entry.values[place] = column_take(bits, &columns[place])
        if not is_deleted and not isnan(entry.values[place]):
            entry.width = place + 1
            count += 1
        if follows_all or entry.width > place:
            columns[place].last.value = entry.values[place]
    if count < entry.width:
        raise FloatingPointError("an entry has NaN among its values")
    return 0


cdef int64_t step_change_take(Bits* bits) noexcept nogil:
    cdef int64_t change
    cdef int ones = 0
    while ones < 4 and bits_take(bits, 1):
        ones += 1
    if ones == 0:
        return 0
    change = <int64_t>bits_take(bits, STEP_BITS[ones]) - (<int64_t>1 << STEP_BITS[ones] - 1)
    return change + (change >= 0)


cdef double column_take(Bits* bits, DumpedColumn* column) noexcept nogil:
    cdef Number number = column.last
    cdef int trailing
    if bits_take(bits, 1):
        if not bits_take(bits, 1):
            column.leading = <uint8_t>bits_take(bits, 5)
            trailing = 63 - column.leading - <int>bits_take(bits, 6)
            if trailing < 0:
                bits.count = trailing = 0
            column.trailing = <uint8_t>trailing
        number.bits ^= bits_take(bits, 64 - column.leading - column.trailing) << column.trailing
    return number.value


def write_segment(bytes table not None, int width, list tags not None, Py_ssize_t start):
    """A segment of the entries from `start` on, and how many it holds.

    table: all times (int64), then all doubles of each column. tags: as a segment stores them, or None.
    """
    cdef const Number* cells = <const Number*><const char*>table
    cdef DumpedColumn states[DUMPED_WIDTH_MAX]
    cdef uint8_t data[DUMPED_SEGMENT_BYTES]
    cdef Bits bits = Bits(&data[0], 0, 0)
    cdef DumpedHeader header = DumpedHeader(0, 0, 0, 1, DUMPED_NO_TAG, <uint8_t>width, 1)
    cdef int64_t room = DUMPED_SEGMENT_BYTES - sizeof(DumpedHeader) - sizeof(bits.count) \
        - width * sizeof(DumpedColumn) - (width + 1) * DUMPED_VALUE_BYTES_MAX
    cdef int64_t time, added
    cdef Py_ssize_t index, place, count = len(tags)
    cdef dict numbers = {}
    if not 0 < width <= DUMPED_WIDTH_MAX or start < 0 or len(table) != 8 * (width + 1) * count:
        raise ValueError("the table does not have these entries")
    memset(states, 0, sizeof(states))
    memset(data, 0, sizeof(data))
    for index in range(start, count):
        time, tag = <int64_t>(cells[index].bits - cells[start].bits), tags[index]
        added = 0 if tag is None or tag in numbers else len(tag) + 1
        if header.count and (time >= INT32_MAX or <int64_t>bits.count // 8 + header.tags_size + added >= room
                             or len(numbers) + (added > 0) > DUMPED_TAGS_MAX):
            break
        header.tags_size += <uint16_t>added
        time_add(&bits, &header, <int32_t>time)
        for place in range(width):
            column_add(&bits, &states[place], cells[(place + 1) * count + index].value)
        tag_add(&bits, &header, DUMPED_NO_TAG if tag is None else numbers.setdefault(tag, len(numbers)))
    return b"".join([
        (<char*>&header)[:sizeof(header)], (<char*>states)[:width * sizeof(DumpedColumn)], *numbers,
        bytes([*map(len, numbers), len(numbers)]), (<char*>&bits.count)[:sizeof(bits.count)],
        (<char*>data)[:(bits.count + 7) // 8],
    ]), header.count


cdef void time_add(Bits* bits, DumpedHeader* header, int32_t time) noexcept nogil:
    """Append an entry's time, preceded by the zero bit that marks the entry as not deleted."""
    cdef int64_t change = <int64_t>time - header.last - header.step
    cdef int ones = 1
    if change == 0:
        bits_add(bits, 0, 2 if header.count else 32)
    else:
        change -= change > 0
        while ones < 4 and max(change, -change) >> STEP_BITS[ones] - 1:
            ones += 1
        bits_add(bits, (1 << ones) - 1, 1 + ones)
        bits_add(bits, <uint64_t>(change + (<int64_t>1 << STEP_BITS[ones] - 1)), STEP_BITS[ones] + (ones < 4))
    header.step, header.last = time - header.last, time
    header.count += 1


cdef void column_add(Bits* bits, DumpedColumn* column, double value) noexcept nogil:
    cdef Number difference
    cdef int leading, trailing
    difference.value = value
    difference.bits ^= column.last.bits
    bits_add(bits, difference.bits != 0, 1)
    if difference.bits:
        leading, trailing = min(leading_zeros(difference.bits), 31), trailing_zeros(difference.bits)
        if leading >= column.leading and trailing >= column.trailing \
                and leading + trailing - column.leading - column.trailing <= 11:
            bits_add(bits, 1, 1)
        else:
            bits_add(bits, leading << 6 | 63 - leading - trailing, 12)
            column.leading, column.trailing = <uint8_t>leading, <uint8_t>trailing
        bits_add(bits, difference.bits >> column.trailing, 64 - column.leading - column.trailing)
    if not isnan(value):
        if column.count == 0:
            column.first = column.greatest = column.least = value
        column.greatest, column.least = max(column.greatest, value), min(column.least, value)
        column.last.value = value
        column.total += value
        column.count += 1


cdef void tag_add(Bits* bits, DumpedHeader* header, uint8_t tag) noexcept nogil:
    if tag == header.tag:
        bits_add(bits, 0, 1)
    elif tag == DUMPED_NO_TAG:
        bits_add(bits, 2, 2)
    else:
        bits_add(bits, 3 << 7 | tag, 9)
    header.tag = tag

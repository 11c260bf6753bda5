"""Compresses a large journal record piece by piece into one LZ4 block, so it is never in memory uncompressed.

An LZ4 block is a list of *sequences*. Each has a token byte, some literal bytes and a match, except that the last
has no match. So the blocks of several pieces can be concatenated if each drops its last sequence, and the next piece
begins with the dropped literals.

Once a piece is compressed, its plain bytes are gone, and the record can no longer be stored uncompressed. So a piece
is accepted only if the block has by then saved more bytes than any remainder could add. The remainder then always
fits.

`pieces_join` concatenates two finished blocks, by putting the last literals of one before the first of the other.
"""

from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t
from libc.string cimport memmove, memset

from pynori_core.base cimport lz4_compress, max64

cdef enum:
    WHOLE_BYTES_MAX = 8388608      # such a buffer is kept between commits, so pieces would save nothing
    PIECE_BYTES = 1048576
    FIRST_PIECE_SHARE = 32         # of the buffer: enough to save the margin
    MARGIN_SHARE = 128             # of a buffer of megabytes: LZ4 adds up to a 255th, and a record must save a sector
    LENGTH_GOES_ON = 15            # in a half of a sequence's token
    MATCH_OFFSET_SIZE = 2

cdef struct Pieces:
    uint8_t* plain                 # what is not compressed yet
    uint8_t* packed
    uint64_t plain_bytes           # that the block stands for so far
    uint64_t packed_bytes
    uint64_t margin_bytes
    uint64_t due_bytes             # in `plain`, from which a piece is tried; UINT64_MAX: never


cdef Pieces pieces_begin(uint8_t* plain, uint8_t* packed, uint64_t capacity) noexcept nogil:
    """`capacity`: of each of the two buffers."""
    return Pieces(plain, packed, 0, 0, capacity // MARGIN_SHARE,
                  max64(PIECE_BYTES, capacity // FIRST_PIECE_SHARE) if capacity > WHOLE_BYTES_MAX else UINT64_MAX)


cdef uint8_t* pieces_take(Pieces* pieces, uint8_t* end) noexcept nogil:
    """Compress the plain bytes up to `end` if it is time. Returns the end of those that are left."""
    cdef uint8_t* block = pieces.packed + pieces.packed_bytes
    cdef uint64_t size = end - pieces.plain
    cdef uint64_t left = size
    cdef uint64_t kept
    if size < pieces.due_bytes:
        return end
    kept = lz4_compress(pieces.plain, <int>size, block, <int>size)
    if kept:
        kept = last_sequence(block, block + kept, &left) - block
    if left > size // 2 or pieces.packed_bytes + kept + pieces.margin_bytes > pieces.plain_bytes + size - left:
        pieces.due_bytes = UINT64_MAX
        return end
    pieces.plain_bytes += size - left
    pieces.packed_bytes += kept
    pieces.due_bytes = left + PIECE_BYTES
    memmove(pieces.plain, end - left, left)
    return pieces.plain + left


cdef uint64_t pieces_end(const Pieces* pieces, uint64_t plain_size, uint64_t size_max) noexcept nogil:
    """Compress the rest of `plain_size` bytes. Returns the size of the block; 0: it would be beyond `size_max`."""
    cdef int size = lz4_compress(pieces.plain, <int>(plain_size - pieces.plain_bytes),
                                 pieces.packed + pieces.packed_bytes, <int>(size_max - pieces.packed_bytes))
    return pieces.packed_bytes + <uint64_t>size if size else 0


cdef uint64_t pieces_join(const Pieces* front, uint64_t front_size, const uint8_t* back,
                          uint64_t back_size) noexcept nogil:
    """Append a block that lies further on in the same buffer. Returns the size of the whole, at most that of both."""
    cdef uint8_t* front_end = front.packed + front_size
    cdef uint64_t literals = 0
    cdef uint8_t* token = <uint8_t*>last_sequence(front.packed + front.packed_bytes, front_end, &literals)
    cdef const uint8_t* rest = back + 1
    cdef uint64_t both = literals + sequence_length(back[0] >> 4, &rest)
    cdef uint64_t length_size = 0 if both < LENGTH_GOES_ON else (both - LENGTH_GOES_ON) // 255 + 1
    cdef uint8_t* target = token + 1 + length_size
    token[0] = <uint8_t>(min(both, <uint64_t>LENGTH_GOES_ON) << 4 | (back[0] & 15))
    memmove(target, front_end - literals, literals)
    if length_size:
        memset(token + 1, 255, length_size - 1)
        token[length_size] = <uint8_t>((both - LENGTH_GOES_ON) % 255)
    memmove(target + literals, rest, back + back_size - rest)
    return (target + literals - front.packed) + (back + back_size - rest)


cdef const uint8_t* last_sequence(const uint8_t* here, const uint8_t* end, uint64_t* literals) noexcept nogil:
    """Find the last sequence of a block that LZ4 has just made, and count its literals."""
    cdef const uint8_t* token
    cdef uint64_t count
    while True:
        token = here
        here += 1
        count = sequence_length(token[0] >> 4, &here)
        here += count
        if here >= end:
            literals[0] = count
            return token
        here += MATCH_OFFSET_SIZE
        sequence_length(token[0] & 15, &here)


cdef inline uint64_t sequence_length(uint64_t length, const uint8_t** here) noexcept nogil:
    """Decode a length from four bits of a token and the extension bytes at `here`, and advance `here`."""
    cdef bint goes_on = length == LENGTH_GOES_ON
    while goes_on:
        length += here[0][0]
        goes_on = here[0][0] == 255
        here[0] += 1
    return length

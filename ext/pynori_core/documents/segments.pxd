"""A segment of a time series: entries in the order of their times, each coded as its difference to the one before.

A time is in milliseconds since 0001-01-01 UTC. A value is coded as an integer under a *scale*: with 0 to 9 decimal
places, or as the bits of a float or a double. No scale loses a bit. The bytes are described in
pynori/documents/series/FORMAT.md.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t, uint16_t, uint32_t, uint64_t

cdef extern from *:
    """
    #define PYN_SERIES_TIME_MAX 315537897599999LL
    """
    const int64_t SERIES_TIME_MAX "PYN_SERIES_TIME_MAX"    # the last millisecond of the year 9999

cdef enum:
    SERIES_FORMAT = 1
    SERIES_WIDTH_MAX = 192         # values of an entry: a rollup has six for each of 32
    SERIES_TAG_SIZE_MAX = 255
    SEGMENT_ENTRIES_FULL = 1024    # an append codes the last segment anew, so segments stay small
    SEGMENT_SIZE_FULL = 3072       # bytes of coded entries behind which no entry begins
    SEGMENT_SIZE_MAX = 6144        # SEGMENT_SIZE_FULL and the largest entry
    SEGMENT_TAGS_KNOWN = 64        # tags that an encoder can refer to; later ones are written each time

cdef packed struct SeriesHeader:   # of a segment and of a change; the name as spelt follows
    uint16_t format
    uint16_t spelling_size
    uint16_t count                 # entries, markers included; 0 in a change
    uint16_t markers
    uint32_t node_tag              # of the node that wrote it
    int64_t first
    int64_t last

cdef struct Segment:
    SeriesHeader header
    int64_t start                  # the time in the row's name. Invariant: start <= header.first
    const uint8_t* spelling
    const uint8_t* bits
    size_t size                    # bytes of bits

cdef struct SeriesEntry:
    int64_t time
    uint64_t generation            # among the lanes' entries of one time, the highest counts
    const uint8_t* tag             # NULL: none
    uint32_t tag_size
    uint32_t width                 # values; 0: a marker, which hides the entries of other lanes
    double values[SERIES_WIDTH_MAX]

cdef struct SegmentCoder:          # what encoder and decoder both know of the entries so far
    SeriesEntry entry              # the last one; the encoder keeps no values in it
    uint64_t step                  # between the last two times
    uint64_t position              # bits
    uint32_t count
    uint8_t scales[SERIES_WIDTH_MAX]
    uint64_t numbers[SERIES_WIDTH_MAX]

cdef struct SegmentEncoder:
    SegmentCoder coder
    SeriesHeader header
    uint32_t tag_count
    uint16_t tag_offsets[SEGMENT_TAGS_KNOWN]
    uint8_t bits[SEGMENT_SIZE_MAX]

cdef void segment_begin(SegmentEncoder* encoder) noexcept nogil
# The caller sees to rising times, and ends the segment at SEGMENT_ENTRIES_FULL or SEGMENT_SIZE_FULL.
cdef void segment_encode(SegmentEncoder* encoder, const SeriesEntry* entry) noexcept nogil
cdef void segment_rewind(SegmentCoder* coder) noexcept nogil
# The next entry into coder.entry. OK, E_NOT_FOUND behind the last one, or E_CORRUPT.
cdef int segment_decode(const Segment* segment, SegmentCoder* coder) noexcept nogil

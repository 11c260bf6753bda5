"""A time series: the segments of its lanes, read as one row of entries.

Each instance of a database writes its own *lane*, so two instances never write the same segment. Where lanes have
entries of one time, those of the highest generation count. Among them the greatest values win; in an incremental series
they add up. A reader and its entries are good until the next write.
"""

from libc.stddef cimport size_t
from libc.stdint cimport int64_t, uint8_t, uint32_t, uint64_t

from pynori_core.base cimport Output

cdef enum:
    LANE_SIZE = 16                     # a lane is named by the id of its database
    SERIES_ROW_NAME_SIZE_MAX = 800     # ID_KEY_SIZE_MAX, a zero, a lane, a time
    PACKED_ENTRY_SIZE = 11             # time, width u8, size of the tag + 1 u16; values and tag follow

cdef enum SeriesOperation:             # in a command; the first two also end the name of a change
    SERIES_APPEND = 0
    SERIES_DELETE = 1
    SERIES_INCREMENT = 2
    SERIES_COPY = 3

cdef struct Series:
    DocumentTables* tables
    uint8_t key[ID_KEY_SIZE_MAX]       # of the document
    size_t key_size
    uint8_t name[SERIES_ROW_NAME_SIZE_MAX]     # in lower case, a zero, and what series_row_name has put behind it
    size_t prefix_size                 # up to the zero, and with it
    bint adds_up                       # it is incremental

cdef struct SeriesLane:
    uint8_t id[LANE_SIZE]
    Segment segment
    Segment following                  # its start ends `segment`; above SERIES_TIME_MAX: there is none
    SegmentCoder coder                 # its entry is the lane's next one; a time above SERIES_TIME_MAX: there is none

cdef struct SeriesReader:
    Series* series
    SeriesLane* lanes                  # malloc'd
    uint32_t lane_count
    int64_t high
    bint ignores_markers
    const uint8_t* share_of            # a lane: entries have only its values, or none; NULL: all lanes
    const SeriesLane* winner           # the lane that `entry` belongs to
    SeriesEntry entry

cdef struct SeriesExtent:
    uint64_t count
    int64_t first
    int64_t last

# id, name: valid UTF-8 of at most ID_SIZE_MAX bytes.
cdef void series_init(Series* series, DocumentTables* tables, const uint8_t* id, size_t id_size, const uint8_t* name,
                      size_t name_size) noexcept nogil
# Complete series.name to the name of a row; returns its size.
cdef size_t series_row_name(Series* series, const uint8_t* lane, int64_t start) noexcept nogil
# The next series of the document, and one of its segments. Begin with the name "".
cdef int series_following(Series* series, Segment* segment) noexcept nogil
# The first lane, or the one behind `lane`, and its first segment. OK, E_NOT_FOUND or a failure, as all that follow.
cdef int series_lane(Series* series, uint8_t* lane, bint first, Segment* segment) noexcept nogil
# The first segment of a lane that starts at `time` or later; backwards: the last one at `time` or earlier.
cdef int series_segment(Series* series, const uint8_t* lane, int64_t time, bint backwards,
                        Segment* segment) noexcept nogil
cdef int series_damaged(Series* series) noexcept nogil
# without: a lane that is not read, or NULL. series_close follows, also after a failure.
cdef int series_open(SeriesReader* reader, Series* series, int64_t low, int64_t high,
                     const uint8_t* without) noexcept nogil
cdef void series_close(SeriesReader* reader) noexcept nogil
# Skip what lies before a time.
cdef int series_advance(SeriesReader* reader, int64_t time) noexcept nogil
# The next time up to reader.high into reader.entry, which may be a marker.
cdef int series_step(SeriesReader* reader) noexcept nogil
# Count the first count_max entries of a range. Segments that no other lane overlaps are not decoded.
cdef int series_measure(Series* series, int64_t low, int64_t high, uint64_t count_max,
                        SeriesExtent* extent) noexcept nogil
# An entry as a command carries it.
cdef void series_pack(Output* output, const SeriesEntry* entry) noexcept nogil
cdef void series_add(SeriesEntry* total, const SeriesEntry* share) noexcept nogil

"""Validates and finds the segments of a time series, and reads its lanes as one sequence of entries.

Each instance of a database writes its own *lane* of a series, so no two instances write the same row. A lane consists
of *segments* (segments.pyx). The name of a segment's row is the lower-cased name of the series, a zero byte, the lane's
id and the start time, so a lane's segments are adjacent and in time order.

A SeriesReader merges the lanes by time. If several have an entry at the same time, only those of the highest
*generation* count. Among these the greatest values win, except in an incremental series, where they are added up. An
entry without values is a *marker*, which records a deletion. A lane that is exhausted has the time INT64_MAX.
"""

from libc.stdint cimport INT64_MAX
from libc.stdlib cimport free, realloc
from libc.string cimport memchr, memcmp, memcpy

from pynori_core.base cimport (
    E_CORRUPT, E_NO_MEMORY, E_NOT_FOUND, OK, error_set, load64_be, output_append, store16, store64, store64_be,
)

cdef enum:
    SERIES_SUFFIX_SIZE = LANE_SIZE + 8
    SERIES_EXPIRY_CHANGE = 4           # ends the name of the change that says how far entries have expired


cdef bint series_name_valid(const uint8_t* name, size_t size) noexcept nogil:
    return SERIES_SUFFIX_SIZE + 1 < size <= ID_KEY_SIZE_MAX + 1 + SERIES_SUFFIX_SIZE \
        and memchr(name, 0, size) == name + size - SERIES_SUFFIX_SIZE - 1 \
        and load64_be(name + size - 8) <= <uint64_t>SERIES_TIME_MAX


cdef bint series_row(const uint8_t* name, size_t name_size, const uint8_t* body, size_t size,
                     Segment* row) noexcept nogil:
    """Read the name and the header of a segment or a change; False when they are none."""
    if size < sizeof(SeriesHeader) or not series_name_valid(name, name_size):
        return False
    memcpy(&row.header, body, sizeof(SeriesHeader))
    if not 0 < row.header.spelling_size <= min(<size_t>ID_SIZE_MAX, size - sizeof(SeriesHeader)):
        return False
    row.start = load64_be(name + name_size - 8)
    row.spelling = body + sizeof(SeriesHeader)
    row.bits = row.spelling + row.header.spelling_size
    row.size = body + size - row.bits
    return row.header.format == SERIES_FORMAT and 0 <= row.header.first <= row.header.last <= SERIES_TIME_MAX


cdef bint series_spelling_valid(const Segment* row, const uint8_t* name, size_t name_size) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef size_t size = name_size - SERIES_SUFFIX_SIZE - 1
    return utf8_valid(row.spelling, row.header.spelling_size) == row.header.spelling_size \
        and identifier_key(row.spelling, row.header.spelling_size, key) == size and memcmp(key, name, size) == 0


cdef bint series_change_valid(const uint8_t* name, size_t name_size, const uint8_t* body, size_t size) noexcept nogil:
    cdef Segment row
    if size == 0:
        return series_name_valid(name, name_size)
    return series_row(name, name_size, body, size, &row) and series_spelling_valid(&row, name, name_size) \
        and (row.start <= SERIES_DELETE or row.start == SERIES_EXPIRY_CHANGE) and row.size == 0


cdef bint segment_valid(const uint8_t* name, size_t name_size, const uint8_t* body, size_t size) noexcept nogil:
    cdef Segment row
    cdef SegmentCoder coder
    cdef uint32_t markers = 0
    if size == 0:
        return series_name_valid(name, name_size)
    if not series_row(name, name_size, body, size, &row) or not series_spelling_valid(&row, name, name_size):
        return False
    segment_rewind(&coder)
    while coder.count < row.header.count:
        if segment_decode(&row, &coder) != OK:
            return False
        if coder.entry.tag_size and utf8_valid(coder.entry.tag, coder.entry.tag_size) != coder.entry.tag_size:
            return False
        markers += coder.entry.width == 0
    return 0 < coder.count <= SEGMENT_ENTRIES_FULL and markers == row.header.markers and row.start <= row.header.first \
        and coder.entry.time == row.header.last and (coder.position + 7) // 8 == row.size


EXTENSION_VALID[<int>ITEM_SERIES] = series_change_valid
EXTENSION_VALID[<int>ITEM_SEGMENT] = segment_valid


# ---- finding


cdef void series_init(Series* series, DocumentTables* tables, const uint8_t* id, size_t id_size, const uint8_t* name,
                      size_t name_size) noexcept nogil:
    series.tables = tables
    series.key_size = identifier_key(id, id_size, series.key)
    series_named(series, identifier_key(name, name_size, series.name))


cdef void series_named(Series* series, size_t size) noexcept nogil:
    series.name[size] = 0
    series.prefix_size = size + 1
    series.adds_up = size >= 4 and memcmp(series.name, b"inc:", 4) == 0 and memchr(series.name, c'@', size) == NULL


cdef size_t series_row_name(Series* series, const uint8_t* lane, int64_t start) noexcept nogil:
    memcpy(series.name + series.prefix_size, lane, LANE_SIZE)
    store64_be(series.name + series.prefix_size + LANE_SIZE, start)
    return series.prefix_size + SERIES_SUFFIX_SIZE


cdef int series_damaged(Series* series) noexcept nogil:
    error_set(&series.tables.items.txn.error, E_CORRUPT, "a segment of a time series of '%.*s' is damaged",
              <int>min(series.key_size, 120), series.key)
    return E_CORRUPT


cdef int series_find(Series* series, size_t prefix_size, size_t size, bint backwards, Item* item,
                     Segment* segment) noexcept nogil:
    """Find the segment nearest to the first `size` bytes of `series.name`, among those that share `prefix_size`."""
    cdef ExtensionWalk walk
    cdef int code
    extension_walk(&walk, series.tables, ITEM_SEGMENT, series.key, series.key_size, series.name, prefix_size)
    walk.backwards = backwards
    extension_seek(&walk, series.name, size)
    code = extension_next(&walk)
    if code != OK:
        return code
    item[0] = walk.item
    if not series_row(item.name, item.name_size, item.body, item.body_size, segment):
        return series_damaged(series)
    return OK


cdef int series_following(Series* series, Segment* segment) noexcept nogil:
    cdef Item item
    cdef int code
    series.name[series.prefix_size - 1] = 1
    code = series_find(series, 0, series.prefix_size, False, &item, segment)
    if code == OK:
        memcpy(series.name, item.name, item.name_size)
        series_named(series, item.name_size - SERIES_SUFFIX_SIZE - 1)
    return code


cdef int series_lane(Series* series, uint8_t* lane, bint first, Segment* segment) noexcept nogil:
    cdef Item item
    cdef size_t size = series.prefix_size if first else series_row_name(series, lane, INT64_MAX)
    cdef int code = series_find(series, series.prefix_size, size, False, &item, segment)
    if code == OK:
        memcpy(lane, item.name + item.name_size - SERIES_SUFFIX_SIZE, LANE_SIZE)
    return code


cdef int series_segment(Series* series, const uint8_t* lane, int64_t time, bint backwards,
                        Segment* segment) noexcept nogil:
    cdef Item item
    cdef size_t size = series_row_name(series, lane, time)
    return series_find(series, size - 8, size, backwards, &item, segment)


# ---- one lane


cdef int lane_turn(Series* series, SeriesLane* lane) noexcept nogil:
    """Move a lane to just before the first entry of its next segment, and look up the segment after that."""
    cdef int code
    lane.segment = lane.following
    lane.following.start = INT64_MAX
    segment_rewind(&lane.coder)
    code = series_segment(series, lane.id, lane.segment.start + 1, False, &lane.following)
    return OK if code == E_NOT_FOUND else code


cdef int lane_step(Series* series, SeriesLane* lane) noexcept nogil:
    cdef int code
    while True:
        code = segment_decode(&lane.segment, &lane.coder)
        if code == E_CORRUPT:
            return series_damaged(series)
        # Of a segment that was split, replication may have brought only the second half so far.
        if code == OK and lane.coder.entry.time < lane.following.start:
            return OK
        if lane.following.start == INT64_MAX:
            lane.coder.entry.time = INT64_MAX
            return OK
        code = lane_turn(series, lane)
        if code != OK:
            return code


cdef int lane_advance(Series* series, SeriesLane* lane, int64_t time) noexcept nogil:
    cdef int code = OK
    if time >= lane.following.start:
        code = series_segment(series, lane.id, time, True, &lane.following)
        if code == OK:
            code = lane_turn(series, lane)
        lane.coder.entry.time = -1
    if time > lane.segment.header.last:
        lane.coder.count = lane.segment.header.count
    while code == OK and lane.coder.entry.time < time:
        code = lane_step(series, lane)
    return code


# ---- all lanes


cdef int series_open(SeriesReader* reader, Series* series, int64_t low, int64_t high,
                     const uint8_t* without) noexcept nogil:
    cdef uint8_t id[LANE_SIZE]
    cdef Segment segment
    cdef SeriesLane* lane
    cdef int code = series_lane(series, id, True, &segment)
    reader.series = series
    reader.lanes = NULL
    reader.lane_count = 0
    reader.high = min(high, SERIES_TIME_MAX)
    reader.ignores_markers = False
    reader.share_of = NULL
    while code == OK:
        if without == NULL or memcmp(id, without, LANE_SIZE) != 0:
            lane = <SeriesLane*>realloc(reader.lanes, (reader.lane_count + 1) * sizeof(SeriesLane))
            if lane == NULL:
                error_set(&series.tables.items.txn.error, E_NO_MEMORY, "no memory to read a time series")
                return E_NO_MEMORY
            reader.lanes = lane
            lane += reader.lane_count
            reader.lane_count += 1
            memcpy(lane.id, id, LANE_SIZE)
            lane.following = segment
            code = lane_advance(series, lane, max(low, segment.start))
        if code == OK:
            code = series_lane(series, id, False, &segment)
    return OK if code == E_NOT_FOUND else code


cdef void series_close(SeriesReader* reader) noexcept nogil:
    free(reader.lanes)


cdef int series_advance(SeriesReader* reader, int64_t time) noexcept nogil:
    cdef uint32_t index
    cdef int code
    for index in range(reader.lane_count):
        code = lane_advance(reader.series, &reader.lanes[index], time)
        if code != OK:
            return code
    return OK


cdef bint series_precedes(const SeriesReader* reader, const SeriesEntry* one, const SeriesEntry* other) noexcept nogil:
    """Return whether `one` is earlier than `other`, or has the same time and takes priority over it."""
    cdef uint32_t index
    if one.time != other.time or one.time == INT64_MAX:
        return one.time < other.time
    if reader.ignores_markers:
        return one.width > other.width
    if one.generation != other.generation:
        return one.generation > other.generation
    for index in range(min(one.width, other.width)):
        if one.values[index] != other.values[index]:
            return one.values[index] > other.values[index]
    return one.width > other.width


cdef SeriesLane* series_leading(SeriesReader* reader) noexcept nogil:
    """The lane of the next entry; NULL at the end."""
    cdef SeriesLane* best = reader.lanes
    cdef uint32_t index
    for index in range(1, reader.lane_count):
        if series_precedes(reader, &reader.lanes[index].coder.entry, &best.coder.entry):
            best = &reader.lanes[index]
    return best if best != NULL and best.coder.entry.time <= reader.high else NULL


cdef void series_add(SeriesEntry* total, const SeriesEntry* share) noexcept nogil:
    cdef uint32_t index
    for index in range(share.width):
        total.values[index] = total.values[index] + share.values[index] if index < total.width else share.values[index]
    total.width = max(total.width, share.width)


cdef int series_step(SeriesReader* reader) noexcept nogil:
    cdef SeriesEntry* entry = &reader.entry
    cdef SeriesLane* lane = series_leading(reader)
    cdef uint32_t index
    cdef int code
    if lane == NULL:
        return E_NOT_FOUND
    reader.winner = lane
    memcpy(entry, &lane.coder.entry, sizeof(SeriesEntry) - sizeof(entry.values))
    entry.width = 0
    for index in range(reader.lane_count):
        lane = &reader.lanes[index]
        if lane.coder.entry.time != entry.time:
            continue
        if lane == reader.winner or (reader.series.adds_up and lane.coder.entry.generation == entry.generation):
            if reader.share_of == NULL or memcmp(lane.id, reader.share_of, LANE_SIZE) == 0:
                series_add(entry, &lane.coder.entry)
        code = lane_step(reader.series, lane)
        if code != OK:
            return code
    return OK


cdef uint64_t series_undisturbed(const SeriesReader* reader, const SeriesLane* lane) noexcept nogil:
    """Return how many entries remain in a lane's segment, if they can be counted without decoding; otherwise 0."""
    cdef int64_t last = lane.segment.header.last
    cdef uint32_t index
    if lane.segment.header.markers or last > reader.high or last >= lane.following.start:
        return 0
    for index in range(reader.lane_count):
        if &reader.lanes[index] != lane and reader.lanes[index].coder.entry.time <= last:
            return 0
    return lane.segment.header.count - lane.coder.count + 1


cdef int series_measure(Series* series, int64_t low, int64_t high, uint64_t count_max,
                        SeriesExtent* extent) noexcept nogil:
    cdef SeriesReader reader
    cdef SeriesLane* lane
    cdef uint64_t rest
    cdef int code = series_open(&reader, series, low, high, NULL)
    extent.count = extent.first = extent.last = 0
    while code == OK and extent.count < count_max:
        lane = series_leading(&reader)
        if lane == NULL:
            break
        if lane.coder.entry.width:
            extent.last = lane.coder.entry.time
            if extent.count == 0:
                extent.first = extent.last
        rest = series_undisturbed(&reader, lane)
        if 0 < rest <= count_max - extent.count:
            extent.count += rest
            extent.last = lane.segment.header.last
            lane.coder.count = lane.segment.header.count
            code = lane_step(series, lane)
        else:
            extent.count += lane.coder.entry.width != 0
            code = series_step(&reader)
    series_close(&reader)
    return code


cdef void series_pack(Output* output, const SeriesEntry* entry) noexcept nogil:
    cdef uint8_t head[PACKED_ENTRY_SIZE]
    store64(head, entry.time)
    head[8] = <uint8_t>entry.width
    store16(head + 9, 0 if entry.tag == NULL else entry.tag_size + 1)
    output_append(output, head, PACKED_ENTRY_SIZE)
    output_append(output, entry.values, entry.width * sizeof(double))
    if entry.tag != NULL:
        output_append(output, entry.tag, entry.tag_size)

"""Appends to time series, increments and copies their entries, and deletes ranges of them.

Each instance writes to its own *lane* of a series, and readers merge the lanes. A lane is stored as *segments*,
which are rows of compressed entries. Where lanes have entries for the same time, the highest *generation* hides the
others. A *marker* is an entry without values. A deletion writes markers to hide the entries that it cannot remove
from other lanes.

A command has a u8 that says whether it may create the series, the name (u16 size, text), and then operations, each
after its number (u8). An append or an increment has packed entries in time order (u32 size, bytes). A deletion and a
note of expiry have a range (two i64). A copy has a range, and the id and name of its source.

A write would move the pages that are still being read. So new segments are first *collected* in `writer.scratch`,
and `series_store` writes them afterwards.
"""

from libc.stdint cimport INT64_MAX, UINT64_MAX, int64_t, uint8_t, uint16_t, uint32_t
from libc.string cimport memcmp, memcpy, memset

from pynori_core.base cimport (
    E_CORRUPT, E_FOREIGN, E_INVALID, E_NOT_FOUND, OK, Output, error_set, load16, load32, load64, load64_be,
    output_append, output_clear, output_init, output_release,
)
from pynori_core.documents cimport (
    ID_SIZE_MAX, ITEM_INTERIM, ITEM_SEGMENT, ITEM_SERIES, LANE_SIZE, PACKED_ENTRY_SIZE, SEGMENT_ENTRIES_FULL,
    SEGMENT_SIZE_FULL, SERIES_APPEND, SERIES_COPY, SERIES_DELETE, SERIES_FORMAT, SERIES_INCREMENT, SERIES_TAG_SIZE_MAX,
    SERIES_TIME_MAX, SERIES_WIDTH_MAX, TIMESTAMP_TEXT_SIZE, CommandFailure, Segment, SegmentCoder, SegmentEncoder,
    Series, SeriesEntry, SeriesExtent, SeriesHeader, SeriesReader, is_foreign, segment_begin, segment_decode,
    segment_encode, segment_rewind, series_add, series_advance, series_close, series_damaged, series_following,
    series_init, series_lane, series_measure, series_open, series_pack, series_row_name, series_segment, series_step,
    timestamp_format,
)
from pynori_core.encoding cimport (
    Builder, builder_integer, builder_name, builder_object_begin, builder_object_end, builder_string,
)

cdef enum:
    SERIES_TRANSFER_SIZE = 1048576     # bytes of packed entries that a copy holds at a time
    SERIES_REST_STEPS = 16384          # a gap of so many usual steps ends a segment, where there are other lanes
    SERIES_NOTE_EXPIRY = 4             # the operation behind SERIES_COPY; it also ends the name of its change

cdef struct SeriesBytes:
    const uint8_t* at
    size_t size

cdef struct SeriesWrite:
    Writer* writer
    Owner* owner
    Series series
    uint8_t spelling[ID_SIZE_MAX]
    uint16_t spelling_size
    SeriesBytes packed                 # the entries behind `entry`
    SeriesEntry entry                  # the next one to merge; INT64_MAX: there is none
    bint increments
    SeriesReader others                # the lanes of other instances
    int64_t start                      # of the segment in `encoder`
    uint32_t eighths                   # of a full segment, at which that one ends
    SegmentEncoder encoder
    int64_t changed[2][2]              # the range of what was appended, and of what was deleted; empty: nothing


cdef const uint8_t* series_take(SeriesBytes* rest, size_t size) noexcept nogil:
    """The next bytes; NULL when there are not so many."""
    if size > rest.size:
        return NULL
    rest.at += size
    rest.size -= size
    return rest.at - size


cdef bint series_take_text(SeriesBytes* rest, SeriesBytes* text) noexcept nogil:
    cdef const uint8_t* size = series_take(rest, 2)
    text.size = 0 if size == NULL else load16(size)
    text.at = series_take(rest, text.size)
    return text.at != NULL and 0 < text.size <= ID_SIZE_MAX


cdef int series_unpack(SeriesWrite* write) noexcept nogil:
    """The next packed entry into write.entry. E_INVALID: it is none, or out of order."""
    cdef SeriesEntry* entry = &write.entry
    cdef const uint8_t* head
    cdef const uint8_t* values
    if write.packed.size == 0:
        entry.time = INT64_MAX
        return OK
    head = series_take(&write.packed, PACKED_ENTRY_SIZE)
    if head == NULL or not entry.time <= <int64_t>load64(head) <= SERIES_TIME_MAX:
        return E_INVALID
    entry.time, entry.width, entry.tag_size = load64(head), head[8], max(load16(head + 9), 1) - 1
    values = series_take(&write.packed, entry.width * sizeof(double) + entry.tag_size)
    if values == NULL or entry.width > SERIES_WIDTH_MAX or entry.tag_size > SERIES_TAG_SIZE_MAX:
        return E_INVALID
    memcpy(entry.values, values, entry.width * sizeof(double))
    entry.tag = values + entry.width * sizeof(double) if load16(head + 9) else NULL
    return OK


# ---- collecting rows


cdef void series_collect(SeriesWrite* write, int64_t start, SeriesHeader* header, size_t bits_size) noexcept nogil:
    """Put a row into the writer's scratch: start i64, size u32, body. Without a header it is a deletion."""
    cdef Output* rows = &write.writer.scratch
    cdef uint32_t size = 0 if header == NULL else sizeof(SeriesHeader) + write.spelling_size + bits_size
    output_append(rows, &start, 8)
    output_append(rows, &size, 4)
    if header != NULL:
        header.format, header.spelling_size = SERIES_FORMAT, write.spelling_size
        header.node_tag = write.writer.tables.tag
        output_append(rows, header, sizeof(SeriesHeader))
        output_append(rows, write.spelling, write.spelling_size)
        output_append(rows, write.encoder.bits, bits_size)


cdef void series_collect_change(SeriesWrite* write, int operation, int64_t low, int64_t high) noexcept nogil:
    """Collect a row that records the range which an operation has changed, unless the range is empty."""
    cdef SeriesHeader header
    memset(&header, 0, sizeof(SeriesHeader))
    header.first, header.last = low, high
    if low <= high:
        series_collect(write, operation, &header, 0)


cdef void series_end_segment(SeriesWrite* write) noexcept nogil:
    cdef SeriesHeader* header = &write.encoder.header
    series_collect(write, write.start, header if header.count else NULL, (write.encoder.coder.position + 7) // 8)
    segment_begin(&write.encoder)


cdef inline void series_emit(SeriesWrite* write, const SeriesEntry* entry) noexcept nogil:
    if write.encoder.header.count >= SEGMENT_ENTRIES_FULL // 8 * write.eighths \
            or write.encoder.coder.position >= SEGMENT_SIZE_FULL * write.eighths:
        series_end_segment(write)
        write.start, write.eighths = entry.time, 8
    segment_encode(&write.encoder, entry)


cdef int series_output_failed(SeriesWrite* write, const Output* output) noexcept nogil:
    if output.failure:
        error_set(&writer_txn(write.writer).error, output.failure, "no memory to change a time series")
    return output.failure


cdef int series_store(SeriesWrite* write, uint8_t kind, const uint8_t* lane) noexcept nogil:
    """Write the rows that were collected."""
    cdef Output* rows = &write.writer.scratch
    cdef size_t offset = 0, size, name_size
    cdef int code = series_output_failed(write, rows)
    while code == OK and offset < rows.size:
        name_size = series_row_name(&write.series, lane, load64(rows.data + offset))
        size = load32(rows.data + offset + 8)
        code = extension_put(write.writer, write.owner, kind, write.series.name, name_size, rows.data + offset + 12,
                             size)
        offset += 12 + size
    output_clear(rows)
    return code


cdef inline void series_note(SeriesWrite* write, int operation, int64_t low, int64_t high) noexcept nogil:
    write.changed[operation][0] = min(write.changed[operation][0], low)
    write.changed[operation][1] = max(write.changed[operation][1], high)


# ---- appending


cdef int series_merge_time(SeriesWrite* write, const SeriesEntry* own) noexcept nogil:
    """Emit one entry for the packed ones of the next time. own: what this lane has of that time, or NULL."""
    cdef SeriesEntry made
    cdef const SeriesEntry* seen = own
    cdef const SeriesEntry* other = &write.others.entry
    cdef int code = OK
    made.time = write.others.high = write.entry.time
    made.width = made.generation = 0
    if write.others.lane_count:
        code = series_advance(&write.others, made.time)
        if code == OK:
            code = series_step(&write.others)
        if code == E_NOT_FOUND:
            code = OK
        elif code == OK and (own == NULL or other.generation + (other.width != 0) > own.generation):
            seen = other
    if seen != NULL:
        # An increment joins the values that it sees. All else hides what it sees.
        made.generation = seen.generation + (not write.increments or seen.width == 0)
    if own != NULL and own.generation == made.generation:
        series_add(&made, own)
    while code == OK and write.entry.time == made.time:
        if not write.increments:
            made.width = 0
        series_add(&made, &write.entry)
        made.tag, made.tag_size = write.entry.tag, write.entry.tag_size
        code = series_unpack(write)
    if code == OK:
        series_emit(write, &made)
    if made.width:
        series_note(write, SERIES_APPEND, made.time, made.time)
    return code


cdef bint series_place(SeriesWrite* write, const Segment* old, int64_t end) noexcept nogil:
    """Choose the start of the segment for the next entry; returns whether it is the old one before the entry."""
    cdef int64_t time = write.entry.time
    cdef bint is_full, has_rested
    # In front of another segment, more entries may come in falling order.
    write.start = time if end == INT64_MAX else max(0, time - (end - time) * SEGMENT_ENTRIES_FULL)
    write.eighths = 8
    if old == NULL:
        return False
    is_full = old.header.count >= SEGMENT_ENTRIES_FULL or old.size >= SEGMENT_SIZE_FULL
    # Indexes and rollups read again all that a changed segment spans, also what other lanes got while this one rested.
    has_rested = write.others.lane_count and old.header.count > 1 \
        and time - old.header.last > (old.header.last - old.header.first) // old.header.count * SERIES_REST_STEPS
    if time > old.header.last and (is_full or has_rested):
        write.start = max(write.start, old.header.last + 1)
        return False
    write.start = old.start
    if is_full and time < old.header.last:
        write.eighths = 4              # or each entry that comes late would push one out into a segment of its own
    return True


cdef int series_merge_segment(SeriesWrite* write) noexcept nogil:
    """Merge the next packed entry, and all others before the following segment, with their segment."""
    cdef const uint8_t* lane = write.writer.author_id
    cdef Segment old
    cdef SegmentCoder coder
    cdef int code = series_segment(&write.series, lane, write.entry.time + 1, False, &old)
    cdef int64_t end = old.start if code == OK else INT64_MAX
    cdef int decoded = code
    if code == OK or code == E_NOT_FOUND:
        decoded = series_segment(&write.series, lane, write.entry.time, True, &old)
    if decoded != OK and decoded != E_NOT_FOUND:
        return decoded
    if not series_place(write, &old if decoded == OK else NULL, end):
        decoded = E_NOT_FOUND
    if decoded == OK:
        segment_rewind(&coder)
        decoded = segment_decode(&old, &coder)
    code = OK
    while code == OK and decoded == OK and coder.entry.time < end:
        if write.entry.time < coder.entry.time:
            code = series_merge_time(write, NULL)
            continue
        if write.entry.time == coder.entry.time:
            code = series_merge_time(write, &coder.entry)
        else:
            series_emit(write, &coder.entry)
        decoded = segment_decode(&old, &coder)
    if decoded == E_CORRUPT:
        return series_damaged(&write.series)
    while code == OK and write.entry.time < end:
        code = series_merge_time(write, NULL)
    series_end_segment(write)
    return code


cdef int series_merge(SeriesWrite* write, const uint8_t* packed, size_t size, bint increments) noexcept nogil:
    cdef const uint8_t* lane = write.writer.author_id
    cdef int code
    write.packed.at, write.packed.size, write.increments = packed, size, increments
    write.entry.time = 0
    code = series_unpack(write)
    if code != OK or size == 0:
        return code
    code = series_open(&write.others, &write.series, write.entry.time, SERIES_TIME_MAX, lane)
    while code == OK and write.entry.time != INT64_MAX:
        code = series_merge_segment(write)
    series_close(&write.others)
    return series_store(write, ITEM_SEGMENT, lane) if code == OK else code


cdef int series_transfer(SeriesWrite* write, Series* source, int64_t low, int64_t high, bint marks) noexcept nogil:
    """Append the entries that a source has in a range; with `marks` a marker for each, also for hidden ones."""
    cdef SeriesReader reader
    cdef Output packed
    cdef int code = OK
    cdef bint more = True
    output_init(&packed, 0)
    while code == OK and more:
        output_clear(&packed)
        code = series_open(&reader, source, low, high, NULL)
        reader.ignores_markers = marks
        while code == OK and packed.size < SERIES_TRANSFER_SIZE:
            code = series_step(&reader)
            if code == OK and reader.entry.width:
                low = reader.entry.time + 1
                if marks:
                    reader.entry.width, reader.entry.tag = 0, NULL
                series_pack(&packed, &reader.entry)
        series_close(&reader)
        more = code == OK
        if code == OK or code == E_NOT_FOUND:
            code = series_output_failed(write, &packed) or series_merge(write, packed.data, packed.size, False)
    output_release(&packed)
    return code


# ---- deleting


cdef int series_cut(SeriesWrite* write, const Segment* segment, int64_t low, int64_t high) noexcept nogil:
    """Collect a copy of a segment of this lane, leaving out the entries from `low` to `high`."""
    cdef SegmentCoder coder
    write.start, write.eighths = segment.start, 8
    segment_rewind(&coder)
    while coder.count < segment.header.count:
        if segment_decode(segment, &coder) != OK:
            return series_damaged(&write.series)
        if not low <= coder.entry.time <= high:
            series_emit(write, &coder.entry)
    series_end_segment(write)
    return OK


cdef int series_clear_lane(SeriesWrite* write, const uint8_t* lane, int64_t low, int64_t high) noexcept nogil:
    """Delete a range. A foreign lane loses only whole segments, and never its last, which an append would restore."""
    cdef bint is_own = memcmp(lane, write.writer.author_id, LANE_SIZE) == 0
    cdef Segment segment, following
    cdef int code = series_segment(&write.series, lane, low, True, &following)
    if code == E_NOT_FOUND:
        code = series_segment(&write.series, lane, low, False, &following)
    while code == OK and following.header.first <= high:
        segment = following
        code = series_segment(&write.series, lane, segment.start + 1, False, &following)
        if low <= segment.header.first and segment.header.last <= high and (is_own or code == OK):
            series_collect(write, segment.start, NULL, 0)
        elif is_own and low <= segment.header.last:
            code = series_cut(write, &segment, low, high) or code
    return series_store(write, ITEM_SEGMENT, lane) if code == OK or code == E_NOT_FOUND else code


cdef int series_delete(SeriesWrite* write, int64_t low, int64_t high) noexcept nogil:
    cdef uint8_t lane[LANE_SIZE]
    cdef Segment segment
    cdef SeriesExtent extent
    cdef int code = series_measure(&write.series, low, high, 1, &extent)
    if code != OK or extent.count == 0:
        return code
    series_note(write, SERIES_DELETE, low, high)
    code = series_lane(&write.series, lane, True, &segment)
    while code == OK:
        code = series_clear_lane(write, lane, low, high) or series_lane(&write.series, lane, False, &segment)
    return series_transfer(write, &write.series, low, high, True) if code == E_NOT_FOUND else code


# ---- hooks


cdef int series_require(Writer* writer, Owner* owner, CommandFailure* failure) noexcept nogil:
    if owner.exists or owner.conflicted:
        return owner_require(writer, owner, failure)
    error_set(&failure.detail, E_INVALID, "Document '%.*s' does not exist. Cannot operate on time series of a missing "
              "document", <int>min(owner.id_size, 150), owner.id)
    failure.detail.offset = REFUSAL_NO_DOCUMENT
    return E_INVALID


cdef int series_operate(SeriesWrite* write, SeriesBytes* rest, CommandFailure* failure) noexcept nogil:
    """Carry out the next operation of a command."""
    cdef uint8_t operation = series_take(rest, 1)[0]
    cdef bint has_entries = operation == SERIES_APPEND or operation == SERIES_INCREMENT
    cdef const uint8_t* head = series_take(rest, 4 if has_entries else 16)
    cdef SeriesBytes id, name
    cdef Series source
    cdef Owner source_owner
    cdef int64_t low, high
    if head == NULL or (has_entries and series_take(rest, load32(head)) == NULL):
        return E_INVALID
    if has_entries:
        return series_merge(write, head + 4, load32(head), operation == SERIES_INCREMENT)
    low, high = load64(head), load64(head + 8)
    if not (0 <= low <= SERIES_TIME_MAX and 0 <= high <= SERIES_TIME_MAX):
        return E_INVALID
    if operation == SERIES_DELETE:
        return series_delete(write, low, high)
    if operation == SERIES_NOTE_EXPIRY:
        series_collect_change(write, operation, low, high)
        return series_store(write, ITEM_SERIES, write.writer.author_id)
    if operation != SERIES_COPY or not series_take_text(rest, &id) or not series_take_text(rest, &name):
        return E_INVALID
    series_init(&source, &write.writer.tables, id.at, id.size, name.at, name.size)
    if is_foreign(write.writer.tables.buckets, source.key, source.key_size):
        return E_FOREIGN
    return owner_open(write.writer, &source_owner, id.at, id.size) \
        or series_require(write.writer, &source_owner, failure) or series_transfer(write, &source, low, high, False)


cdef int series_announce(SeriesWrite* write) noexcept nogil:
    """Write what has changed, for those who watch."""
    cdef int operation
    for operation in range(SERIES_DELETE, -1, -1):
        series_collect_change(write, operation, write.changed[operation][0], write.changed[operation][1])
    return series_store(write, ITEM_SERIES, write.writer.author_id)


cdef int series_execute(Writer* writer, Owner* owner, const uint8_t* payload, size_t size,
                        CommandFailure* failure) noexcept nogil:
    cdef SeriesWrite write
    cdef SeriesBytes rest = SeriesBytes(payload, size)
    cdef SeriesBytes name
    cdef SeriesExtent before
    cdef Segment segment
    cdef uint8_t lane[LANE_SIZE]
    cdef int code = series_require(writer, owner, failure)
    if code != OK:
        return code
    if series_take(&rest, 1) == NULL or not series_take_text(&rest, &name):
        return series_malformed(failure)
    failure.detail.code = OK
    write.writer, write.owner = writer, owner
    write.changed[0][0] = write.changed[1][0] = INT64_MAX
    write.changed[0][1] = write.changed[1][1] = -1
    segment_begin(&write.encoder)
    series_init(&write.series, &writer.tables, owner.id, owner.id_size, name.at, name.size)
    code = series_measure(&write.series, 0, SERIES_TIME_MAX, 1, &before)
    if code == OK and series_lane(&write.series, lane, True, &segment) == OK:
        name = SeriesBytes(segment.spelling, segment.header.spelling_size)
    memcpy(write.spelling, name.at, name.size)
    write.spelling_size = <uint16_t>name.size
    while code == OK and rest.size:
        code = series_operate(&write, &rest, failure)
    if code != OK:
        return series_malformed(failure) if code == E_INVALID and failure.detail.code != E_INVALID else code
    if not payload[0] and before.count == 0 and write.changed[<int>SERIES_APPEND][1] >= 0:
        error_set(&failure.detail, E_INVALID, "Illegal time series name : '%.*s'. Time series names cannot contain '@' "
                  "character, since this character is reserved for time series rollups.",
                  <int>min(write.spelling_size, 90), write.spelling)
        return E_INVALID
    owner.relist = before.count == 0 or write.changed[<int>SERIES_DELETE][1] >= 0
    return series_announce(&write)


cdef int series_malformed(CommandFailure* failure) noexcept nogil:
    error_set(&failure.detail, E_INVALID, "the command for a time series is malformed")
    return E_INVALID


cdef int segment_receive(Writer* writer, Owner* owner, const Arrival* arrival) noexcept nogil:
    """Accept a segment, and relist if its markers have emptied or refilled the series, even without a new row."""
    cdef Series series
    cdef SeriesExtent before, after
    cdef int code
    series_init(&series, &writer.tables, owner.id, owner.id_size, arrival.name, 0)
    series.prefix_size = arrival.name_size - LANE_SIZE - 8
    memcpy(series.name, arrival.name, series.prefix_size)
    if arrival.flags & ITEM_INTERIM:
        return segment_keep_rest(writer, owner, &series, arrival[0])
    code = series_measure(&series, 0, SERIES_TIME_MAX, 1, &before) or extension_accept(writer, owner, arrival, NULL) \
        or series_measure(&series, 0, SERIES_TIME_MAX, 1, &after)
    if code == OK and before.count != after.count:
        owner.relist = True
    return code


cdef int segment_keep_rest(Writer* writer, Owner* owner, Series* series, Arrival boundary) noexcept nogil:
    """Copy the entries from a boundary on into a segment that stands in for the one to come, which has seen it."""
    cdef const uint8_t* lane = boundary.name + series.prefix_size
    cdef int64_t start = load64_be(lane + LANE_SIZE)
    cdef Output* body = &writer.scratch
    cdef SegmentEncoder encoder
    cdef SegmentCoder coder
    cdef Segment old
    cdef int code = series_segment(series, lane, start, True, &old)
    if code != OK or old.start == start or old.header.last < start:
        return OK if code == E_NOT_FOUND else code
    segment_begin(&encoder)
    segment_rewind(&coder)
    while coder.count < old.header.count and encoder.coder.position < SEGMENT_SIZE_FULL * 8:
        if segment_decode(&old, &coder) != OK:
            return series_damaged(series)
        if coder.entry.time >= start:
            segment_encode(&encoder, &coder.entry)
    encoder.header.format, encoder.header.spelling_size = SERIES_FORMAT, old.header.spelling_size
    encoder.header.node_tag = old.header.node_tag
    output_append(body, &encoder.header, sizeof(SeriesHeader))
    output_append(body, old.spelling, old.header.spelling_size)
    output_append(body, encoder.bits, (encoder.coder.position + 7) // 8)
    boundary.body, boundary.body_size, boundary.flags = body.data, body.size, 0
    return body.failure or extension_accept(writer, owner, &boundary, NULL)


cdef void series_list_time(Builder* builder, const char* name, size_t size, int64_t time) noexcept nogil:
    cdef char text[TIMESTAMP_TEXT_SIZE]
    timestamp_format(time * 10000, text)
    builder_name(builder, name, size)
    builder_string(builder, text, TIMESTAMP_TEXT_SIZE)


cdef int series_list(Writer* writer, Owner* owner, Builder* builder, bint with_extents) noexcept nogil:
    """List the document's series that have entries: their names, or also their counts and time ranges."""
    cdef Series series
    cdef Segment segment
    cdef SeriesExtent extent
    cdef int code
    series_init(&series, &writer.tables, owner.id, owner.id_size, owner.id, 0)
    while True:
        code = series_following(&series, &segment) \
            or series_measure(&series, 0, SERIES_TIME_MAX, UINT64_MAX if with_extents else 1, &extent)
        if code != OK:
            return OK if code == E_NOT_FOUND else code
        if extent.count and with_extents:
            builder_name(builder, <const char*>segment.spelling, segment.header.spelling_size)
            builder_object_begin(builder)
            builder_name(builder, "Count", 5)
            builder_integer(builder, extent.count)
            series_list_time(builder, "Start", 5, extent.first)
            series_list_time(builder, "End", 3, extent.last)
            builder_object_end(builder)
        elif extent.count:
            builder_string(builder, <const char*>segment.spelling, segment.header.spelling_size)


cdef int series_names(Writer* writer, Owner* owner, Builder* builder) noexcept nogil:
    return series_list(writer, owner, builder, False)


cdef int series_snapshot(Writer* writer, Owner* owner, Builder* builder) noexcept nogil:
    return series_list(writer, owner, builder, True)


HOOKS[<int>ITEM_SERIES].execute = series_execute
HOOKS[<int>ITEM_SERIES].names = series_names
HOOKS[<int>ITEM_SERIES].snapshot = series_snapshot
HOOKS[<int>ITEM_SEGMENT].receive = segment_receive

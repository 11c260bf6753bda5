"""Validates time series entries, and packs them into the binary payload of a command.

`pack_entries` takes Python objects, and raises an error that says which entry is wrong. `pack_sent_entries` is a fast
path without the GIL for the JSON that clients send, and returns None for anything unusual or invalid. Times are in
milliseconds since 0001-01-01 UTC, and an entry's *width* is its number of values.
"""

from libc.math cimport isfinite, isnan
from libc.stdint cimport int64_t, uint8_t, uint32_t

from pynori_core.base cimport OK, ErrorDetail, Output, error_clear, output_init, output_release
from pynori_core.encoding cimport (
    BLITTABLE_ARRAY, BLITTABLE_INTEGER, BLITTABLE_NULL, BLITTABLE_OBJECT, BLITTABLE_STRING,
    BlittableValue, Builder, blittable_at, blittable_count, blittable_double, blittable_get,
    blittable_root, blittable_string, json_parse,
)

from datetime import UTC, datetime

cdef object NAIVE_ORIGIN = datetime(1, 1, 1)
cdef object UTC_ORIGIN = datetime(1, 1, 1, tzinfo=UTC)


cdef bint has_time_separators(str text) except -1:
    """Return whether a timestamp has its separators in the usual positions.

    `fromisoformat` accepts any character for the T, and finds a time in 1701011200000 and 2026-01-01+02:00."""
    cdef Py_ssize_t size = len(text)
    return size >= 10 and text[4] == "-" and text[7] == "-" and (size == 10 or text[10] in "Tt ") \
        and (size <= 13 or text[13] == ":") and (size <= 16 or text[16] not in ".,")


cdef int64_t series_time_of(object given, object parse) except -1:
    cdef int64_t time
    if isinstance(given, str):
        if not has_time_separators(given):
            raise ValueError(f"{given[:40]!r} is not a timestamp like 2026-12-31T23:59:59.999Z")
        moment = parse(given)
        span = moment - (NAIVE_ORIGIN if moment.tzinfo is None else UTC_ORIGIN)
        time = (<int64_t>span.days * 86400 + <int64_t>span.seconds) * 1000 + <int64_t>span.microseconds // 1000
    else:
        time = given
    if not 0 <= time <= SERIES_TIME_MAX:
        raise ValueError("the timestamp is outside the years 1 to 9999")
    return time


def series_time(given, parse=datetime.fromisoformat):
    """The time of a text in ISO 8601, which is in UTC unless it says otherwise. Raises ValueError.

    `parse` turns a text into a datetime.
    """
    return series_time_of(given, parse)


cdef int series_entry_of(object given, object parse, uint32_t width_max, SeriesEntry* entry) except -1:
    """Validate a Python entry and fill in `entry`. Its tag points into the string of `given`, and is not copied."""
    cdef tuple values = tuple(given.values)
    cdef Text text
    entry.time = series_time_of(given.time, parse)
    if not values:
        raise ValueError("it must contain at least one value")
    if len(values) > width_max:
        raise ValueError(f"it has {len(values)} values, more than SERIES_VALUES_MAX ({width_max})")
    entry.width = 0
    for value in values:
        entry.values[entry.width] = 0 if value is None else float(value)
        if isnan(entry.values[entry.width]):
            raise ValueError("entries cannot have NaN as one of their values")
        entry.width += 1
    tag = given.tag
    entry.tag = NULL
    if tag is not None:
        text = text_of(tag)
        if text.size > SERIES_TAG_SIZE_MAX:
            raise ValueError("its tag is longer than SERIES_TAG_SIZE_BYTES_MAX (255)")
        entry.tag = text.data
        entry.tag_size = <uint32_t>text.size
    return 0


def pack_entries(entries, uint32_t width_max, parse=datetime.fromisoformat):
    """Objects with `time`, `values` and `tag` as a command carries them: (bytes, whether they are in order).

    `parse` is as for `series_time`. Raises ValueError, which says which entry is wrong.
    """
    cdef Output output
    cdef SeriesEntry entry
    cdef int64_t before = 0, number = 0
    cdef bint in_order = True
    output_init(&output, 0)
    try:
        for given in entries:
            number += 1
            series_entry_of(given, parse, min(width_max, <uint32_t>SERIES_WIDTH_MAX), &entry)
            in_order = in_order and entry.time >= before
            before = entry.time
            series_pack(&output, &entry)
        if output.failure:
            raise MemoryError()
        return (<char*>output.data)[:output.size], in_order
    except (ValueError, TypeError, OverflowError) as error:
        raise ValueError(f"entry {number}: {error}") from None
    finally:
        output_release(&output)


# ---- from JSON


cdef int64_t sent_time(const BlittableValue* value) noexcept nogil:
    """The time of a text that timestamp_format would write, with or without its Z; else -1."""
    cdef const uint8_t* text = NULL
    cdef size_t size = 0
    cdef int64_t ticks
    if value.type == BLITTABLE_STRING:
        blittable_string(value, &text, &size)
    ticks = timestamp_parse(text, size)
    return ticks // 10000 if ticks >= 0 else -1


cdef bint sent_integer(const BlittableValue* array, uint32_t index, int64_t* number) noexcept nogil:
    cdef BlittableValue value
    if blittable_at(array, index, &value) != OK or value.type != BLITTABLE_INTEGER:
        return False
    number[0] = value.integer
    return value.integer >= 0


cdef bint sent_entry(const BlittableValue* given, int64_t per_ms, int64_t origin, SeriesEntry* entry) noexcept nogil:
    cdef BlittableValue values = given[0]
    cdef BlittableValue value, tag
    cdef int64_t width = 0
    cdef uint32_t index
    cdef size_t size = 0
    cdef bint has_tag
    if per_ms:
        if given.type != BLITTABLE_ARRAY or not sent_integer(given, 0, &entry.time) \
                or not sent_integer(given, 1, &width) or not 2 <= blittable_count(given) - width <= 3:
            return False
        entry.time = min(entry.time // per_ms, SERIES_TIME_MAX + 1) + origin
        has_tag = blittable_at(given, 2 + width, &tag) == OK
    else:
        if given.type != BLITTABLE_OBJECT or blittable_get(given, "Timestamp", 9, &value) != OK \
                or blittable_get(given, "Values", 6, &values) != OK or values.type != BLITTABLE_ARRAY:
            return False
        entry.time, width = sent_time(&value), blittable_count(&values)
        has_tag = blittable_get(given, "Tag", 3, &tag) == OK
    entry.tag = NULL
    if has_tag and tag.type == BLITTABLE_STRING:
        blittable_string(&tag, &entry.tag, &size)
    elif has_tag and tag.type != BLITTABLE_NULL:
        return False
    if not 0 < width <= SERIES_WIDTH_MAX or size > SERIES_TAG_SIZE_MAX:
        return False
    entry.width, entry.tag_size = <uint32_t>width, <uint32_t>size
    for index in range(entry.width):
        if blittable_at(&values, index + (2 if per_ms else 0), &value) != OK \
                or blittable_double(&value, &entry.values[index]) != OK or not isfinite(entry.values[index]):
            return False
    return True


cdef int64_t sent_entries(const Builder* parsed, uint32_t width_max, int64_t per_ms, int64_t origin,
                          Output* output) noexcept nogil:
    """Pack the entries of a parsed JSON array. Return their number, or 0 if any of them is unusual."""
    cdef BlittableValue entries, given
    cdef SeriesEntry entry
    cdef int64_t before = 0
    cdef uint32_t index
    if blittable_root(parsed.data, parsed.size, &entries) != OK or entries.type != BLITTABLE_ARRAY:
        return 0
    for index in range(blittable_count(&entries)):
        if blittable_at(&entries, index, &given) != OK or not sent_entry(&given, per_ms, origin, &entry) \
                or entry.width > width_max or not before <= entry.time <= SERIES_TIME_MAX:
            return 0
        before = entry.time
        series_pack(output, &entry)
    return 0 if output.failure else blittable_count(&entries)


def pack_sent_entries(bytes json not None, uint32_t width_max, int64_t per_ms, int64_t origin):
    """A JSON array as a command carries it; None when it is empty, unusual, out of order or wrong.

    per_ms: 0 for objects. Else entries are the arrays of a bulk insert, whose times have so many units a millisecond
    and count from `origin`.
    """
    cdef const uint8_t* text = json
    cdef size_t size = len(json)
    cdef Builder* builder = builder_borrow()
    cdef ErrorDetail error
    cdef Output output
    cdef int64_t count = 0
    if builder == NULL:
        raise MemoryError()
    error_clear(&error)
    output_init(&output, 0)
    with nogil:
        if json_parse(builder, text, size, 0, NULL, &error) == OK:
            count = sent_entries(builder, width_max, per_ms, origin, &output)
    builder_return(builder)
    try:
        return (<char*>output.data)[:output.size] if count else None
    finally:
        output_release(&output)

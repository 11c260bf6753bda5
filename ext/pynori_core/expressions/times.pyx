"""The functions and properties of dates and time spans, such as AddDays, Year and TotalHours.

Times are counted in ticks; see dates.pyx. The parts of a date (its year, hour and so on) are those of the local
clock in its own zone, not of UTC. A property that the value does not have is missing.
"""

from libc.stdint cimport int64_t, uint8_t
from libc.string cimport memset

from pynori_core.base cimport OK
from pynori_core.encoding cimport FIELD_INTEGER, FIELD_TRUE

cdef enum:
    OFFSET_HOURS_MAX = 14
    MONTHS_MAX = 120000            # of all years that a date may have


cdef int call_date(Work* work, int function, const FieldValue* arguments, size_t count,
                   FieldValue* out) noexcept nogil:
    cdef FieldValue span
    cdef Moment moment
    cdef int code
    if CALL_SPAN_DAYS <= function <= CALL_SPAN_TICKS:
        return span_of(work, function, &arguments[0], out)
    if function == CALL_DATE:
        return date_of_parts(work, arguments, count, out)
    if function == CALL_MOMENT:
        return date_of_ticks(work, &arguments[0], &arguments[1], out)
    if not value_moment(&arguments[0], &moment) and (arguments[0].kind != VALUE_SPAN or function >= CALL_ADD_MONTHS):
        return work_fail_kind(work, b"expected a date, got %s", &arguments[0])
    if function >= CALL_ADD_MONTHS:
        return add_months(work, moment, &arguments[1], 12 if function == CALL_ADD_YEARS else 1, out)
    code = span_of(work, function, &arguments[1], &span)
    if code == OK:
        code = value_arithmetic(work, ARITHMETIC_ADD, &arguments[0], &span, out)
    return code


cdef int date_of_parts(Work* work, const FieldValue* arguments, size_t count, FieldValue* out) noexcept nogil:
    cdef int64_t parts[6]
    cdef size_t index
    memset(parts, 0, sizeof(parts))
    for index in range(count):
        if arguments[index].kind != FIELD_INTEGER:
            return work_fail_kind(work, b"a date part must be an integer, got %s", &arguments[index])
        parts[index] = arguments[index].integer
    if not (1 <= parts[0] <= 9999 and 1 <= parts[1] <= 12 and 1 <= parts[2] <= month_days(parts[0], parts[1])
            and 0 <= parts[3] <= 23 and 0 <= parts[4] <= 59 and 0 <= parts[5] <= 59):
        return work_fail(work, b"there is no such date")
    set_ticks(out, VALUE_DATE, date_ticks(parts[0], parts[1], parts[2])
              + ((parts[3] * 60 + parts[4]) * 60 + parts[5]) * TICKS_PER_SECOND, False)
    return OK


cdef int date_of_ticks(Work* work, const FieldValue* ticks, const FieldValue* zone, FieldValue* out) noexcept nogil:
    cdef Moment moment
    if ticks.kind != FIELD_INTEGER:
        return work_fail_kind(work, b"expected a number of ticks, got %s", ticks)
    moment = local_moment(ticks.integer)
    if zone.kind == FIELD_TRUE:
        moment.zone = ZONE_UTC
    elif zone.kind > FIELD_TRUE:
        moment.zone = ZONE_OFFSET
        if not value_span(zone, &moment.offset) or moment.offset % TICKS_PER_MINUTE or (
                magnitude(moment.offset // TICKS_PER_MINUTE) > OFFSET_HOURS_MAX * 60):
            return work_fail(work, b"an offset must be a duration of whole minutes, up to 14 hours")
    return set_moment(work, out, &moment)


cdef int add_months(Work* work, Moment moment, const FieldValue* count, int64_t unit, FieldValue* out) noexcept nogil:
    """Add `count` times `unit` months. If the new month is too short for the day, use its last day."""
    cdef int64_t number = date_part(moment.clock, PART_YEAR) * 12 + date_part(moment.clock, PART_MONTH) - 1
    cdef int64_t day
    if count.kind != FIELD_INTEGER:
        return work_fail_kind(work, b"expected a number of months or years, got %s", count)
    if magnitude(count.integer) > MONTHS_MAX or not 12 <= number + count.integer * unit < MONTHS_MAX:
        return no_such_year(work)
    number += count.integer * unit
    day = min(date_part(moment.clock, PART_DAY), month_days(number // 12, number % 12 + 1))
    moment.clock = date_ticks(number // 12, number % 12 + 1, day) + moment.clock % TICKS_PER_DAY
    return set_moment(work, out, &moment)


cdef int64_t unit_ticks(int function) noexcept nogil:
    if function == CALL_ADD_DAYS or function == CALL_SPAN_DAYS:
        return TICKS_PER_DAY
    if function == CALL_ADD_HOURS or function == CALL_SPAN_HOURS:
        return TICKS_PER_HOUR
    if function == CALL_ADD_MINUTES or function == CALL_SPAN_MINUTES:
        return TICKS_PER_MINUTE
    if function == CALL_ADD_SECONDS or function == CALL_SPAN_SECONDS:
        return TICKS_PER_SECOND
    if function == CALL_ADD_MILLISECONDS or function == CALL_SPAN_MILLISECONDS:
        return TICKS_PER_MILLISECOND
    return 1


cdef int span_of(Work* work, int function, const FieldValue* number, FieldValue* out) noexcept nogil:
    cdef int64_t ticks = 0
    if number.kind == FIELD_INTEGER:
        return span_arithmetic(work, ARITHMETIC_MULTIPLY, unit_ticks(function), number.integer, out)
    if is_number(number):
        return span_scaled(work, ARITHMETIC_MULTIPLY, unit_ticks(function), value_number(number), out)
    if not value_span(number, &ticks):
        return work_fail_kind(work, b"a duration must be a number, got %s", number)
    set_ticks(out, VALUE_SPAN, ticks, False)
    return OK


# ---- properties

cdef int span_property(int property, int64_t ticks, FieldValue* out) noexcept nogil:
    if property == PROPERTY_TICKS:
        set_integer(out, ticks)
    elif property == PROPERTY_TOTAL_DAYS:
        set_double(out, <double>ticks / <double>TICKS_PER_DAY)
    elif property == PROPERTY_TOTAL_HOURS:
        set_double(out, <double>ticks / <double>TICKS_PER_HOUR)
    elif property == PROPERTY_TOTAL_MINUTES:
        set_double(out, <double>ticks / (60.0 * TICKS_PER_SECOND))
    elif property == PROPERTY_TOTAL_SECONDS:
        set_double(out, <double>ticks / TICKS_PER_SECOND)
    elif property == PROPERTY_TOTAL_MILLISECONDS:
        set_double(out, <double>ticks / <double>TICKS_PER_MILLISECOND)
    elif property == PROPERTY_DAYS:
        set_integer(out, ticks // TICKS_PER_DAY)
    elif property == PROPERTY_HOURS:
        set_integer(out, ticks // TICKS_PER_HOUR % 24)
    elif property == PROPERTY_MINUTES:
        set_integer(out, ticks // TICKS_PER_MINUTE % 60)
    elif property == PROPERTY_SECONDS:
        set_integer(out, ticks // TICKS_PER_SECOND % 60)
    elif property == PROPERTY_MILLISECONDS:
        set_integer(out, ticks // TICKS_PER_MILLISECOND % 1000)
    elif PROPERTY_HOUR <= property <= PROPERTY_MILLISECOND and 0 <= ticks < TICKS_PER_DAY:
        set_integer(out, date_part(ticks, property - 1))
    else:
        set_missing(out)
    return OK


cdef void moment_property(int property, const Moment* moment, FieldValue* out) noexcept nogil:
    cdef int64_t clock = moment.clock
    if property == PROPERTY_DAY_OF_WEEK:
        set_weekday(out, date_part(clock, PART_DAY_OF_WEEK))
    elif PROPERTY_YEAR <= property <= PROPERTY_DAY_OF_YEAR:
        set_integer(out, date_part(clock, property - 1))
    elif property == PROPERTY_DATE:
        set_ticks(out, VALUE_DATE, clock - clock % TICKS_PER_DAY, moment.zone == ZONE_UTC)
    elif property == PROPERTY_TICKS:
        set_integer(out, clock)
    elif property == PROPERTY_TIME_OF_DAY:
        set_ticks(out, VALUE_SPAN, clock % TICKS_PER_DAY, False)
    elif property == PROPERTY_DATE_TIME:
        set_ticks(out, VALUE_DATE, clock, False)
    elif property == PROPERTY_UTC_DATE_TIME:
        set_ticks(out, VALUE_DATE, clock - moment.offset, True)
    elif property == PROPERTY_UTC_TICKS:
        set_integer(out, clock - moment.offset)
    elif property == PROPERTY_OFFSET:
        set_ticks(out, VALUE_SPAN, moment.offset, False)
    elif property == PROPERTY_ZONE and moment.zone == ZONE_UTC:
        set_text(out, <const uint8_t*>b"Utc", 3)
    elif property == PROPERTY_ZONE:
        set_text(out, <const uint8_t*>b"Unspecified", 11)
    elif property == PROPERTY_DAY_NUMBER:
        set_integer(out, clock // TICKS_PER_DAY)
    else:
        set_missing(out)

"""Tables that map the names of built-in functions and properties to the numbers that programs use for them.

The numbers must agree with the enums in kinds.pxd. The assertion at the end checks only their count.
"""

# THE table of functions, in the order of FunctionKind: name, fewest and most arguments.
FUNCTIONS = {
    name: (number, least, most)
    for number, (name, least, most) in enumerate((
        ("to_string", 1, 2), ("substring", 2, 3), ("index_of", 2, 2), ("last_index_of", 2, 2), ("contains", 2, 2),
        ("starts_with", 2, 2), ("ends_with", 2, 2), ("to_lower", 1, 1), ("to_upper", 1, 1), ("trim", 1, 16),
        ("trim_start", 1, 16), ("trim_end", 1, 16), ("replace", 3, 3), ("split", 1, 16), ("format", 1, 64),
        ("join", 2, 64), ("is_null_or_empty", 1, 1), ("is_null_or_white_space", 1, 1), ("concat_text", 1, 64),
        ("compare", 2, 2), ("add_ticks", 2, 2), ("add_days", 2, 2), ("add_hours", 2, 2), ("add_minutes", 2, 2),
        ("add_seconds", 2, 2), ("add_milliseconds", 2, 2), ("add_months", 2, 2), ("add_years", 2, 2), ("date", 3, 6),
        ("span_days", 1, 1), ("span_hours", 1, 1), ("span_minutes", 1, 1), ("span_seconds", 1, 1),
        ("span_milliseconds", 1, 1), ("span_ticks", 1, 1), ("abs", 1, 1), ("round", 1, 2), ("floor", 1, 1),
        ("ceiling", 1, 1), ("least", 2, 2), ("greatest", 2, 2), ("power", 2, 2), ("square_root", 1, 1),
        ("distinct", 1, 1), ("reverse", 1, 1), ("take", 2, 2), ("skip", 2, 2), ("concat", 2, 2), ("union", 2, 2),
        ("intersect", 2, 2), ("except", 2, 2), ("element_at", 2, 2), ("in", 1, ARGUMENTS_MAX),
        ("all_in", 1, ARGUMENTS_MAX), ("exists", 1, 1), ("terms", 1, 1), ("pad_left", 3, 3), ("pad_right", 3, 3),
        ("character_is", 2, 2), ("moment", 2, 2), ("round_away", 1, 2), ("log", 1, 1), ("log10", 1, 1), ("exp", 1, 1),
        ("sin", 1, 1), ("cos", 1, 1), ("tan", 1, 1), ("asin", 1, 1), ("acos", 1, 1), ("atan2", 2, 2), ("log2", 1, 1),
        ("cube_root", 1, 1), ("sinh", 1, 1), ("cosh", 1, 1), ("tanh", 1, 1), ("range", 2, 2),
        ("pair", 2, 2), ("dictionary", 1, 1), ("contains_key", 2, 2), ("try_cast", 2, 2), ("fail", 1, 1),
        ("flat", 1, 1), ("culture_key", 1, 1), ("guid", 1, 1), ("lookup", 1, 1), ("unicode_category", 1, 1),
        ("host", 1, 4), ("match", 2, 2), ("match_pieces", 2, 2),
        ("next_match", 1, 1), ("match_result", 2, 2), ("mutable", 2, 2), ("add", 2, 2), ("remove", 2, 2),
        ("remove_at", 2, 2), ("refill", 2, 2), ("set_item", 3, 3), ("mutable_kind", 1, 1),
    ), 1)
}

# Names of properties that values have without storing them; several names may mean one.
PROPERTIES = {
    "Length": 1, "Count": 1, "Year": 2, "Month": 3, "Day": 4, "Hour": 5, "Minute": 6, "Second": 7, "Millisecond": 8,
    "DayOfWeek": 9, "DayOfYear": 10, "Date": 11, "Ticks": 12, "TimeOfDay": 13, "TotalDays": 14, "TotalHours": 15,
    "TotalMinutes": 16, "TotalSeconds": 17, "TotalMilliseconds": 18, "Days": 19, "Hours": 20, "Minutes": 21,
    "Seconds": 22, "Milliseconds": 23, "Value": 24, "HasValue": 25, "Key": 26, "Id": 27, "Keys": 28, "Values": 29,
    "DateTime": 30, "UtcDateTime": 31, "LocalDateTime": 31, "UtcTicks": 32, "Offset": 33, "Kind": 34, "DayNumber": 35,
}
MATCH_PROPERTIES = {"Success": 36, "Index": 37, "Name": 38, "Groups": 39}

assert len(FUNCTIONS) == CALL_KINDS - 1 and max(MATCH_PROPERTIES.values()) == PROPERTY_KINDS - 1

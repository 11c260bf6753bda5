"""Tables that map the names of C#, such as methods, types and constants, to their meaning in `pynori.expr`.

The methods here correspond directly to a function of the engine. `library.py` has those that are composed of others.
"""

from __future__ import annotations

import math
import sys
from decimal import Decimal
from typing import Final

from pynori_core.expressions import UNICODE_CATEGORIES

from pynori.expr import regex, tree
from pynori.expr.tree import Call, Cast, Coalesce, Compare, Expression, Index, Literal, Mark
from pynori.letters import to_lower

# Methods that call a function of the engine with the value as its first argument. Each name maps to that function, and
# to the least and the most arguments that the method takes.
PLAIN: Final[dict[str, tuple[str, int, int]]] = {
    "ToString": ("to_string", 0, 1),
    "Substring": ("substring", 1, 2),
    "IndexOf": ("index_of", 1, 1),
    "LastIndexOf": ("last_index_of", 1, 1),
    "Contains": ("contains", 1, 1),
    "StartsWith": ("starts_with", 1, 1),
    "EndsWith": ("ends_with", 1, 1),
    "ToLower": ("to_lower", 0, 0),
    "ToLowerInvariant": ("to_lower", 0, 0),
    "ToUpper": ("to_upper", 0, 0),
    "ToUpperInvariant": ("to_upper", 0, 0),
    "Trim": ("trim", 0, 15),
    "TrimStart": ("trim_start", 0, 15),
    "TrimEnd": ("trim_end", 0, 15),
    "Replace": ("replace", 2, 2),
    "Split": ("split", 0, 15),
    "CompareTo": ("compare", 1, 1),
    "AddTicks": ("add_ticks", 1, 1),
    "AddDays": ("add_days", 1, 1),
    "AddHours": ("add_hours", 1, 1),
    "AddMinutes": ("add_minutes", 1, 1),
    "AddSeconds": ("add_seconds", 1, 1),
    "AddMilliseconds": ("add_milliseconds", 1, 1),
    "AddMonths": ("add_months", 1, 1),
    "AddYears": ("add_years", 1, 1),
    "Distinct": ("distinct", 0, 0),
    "Reverse": ("reverse", 0, 0),
    "Take": ("take", 1, 1),
    "Skip": ("skip", 1, 1),
    "Concat": ("concat", 1, 1),
    "Union": ("union", 1, 1),
    "Intersect": ("intersect", 1, 1),
    "Except": ("except", 1, 1),
    "ContainsKey": ("contains_key", 1, 1),
    "PadLeft": ("pad_left", 2, 2),
    "PadRight": ("pad_right", 2, 2),
    "ElementAt": ("element_at", 1, 1),
    "ElementAtOrDefault": ("element_at", 1, 1),
}
# Methods that only change the static type in C#, and so do nothing here.
SAME: Final = frozenset(("ToList", "ToArray", "AsEnumerable", "AsQueryable", "Cast", "OfType", "AsDocument"))

# Methods with a lambda, which some may leave out: name -> (function of sequences, lambda needed).
LAMBDAS: Final[dict[str, tuple[str, bool]]] = {
    "Select": ("select", True),
    "Where": ("where", True),
    "Any": ("any", False),
    "All": ("all", True),
    "Count": ("count", False),
    "LongCount": ("count", False),
    "Sum": ("sum", False),
    "Min": ("min", False),
    "Max": ("max", False),
    "Average": ("average", False),
    "First": ("first", False),
    "FirstOrDefault": ("first_or_null", False),
    "Single": ("first", False),
    "SingleOrDefault": ("first_or_null", False),
    "Last": ("last", False),
    "LastOrDefault": ("last_or_null", False),
    "Exists": ("any", True),
    "Find": ("first_or_null", True),
    "FindAll": ("where", True),
    "FindIndex": ("position", True),
    "OrderBy": ("order", True),
    "OrderByDescending": ("order_descending", True),
}
# What a definition calls without a class, beside the `this.` methods of the library.
INDEX_FUNCTIONS: Final = frozenset((
    "Id", "MetadataFor", "LoadDocument", "LoadCompareExchangeValue", "CreateSpatialField", "SpatialGenerate",
    "CreateVector", "CreateField", "TryConvert", "Recurse", "nameof",
))  # fmt: skip
# Classes whose static methods take the sequence or the text as their first argument.
EXTENSION_CLASSES: Final = frozenset(("Enumerable", "DynamicEnumerable", "Queryable", "Array"))

CASTS: Final[dict[str, str]] = {
    "double": "double", "Double": "double", "float": "double", "Single": "double",
    "decimal": "decimal", "Decimal": "decimal",
    "int": "integer", "Int32": "integer", "long": "integer", "Int64": "integer", "short": "integer",
    "Int16": "integer", "byte": "integer", "Byte": "integer", "sbyte": "integer", "uint": "integer",
    "UInt32": "integer", "ulong": "integer", "UInt64": "integer", "ushort": "integer", "UInt16": "integer",
    "SByte": "integer", "char": "character", "Char": "character", "DayOfWeek": "weekday",
    "string": "string", "String": "string", "bool": "bool", "Boolean": "bool",
    "DateTime": "date", "DateTimeOffset": "offset_date", "DateOnly": "day", "TimeOnly": "time_of_day",
    "TimeSpan": "span",
}  # fmt: skip

# Static methods: "Class.Method" -> (function or "cast:type", fewest, most).
STATIC: Final[dict[str, tuple[str, int, int]]] = {
    "String.Format": ("format", 1, 64),
    "String.Join": ("join", 2, 64),
    "String.Concat": ("concat_text", 1, 64),
    "String.IsNullOrEmpty": ("is_null_or_empty", 1, 1),
    "String.IsNullOrWhiteSpace": ("is_null_or_white_space", 1, 1),
    "Math.Abs": ("abs", 1, 1),
    "Math.Round": ("round", 1, 2),
    "Math.Floor": ("floor", 1, 1),
    "Math.Ceiling": ("ceiling", 1, 1),
    "Math.Min": ("least", 2, 2),
    "Math.Max": ("greatest", 2, 2),
    "Math.Pow": ("power", 2, 2),
    "Math.Sqrt": ("square_root", 1, 1),
    "Math.Atan2": ("atan2", 2, 2),
    **{f"Math.{name}": (to_lower(name), 1, 1) for name in ("Log", "Log10", "Exp", "Sin", "Cos", "Tan", "Asin", "Acos")},
    **{f"Math.{name}": (to_lower(name), 1, 1) for name in ("Log2", "Sinh", "Cosh", "Tanh")},
    "Math.Cbrt": ("cube_root", 1, 1),
    "Char.GetUnicodeCategory": ("unicode_category", 1, 1),
    "CharUnicodeInfo.GetUnicodeCategory": ("unicode_category", 1, 1),
    "Enumerable.Range": ("range", 2, 2),
    "KeyValuePair.Create": ("pair", 2, 2),
    "DateOnly.FromDateTime": ("cast:day", 1, 1),
    "TimeOnly.FromDateTime": ("cast:time_of_day", 1, 1),
    "TimeOnly.FromTimeSpan": ("cast:time_of_day", 1, 1),
    "TimeSpan.FromDays": ("span_days", 1, 1),
    "TimeSpan.FromHours": ("span_hours", 1, 1),
    "TimeSpan.FromMinutes": ("span_minutes", 1, 1),
    "TimeSpan.FromSeconds": ("span_seconds", 1, 1),
    "TimeSpan.FromMilliseconds": ("span_milliseconds", 1, 1),
    "TimeSpan.FromTicks": ("span_ticks", 1, 1),
    **{f"{name}.Parse": (f"cast:{type_}", 1, 1) for name, type_ in CASTS.items() if name[0].isupper()},
    **{f"Convert.To{name}": (f"cast:{type_}", 1, 1) for name, type_ in CASTS.items() if name[0].isupper()},
    "Convert.ToString": ("to_string", 1, 1),
}

# Members of enumerations, and cultures, as (kind of argument, value). The kind picks the method in `library.py`.
IGNORED: Final = "Ignored"  # such an argument asks for what a method does anyway
OPTIONS: Final[dict[str, tuple[str, int | str]]] = {
    **dict.fromkeys((
        "CultureInfo.InvariantCulture", "CultureInfo.CurrentCulture", "NumberFormatInfo.InvariantInfo",
        "DateTimeFormatInfo.InvariantInfo", "NumberStyles.Any", "NumberStyles.Float", "NumberStyles.Integer",
        "NumberStyles.Number", "DateTimeStyles.None", "DateTimeStyles.RoundtripKind",
        "DateTimeStyles.AdjustToUniversal", "MidpointRounding.ToEven", "UriKind.Absolute",
    ), (IGNORED, "")),
    **{f"{type_}.{name}{case}": (case or IGNORED, name + case)
       for type_ in ("StringComparison", "StringComparer")
       for name in ("Ordinal", "InvariantCulture", "CurrentCulture") for case in ("", "IgnoreCase")},
    "MidpointRounding.AwayFromZero": ("AwayFromZero", "AwayFromZero"),
    **{f"StringSplitOptions.{name}": ("StringSplitOptions", number)
       for number, name in enumerate(("None", "RemoveEmptyEntries", "TrimEntries"))},
    **{f"RegexOptions.{name}": ("RegexOptions", bits) for name, bits in regex.OPTIONS.items()},
    # The value is how many days of the new year its first week has at least.
    **{f"CalendarWeekRule.{name}": ("CalendarWeekRule", days)
       for name, days in (("FirstDay", 1), ("FirstFourDayWeek", 4), ("FirstFullWeek", 7))},
    **{f"DateTimeKind.{name}": ("DateTimeKind", name) for name in ("Unspecified", "Utc", "Local")},
    **{f"NormalizationForm.Form{name}": ("NormalizationForm", f"NF{name}") for name in ("C", "D", "KC", "KD")},
}  # fmt: skip


def _moment(ticks: int) -> Expression:
    """Return the expression for a timestamp, given in .NET's ticks of 100 nanoseconds."""
    return Call("moment", (Literal(ticks), Literal(False)))


def _span(ticks: int) -> Expression:
    return Call("span_ticks", (Literal(ticks),))


_DAY_TICKS: Final = 864_000_000_000
_LAST_TICK: Final = 3_652_059 * _DAY_TICKS - 1  # of the year 9999
_RANGES: Final[dict[str, tuple[Expression, Expression]]] = {
    **{f"Int{bits}": (Literal(-(1 << bits - 1)), Literal((1 << bits - 1) - 1)) for bits in (16, 32, 64)},
    **{name: (Literal(-most), Literal(most))
       for name, most in (("Double", sys.float_info.max), ("Single", 3.4028235e38), ("Decimal", 2.0**96))},
    **{name: (Cast(CASTS[name], _moment(0)), Cast(CASTS[name], _moment(_LAST_TICK)))
       for name in ("DateTime", "DateTimeOffset", "DateOnly", "TimeOnly")},
    "TimeSpan": (_span(-(1 << 63)), _span((1 << 63) - 1)),
}  # fmt: skip
CONSTANTS: Final[dict[str, Expression]] = {
    "String.Empty": Literal(""),
    "Guid.Empty": Literal("00000000-0000-0000-0000-000000000000"),
    "Decimal.Zero": Literal(Decimal(0)),
    **{f"{type_}.{name}": Literal(value) for type_ in ("Double", "Single") for name, value in (
        ("NaN", math.nan), ("PositiveInfinity", math.inf), ("NegativeInfinity", -math.inf))},
    "Environment.NewLine": Literal("\n"),
    "Math.PI": Literal(math.pi),
    "Math.E": Literal(math.e),
    "TimeSpan.Zero": _span(0),
    "DateTime.UnixEpoch": Cast("date", Literal("1970-01-01T00:00:00Z")),
    "DateTimeOffset.UnixEpoch": Cast("offset_date", Literal("1970-01-01")),
    **{f"{name}.MinValue": least for name, (least, _) in _RANGES.items()},
    **{f"{name}.MaxValue": most for name, (_, most) in _RANGES.items()},
    **{f"TimeSpan.TicksPer{name}": Literal(_DAY_TICKS // count) for name, count in (
        ("Day", 1), ("Hour", 24), ("Minute", 1440), ("Second", 86_400), ("Millisecond", 86_400_000))},
    **{f"DayOfWeek.{name}": Cast("weekday", Literal(number)) for number, name in enumerate(
        ("Sunday", "Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday"))},
    **{f"Encoding.{name}": Literal(name)
       for name in ("UTF8", "Default", "ASCII", "Latin1", "Unicode", "BigEndianUnicode", "UTF32")},
    "TimeZoneInfo.Utc": Literal("UTC"),
    **{f"Uri.UriScheme{name}": Literal(to_lower(name)) for name in ("Http", "Https", "Ftp", "File", "Mailto")},
    **{f"UnicodeCategory.{name}": Literal(name) for name in map(bytes.decode, UNICODE_CATEGORIES.values())},
    **{f"FieldStorage.{name}": Literal(name) for name in ("Yes", "No")},
    **{f"FieldIndexing.{name}": Literal(name) for name in ("No", "Search", "Exact", "Highlighting", "Default")},
    **{f"FieldTermVector.{name}": Literal(name)
       for name in ("No", "Yes", "WithPositions", "WithOffsets", "WithPositionsAndOffsets")},
}  # fmt: skip
# `default(Type)`; that of any other type is null.
DEFAULTS: Final[dict[str, Expression]] = {
    **{name: Cast(type_, Literal(0)) for name, type_ in CASTS.items() if type_ != "string"},
    **{name: _RANGES[name][0] for name in ("DateTime", "DateTimeOffset", "DateOnly", "TimeOnly")},
    "TimeSpan": _span(0),
    "Guid": CONSTANTS["Guid.Empty"],
}

HASHES: Final = ("MD5", "SHA1", "SHA256", "SHA384", "SHA512")
# Applications often have classes and extension methods with these names, and then mean their own.
OVERRIDABLE_CLASSES: Final = frozenset((
    "Uri", "UriKind", "Version", "TimeZoneInfo", "CharUnicodeInfo", "UnicodeCategory", "NormalizationForm",
    "BitConverter", *HASHES,
))  # fmt: skip
OVERRIDABLE_METHODS: Final = frozenset((
    "IsMatch", "Match", "Matches", "Result", "Normalize", "IsNormalized", "GetBytes", "GetByteCount", "GetString",
    "ComputeHash", "GetUtcOffset", "IsDaylightSavingTime", "IsInvalidTime", "IsAmbiguousTime", "Chunk", "ToLookup",
))  # fmt: skip

# Names of classes in C#'s own spelling.
CLASSES: Final[dict[str, str]] = {
    "string": "String", "int": "Int32", "long": "Int64", "short": "Int16", "byte": "Byte", "double": "Double",
    "float": "Single", "decimal": "Decimal", "bool": "Boolean", "char": "Char", "object": "Object",
    **{name: name for name in (*EXTENSION_CLASSES, "Object", "ISOWeek", "Tuple", "NoTracking", "Regex", "Enum")},
    **{name: name for name in OVERRIDABLE_CLASSES},
    **{name: name for name in (path.partition(".")[0] for path in (*STATIC, *OPTIONS, *CONSTANTS))},
}  # fmt: skip
NAMESPACE_ROOTS: Final = frozenset(("System", "Raven"))
# Classes of collections, and the method that makes one of its items.
COLLECTIONS: Final = {
    "List": "ToList", "Collection": "ToList", "ArrayList": "ToList", "DynamicArray": "ToList", "HashSet": "Distinct",
    "Dictionary": "ToDictionary",
}  # fmt: skip


def short_name(type_: str) -> str:
    """The name of a type without its name space."""
    return type_.rpartition(".")[2]


def spread(arguments: tuple[Expression, ...]) -> tuple[Expression, ...]:
    """The arguments of a method with `params`. A single array stands for its items."""
    if len(arguments) == 1 and isinstance(arguments[0], tree.Array):
        return arguments[0].items
    return arguments


def plain_call(name: str, target: Expression, arguments: tuple[Expression, ...], position: int) -> Expression | str:
    """Lower a call of a method that takes no lambda.

    On failure return a string instead: the reason why the call is wrong, or "" if the method is unknown.
    """
    if name in SAME and not arguments:
        return target
    if name == "Equals" and len(arguments) == 1:
        return Compare("==", target, arguments[0], position=position)
    if name == "Value" and len(arguments) == 1:
        return Index(target, arguments[0], position)
    if name == "GetValueOrDefault" and len(arguments) <= 1:
        return Coalesce(target, arguments[0] if arguments else Literal(0), position)
    if name == "Boost" and len(arguments) == 1:
        return Mark("boost", target, arguments[0], position)
    signature = PLAIN.get(name)
    if signature is None:
        return ""
    function, least, most = signature
    if not least <= len(arguments) <= most:
        return f"'{name}' is not supported with {len(arguments)} arguments"
    return Call(function, (target, *arguments), position=position)


def static_call(name: str, arguments: tuple[Expression, ...], position: int) -> Expression | str:
    """As plain_call for "Class.Method"."""
    signature = STATIC.get(name)
    if signature is None:
        return ""
    function, least, most = signature
    if not least <= len(arguments) <= most:
        return f"'{name}' is not supported with {len(arguments)} arguments"
    if function.startswith("cast:"):
        return Cast(function[5:], arguments[0], position)
    if name == "String.Format":
        arguments = (arguments[0], *spread(arguments[1:]))
    return Call(function, arguments, position=position)

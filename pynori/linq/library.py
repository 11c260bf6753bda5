"""The methods of .NET and of RavenDB's indexes that are implemented in the C# subset itself.

Each table maps a declaration to a body, which `calls.py` inlines wherever the method is called. A declaration names a
method of a value (which is its first parameter), a `Class.Method`, a `new Class`, or a `this.Function`. A parameter may
be preceded by a *kind*, which selects among overloads. `Func1` and `Func2` take a lambda with that many parameters, and
the other kinds are those of `functions.OPTIONS`.

In a body, `Native.name(...)` calls a function of the engine, and `Native.host` one of `host.py`. Each argument is
evaluated once. Unlike in the user's code, null stays null in every cast and in all arithmetic.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from pynori.letters import to_lower
from pynori.linq.functions import CASTS, HASHES

_STRINGS: Final = {
    **{f"{name}(s, part, IgnoreCase c)": f"s.ToLower().{name}(part.ToLower())"
       for name in ("StartsWith", "EndsWith", "IndexOf", "LastIndexOf", "Equals")},
    "Contains(s, part, IgnoreCase c)": "Native.contains(s, part, c)",
    "String.Equals(a, b)": "a == b",
    "Object.Equals(a, b)": "a == b",
    "this.Equals(a, b)": "a == b",
    "String.Equals(a, b, IgnoreCase c)": "Native.compare(a, b, c) == 0",
    "String.Compare(a, b)": "Native.compare(Native.culture_key(a), Native.culture_key(b))",
    "String.Compare(a, b, IgnoreCase c)": "Native.compare(Native.culture_key(a, c), Native.culture_key(b, c))",
    "String.Compare(a, b, fold)":
        "fold ? String.Compare(a, b, StringComparison.InvariantCultureIgnoreCase) : String.Compare(a, b)",
    "String.CompareOrdinal(a, b, IgnoreCase c)": "a.ToUpper().CompareTo(b.ToUpper())",
    "String.CompareOrdinal(a, b)": "a.CompareTo(b)",
    "IndexOf(s, part, start)": "s.Substring(start).Contains(part) ? start + s.Substring(start).IndexOf(part) : -1",
    "IndexOf(s, part, start, IgnoreCase c)": "s.ToLower().IndexOf(part.ToLower(), start)",
    "LastIndexOf(s, part, start)": "s.Substring(0, Math.Min(s.Length, start + 1)).LastIndexOf(part)",
    "IndexOfAny(s, characters)": "s.FindIndex(c => characters.Contains(c))",
    "Split(s, at, StringSplitOptions options)": "Native.split(s, at, int.MaxValue, options)",
    "Split(s, at, count, StringSplitOptions options)": "Native.split(s, at, count, options)",
    "PadLeft(s, width)": "s.PadLeft(width, ' ')",
    "PadRight(s, width)": "s.PadRight(width, ' ')",
    "Remove(s, start)": "s.Substring(0, start)",
    # These two join single characters, because a substring that looks like a date would be formatted as one.
    "Remove(s, start, count)":
        "s == null ? s : string.Concat(s.Substring(0, start).Concat(s.Substring(start + count)))",
    "Insert(s, start, part)":
        "s == null ? s : string.Concat(s.Substring(0, start).Concat(part).Concat(s.Substring(start)))",
    "ToCharArray(s)": "s.Select(c => c)",
    "new String(characters)": "string.Concat(characters)",
    "new String(c, count)": "string.Empty.PadLeft(count, c)",
    # The numbers are CharacterClass of the engine.
    **{f"Char.Is{name}(c)": f"Native.character_is(c, {classes})" for name, classes in (
        ("Letter", 1), ("Digit", 2), ("LetterOrDigit", 3), ("WhiteSpace", 4), ("Upper", 8), ("Lower", 16))},
    **{f"Char.Is{name}(c)": rf'Regex.IsMatch(c, @"^\p{{{category}}}")' for name, category in (
        ("Punctuation", "P"), ("Symbol", "S"), ("Separator", "Z"), ("Number", "N"), ("Control", "Cc"))},
    **{f"Char.{name}(c)": f"(char) c.{name}()"
       for name in ("ToLower", "ToLowerInvariant", "ToUpper", "ToUpperInvariant")},
    "Guid.Parse(s)": """s == null || s.Length == 36 && s.Split('-').Length == 5 ? s.ToLower()
        : Native.fail("the string is not a Guid of 36 characters")""",
    "new Guid(s)": "Guid.Parse(s)",
    "Normalize(s)": "s.Normalize(NormalizationForm.FormC)",
    "Normalize(s, NormalizationForm form)": 'Native.host("normalize", s, form)',
    "IsNormalized(s)": "s.IsNormalized(NormalizationForm.FormC)",
    "IsNormalized(s, NormalizationForm form)": "s.Normalize(form) == s",
    **{f"{name}.GetUnicodeCategory(s, at)": "Char.GetUnicodeCategory(s[at])" for name in ("Char", "CharUnicodeInfo")},
    "new Uri(s)": 'Native.host("absolute_uri", s)',
    "new Uri(first, relative)": 'Native.host("combined_uri", first, relative)',
    "Uri.EscapeDataString(s)": 'Native.host("escape_data", s)',
    "Uri.UnescapeDataString(s)": 'Native.host("unescape_data", s)',
    "new Version(s)": "Version.Parse(s)",
    "new Version(major, minor)": "new Version(major, minor, -1, -1)",
    "new Version(major, minor, build)": "new Version(major, minor, build, -1)",
    "new Version(Major, Minor, Build, Revision)": "new { Major, Minor, Build, Revision }",
    "Version.Parse(s)": """s == null ? s : new[] { Native.host("version_parts", s) }.Select(parts => parts == null
        ? Native.fail("the string is not a version") : new Version(parts[0], parts[1], parts[2], parts[3]))[0]""",
}  # fmt: skip

# An array of bytes is a list of integers. An Encoding and a hash algorithm are their names.
_BYTES: Final = {
    "GetBytes(encoding, s)": 'Native.host("encode", encoding, s)',
    "GetByteCount(encoding, s)": "encoding.GetBytes(s).Length",
    "GetString(encoding, bytes)": 'Native.host("decode", encoding, bytes)',
    "GetString(encoding, bytes, start, count)": "encoding.GetString(bytes.Skip(start).Take(count))",
    "Convert.ToBase64String(bytes)": 'Native.host("to_base64", bytes)',
    "Convert.FromBase64String(s)": 'Native.host("from_base64", s)',
    "Convert.ToHexString(bytes)": 'Native.host("to_hex", bytes, "")',
    "Convert.ToHexStringLower(bytes)": "Convert.ToHexString(bytes).ToLower()",
    "Convert.FromHexString(s)": 'Native.host("from_hex", s)',
    "BitConverter.ToString(bytes)": 'Native.host("to_hex", bytes, "-")',
    "ComputeHash(algorithm, bytes)": 'Native.host("digest", algorithm, bytes)',
    **{f"{name}.Create()": f'"{to_lower(name)}"' for name in HASHES},
    **{f"{name}.HashData(bytes)": f"{name}.Create().ComputeHash(bytes)" for name in HASHES},
}  # fmt: skip

# The format "o" writes the clock with a fixed width. Then comes nothing, a Z for UTC, or an offset.
_CLOCK_SIZE: Final = len("2024-07-01T22:30:00.0000000")
_IS_INSTANT: Final = f'(at.ToString("o").Length > {_CLOCK_SIZE})'
_IS_CLOCK: Final = f'(at.ToString("o").Length == {_CLOCK_SIZE})'
_HAS_OFFSET: Final = f'(at.ToString("o").Length > {_CLOCK_SIZE + len("Z")})'

# A TimeZoneInfo is its id. The local zone is UTC.
_ZONES: Final = {
    "TimeZoneInfo.FindSystemTimeZoneById(id)": 'Native.host("zone_id", id)',
    "TimeZoneInfo.ConvertTime(at, zone)":
        f"""{_HAS_OFFSET} ? at.ToOffset(zone.GetUtcOffset(at))
        : TimeZoneInfo.ConvertTimeFromUtc(at, zone)""",
    "TimeZoneInfo.ConvertTime(at, source, zone)":
        "TimeZoneInfo.ConvertTimeFromUtc(TimeZoneInfo.ConvertTimeToUtc(at, source), zone)",
    "TimeZoneInfo.ConvertTimeBySystemTimeZoneId(at, zone)": "TimeZoneInfo.ConvertTime(at, zone)",
    "TimeZoneInfo.ConvertTimeBySystemTimeZoneId(at, source, zone)": "TimeZoneInfo.ConvertTime(at, source, zone)",
    "TimeZoneInfo.ConvertTimeFromUtc(at, zone)":
        'Native.moment(Native.host("utc_to_clock", zone, ((DateTime) at).Ticks), zone.ToUpper() == "UTC")',
    "TimeZoneInfo.ConvertTimeToUtc(at)": "at.ToUniversalTime()",
    "TimeZoneInfo.ConvertTimeToUtc(at, zone)": f"""{_IS_INSTANT} ? at.ToUniversalTime()
        : Native.moment(Native.host("clock_to_utc", zone, ((DateTime) at).Ticks), true)""",
    "GetUtcOffset(zone, at)": f"""TimeSpan.FromTicks(Native.host(
        {_IS_INSTANT} ? "offset_at_utc" : "offset_at_clock", zone, ((DateTime) at).Ticks))""",
    "IsDaylightSavingTime(zone, at)": f"""Native.host(
        {_IS_INSTANT} ? "is_daylight_at_utc" : "is_daylight_at_clock", zone, ((DateTime) at).Ticks)""",
    "IsInvalidTime(zone, at)":
        f'{_IS_CLOCK} && Native.host("is_skipped_clock", zone, ((DateTime) at).Ticks)',
    "IsAmbiguousTime(zone, at)": f"""Native.host("is_repeated_clock", zone,
        ({_IS_INSTANT} ? TimeZoneInfo.ConvertTimeFromUtc(at, zone) : (DateTime) at).Ticks)""",
}  # fmt: skip

_NUMBERS: Final = {
    "Math.Round(x, AwayFromZero mode)": "Native.round_away(x)",
    "Math.Round(x, digits, AwayFromZero mode)": "Native.round_away(x, digits)",
    "Math.Truncate(x)": "x < 0 ? Math.Ceiling(x) : Math.Floor(x)",
    "Math.Sign(x)": "x == null ? x : x.CompareTo(0)",
    "Math.Clamp(x, least, most)": "Math.Min(Math.Max(x, least), most)",
    "Math.Log(x, radix)": "Math.Log(x) / Math.Log(radix)",
    "Math.Atan(x)": "Math.Atan2(x, 1)",
    **{f"Decimal.{name}(x)": f"Math.{name}((decimal) x)" for name in ("Round", "Floor", "Ceiling", "Truncate")},
    "Decimal.Round(x, digits)": "Math.Round((decimal) x, digits)",
    "Decimal.Round(x, AwayFromZero mode)": "Math.Round((decimal) x, mode)",
    "Decimal.Round(x, digits, AwayFromZero mode)": "Math.Round((decimal) x, digits, mode)",
    **{f"Decimal.{name}(a, b)": f"(decimal) a {operator} b"
       for name, operator in (("Add", "+"), ("Subtract", "-"), ("Multiply", "*"), ("Divide", "/"))},
    **{f"{name}.Parse(s)": f"""({name}) ((string) s).Replace(",", "")""" for name in ("Decimal", "Double", "Single")},
    "Decimal.ToDouble(x)": "(double) x",
    "new Decimal(x)": "(decimal) x",
    **{f"{type_}.Is{name}(x)": f"new[] {{ {names} }}.Contains((string) x)" for type_ in ("Double", "Single")
       for name, names in (("NaN", '"NaN"'), ("PositiveInfinity", '"Infinity"'), ("NegativeInfinity", '"-Infinity"'),
                           ("Infinity", '"Infinity", "-Infinity"'))},
    **{f"{type_}.IsFinite(x)": "!Double.IsNaN(x) && !Double.IsInfinity(x)" for type_ in ("Double", "Single")},
    "HasFlag(x, flag)": "(x & flag) == flag",
    **{f"Convert.To{name}(x)": "(double) x % 1 == 0 ? (long) x : (long) Math.Round((double) x)"
       for name, type_ in CASTS.items() if type_ == "integer" and name[0].isupper()},
    **{f"Parse{name}(s)": f"s.Parse{name}(0)" for name in ("Short", "Int", "Long", "Double", "Decimal")},
    **{f"Parse{name.title()}(s, otherwise)": f"TryConvert<{name}>(s) ?? otherwise"
       for name in ("long", "double", "decimal")},
    **{f"Parse{name.title()}(s, otherwise)": f"""new[] {{ TryConvert<long>(s) }}
        .FirstOrDefault(x => x >= {name}.MinValue && x <= {name}.MaxValue) ?? otherwise"""
       for name in ("short", "int")},
}  # fmt: skip

_TIMES: Final = {
    "new DateTime(ticks)": "Native.moment(ticks, false)",
    "new DateTime(ticks, DateTimeKind kind)": 'Native.moment(ticks, kind == "Utc")',
    "new DateTime(y, m, d)": "Native.date(y, m, d)",
    "new DateTime(y, m, d, h, n, s)": "Native.date(y, m, d, h, n, s)",
    "new DateTime(y, m, d, h, n, s, ms)": "Native.date(y, m, d, h, n, s).AddMilliseconds(ms)",
    **{declaration: body for parts in ("y, m, d, h, n, s", "y, m, d, h, n, s, ms") for declaration, body in (
        (f"new DateTime({parts}, DateTimeKind kind)", f"DateTime.SpecifyKind(new DateTime({parts}), kind)"),
        (f"new DateTimeOffset({parts}, offset)", f"new DateTimeOffset(new DateTime({parts}), offset)"))},
    "new DateTimeOffset(at, offset)": "Native.moment(at.Ticks ?? at, offset)",
    "new DateTimeOffset(at)": "(DateTimeOffset) at",
    "new DateOnly(y, m, d)": "(DateOnly) Native.date(y, m, d)",
    "new TimeOnly(h, m)": "new TimeOnly(h, m, 0)",
    "new TimeOnly(h, m, s)": "(TimeOnly) Native.date(1, 1, 1, h, m, s)",
    "new TimeSpan(ticks)": "TimeSpan.FromTicks(ticks)",
    "new TimeSpan(h, m, s)": "TimeSpan.FromSeconds((h * 60 + m) * 60 + s)",
    "new TimeSpan(d, h, m, s)": "new TimeSpan(d * 24 + h, m, s)",
    "new TimeSpan(d, h, m, s, ms)": "new TimeSpan(d, h, m, s) + TimeSpan.FromMilliseconds(ms)",
    "this.AsDateOnly(x)": "(DateOnly) x",
    "this.AsTimeOnly(x)": "(TimeOnly) x",
    "DateTime.SpecifyKind(at, DateTimeKind kind)": "new DateTime(((DateTime) at).Ticks, kind)",
    "DateTime.DaysInMonth(y, m)": "new DateTime(y, 1, 31).AddMonths(m - 1).Day",
    "DateTime.IsLeapYear(y)": "DateTime.DaysInMonth(y, 2) == 29",
    # A space may stand for the T of ISO 8601, and the hours of a time span may have one digit.
    **{f"{name}.Parse(s)": f"TryConvert<{name}>(s) ?? ({name}) s.Replace(' ', 'T')"
       for name in ("DateTime", "DateTimeOffset")},
    "TimeSpan.Parse(s)": """TryConvert<TimeSpan>(string.Concat("0", s)) ?? (TimeSpan) s""",
    "DateTime.Compare(a, b)": "a.CompareTo(b)",
    "Add(at, span)": "at + (TimeSpan) span",
    "Subtract(a, b)": "a - b",
    "Multiply(span, factor)": "span * factor",
    "Divide(span, divisor)": "span / divisor",
    "Negate(span)": "-span",
    "Duration(span)": "Math.Abs((TimeSpan) span)",
    "ToUniversalTime(at)": "((DateTime) at).UtcDateTime",
    "ToOffset(at, offset)": "Native.moment(((DateTime) at).Ticks + offset.Ticks, offset)",
    "ToDateTime(day, time)": "(DateTime) day + (TimeSpan) time",
    "ToTimeSpan(time)": "(TimeSpan) time",
    **{f"To{name}String(at)": f'at.ToString("{letter}")'
       for name, letter in (("ShortDate", "d"), ("LongDate", "D"), ("ShortTime", "t"), ("LongTime", "T"))},
    **{declaration: body for unit in ("Second", "Millisecond") for declaration, body in (
        (f"DateTimeOffset.FromUnixTime{unit}s(count)", f"DateTimeOffset.UnixEpoch + TimeSpan.From{unit}s(count)"),
        (f"ToUnixTime{unit}s(at)",
         f"((DateTime) at).Ticks / TimeSpan.TicksPer{unit} - DateTime.UnixEpoch.Ticks / TimeSpan.TicksPer{unit}"))},
    # The Thursday of a week says to which year the week belongs.
    "ISOWeek.GetYear(at)": "at.AddDays(3 - at.DayNumber % 7).Year",
    "ISOWeek.GetWeekOfYear(at)": "(at.AddDays(3 - at.DayNumber % 7).DayOfYear + 6) / 7",
    # Days before the first week of a year belong to the last week of the year before.
    "Calendar.GetWeekOfYear(at, CalendarWeekRule days, first)": """new[] { 0, 1 }.Take(at.Year > 1 ? 2 : 1)
        .Select(back => at.AddDays(-back * (at.DayOfYear ?? 0)))
        .Select(day => (day.DayOfYear - ((int) day.DayOfWeek - (int) first + 7) % 7 + 13 - days) / 7)
        .FirstOrDefault(week => week > 0)""",
}  # fmt: skip

_SEQUENCES: Final = {
    "Enumerable.Empty()": "new object[] { }",
    "Enumerable.Repeat(item, count)": "Enumerable.Range(0, count).Select(i => item)",
    "DefaultIfEmpty(items)": "items.DefaultIfEmpty(null)",
    "DefaultIfEmpty(items, item)": "items.Any() ? items : new[] { item }",
    "Append(items, item)": "items.Concat(new[] { item })",
    "Prepend(items, item)": "new[] { item }.Concat(items)",
    "TakeLast(items, count)": "items.Skip(items.Count() - count)",
    "SkipLast(items, count)": "items.Take(items.Count() - count)",
    **{f"{name}While(items, {kind} holds)": f"items.{name}(items.FindIndex(({x}) => !holds({x})) & int.MaxValue)"
       for name in ("Take", "Skip") for kind, x in (("Func1", "x"), ("Func2", "x, i"))},  # -1 becomes all items
    "FindLastIndex(items, Func1 holds)": "items.Select(holds).LastIndexOf(true)",
    "ToHashSet(items)": "items.Distinct()",
    "Distinct(items, IgnoreCase c)": "items.DistinctBy(x => x.ToLower())",
    "DistinctBy(items, Func1 key)": "items.GroupBy(key).Select(g => g.First())",
    "Order(items)": "items.OrderBy(x => x)",
    "OrderDescending(items)": "items.OrderByDescending(x => x)",
    "MinBy(items, Func1 key)": "items.OrderBy(x => key(x) == null).ThenBy(key).FirstOrDefault()",
    "MaxBy(items, Func1 key)": "items.OrderByDescending(key).FirstOrDefault()",
    "SequenceEqual(a, b)": "a.Select(x => x) == b.Select(x => x)",
    "Zip(a, b, Func2 result)": """new[] { b.Select(y => y) }
        .SelectMany(others => a.Take(others.Count).Select((x, i) => result(x, others[i])))""",
    "GroupBy(items, Func1 key, Func2 result)": "items.GroupBy(key).Select(g => result(g.Key, g))",
    "GroupBy(items, Func1 key, Func1 part, Func2 result)": "items.GroupBy(key, part).Select(g => result(g.Key, g))",
    "Join(a, b, Func1 left, Func1 right, Func2 result)":
        "a.SelectMany(x => b.Where(y => left(x) == right(y) && left(x) != null), result)",
    "GroupJoin(a, b, Func1 left, Func1 right, Func2 result)":
        "a.SelectMany(x => new[] { b.Where(y => left(x) == right(y) && left(x) != null) }, result)",
    "Aggregate(items, seed, Func2 step, Func1 result)": "new[] { items.Aggregate(seed, step) }.Select(result)[0]",
    "ToDictionary(items)": "items.ToDictionary(x => x.Key, x => x.Value)",
    "ToDictionary(items, Func1 key)": "items.ToDictionary(key, x => x)",
    "ToDictionary(items, Func1 key, Func1 value)":
        "items == null ? items : Native.dictionary(items.Select(x => Native.pair(key(x), value(x))))",
    "ToLookup(items, Func1 key)": "Native.lookup(items.GroupBy(key))",
    "ToLookup(items, Func1 key, Func1 part)": "Native.lookup(items.GroupBy(key, part))",
    "Chunk(items, size)": """size < 1 ? Native.fail("the size of a chunk must be at least 1")
        : items.Select((x, i) => new { x, i }).GroupBy(p => p.i / size, p => p.x).Select(g => g.Select(x => x))""",
    "ContainsValue(items, value)": "items.Any(x => x.Value == value)",
    "new KeyValuePair(key, value)": "Native.pair(key, value)",
    **{f"{maker}({items})": f"new {{ {items} }}" for maker in ("new Tuple", "Tuple.Create")
       for items in ("Item1, Item2", "Item1, Item2, Item3", "Item1, Item2, Item3, Item4")},
    "IfEntityIs(document, name)":
        'MetadataFor(document)["@collection"].ToLower() == name.ToLower() ? document : null',
    "this.AsJson(x)": "x",
    "this.AsDocument(x)": "x",
}  # fmt: skip

_EXTENSIONS: Final = {
    **{f"this.{name}(doc)": f'MetadataFor(doc)["{member}"] ?? new object[0]' for name, member in (
        ("AttachmentsFor", "@attachments"), ("LoadAttachments", "@attachments"), ("CounterNamesFor", "@counters"),
        ("TimeSeriesNamesFor", "@timeseries"))},
    "this.LoadAttachment(doc, name)": "AttachmentsFor(doc).FirstOrDefault(a => a.Name.ToLower() == name.ToLower())",
    "GetContentAsString(a)": "a.GetContentAsString(Encoding.UTF8)",
    # The text is requested like a compare-exchange value, with a key that indexes/attachment_texts.py recognizes.
    "GetContentAsString(a, encoding)": r"""a == null ? a : LoadCompareExchangeValue(
        "\u0001[\"attachmentText\",\"" + a.Hash + "\"," + a.Size + ",\"" + encoding + "\"]")""",
    # A vector is all that a map can make of a stream.
    "GetContentAsStream(a)": r"""CreateVector(a == null ? a : LoadCompareExchangeValue(
        "\u0001[\"attachmentVector\",\"" + a.Hash + "\"," + a.Size + "]"))""",
}  # fmt: skip

# `r` is the code of a regular expression. Every second one of its pieces is a match.
_REGEX: Final = {
    "regex IsMatch(r, s)": "Native.match(r, s).Success",
    "regex Match(r, s)": "Native.match(r, s)",
    "regex Matches(r, s)": "Native.match_pieces(r, s).Where((x, i) => i % 2 == 1)",
    "regex Count(r, s)": "Native.match_pieces(r, s).Count / 2",
    "regex Split(r, s)": """Native.match_pieces(r, s)
        .SelectMany((x, i) => i % 2 == 0 ? new[] { x } : x.Groups.Skip(1).Where(g => g.Success))""",
    **{f"regex Replace(r, s, {parameter})": f"""s == null ? s : (string) Native.match_pieces(r, s)
        .Select((x, i) => i % 2 == 1 ? {made} : x).Aggregate(Native.mutable(null, 3), (all, x) => Native.add(all, x))"""
       for parameter, made in (("by", "Native.match_result(x, by)"), ("Func1 by", "by(x)"))},
    "regex NextMatch(m)": "Native.next_match(m)",
    "regex Result(m, by)": "Native.match_result(m, by)",
}  # fmt: skip

# Methods in helpers. Where several classes share a method's name, the kind of the mutable collection decides at run
# time. The kinds are numbered as in `helpers.MUTABLE`: 0 is a List, 1 a HashSet, 2 a Dictionary, 3 a StringBuilder.
_HELPERS: Final = {
    "helper ToList(items)": "items == null ? items : Native.mutable(items, 0)",
    "helper ToArray(items)": "items == null ? items : items.Select(x => x)",
    "helper ToHashSet(items)": "Native.mutable(items, 1)",
    "helper ToHashSet(items, IgnoreCase c)": "Native.mutable(items, 1, c)",
    **{f"helper ToDictionary(items, {declared}{option})": f"Native.mutable(items.ToDictionary({passed}), 2{c})"
       for declared, passed in (("Func1 key", "key"), ("Func1 key, Func1 value", "key, value"))
       for option, c in (("", ""), (", IgnoreCase c", ", c"))},
    "helper FindAll(items, Func1 holds)": "Native.mutable(items.Where(holds), 0)",
    "helper ConvertAll(items, Func1 made)": "Native.mutable(items.Select(made), 0)",
    "helper InsertRange(items, at, more)": "Native.refill(items, items.Take(at).Concat(more).Concat(items.Skip(at)))",
    "helper GetRange(items, start, count)": "Native.mutable(items.Skip(start).Take(count), 0)",
    "helper Add(to, x)":
        "Native.mutable_kind(to) == null && TryConvert<TimeSpan>(x) != null ? to.Add(x) : Native.add(to, x)",
    "helper Add(to, key, value)": """Native.add(to, Native.pair(key, value))
        || Native.fail("an item with the same key has already been added")""",
    "helper TryAdd(to, key, value)": "Native.add(to, Native.pair(key, value))",
    **{f"helper {name}(to, items)": "items.Count(x => Native.add(to, x))" for name in ("AddRange", "UnionWith")},
    "helper ExceptWith(set, items)": "items.Select(x => x).Count(x => Native.remove(set, x))",
    "helper GetValueOrDefault(items, key, otherwise)": "items.ContainsKey(key) ? items[key] : otherwise",
    "helper Clear(items)": "Native.refill(items, null)",
    "helper RemoveAt(items, at)": "Native.remove_at(items, at)",
    "helper RemoveAll(items, Func1 holds)": "items.Count - Native.refill(items, items.Where(x => !holds(x))).Count",
    "helper RemoveRange(items, at, count)": "Native.refill(items, items.Take(at).Concat(items.Skip(at + count)))",
    "helper Remove(s, x)": "Native.mutable_kind(s) == null ? s.Remove(x) : Native.remove(s, x)",
    **{f"helper {name}(s, a, b)":
        f"Native.mutable_kind(s) == null ? s.{name}(a, b) : Native.refill(s, ((string) s).{name}(a, b))"
       for name in ("Remove", "Replace")},
    "helper Insert(s, at, x)": """Native.mutable_kind(s) == null ? s.Insert(at, x) : Native.refill(s,
        Native.mutable_kind(s) == 3 ? ((string) s).Insert(at, (string) x) : s.Take(at).Append(x).Concat(s.Skip(at)))""",
    "helper Append(to, x)": "Native.mutable_kind(to) == 3 ? Native.add(to, x) : to.Append(x)",
    "helper Append(to, c, count)": "Native.add(to, new string(c, count))",
    "helper AppendLine(to)": r"""Native.add(to, "\n")""",
    "helper AppendLine(to, x)": r"""Native.add(Native.add(to, x), "\n")""",
    "helper AppendJoin(to, separator, items)": "Native.add(to, string.Join(separator, items))",
    **{f"helper AppendFormat(to, format, {values})": f"Native.add(to, string.Format(format, {values}))"
       for values in ("a", "a, b", "a, b, c", "a, b, c, d")},
    "helper ToString(text, start, count)":
        "Native.mutable_kind(text) == 3 ? text.Substring(start, count) : text.ToString(start)",
    "helper ForEach(items, Func1 action)": "items.Count(action)",
    "helper $CultureKey(x)": "Native.culture_key(x)",
    "helper CompareTo(a, b)": "String.Compare(a, b)",
    "helper Order(items)": "items.OrderBy(x => Native.culture_key(x))",
    "helper OrderDescending(items)": "items.OrderByDescending(x => Native.culture_key(x))",
    **{f"in place {name}(items)": f"items.{made}.Count((x, i) => Native.set_item(items, i, x))"
       for name, made in (("Sort", "OrderBy(x => Native.culture_key(x))"), ("Reverse", "Reverse()"))},
    "in place Sort(items, Func2 order)":
        "items.OrderBy(x => items.Count(y => order(y, x) < 0)).Count((x, i) => Native.set_item(items, i, x))",
    **{f"try {name}(s)": f"s.Parse{method}(null)" for name, method in (("Int32", "Int"), ("Int16", "Short"))},
    **{f"try {name}(s)": f"""TryConvert<{name}>(((string) s).Replace({change}))"""
       for name, change in (("Double", '",", ""'), ("Decimal", '",", ""'))},
    "try Uri(s)": 'Native.host("absolute_uri_or_null", s)',
    "try Version(s)": 'Native.host("version_parts", s) == null ? null : Version.Parse(s)',
    "try DateTime(s)": "TryConvert<DateTime>(s) ?? TryConvert<DateTime>(s.Replace(' ', 'T'))",
}  # fmt: skip


# In a definition that makes versions, any value may be one.
_VERSIONS: Final = {
    **{f"version ToString(x{count})": f"""x.Major == null || x.Revision == null ? x.ToString({count[2:]})
        : string.Join(".", new[] {{ x.Major, x.Minor, x.Build, x.Revision }}{kept})"""
       for count, kept in (("", ".Where(n => n >= 0)"), (", count", ".Take(count)"))},
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Method:
    """A library method: the names of its parameters, and its body in C#."""

    parameters: tuple[str, ...]
    body: str

    def reads_once(self, parameter: str) -> bool:
        """Return whether the body uses a parameter only once and before any lambda, so its argument can be inlined."""
        found = list(re.finditer(rf"\b{parameter}\b", self.body))
        return len(found) == 1 and "=>" not in self.body[: found[0].start()]


def _declared(declaration: str, body: str) -> tuple[tuple[str, ...], Method]:
    name, _, rest = declaration.partition("(")
    parameters = re.findall(r"(?:(\w+) )?(\w+)", rest)
    return (name, *(kind for kind, _ in parameters)), Method(tuple(each for _, each in parameters), body)


_PUBLIC: Final = _STRINGS | _BYTES | _NUMBERS | _TIMES | _ZONES | _SEQUENCES | _EXTENSIONS
# By the name, and the kind of each argument: "" for a value.
METHODS: Final = dict(_declared(*each) for each in _PUBLIC.items())
NAMES: Final = frozenset(name for name, *_ in METHODS)
# Those that the lowering asks for itself, under a name with a space.
INNER_METHODS: Final = dict(_declared(*each) for each in (_REGEX | _HELPERS | _VERSIONS).items())

_DATE_PARTS: Final = {"yyyy": "1", "MM": "1", "dd": "1", "HH": "0", "mm": "0", "ss": "0", "fff": "0"}


def exact_parser(pattern: str) -> Method | None:
    """DateTime.ParseExact(s, pattern) for ISO 8601, and for parts of a fixed width with separators; else None."""
    if pattern in ("o", "O", "s"):
        return Method(("s", "pattern"), "(DateTime) s")
    plain = re.sub(r"'([-./:_ T])'", r"\1", pattern)
    if "yyyy" not in plain or not re.fullmatch(r"(?:yyyy(?!y)|fff(?!f)|([MdHms])\1(?!\1)|[-./:_ T])+", plain):
        return None
    parts = ", ".join(
        f"(int) s.Substring({plain.index(part)}, {len(part)})" if part in plain else otherwise
        for part, otherwise in _DATE_PARTS.items()
    )
    return Method(("s", "pattern"), f"""s == null ? s
        : new[] {{ new DateTime({parts}) }}.FirstOrDefault(at => at.ToString(pattern) == s)
        ?? Native.fail("the string is not a date of this format")""")  # fmt: skip

"""Time zones, normalization, URIs, versions, encodings, lookups and computed patterns give the values of .NET."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest
from pynori_core.base import ExpressionError
from pynori_core.encoding import Document

from pynori.linq.lower import parse_map
from pynori.linq.windows_zones import WINDOWS_ZONES
from tests.queries.conftest import Desk
from tests.queries.conftest import desk as desk
from tests.queries.helpers import Run, repeated

FOLDER = Path(__file__).parent / "testdata"
SOURCE = (FOLDER / "Members.cs").read_text("utf-8")
CASES = [line.split(" --> ") for line in (FOLDER / "members.txt").read_text("utf-8").splitlines()]
FIELDS = {
    "Z": "2024-07-01T22:30:00.0000000Z",
    "L": "2024-07-01T22:30:00.0000000",
    "O": "2024-07-01T22:30:00.0000000+05:00",
    "Tz": "America/New_York",
    "S": "Crème Brûlée ǅ ß ø",
    "U": "HTTPS://me:pw@Example.COM:8443/a b/../c%20d/é.html?q=1 2&r=%26#top",
    "V": "1.10.3",
    "P": r"[bc]r\w",
    "Server": {"Host": "db", "Port": 5},
    "Release": {"Major": 1, "Revision": 2},
}


def value_of(expression: str, source: str = SOURCE) -> Any:
    program = parse_map(f"docs.Select(d => new {{ value = {expression} }})", sources={"H": source}).program
    return program.entries(Document.from_python(FIELDS), id="d/1")[0].get("value")


@pytest.mark.parametrize(("expression", "wanted"), CASES, ids=range(len(CASES)))
def test_an_expression_has_its_value(expression: str, wanted: str) -> None:
    """Each line of members.txt holds."""
    if wanted.startswith("fails: "):
        with pytest.raises(ExpressionError, match=re.escape(wanted.removeprefix("fails: "))):
            value_of(expression)
    else:
        assert value_of(expression) == json.loads(wanted), expression


def test_each_name_of_windows_has_a_zone() -> None:
    assert all(ZoneInfo(key) for key in WINDOWS_ZONES.values())


def test_classes_and_extensions_of_the_sources_keep_their_meaning() -> None:
    source = """public static class Version {
        public static string Parse(string s) => "own " + s;
        public static string Normalize(this string s) => s.Normalize(NormalizationForm.FormD).Substring(0, 3); }"""
    assert value_of("Version.Parse(d.V)", source) == "own 1.10.3"
    assert value_of("d.S.Normalize()", source) == "Cre"


def test_a_field_named_like_a_class_makes_no_instance() -> None:
    assert value_of("d.Uri.Host ?? d.U.Host", "") is None


MAKERS = """public static class H {
    public static Uri Query(string s) => new Uri(s);
    public static TimeZoneInfo Zone(string s) => TimeZoneInfo.FindSystemTimeZoneById(s);
    public static Version First() => new Version(1, 0);
    public static string HostOf(string s) => Query(s).Host;
    public static object Same(object x) => x; }"""


@pytest.mark.parametrize("pattern", ["{}.V.Query", "{}.V.Id", "{}.Release.ToString()"])
def test_instances_change_neither_documents_nor_definitions_that_make_none(pattern: str) -> None:
    path = pattern.format("d")
    plain = value_of(path, "")
    assert value_of(path, MAKERS) == plain
    assert value_of(pattern.format("H.Same(d)") + " /* new Uri(s) */", MAKERS) == plain
    made = "H.HostOf(d.U), H.Zone(d.Tz).Id, H.First().ToString()"
    values = value_of(f'new object[] {{ {made}, {path} ?? "none" }}', MAKERS)
    assert values == ["example.com", FIELDS["Tz"], "1.0", plain or "none"]


def test_only_tuples_and_versions_are_ordered() -> None:
    assert value_of("new[] { 3, 1, 2 }.Select(x => new { x }).OrderBy(x => x).First().x") == 3
    assert value_of("new[] { 3, 1, 2 }.Select(x => new { x, y = 1 }).OrderBy(x => x).First().x") == 3
    assert value_of("new[] { 3, 1, 2 }.Select(x => Tuple.Create(0, x)).OrderBy(x => x).First().Item2") == 1


def test_indexes_call_them_in_their_own_threads(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("d/1", "D", **FIELDS)
        await desk.define(
            "I",
            """from d in docs.D let uri = new Uri(d.U) select new {
                uri.Host, Plain = H.Plain(d.S),
                Day = TimeZoneInfo.ConvertTimeBySystemTimeZoneId(d.Z, "Asia/Tokyo").Date }""",
            AdditionalSources={"H": SOURCE},
        )
        condition = "Host = 'example.com' and startsWith(Plain, 'creme brulee') and Day = '2024-07-02T00:00:00.0000000'"
        assert await repeated(desk, f"from index I where {condition}") == ["d/1"]

        await desk.define(
            "R",
            "from d in docs.D select new { d.U, N = 1 }",
            Reduce="results.GroupBy(r => new Uri(r.U).Host).Select(g => new { g.First().U, N = g.Sum(r => r.N) })",
        )
        await desk.put("d/2", "D", U="http://example.com/other")
        assert await repeated(desk, "from index R select N") == [{"N": 2}]

    desk(body)

"""What clients see of indexes is what RavenDB shows: loads, comparisons, names, refusals, replacements."""

from __future__ import annotations

import json

import pytest

from pynori.indexes.auto import AutoField, AutoIndexDefinition
from pynori.server.parts.changes.indexes import IndexChanges
from tests.indexes.shop import Shop
from tests.queries.conftest import Desk, desk  # noqa: F401  (a fixture)
from tests.waiting import until

NOW = {"WaitForNonStaleResults": True}
DB = "/databases/db"
COUNTED = "from o in docs.Orders select new { o.G, C = 1 }"
SUMMED = "from r in results group r by r.{} into g select new {{ G = g.Key, C = g.Sum(x => x.C) }}"
LOADS = {
    "one": 'from o in docs.Owners select new { n = LoadDocument(o.p, "pets").n }',
    "list": 'from o in docs.Owners select new { n = LoadDocument(new[] { o.p }, "Pets").Select(x => x.n) }',
    "boost": 'from o in docs.Owners select new { n = LoadDocument(o.p, "Pets").n.Boost(2) }',
    "reduce": 'from o in docs.Owners select new { n = LoadDocument(o.p, "Pets").n }',
    "script": "map('Owners', o => ({ n: load(o.p, 'Pets').n }))",
}


@pytest.mark.parametrize("kind", LOADS)
def test_a_load_sees_only_what_the_index_follows(desk, kind: str) -> None:  # noqa: F811
    """A document of the named collection, or of none, is found and followed; one of another collection is null."""

    async def test(desk: Desk) -> None:
        reduce = "from r in results group r by r.n into g select new { n = g.Key }" if kind == "reduce" else None
        await desk.put("owners/1", "Owners", p="pets/1")
        await desk.define("I", LOADS[kind], Reduce=reduce)
        for collection in ("Dogs", "Pets", "Dogs", None):
            for name in ("Rex", "Bo"):
                await desk.put("pets/1", collection, n=name)
                found = [len(await desk.results(f"from index I where n = '{each}'", **NOW)) for each in ("Rex", "Bo")]
                assert found == [collection != "Dogs" and each == name for each in ("Rex", "Bo")], collection
            await desk.delete("pets/1")
        assert await desk.results("from index I where n = 'Bo'", **NOW) == []

    desk(test)


def test_a_load_from_all_documents_is_followed(desk) -> None:  # noqa: F811
    """`@all_docs` names every collection; NoTracking minds the collection too."""

    async def test(desk: Desk) -> None:
        await desk.put("owners/1", "Owners", p="pets/1")
        loads = 'n = LoadDocument(o.p, "@all_docs").n, m = NoTracking.LoadDocument(o.p, "Pets").n'
        await desk.define("I", f"from o in docs.Owners select new {{ {loads} }}")
        for name in ("Rex", "Bo"):
            await desk.put("pets/1", "Dogs", n=name)
            assert await desk.ids(f"from index I where n = '{name}'", **NOW) == ["owners/1"]
            assert await desk.ids(f"from index I where m = '{name}'", **NOW) == []

    desk(test)


def test_strings_compare_as_in_ravendb(desk) -> None:  # noqa: F811
    """By the culture wherever C# knows that it has a string."""

    async def test(desk: Desk) -> None:
        await desk.put("p/1", "Ps", n="apple")
        for number, (compared, found) in enumerate((
            ('string.Compare(p.n, "M")', 1), ('((string) p.n).CompareTo("M")', 1), ('s.CompareTo("M")', 1),
            ('p.n.CompareTo("M")', 0), ('string.Compare(p.n, "M", StringComparison.Ordinal)', 0),
        )):  # fmt: skip
            text = f"from p in docs.Ps let s = p.n.ToString() where {compared} < 0 select new {{ p.n }}"
            await desk.define(f"I{number}", text)
            assert len(await desk.ids(f"from index I{number}", **NOW)) == found, compared

    desk(test)


@pytest.mark.parametrize("clause", ["", "where g.Any(x => x.G != null)"], ids=["in parts", "all rows"])
def test_a_reduce_gives_flat_lists(desk, clause: str) -> None:  # noqa: F811
    """Also lists of documents; what lies within an object stays."""

    async def test(desk: Desk) -> None:
        await desk.put("o/1", "Orders", G="a-b", N=[[1, None], [3, [4]]])
        fields = "G = g.Key, T = new object[] { g.Key, g.Key.ToString().Split('-') }, N = g.First().N"
        reduce = (
            f"from r in results group r by r.G into g {clause} select new {{ {fields}, O = new {{ g.First().N }} }}"
        )
        await desk.define("I", "from o in docs.Orders select new { o.G, o.N, T = 1, O = 1 }", Reduce=reduce)
        wanted = {"G": "a-b", "T": ["a-b", "a", "b"], "N": [1, None, 3, 4], "O": {"N": [[1, None], [3, [4]]]}}
        assert await desk.results("from index I", **NOW) == [wanted]

    desk(test)


def test_automatic_indexes_have_ravendbs_names_and_their_own_fields(desk) -> None:  # noqa: F811
    """Fields that differ in case are different fields, and the widest index that has caught up answers."""

    async def test(desk: Desk) -> None:
        await desk.put("o/1", "Os", company="x", Company="Y", Name="b")
        for field, value in (("company", "x"), ("Company", "Y")) * 2:
            rows = await desk.results(f"from Os group by {field} select {field}, count()", **NOW)
            assert rows == [{field: value, "Count": 1}]
        assert await desk.results("from Os group by COMPANY select COMPANY", **NOW) == [{"COMPANY": None}]
        for condition, name in (
            ("Name = 'b'", "Name"), ("search(Name, 'b')", "Search(Name)"), ("Name = 'b'", "Search(Name)"),
            ("company = 'x'", "Search(Name)Andcompany"), ("Company = 'y'", "CompanyAndSearch(Name)Andcompany"),
        ):  # fmt: skip
            answer = await desk.ask(f"from Os where {condition}", **NOW)
            assert (answer["IndexName"], answer["TotalResults"]) == (f"Auto/Os/By{name}", 1)
            await desk.put("o/2", "Os")
        assert "Auto/Os/ByName" in (await desk.api.json("GET", f"{DB}/indexes?namesOnly=true"))["Results"]
        (shown,) = (await desk.api.json("GET", f"{DB}/indexes?name=Auto/Os/BySearch(Name)"))["Results"]
        assert list(shown["Fields"]) == ["Name", "search(Name)"]

    desk(test)


def test_two_definitions_never_share_a_name(run) -> None:
    """Both are found again after a restart, at which the narrower one is deleted without a wait."""
    names = []

    async def first(shop: Shop) -> None:
        await shop.put("users/1", "Users", Name="Ada")
        only_searched = AutoField("Name", plain=False, search=True)  # as earlier releases have built it
        await shop.indexes._record.put_automatic(AutoIndexDefinition.of("Users", [only_searched]))
        await shop.indexes.reconcile()
        for field in (only_searched, AutoField("Name")):
            await shop.settle(index := await shop.auto("Users", field))
            names.append(index.name)
        assert names == ["Auto/Users/BySearch(Name)", "Auto/Users/BySearch(Name)/2"]

    async def second(shop: Shop) -> None:
        await until(lambda: [each.name for each in shop.indexes.all()] == names[1:])
        assert await shop.ids(await shop.auto("Users", "Name"), "Name", "ada") == ["users/1"]
        assert AutoIndexDefinition.from_json(shop.indexes.all()[0].definition.to_json()).name == names[1]

    run(first, second)


@pytest.mark.parametrize(
    ("name", "key", "message"), [("I", "Zip", "Group by field 'Zip' was not found"), ("a//b", "G", "double slashes")]
)
def test_wrong_definitions_are_refused_unless_they_are_stored(run, name: str, key: str, message: str) -> None:
    """One that came in a dump opens, and may be deployed again."""
    given = {"Name": name, "Maps": [COUNTED], "Reduce": SUMMED.format(key)}

    async def first(shop: Shop) -> None:
        with pytest.raises(Exception, match=message):
            await shop.indexes.put(given)
        await shop.indexes.put(given, source="import")

    async def second(shop: Shop) -> None:
        await shop.indexes.put(given)
        await shop.put("orders/1", "Orders", G="a")
        assert [each["C"] for each in await shop.stored(shop.indexes.find(name))] == [1]

    run(first, second)


@pytest.mark.parametrize("is_stopped", [True, False])
def test_a_replacement_waits_for_indexing_and_is_announced(run, is_stopped: bool) -> None:
    """Also without documents."""

    async def steps(shop: Shop) -> None:
        heard: list[tuple[str, str]] = []
        indexes = shop.indexes
        await shop.define("I", "from u in docs.Users select new { u.A }")
        indexes.is_paused = is_stopped
        IndexChanges(indexes, lambda *change: heard.append(change))
        await shop.define("I", "from u in docs.Users select new { u.B }")
        assert [each.name for each in indexes.all()] == ["I", "ReplacementOf/I"][: 1 + is_stopped]
        for each in indexes.all():
            await until(lambda: heard)
            indexes.resume(each)
        await until(lambda: ("I", "SideBySideReplace") in heard)
        assert [each.declared_fields for each in indexes.all()] == [{"B"}]

    run(steps)


def test_a_script_may_load_and_write_its_results_elsewhere(desk) -> None:  # noqa: F811
    """It is refused when it loads from its output, or from a collection that it does not name."""

    async def test(desk: Desk) -> None:
        await desk.put("d/1", "Dogs", n="Rex")
        await desk.put("o/1", "Owners", p=["d/1"])
        more = {"Reduce": "groupBy(x => x.G).aggregate(g => ({ G: g.key }))", "OutputReduceToCollection": "Outs"}
        for load in ("load(o.p.at(0), 'outs')", "load(o.p[0])", "loadPath(o, 'p')"):
            given = {"Name": "I", "Maps": [f"map('Owners', o => ({{ G: {load}.n }}))"], **more}
            assert b"reads itself" in (await desk.api.call("PUT", f"{DB}/admin/indexes", {"Indexes": [given]})).body
        await desk.define("I", "map('Owners', o => ({ G: load(o.p.at(0), \"Dogs\").n }))", **more)
        await desk.ask("from index I", **NOW)
        assert await desk.results("from Outs") == [{"G": "Rex"}]

    desk(test)


def test_array_fields_and_the_csharp_class(desk) -> None:  # noqa: F811
    """`<field>_IsArray` has a term where a script has given a list; a definition is written as a class."""

    async def test(desk: Desk) -> None:
        await desk.put("o/1", "Os", L=["x"], E=[], S="s")
        await desk.define("A/1", 'map("Os", o => ({ L: o.L, E: o.E, S: o.S }))', Fields={"S": {"Storage": "Yes"}})
        await desk.ask("from index 'A/1'", **NOW)
        terms = [await desk.api.json("GET", f"{DB}/indexes/terms?name=A/1&field={each}_IsArray") for each in "LES"]
        assert [each["Terms"] for each in terms] == [["true"], ["true"], []]
        source = (await desk.api.call("GET", f"{DB}/indexes/c-sharp-index-definition?name=a/1")).body.decode()
        assert "class Index_A_1 : AbstractIndexCreationTask" in source and '@"map(""Os"", o' in source
        assert '[@"S"] = new IndexFieldOptions { Storage = FieldStorage.Yes }' in source
        assert (await desk.api.call("GET", f"{DB}/indexes/c-sharp-index-definition?name=B")).status == 404

    desk(test)


VECTOR_PARTS = r"""using System.Collections.Generic;
using System.Text.RegularExpressions;
namespace Journal;
public static class Clocks
{
    public static Regex Part = new Regex(@"\w+:(\d+)-([^,]{22})", RegexOptions.Compiled);
    public static Dictionary<string, long> ToDictionary(string vector)
    {
        var etags = new Dictionary<string, long>();
        foreach (Match each in Part.Matches(vector ?? ""))
            etags.Add(each.Groups[2].Value, long.Parse(each.Groups[1].Value));
        return etags;
    }
}"""


def test_helpers_make_fields_also_after_a_dump(desk) -> None:  # noqa: F811
    """An event journal indexes the parts of change vectors, as the .NET client writes such a map."""

    async def test(desk: Desk) -> None:
        text = """docs.Events.Select(e => new { e = e, cv = this.MetadataFor(e).Value<string>("@change-vector") })
            .Select(this0 => new { Tags = this0.e.Tags,
                _ = Clocks.ToDictionary(this0.cv).Select(x => this.CreateField(x.Key, ((object) x.Value))) })"""
        await desk.define("Events", text, AdditionalSources={"Clocks": VECTOR_PARTS})
        dump = (await desk.api.call("POST", f"{DB}/smuggler/export", {})).body
        await desk.api.call("DELETE", f"{DB}/indexes?name=Events")
        assert (await desk.api.json("GET", f"{DB}/indexes"))["Results"] == []
        assert (await desk.api.call("POST", f"{DB}/smuggler/import", dump)).status == 200
        for number in range(3):
            await desk.put(f"e/{number}", "Events", Tags=["t"])
        first = json.loads((await desk.api.call("GET", f"{DB}/docs?id=e/0")).body)["Results"][0]
        etag, _, id = first["@metadata"]["@change-vector"].partition(":")[2].partition("-")
        assert await desk.ids(f"from index Events where '{id}' > {etag} order by '{id}' as long", **NOW) == [
            "e/1",
            "e/2",
        ]

    desk(test)

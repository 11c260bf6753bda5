"""Projections of missing, stored and loaded fields, indexes with several entries a document, and names of facets."""

from __future__ import annotations

from tests.queries.conftest import Desk
from tests.queries.helpers import Run, refusal, repeated

STORED = {"Storage": "Yes"}


async def with_stored_fields(desk: Desk) -> None:
    await desk.put("a", "U", Name="ada", C=250)
    map = "from u in docs.U select new { Name = u.Name.ToUpper(), Len = u.Name.Length, u.C }"
    await desk.define("S", map, Fields={"Name": STORED, "Len": STORED})


def test_a_missing_field_is_left_out_where_ravendb_does(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await with_stored_fields(desk)
        wanted = {
            "from index S where C > 0 select Name, Age": {"Name": "ADA"},
            "from index S where C > 0 select id() as id, Age": {"id": "a"},
            "from index S where C > 0 select C, Age": {"C": 250, "Age": None},
            "from U as u select u.C, u.Age, u.In.X, Zip": {"C": 250, "Zip": None},
            "from U select id() as id, Age": {"id": "a", "Age": None},
        }
        for text, result in wanted.items():
            assert await repeated(desk, text) == [result], text
        strict = {"ProjectionBehavior": "FromDocumentOrThrow"}
        assert await repeated(desk, "from index S select Name", **strict) == [{"Name": "ada"}]
        assert "'Len' from document 'a'" in await refusal(desk, "from index S select Len", **strict)

    desk(body)


def test_a_script_reads_stored_fields_and_gives_the_document_as_saved(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await with_stored_fields(desk)
        select = "from index S as u select "
        assert await repeated(desk, select + "{ L: u['Le' + 'n'], N: u.Name }") == [{"L": 3, "N": "ADA"}]
        assert await repeated(desk, select + "{ L: u.Len, N: u.Name }") == [{"L": 3, "N": "ADA"}]
        (result,) = await repeated(desk, select + "{ U: u, L: u.Len, N: u.Name, K: Object.keys(u) }")
        assert result["U"].pop("@metadata")["@id"] == "a"
        assert result == {"U": {"Name": "ada", "C": 250}, "L": 3, "N": "ADA", "K": ["Name", "C", "@metadata"]}
        changing = "declare function f(u) { u.Len += 1; u.Name = u.Name; return u } " + select + "f(u)"
        assert await repeated(desk, changing) == [{"Name": "ADA", "C": 250, "Len": 4}]

    desk(body)


def test_fields_of_several_loaded_documents_are_one_list(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("u", "U", G=list("abcdez"))
        for id, tags in {"a": ["x", "y"], "b": [], "c": None, "d": [["z"]]}.items():
            await desk.put(id, "G", Tags=tags)
        await desk.put("e", "G")
        found = await desk.results("from U as u load u.G as g[] select g.Tags, g.None")
        assert found == [{"Tags": ["x", "y", None, ["z"]], "None": []}]
        assert list((await desk.ask("from U select G include 'id()'"))["Includes"]) == ["u"]

    desk(body)


def test_several_entries_of_a_document(desk: Run) -> None:
    """`limit 0` counts entries, `debug=entries` shows each, and intersect() gives documents."""

    async def body(desk: Desk) -> None:
        await desk.put("a", "U", Name="ada", L=[{"Q": 1}, {"Q": 2}])
        await desk.define("F", "from u in docs.U from l in u.L select new { l.Q }")
        assert await repeated(desk, "from index F") == ["a"]
        assert await repeated(desk, "from index F where intersect(Q = 1, Q = 2) select Name") == [{"Name": "ada"}]
        totals = {"limit 0": 2, "where Q > 0 limit 0, 0": 2, "where intersect(Q = 1, Q = 2) limit 0": 1, "": 1}
        for rest, total in totals.items():
            assert (await desk.ask(f"from index F {rest}"))["TotalResults"] == total, rest
        assert [each["Q"] for each in await desk.results("from index F", flags="debug=entries")] == [1, 2]

    desk(body)


def test_facets_have_one_name_each_and_ranges_one_spelling(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await with_stored_fields(desk)
        ranges = ["C BETWEEN 200 AND 400", "C<=200", "C>1.50 && C<3", "C < '2021-01-01T00:00:00.0000000'"]
        await desk.put("f", "Setups", RangeFacets=[{"Ranges": ranges}])
        (facet,) = await repeated(desk, "from index S select facet(id('f'))")
        assert [each["Range"] for each in facet["Values"]] == [
            "C between 200 and 400", "C <= 200", "C > 1.50 and C < 3", "C < 2021-01-01T00:00:00.0000000",
        ]  # fmt: skip
        for facets in ("facet(C), facet(C < 5)", "facet(C) as a, facet(Name) as a"):
            assert "Duplicate alias" in await refusal(desk, f"from index S select {facets}")
        assert "filter" in await refusal(desk, "from index S filter C > 1 select facet(C)")
        many = ", ".join(f"facet(C) as f{number}" for number in range(200))
        assert len(await desk.results(f"from index S select {many}")) == 200

    desk(body)

"""Queries whose results depend on an order, on long strings, on an unusual reduce, or on indexing errors."""

import pytest

from tests.sharding.databases import Pair, Refused

OF_ONE_RUN = ("DurationInMs", "IndexTimestamp", "LastQueryTime", "ResultEtag")


@pytest.fixture(scope="module")
def pair(cluster):
    """Each test has a collection of its own."""
    with cluster.database() as plain, cluster.database(3) as sharded:
        yield Pair(plain, sharded)


def same_query(pair, text, **parameters):
    body = {"Query": text, "QueryParameters": parameters, "WaitForNonStaleResults": True}
    return pair.same("POST", "/queries", body, OF_ONE_RUN)


def define(pair, name, map, reduce=None):
    for database in pair:
        database.ask("PUT", "/admin/indexes", {"Indexes": [{"Name": name, "Maps": [map], "Reduce": reduce}]})


def errors_of(database, name):
    (index,) = database.ask("GET", "/indexes/errors", name=name)["Results"]
    return [(error["Action"], error["Error"]) for error in index["Errors"]]


def test_a_patch_runs_in_the_order_of_its_query(pair):
    count = 100
    pair.store({f"tickets/{number}": {"Rank": number * 7 % count} for number in range(count)}, "Tickets")
    pair.store({"total": {"Value": 0}}, "Totals")
    script = "var total = load('total'); this.Serial = total.Value++; put('total', total)"
    query = {"Query": f"from Tickets order by Rank as long update {{ {script} }}", "WaitForNonStaleResults": True}
    for database in pair:
        assert database.finish(database.ask("PATCH", "/queries", {"Query": query}))["Total"] == count
    tickets = same_query(pair, "from Tickets order by Rank as long")["Results"]
    assert [ticket["Serial"] for ticket in tickets] == list(range(count))


def test_long_strings_that_begin_alike_are_different_terms(pair):
    texts = ["x" * 600 + "a", "x" * 600 + "b", "X" * 600 + "B", "x" * 512, "x" * 511 + "é", "x" * 511 + "ü", "y", None]
    notes = {
        f"notes/{number}": {
            "Text": texts[number % 8],
            "Two": [texts[number % 8], texts[number % 3]],
            "Inner": ["a", texts[number % 2], "z"],
            "Size": number,
        }
        for number in range(45)
    }
    pair.store(notes, "Notes")
    define(pair, "Notes", "from n in docs.Notes select new { n.Text, n.Two, n.Inner, n.Size }")
    for field in ("Text", "Two"):
        for options in ({}, {"TermSortMode": "CountDesc", "Start": 1, "PageSize": 4}, {"TermSortMode": "ValueDesc"}):
            same_query(pair, f"from index Notes select facet({field}, $options)", options=options)
            text = f"from index Notes where Size > 2 select facet({field}, sum(Size), $options)"
            same_query(pair, text, options=options)
        for page in ({}, {"pageSize": 3}, {"fromValue": "x" * 512}):
            assert pair.same("GET", "/indexes/terms", None, OF_ONE_RUN, name="Notes", field=field, **page)["Terms"]

    def sums(field):
        (facet,) = pair.plain.query(f"from index Notes select facet({field}, sum(Size))")["Results"]
        return sorted(value["Sum"] for value in facet["Values"] if value["Range"].startswith("x"))

    by_text = [sum(range(first, 45, 8)) for first in range(6)]
    assert sums("Text") == sorted([by_text[0], by_text[1] + by_text[2], *by_text[3:]])
    assert sums("Inner") == [sum(range(1, 45, 2)), sum(range(0, 45, 2))]
    with pytest.raises(Refused, match="the same first 512 bytes"):
        pair.sharded.query("from index Notes select facet(Inner)")
    with pytest.raises(Refused, match="the same first 512 bytes"):
        pair.sharded.ask("GET", "/indexes/terms", name="Notes", field="Inner")


def test_a_reduce_that_cannot_take_its_own_results_is_right_for_small_groups(pair):
    def vote(number):
        # Within a shard, all values of one group are the same.
        shard = pair.sharded.shard_of(f"votes/{number}")
        return {"Kind": min(number % 7, 2), "Value": 10 * shard if number % 7 > 1 else number, "User": f"u{number % 5}"}

    pair.store({f"votes/{number}": vote(number) for number in range(42)}, "Votes")
    scripts = [
        "g.values.length",
        "g.values.reduce((sum, x) => sum + x.Value, 0) / g.values.length",
        "new Set(g.values.map(x => x.User)).size",
    ]
    for number, script in enumerate(scripts):
        reduce = f"groupBy(x => x.Kind).aggregate(g => ({{ Kind: g.key, Value: {script} }}))"
        define(pair, f"Votes{number}", "map('Votes', v => ({ Kind: v.Kind, Value: v.Value, User: v.User }))", reduce)
    for number, value in enumerate(["g.Sum(x => 1)", "g.Sum(x => x.Value) / g.Count()"], len(scripts)):
        reduce = f"from r in results group r by r.Kind into g select new {{ Kind = g.Key, Value = {value} }}"
        define(pair, f"Votes{number}", "from v in docs.Votes select new { v.Kind, v.Value }", reduce)
    for number in range(5):
        assert len(same_query(pair, f"from index Votes{number} order by Kind")["Results"]) == 3
    assert same_query(pair, "from index Votes0 where Kind = 2")["Results"][0]["Value"] == 30


def test_a_reduce_by_a_computed_key_does_not_compute_it_twice(pair):
    pair.store({f"sizes/{number}": {"Size": number} for number in range(40)}, "Sizes")
    keys = [("r.Size / 10", "g.Key"), ("new { Tens = r.Size / 10 }", "g.Key.Tens")]
    for number, (key, field) in enumerate(keys):
        fields = f"Size = {field}, Count = g.Sum(x => x.Count)"
        reduce = f"from r in results group r by {key} into g select new {{ {fields} }}"
        define(pair, f"Tens{number}", "from s in docs.Sizes select new { s.Size, Count = 1 }", reduce)
        groups = same_query(pair, f"from index Tens{number} order by Size as long")["Results"]
        assert [(group["Size"], group["Count"]) for group in groups] == [(tens, 10) for tens in range(4)]
        assert len(same_query(pair, f"from index Tens{number} where Size = 2")["Results"]) == 1


def test_a_reduce_that_fails_only_for_the_whole_group_is_an_error_of_the_index(cluster, pair):
    loads = {pair.sharded.id_in(shard, "loads/"): {"Kind": 0, "Weight": 4} for shard in range(3)}
    pair.store(loads | {f"loads/light{kind}": {"Kind": kind, "Weight": 1} for kind in range(1, 9)}, "Loads")
    reduce = """groupBy(x => x.Kind).aggregate(g => {
        const weight = g.values.reduce((sum, x) => sum + x.Weight, 0);
        if (weight > 10) throw new Error('too heavy');
        return { Kind: g.key, Weight: weight }; })"""
    define(pair, "Loads", "map('Loads', l => ({ Kind: l.Kind, Weight: l.Weight }))", reduce)
    define(pair, "Heavy", "map('Loads', l => ({ Kind: 0, Weight: l.Kind ? 0 : l.Weight }))", reduce)
    for node in cluster.nodes:
        through_node = Pair(pair.plain, pair.sharded.through(node))
        assert len(same_query(through_node, "from index Loads order by Kind")["Results"]) == 8
        assert errors_of(through_node.sharded, "Loads") == errors_of(pair.plain, "Loads") != []
    pair.sharded.ask("DELETE", "/indexes/errors", name="Loads")
    assert errors_of(pair.sharded, "Loads") == []
    for database in pair:
        with pytest.raises(Refused, match=r"Index 'Heavy' is in error state.* 1 of 1 groups"):
            database.query("from index Heavy")


@pytest.mark.parametrize(
    ("name", "ending"), [("Plain", "order by Share"), ("Facets", "select facet(Share)"), ("Groups", "")]
)
def test_a_waiting_query_fails_when_too_many_documents_have(pair, name, ending):
    ids = [pair.sharded.id_in(shard, f"{name}{number}/") for shard in range(3) for number in range(3)]
    reduce = "from r in results group r by r.Share into g select new { Share = g.Key }" if name == "Groups" else None
    define(pair, name, f"from p in docs.{name} select new {{ Share = 100 / (int)p.Count }}", reduce)
    pair.store({id: {"Count": 0 if position < 3 else 1} for position, id in enumerate(ids)}, name)
    for database in reversed(pair):
        with pytest.raises(Refused, match=f"Index '{name}' is in error state.* 3 of "):
            database.query(f"from index {name} {ending}")


def test_waiting_facets_of_a_single_shard_fail_when_too_many_documents_have(cluster):
    index = {"Name": "Shares", "Maps": ["from t in docs.Things select new { Share = 100 / (int)t.Count }"]}
    with cluster.database(1) as database:
        database.ask("PUT", "/admin/indexes", {"Indexes": [index]})
        database.store({f"things/{number}": {"Count": number % 3} for number in range(9)})
        with pytest.raises(Refused, match="Index 'Shares' is in error state"):
            database.query("from index Shares select facet(Share)")

"""Groups, facets and suggestions of a sharded database are those of an unsharded one."""

import json
import random

import pytest

from pynori.indexes.definition import IndexDefinition
from pynori.queries.plan.key_conditions import key_condition
from pynori.rql.parser import parse
from tests.samples import sampled
from tests.sharding.databases import Pair, Refused, put
from tests.waiting import wait_until

SEED = 20261229
OF_ONE_RUN = ("DurationInMs", "IndexTimestamp", "LastQueryTime", "ResultEtag")
WORDS = ["apple", "apply", "ample", "maple", "appel", "apples", "Applet", "grape", "ape", "lapel"]
BY_COMPANY = "from o in docs.Orders select new { o.Company, Count = 1, o.Total }"
SCRIPT_REDUCE = """groupBy(x => x.Company).aggregate(g => ({
    Company: g.key, Count: g.values.reduce((sum, x) => sum + x.Count, 0),
    Total: g.values.reduce((sum, x) => sum + x.Total, 0) }))"""


def reduce_by_company(select, condition=""):
    return f"from r in results group r by r.Company into g {condition} select new {{ Company = g.Key, {select} }}"


SUMS = "Count = g.Sum(x => x.Count), Total = g.Sum(x => x.Total)"
REDUCES = {
    "Sums": {"Maps": [BY_COMPANY], "Reduce": reduce_by_company(SUMS)},
    "Counted": {"Maps": [BY_COMPANY], "Reduce": reduce_by_company("Count = g.Count(), Total = g.Max(x => x.Total)")},
    "Averages": {
        "Maps": [BY_COMPANY],
        "Reduce": reduce_by_company("Count = g.Count(), Total = g.Average(x => x.Total)"),
    },
    # Most of its groups have no result in any one shard.
    "Large": {"Maps": [BY_COMPANY], "Reduce": reduce_by_company(SUMS, "where g.Sum(x => x.Count) > 18")},
    "Script": {
        "Maps": ["map('Orders', o => ({ Company: o.Company, Count: 1, Total: o.Total }))"],
        "Reduce": SCRIPT_REDUCE,
    },
    "Likes": {
        "Maps": [
            "from c in counters.Orders.Likes select new "
            '{ LoadDocument(c.DocumentId, "Orders").Company, Count = 1, Total = c.Value }'
        ],
        "Reduce": reduce_by_company(SUMS),
    },
    "Prices": {
        "Maps": [
            "from s in timeSeries.Orders.Prices from e in s.Entries "
            "select new { Company = e.Tag, Count = 1, Total = e.Value }"
        ],
        "Reduce": reduce_by_company(SUMS),
    },
}
FIELDS = {
    "Name": "Fields",
    "Maps": ["from o in docs.Orders select new { o.Company, o.Total, o.Word, o.Tags, o.Mixed, o.At, Text = o.Word }"],
    "Fields": {"Word": {"Suggestions": True}, "Text": {"Indexing": "Search"}},
}
SETUP = {
    "Facets": [{"FieldName": "Company", "Aggregations": {"Sum": ["Total"]}}],
    "RangeFacets": [{"Ranges": ["Total < 40", "Total >= 40"]}],
}


def random_order(rand):
    return {
        "Company": f"companies/{int(rand.triangular(0, 14, 3))}",
        "Total": rand.randrange(400) / 4,  # quarters add up without rounding, in any order
        "Word": rand.choice(WORDS[: rand.randint(1, len(WORDS))]),
        "Tags": rand.sample("abcdef", rand.randrange(4)),
        "Mixed": rand.choice([None, True, False, 1, 2, 10, 2.5, "x", "", "Y"]),
        "At": f"2026-01-{rand.randint(1, 9):02}T00:00:00.0000000Z",
    }


def order_commands(rand, id):
    order = random_order(rand)
    likes = {
        "DocumentId": id,
        "Operations": [{"Type": "Increment", "CounterName": "Likes", "Delta": rand.randrange(9)}],
    }
    price = {"Timestamp": order["At"], "Tag": order["Company"], "Values": [order["Total"]]}
    return [
        put(id, order, "Orders"),
        {"Type": "Counters", "Id": id, "Counters": likes},
        {"Type": "TimeSeries", "Id": id, "TimeSeries": {"Name": "Prices", "Appends": [price]}},
    ]


def fill(pair, rand, count):
    commands = [command for number in range(count) for command in order_commands(rand, f"orders/{number}")]
    pair.store({f"companies/{number}": {"Name": f"Company {number}"} for number in range(14)}, "Companies")
    pair.store({f"setups/{number}": SETUP for number in range(6)}, "Setups")
    for database in pair:
        database.save(*commands)
        definitions = [FIELDS, *({"Name": name, **index} for name, index in REDUCES.items())]
        database.ask("PUT", "/admin/indexes", {"Indexes": definitions})


@pytest.fixture(scope="module")
def shop(cluster):
    with cluster.database() as plain, cluster.database(3) as sharded:
        pair = Pair(plain, sharded)
        fill(pair, random.Random(SEED), 240)
        yield pair


def same_query(pair, text, **parameters):
    body = {"Query": text, "QueryParameters": parameters, "WaitForNonStaleResults": True}
    return pair.same("POST", "/queries", body, ignored=OF_ONE_RUN)


def random_group_query(rand):
    is_auto = rand.random() < 0.3
    count, total = ("count()", "sum(Total)") if is_auto else ("Count", "Total")
    company = f"'companies/{rand.randrange(12)}'"
    conditions = [
        f"{count} > {rand.randrange(35)}",
        f"{total} between {rand.randrange(60)} and {rand.randrange(60, 2000)}",
        f"Company = {company}",
        f"Company != {company}",
        f"Company in ({company}, 'COMPANIES/3')",
        "startsWith(Company, 'companies/1')",
        f"(Company = {company} or {count} < 12)",
    ]
    chosen = rand.sample(conditions, rand.randrange(3))
    where = f"where {' and '.join(chosen)}" if chosen else ""
    order = rand.choice(["Company", "Company desc", f"{count} desc, Company", f"{total} as double, Company"])
    page = rand.choice(["", "limit 3", "limit 2, 4", "limit 0"])
    if is_auto:
        select = f"select Company, {count}, {total} as Sum {rand.choice(['', 'include Company'])}"
        return f"from Orders group by Company {where} order by {order} {select} {page}"
    ending = [
        "",
        "select Company, Total",
        "include Company",
        "filter Count > 10",
        "load g.Company as c select c.Name, g.Count",
        "select { Name: load(g.Company).Name, Twice: 2 * g.Total }",
    ]
    return f"from index {rand.choice(list(REDUCES))} as g {where} order by {order} {rand.choice(ending)} {page}"


def random_terms_query(rand):
    source = rand.choice(["index Fields", "index Fields", "Orders"])
    if rand.random() < 0.3:
        options = {
            "Accuracy": rand.choice([0.2, 0.5, 0.7]),
            "PageSize": rand.choice([1, 3, 15]),
            "Distance": rand.choice(["Levenshtein", "JaroWinkler", "NGram"]),
            "SortMode": rand.choice(["Popularity", "None"]),
        }
        words = rand.sample([*WORDS, "aple", "appl", "grap"], rand.randint(1, 2))
        return f"from {source} select suggest(Word, $words, $options)", {"options": options, "words": words}
    options = {
        "TermSortMode": rand.choice(["ValueAsc", "ValueDesc", "CountAsc", "CountDesc"]),
        "Start": rand.randrange(3),
        "PageSize": rand.choice([1, 4, 100]),
        "IncludeRemainingTerms": rand.random() < 0.5,
    }
    sums = rand.choice(["", ", sum(Total), avg(Total)", ", min(Total), max(Mixed)"])
    facets = [
        f"facet({rand.choice(['Company', 'Tags', 'Mixed', 'At', 'Total'])}{sums}, $options) as Terms",
        f"facet(Total < 10, Total between 10 and 60, Total > 500{sums}) as Ranges",
        "facet(avg(Total), max(Total))",
    ]
    where = rand.choice(["", f"where Total > {rand.randrange(105)}", "where Tags = 'a' and Word != 'apple'"])
    return f"from {source} {where} select {', '.join(rand.sample(facets, rand.randint(1, 3)))}", {"options": options}


def compare_random_queries(pair, cluster, rand, count):
    result_count = 0
    for _ in range(count):
        through_a_node = Pair(pair.plain, pair.sharded.through(rand.choice(cluster.nodes)))
        text, parameters = (random_group_query(rand), {}) if rand.random() < 0.6 else random_terms_query(rand)
        print(text, parameters)
        # Which automatic index serves a query depends on when the wider ones catch up.
        body = {"Query": text, "QueryParameters": parameters, "WaitForNonStaleResults": True}
        result_count += len(through_a_node.same("POST", "/queries", body, (*OF_ONE_RUN, "IndexName"))["Results"])
    assert result_count > count


@pytest.mark.parametrize("count", sampled((50, 150), in_suite=1))
def test_random_queries_give_the_unsharded_results(shop, cluster, count):
    print("seed", SEED)
    compare_random_queries(shop, cluster, random.Random(SEED), count)


def test_random_queries_after_changes_and_during_and_after_a_split(pair, cluster):
    rand = random.Random(SEED + 1)
    fill(pair, rand, 200)
    compare_random_queries(pair, cluster, rand, 20)
    commands = [put(f"orders/{number}", random_order(rand), "Orders") for number in range(0, 200, 3)]
    commands += [{"Type": "DELETE", "Id": f"orders/{number}"} for number in range(1, 200, 7)]
    for database in pair:
        database.save(*commands)
    server = pair.sharded.server
    started = server.ask("POST", "/admin/resharding/split", name=pair.sharded.name, shard=1)
    while server.ask("GET", "/operations/state", id=started["OperationId"])["Status"] == "InProgress":
        same_query(pair, "from index Large order by Company include Company")
        same_query(pair, "from index Fields select facet(Company, sum(Total))")
    server.finish(started)
    compare_random_queries(pair, cluster, rand, 60)


def test_a_condition_on_the_count_applies_to_whole_groups(shop):
    found = same_query(shop, "from Orders group by Company where count() > 25 select Company, count()")
    assert found["Results"] and all(group["Count"] > 25 for group in found["Results"])


@pytest.mark.parametrize(
    "text",
    [
        "from Orders group by Mixed, Tags[] select key(), count()",
        "from Orders group by array(Tags) where count() > 3 select key(), count()",
        "from index Sums where Count > 15 select facet(Count), facet(sum(Total))",
        "from index Sums select suggest(Company, 'companies/99')",
        "from index Sums order by Count desc select distinct Count",
        "from index Fields where search(Text, 'app*') select facet(Company) include Company",
        "from index Fields select facet(Unknown)",
        "from index Sums where Unknown = 1",
        "from index Missing",
        "from index Sums as g order by Company select { Likes: counter('orders/' + g.Count, 'Likes') }",
        "from index Fields select facet(id('setups/none'))",
        *(f"from index Fields select facet(id('setups/{number}'))" for number in range(6)),
    ],
)
def test_further_kinds_of_queries(shop, text):
    body = {"Query": text, "WaitForNonStaleResults": True}
    shop.same("POST", "/queries", body, (*OF_ONE_RUN, "IndexName"))


def test_streams_and_queries_in_the_url(shop):
    text = "from index Sums where Count > 10 order by Total, Company"
    same_query(shop, text)
    shop.same("GET", "/queries", ignored=OF_ONE_RUN, query=text, start=1, pageSize=3)
    assert shop.same("POST", "/streams/queries", {"Query": text}, OF_ONE_RUN)["Results"]
    assert shop.same("POST", "/queries/page", {"Query": text})["Results"]
    same_query(shop, "from Orders group by At order by At select count()")
    page = shop.same("POST", "/queries/page", {"Query": "from Orders group by At order by At select count()"})
    assert page["IndexedDocuments"] >= 240
    shop.same("POST", "/queries/values", {"Query": "from index Sums where Count > 30 select Company as Value"})
    tables = [database.send("GET", "/streams/queries", query=text, format="csv").body for database in shop]
    assert tables[0] == tables[1] and tables[0].count(b"\n") > 3


def test_terms_page_through_all_shards(shop):
    for name, field in [
        ("Fields", "Mixed"),
        ("Fields", "Total"),
        ("Fields", "At"),
        ("Fields", "id()"),
        ("Sums", "Count"),
    ]:
        same_query(shop, f"from index {name} select facet(Total)")
        last, size = "", 3 if field in ("Mixed", "At") else 40
        query = {"name": name, "field": field, "pageSize": size}
        while (
            len(page := shop.same("GET", "/indexes/terms", None, OF_ONE_RUN, fromValue=last, **query)["Terms"]) == size
        ):
            last = page[-1]
        assert last or page


def test_the_etag_stays_until_any_shard_changes(db):
    body = {"Query": "from Things group by Kind select Kind, count()", "WaitForNonStaleResults": True}
    db.store({db.id_in(0): {"Kind": "a"}})
    for shard in (1, 2):
        cached = {"If-None-Match": db.send("POST", "/queries", body).headers["ETag"]}
        assert db.send("POST", "/queries", body, cached).status == 304
        db.store({db.id_in(shard): {"Kind": "a"}})
        assert db.send("POST", "/queries", body, cached).json["Results"][0]["Count"] == shard + 1


def test_a_reduce_that_fails_for_one_shard_alone_gives_the_whole_result(pair):
    reduce = (
        "from r in results group r by r.Kind into g let weight = g.Sum(x => (int)x.Weight) "
        "select new { Kind = g.Key, Weight = weight, Share = 100 / weight }"
    )
    index = {"Name": "Shares", "Maps": ["from t in docs.Things select new { t.Kind, t.Weight, Share = 0 }"]}
    pair.store({pair.sharded.id_in(shard): {"Kind": "a", "Weight": 2 * shard} for shard in range(3)})
    for database in pair:
        database.ask("PUT", "/admin/indexes", {"Indexes": [{**index, "Reduce": reduce}]})
    assert same_query(pair, "from index Shares where Kind = 'a'")["Results"][0]["Weight"] == 6


def test_facets_over_best_matches_are_refused(shop):
    with pytest.raises(Refused, match="facets over moreLikeThis"):
        shop.sharded.query("from index Fields where moreLikeThis(id() = 'orders/1') select facet(Company)")


def test_a_query_names_the_shard_that_is_down(own_cluster):
    database = own_cluster.create(3)
    database.store({database.id_in(shard): {"Kind": "a"} for shard in range(3)})
    texts = ["from Things group by Kind select count()", "from Things select facet(Kind)"]
    for text in texts:
        assert '"Count": 3' in json.dumps(database.query(text)["Results"])
    own_cluster.nodes[2].kill()
    for text in texts:
        with pytest.raises(Refused, match="shard_unavailable: shard 2 of"):
            database.query(text)
    with pytest.raises(Refused, match="shard_unavailable: shard 2 of"):
        database.ask("GET", "/indexes/stats")
    assert len(database.ask("GET", "/indexes")["Results"]) == 2
    own_cluster.nodes[2].start()


@pytest.mark.parametrize(
    ("index", "where", "sent"),
    [
        ("Sums", "Company = 'a' and Count > 3", "Company = 'a'"),
        ("Script", "Total < 3 and startsWith(Company, 'a')", "startsWith(Company, 'a')"),
        ("Sums", "Company = 'a' or Count > 3", None),
        ("Sums", "exists('Count')", None),
        ("Sums", "Company = 'a' and search(Total, 'b')", None),
        ("Large", "Company = 'a'", None),
    ],
)
def test_only_conditions_on_the_key_go_to_the_shards(index, where, sent):
    definition = IndexDefinition.from_json({"Name": index, **REDUCES[index]})
    condition = key_condition(parse(f"from index {index} where {where}"), definition)
    assert (condition and condition.operands) == (sent and (parse(f"from index {index} where {sent}").where,))


def test_merged_groups_are_not_reused_after_a_shard_has_crashed(own_cluster):
    """After the crash, the index may give other contents the numbers of the commits that it has lost."""
    db = own_cluster.create(2)
    on_second_node = db.id_in(1)

    def add(names):
        db.store({f"things/{name}${on_second_node}": {"Kind": "thing"} for name in names})

    def group():
        return db.query("from Things group by Kind select Kind, count() as Count")

    add([1])
    before = group()
    own_cluster.nodes[1].kill()
    own_cluster.nodes[1].start()
    wait_until(lambda: db.load(f"things/1${on_second_node}"), ignore=(Refused,))
    after = group()
    assert after["Results"] == before["Results"]
    assert after["ResultEtag"] != before["ResultEtag"]  # it is made of the versions under which groups are kept
    add(range(10, 110))
    assert group()["Results"][0]["Count"] == 101

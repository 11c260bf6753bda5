"""Queries of documents on a sharded database, compared with those on an unsharded one."""

import json
import random

import pytest

from tests.sharding.databases import VOLATILE, Pair, stable

SEED = 20261229
WORDS = ("red", "green", "blue", "lamp", "chair", "table", "soft", "hard", "oak", "steel", "rare", "unique")
MIXED = (None, True, False, 3, -2.5, 10, 2**60, "10", "9", "a\0b", "a", "B", "2020-01-02T03:04:05.0000000Z", "01:00:00")
COUNT = 150
OF_THE_MOMENT = VOLATILE | {"ResultEtag", "DurationInMs", "IndexTimestamp", "LastQueryTime", "IndexName"}
INDEXES = [
    {
        "Name": "Things/Search",
        "Maps": ["map('Things', t => ({Text: t.Text, Count: t.Count, Serial: t.Serial, Twice: 2 * t.Count}))"],
        "Fields": {"Text": {"Indexing": "Search"}, "Twice": {"Storage": "Yes"}},
    },
    {"Name": "Things/ByTag", "Maps": ["map('Things', t => t.Tags.map(tag => ({Tag: tag, Serial: t.Serial})))"]},
    {
        "Name": "All/ByName",
        "Maps": [f"map('{name}', d => ({{Name: d.Name, Serial: d.Serial}}))" for name in ("Things", "Owners")],
    },
]


def random_thing(generator, serial):
    thing = {
        "Serial": serial,
        "Name": generator.choice(("item", "Item", "x")) + generator.choice(("", "0")) + str(generator.randrange(25)),
        "Count": generator.randrange(12),
        "Price": round(generator.uniform(-5, 50), 2),
        "Tags": generator.sample(WORDS[:6], generator.randrange(4)),
        "Text": " ".join(generator.choices(WORDS, range(12, 0, -1), k=generator.randrange(1, 9))),
        "Owner": f"owners/{generator.randrange(12)}",
        "Latitude": generator.uniform(40, 50),
        "Longitude": generator.uniform(0, 10),
        "Vector": [generator.uniform(-1, 1) for _ in range(4)],
    }
    if generator.random() < 0.8:
        thing["Mixed"] = generator.choice(MIXED)
    if serial in (7, 8, 9):  # fields that some shards lack, or have with other kinds of values
        thing["Rare"] = (5, "text", 40)[serial - 7]
    return thing


def fill(pair):
    generator = random.Random(SEED)
    pair.store({f"things/{serial}": random_thing(generator, serial) for serial in range(COUNT)})
    pair.store({f"owners/{n}": {"Name": f"owner{n}", "Serial": 1000 + n} for n in range(10)}, "Owners")
    ids = [f"{name}/{number}" for name in ("things", "owners") for number in range(10)]
    for database in pair:
        database.ask("PUT", "/admin/indexes", {"Indexes": INDEXES})
        for number, id in enumerate(ids):
            entry = {"Timestamp": "2020-01-01T00:00:00.0000000Z", "Values": [number]}
            counters = {"DocumentId": id, "Operations": [{"Type": "Increment", "CounterName": "n", "Delta": number}]}
            database.save(
                {"Type": "Counters", "Id": id, "Counters": counters},
                {"Type": "TimeSeries", "Id": id, "TimeSeries": {"Name": "Heat", "Appends": [entry]}},
            )


@pytest.fixture(scope="module")
def filled(cluster):
    with cluster.database() as plain, cluster.database(3) as sharded:
        fill(pair := Pair(plain, sharded))
        yield pair


def comparable(response):
    """Return a response without what depends on the moment, and with scores that do not depend on rounding."""
    decoded = json.loads(json.dumps(response), parse_float=lambda text: float(f"{float(text):.9g}"))
    return stable(decoded, OF_THE_MOMENT)


def same(pair, text, **fields):
    expected, found = (database.query(text, **fields) for database in pair)
    assert comparable(found) == comparable(expected), text
    return found


def random_query(generator):
    """Return a query whose order has no ties."""
    number, word = generator.randrange(12), generator.choice(WORDS)
    conditions = (
        f"t.Count > {number}",
        f"t.Count in ({number}, 3, 4)",
        f"t.Tags = '{word}'",
        "exists(t.Mixed)",
        f"startsWith(t.Name, 'item{number % 3}')",
        f"search(t.Text, '{word} {generator.choice(WORDS)}')",
        f"search(t.Text, '{word[:2]}*')",
        f"boost(t.Count = {number}, 3)",
    )
    keys = ("t.Name", "t.Count", "t.Price", "t.Mixed", "t.Rare", "t.Tags", "t.Absent")
    kinds = ("", "", " as string", " as long", " as double", " as alphanumeric")
    orders = [
        generator.choice(keys) + generator.choice(kinds) + generator.choice(("", " desc"))
        + generator.choice(("", "", " nulls first", " nulls last"))
        for _ in range(generator.randrange(3))
    ]  # fmt: skip
    if generator.random() < 0.2:
        orders.insert(generator.randrange(len(orders) + 1), generator.choice(("score()", "score() desc")))
    orders.append(generator.choice(("t.Serial", "t.Serial as long desc", "id()", "id() as alphanumeric desc")))
    where = generator.choice((" and ", " or ")).join(generator.sample(conditions, generator.randrange(3)))
    load, select = generator.choice(
        (
            ("", ""),
            ("", ""),
            ("", "select t.Name, t.Count"),
            ("", "select distinct t.Count"),
            ("", "select { Owner: load(t.Owner)?.Name }"),
            ("", "select several(t)"),
            ("", "select distinct several(t)"),
            ("load t.Owner as o", "select o.Name, t.Serial"),
        )
    )
    filter = generator.choice(("", "", "", "filter t.Price > 20", "filter odd(t)"))
    clauses = (
        "declare function odd(t) { return t.Serial % 2 == 1 }" if "odd" in filter else "",
        "declare function several(t) { return t.Count < 3 ? null : t.Tags.map(Tag => ({Tag})) }"
        * ("several" in select),
        "from Things as t",
        f"where {where}" if where else "",
        f"order by {', '.join(orders)}",
        load,
        filter,
        select,
        generator.choice(("", "", "include t.Owner")),
        generator.choice(("", "limit 0", "limit 7", f"limit {number}, 5", "limit 110, 20")),
        generator.choice(("", "filter_limit 30")) if filter else "",
    )
    return " ".join(filter_empty(clauses))


def filter_empty(clauses):
    return [clause for clause in clauses if clause]


def test_random_queries_give_the_results_of_an_unsharded_database(cluster, filled):
    generator = random.Random(SEED)
    for number in range(250):
        same(Pair(filled.plain, filled.sharded.through(cluster.nodes[number % 3])), random_query(generator))


@pytest.mark.parametrize(
    "text",
    [
        "from Things limit 20, 10",
        "from Things filter Count = 3 limit 2, 4",
        "from Nothing",
        "from @all_docs where startsWith(id(), 'owners/') limit 1, 5",
        "from Things where id() in ('things/3', 'THINGS/20', 'owners/1', 'things/999', 'things/100')",
        "from Things where id() = 'things/3' include Owner",
        "from Things where Count > 5 limit 3, 30",
        "from index 'Things/Search' where Count < 4 order by Serial select Twice, Name",
        "from index 'Things/Search' where search(Text, 'oak rare') order by score(), Serial limit 12",
        "from index 'Things/Search' where lucene(Text, 'oak^3 AND (st* OR lamp~)') order by score(), Serial",
        "from index 'Things/Search' where search(Text, 'unique') and Serial < 20 order by Serial",
        "from index 'Things/Search' where search(Text, 'oak') order by Serial limit 9 "
        "include highlight(Text, 20, 1), explanations()",
        "from index 'Things/Search' where moreLikeThis(id() = 'things/4') order by score(), Serial limit 15",
        """from index 'Things/Search' where moreLikeThis('{"Text": "oak rare"}') order by score(), Serial""",
        "from index 'Things/ByTag' where Tag in ('red', 'blue') order by Tag desc, Serial limit 30, 40",
        "from index 'Things/ByTag' order by Tag, Serial select Serial limit 25",
        "from index 'All/ByName' where Name >= 'o' order by Name desc, Serial",
        "from Things where vector.search(Vector, $vector, 0.5, 10)",
        "from Things where Count > 4 and vector.search(Vector, embedding.forDoc('things/5'), 0.1, 8)",
        "from Things where search(Text, 'oak') or vector.search(Vector, $vector, 0.1, 20) order by hybrid(), Serial",
        "from Things order by spatial.distance(spatial.point(Latitude, Longitude), spatial.point(45, 5)) limit 4, 9",
        "from Things where spatial.within(spatial.point(Latitude, Longitude), spatial.circle(99, 45, 5)) order by id()",
        "from Things as t order by Serial limit 2, 12 include counters(t.Owner, 'n'), counters('n')",
        "from Things as t order by Serial limit 12 include timeseries(t.Owner, 'Heat'), timeseries('Heat', last(1))",
        "from Things as t order by Serial load t.Owner as o select counter(o, 'n') as theirs, counter('n') limit 12",
        "from Things as t order by Serial select { Count: counter(t.Owner, 'n') } limit 12",
        "from Things order by Serial select timeseries(from Heat) limit 12",
        "from Things as t order by Serial load t.Owner as o select o limit 40",
        "from Things order by Serial limit 3 include cmpxchg(Owner)",
        "declare function f(t) { include(t.Owner); return {} } from Things as t order by Serial select f(t) limit 3, 4",
    ],
)
def test_a_query_gives_the_result_of_an_unsharded_database(filled, text):
    same(filled, text, QueryParameters={"vector": [1, 0.5, 0, -1]})

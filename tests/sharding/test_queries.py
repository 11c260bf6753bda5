"""Queries of documents on a sharded database, compared with those on an unsharded one."""

import itertools
import json
import random
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from http.client import IncompleteRead
from urllib.parse import quote
from urllib.request import urlopen

import pytest

from tests.sharding.databases import VOLATILE, Db, Pair, Refused, stable
from tests.waiting import wait_until

SEED = 20261229
WORDS = ("red", "green", "blue", "lamp", "chair", "table", "soft", "hard", "oak", "steel", "rare", "unique")
MIXED = (None, True, False, 3, -2.5, 10, 2**60, "10", "9", "a\0b", "a", "B", "2020-01-02T03:04:05.0000000Z", "01:00:00")
COUNT = 150
OF_THE_MOMENT = VOLATILE | {"ResultEtag", "DurationInMs", "IndexTimestamp", "LastQueryTime", "IndexName"}
PARAMETERS = {"vector": [1, 0.5, 0, -1]}
REVERSED = "(a, b) => { const [x, y] = [a, b].map(text => [...text].reverse().join('')); return (x > y) - (x < y) }"
# Creates one automatic index for all tests, which saves building one for each.
WITH_ALL_FIELDS = """
    from Things where search(Text, 'a')
    or spatial.within(spatial.point(Latitude, Longitude), spatial.circle(1, 45, 5))
    order by Serial, Name, Count, Price, Mixed, Rare, Tags, Absent
"""
INDEXES = [
    {
        "Name": "Things/Search",
        "Maps": ["map('Things', t => ({Text: t.Text, Count: t.Count, Serial: t.Serial, Twice: 2 * t.Count}))"],
        "Fields": {"Text": {"Indexing": "Search"}, "Twice": {"Storage": "Yes"}},
    },
    {
        "Name": "Things/Boosted",
        "Maps": ["map('Things', t => ({Count: t.Serial == 7 ? boost(3, 2) : t.Count, Serial: t.Serial}))"],
    },
    {
        "Name": "Owners",
        "Maps": ["from t in docs.Things select new { t.Owner, Count = 1 }"],
        "Reduce": "from r in results group r by r.Owner into g "
        "select new { Owner = g.Key, Count = g.Sum(r => r.Count) }",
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


def fill(databases):
    generator = random.Random(SEED)
    things = {f"things/{serial}": random_thing(generator, serial) for serial in range(COUNT)}
    owners = {f"owners/{serial}": {"Name": f"owner{serial}", "Serial": 1000 + serial} for serial in range(10)}
    commands = []
    for number, id in enumerate(f"{name}/{serial}" for name in ("things", "owners") for serial in range(10)):
        entry = {"Timestamp": "2020-01-01T00:00:00.0000000Z", "Values": [number]}
        counters = {"DocumentId": id, "Operations": [{"Type": "Increment", "CounterName": "n", "Delta": number}]}
        commands.append({"Type": "Counters", "Id": id, "Counters": counters})
        commands.append({"Type": "TimeSeries", "Id": id, "TimeSeries": {"Name": "Heat", "Appends": [entry]}})
    for database in databases:
        database.store(things)
        database.store(owners, "Owners")
        database.save(*commands)
        database.ask("PUT", "/admin/indexes", {"Indexes": INDEXES})
        database.ask("PUT", "/admin/sorters", {"Sorters": [{"Name": "Reversed", "Code": REVERSED}]})
        database.query(WITH_ALL_FIELDS)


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
    return " ".join(clause for clause in clauses if clause)


def test_random_queries_give_the_results_of_an_unsharded_database(cluster, filled):
    generator = random.Random(SEED)
    for number in range(200):
        same(Pair(filled.plain, filled.sharded.through(cluster.nodes[number % 3])), random_query(generator))


@pytest.mark.parametrize(
    "text",
    [
        "from Things limit 20, 10",
        "from Things filter Count = 3 limit 2, 4",
        "from Nothing",
        "from Things order by custom(Name, 'Reversed') desc, Serial limit 5, 60",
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
        "from Things as t order by Serial load t.Owner as o select timeseries(from o.Heat) limit 12",
        "declare timeseries heat(d) { from d.Heat } from Things as t order by Serial "
        "select { Heat: heat(load(t.Owner) || t) } limit 12",
        "from Things as t order by Serial load t.Owner as o select o limit 40",
        "from Things group by Owner order by Owner select Owner, count() include counters(Owner, 'n')",
        "from Things group by Owner order by Owner select Owner, count() include timeseries(Owner, 'Heat')",
        "from index Owners as g order by Owner load g.Owner as o select timeseries(from o.Heat)",
        "from Things order by Serial limit 3 include cmpxchg(Owner)",
        "from Things as t order by Serial load t.Owner as o filter o.Serial > 1004 or id(o) = 'owners/1' limit 20",
        "from Things as t order by Serial load t.Owner as o filter o.Name = null select t.Owner",
        "from index 'Things/Boosted' where Count in (3, 4) order by score(), Serial",
        "declare function f(t) { include(t.Owner); return {} } from Things as t order by Serial select f(t) limit 3, 4",
    ],
)
def test_a_query_gives_the_result_of_an_unsharded_database(filled, text):
    same(filled, text, QueryParameters=PARAMETERS)
    for _ in range(2):  # the second count finds its pipeline in the cache
        same(filled, re.sub(r" limit \d+(, \d+)?|$", " limit 0", text, count=1), QueryParameters=PARAMETERS)


def ids_of(response):
    return [result["@metadata"]["@id"] for result in response["Results"]]


@pytest.mark.parametrize(
    "text",
    [
        "from Things where Count > 3 order by Price desc, Serial limit 3, 10",
        "from Things order by Rare as long desc, Serial limit 5",
        "from Things where Serial > 900 order by Name",
        "from Things order by Mixed, Name as alphanumeric, id() select Name, Mixed",
        "from index 'Things/Search' where Count < 4 order by Serial select Twice, Name",
        "from index 'Things/Search' where Text = 'unique' order by Serial",
    ],
)
def test_a_repeated_query_keeps_its_result_and_its_etag(filled, text):
    assert len({same(filled, text)["ResultEtag"] for _ in range(4)}) == 1


@pytest.mark.parametrize(
    "source",
    [
        "Things",
        "@all_docs",
        "Things where Count > 2",
        "Things order by Count",
        "Things order by random('seed')",
        "Things where search(Text, 'red')",
    ],
)
def test_pages_with_ties_neither_overlap_nor_skip(cluster, filled, source):
    whole = ids_of(filled.sharded.query(f"from {source}"))
    pages = [
        ids_of(filled.sharded.through(cluster.nodes[start % 3]).query(f"from {source}", Start=start, PageSize=23))
        for start in range(0, 170, 23)
    ]
    assert [id for page in pages for id in page] == whole
    assert sorted(whole) == sorted(ids_of(filled.plain.query(f"from {source}")))


def test_options_of_the_url_and_lazy_queries(filled):
    text = "from Things where Count = 3 order by Serial"
    filled.same("GET", "/queries", ignored=OF_THE_MOMENT, query=text, start=2, pageSize=5, metadataOnly="true")
    filled.same(
        "GET",
        "/queries",
        ignored=OF_THE_MOMENT,
        query="from index 'Things/ByTag' order by Serial, Tag",
        debug="entries",
    )
    filled.same("GET", "/queries", query=text, debug="explain")
    assert filled.sharded.query(f"{text} include timings()")["Timings"]["Timings"]["Match"]
    inner = {"Url": f"/databases/{filled.sharded.name}/queries", "Method": "POST", "Content": {"Query": text}}
    (lazy,) = filled.sharded.ask("POST", "/multi_get", {"Requests": [inner]})["Results"]
    assert ids_of(lazy["Result"]) == ids_of(filled.plain.query(text))


@pytest.mark.parametrize(
    "text",
    [
        "from index 'Missing'",
        "from Things where Count = $missing",
        "from Things as t select { Name: missing(t) }",
        "from Things order by custom(Name, 'Missing')",
        "from index 'Things/Search' where moreLikeThis(id() = 'things/999')",
        "from Things where",
    ],
)
def test_a_wrong_query_has_the_error_of_an_unsharded_database(filled, text):
    assert filled.same("POST", "/queries", {"Query": text})["Message"]


def test_a_script_does_not_fail_for_a_match_after_the_page(filled):
    function = "declare function f(t) { if (t.Serial > 4) throw new Error('late'); return true }"
    assert len(same(filled, f"{function} from Things as t order by Serial filter f(t) limit 5")["Results"]) == 5


def test_a_single_shard_refuses_to_load_null_for_a_foreign_document(filled):
    shard = Db(filled.sharded.url, f"{filled.sharded.name}$0")
    for clauses in ("load t.Owner as o select o.Name", "select { Name: load(t.Owner)?.Name }", "include t.Owner"):
        for _ in range(3):  # also with a cached pipeline
            with pytest.raises(Refused):
                shard.query(f"from Things as t {clauses}")


@pytest.mark.parametrize("path", ["/streams/queries", "/collections/export"])
def test_a_table_has_every_value_of_its_rows_during_writes(db, path):
    states = itertools.cycle([{"due": 5}, {"paid": 5}])
    db.store({"things/1": next(states)})
    has_ended = threading.Event()

    def write():
        while not has_ended.is_set():
            db.store({"things/1": next(states)})

    with ThreadPoolExecutor(1) as pool:
        writing = pool.submit(write)
        try:
            tables = [db.send("GET", path, query="from Things", name="Things", format="csv").body for _ in range(40)]
        finally:
            has_ended.set()
        writing.result()
    assert all(b'"things/1",5,' in table for table in tables)


@pytest.mark.parametrize("format", ["json", "jsonl", "csv"])
@pytest.mark.parametrize(
    "text",
    [
        "from Things where Count > 2 order by Price, Serial",
        "from Things as t order by Serial load t.Owner as o filter t.Count > 3 select o.Name, t.Mixed",
        "from Things where Serial < 5 order by Serial select timeseries(from Heat)",
        "from Things as t order by Serial select { Name: t.Serial < 9 ? t.Name : missing(t) }",
    ],
)
def test_a_stream_has_the_results_of_an_unsharded_database(filled, format, text):
    expected, found = (database.send("POST", "/streams/queries", {"Query": text}, format=format) for database in filled)
    assert found.status == expected.status
    if format == "csv":
        assert found.status >= 400 or found.body == expected.body
    else:
        lines = [[comparable(json.loads(line)) for line in reply.body.splitlines()] for reply in (expected, found)]
        assert lines[1] == lines[0]


def test_the_routes_of_the_explorer(filled):
    text = "from Things where Count > 2 order by Serial"
    filled.same("POST", "/queries/page", {"Query": text}, ignored=("IndexName", "IndexedDocuments"))
    assert filled.same("POST", "/queries/page", {"Query": "from Things where New = 1"}) == {"NeedsIndex": True}
    filled.same("POST", "/queries/values", {"Query": f"{text} select Count as Value"})
    filled.same("POST", "/queries/preview", {"Query": f"{text} filter Price > 9 limit 3, 50"})
    filled.same("POST", "/queries/page", {"Query": "from Owners group by Name"})
    filled.same("POST", "/queries/check", {"Query": text})
    patch = "from Things update { this.Name = load('owners/1').Name + load('owners/2').Name; del('owners/3') }"
    filled.same("POST", "/queries/try", {"Query": patch}, id="things/20")
    exports = [database.ask("GET", "/collections/export", name="Things") for database in filled]
    assert sorted(ids_of(exports[1])) == sorted(ids_of(exports[0]))
    tables = [database.send("GET", "/collections/export", name="Owners", format="csv").body for database in filled]
    assert sorted(tables[1].splitlines()) == sorted(tables[0].splitlines())


# ---------------------------------------------------------------- with databases of their own


def test_a_write_to_any_shard_ends_the_caching_of_a_query(db):
    ids = [db.id_in(shard) for shard in range(3)]
    db.ask("POST", "/admin/revisions/config", {"Default": {"Disabled": False}})
    vectors = [result["@change-vector"] for result in db.store({id: {"Count": 0} for id in ids})]
    body = {"Query": "from Things where Count > 0 include revisions(Earlier)", "WaitForNonStaleResults": True}
    for count, id in enumerate(ids, 1):
        cached = {"If-None-Match": db.send("POST", "/queries", body).headers["ETag"]}
        assert db.send("POST", "/queries", body, cached).status == 304
        db.store({id: {"Count": 1, "Earlier": vectors[count % 3]}})
        response = db.send("POST", "/queries", body, cached).json
        assert response["TotalResults"] == len(response["RevisionIncludes"]) == count
    assert len(db.ask("GET", "/indexes")["Results"]) == 1


def test_random_queries_are_right_during_and_after_a_split(filled, db):
    fill((db,))
    pair = Pair(filled.plain, db)
    generator = random.Random(SEED + 1)
    with ThreadPoolExecutor(1) as threads:
        split = threads.submit(db.reshard, "split", shard=1)
        while not split.done():
            same(pair, random_query(generator))
        split.result()
    for _ in range(20):
        same(pair, random_query(generator))


def test_a_long_stream_keeps_its_snapshots_and_can_be_cancelled(db):
    count = 4_000
    db.store({f"things/{number}": {"Serial": number, "Text": "x" * 4_000} for number in range(count)})
    assert ids_of(db.query("from Things order by Serial limit 3500, 2")) == ["things/3500", "things/3501"]
    url = f"{db.url}/databases/{db.name}/streams/queries?format=jsonl&query=from%20Things%20order%20by%20Serial"

    def running():
        return [part for parts in db.ask("GET", "/debug/queries/running").values() for part in parts]

    with urlopen(url) as cancelled:
        part = running()[-1]
        assert db.send("POST", "/debug/queries/kill", indexName=part["IndexName"], id=part["QueryId"]).status == 204
        with pytest.raises((IncompleteRead, ConnectionError)):
            cancelled.read()
    wait_until(lambda: not running())
    with urlopen(url) as stream:
        db.ask("DELETE", "/docs", id=f"things/{count - 1}")
        db.reshard("split", shard=2)
        assert [json.loads(line)["Item"]["Serial"] for line in stream.readlines()[1:]] == list(range(count))


def test_a_stream_that_has_begun_loads_from_its_snapshots_after_a_split(db):
    count = 3_000
    owners = [db.id_in(shard, "owners/") for shard in range(3)]
    db.store({id: {"Text": "x" * 8_000} for id in owners}, "Owners")  # The stream exceeds the buffers of its sockets.
    db.store({f"things/{number}": {"Owner": owners[number % 3]} for number in range(count)})
    query = "from Things as t select { Text: load(t.Owner).Text, Likes: counter(t.Owner, 'Likes') }"
    with urlopen(f"{db.url}/databases/{db.name}/streams/queries?format=jsonl&query={quote(query)}") as stream:
        db.store({id: {"Text": "later"} for id in owners}, "Owners")
        db.reshard("split", shard=1)
        assert [len(json.loads(line)["Item"]["Text"]) for line in stream.readlines()[1:]] == [8_000] * count


def test_a_query_names_the_shard_that_is_down(own_cluster):
    db = own_cluster.create(3)
    ids = [db.id_in(shard) for shard in range(3)]
    db.store({id: {"Other": ids[2]} for id in ids})
    own_cluster.nodes[2].kill()
    by_id = f"from Things as t where id() = '{ids[1]}'"
    assert ids_of(db.query(by_id)) == [ids[1]]
    for text in ("from Things", "from Things order by Other", f"{by_id} select {{ Other: load(t.Other) }}"):
        with pytest.raises(Refused, match=f"shard 2 of database '{db.name}' is unavailable"):
            db.query(text)
    own_cluster.nodes[2].start()
    wait_until(lambda: len(db.query("from Things")["Results"]) == 3, ignore=(Refused,))

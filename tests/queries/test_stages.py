"""Native stages give the same response as Python stages, wherever they run: on the event loop, or in a worker.

All queries of one shape, that is, with the same text apart from its values, share a pipeline. The fixture `desk` runs a
test against an in-process server, and `flags=IN_PYTHON` makes a request run every stage in its Python form.
"""

from __future__ import annotations

import asyncio
import gzip
import json
import random
import time

import pytest
from pynori_core.plans import CacheEntry, Call, NotNative

from pynori.documents.time_rules import ARCHIVAL, Sweeper
from pynori.limits import QUERY_NATIVE_SIZE_BYTES_MAX, QUERY_SHORT_TEXT_SIZE_MAX
from pynori.queries.match.matcher import Matcher
from pynori.queries.pipeline.cache import NO_FLAGS
from pynori.queries.results.projection import MetadataOnly
from pynori.queries.threads import QueryThreads
from tests.http.test_time_rules import NOON
from tests.queries.conftest import IN_PYTHON, TIMES
from tests.queries.stages import (
    AMPLE_MS,
    body_of,
    busy_loop,
    in_a_worker,
    make_slow,
    pipelines_of,
    run_counted,
    run_in_both_forms,
    run_natively,
    settled,
)
from tests.queries.stages import ample_time as ample_time

VALUES = [None, True, False, 0, 7, 7.5, -3, 2**70, "7", "true", "ada", "Ada", "É", 'a"},', "", "2024-05-01", "00:00:07"]
ODD = ["*", "NULL", [7], [1, 2], {"a": 1}, "users/3", "USERS/4", "orders/1", "red", "red blue", "gr*", '"red blue"']
ODD += [[], ["7", None, "ADA"], [[7]], "a", "2024", "-", "7.5"]
TEXTS = [
    "from Users limit $skip, $take",
    "from Nobody",
    "from users where id() = $a",
    "from Users where id() = 'USERS/3' select id(), A",
    "from Users where A = $a",
    "from Users where A = 7 and B = null limit 0",
    "from Users where A > $a and B <= $b order by B desc, A limit $skip, $take",
    "from Users where A between $a and $b order by A as string limit 5",
    "from Users order by B as alphaNumeric, id() limit $take",
    "from Users u where u.A = $a select u.B as Other, u.Home.Town, u.Home, u.Lacking, id(u)",
    "from Users where A in ($a, 'ada') limit $skip, $take",
    "from Users where A in ($a) and (B = $b or Age > 6 or B < $b) order by Age desc, B",
    "from Users where startsWith(A, $a) or B = $a",
    "from Users where startsWith(Friend, 'user') and A = $a include Friend, Home.Town limit $take",
    "from Users u include u.Friend, u.Home.Zip[].Town, A limit $skip, $take",
    "from Users where search(Words, $a) limit $take",
    "from Users where search(Words, $a, and) order by score() select Words",
    "from Users group by A where A = $a select key() as Key, count()",
    "from Users group by A, B order by count() desc select A, B, sum(Age) limit $take",
    "from index 'Stored' where A = $a select A, B, Home.Town",
    "from index 'Counted' where Count >= $take",
    "from index 'Counted' order by Age select Count, Lacking",
    "from Users where A != $a and (Age < 3 or exists(B)) and not startsWith(B, 'a') limit $skip, $take",
    "from Users where exact(A = $a) or Age all in ($b) order by B, Age as long desc limit 7",
    "from Users where Age = 2 and search(Words, $a) include Friend",
    "from Users where search(Words, $a) or Age > 7 order by Age select Words",
    "from Users where spatial.within(spatial.point(Age, Age), spatial.circle(500, 2, 2.5)) and A != $a "
    "order by spatial.distance(spatial.point(Age, Age), spatial.point(1, 0)) limit $take",
    "from Users as u where u.A != $a select { Label: u.Words + '!', Old: u.Age > $b, Id: id(u) } limit $skip, $take",
    "from Users as u where search(u.Words, $a) select { Town: u.Home }",
    "from Users as u where id() = $a select { Age: u.Age * 2 }",
    "from index 'Stored' where A != $a select facet(A), facet(Home_Town < $b, Home_Town >= 2.50, sum(Home_Town))",
    "from Users where Age != $a select facet(Age) as Ages, facet(Kind)",
    "from Users select facet(Kind), facet(Age) limit $take",
    "from Users where B = $a or search(Words, 'gr*') select facet(A)",
    "from Users where search(Words, $a) and not search(Words, 'blue') include highlight(Words, 18, 2) limit 5",
    "from Users u where boost(search(u.Words, 'GR*'), 2) or search(u.Words, $a, and) or u.A = $a select u.Age "
    "include highlight(u.Words, 30, 1), highlight(u.A, 18, 1) limit $skip, $take",
    "from Users where id() in ($a, 'users/7', 'ORDERS/1', 'users/30', $b) limit $skip, $take",
    "from @all_docs where id() in ($a, 'users/7', 'ORDERS/1') select id() include Friend",
    "from Users where startsWith(id(), $a) limit $skip, $take",
    "from @all_docs where startsWith(id(), 'USERS/1') select distinct Age limit $skip, $take",
    "from Users where id() != $a and endsWith(A, 'A') or boost(search(Words, $a), 3) order by score(), Age",
    "from Users where regex(A, $a) or regex(B, '^[0-9t].*[^5]$')",
    "from Users select distinct A limit $skip, $take",
    "from Users where Age > 2 order by Age desc select distinct Age, B limit $skip, $take",
    "from index 'Counted' select distinct Count limit $skip, $take",
    "from index 'Fanned' where Word != $a order by Word limit $skip, $take",
    "from index 'Fanned' where search(Text, $a) include counters() limit $skip, $take",
    "from Users where A = $a select Friend, Age include Friend",
    "from Users where A != $a select Words as Friend, A as Other include Friend, Other limit $take",
    "from Users as u where u.A = $a load u.Friend as f select u.Age, f.Words as Other, $b as Given, counter(u, 'c')",
    "from Users as u where u.A = $a load u.Friend as f select f",
    "from Users as u where u.A = $a load u.Friend as f select { Age: u.Age, Other: f && f.Words, B: $b } limit 3",
    "declare function f(u) { include(u.Friend); return { Words: u.Words.split(' ') }; } "
    "from Users as u where id() = $a select f(u)",
    "declare function output(u, f) {\n\tvar b = u.B;\n\tvar both = [b, f && f.B];\n\treturn { B: both, Id: id(u) };\n} "
    "from Users as u where u.A != $a load u.Friend as f select output(u, f) limit 4",
    "from Users as u where u.A = $a load u.Friend as f, u.Friend as all[] "
    "select { Town: f.Home.Town, Is: f === null, Count: all.length, First: all[0].Age, Whole: f }",
    "from Users as u where u.A = $a load u.Friend as f, u.Friend as all[] "
    "select { Town: f.Home.Town, Is: f === null, Count: all.length, First: all[0].Age }",
    "from Users as u where id() = $a load u.Friend as f select { Whole: u, Other: f.Age, Inner: u['@beside:f'] }",
    "from Users as u where id() = $a load u.Friend as f select { Whole: u, Other: f.Age }",
    "from Users as u where id() in ($a, 'users/30') load u.Friend as f select { Other: f.Age }",
    "declare function output(u) { const old = u.Age > 4; return { Old: old ? u.Home : u.A, Whole: u.Age > 7 && u } } "
    "from Users as u where id() = $a select output(u)",
    "from Users where A = $a include counters('c'), Friend",
    "from Users where Age = 1 and A != $a select Home.Zip[].Town, Words.Length",
    "from index 'Stored' as u where u.A = $a select { Town: u.Home_Town } limit 3",
    "from index 'Counted' as c where c.Age != $a select { Twice: c.Count * 2 } limit 3",
    "from Users filter A = $a or B in ($b, 7) limit $skip, $take",
    "from Users where search(Words, 'gr* red') filter A >= $a and Home.Town != $b select A limit 4 filter_limit $take",
    "from Users where startsWith(id(), 'users/1') filter startsWith(A, $a) or Age between 2 and $b include Friend",
    "from Users as u where u.Age > 2 load u.Friend as f filter u.A != $a select { Age: u.Age } limit $skip, $take",
    "from index 'Counted' filter Count > $b or Age = $a limit $skip, $take",
    "from index 'Fanned' where Word != 'red' order by Word filter A != $a limit $skip, $take",
    "from Users where fuzzy(A = $a, 0.5) or lucene(Words, 'gren~ -blue') limit $skip, $take",
    "from Users where search(Words, '*ed') and A != $a order by score(), Age, B select Words include Friend",
    "from Users where proximity(search(Words, 'red blue'), 1) filter A != $a limit $skip, $take filter_limit 20",
    "from Users where search(Words, 'r?d') or A = $a select distinct Age limit $skip, $take",
    "from Users as u where search(u.Words, '*lue') and u.A != $a select { Age: u.Age } limit $skip, $take",
    "from Users where spatial.disjoint(spatial.point(Age, Age), spatial.circle(300, 2, 2.5)) and A != $a "
    "order by spatial.distance(spatial.point(Age, Age), spatial.point(1, 0)), B limit $skip, $take",
    "from index 'Fanned' where search(Text, '*e*') and Word != $a limit $skip, $take",
    "from index 'Fanned' where fuzzy(Word = 'rad', 0.5) filter A != $a limit $skip, $take",
    "from index 'Fanned' where moreLikeThis(id() = 'users/3') or Word = $a limit $skip, $take",
    "from index 'Counted' where intersect(Count > 1, Age != $a) limit $skip, $take",
    "from Users where search(Words, $a) or Age = 2 include explanations() limit $skip, $take",
    "from Users where A != $a select Friend[].Town, Home[].Town, A[].B limit $skip, $take",
    "from index 'Copied' as u where u.A != $a select { Old: u.Age > 4, Home: u.Home } limit $skip, $take",
    "from index 'Copied' as u where u.A != $a select { Words: u.Words.split(' ').map(w => w + u.Age) } limit 9",
    "from index 'Copied' as u where u.A != $a select { Keys: Object.keys(u), Peer: load('users/' + u.Age).A } limit 9",
    "from index 'Shadowed' as u where u.Age > 6 or u.A = $a select { Ages: Array.of(1).map(x => u.Age) } limit 9",
    "declare function f(u, given) { let n = 0; for (const w in u.Words) n++; return { N: n, Given: given }; } "
    "from Users as u where search(u.Words, 'red') and u.A != $a select f(u, $b) limit $skip, $take",
    "from Users as u where u.A != $a select { Rare: u.Age == 8 ? [counter(u, 'c')] : u.Words.split(' ') } limit 20",
    "from Users select suggest(Words, 'gren'), suggest(A, 'adda') as Other limit $take",
    "from Users where A != $a select facet(Kind, avg(Age)), facet(Age < 2, Age >= 2 and Age < 7.50, Age > 99)",
    "from Users select facet(A < $a, A between $a and $b, A = $a, A != $b, sum(Age), min(B), max(B), avg(B)) as Odd",
    "from Users u where u.A = $a select facet(sum(u.Age), max(u.Kind)), facet(u.Age > $take, min(u.Age) as Least)",
    "from index 'Fanned' where Word != $a select facet(Text = 'red', Text >= 'g'), facet(Word)",
    "from index 'Counted' select facet(Count < 9, Count >= $take, sum(Age)), facet(avg(Count))",
    "from index 'Befriended' where Age != $a include Friend, Age limit $skip, $take",
    "from index 'Befriended' as g where g.Age != $a filter g.Count > 0 include g.Homes[].Town, g.Homes.Zip[].Town",
    "from index 'Befriended' where Age != $a select Count, Friend include Friend, Homes.Town limit $take",
    "from index 'Befriended' where Age != $a select Friend as Other include Other limit 9",
    "from Users group by Friend, Home.Town where Friend != $a include Friend, Home.Town limit $skip, $take",
    "from index 'Befriended' as g where g.Age != $a order by g.Count desc load g.Friend as f "
    "select { Words: f.Words, Half: (f.Age === 1 ? g.Count : -g.Count) / 2, Given: $b } limit $skip, $take",
    "from index 'Befriended' as g where g.Age != $a select { Id: id(g), Whole: g, Lacking: g.Lacking } limit 9",
    "from index 'Befriended' as g where g.Age != $a load g.Friend as f select { Id: id(g), Other: id(f) } limit 9",
    "from index 'Befriended' as g where g.Age != $a select { Keys: Object.keys(g), Id: id(g), Peer: load('2').A }",
    "from index 'Befriended' as g where g.Age != $a load g.Friend as f "
    "select { Share: (g.Count / 7).toFixed(2), Homes: g.Homes.map(h => h && h.Town), Age: f.Age } limit 20",
    "from index 'Befriended' as g where g.Age != $a select { Metadata: getMetadata(g), Keys: Object.keys(g) } limit 4",
    "from Users as u group by u.Age where u.Age != $a select { Age: key(), Twice: count() * 2 } limit $take",
]
BY_AGE = "from Users where Age = $age"


def with_literals(text, parameters):
    """The text with the plain values in the places of their parameters."""
    for name, value in parameters.items():
        if type(value) in (int, float, str) and "{" not in text:
            text = text.replace(f"${name}", json.dumps(value, ensure_ascii=False))
    return text


@pytest.mark.parametrize("part", range(3))
def test_native_and_python_stages_agree(desk, monkeypatch, part):
    """Each query of TEXTS gives the same response on the event loop, in a worker and with Python stages."""
    dice = random.Random(3)

    async def test(desk):
        for id in ("orders/1", "ulm", "2", "7"):
            await desk.put(id, "Orders")
        for number in range(80):
            fields = {name: dice.choice(VALUES) for name in "AB" if dice.random() < 0.9}
            fields |= {"@beside:f": {"Age": -1}} if number == 30 else {}
            home = dice.choice([{"Zip": [1, {"Town": 2}], "Town": "Ulm"}, {}, None, "none"] * 4 + [[{"Town": "Rom"}]])
            kind = [None, True, False, -12, 7, "7", 100, "", "É", "Ulm", 'a"\0b', "NULL_VALUE", 10.0][number % 13]
            words = " ".join(dice.choices(["red", "blue", "green", "7"], k=3))
            fields["Friend"] = dice.choice([f"USERS/{dice.randrange(90)}", ["orders/1", "users/2", 7], "", None])
            await desk.put(f"Users/{number}", "Users", **fields, Kind=kind, Home=home, Words=words, Age=number % 9)
        stored = {"Home_Town": {"Storage": "Yes"}}
        await desk.define("Stored", "from u in docs.Users select new { u.A, Home_Town = u.Age }", Fields=stored)
        stored = {"Age": {"Storage": "Yes"}, "Words": {"Storage": "Yes"}}
        await desk.define("Copied", "from u in docs.Users select new { u.A, u.Age, u.Words }", Fields=stored)
        shadowing = "from u in docs.Users select new { u.A, Age = u.Age == 8 ? 80 : u.Age, u.Words }"
        await desk.define("Shadowed", shadowing, Fields=stored)
        await desk.define(
            "Counted", "from u in docs.Users select new { u.Age, Count = 1 }",
            Reduce="from r in results group r by r.Age into g select new { Age = g.Key, Count = g.Sum(x => x.Count) }",
        )  # fmt: skip
        await desk.define(
            "Befriended", "from u in docs.Users select new { u.Friend, u.Age, Homes = new[] { u.Home }, Count = 1 }",
            Reduce="from r in results group r by new { r.Friend, r.Age } into g select new { g.Key.Friend, g.Key.Age, "
            "Homes = g.SelectMany(x => x.Homes), Count = g.Sum(x => x.Count) }",
        )  # fmt: skip
        await desk.define(
            "Fanned", "from u in docs.Users from w in u.Words.Split(' ') select new { Word = w, Text = w }",
            Fields={"Text": {"Indexing": "Search"}},
        )  # fmt: skip
        counted = [{"DocumentId": "users/3", "Operations": [{"Type": "Increment", "CounterName": "c", "Delta": 2}]}]
        await desk.api.json("POST", "/databases/db/counters", {"Documents": counted})
        in_workers = 0
        for text in TEXTS[part::3]:
            await desk.ask(text, p={"a": "a", "b": 2, "skip": 0, "take": 1})
            await settled(desk)
            answered = 0
            for a in VALUES + ODD:
                skip, take = dice.choices([0, 1, 3, 3, 100, 2**31 - 1, None, -1, True], k=2)
                parameters = {"a": a, "b": dice.choice([a, 8, "b"]), "skip": skip, "take": take}
                asked = dice.choice([text, with_literals(text, parameters)])
                body = body_of(asked, **parameters)
                with monkeypatch.context() as patched:
                    patched.setattr("pynori.js.simple.steps_of", lambda program: None)
                    in_python = await desk.api.call("POST", f"/databases/db/queries?{IN_PYTHON}", body)
                native = await desk.api.call("POST", "/databases/db/queries", body)
                expected = json.loads(in_python.body) | TIMES | {"Url": ""}
                assert json.loads(native.body) | TIMES | {"Url": ""} == expected, (asked, parameters)
                answered += native.status == 200
                is_shared = dice.random() < 0.3 and run_natively(desk, asked, **parameters)
                if is_shared and (shared := await in_a_worker(desk, asked, **parameters)):
                    assert shared | TIMES | {"Url": ""} == expected, (asked, parameters)
                    in_workers += 1
            assert answered >= 4, text
        assert in_workers > 20

    desk(test)


@pytest.mark.parametrize("is_stream", [False, True])
def test_the_desk_notices_stages_that_disagree(desk, monkeypatch, is_stream):
    monkeypatch.setattr("pynori.queries.pipeline.projection.projector_of", lambda query, sources: MetadataOnly())

    async def test(desk):
        await desk.put("users/1", "Users", Age=1)
        with pytest.raises(AssertionError, match="select Age"):
            await (desk.lines if is_stream else desk.ask)("from Users select Age")

    desk(test)


def test_native_ranges_and_groups_give_the_same_bytes(desk):
    texts = [
        "from index Sums select facet(Sum < $end, Sum >= $end, sum(Sum), avg(Sum), min(Sum)), facet(max(Sum))",
        "from index Sums where Sum < $end include Owner",
        "from index Sums as g load g.Owner as o select { Name: o.Name, Half: g.Sum / 2 }",
        "from index Sums as g select { Name: load(g.Owner).Name, Parts: g.Owner.split('/'), Id: id(g) }",
    ]

    async def check(desk, text, end):
        body = json.dumps({"Query": text, "QueryParameters": {"end": end} if "$end" in text else {}}).encode()
        in_python = await desk.api.call("POST", "/databases/db/queries?nativeStages=false", body)
        native = await desk.api.call("POST", "/databases/db/queries", body)
        results, _, _ = native.body.partition(b',"TotalResults":')
        assert in_python.body.startswith(results), text

    async def test(desk):
        for number, amount in enumerate([0, 2.5, -7, 1e-7, 1e15, -1e16, 2.0**56, 3.3e16 + 4, 1e17]):
            await desk.put(f"owners/{number}", "Owners", Name=f"É{number}")
            await desk.put(f"bills/{number}", "Bills", Owner=f"owners/{number}", Sum=amount)
        await desk.define(
            "Sums", "from b in docs.Bills select new { b.Owner, b.Sum }",
            Reduce="from r in results group r by r.Owner into g select new { Owner = g.Key, Sum = g.Sum(x => x.Sum) }",
        )  # fmt: skip
        await settled(desk)
        for text in texts:
            for end in (-1e20, -100, 2.5, 3, 2e16, 5e16, 9e16, 'É"'):
                await check(desk, text, end)
        for text in texts[:2]:
            assert run_natively(desk, text, end=3), text

    desk(test)


def test_plans_follow_what_documents_carry(desk):
    """After an attachment, counters, entries and archiving, which change metadata or indexes but no property."""
    count = {"Documents": [{"DocumentId": "a", "Operations": [{"Type": "Increment", "CounterName": "c", "Delta": 2}]}]}
    appends = [{"Timestamp": f"2024-05-0{day}T00:00:00.0000000Z", "Values": [day]} for day in (1, 2)]
    changes = [
        ("POST", "counters", count),
        ("POST", "timeseries?docId=a", {"Name": "Heat", "Appends": appends[:1]}),
        ("PUT", "attachments?id=a&name=photo", b"bytes"),
        ("POST", "counters", count),
        ("POST", "timeseries?docId=a", {"Name": "Heat", "Appends": appends[1:]}),
        ("PATCH", "docs?id=a", {"Patch": {"Script": "archived.archiveAt(this, '2030-01-01')"}}),
    ]
    sources = ["Users", "Users where id() = 'a'", "Users where Value > 0", "index Counts where Value > 0"]
    sources.append("index Heat order by Value desc")
    texts = [f"from {source}{select}" for source in sources for select in ("", " select Value, Home.Town")]

    async def test(desk):
        await desk.put("a", "Users", Value=1)
        await desk.define("Counts", "from c in counters.Users select new { c.Value, Home_Town = c.Name }")
        await desk.define("Heat", "from s in timeSeries.Users from e in s.Entries select new { e.Value, s.DocumentId }")
        await desk.ask("from Users where Value > 0")
        for number, (method, path, body) in enumerate(changes):
            assert (await desk.api.call(method, f"/databases/db/{path}", body)).status < 300
            database = desk.api.server.databases.find("db").database
            assert await Sweeper(database, ARCHIVAL).sweep(NOON, 1) == (method == "PATCH")
            await settled(desk)
            for text in texts if number else ():  # an index without entries has no plan
                await run_in_both_forms(desk, text)

    desk(test)


def test_a_plan_follows_writes_and_its_index(desk):
    async def test(desk):
        indexes = desk.api.server.databases.find("db").indexes
        await desk.put("users/1", "Users", Age=1, Name="ada")
        assert run_natively(desk, BY_AGE, age=1) is None
        await desk.ask(BY_AGE, p={"age": 1})
        first = run_natively(desk, BY_AGE, age=1)
        assert (first["TotalResults"], first["IsStale"]) == (1, False)
        assert run_natively(desk, BY_AGE, age=2)["ResultEtag"] != first["ResultEtag"]

        indexes.pause(indexes.find(first["IndexName"]))
        assert run_natively(desk, BY_AGE, age=1)["ResultEtag"] == first["ResultEtag"]
        await desk.delete("users/1")
        await desk.put("users/2", "Users", Age=1, Name="bob")
        stale = run_natively(desk, BY_AGE, age=1)
        assert (stale["Results"], stale["SkippedResults"], stale["IsStale"]) == ([], 1, True)
        assert stale["ResultEtag"] != first["ResultEtag"]
        waiting = asyncio.gather(*(desk.ids(BY_AGE, p={"age": 1}, WaitForNonStaleResults=True) for _ in range(3)))
        while indexes.find(first["IndexName"]).hurry < 3:
            await asyncio.sleep(0.001)
        indexes.resume(indexes.find(first["IndexName"]))
        assert await waiting == [["users/2"]] * 3

        wider = (await desk.ask("from Users where Age = 1 and Name = 'bob'"))["IndexName"]
        await settled(desk)
        assert run_natively(desk, BY_AGE, age=1)["IndexName"] == wider
        await indexes.delete(wider)
        assert run_natively(desk, BY_AGE, age=1)["IndexName"] == first["IndexName"]
        await indexes.delete(first["IndexName"])
        assert run_natively(desk, BY_AGE, age=1) is None

    desk(test)


def test_queries_that_differ_in_literals_and_pages_share_a_plan(desk):
    async def test(desk):
        for number in range(6):
            await desk.put(f"users/{number}", "Users", Age=number // 3, Took=f"00:00:0{number}")
        await desk.ask("from Users where Age = 1 and Took = 1", flags=IN_PYTHON)
        await settled(desk)
        pipelines = pipelines_of(desk)
        pipelines.cache.clear()
        for number in range(6):
            text = f"from Users where Age = {number % 2} or Took = {number * 10**7} limit {number + 1}"
            body = json.dumps({"Query": text, "Start": number % 3, "PageSize": 3 - number % 2}).encode()
            native = pipelines.try_run(body, NO_FLAGS)
            in_python = await desk.api.json("POST", "/databases/db/queries?nativeStages=false", body)
            assert json.loads(native.body) | TIMES == in_python | TIMES
        assert len(pipelines.cache) == 2  # one shape for each form of the stages

    desk(test)


@pytest.mark.parametrize(
    "text",
    [
        BY_AGE,
        "from Users",
        "from Users where id() = 'users/1' select Age",
        "from Users where Age > 0 order by Age desc limit 1",
        "from Users where Age = 1 select facet(Age)",
        "from Users as u where u.Age = 1 filter u.Age < 2 select { Next: u.Age + 1 }",
    ],
)
def test_the_first_call_of_a_shape_runs_native_stages(desk, text):
    async def test(desk):
        await desk.put("users/1", "Users", Age=1)
        await desk.ask("from Users where Age = 0 order by Age")  # which creates the index
        await settled(desk)
        first = run_natively(desk, text, age=1)
        assert first["Results"] and first | TIMES == await desk.ask(text, flags=IN_PYTHON, p={"age": 1}) | TIMES

    desk(test)


def test_a_query_that_creates_its_index_runs_native_stages(desk):
    async def test(desk):
        await desk.put("users/1", "Users", Age=1)
        response, python_stages = await run_counted(desk, f"{BY_AGE} select Age", age=1)
        assert (len(response["Results"]), python_stages) == (1, 0)

    desk(test)


@pytest.mark.parametrize(
    ("text", "matches_natively"),
    [
        ("from Users where search(Name, '*d?') select Name include Friend", False),
        ("from Users where search(Name, 'ada') select Name include Friend, counters()", True),
        ("from Users as u where search(u.Name, 'ada') select { Keys: Object.keys(u) }", True),
    ],
    ids=["match", "include", "project"],
)
def test_one_unusual_clause_leaves_the_other_stages_native(desk, monkeypatch, text, matches_natively):
    async def test(desk):
        await desk.put("users/1", "Users", Name="ada", Friend="users/2")
        await desk.put("users/2", "Users", Name="bob")
        await desk.ask(text)
        await settled(desk)
        in_python = await desk.ask(text, flags=IN_PYTHON)
        if matches_natively:
            monkeypatch.setattr(Matcher, "where", None)
        response, python_stages = await run_counted(desk, text)
        assert response["Results"] and response | TIMES == in_python | TIMES
        assert python_stages == 1

    desk(test)


@pytest.mark.parametrize(
    "text",
    [BY_AGE, f"{BY_AGE} select facet(Age)", "from Users as u where u.Age != $age select { Keys: Object.keys(u) }"],
)
def test_a_slow_shape_moves_to_threads_and_back(desk, monkeypatch, text):
    thread_runs = []
    in_thread = QueryThreads._in_thread

    def note_run(*arguments):
        thread_runs.append(True)
        return in_thread(*arguments)

    async def test(desk):
        desk.compares_stages = False
        for number in range(6):
            await desk.put(f"users/{number}", "Users", Age=number // 2)
        await desk.ask(text, p={"age": 1})
        await settled(desk)
        expected = await desk.ask(text, p={"age": 1}) | TIMES
        shape = pipelines_of(desk).read_call(body_of(text, age=1), NO_FLAGS).entry
        while not shape.is_slow:
            shape.note_timeout(AMPLE_MS)
        monkeypatch.setattr(QueryThreads, "_in_thread", note_run)
        slow_runs = 0
        while shape.is_slow:  # quick runs lower its mean to half of the bound
            assert await desk.ask(text, p={"age": 1}) | TIMES == expected
            slow_runs += 1
            assert len(thread_runs) == slow_runs < 100
        assert slow_runs > 10
        assert await desk.ask(text, p={"age": 1}) | TIMES == expected
        assert len(thread_runs) == slow_runs

    desk(test)


def test_a_shape_is_slow_by_its_mean_time_or_after_several_timeouts_in_a_row():
    shape = CacheEntry(1)
    shape.end_timing(0, time.thread_time() * 1_000 / 10)  # as if one run had taken 10 ms
    assert not shape.is_slow
    for _ in range(10):
        shape.end_timing(0, time.thread_time() * 1_000 / 10)
    assert shape.is_slow

    shape = CacheEntry(AMPLE_MS)
    for _ in range(3):
        shape.note_timeout(5)
        shape.note_timeout(5)
        assert not shape.is_slow
        shape.end_timing(shape.start_timing(), 1)
    for _ in range(3):
        shape.note_timeout(5)
    assert shape.is_slow


def test_a_run_that_is_late_on_the_loop_begins_again_in_a_thread(desk):
    async def test(desk):
        for number in range(6):
            await desk.put(f"users/{number}", "Users", Age=number // 2)
        await desk.ask(BY_AGE, p={"age": 1})
        await settled(desk)
        expected = run_natively(desk, BY_AGE, age=1)
        pipelines = pipelines_of(desk)
        pipelines.loop_ms_max = 0
        assert pipelines.try_run(body_of(BY_AGE, age=1), NO_FLAGS).needs_thread
        for _ in range(5):
            response, python_stages = await run_counted(desk, BY_AGE, age=1)
            assert (response | TIMES, python_stages) == (expected | TIMES, 0)
        pipelines.loop_ms_max = AMPLE_MS
        await desk.ask(BY_AGE, p={"age": 1})
        assert run_natively(desk, BY_AGE, age=1)

    desk(test)


def test_the_cache_of_shapes_is_bounded(desk, monkeypatch):
    monkeypatch.setattr("pynori.queries.pipeline.cache.QUERY_SHORT_TEXTS", 3)

    async def test(desk):
        desk.compares_stages = False
        for name in ("A", "B", "C", "D", "E" + " " * QUERY_SHORT_TEXT_SIZE_MAX):
            await desk.ask(f"from {name}")
        assert [text for text, _ in pipelines_of(desk).cache] == ["from B", "from C", "from D"]

    desk(test)


def test_a_known_request_gives_way_to_odd_values_and_a_closed_database_but_hides_no_defect(desk, monkeypatch):
    async def test(desk):
        desk.compares_stages = False
        await desk.put("users/1", "Users", Age=1)
        await desk.ask(BY_AGE, p={"age": 1})
        opened = desk.api.server.databases.find("db")
        pipelines = opened.pipelines
        body = body_of(BY_AGE, age=1)
        assert run_natively(desk, BY_AGE, age=1)
        assert pipelines.try_run(body.replace(b"1}", b"1,}"), NO_FLAGS) is None
        with monkeypatch.context() as patched, pytest.raises(NotNative, match="no single value"):
            patched.setattr(type(pipelines), "declining_errors", ())
            pipelines.try_run(body_of(BY_AGE, age=[1, 2]), NO_FLAGS)
        assert pipelines.try_run(body_of(BY_AGE, age=[1, 2]), NO_FLAGS).is_unmatched
        assert "compared with an array" in (await desk.ask(BY_AGE, 400, p={"age": [1, 2]}))["Message"]
        assert pipelines.python_stage_count == 0
        await desk.ask("from Users include counters()")
        metrics = await desk.api.call("GET", "/metrics")
        assert b'pynori_prepared_query_fallbacks_total{database="db"} 1.0' in metrics.body
        assert run_natively(desk, BY_AGE, age=1)
        changes = opened.indexes.changes
        await desk.api.json("DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": True})
        opened.indexes.changes = changes
        assert isinstance(pipelines.try_run(body, NO_FLAGS), Call)

    desk(test)


def test_python_writes_long_responses(desk):
    async def test(desk):
        await desk.put("users/1", "Users", Age=1, Text="x" * QUERY_NATIVE_SIZE_BYTES_MAX)
        await desk.put("users/2", "Users", Age=2)
        await desk.put("users/3", "Users", Age=3, Friend="users/1")
        await desk.ask(BY_AGE, p={"age": 1})
        for text in (BY_AGE, f"{BY_AGE} include Friend"):
            assert pipelines_of(desk).try_run(body_of(text, age=1), NO_FLAGS).is_unwritten
            assert run_natively(desk, text, age=2)
        assert run_natively(desk, text, age=3) is None
        assert list((await desk.ask(f"{text}, counters()", p={"age": 3}))["Includes"]) == ["users/1"]
        with busy_loop(desk):
            for age in (2, 1):
                make_slow(desk, body_of(BY_AGE, age=age))
                assert [user["Age"] for user in (await desk.ask(BY_AGE, p={"age": age}))["Results"]] == [age]

    desk(test)


def test_options_of_clients_keep_the_stages_native(desk):
    asked = [
        (BY_AGE, "addTimeSeriesNames=true&queryHash=1&tag=a", {}),
        (BY_AGE, "metadataOnly=true", {}),
        ("from index Ages where Age = $age select Age, Name", "", {"ProjectionBehavior": "FromDocument"}),
    ]
    with_python_stages = [
        (f"{BY_AGE} include Friend", "metadataOnly=true", {}),
        ("from index Ages where Age = $age select Age, Name", "", {"ProjectionBehavior": "FromIndex"}),
    ]

    async def test(desk):
        await desk.put("users/1", "Users", Age=1, Name="ada", Friend="users/2")
        await desk.put("users/2", "Users", Age=2)
        await desk.define("Ages", "from u in docs.Users select new { u.Age }", Fields={"Age": {"Storage": "Yes"}})
        await settled(desk)
        for text, flags, more in asked + with_python_stages:
            assert (await desk.ask(text, flags=flags, p={"age": 1}, **more))["Results"]
        desk.compares_stages = False
        count_before = pipelines_of(desk).python_stage_count
        for text, flags, more in asked:
            await desk.ask(text, flags=flags, p={"age": 1}, **more)
        timings = (await desk.ask(f"{BY_AGE} include timings()", p={"age": 1}))["Timings"]
        assert pipelines_of(desk).python_stage_count == count_before
        assert list(timings["Timings"]) == ["Plan", "Wait", "Match", "Retrieve", "Project"]
        assert timings["DurationInMs"] >= timings["Timings"]["Match"]["DurationInMs"] > 0

    desk(test)


def test_workers_serve_while_documents_change_and_the_database_goes(desk):
    text = "from Users where Team = 1 and Age >= $age order by Age limit 3"  # which is served by a run

    async def test(desk):
        commands = [
            {
                "Type": "PUT",
                "Id": f"users/{n}",
                "Document": {"Team": 1, "Age": n, "@metadata": {"@collection": "Users"}},
            }
            for n in range(600)
        ]
        await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": commands}, status=201)
        await desk.ask(text, p={"age": 0})
        queries = pipelines_of(desk)
        workers = desk.api.server.query_threads.workers
        queries.brief_ms = -1
        queries.brief_ms_max = queries.worker_ms_max = AMPLE_MS
        bodies = [json.dumps({"Query": text, "QueryParameters": {"age": age}}).encode() for age in range(40)]
        for round in range(20):
            writing = asyncio.ensure_future(desk.put(f"users/{100 + round}", "Users", Team=1, Age=500))
            make_slow(desk, bodies[0])
            futures = [queries.try_run(body, NO_FLAGS, workers) for body in bodies]
            assert all(map(asyncio.isfuture, futures[1:]))
            for age, future in enumerate(futures[1:], 1):
                assert [user["Age"] for user in json.loads((await future).body)["Results"]] == [age, age + 1, age + 2]
            await writing
        queries.worker_ms_max = 0
        make_slow(desk, bodies[0])
        assert await desk.ids(text, p={"age": 7}) == ["users/7", "users/8", "users/9"]
        lazy = {"Url": "/databases/db/queries", "Method": "POST", "Content": json.loads(bodies[7])}
        make_slow(desk, bodies[0])
        (result,) = (await desk.api.json("POST", "/databases/db/multi_get", {"Requests": [lazy]}))["Results"]
        assert [user["Age"] for user in result["Result"]["Results"]] == [7, 8, 9]
        queries.worker_ms_max = AMPLE_MS
        make_slow(desk, bodies[0])
        futures = [queries.try_run(body, NO_FLAGS, workers) for body in bodies]
        futures[0].cancel()
        await desk.api.json("DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": True})
        assert len(await asyncio.gather(*futures[1:])) == 39 and not workers.pending

    desk(test)


def test_a_connection_answers_bodies_of_any_length_by_itself(desk):
    async def test(desk):
        door, ages = desk.api.door, [1, 22, 333, 1, 4444, 22, 10**18]
        for age in ages:
            await desk.put(f"users/{age}", "Users", Age=age, Text="x" * min(age, 5000))
        await desk.ask(BY_AGE, p={"age": 1})
        reader, writer = await door.connect()

        async def ask(age, options, more=""):
            body = json.dumps({"Query": BY_AGE, "QueryParameters": {"age": age}})
            fields = f"Host: localhost\r\nContent-Length: {len(body)}\r\nAccept-Encoding: gzip\r\n{more}"
            writer.write(f"POST /databases/db/queries?queryHash={age}{options} HTTP/1.1\r\n{fields}\r\n{body}".encode())
            received = b""
            while not (found := door.parse_whole(received)):
                received += await reader.read(65536)
            return found[0]

        for age in ages:
            answer = await ask(age, "")
            found = json.loads(gzip.decompress(answer.body) if age > 4000 else answer.body)
            assert [user["Age"] for user in found["Results"]] == [age]
            assert answer.fields["etag"] == f'"{found["ResultEtag"]}"'
        assert b'"Age"' not in (await ask(1, "&metadataOnly=true")).body
        for _ in range(4):
            assert (await ask(ages[-1], "", f"If-None-Match: {answer.fields['etag']}\r\n")).status == 304
        cached_etag = answer.fields["etag"].encode()
        assert pipelines_of(desk).try_run(body_of(BY_AGE, age=age), NO_FLAGS, None, cached_etag).body == b""
        await desk.put("users/new", "Users", Age=ages[-1])
        assert (await ask(ages[-1], "", f"If-None-Match: {answer.fields['etag']}\r\n")).status == 200
        writer.close()

    desk(test)


@pytest.mark.parametrize("select", ["f(u, $given)", "f(u, $given) as Result, u.Age"])
def test_only_parameters_that_a_function_can_get_keep_their_digits(desk, select):
    """Only a value that can reach a result may have lost digits when it was decoded."""
    text = (
        "declare function f(u, given) { return { Given: given, Own: $own }; } "
        f"from Users as u where u.Age in ($ages) and u.Age < $most select {select}"
    )
    parameters = {"ages": [1, 2], "most": 2.5, "given": 1, "own": "a"}

    async def test(desk):
        await desk.put("users/1", "Users", Age=1)
        decimals = parameters | {"given": 1.5, "own": [2.5]}
        for given in (parameters, decimals):
            assert (await desk.ask(text, p=given))["Results"]
        await settled(desk)
        pipelines = pipelines_of(desk)
        body = body_of(text, **decimals)
        assert not pipelines.read_call(body.replace(b'"most": 2.5', b'"most": 2.50'), NO_FLAGS).written
        for short, long in [(b"1.5", b"1.50000000000000000001"), (b"[2.5]", b"[2.50]")]:
            assert pipelines.try_run(body.replace(short, long), NO_FLAGS).written

    desk(test)


@pytest.mark.parametrize(
    "text",
    [
        "from Users as u select getMetadata(u)",
        "from Users as u where u.Age > 0 select u.Age, getMetadata(u) as Metadata",
        "from Users as u where search(u.Name, 'ann') select getMetadata(u) as Metadata, id() as Id",
        "from Users as u select distinct getMetadata(u) as Metadata",
        "from Users as u load u.Friend as f select getMetadata(u) as Metadata, f.Age",
        "from Users as u filter u.Age > 1 select getMetadata(u) as Metadata include u.Friend",
    ],
)
def test_the_engine_selects_the_metadata_of_a_document(desk, text):
    async def test(desk):
        await desk.put("users/1", "Users", Name="Ann", Age=1, Friend="users/2")
        await desk.put("users/2", "Users", Name="Ann Lee", Age=2, Friend="users/1")
        response = await run_in_both_forms(desk, text)
        assert response["Results"]

    desk(test)


def test_the_engine_times_a_query_unless_it_waits(desk):
    async def test(desk):
        await desk.put("users/1", "Users", Age=1)
        text = "from Users where Age = 1 include timings()"
        await desk.ask(text)
        await settled(desk)
        timings = run_natively(desk, text)["Timings"]
        assert list(timings["Timings"]) == ["Plan", "Wait", "Match", "Retrieve", "Project"]
        assert timings["DurationInMs"] >= timings["Timings"]["Match"]["DurationInMs"] > 0
        waiting = json.dumps({"Query": text, "WaitForNonStaleResults": True}).encode()
        assert pipelines_of(desk).try_run(waiting, NO_FLAGS).binding.stages is None

    desk(test)


def test_the_engine_matches_an_intersection_until_a_document_has_several_entries(desk):
    conditions = [
        "Q = 1, N = 'ada'",
        "Q > 0, true and not Q = 2",
        "boost(Q = 1, 2), N = 'ada'",
        "Q = 1 or Q = 2, N = 'ada'",
    ]
    texts = [f"from index F where intersect({each})" for each in conditions]

    async def test(desk):
        await desk.define("F", "map('Users', u => u.Qs.map(q => ({ Q: q, N: u.Name })))")
        await desk.put("users/1", "Users", Name="ada", Qs=[1])
        await desk.put("users/2", "Users", Name="ada", Qs=[2])
        await settled(desk)
        for text in texts:
            assert (await run_in_both_forms(desk, text))["Results"]
        text = "from index F where intersect(Q = $a, Q = $b) select Name"
        assert (await run_in_both_forms(desk, text, a=1, b=2))["Results"] == []
        await desk.put("users/3", "Users", Name="bob", Qs=[1, 2])
        await settled(desk)
        (result,) = (await run_in_both_forms(desk, text, python_stages=1, a=1, b=2))["Results"]
        assert result["Name"] == "bob"

    desk(test)

"""A query that comes again is answered by a ready plan, and nobody can tell."""

from __future__ import annotations

import asyncio
import gzip
import json
import random

import pytest

from pynori.documents.time_rules import ARCHIVAL, Sweeper
from pynori.queries import ready_plan
from tests.http.test_time_rules import NOON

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
]
TIMES = {"DurationInMs": 0, "IndexTimestamp": "", "LastQueryTime": ""}
BY_AGE = "from Users where Age = $age"


@pytest.fixture(autouse=True)
def ample_time(monkeypatch):
    monkeypatch.setattr(ready_plan, "QUERY_SHORT_MS", 60_000)
    monkeypatch.setattr("pynori.queries.ready.QUERY_READY_MS", 60_000)
    monkeypatch.setattr("pynori.queries.ready.QUERY_READY_REST_MAX", 0)


def ready(desk, text, **parameters):
    """The answer by a ready plan, or None."""
    body = json.dumps({"Query": text, "QueryParameters": parameters}).encode()
    queries = desk.api.server.databases.find("db").ready_queries
    found = [queries.answer(body) for _ in range(4)][-1]  # noted, planned, handed over, native
    return found and json.loads(found[0])


async def settled(desk):
    indexes = desk.api.server.databases.find("db").indexes
    for index in indexes.all():
        await index.wait_non_stale()
    await indexes._tasks.finish()


def test_both_ways_answer_alike(desk):
    dice = random.Random(3)

    async def test(desk):
        for id in ("orders/1", "ulm", "2", "7"):
            await desk.put(id, "Orders")
        for number in range(80):
            fields = {name: dice.choice(VALUES) for name in "AB" if dice.random() < 0.9}
            home = dice.choice([{"Zip": [1, {"Town": 2}], "Town": "Ulm"}, {}, None, "none"] * 4 + [[{"Town": "Rom"}]])
            words = " ".join(dice.choices(["red", "blue", "green", "7"], k=3))
            fields["Friend"] = dice.choice([f"USERS/{dice.randrange(90)}", ["orders/1", "users/2", 7], "", None])
            await desk.put(f"Users/{number}", "Users", **fields, Home=home, Words=words, Age=number % 9)
        stored = {"Home_Town": {"Storage": "Yes"}}
        await desk.define("Stored", "from u in docs.Users select new { u.A, Home_Town = u.Age }", Fields=stored)
        await desk.define(
            "Counted", "from u in docs.Users select new { u.Age, Count = 1 }",
            Reduce="from r in results group r by r.Age into g select new { Age = g.Key, Count = g.Sum(x => x.Count) }",
        )  # fmt: skip
        for text in TEXTS:
            await desk.ask(text, p={"a": "a", "b": 2, "skip": 0, "take": 1})
            await settled(desk)
            answered = 0
            for a in VALUES + ODD:
                skip, take = dice.choices([0, 1, 3, 3, 100, 2**31 - 1, None, -1, True], k=2)
                parameters = {"a": a, "b": dice.choice([a, 8, "b"]), "skip": skip, "take": take}
                if found := ready(desk, text, **parameters):
                    general = await desk.ask(text, flags="metadataOnly=false", p=parameters)
                    assert found | TIMES == general | TIMES, (text, parameters)
                    answered += 1
            assert answered >= 5, text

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
                assert ready(desk, text) | TIMES == await desk.ask(text, flags="metadataOnly=false") | TIMES, text

    desk(test)


def test_a_plan_follows_writes_and_its_index(desk):
    async def test(desk):
        indexes = desk.api.server.databases.find("db").indexes
        await desk.put("users/1", "Users", Age=1, Name="ada")
        assert ready(desk, BY_AGE, age=1) is None
        await desk.ask(BY_AGE, p={"age": 1})
        first = ready(desk, BY_AGE, age=1)
        assert (first["TotalResults"], first["IsStale"]) == (1, False)
        assert ready(desk, BY_AGE, age=2)["ResultEtag"] != first["ResultEtag"]

        indexes.pause(indexes.find(first["IndexName"]))
        assert ready(desk, BY_AGE, age=1)["ResultEtag"] == first["ResultEtag"]
        await desk.delete("users/1")
        await desk.put("users/2", "Users", Age=1, Name="bob")
        stale = ready(desk, BY_AGE, age=1)
        assert (stale["Results"], stale["SkippedResults"], stale["IsStale"]) == ([], 1, True)
        assert stale["ResultEtag"] != first["ResultEtag"]
        waiting = asyncio.gather(*(desk.ids(BY_AGE, p={"age": 1}, WaitForNonStaleResults=True) for _ in range(3)))
        while indexes.find(first["IndexName"]).hurry < 3:
            await asyncio.sleep(0.001)
        indexes.resume(indexes.find(first["IndexName"]))
        assert await waiting == [["users/2"]] * 3

        wider = (await desk.ask("from Users where Age = 1 and Name = 'bob'"))["IndexName"]
        await settled(desk)
        assert ready(desk, BY_AGE, age=1)["IndexName"] == wider
        await indexes.delete(wider)
        assert ready(desk, BY_AGE, age=1)["IndexName"] == first["IndexName"]
        await indexes.delete(first["IndexName"])
        assert ready(desk, BY_AGE, age=1) is None

    desk(test)


@pytest.mark.parametrize(
    "spelling",
    [
        '{"Query":"%s","QueryParameters":{"age":AGE}}',
        '{ "QueryParameters":\n {"age": AGE} , "Query": "%s" }',
        '{"Query":"%s","QueryParameters" : {"age":AGE}}',
        '{"Query":"%s","QueryParameters":{"age":1},"Start":AGE}',
        '{"Query":"%s","QueryParameters":{"age":AGE},"QueryParameters":{"age":1}}',
        '{"Query":"%s","QueryParameters":{"age":1},"QueryParameters":{"age":AGE}}',
        '{"Query":"%s","X":{"QueryParameters":{"age":AGE}},"\\u0051ueryParameters":{"age":1}}',
    ],
)
def test_a_request_is_known_by_its_bytes_only_where_they_mean_the_same(desk, spelling):
    """The first spelling of a request is handed over. The last ages follow a plain body with the same beginning."""

    async def test(desk):
        for number in range(6):
            await desk.put(f"users/{number}", "Users", Age=1 + number // 4)
        await desk.ask(BY_AGE, p={"age": 1})
        queries = desk.api.server.databases.find("db").ready_queries
        for number, age in enumerate("12121212"):
            if number == 4:
                await desk.put("orders/1", "Orders")
                ready(desk, BY_AGE, age=2)
            body = (spelling % BY_AGE).replace("AGE", age).encode()
            general = await desk.api.json("POST", "/databases/db/queries?metadataOnly=false", body)
            for found in [queries.answer(body) for _ in range(4)][1:]:
                assert json.loads(found[0]) | TIMES == general | TIMES, body

    desk(test)


def test_a_known_request_is_not_decoded_again(desk, monkeypatch):
    async def test(desk):
        await desk.put("users/1", "Users", Age=1, Took="00:00:01")
        await desk.ask("from Users where Age = 1 and Took = 1")
        took = "from Users where Took = $ticks"
        assert ready(desk, BY_AGE, age=2)["TotalResults"] == ready(desk, took, ticks=2)["TotalResults"] == 0
        monkeypatch.setattr("pynori.queries.ready._decode", None)
        assert ready(desk, BY_AGE, age=1)["TotalResults"] == ready(desk, took, ticks=10**7)["TotalResults"] == 1

    desk(test)


def test_a_known_request_gives_way_to_odd_values_and_a_closed_database_but_hides_no_defect(desk, monkeypatch):
    async def test(desk):
        await desk.put("users/1", "Users", Age=1)
        await desk.ask(BY_AGE, p={"age": 1})
        opened = desk.api.server.databases.find("db")
        queries = opened.ready_queries
        body = json.dumps({"Query": BY_AGE, "QueryParameters": {"age": 1}}).encode()
        assert ready(desk, BY_AGE, age=1) and queries.requests
        assert queries.answer(body.replace(b"1}", b"1,}")) is None and queries.requests
        with monkeypatch.context() as patched, pytest.raises(TypeError, match="no single value"):
            patched.setattr(type(queries), "unanswered", ())
            queries.answer(body.replace(b"1}", b"[1]}"))
        assert queries.answer(body.replace(b"1}", b"[1]}")) is None and not queries.requests
        assert ready(desk, BY_AGE, age=1) and queries.requests
        changes = opened.indexes.changes
        await desk.api.json("DELETE", "/admin/databases", {"DatabaseNames": ["db"], "HardDelete": True})
        opened.indexes.changes = changes
        assert queries.answer(body) is None

    desk(test)


def test_long_answers_and_fanned_out_indexes_take_the_general_way(desk, monkeypatch):
    async def test(desk):
        await desk.put("users/1", "Users", Age=1, Tags=["a"], Text="x" * 300_000)
        await desk.put("users/2", "Users", Age=2, Tags=["b"])
        await desk.define("Tags", "from u in docs.Users from t in u.Tags select new { Tag = t, u.Age }")
        await settled(desk)
        text = "from index 'Tags' where Age = $age"
        assert ready(desk, text, age=1) is None and ready(desk, text, age=2)
        with monkeypatch.context() as patched:
            patched.setattr(ready_plan, "QUERY_SHORT_MS", 0)
            assert ready(desk, text + " limit 1", age=2) is None
        await desk.put("users/2", "Users", Age=2, Tags=["b", "c"])
        await settled(desk)
        assert ready(desk, text, age=2) is None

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
            fields = f"Host: a\r\nContent-Length: {len(body)}\r\nAccept-Encoding: gzip\r\n{more}"
            writer.write(f"POST /databases/db/queries?queryHash={age}{options} HTTP/1.1\r\n{fields}\r\n{body}".encode())
            received = b""
            while not (found := door.parse_whole(received)):
                received += await reader.read(65536)
            return found[0]

        for age in ages:
            answer = await ask(age, "")
            found = json.loads(gzip.decompress(answer.body) if age > 4000 else answer.body)
            assert [each["Age"] for each in found["Results"]] == [age]
            assert answer.fields["etag"] == f'"{found["ResultEtag"]}"'
        assert b'"Age"' not in (await ask(1, "&metadataOnly=true")).body
        for _ in range(4):
            assert (await ask(ages[-1], "", f"If-None-Match: {answer.fields['etag']}\r\n")).status == 304
        writer.close()

    desk(test)

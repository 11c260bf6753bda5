"""The stages of queries that Python matches, that read the time or the cluster's state, or that come in a URL.

`test_native_and_python_stages_agree` in test_stages.py compares more of their shapes.
"""

from __future__ import annotations

import itertools
import json
import random
import threading
from typing import Any
from urllib.parse import urlencode

import pytest

from pynori.queries.match.indexed import IndexedQuery
from pynori.queries.match.order import Orderer
from pynori.queries.match.vectors import Vectors
from pynori.queries.results.facets import Facets
from tests.queries.conftest import IN_PYTHON, TIMES, Desk
from tests.queries.helpers import Run
from tests.queries.stages import ample_time as ample_time
from tests.queries.stages import (
    body_of,
    busy_loop,
    make_slow,
    run_counted,
    run_in_both_forms,
    run_natively,
    settled,
)

PLAN_REQUEST = "pynori.http.handlers.queries.plan_request"  # only an unusual request calls it
UNTAGGED = TIMES | {"ResultEtag": 0}


async def fill(desk: Desk) -> None:
    dice = random.Random(5)
    for number in range(20):
        vector = [dice.gauss(0, 1) for _ in range(400)]
        born = f"{1990 + number * 20}-01-01T00:00:00.0000000Z"
        await desk.put(f"users/{number}", "Users", Age=number % 4, Name=f"ada{number}", Born=born, Vector=vector)


async def put_value(desk: Desk, key: str, value: Any, index: int = 0) -> int:
    stored = await desk.api.json("PUT", f"/databases/db/cmpxchg?key={key}&index={index}", {"Object": value})
    assert stored["Successful"]
    return int(stored["Index"])


def count_edits(word: str, other: str) -> int:
    row = list(range(len(other) + 1))
    for position, letter in enumerate(word, 1):
        above = row
        row = [position]
        for column, other_letter in enumerate(other):
            row.append(min(above[column] + (letter != other_letter), above[column + 1] + 1, row[-1] + 1))
    return row[-1]


@pytest.mark.parametrize(
    "text",
    [
        "from Users where vector.search(Vector, $vector) select Name limit 1, 4",
        "from Users where Age = 1 and exact(vector.search(embedding.f32_i8(Vector), $vector)) select Name",
        "from Users where vector.search(Vector, embedding.forDoc('users/3')) limit 3",
        "from Users where Age > 0 order by random($seed) select Name limit 2, 5",
        "from Users where Born < now() and Age in (0, 1, 2) select Name",
        "from Users where Born between today() and now('+100y') select facet(Age)",
        "from Users where Born > now('-20y') and fuzzy(Name = 'adb1', 0.5) select Name, today() as Day",
        "from Users select suggest(Name, $words, $options)",
    ],
)
def test_vectors_chance_time_and_suggestions_give_the_results_of_python_stages(desk: Run, text: str) -> None:
    dice = random.Random(6)

    async def body(desk: Desk) -> None:
        await fill(desk)
        for seed in "abc":
            parameters: dict[str, Any] = {"seed": seed, "words": [f"ad{seed}1", "adaa"], "options": {"PageSize": 4}}
            if "$vector" in text:
                parameters["vector"] = [dice.gauss(0, 1) for _ in range(400)]
            await desk.ask(text, flags=IN_PYTHON, p=parameters)
            await settled(desk)
            in_python = await desk.ask(text, flags=IN_PYTHON, p=parameters)
            response, _ = await run_counted(desk, text, **parameters)
            assert in_python["Results"] and response | UNTAGGED == in_python | UNTAGGED

    desk(body)


@pytest.mark.parametrize("operator", ["=", "!="])
def test_an_id_equals_an_array_that_contains_it_in_both_forms(desk: Run, operator: str) -> None:
    async def body(desk: Desk) -> None:
        await fill(desk)
        text = f"from Users where id() {operator} $ids and Age >= 0"
        await desk.ask(text, p={"ids": "users/1"})
        await settled(desk)
        for ids, count in ([], 0), (["users/1", "USERS/2", "users/none"], 2), ([["users/1"], 7, None], 1):
            response = await run_in_both_forms(desk, text, python_stages=1, ids=ids)
            assert len(response["Results"]) == (count if operator == "=" else 20 - count)

    desk(body)


def test_a_native_plan_finds_the_vectors_that_python_finds(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    dice = random.Random(12)
    vectors = [[dice.randrange(-3, 4) for _ in range(16)] for _ in range(150)] + [[0] * 16]
    fields = ["Vector", "embedding.f32_i8(Vector)", "embedding.f32_i1(Vector)"]
    others = ["", "", "Age = 1 and ", "Age > 0 and not Age = 2 and ", "Age = 9 and ", "id() = 'users/3' and "]
    orders = ["", "", "order by score(), Age desc", "order by Age", "order by random('a')", "filter Age < 3"]

    async def put_users(desk: Desk, numbers: list[int]) -> None:
        commands = []
        for number in numbers:
            vector = dice.choice([dice.choice(vectors)] * 8 + [dice.sample(vectors, 2), None])
            user = {"Age": dice.randrange(4), "Vector": vector, "@metadata": {"@collection": "Users"}}
            commands.append({"Type": "PUT", "Id": f"users/{number}", "Document": user})
        await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": commands}, status=201)

    def write_query() -> str:
        question = dice.choice(["$vector", "$vector", "embedding.forDoc($id)"])
        search = f"vector.search({dice.choice(fields)}, {question}, $similarity, $count)"
        where = dice.choice(others) + dice.choice([search, f"exact({search})"])
        return f"from Users where {where} {dice.choice(orders)} limit {dice.choice([0, 3])}, 20"

    async def body(desk: Desk) -> None:
        texts = [write_query() for _ in range(25)]
        for numbers in (list(range(300)), dice.sample(range(320), 60)):
            await put_users(desk, numbers)
            for text in texts:
                parameters = {
                    "vector": dice.choice(vectors),
                    "id": f"users/{dice.randrange(300)}",
                    "similarity": dice.choice([None, 0, 0.6, 1]),
                    "count": dice.choice([None, 1, 5, 200]),
                }
                await desk.ask(text, flags=IN_PYTHON, p=parameters)
                await settled(desk)
                expected = await desk.ask(text, flags=IN_PYTHON, p=parameters)
                with monkeypatch.context() as patches:
                    if "$id" not in text:  # a document may have no vector, or several
                        patches.setattr(Vectors, "match", None)
                    response, _ = await run_counted(desk, text, **parameters)
                    assert response | UNTAGGED == expected | UNTAGGED, (text, parameters)

    desk(body)


def test_the_engine_aggregates_facets_as_python_does(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    dice = random.Random(13)
    kinds = ["Tea", "tea", "É", "", None, True, 7, -3]
    prices = [0, 5, -2.5, 0.1, 1e-7, 1e16, 1e21, 1e308, 2**63 - 1, None, "free", "00:00:07"]
    selects = [
        "facet(Kind, min(Price), max(Price))",
        "facet(Kind, avg(Price), sum(Price) as Total, sum(Sizes), max(Rare)), facet(Age) as Ages",
        "facet(Age), facet(Sizes, sum(Age), avg(Rare), min(Rare))",
    ]
    wheres = ["", "where Age >= $age", "where Age = $age", "where fuzzy(Words = 'rad', 0.5)"]

    async def body(desk: Desk) -> None:
        maps = "from g in docs.Goods select new { g.Kind, g.Price, g.Sizes, g.Age, g.Rare, g.Words }"
        await desk.define("Goods", maps, Fields={"Words": {"Indexing": "Search"}})
        for numbers in (range(200), range(0, 200, 7)):
            commands = []
            for number in numbers:
                good = {"Kind": dice.choice(kinds), "Price": dice.choice(prices), "Age": number % 4}
                good |= {"Sizes": dice.sample(range(5), 2), "Words": dice.choice(["red", "blue"])}
                good |= {"Rare": number if number < 3 else None, "@metadata": {"@collection": "Goods"}}
                commands.append({"Type": "PUT", "Id": f"goods/{number}", "Document": good})
            await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": commands}, status=201)
            await settled(desk)
            for select, where, age in itertools.product(selects, wheres, (1, 2, 9)):
                text = f"from index 'Goods' {where} select {select}"
                in_python = await desk.ask(text, flags=IN_PYTHON, p={"age": age})
                with monkeypatch.context() as patches:
                    patches.setattr(Facets, "answer", None)
                    response, _ = await run_counted(desk, text, age=age)
                    assert repr(response["Results"]) == repr(in_python["Results"]), text

    desk(body)


@pytest.mark.parametrize(
    "text",
    [
        "from Users where search(Name, 'ada1 ada2* ada7') include explanations()",
        "from Users where Age > 0 select Name include explanations() limit 2, 4",
        "from Users where search(Name, 'ada1*') filter Age > 0 include highlight(Name, 20, 1), explanations(), Name",
        "from Users where Age = 9 include explanations()",
        "from Users include explanations() limit 3, 4",
        "from Users where id() in ('users/1', 'users/2') select Age include explanations()",
        "from Users order by spatial.distance(spatial.point(Age, Age), spatial.point(1, 1)) include explanations()",
    ],
)
def test_results_that_the_engine_writes_are_explained(desk: Run, text: str) -> None:
    async def body(desk: Desk) -> None:
        await fill(desk)
        await desk.ask(text, flags=IN_PYTHON)
        await settled(desk)
        await run_in_both_forms(desk, text, python_stages=1)

    desk(body)


def test_a_volatile_query_is_computed_again_and_not_cached(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    texts = ["from Users order by random()", "from Users where Born < now() select now() as Now limit 1"]

    async def body(desk: Desk) -> None:
        await fill(desk)
        for text in texts:
            await desk.ask(text)
        await settled(desk)
        monkeypatch.setattr(PLAN_REQUEST, None)
        for text in texts:
            responses = [await desk.api.call("POST", "/databases/db/queries", {"Query": text}) for _ in range(3)]
            assert all(response.fields["cache-control"] == "no-cache" for response in responses)
            assert len({response.fields["etag"] for response in responses}) == 3
            assert len({str(json.loads(response.body)["Results"]) for response in responses}) == 3

    desk(body)


def test_a_cached_shape_follows_compare_exchange_values(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    texts = [
        "from Users where Name = cmpxchg('ada1') select Name",
        "from Users where id() = cmpxchg('ada1') select Name",
        "from Users where Age = 1 select Name, cmpxchg('ada1') as Value include cmpxchg('Name')",
    ]

    async def body(desk: Desk) -> None:
        await fill(desk)
        for text in texts:
            await desk.ask(text)
        await settled(desk)
        index = 0
        etags = set()
        for value in ("ada2", "users/4", None, 2**70, "É"):
            index = await put_value(desk, "ada1", value, index)
            for text in texts:
                in_python = await desk.ask(text, flags=IN_PYTHON)
                with monkeypatch.context() as patches:
                    if value != 2**70:  # the engine declines such an id
                        patches.setattr(PLAN_REQUEST, None)
                    assert await desk.ask(text) | TIMES == in_python | TIMES, (text, value)
                etags.add(in_python["ResultEtag"])
        assert len(etags) == 15

    desk(body)


@pytest.mark.parametrize("path", ["queries?", "queries?metadataOnly=true&", "streams/queries?"])
def test_a_query_in_a_url_finds_its_shape(desk: Run, monkeypatch: pytest.MonkeyPatch, path: str) -> None:
    async def get(desk: Desk, parameters: str, status: int = 200, **options: int) -> Any:
        query = urlencode({"query": "from Users where Age = $age select Name", "parameters": parameters, **options})
        return await desk.api.json("GET", f"/databases/db/{path}{query}", None, status) | TIMES

    async def body(desk: Desk) -> None:
        await fill(desk)
        in_python = await get(desk, '{"age": 1}', start=1, pageSize=2)
        assert len(in_python["Results"]) == 2
        with monkeypatch.context() as patches:
            patches.setattr(PLAN_REQUEST, None)
            assert await get(desk, "{'age': 1}", start=1, pageSize=2) == in_python
        assert await get(desk, '{"$age": 1}', start=1, pageSize=2) == in_python
        await get(desk, "{}", 400)
        await get(desk, "[]", 400)

    desk(body)


def test_python_matches_neither_for_workers_nor_many_entries_on_the_loop(
    desk: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    text = "from Users where search(Name, $word) select Name"

    on_loop = []
    page = Orderer.page

    def note_thread(*arguments: Any) -> Any:
        on_loop.append(threading.current_thread() is threading.main_thread())
        return page(*arguments)

    async def body(desk: Desk) -> None:
        await fill(desk)
        in_python = await desk.ask(text, flags=IN_PYTHON, p={"word": "*a1?"})
        await settled(desk)
        assert run_natively(desk, text, word="ada1")
        desk.compares_stages = False
        with busy_loop(desk):
            make_slow(desk, body_of(text, word="ada1"))
            assert await desk.ask(text, p={"word": "*a1?"}) | TIMES == in_python | TIMES

        monkeypatch.setattr(Orderer, "page", note_thread)
        for matches_max in (10, 9):
            monkeypatch.setattr("pynori.queries.match.indexed.LOOP_MATCHES_MAX", matches_max)
            assert await desk.ask(text, p={"word": "*a1?"}) | TIMES == in_python | TIMES
        assert on_loop == [True, False]

    desk(body)


def test_a_kept_projector_shows_no_parameter_of_an_earlier_request(desk: Run) -> None:
    texts = [
        "from Users as u where u.Age > 1 select u.Name, $given as Given limit $take",
        "from Users as u where u.Age > 1 load $given as f select u.Name, f.Name as Friend limit $take",
    ]

    async def body(desk: Desk) -> None:
        await fill(desk)
        for text in texts:
            for number in (1, 2):
                parameters = {"take": number, "given": f"users/{number}"}
                results = await desk.results(text, p=parameters)
                assert [result.get("Given") or result["Friend"] for result in results] == [
                    f"ada{number}" if "load" in text else f"users/{number}"
                ] * number

    desk(body)


def test_a_path_through_an_array_selects_what_python_does(desk: Run) -> None:
    dice = random.Random(7)
    values = [None, 1, 'a],"', [], [1, [2]], {}, {"B": 2}, {"B": [3, 4]}, {"C": 1}, "É"]
    odd_items: list[Any] = [None, 7, [{"A": 1}], {"A": [{"B": 1}]}, {"A.B": 5}]
    odd_fields = [{"Lines[].A": 1}, {"Lines[]": [{"A": 2}]}, {"Lines": {"x": {"A": 3}}}]
    selects = ["Lines[].A", "o.Lines[].A.B as X, o.No", "Lines[].Z as Z, No, Lines[].A as A", "Lines[].A as A, Lines"]
    texts = [f"from Orders as o where id() = $id select {select}" for select in selects]

    async def body(desk: Desk) -> None:
        for number in range(60):
            items: list[Any] = [{dice.choice("AAZ"): dice.choice(values)} for _ in range(dice.randrange(4))]
            fields = dice.choice([{"Lines": items}] * 6 + [{}, {"Lines": None}, {"Lines": "text"}])
            if odd_items:
                fields = {"Lines": [*items, odd_items.pop()]}
            elif odd_fields:
                fields = {"Lines": items} | odd_fields.pop()
            await desk.put(f"orders/{number}", "Orders", **fields)
            for text in texts:
                await run_in_both_forms(desk, text, python_stages=1, id=f"orders/{number}")

    desk(body)


def test_the_engine_cuts_the_fields_of_long_pages_as_python_does(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pynori.queries.pipeline.native.QUERY_NATIVE_SIZE_BYTES_MAX", 100)  # so that every page is long
    dice = random.Random(9)
    values = [None, 2**70, 1.5, 'é"}', [], [{"Town": 1}, {}], {"Town": "Ulm"}, {"Town": None}, [7]]
    texts = [
        "from Users select id(), A, Home.Town, Lacking",
        "from Users as u where search(u.Words, 'red blue') select u.Home[].Town as Towns, u.A, u.Lacking",
        "from Users filter A != null select Home limit 2, 9",
        "from Users select A.Length, 7 as Seven",
        "from index 'Stored' select Home.Town, A, Words",
    ]

    async def body(desk: Desk) -> None:
        for number in range(40):
            fields = {name: dice.choice(values) for name in dice.sample(["A", "Home", "Home.Town"], 2)}
            await desk.put(f"users/{number}", "Users", Words=dice.choice(["red", "red blue"]), **fields)
        stored = {"Home_Town": {"Storage": "Yes"}}
        await desk.define("Stored", "from u in docs.Users select new { Home_Town = u.Words }", Fields=stored)
        await settled(desk)
        for behavior in ("Default", "FromDocument"):
            for text in texts:
                in_python = await desk.ask(text, flags=IN_PYTHON, ProjectionBehavior=behavior)
                response = await desk.ask(text, ProjectionBehavior=behavior)
                assert response["Results"] and response | TIMES == in_python | TIMES, text

    desk(body)


def test_fuzzy_finds_exactly_the_terms_within_its_edits(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pynori.queries.match.fulltext.SEARCH_TERMS_STEP", 3)
    dice = random.Random(8)
    letters = "abcéũ中\U0001f600"  # two of them end with the same byte
    names = ["".join(dice.choices(letters, k=dice.randrange(1, 7))) for _ in range(150)] + ["00:00:07"] + ["abc"] * 300

    async def body(desk: Desk) -> None:
        commands = [
            {"Type": "PUT", "Id": f"users/{number}", "Document": {"Name": name, "@metadata": {"@collection": "Users"}}}
            for number, name in enumerate([*names, 7, None, True])
        ]
        await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": commands}, status=201)
        for word in [*dice.sample(names[:150], 12), "abd", "00:00:08", "7"]:
            similarity = dice.choice([0.3, 0.45, 0.6])
            expected = {
                name
                for name in set(names)
                if 1 - count_edits(word, name) / min(len(word), len(name)) > similarity or name == word
            }
            text = "from Users where fuzzy(Name = $word, $similarity) select distinct Name"
            results = await desk.results(text, p={"word": word, "similarity": similarity})
            assert {result["Name"] for result in results} - {7} == expected, (word, similarity)

    desk(body)


def test_a_scripted_filter_gives_each_row_its_own_values(desk: Run) -> None:
    """Most rows run together. One that calls `output` runs alone, and so do some after it."""
    dice = random.Random(10)
    users = [{"N": number, "A": dice.randrange(4), "Home": {"B": dice.randrange(4)}} for number in range(150)]
    text = (
        "declare function fits(u, other) { if (u.N === 100) output(1); return u.Home.B === other.A; }"
        " from Users as u load u.Other as other filter fits(u, other) or u.A = 0 select u.N"
    )

    async def body(desk: Desk) -> None:
        commands = []
        for number, user in enumerate(users):
            document = user | {"Other": f"users/{number // 2}", "@metadata": {"@collection": "Users"}}
            commands.append({"Type": "PUT", "Id": f"users/{number}", "Document": document})
        await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": commands}, status=201)
        expected = [n for n, user in enumerate(users) if user["Home"]["B"] == users[n // 2]["A"] or user["A"] == 0]
        assert [result["N"] for result in await desk.results(text)] == expected
        assert [result["N"] for result in await desk.results(text + " limit 30")] == expected[:30]

    desk(body)


def test_a_native_plan_finds_what_is_more_like_this_as_python_does(desk: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    dice = random.Random(14)
    words = [*(f"wörd{number}" for number in range(30)), "the", "7"]
    conditions = [
        "moreLikeThis(id() = $id, $options)",
        "moreLikeThis($json, $options) order by score(), Age",
        "Age > 0 and moreLikeThis(id() = $id) and not Kind = 'Tea'",
        "moreLikeThis(id() = $id, $options) and Age = 1 order by Kind limit 1, 5",
    ]

    def write_note() -> dict[str, Any]:
        texts = {name: " ".join(dice.choices(words, k=dice.randrange(9))) for name in ("Title", "Text")}
        kind = dice.choice(["Tea", "7", "2024-05-01T00:00:00", "", None])
        return texts | {"Kind": kind, "Tags": dice.sample(words, 2), "Age": dice.randrange(3)}

    async def body(desk: Desk) -> None:
        notes = [write_note() | {"@metadata": {"@collection": "Notes"}} for _ in range(120)]
        commands = [{"Type": "PUT", "Id": f"notes/{number}", "Document": note} for number, note in enumerate(notes)]
        await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": commands}, status=201)
        await desk.put("stop", "Setups", StopWords=words[:9])
        maps = "from n in docs.Notes select new { n.Title, n.Text, n.Kind, n.Tags, n.Age }"
        await desk.define("Notes", maps, Fields={"Title": {"Indexing": "Search"}, "Text": {"Indexing": "Search"}})
        await settled(desk)
        for condition in conditions * 15:
            options = {
                "Fields": dice.choice([None, ["text"], ["Title", "Text"], ["Kind", "Tags"], ["Lacking"]]),
                "Boost": dice.random() < 0.5,
                "BoostFactor": dice.choice([0, 0.3, 2]),
                "MaximumQueryTerms": dice.choice([None, 0, 3]),
                "StopWordsDocumentId": dice.choice([None, "stop"]),
            }
            parameters = {"id": f"NOTES/{dice.randrange(120)}", "json": json.dumps(write_note()), "options": options}
            text = f"from index 'Notes' where {condition}"
            in_python = await desk.ask(text, flags=IN_PYTHON, p=parameters)
            with monkeypatch.context() as patches:
                patches.setattr(IndexedQuery, "_like", None)
                response, _ = await run_counted(desk, text, **parameters)
                assert response | TIMES == in_python | TIMES, (text, parameters)

    desk(body)


def test_more_like_this_counts_each_of_many_words(desk: Run) -> None:
    dice = random.Random(11)
    words = [f"wörd{number}" for number in range(60)]
    texts = [words, *([dice.choice(words)] for _ in range(90))]
    counts = {word: sum(word in text for text in texts) for word in words}
    options = {"MinimumDocumentFrequency": 3, "MaximumDocumentFrequency": 4, "MaximumQueryTerms": 60}

    async def body(desk: Desk) -> None:
        commands = []
        for number, text in enumerate(texts):
            document = {"N": number, "Text": " ".join(text), "@metadata": {"@collection": "Notes"}}
            commands.append({"Type": "PUT", "Id": f"notes/{number}", "Document": document})
        await desk.api.json("POST", "/databases/db/bulk_docs", {"Commands": commands}, status=201)
        fields = {"Text": {"Indexing": "Search"}}
        await desk.define("Texts", "from n in docs.Notes select new { n.Text }", Fields=fields)
        await settled(desk)
        query = "from index 'Texts' where moreLikeThis(id() = 'notes/0', $options)"
        results = await desk.results(query, p={"options": options})
        expected = {number for number, text in enumerate(texts) if number and counts[text[0]] in (3, 4)}
        assert expected and {result["N"] for result in results} == expected

    desk(body)

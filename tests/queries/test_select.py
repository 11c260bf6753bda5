"""What the results of a `select` hold, and what their properties are called."""

from __future__ import annotations

import random
from typing import Any

import pytest

from tests.queries.conftest import Desk
from tests.queries.helpers import repeated

Run = Any


async def put_users(desk: Desk) -> None:
    await desk.put("users/1", "Users", name="Ada", boss="users/2", address={"city": "Oslo"})
    await desk.put("users/2", "Users", name="Bob", boss="users/9")


def test_names_of_what_is_selected(desk: Run) -> None:
    """A field is called by its path, without an alias; `id()` by itself. What a loaded document lacks is left out."""

    async def test(desk: Desk) -> None:
        await put_users(desk)
        assert await desk.results("from Users as u select id(), u.name, address.city, null limit 1") == [
            {"id()": "users/1", "name": "Ada", "address.city": "Oslo", "null": None}
        ]
        assert await desk.results("from Users as u load u.boss as b select b.name, u.name as own") == [
            {"name": "Bob", "own": "Ada"}, {"own": "Bob"}
        ]  # fmt: skip
        answer = await desk.ask("from Users as u load u.boss as b select b")
        assert [each.get("name") for each in answer["Results"]] == ["Bob", None]
        assert answer["Results"][1]["@metadata"]["@id"] == "users/2"

    desk(test)


def test_arrays_of_loaded_documents(desk: Run) -> None:
    """They have fields of several values, and each is a result when nothing else is selected."""

    async def test(desk: Desk) -> None:
        await desk.put("teams/1", "Teams", members=["users/1", "users/2"])
        await desk.put("teams/2", "Teams", members=[])
        await put_users(desk)
        teams = "from Teams as t load t.members as m[] select "
        assert await desk.results(teams + "m[].name, id() as id") == [
            {"name": ["Ada", "Bob"], "id": "teams/1"}, {"name": [], "id": "teams/2"}
        ]  # fmt: skip
        for selected in ("m", "m[]", "m as x"):
            answer = await desk.ask(teams + selected)
            assert [each["name"] for each in answer["Results"]] == ["Ada", "Bob"]
            assert (answer["TotalResults"], answer["SkippedResults"]) == (3, 1)

    desk(test)


@pytest.mark.parametrize(
    "select",
    [
        "{ Part: m.Text.substring(1, 4), Author: a.Name, Team: t.Name }",
        "{ Part: typeof m == 'object' && m.Text.substring(1, 4), Author: a.Name, Team: t.Name }",
    ],
    ids=["native steps", "script engine"],
)
def test_rows_that_load_the_same_documents(desk: Run, select: str) -> None:
    """Ids repeat, differ in case, or name nothing. A few rows have values that native steps leave to the engine."""
    dice = random.Random(3)
    teams = {"teams/1": "Größe", "teams/2": "@all"}
    users = {f"users/{number}": (f"名前 {number}", f"teams/{number % 3}") for number in range(5)}
    authors = [*users, "USERS/1", "users/9", "", None, 7]
    texts = ["hello there", "", 'é\n"quoted"', "x@beside:", "a\x01bcd"]
    messages = [(dice.choices(texts, [9, 3, 9, 0.3, 1])[0], dice.choice(authors)) for _ in range(40)]

    async def test(desk: Desk) -> None:
        for id, name in teams.items():
            await desk.put(id, "Teams", Name=name)
        for id, (name, team) in users.items():
            await desk.put(id, "Users", Name=name, Team=team)
        expected = []
        for number, (text, author) in enumerate(messages):
            await desk.put(f"messages/{number:02}", "Messages", Text=text, Author=author)
            author_name, team_id = users.get(str(author).lower(), (None, ""))
            expected.append({"Part": text[1:4], "Author": author_name, "Team": teams.get(team_id)})
        query = f"from Messages as m load m.Author as a, a.Team as t select {select}"
        assert await repeated(desk, query) == expected
        for start in range(0, len(messages), 8):
            assert await repeated(desk, f"{query} limit {start}, 8") == expected[start : start + 8]

    desk(test)


def test_a_script_that_changes_a_loaded_document_does_so_for_one_row(desk: Run) -> None:
    async def test(desk: Desk) -> None:
        await desk.put("tallies/1", "Tallies", Count=1)
        for number in range(3):
            await desk.put(f"votes/{number}", "Votes", Tally="tallies/1")
        function = "declare function f(v, t) { t.Count += 1; return { Count: t.Count } }"
        query = f"{function} from Votes as v load v.Tally as t select f(v, t)"
        assert await repeated(desk, query) == [{"Count": 2}] * 3

    desk(test)


def test_metadata_of_a_result_that_holds_a_document(desk: Run) -> None:
    """The result has its own metadata beside that of the document within it."""

    async def test(desk: Desk) -> None:
        await put_users(desk)
        answer = await desk.ask("from Users as u load u.boss as b select { name: u.name, b } limit 1")
        (found,) = answer["Results"]
        assert (found["@metadata"]["@id"], found["b"]["@metadata"]["@id"]) == ("users/1", "users/2")

    desk(test)


@pytest.mark.parametrize(
    "text",
    [
        "from Users select name, address as name",
        "from Users select name, name",
        "from Users as u load u.boss as b select b.name, u.name",
        "from Users group by name select count(), count()",
    ],
)
def test_one_name_twice_is_refused(desk: Run, text: str) -> None:
    """A result cannot hold two properties of one name, so the query fails and names it."""

    async def test(desk: Desk) -> None:
        await put_users(desk)
        error = await desk.ask(text, status=400)
        assert error["Type"].endswith("InvalidQueryException") and "Duplicate alias" in error["Message"]

    desk(test)


def test_everything_is_selected(desk: Run) -> None:
    """`select *` gives whole documents."""

    async def test(desk: Desk) -> None:
        await put_users(desk)
        whole = await desk.results("from Users")
        assert await desk.results("from Users select *") == await desk.results("from Users select distinct *") == whole
        assert await desk.results("from Users where name = 'Ada' select * limit 1") == whole[:1]

    desk(test)

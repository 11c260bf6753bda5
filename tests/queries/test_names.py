"""Names of properties with dots or digits, and keywords as names, reach every clause."""

from __future__ import annotations

import pytest

from pynori.rql import format_query, parse
from tests.queries.conftest import Desk
from tests.queries.helpers import Run, refusal, repeated


def test_a_property_with_a_dot_in_its_name(desk: Run) -> None:
    """It is found, ordered, selected, grouped and filtered by, in quotes or not, also beside its first name."""

    async def body(desk: Desk) -> None:
        rows = {
            "a": {"ship.city": "Bern", "Petal.Length": 9, "in": {"größe.cm": {"x": 1}}, "l.s": [{"p.q": 1}]},
            "b": {"ship.city": "Rome", "Petal.Length": 10, "Petal": "text", "ship": None, "l.s": [{"p.q": 2}]},
            "c": {"ship": {"city": "Bern"}, "Petal.Length": 1.5},
            "d": {"ship": {"name": "x"}, "ship.city": "Oslo", "ref.id": "a"},
        }
        for id, fields in rows.items():
            await desk.put(id, "I", **fields)
        for city, length in (("ship.city", "Petal.Length"), ("'ship.city'", "'Petal.Length'")):
            for a, b in ((city, length), (f"i.{city}", f"i.{length}")):
                conditions = {
                    f"{a} = 'Bern'": "ac", f"{a} in ('Rome', 'Oslo')": "bd", f"{a} = null": "", f"{b} > 4": "ab",
                    f"{b} between 1 and 9": "ac", f"startsWith({a}, 'o')": "d", f"not exists({b})": "d",
                }  # fmt: skip
                for condition, wanted in conditions.items():
                    for clause in ("where", "filter"):
                        text = f"from I as i {clause} {condition}"
                        assert sorted(await repeated(desk, text)) == list(wanted), text
                assert await repeated(desk, f"from I as i where search({a}, 'rome')") == ["b"]
                assert await repeated(desk, f"from I as i order by {b} as double desc") == list("bacd")
                cities = [{"ship.city": each} for each in ("Bern", "Rome", "Bern", "Oslo")]
                assert await repeated(desk, f"from I as i select {a}") == cities
                groups = await repeated(desk, f"from I as i group by {a} select key() as k, sum({b}) as s")
                assert groups == [{"k": "Bern", "s": 10.5}, {"k": "Oslo", "s": 0}, {"k": "Rome", "s": 10}]
                (facet,) = await repeated(desk, f"from I as i select facet({a})")
                assert [each["Count"] for each in facet["Values"]] == [2, 1, 1]
        assert await repeated(desk, "from I where 'in'.'größe.cm'.x = 1") == ["a"]
        assert await repeated(desk, "from I where l.s[].p.q = 2") == ["b"]
        assert await repeated(desk, "from I where id() = 'b' select l.s[].p.q as v") == [{"v": [2]}]
        assert await repeated(desk, "from I as i where id() = 'd' load i.'ref.id' as r select r.'ship.city' as c") == [
            {"c": "Bern"}
        ]
        for _ in range(3):
            assert list((await desk.ask("from I where id() = 'd' include 'ref.id'"))["Includes"]) == ["a"]

    desk(body)


def test_quotes_choose_between_a_dotted_and_a_nested_property(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("a", "I", **{"ship.city": "Rome", "ship": {"city": "Oslo"}})
        for clause in ("where", "filter"):
            for path, own, other in (("i.'ship.city'", "Rome", "Oslo"), ("i.ship.city", "Oslo", "Rome")):
                assert await repeated(desk, f"from I as i {clause} {path} = '{own}'") == ["a"]
                assert await repeated(desk, f"from I as i {clause} {path} = '{other}'") == []
                assert await repeated(desk, f"from I as i select {path} as c") == [{"c": own}]

    desk(body)


def test_digits_as_names_and_underscores_in_numbers(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("a", "U", M={"1": 5, "2b": {"3": 7}}, Age=10_000)
        await desk.put("b", "U", M={"1": 6}, Age=9_999)
        for condition in ("M.1 = 5", "M.2b.3 = 7", "'M'.1 = 5", "M.'2b'.3 = 7", "Age > 9_999", "Age > 9_999.5"):
            for clause in ("where", "filter"):
                assert await repeated(desk, f"from U {clause} {condition}") == ["a"], condition
        assert await repeated(desk, "from U order by M.1 desc select M.1") == [{"M.1": 6}, {"M.1": 5}]
        doubled = "declare function f(n) { return n * 2 } from U as u select f(u.M.1) as n"
        assert await repeated(desk, doubled) == [{"n": 10}, {"n": 12}]
        assert await repeated(desk, "from U group by 1 select count(), sum(Age)") == [{"Count": 2, "Age": 19_999}]

    desk(body)


@pytest.mark.parametrize("text", ["from U as u where u.'a.b'.c = 1", "from U where M.1.2b = 1", "from U group by 1"])
def test_formatting_keeps_names(text: str) -> None:
    formatted = format_query(parse(text))
    assert parse(formatted) == parse(text) and ("'a.b'" in formatted) == ("'a.b'" in text)


def test_a_missing_collection_is_not_taken_from_the_next_clause(desk: Run) -> None:
    async def body(desk: Desk) -> None:
        await desk.put("a", "Where")
        await desk.put("b", "Order")
        for text in ("from where", "from WHERE", "from select Name"):
            assert "name of a collection" in await refusal(desk, text)
        assert (await desk.ids("from 'where'"), await desk.ids("from Order")) == (["a"], ["b"])
        assert "needs a group by" in await refusal(desk, "from Order select key()")

    desk(body)

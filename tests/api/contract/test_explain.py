"""`Selection.explain` says what a read of the selection really does."""

import asyncio
from dataclasses import dataclass
from datetime import time

import pydantic
import pytest

import pynori
from pynori import Explanation
from pynori.api.querying.rows import Row


@dataclass
class Shop:
    city: str
    rank: int
    opens: time


class Account(pydantic.BaseModel):
    name: str
    level: int

    @pydantic.field_validator("name")
    @classmethod
    def strip(cls, name: str) -> str:
        return name.strip()


@pytest.fixture
def shops(db: pynori.Database) -> pynori.Collection[Shop]:
    shops = db.collection(Shop)
    shops.put_many([Shop("Ulm" if rank % 2 else "Jena", rank, time(rank % 24)) for rank in range(60)])
    return shops


@pytest.fixture
def decoded_rows(monkeypatch: pytest.MonkeyPatch) -> list[Row]:
    rows: list[Row] = []
    read = Row._read
    monkeypatch.setattr(Row, "_read", lambda row: (rows.append(row), read(row))[1])
    return rows


def run(selection: pynori.Selection[Shop], shops: pynori.Collection[Shop], count: int) -> None:
    """Read a selection several times. A write comes before each, since a cached result is not a run."""
    for _ in range(count):
        shops.put(Shop("Gera", 0, time(0)))
        selection.all()


def test_a_scan_becomes_a_value_index_by_runs_and_not_by_explanations(shops) -> None:
    S = shops.fields
    best = shops.where(S.city == "Ulm").order_by(-S.rank).limit(3)
    for _ in range(5):
        assert best.explain() == Explanation("scan", wanted_index="city, -rank")
    run(best, shops, 1)
    assert best.explain().source == "scan"
    for _ in range(2):
        run(best, shops, 1)
    assert best.explain() == Explanation("value index", ("city, -rank",))
    assert str(best.explain()) == "reads the value index on (city, -rank)"


def test_each_alternative_names_its_index(shops) -> None:
    S = shops.fields
    either = shops.where((S.city == "Ulm") | (S.rank == 4))
    run(either, shops, 6)
    assert either.explain() == Explanation("value index", ("city", "rank"))


def test_a_unique_field_is_read_through_its_rule(db: pynori.Database) -> None:
    users = db.collection("Users", unique=["email"])
    users.put({"email": "a@example.com"})
    assert users.where(users.fields.email == "a@example.com").explain() == Explanation("value index", ("email",))


def test_an_rql_index_is_named_once_it_exists(db: pynori.Database, shops) -> None:
    selection = shops.where("rank > 50")
    for _ in range(5):
        assert selection.explain() == Explanation("scan")
    assert db.indexes() == {}
    run(selection, shops, 2)
    assert selection.explain() == Explanation("RQL index")
    assert db.indexes() == {}
    name = selection.all().index
    assert selection.explain() == Explanation("RQL index", (name,))


def test_reads_without_an_index(db: pynori.Database, shops) -> None:
    assert shops.where().explain() == Explanation("scan")
    assert shops.where("id() = 'shops/1'").explain() == Explanation("ids")
    assert shops.where().limit(0).explain() == Explanation("nothing")
    missing = db.collection("Missing")
    assert missing.where(missing.fields.a == 1).explain() == Explanation("scan")


def test_the_condition_that_the_client_tests_is_named(shops, decoded_rows) -> None:
    S = shops.fields
    selection = shops.where(S.city == "Ulm", S.opens > time(22))
    explanation = selection.explain()
    assert explanation.tested_in_client == ("datetime.time(22, 0) < opens",)
    assert "because of `datetime.time(22, 0) < opens`" in str(explanation)
    assert not decoded_rows
    assert len(selection.all()) == 2
    assert len(decoded_rows) == 30


def test_the_key_that_the_client_sorts_by_is_named(shops, decoded_rows) -> None:
    S = shops.fields
    selection = shops.where().order_by(S.city, S.opens).limit(2)
    assert selection.explain() == Explanation("scan", sorted_in_client=("opens",))
    assert len(selection.all()) == 2
    assert len(decoded_rows) == 60


def test_an_rql_index_sorts_only_a_page(shops) -> None:
    selection = shops.where("rank > 5").order_by(shops.fields.rank)
    assert selection.limit(3).explain().sorted_in_client == ()
    assert selection.explain().sorted_in_client == ("rank",)


def test_only_the_field_with_a_validator_is_a_cause(memory: pynori.Database) -> None:
    accounts = memory.collection(Account)
    accounts.put(Account(name="ada", level=1))
    A = accounts.fields
    assert accounts.where(A.level == 1).explain() == Explanation("scan", wanted_index="level")
    assert accounts.where(A.level == 1, A.name.endswith("a")).explain().tested_in_client == ("name ends with 'a'",)


def test_a_reader_a_session_and_asyncio_can_explain(tmp_path) -> None:
    with pynori.open(tmp_path) as db:
        db.collection("Notes").put({"a": 1})
        condition = db.collection("Notes").fields.a == 1
        expected = Explanation("scan", wanted_index="a")
        assert db.transaction(lambda session: session.where("Notes", condition).explain()) == expected

    async def explain() -> Explanation:
        async with pynori.aopen(tmp_path, read_only=True) as db:
            return await db.collection("Notes").where(condition).explain()

    assert asyncio.run(explain()) == expected

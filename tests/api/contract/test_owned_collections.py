"""Prefixes are as exact as keys, and a unique rule is either stored and enforced, or refused."""

import asyncio

import pytest

import pynori
from pynori.errors import DuplicateValue, InvalidArgument


def test_a_scan_does_not_take_another_spelling_of_a_key_for_its_prefix(db):
    for number in range(6):
        db.put(f"shares/{'aB3x' if number % 2 else 'Ab3X'}/files/{number}", {"n": number}, collection="Files")

    def numbers(prefix, **bounds):
        return [document["n"] for document in db.scan(prefix=prefix, **bounds)]

    assert numbers("shares/Ab3X/") == numbers("Shares/Ab") == [0, 2, 4]
    assert numbers("shares/aB3x/", skip=1, limit=1) == [3]
    assert numbers("shares/aB3x/", limit=0) == numbers("shares/ab3x/") == []
    assert numbers("shares/") == list(range(6))


def test_a_scan_ignores_the_case_of_a_whole_name_with_a_slash(db):
    id = db.collection("Sales/Orders").put({}, id="Ab")
    assert [document.id for document in db.scan(prefix="sales/orders/A")] == [id]
    assert list(db.scan(prefix="sales/orders/a")) == []


def test_asyncio_and_snapshots_scan_by_exact_prefixes_too(tmp_path):
    async def scan():
        async with pynori.aopen(tmp_path) as db:
            return [document.id async for document in db.scan(prefix="shares/Ab")]

    with pynori.open(tmp_path) as db:
        db.put("shares/aB/1", {})
        db.put("shares/Ab/2", {})
        with db.snapshot() as snapshot:
            assert [document.id for document in snapshot.scan(prefix="shares/Ab")] == ["shares/Ab/2"]
    assert asyncio.run(scan()) == ["shares/Ab/2"]


@pytest.mark.parametrize("path", ["lines[].sku", "lines[0].sku"])
def test_a_rule_on_a_path_into_a_list_is_refused(memory, path):
    for field in path, memory.collection("Carts").fields[path]:
        with pytest.raises(InvalidArgument, match="lead through one"):
            memory.collection("Carts", unique=[field])


def test_asyncio_stores_a_declaration_without_a_write(url):
    async def declare(*names, error=None):
        async with pynori.aopen(url) as db:
            db.collection("Users", unique=list(names), indexes=["age"])
            if error is not None:
                raise error

    async def declare_again():
        async with pynori.aopen(url) as db:
            await db.collection("Users", unique=["mail"]).put({"mail": "c"})
            await db.delete_index("Unique/Users/mail")
            db.collection("Users", unique=["mail"])

    with pynori.open(url) as db:
        db.collection("Users").put_many([{"mail": "a", "city": "Ulm"}, {"mail": "b", "city": "Ulm"}])
        asyncio.run(declare("mail"))
        with pytest.raises(DuplicateValue):
            asyncio.run(declare("mail", "city", "code"))
        assert "Unique/Users/code" in db.catalog()["Users"].unique
        db.delete_index("Unique/Users/code")
        asyncio.run(declare_again())
        with pytest.raises(KeyError):
            asyncio.run(declare("city", error=KeyError()))
        assert db.catalog()["Users"] == ({"Unique/Users/mail": ("mail",)}, {"Values/Users/age": ("age",)})

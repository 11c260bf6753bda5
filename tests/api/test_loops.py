"""A loop keeps about one step of documents in memory, and still sees one snapshot in the order of `all`."""

import asyncio
import os
import tempfile
import tracemalloc
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest

import pynori
from pynori import limits
from pynori.api.aio import AsyncDatabase
from pynori.api.spool import Spool
from pynori.errors import BadRequest, DocumentDoesNotFit
from pynori.queries.results import execution
from pynori.security import sodium

TEXT = "x" * 20_000


@dataclass
class Note:
    n: int
    text: str
    rank: int | str | None = 0
    id: str | None = None


@pytest.fixture(params=["memory", "joined", "server", "shards"])
def db(request, tmp_path, server, monkeypatch) -> Iterator[pynori.Database]:
    for module in (limits, execution):
        monkeypatch.setattr(module, "STEP_SIZE_BYTES", 200_000)
    if request.param == "joined":
        with pynori.open(tmp_path / "db"), pynori.open(tmp_path / "db") as database:
            yield database
    elif request.param == "memory":
        yield request.getfixturevalue("memory")
    else:
        shards = 3 if request.param == "shards" else 0
        with server.database(shards) as name, pynori.open(f"{server.url}/{name}") as database:
            yield database


def peak_of(run: Callable[[], object]) -> int:
    tracemalloc.start()
    try:
        run()
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.parametrize("kind", [dict, Note])
def test_a_long_loop_gives_what_all_gives(db, kind):
    ranks = [3, None, "b", 1, "A", 2]
    db.collection("Notes").put_many({"n": n, "text": f"w{n % 2} {TEXT}", "rank": ranks[n % 6]} for n in range(200))
    notes = db.collection("Notes" if kind is dict else Note)
    N = notes.fields
    conditions = [(), (N.n >= 10,), (N.n + 1 > 20,), ("n >= 10",), (N.text.search("w1") | (N.n < 40),)]
    for condition in conditions:
        for order in [(), (-N.n,), (N.rank, -N.n)]:
            selection = notes.where(*condition).order_by(*order)
            for page in (selection, selection.offset(7).limit(90)) if order else (selection,):
                expected = list(page.all())
                assert len(expected) >= 90
                assert list(page) == expected, page


@pytest.mark.parametrize("is_async", [False, True])
def test_the_peak_of_a_loop_is_a_fraction_of_its_documents(db, is_async):
    notes = db.collection(Note)
    notes.put_many(Note(n, "x" * 400_000) for n in range(100))
    async_notes = AsyncDatabase(db).collection(Note)

    async def count(source) -> int:
        return sum([1 async for _ in source])

    def loop(source) -> None:
        assert (asyncio.run(count(source)) if is_async else sum(1 for _ in source)) == 100

    N = notes.fields
    source = async_notes if is_async else notes
    loop(source.where(N.n >= 0))  # This imports the modules.
    for selection in (source, source.where(N.n >= 0), source.where("n >= 0").order_by(-N.n), source.where()):
        assert peak_of(lambda selection=selection: loop(selection)) < 20_000_000, selection


def test_a_long_loop_does_not_see_the_writes_of_its_body(db):
    notes = db.collection(Note)
    ids = notes.put_many(Note(n, TEXT) for n in range(100))
    seen = []
    for note in notes.where(notes.fields.n >= 0).order_by(notes.fields.n):
        if not seen:
            notes.delete(ids[-1])
            notes.update(ids[-2], n=-1)
        notes.put(Note(note.n + 1_000, ""))
        seen.append(note.n)
    assert seen == list(range(100))


def test_a_long_loop_sees_one_snapshot_beside_a_writer(db, monkeypatch):
    notes = db.collection(Note)
    ids = notes.put_many(Note(n, TEXT) for n in range(100))
    add = Spool.add

    def add_and_write(spool, record):
        with db.batch() as batch:
            rank = notes.get(ids[0]).rank + 1
            for n in (0, 99):
                notes.put(Note(n, TEXT, rank), id=ids[n], batch=batch)
        return add(spool, record)

    monkeypatch.setattr(Spool, "add", add_and_write)
    first, *others, last = notes.where(notes.fields.n >= 0).order_by(notes.fields.n)
    assert (first.rank, len(others)) == (last.rank, 98)


def test_an_invalid_match_raises_before_a_long_loop_begins(db):
    db.collection("Notes").put_many([{"n": n, "text": TEXT} for n in range(100)] + [{"n": 100}])
    notes = db.collection(Note)
    selection = notes.where(notes.fields.n >= 0)
    with pytest.raises(DocumentDoesNotFit):
        iter(selection)
    assert len(list(selection.skip_invalid())) == 100


def test_a_short_loop_is_one_request(url, requests_of):
    with pynori.open(url) as db:
        notes = db.collection(Note)
        notes.put_many(Note(n, "") for n in range(2_000))
        routes = requests_of(db)
        assert len(list(notes.where(notes.fields.n >= 0).order_by(-notes.fields.n))) == 2_000
        assert routes == ["queries"]


def test_a_spool_is_encrypted_and_falls_back_to_memory(monkeypatch, tmp_path):
    spool = Spool()
    place = spool.add(b"secret")
    assert spool.read(place) == b"secret"
    assert b"secret" not in os.pread(spool._descriptor, 1_000, 0)
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    spool = Spool()
    assert spool.read(spool.add(b"secret")) == b"secret"


def test_a_spool_writes_nothing_that_it_must_but_cannot_encrypt(monkeypatch):
    def lacking():
        raise BadRequest("PyNaCl is not installed")

    monkeypatch.setattr(sodium, "sodium", lacking)
    assert Spool(needs_cipher=True).add(b"secret") == b"secret"
    assert Spool().add(b"plain") == (0, 5)

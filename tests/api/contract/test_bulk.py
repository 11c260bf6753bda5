"""Scans with bounds, and `put_many` over several transactions."""

import asyncio
from dataclasses import dataclass

import msgspec
import pytest

import pynori
from pynori import limits
from pynori.client import node
from pynori.errors import DocumentDoesNotFit, DuplicateValue, InvalidArgument, InvalidJson, LimitExceeded


@dataclass
class Item:
    key: str
    count: int = 0


@dataclass
class Numbered:
    id: int


@dataclass
class Named:
    id: str


@pytest.fixture(autouse=True)
def short_transactions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "PUT_MANY_DOCUMENTS", 3)


def test_a_scan_with_bounds_is_a_slice_of_the_whole_scan(db: pynori.Database) -> None:
    """The counters for new ids, which a server keeps under Raven/Hilo/, sort between these documents."""
    rows = [{"number": number} for number in range(4)]
    db.collection("Rabbits").put_many(rows)
    first_rook = min(db.collection("Rooks").put_many(rows))  # On shards, a long `put_many` skips numbers.
    sources = [
        ({}, 8),
        ({"prefix": "r"}, 8),
        ({"prefix": "RAVEN/hilo/r"}, 0),
        ({"prefix": "rooks/", "start_after": f"{first_rook[:-1]}Z"}, 3),
        ({"collection": "rooks"}, 4),
        ({"newest_first": True}, 8),
        ({"newest_first": True, "collection": "rooks"}, 4),
    ]
    for source, count in sources:
        ids = [document.id for document in db.scan(**source)]
        assert len(ids) == count, source
        for skip, limit in [(0, 0), (0, 5), (1, 2), (2, None), (5, 9), (1, 2**31), (1, 2**64), (2**64, 1)]:
            page = [document.id for document in db.scan(**source, skip=skip, limit=limit)]
            assert page == ids[skip:][:limit], (source, skip, limit)
    scanned = next(db.scan(prefix="rooks/", limit=1))
    for name in (name for name in pynori.Document.__slots__ if not name.startswith("_")):
        assert getattr(scanned, name) == getattr(db.get(scanned.id), name)


def test_a_scan_takes_a_special_name_for_one_collection(db: pynori.Database) -> None:
    names = ["@empty", "@All_Docs", "@other"]
    for number in range(9):
        db.put(str(number), {}, collection=names[number % 3])
    for name, ids in zip([*map(str.lower, names), "", "@none"], ["036", "147", "258", "", ""], strict=True):
        for newest_first, expected in [(False, ids), (True, ids[::-1])]:
            for skip, limit in [(0, None), (1, 1), (1, None)]:
                scan = db.scan(collection=name, skip=skip, limit=limit, newest_first=newest_first)
                assert "".join(document.id for document in scan) == expected[skip:][:limit], (name, skip, limit)


def test_a_collection_is_scanned_in_the_order_of_its_changes(db: pynori.Database) -> None:
    ids = [f"rows/{number * 5 % 12}" for number in range(13)]
    for id in ids:
        db.put(id, {}, collection="Rows")
    assert [row.id for row in db.scan(collection="Rows")] == ids[1:]
    assert [row.id for row in db.scan(collection="Rows", skip=3, limit=5)] == ids[4:9]


def test_rows_get_the_ids_that_their_keys_name(db: pynori.Database) -> None:
    items = db.collection("Items")
    db.put("e", {"old": True}, collection="Items")
    rows = [{"key": key} for key in ("a", 7, "b", "x/1", "x/2", "x/3", "d", "e", "f", "é", "y/1", 8)]
    ids = items.put_many(rows, id="key")
    assert ids == ["e" if row["key"] == "e" else f"items/{row['key']}" for row in rows]
    assert items.get_many(ids) == rows
    assert items.get_many(items.put_many([{"id": "items/z", "n": 1}], id="id")) == [{"n": 1}]
    assert db.collection(Numbered, "N").put_many([Numbered(1), Numbered(2)]) == ["n/1", "n/2"]
    keys = ["m/1", "m/2", "m/3", "short"]
    assert db.collection(Named, "M").put_many(list(map(Named, keys))) == [*keys[:3], "m/short"]


def test_an_error_in_a_later_transaction_names_its_row_and_keeps_the_earlier_ones(db: pynori.Database) -> None:
    items = db.collection(Item)
    flaws = [
        (Item("e", "many"), DocumentDoesNotFit),
        (Item("e", object()), InvalidArgument),
        (Item(""), InvalidArgument),
        (Item("items/e|"), InvalidArgument),
        (Item("e/" + "e" * 600), LimitExceeded),
    ]
    for count, (flawed, error) in enumerate(flaws):
        rows = [Item(key, count) for key in "abcdefg"]
        rows[4] = flawed
        with pytest.raises(error) as caught:
            items.put_many(rows, id="key")
        assert caught.value.__notes__ == ["This is row 5, counted from 1. The first 3 rows are stored."]
        assert items.get_many(list("abcdg")) == [*rows[:3], None, None]


def test_nothing_is_stored_after_a_refused_transaction(url: str) -> None:
    with pynori.open(url) as db:
        users = db.collection("Users", unique=["name"])
        with pytest.raises(DuplicateValue, match="one of rows 4 to 6,"):
            users.put_many([{"name": name} for name in "abcdafghi"])
        assert [user["name"] for user in users] == list("abc")


@dataclass
class Path:
    steps: list[int]
    id: str | None = None


def test_a_value_is_stored_as_it_was_yielded(db: pynori.Database) -> None:
    steps = [0]

    def reused(make):
        for steps[0] in range(7):
            yield make()

    expected = [[number] for number in range(7)]
    rows = db.collection("Rows")
    for column in (None, "key"):
        ids = rows.put_many(reused(lambda: {"steps": steps, "key": steps[0]}), id=column)
        assert [row["steps"] for row in rows.get_many(ids)] == expected
    paths = db.collection(Path)
    path = Path(steps)
    for make in (lambda: path, lambda: Path(steps, f"p{steps[0]}")):
        assert [row.steps for row in paths.get_many(paths.put_many(reused(make)))] == expected
    fresh = list(map(Path, expected))
    assert paths.put_many(iter(fresh)) == [row.id for row in fresh]


def test_an_async_iterator_may_reuse_its_value_and_has_its_bad_row_named() -> None:
    async def reused():
        row = {}
        for row["n"] in (0, 1, 2, 3, object()):
            yield row

    async def main() -> None:
        async with pynori.aopen("mem://") as db:
            rows = db.collection("Rows")
            with pytest.raises(InvalidArgument, match="row 5,"):
                await rows.put_many(reused())
            assert [row["n"] async for row in rows.scan()] == [0, 1, 2]

    asyncio.run(main())


def test_an_object_may_be_reused_from_the_last_row_of_a_transaction_on(memory: pynori.Database) -> None:
    def rows():
        yield from (Path([0]), Path([1]))
        path = Path([2])
        for path.steps[0] in range(2, 8):
            yield path

    paths = memory.collection(Path)
    paths.put_many(rows())
    assert [path.steps[0] for path in paths] == list(range(8))


def test_a_reused_object_never_replaces_the_document_of_an_earlier_transaction(memory: pynori.Database) -> None:
    pool = [Path([0]) for _ in range(4)]

    def rows():
        for number in range(8):
            pool[number % 4].steps[0] = number
            yield pool[number % 4]

    paths = memory.collection(Path)
    with pytest.raises(InvalidArgument, match=r"(?s)Yield a new object.*row 5,.*The first 3 rows are stored"):
        paths.put_many(rows())
    assert [path.steps[0] for path in paths] == [0, 1, 2]


@pytest.mark.parametrize("metadata", [{}, {"@metadata": {"origin": "test"}}])
def test_an_iterator_is_read_in_steps_of_bytes(db: pynori.Database, monkeypatch, metadata) -> None:
    monkeypatch.setattr(limits, "PUT_MANY_DOCUMENTS", 4096)
    monkeypatch.setattr(limits, "PUT_MANY_SIZE_BYTES", 2500)
    notes = db.collection("Notes")
    stored_counts = []

    def rows():
        for _ in range(7):
            stored_counts.append(len(notes))
            yield {"text": "x" * 1000, **metadata}

    assert len(notes.put_many(rows())) == len(notes) == 7
    assert stored_counts == [0, 0, 0, 3, 3, 3, 6]


def test_an_async_iterator_is_read_in_steps_of_bytes(monkeypatch) -> None:
    monkeypatch.setattr(limits, "PUT_MANY_DOCUMENTS", 4096)
    monkeypatch.setattr(limits, "PUT_MANY_SIZE_BYTES", 2500)
    stored_counts = []

    async def rows(notes):
        for _ in range(7):
            stored_counts.append(await notes.count())
            yield {"text": "x" * 1000}

    async def main() -> None:
        async with pynori.aopen("mem://") as db:
            notes = db.collection("Notes")
            assert len(await notes.put_many(rows(notes))) == 7

    asyncio.run(main())
    assert stored_counts == [0, 0, 0, 3, 3, 3, 6]


@dataclass
class Blocking:
    number: int

    def __post_init__(self) -> None:
        with pytest.raises(RuntimeError, match="no running event loop"):
            asyncio.get_running_loop()


def test_the_code_of_a_class_stays_off_the_loop_of_an_async_iterator() -> None:
    async def rows():
        yield {"number": 1}

    async def main() -> None:
        async with pynori.aopen("mem://") as db:
            assert len(await db.collection(Blocking).put_many(rows())) == 1

    asyncio.run(main())


def test_the_row_with_a_key_of_a_wrong_type_is_named(memory: pynori.Database) -> None:
    with pytest.raises(InvalidArgument, match="row 2,"):
        memory.collection("Rows").put_many([{"key": key} for key in (1, 2.5, 3)], id="key")


def test_the_row_with_invalid_json_is_named(memory: pynori.Database) -> None:
    with pytest.raises(InvalidJson) as caught:
        memory.collection("Sums").put_many([{"sum": 1}, {"sum": msgspec.Raw(b"[1,")}, {"sum": 3}])
    assert caught.value.__notes__ == ["This is row 2, counted from 1. The first 0 rows are stored."]


def test_an_iterator_is_not_read_before_the_earlier_transactions_are_stored(url: str) -> None:
    with pynori.open(url) as db:
        rows = db.collection("Rows")
        rows.put_many({"stored": len(rows)} for _ in range(7))
        assert [row["stored"] for row in rows] == [0, 0, 0, 3, 3, 3, 6]


def test_a_scan_keeps_its_connection_unless_a_part_of_its_response_is_outstanding(url: str, monkeypatch) -> None:
    with pynori.open(url) as db:
        ids = db.collection("Rows").put_many([{"text": "x" * 100_000}] * 9)
        dialled = []
        dial = node.dial_blocking
        monkeypatch.setattr(node, "dial_blocking", lambda *arguments: dialled.append(1) or dial(*arguments))
        for source in ({}, {"prefix": "rows/"}, {"collection": "Rows"}):
            assert [row.id for row in db.scan(**source, limit=2)] == ids[:2]
            assert [row.id for row in db.scan(**source)] == ids
        for number in range(9):
            db.put(f"bare/{number}", {"text": "x" * 100_000}, collection="@empty")
        db.collection("Latest").put({"name": "@hilo"})
        for name in (None, "Rows", "@empty"):
            for newest_first in (False, True):
                assert len(list(db.scan(collection=name, newest_first=newest_first, skip=1, limit=2))) == 2
        assert not dialled
        with db.scan() as scan:
            next(scan)
        assert db.get(ids[3]).id == ids[3]
        assert len(dialled) == 1


def test_a_scan_shows_a_document_whose_id_resembles_a_counter(url: str) -> None:
    with pynori.open(url) as db:
        ids = ["Raven/Hilo/z", db.collection("Rooks").put({})]
        db.put(ids[0], {}, collection="Mine")
        for limit in (None, 1, 2):
            assert [document.id for document in db.scan(limit=limit)] == ids[:limit]

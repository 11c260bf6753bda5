"""What happens between processes and tasks: imports, pools, a holder that leaves, cancellation, and another model."""

import asyncio
import multiprocessing
import pickle
import pydoc
import sys
from pathlib import Path

import pytest

import pynori
from pynori import errors
from tests.api.shop import Product
from tests.embed.compile import run
from tests.waiting import until, wait_until


def test_a_client_loads_no_engine(url: str) -> None:
    program = f"""
import dataclasses, sys, pynori
items = pynori.open({url!r}).collection(dataclasses.make_dataclass("Item", [("n", int)]), unique=["n"])
key = items.put({{"n": 1}})
assert items.update(key, n=2) == items.get(key) == items.where(items.fields.n > 1).first()
print([name for name in sys.modules if name.startswith(("pynori_core", "numpy"))])
"""
    done = run(sys.executable, "-c", program)
    assert done.stdout == "[]\n", done.stderr


def sell(products: pynori.Collection[Product]) -> float:
    return products.increment(1, price=1).price


@pytest.mark.filterwarnings("ignore:This process:DeprecationWarning")
def test_a_collection_goes_to_a_pool(tmp_path: Path, memory: pynori.Database) -> None:
    with pynori.open(tmp_path / "a" / "b") as db, multiprocessing.get_context("fork").Pool(2) as pool:
        db.collection(Product).put(Product("Tea", 0), id=1)
        assert sorted(pool.map(sell, [db.collection(Product)] * 4)) == [1, 2, 3, 4] and pool.map(len, [db]) == [1]
    with pytest.raises(TypeError, match="in-memory"):
        pickle.dumps(memory.collection(Product))


def test_an_iteration_outlives_the_holder(tmp_path: Path) -> None:
    """Also when the loop changes the documents, which moves them to the end of the collection."""
    with pynori.open(tmp_path / "db") as holder, pynori.open(tmp_path / "db") as db:
        rows, seen = db.collection("Rows"), []
        rows.put_many({"n": number} for number in range(600))
        for row in rows:
            seen.append(row["n"])
            if len(seen) == 10:
                rows.update(row.id, touched=True)
                holder.close()
        assert seen == list(range(600))


def test_a_cancelled_query_stops(db: pynori.Database) -> None:
    """Its thread is free at once, although the query would wait a minute for its index."""
    db.put_index("Off", "from u in docs.Users select new { u.n }", State="Disabled")
    db.put("users/1", {"n": 1})
    ended, query = [], db.query

    def noted(text: str) -> None:
        with pytest.raises(errors.OperationCanceled):
            query(text)
        ended.append(text)

    async def steps() -> None:
        db.query = noted
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(pynori.AsyncDatabase(db).query("from index Off"), 0.3)
        await until(lambda: ended, 20)

    asyncio.run(steps())
    assert query("from Users") == [{"n": 1}]


def test_another_model_rebuilds_the_vectors(tmp_path: Path) -> None:
    for letters in ("ab", "ba"):

        def embed(texts: list[str], letters: str = letters) -> list[list[float]]:
            return [[text.count(each) + 0.1 for each in letters] for text in texts]

        with pynori.open(tmp_path / "db", embed=embed) as db:
            notes = db.collection("Notes")
            if not notes:
                notes.put_many([{"text": "aaa"}, {"text": "bbb"}])
            assert notes.nearest("aaa", 1, field=notes.fields.text)[0].value == {"text": "aaa"}
    with pynori.open(tmp_path / "db"), pynori.open(tmp_path / "db", embed=embed) as db:
        asked = "from Notes where vector.search(embedding.text(text), 'a')"
        with pytest.raises(errors.InvalidQuery, match="opened the folder first"):
            db.query(asked)


@pytest.mark.parametrize("value", ["Math.random() + Date.now()", "crypto.randomUUID()"])
def test_the_aggressive_cache_asks_again_about_the_time(url: str, value: str) -> None:
    with pynori.open(url, cache="aggressive") as db:
        db.put("rows/1", {})
        assert len({db.query(f"from Rows select {{ n: {value} }}")[0]["n"] for _ in range(4)}) == 4


def test_small_things(memory: pynori.Database, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)

    async def opened() -> str:
        async with pynori.aopen(":memory:") as db:
            return repr(db.session()) + repr(db.batch())

    assert asyncio.run(opened()) == "AsyncSession(0 objects, 0 requests)AsyncBatch(0 commands)"
    asyncio.run(asyncio.run(pynori.aopen("mem://")).close())
    with pytest.raises(errors.InvalidArgument, match="http"):
        pynori.open("localhost:8080/Shop")
    assert not list(tmp_path.iterdir()) and "Database" in dir(pynori) and "os" not in dir(pynori)
    assert "allow_stale" in pydoc.render_doc(pynori.open) and repr(pynori.Document({"a": 1})) == "{'a': 1}"
    assert isinstance(memory.put("rows/1", {"n": 1}), pynori.WriteResult)
    results = memory.query("from Rows")
    assert results + results == [{"n": 1}] * 2 and results.index({"n": 1}) == 0 and results.index == "collection/Rows"
    with pytest.raises(ZeroDivisionError) as failed:
        memory.collection("Rows").put_many({"n": 1 // (5_000 - number)} for number in range(6_000))
    assert failed.value.__notes__ == ["This is row 5,001, counted from 1. The first 4,096 rows are stored."]


def test_the_aggressive_cache_follows_a_changed_index(url: str) -> None:
    with pynori.open(url) as db, pynori.open(url, cache="aggressive") as eager:
        db.put("parts/1", {"n": 1}, collection="Parts")
        db.put_index("Sizes", "from part in docs.Parts select new { size = part.n }")
        assert eager.query("from index Sizes where size = 2").ids == []
        db.put_index("Sizes", "from part in docs.Parts select new { size = part.n + 1 }")
        wait_until(lambda: eager.query("from index Sizes where size = 2").ids == ["parts/1"])

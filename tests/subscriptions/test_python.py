"""`subscribe` does the same in memory, in a shared folder and on a server."""

import asyncio
import json
import random
import re
import shlex
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

import pytest
from click.testing import CliRunner

import pynori
from pynori import errors, limits
from pynori.cli import exit_codes
from pynori.cli.subscription import command
from tests.api.test_verbs import run as run_verb
from tests.waiting import wait_until

PAGE = Path(__file__).resolve().parents[2] / "docs" / "subscriptions.md"


@dataclass
class Order:
    total: int
    id: str | None = None


def fill(db: pynori.Database, totals) -> None:
    with db.batch() as batch:
        for total in totals:
            db.collection(Order).put(Order(total), id=f"orders/{total}", batch=batch)


def drained(db: pynori.Database, name: str, *arguments, **keywords) -> list[str]:
    return [item.id for batch in db.subscribe(name, *arguments, timeout=0, **keywords) for item in batch.items]


def test_a_batch_counts_when_the_loop_goes_on(db: pynori.Database) -> None:
    fill(db, range(10))
    orders = db.subscribe("big", Order, "total >= 4", batch_size=2, timeout=0)
    with pytest.raises(KeyError):
        for batch in orders:
            if next(iter(batch)).total == 6:
                raise KeyError
    for batch in orders:
        assert list(batch) == [Order(6, "orders/6"), Order(7, "orders/7")]
        break
    for batch in orders:
        assert batch.items[0].id == "orders/6" and batch.acknowledge()
        break
    assert db.subscriptions()[0].lag == 2
    assert drained(db, "BIG") == ["orders/8", "orders/9"] and drained(db, "big") == []
    (state,) = db.subscriptions()
    assert (state.name, state.lag, state.is_lag_exact) == ("big", 0, True) and state.acknowledged_at


def test_starts_and_a_new_query(db: pynori.Database) -> None:
    fill(db, [1])
    vector = db.get("orders/1").change_vector
    fill(db, [2])
    assert drained(db, "now", Order, start="now") == [] and drained(db, "then", Order, start=vector) == ["orders/2"]
    fill(db, [3, 4])
    assert drained(db, "now", Order, "total = 4", start="now", on_change="keep") == ["orders/4"]


def test_a_position_belongs_to_its_definition(db: pynori.Database) -> None:
    fill(db, [1, 2])
    assert drained(db, "s", Order, "total = 2") == ["orders/2"]
    for source, condition, deletions in (Order, "total = 1", False), ("Others", "", False), (Order, "total = 2", True):
        with pytest.raises(errors.Conflict, match="on_change"):
            db.subscribe("s", source, condition, deletions=deletions)
    assert drained(db, "s", Order, "total=2") == []
    assert drained(db, "s", Order, "total > 0", on_change="restart") == ["orders/1", "orders/2"]
    assert drained(db, "s", Order, "total > 0", on_change="restart") == []


def test_a_position_belongs_to_its_field_expression(db: pynori.Database) -> None:
    total = db.collection(Order).fields.total
    fill(db, [1, 2, 3])
    former = db.subscribe("s", Order, total.is_in([2, 3]), timeout=0)
    assert drained(db, "s", Order, total.is_in([3, 2])) == ["orders/2", "orders/3"]
    with pytest.raises(errors.Conflict, match="on_change"):
        db.subscribe("s", Order, total == 1)
    db.subscribe("s", Order, total == 1, on_change="restart")
    with pytest.raises(errors.SubscriptionClosed, match="another condition"):
        list(former)
    assert drained(db, "s", Order, total == 1) == ["orders/1"]


def test_a_stored_expression_without_a_digest_keeps_its_position(db: pynori.Database) -> None:
    fill(db, [1])
    stored = {"Name": "s", "Query": "from 'Orders' as tested_by_workers", "ChangeVector": "LastDocument"}
    db.backend.operations.change_subscription("create", stored)
    fill(db, [2])
    assert drained(db, "s", Order, db.collection(Order).fields.total > 0) == ["orders/2"]


def test_the_command_refuses_an_unknown_collection_and_a_new_query_without_a_choice(tmp_path: Path) -> None:
    with pynori.open(tmp_path / "shop") as db:
        fill(db, [1])

    def run(action: str, *arguments: str) -> int:
        return CliRunner().invoke(command, [action, str(tmp_path / "shop"), "s", *arguments]).exit_code

    assert run("create", "from Order") == exit_codes.NOT_FOUND
    assert run("create", "from Order", "--allow-empty") == exit_codes.DONE
    assert run("update", "--query", "from Orders") == exit_codes.CONFLICT
    assert run("update", "--query", "from Orders", "--keep-position") == exit_codes.DONE
    assert run("update", "--query", "from orders where total = 1", "--start", "beginning") == exit_codes.DONE


def test_a_document_is_with_one_worker_at_a_time(db: pynori.Database) -> None:
    fill(db, [1])
    first, second = (iter(db.subscribe("s", Order)) for _ in range(2))
    held = next(first)
    db.collection(Order).put(Order(100), id="orders/1")
    fill(db, [2])
    assert [each.total for each in next(second)] == [2] and len(db.subscriptions()[0].workers) == 2
    assert held.acknowledge()
    assert [each.total for each in next(first)] == [100]
    first.close()
    assert [each.total for each in next(second)] == [100]
    second.close()


def test_workers_that_fail_lose_nothing(db: pynori.Database) -> None:
    last, done, rand = {}, {}, random.Random(7)
    subscription = db.subscribe("s", Order, batch_size=5)

    def work(rand: random.Random) -> None:
        while not ended.is_set():
            for batch in subscription:
                if rand.random() < 0.2:
                    break
                done.update({each.id: max(each.total, done.get(each.id, 0)) for each in batch})

    ended = threading.Event()
    with ThreadPoolExecutor(3) as pool, subscription:
        workers = [pool.submit(work, random.Random(seed)) for seed in range(3)]
        try:
            for total in range(1, 150):
                last[db.collection(Order).put(Order(total), id=f"orders/{rand.randrange(30)}")] = total
            wait_until(lambda: done == last or any(each.done() and each.result() for each in workers))
        finally:
            ended.set()


def test_strategies(db: pynori.Database) -> None:
    fill(db, [1])
    first = iter(db.subscribe("s", Order, strategy="exclusive"))
    next(first)
    with pytest.raises(errors.SubscriptionInUse):
        drained(db, "s")
    assert list(db.subscribe("s", strategy="wait", timeout=0.05)) == []
    taker = iter(db.subscribe("s", strategy="take_over"))
    assert len(next(taker)) == 1
    with pytest.raises(errors.SubscriptionInUse):
        next(first)
    with ThreadPoolExecutor(1) as pool:
        standby = iter(db.subscribe("s", strategy="wait"))
        waiting = pool.submit(next, standby)
        taker.close()
        assert [item.id for item in waiting.result().items] == ["orders/1"]
        standby.close()


@pytest.mark.parametrize(
    ("action", "options", "error"),
    [("drop", {}, errors.SubscriptionClosed), ("update", {"Disabled": True}, errors.SubscriptionClosed),
     ("delete", {}, errors.SubscriptionDoesNotExist), ("update", {"ChangeVector": "BeginningOfTime"}, None)],
)  # fmt: skip
def test_administration_reaches_a_worker(db: pynori.Database, action: str, options: dict, error) -> None:
    fill(db, [1])
    worker = iter(db.subscribe("s", Order))
    next(worker).acknowledge()
    db.backend.operations.change_subscription(action, {"Name": "s", **options})
    if error is None:
        assert len(next(worker)) == 1
        worker.close()
    else:
        with pytest.raises(error):
            next(worker)


def test_deletions_also_of_an_id_that_moves_to_another_collection(db: pynori.Database) -> None:
    fill(db, [1, 2, 3])
    assert len(drained(db, "s", Order, "total > 1", deletions=True)) == 2
    db.put("other", {}, collection="Others")
    for id in ("orders/2", "other", "orders/3"):
        db.delete(id)
    db.put("orders/3", {}, collection="Others")
    fill(db, [4])
    (batch,) = db.subscribe("s", timeout=0)
    assert batch.deleted == ["orders/2", "orders/3"] and [each["total"] for each in batch] == [4]


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("from Orders o select { n: o.total + 'é' }", [{"n": "1é"}, {"n": "2é"}]),
        ("from Orders o where o.total = 2 select o.total as n", [{"n": 2}]),
        ("declare function f(o) { return o.total > 1; } from Orders o where f(o)", [{"total": 2}]),
        (
            "declare function f(o) { if (o.total > 1) return load('orders/1'); } from Orders o select f(o)",
            [{"total": 1}],
        ),
        ("declare function f() { return this.total > 1; } from Orders as o where f.call(o)", [{"total": 2}]),
        ("from Orders where '@metadata'.'@id' = 'orders/2'", [{"total": 2}]),
        ("from @all_docs where intersect(total > 0, total < 2)", [{"total": 1}]),
    ],
)
def test_queries(db: pynori.Database, query: str, expected: list) -> None:
    fill(db, [1, 2])
    db.backend.operations.change_subscription("create", {"Name": "s", "Query": query})
    batches = list(db.subscribe("s", timeout=0))  # a batch ends early when its scripts have taken a second
    assert [{name: each[name] for name in each if name != "id"} for batch in batches for each in batch] == expected
    assert "load" not in query or batches[0].items[0].id == "orders/2"


def test_a_failing_script_names_its_document(db: pynori.Database) -> None:
    fill(db, [1, 2, 3])
    query = "declare function f(o) { if (o.total == 2) throw 'two'; return o; } from Orders o select f(o)"
    db.backend.operations.change_subscription("create", {"Name": "s", "Query": query})
    batches = list(db.subscribe("s", timeout=0))  # a batch ends early when its scripts have taken a second
    assert [bool(item.error) for batch in batches for item in batch.items] == [False, True, False]
    with pytest.raises(errors.JavaScriptError, match=r"orders/2.*two"):
        [list(batch) for batch in batches]
    assert "orders/2" in db.subscriptions()[0].last_failure


def test_revisions_come_in_pairs(db: pynori.Database) -> None:
    db.backend.operations.configure("Revisions", {"Default": {"Disabled": False}})
    for total in (1, 2):
        db.collection(Order).put(Order(total), id="orders/1")
    db.delete("orders/1")
    db.put("other", {}, collection="Others")
    for name, condition, expected in (
        ("a", "", [(None, 1), (1, 2), (2, None)]),
        ("b", "where Current.total = 2", [(1, 2)]),
    ):
        query = f"from Orders (Revisions = true) {condition}"
        db.backend.operations.change_subscription("create", {"Name": name, "Query": query})
        (batch,) = db.subscribe(name, timeout=0)
        assert [
            tuple(each[side] and each[side]["total"] for side in ("Previous", "Current")) for each in batch
        ] == expected


@pytest.mark.parametrize(
    "condition", ["order by total", "total > $least", "search(name, 'a')", "limit 1", "as o select { a: ) }", "total >"]
)
def test_refused_queries(db: pynori.Database, condition: str) -> None:
    with pytest.raises(errors.InvalidQuery):
        db.subscribe("s", Order, condition)
    assert db.subscriptions() == []


@pytest.mark.parametrize("condition", ["", "total >= 0", "as o select o.total, o.text"])
def test_a_batch_has_a_bounded_size(db: pynori.Database, condition: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "SUBSCRIPTION_BATCH_SIZE_BYTES", 100_000)
    with db.batch() as batch:
        for total in range(600):
            batch.put(f"orders/{total}", {"total": total, "text": "ü" * 500}, collection="Orders")
    batches = [list(each) for each in db.subscribe("s", "Orders", condition, batch_size=4_096, timeout=0)]
    assert [(each["total"], each["text"]) for batch in batches for each in batch] == [
        (n, "ü" * 500) for n in range(600)
    ]
    assert len(batches) > 1


def test_a_worker_ends_with_its_database(db: pynori.Database) -> None:
    with ThreadPoolExecutor(1) as pool:
        worker = pool.submit(list, db.subscribe("s", Order))
        wait_until(lambda: db.subscriptions()[0].workers)
        db.close()
        assert worker.result(20) == []


def test_a_worker_outlives_the_holder_of_its_folder(tmp_path: Path) -> None:
    with pynori.open(tmp_path / "db") as holder, pynori.open(tmp_path / "db") as db:
        fill(db, [1])
        worker = iter(db.subscribe("s", Order))
        next(worker).acknowledge()
        holder.close()
        fill(db, [2])
        assert list(next(worker)) == [Order(2, "orders/2")]


def test_asyncio_and_a_cancelled_loop() -> None:
    async def main() -> None:
        async with pynori.aopen("mem://") as db:
            orders, got = db.collection(Order), asyncio.Event()

            async def work() -> None:
                async for _ in db.subscribe("s", orders):
                    got.set()
                    await asyncio.Event().wait()

            worker = asyncio.create_task(work())
            await orders.put(Order(1))
            await got.wait()
            worker.cancel()
            async for batch in db.subscribe("s", Order):
                assert [each.total for each in batch] == [1] and await batch.acknowledge()
                break
            assert (await db.subscriptions())[0].lag == 0

    asyncio.run(main())


def named(place: str) -> list[str]:
    server, _, database = place.rpartition("/")
    return ["--url", server, "--database", database] if "://" in place else ["--folder", place]


@pytest.mark.parametrize("source", ["folder", "server"])
def test_backups_keep_positions_and_dumps_definitions(source: str, url: str, tmp_path: Path) -> None:
    place = url if source == "server" else str(tmp_path / "db")
    with pynori.open(place) as db:
        fill(db, [1, 2])
        assert drained(db, "s", Order, "total > 1") == ["orders/2"]
        fill(db, [3])
    run_verb("backup", place, str(tmp_path / "backups"))
    run_verb("export", *named(place), "--output", tmp_path / "db.ravendbdump")
    for target in (f"{url}-", str(tmp_path / "to-")):
        run_verb("restore", str(tmp_path / "backups"), f"{target}restored")
        with pynori.open(f"{target}restored") as db:
            fill(db, [4])
            assert drained(db, "s") == ["orders/3", "orders/4"]
    for target in (f"{url}-imported", str(tmp_path / "imported")):
        pynori.open(target).close()
        for code in (exit_codes.PARTLY_DONE, exit_codes.DONE):  # The first import reports the lost position.
            run_verb("import", tmp_path / "db.ravendbdump", *named(target), code=code)
        with pynori.open(target) as db:
            assert drained(db, "s") == ["orders/2", "orders/3"]


@pytest.mark.parametrize("place", ["shop", "server"])
def test_the_page(place: str, url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    place, names = url if place == "server" else place, {"__name__": "__main__"}
    for kind, block in re.findall(r"```(\w*)\n(.*?)```", PAGE.read_text(), re.DOTALL):
        if kind == "python":
            exec(block.replace('"shop"', json.dumps(place)), names)
        for line in block.splitlines() if kind == "sh" else ():
            run_verb(*shlex.split(line.replace(" shop", f" {place}"))[1:])
    for number, query in enumerate(re.findall(r"^\| `((?:from|declare) [^`]+)`", PAGE.read_text(), re.MULTILINE)):
        names["db"].backend.operations.change_subscription("create", {"Name": f"q{number}", "Query": query})
    names["db"].close()

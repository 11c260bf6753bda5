"""A program whose threads share one `pynori.open`: of an encrypted folder, of a held folder, and of a server.

python -m tests.concurrency.embedded FOLDER SECONDS SEED
"""

import asyncio
import contextlib
import itertools
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import pynori
from pynori.errors import DatabaseClosed, DuplicateValue
from pynori.server.sample.trading_house import sample_documents
from pynori.testing.server import LocalServer
from tests.concurrency.crowd import Crowd
from tests.concurrency.http_caller import WAIT_S, eventually, own_name, stable
from tests.concurrency.queries import INDEXES, QUERIES, index_definition, parameters_of

THREADS = 12
SERVER_QUERIES = {"compare-exchange value"}


@dataclass
class Account:
    owner: str
    balance: int = 0
    tags: list[str] = field(default_factory=list)
    id: str | None = None


@dataclass
class Login:
    name: str
    visits: int = 0


def prepare(db):
    with db.batch() as batch:
        for id, document in sample_documents():
            batch.put(id, document)
    readings = db.collection("Readings")
    for number in range(1, 6):
        id = readings.put({"Position": [number, 10]}, id=f"readings/{number}")
        readings.counters(id).increment("views", number)
        readings.series(id, "Heat").append(["2026-01-01T00:00", "2026-01-01T01:30"], [number, 20])
    db.collection("Drafts").keep_revisions(3)
    put_indexes(db, 0)


def put_indexes(db, version):
    for name in INDEXES:
        definition = index_definition(name, version)
        db.put_index(name, *definition["Maps"], reduce=definition.get("Reduce"), fields=definition.get("Fields"))


def run_query(text, db):
    results = db.query(text, **parameters_of(text))
    return stable([[dict(row) for row in results], results.total])


def reads(db):
    companies = db.collection("Companies")
    scanned = [company["Name"] for company in companies]
    return [dict(db.get("orders/1-A")), companies.get_many(["1-A", "2-A"]), len(companies), sorted(scanned)]


def typed_writes(db):
    accounts, owner = db.collection(Account), own_name()
    ids = accounts.put_many(Account(owner, balance) for balance in range(6))
    accounts.update(ids[0], tags=["new"])
    accounts.update(ids[1], lambda account: account.tags.append("old"))
    accounts.increment(ids[2], balance=10)
    fields = accounts.fields
    updated = accounts.where(fields.owner == owner, fields.balance == 3).update(balance=30)
    stored = accounts.where(fields.owner == owner).order_by(fields.balance)
    observed = [(account.balance, account.tags) for account in stored]
    return [len(set(ids)), updated, observed, accounts.where(fields.owner == owner).delete()]


def transfers(db):
    """All callers move money between the same two accounts, and the total never changes."""

    def transfer(session):
        source = session.get(Account, "accounts/source")
        target = session.get(Account, "accounts/target")
        source.balance -= 1
        target.balance += 1
        return source.balance + target.balance

    return db.transaction(transfer)


def guarded_queries(db):
    room = own_name()

    def book(session):
        is_free = not session.lazy_count("Bookings", "room = $room", room=room).value
        if is_free:
            session.put({"room": room}, collection="Bookings")
        return is_free

    return [db.transaction(book), db.transaction(book)]


def sessions(db):
    id = own_name()
    with db.session() as session:
        count = session.lazy_count("Categories")
        order = session.get("Orders", "orders/1-A", include="Company")
        session.put(Account(session.get("Companies", order["Company"])["Name"], id=id))
    return [count.value, db.collection(Account).get(id).owner, db.collection(Account).delete(id)]


def unique_values(db):
    logins, name = db.collection(Login, unique=["name"]), own_name()
    id = logins.put(Login(name))
    with contextlib.suppress(DuplicateValue):
        logins.put(Login(name))
    return [logins.upsert(Login(name, 2), on="name") == id, logins.count("name = $name", name=name), logins.delete(id)]


def extensions(db):
    drafts = db.collection("Drafts")
    id = drafts.put({"text": "first"})
    drafts.update(id, text="second")
    texts = [revision.value["text"] for revision in drafts.revisions(id)]
    drafts.attachments(id).put("a", b"a" * 70_000)
    drafts.series(id, "Heat").append(["2026-01-01T00:00"], [1.5])
    with drafts.attachments(id).open("a") as file:
        content = file.read()
    return [texts, content, drafts.counters(id).increment("views"), drafts.series(id, "Heat").get().values.tolist()]


def change_feed(db):
    changes = db.watch("Signals", timeout=WAIT_S)
    id = db.collection("Signals").put({"level": 1}, id=own_name())
    return next(dict(change.value) for change in changes if change.id == id)


def subscription_worker(db):
    name = own_name()
    batches = db.subscribe(name, "Categories", "Name != 'Teas'", batch_size=3, timeout=0)
    delivered = [category["Name"] for batch in batches for category in batch]
    db.delete_subscription(name)
    return delivered


def reports(db):
    """Their figures change all the time, so only their success is compared."""
    db.collections()
    db.indexes()
    db.subscriptions()
    db.index_state("Products/Words")


SCENARIOS = {
    **{f"query: {name}": partial(run_query, text) for name, text in QUERIES.items() if name not in SERVER_QUERIES},
    "reads": reads,
    "typed writes": typed_writes,
    "transfers": transfers,
    "guarded queries": guarded_queries,
    "sessions": sessions,
    "unique values": unique_values,
    "extensions": extensions,
    "change feed": change_feed,
    "subscription worker": subscription_worker,
    "reports": reports,
}


def replace_indexes(versions, db):
    put_indexes(db, next(versions))
    eventually(lambda: not any(name.startswith("ReplacementOf/") for name in db.indexes()))
    time.sleep(1)  # building them takes CPU time from all other work


def close_while_in_use(folder, db):
    """Whatever a thread is doing when another one closes the database, it gets a result or DatabaseClosed."""
    passing = pynori.open(folder / "passing", timeout=WAIT_S)
    notes = passing.collection("Notes")
    calls = [
        lambda: notes.put({"count": 1}, id="notes/1"),
        lambda: notes.query("count > 0"),
        lambda: passing.query("from Notes as n select { Digits: String(n.count).split('').map(Number) }"),
        lambda: list(passing.scan()),
        lambda: passing.snapshot().close(),
    ]

    def repeat(call):
        with contextlib.suppress(DatabaseClosed):
            while True:
                call()
                time.sleep(0.001)

    with ThreadPoolExecutor(len(calls)) as pool:
        repeating = pool.map(repeat, calls)
        time.sleep(0.3)
        passing.close()
        list(repeating)


def use_asyncio(db):
    async def count_at_once():
        async with pynori.aopen("mem://", timeout=WAIT_S, scan_first=False) as memory:
            notes = memory.collection("Notes")
            await asyncio.gather(*(notes.put({"count": number}) for number in range(8)))
            await asyncio.gather(*(notes.count("count >= $least", least=least) for least in range(8)))
            await notes.put({"count": -1})  # The index exists now, so queries on this loop bring it up to date.
            return await asyncio.gather(*(notes.count("count >= $least", least=least) for least in range(8)))

    assert asyncio.run(count_at_once()) == [8, 7, 6, 5, 4, 3, 2, 1]


def back_up(folder, db):
    db.backup(folder / "backups", incremental=True)
    db.checkpoint()
    db.statistics()


def run_crowd(address, disturbances, seconds, seed, **options):
    with pynori.open(address, timeout=WAIT_S, **options) as db:
        prepare(db)
        db.collection(Account).put_many([Account("bank", 9, id="accounts/source"), Account("", id="accounts/target")])
        disturbances = disturbances | {"replace indexes": partial(replace_indexes, itertools.count(1))}
        crowd = Crowd(lambda: contextlib.nullcontext(db), SCENARIOS, disturbances)
        crowd.run(THREADS, seconds, seed)
    print(f"{address}, seed {seed}: {crowd.runs.total():,} scenarios")
    return crowd.failures


def main():
    folder, seconds, seed = Path(sys.argv[1]), float(sys.argv[2]), int(sys.argv[3])
    disturbances = {
        "close while in use": partial(close_while_in_use, folder),
        "use asyncio": use_asyncio,
        "back up": partial(back_up, folder),
    }
    failures = run_crowd(folder / "shop", disturbances, seconds / 2, seed, key=bytes(range(32)))
    with pynori.open(folder / "shared"):  # it holds the files, so the crowd's calls go through a socket
        failures += run_crowd(folder / "shared", {}, seconds / 4, seed)
    with LocalServer() as server:
        failures += run_crowd(f"{server.url}/Shop", {}, seconds / 4, seed)
    sys.exit("\n".join(failures) or 0)


if __name__ == "__main__":
    main()

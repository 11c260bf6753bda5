"""One reading call returns what a scan of one snapshot would, also under a steady writer."""

import asyncio
import random
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

import pytest
from msgspec.structs import replace

import pynori
from pynori import errors, limits
from pynori.api import queries
from pynori.api.querying.matching import Matching
from tests.waiting import wait_until

SEED = 73
BALANCE = 100
MANY = 3_000  # documents, which are several pages


@contextmanager
def steady_writer(write):
    """Call `write` with a seeded generator again and again, in a thread. It has written once when the block begins."""
    print(f"seed {SEED}")
    generator = random.Random(SEED)
    stopping = threading.Event()

    def run():
        while not stopping.is_set():
            write(generator)

    write(generator)
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(run)
        try:
            yield
        finally:
            stopping.set()
            writer.result()


@contextmanager
def writing_before_each_request(db, write):
    """Write before each query and each load of this thread, which is the worst that a writer can do."""
    generator = random.Random(SEED)
    backend = db.connected.backend
    reader = threading.current_thread()

    def after_write(method):
        def call(*arguments):
            if threading.current_thread() is reader:
                pool.submit(write, generator).result()
            return method(*arguments)

        return call

    with ThreadPoolExecutor(1) as pool, pytest.MonkeyPatch.context() as patch:
        for name in ("ask", "ask_stamped", "ask_held"):
            patch.setattr(backend, name, after_write(getattr(backend, name)))
        yield


@pytest.fixture(params=["thread", "each request"])
def writing(request, db):
    if request.param == "thread":
        return steady_writer
    return lambda write: writing_before_each_request(db, write)


@pytest.fixture(autouse=True)
def takes_reports(request, monkeypatch):
    """Turn reports off, unless the test's parameter asks for them. A sum then needs several requests."""
    if not getattr(request, "param", False):
        monkeypatch.setattr("pynori.api.querying.summaries.scanned_groups", lambda *_: None)


def open_accounts(db, count):
    """Return a collection of accounts, and a writer that moves amounts between them."""
    accounts = db.collection("Accounts")
    with db.batch() as batch:
        for number in range(count):
            accounts.put({"group": number % 7, "balance": BALANCE}, id=f"accounts/{number}", batch=batch)

    def transfer(generator):
        amount = generator.randint(1, 50)
        with db.session() as session:
            payer, payee = session.get_many("Accounts", [f"accounts/{n}" for n in generator.sample(range(count), 2)])
            payer["balance"] -= amount
            payee["balance"] += amount

    return accounts, transfer


def open_boxes(db):
    """Return twenty boxes of which exactly one has the lead, and a writer that moves the lead."""
    boxes = db.collection("Boxes")
    for number in range(20):
        boxes.put({"lead": number == 0, "rank": number}, id=f"boxes/{number}")
    leader = 0

    def move_lead(generator):
        nonlocal leader
        successor = (leader + generator.randrange(1, 20)) % 20
        with db.batch() as batch:
            boxes.put({"lead": False, "rank": leader}, id=f"boxes/{leader}", batch=batch)
            boxes.put({"lead": True, "rank": successor}, id=f"boxes/{successor}", batch=batch)
        leader = successor

    return boxes, move_lead


@pytest.mark.parametrize("form", ["rql", "expression"])
def test_seats_are_not_sold_twice(db, form):
    seats = db.collection("Seats")
    seats.put_many({"number": number, "free": True, "sold": 0} for number in range(200))
    F = seats.fields

    def book(session):
        if form == "rql":
            seat = session.query("Seats", "free = true order by number limit 1").first()
        else:
            seat = session.where("Seats", F.free == True).order_by(F.number).first()  # noqa: E712
        if seat:
            seat.update(free=False, sold=seat["sold"] + 1)
        return bool(seat)

    def sell():
        while db.transaction(book):
            pass

    with ThreadPoolExecutor(4) as pool:
        for seller in [pool.submit(sell) for _ in range(4)]:
            seller.result()
    assert [seat["sold"] for seat in seats] == [1] * 200


def test_a_selection_does_not_see_part_of_a_transaction(db, writing):
    boxes, move_lead = open_boxes(db)
    F = boxes.fields
    leading = boxes.where(F.lead == True)  # noqa: E712
    confirmed = boxes.where((F.rank < 0) | F.rank.between(0, 20), "lead = true or rank < 0")
    with writing(move_lead):
        for _ in range(4):
            assert [box["lead"] for box in leading] == [True]
            assert [box["lead"] for box in boxes.query("lead = true")] == [True]
            assert [box["lead"] for box in confirmed] == [True]
            assert leading.count() == 1
            assert leading.first()["lead"]
            assert [row["lead"] for row in leading.select(F.lead)] == [True]
            assert [box["lead"] for box in boxes.where().order_by(-F.lead).limit(2)] == [True, False]


@pytest.mark.parametrize("takes_reports", [False, True], indirect=True)
def test_sums_over_several_pages_add_up(db, writing, takes_reports):
    accounts, transfer = open_accounts(db, MANY)
    F = accounts.fields
    with writing(transfer):
        groups = accounts.where().group_by(F.group, total=pynori.Sum(F.balance), count=pynori.Count())
        assert sum(group["total"] for group in groups) == MANY * BALANCE
        assert sum(group["count"] for group in groups) == MANY
        assert accounts.where(F.group >= 0).sum(F.balance) == MANY * BALANCE
        assert sum(account["balance"] for account in accounts.where(F.group != 7)) == MANY * BALANCE


def test_a_count_of_certain_and_doubtful_matches_misses_none(db, writing):
    @dataclass
    class Task:
        id: str
        priority: int = 5

    tasks = db.collection(Task)
    stored = db.collection("Tasks")

    def rewrite(generator):  # each task has the priority 5, in its document or by default
        with db.batch() as batch:
            for number in range(10):
                stored.put(
                    generator.choice([{}, {"priority": 5}, {"priority": 5.0}]), id=f"tasks/{number}", batch=batch
                )

    rewrite(random.Random(SEED))
    F = tasks.fields
    with writing(rewrite):
        for _ in range(4):
            assert tasks.where(F.priority == 5).count() == 10
            assert tasks.where().sum(F.priority) == 50
            page = tasks.where().order_by(F.priority).limit(10).all()
            assert (len(page), page.total) == (10, 10)


def test_a_page_sorted_by_id_has_documents_of_one_snapshot(db, writing):
    @dataclass
    class Account:
        id: str
        balance: int

    _, transfer = open_accounts(db, 200)
    accounts = db.collection(Account)
    with writing(transfer):
        for _ in range(3):
            page = accounts.where().order_by(accounts.fields.id).limit(200).all()
            assert [account.id for account in page] == sorted(account.id for account in page)
            assert sum(account.balance for account in page) == 200 * BALANCE


def test_an_include_by_a_short_key_is_not_newer_than_its_match(db, writing):
    @dataclass
    class Customer:
        id: str
        version: int

    orders = db.collection("Orders")
    customers = db.collection(Customer)

    def renew(generator):
        version = generator.randrange(10**9)
        with db.batch() as batch:
            orders.put({"customer": "ann", "version": version}, id="orders/1", batch=batch)
            customers.put(Customer("customers/ann", version), batch=batch)

    renew(random.Random(SEED))
    with writing(renew):
        for _ in range(4):
            results = orders.where().include(orders.fields.customer, of=Customer).all()
            assert results.related(Customer, "ann").version == results[0]["version"]


def test_a_transaction_guards_only_the_versions_that_its_read_returned(db):
    accounts, _ = open_accounts(db, limits.BY_QUERY_BATCH + 10)
    ask = Matching.ask
    attempts = []
    rivals = [lambda: accounts.update("accounts/0", balance=0)]

    def ask_then_write(*arguments, **keywords):
        answer = ask(*arguments, **keywords)
        if rivals:
            pool.submit(rivals.pop()).result()
        return answer

    def add_up(session):
        attempts.append(session.where("Accounts").sum(accounts.fields.balance))
        session.put({"total": attempts[-1]}, id="totals/1")

    with ThreadPoolExecutor(1) as pool, pytest.MonkeyPatch.context() as patch:
        patch.setattr(Matching, "ask", ask_then_write)
        db.transaction(add_up)
    assert attempts == [(limits.BY_QUERY_BATCH + 9) * BALANCE]


def test_a_transaction_guards_a_document_that_arrives_while_it_counts(db, monkeypatch):
    boxes, _ = open_boxes(db)
    backend = db.connected.backend
    ask_stamped = backend.ask_stamped
    arrivals = [lambda: boxes.put({"lead": True}, id="boxes/new")]
    counts = []

    def write_then_ask(*arguments):
        if arrivals:
            pool.submit(arrivals.pop()).result()
        return ask_stamped(*arguments)

    def count_leads(session):
        counts.append(session.lazy_count("Boxes", "lead = true").value)
        if len(counts) == 1:
            pool.submit(boxes.delete, "boxes/new").result()

    monkeypatch.setattr(backend, "ask_stamped", write_then_ask)
    with ThreadPoolExecutor(1) as pool:
        db.transaction(count_leads)
    assert counts == [2, 1]


def test_nearest_neighbours_are_those_of_one_snapshot(db, writing):
    points = db.collection("Points")

    def move_lead(generator):
        leader = generator.randrange(20)
        with db.batch() as batch:
            for number in range(20):
                points.put({"lead": number == leader, "at": [1.0, number]}, id=f"points/{number}", batch=batch)

    move_lead(random.Random(SEED))
    F = points.fields
    with writing(move_lead):
        for _ in range(4):
            matches = points.where(F.lead == True).nearest([1.0, 0.0], 2, field=F.at)  # noqa: E712
            assert [match.value["lead"] for match in matches] == [True]


def test_a_read_begins_again_when_its_snapshot_is_lost(db, monkeypatch):
    accounts, transfer = open_accounts(db, limits.BY_QUERY_BATCH + 10)
    backend = db.connected.backend
    ask_held = backend.ask_held
    ids = []

    def lose_the_first(moment_id, query):
        ids.append(moment_id)
        if len(ids) == 2:
            backend.release_moment(moment_id)
        return ask_held(moment_id, query)

    monkeypatch.setattr(backend, "ask_held", lose_the_first)
    with writing_before_each_request(db, transfer):
        assert accounts.where().sum(accounts.fields.balance) == (limits.BY_QUERY_BATCH + 10) * BALANCE
    assert len(set(ids)) == 2
    with pytest.raises(errors.PreconditionFailed, match="has been released"):
        ask_held(ids[-1], request(db, "from Accounts"))


def request(db, text, **options):
    return queries.request(text, {}, replace(db.connected.options, **options))


def test_a_read_holds_no_snapshot_while_nothing_is_written(db, monkeypatch):
    accounts, _ = open_accounts(db, limits.BY_QUERY_BATCH + 10)
    monkeypatch.setattr(db.connected.backend, "hold_moment", lambda *_: pytest.fail("a snapshot is held"))
    F = accounts.fields
    for _ in range(2):  # the second time from the client's cache
        assert len(accounts.where(F.group == 1).order_by(F.balance).limit(5).all()) == 5
        assert len(accounts.where().group_by(F.group)) == 7


def test_a_held_snapshot_is_scanned_until_the_query_recurs(db):
    accounts, _ = open_accounts(db, 3)
    backend = db.connected.backend
    query = request(db, "from Accounts where balance = 100")
    moment_id = backend.hold_moment([query])
    accounts.delete("accounts/0")
    for _ in range(limits.QUERY_SHAPE_SCANS_MAX):
        assert b'"TotalResults":3' in backend.ask_held(moment_id, query)
    assert not db.indexes()
    with pytest.raises(errors.PreconditionFailed, match="no index"):
        backend.ask_held(moment_id, query)
    assert b'"TotalResults":2' in backend.ask_held(backend.hold_moment([query]), query)


def test_a_held_snapshot_has_several_indexes_and_refuses_others(db):
    accounts, _ = open_accounts(db, 3)
    boxes, _ = open_boxes(db)
    backend = db.connected.backend
    of_accounts = request(db, "from Accounts where balance = 100", scan_first=False)
    of_boxes = request(db, "from Boxes where lead = true", scan_first=False)
    moment_id = backend.hold_moment([of_accounts, of_boxes])
    accounts.delete("accounts/0")
    boxes.delete("boxes/0")
    assert (accounts.count("balance = 100"), boxes.count("lead = true")) == (2, 0)
    assert b'"TotalResults":3' in backend.ask_held(moment_id, of_accounts)
    assert b'"TotalResults":1' in backend.ask_held(moment_id, of_boxes)
    with pytest.raises(errors.PreconditionFailed, match="no index"):
        backend.ask_held(moment_id, request(db, "from Boxes where rank = 1", scan_first=False))
    # The snapshot is left open, which must not keep the database from closing.


def test_abandoned_snapshots_are_bounded_and_released(db, monkeypatch):
    monkeypatch.setattr(limits, "QUERY_SNAPSHOTS_MAX", 1)
    monkeypatch.setattr("pynori.queries.pipeline.held.SWEEP_MS", 5)
    backend = db.connected.backend

    def holds_another():
        try:
            return backend.hold_moment([])
        except errors.PreconditionFailed:
            return False

    assert holds_another()
    assert not holds_another()
    monkeypatch.setattr(limits, "QUERY_SNAPSHOT_IDLE_MS_MAX", 0)
    wait_until(holds_another)


@pytest.mark.parametrize("takes_reports", [False, True], indirect=True)
def test_sums_add_up_with_asyncio(url, takes_reports):
    async def add_up():
        async with pynori.aopen(url) as database:
            accounts = database.collection("Accounts")
            return await accounts.where().sum(accounts.fields.balance)

    with pynori.open(url) as db, steady_writer(open_accounts(db, MANY)[1]):
        assert asyncio.run(add_up()) == MANY * BALANCE

"""Runs generated transactions at the same time, and checks that they have the effect of running one after the other.

Each transaction also stores what it has seen, in a collection that none reads. The etags of those documents give the
order of the commits. A model in plain Python then replays the transactions in that order, and must see the same.
"""

import random
import threading
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

KEY_COUNT = 24
CALLER_COUNT = 4


@dataclass
class Item:
    key: int
    amount: int


def selected(session, items, low, high):
    return session.where(items, items.fields.key >= low, items.fields.key < high)


def read_first(session, items, low, high):
    first = selected(session, items, low, high).order_by(items.fields.key).first()
    return 0 if first is None else first.amount


def read_rql(session, items, low, high):
    return sum(item.amount for item in session.query(items, "key >= $low and key < $high", low=low, high=high))


def read_lazy_count(session, items, low, high):
    count = session.lazy_count(items, "key >= $low and key < $high", low=low, high=high)
    session.get(items, "items/none")
    return count.value


def read_total(session, items, low, high):
    return session.query(items, "key >= $low and key < $high order by key as long limit 1", low=low, high=high).total


def read_past_the_session(session, items, low, high):
    return items.where(items.fields.key >= low, items.fields.key < high).count()


def read_by_scan(session, items, low, high):
    return sum(item.amount for item in items if low <= item.key < high)


# How each kind of read asks the database, and what it computes from the amounts in the order of their keys.
READS = {
    "count": (lambda *arguments: selected(*arguments).count(), len),
    "exists": (lambda *arguments: bool(selected(*arguments)), bool),
    "sum": (lambda session, items, *keys: selected(session, items, *keys).sum(items.fields.amount), sum),
    "max": (
        lambda session, items, *keys: selected(session, items, *keys).max(items.fields.amount) or 0,
        lambda amounts: max(amounts, default=0),
    ),
    "page total": (lambda *arguments: selected(*arguments).limit(1).all().total, len),
    "first": (read_first, lambda amounts: next(iter(amounts), 0)),
    "rql": (read_rql, sum),
    "lazy count": (read_lazy_count, len),
    "total": (read_total, len),
    "past the session": (read_past_the_session, len),
    "scan": (read_by_scan, sum),
}


def generate(dice):
    lows = [dice.randrange(KEY_COUNT) for _ in range(dice.randint(1, 2))]
    return {
        "reads": [[dice.choice(list(READS)), low, low + dice.randint(1, 12)] for low in lows],
        "writes": [[key, dice.choice([None, dice.randint(1, 99), 7])] for key in dice.sample(range(KEY_COUNT), 2)],
    }


def run_one(db, plan, have_read):
    """Run a transaction whose first attempt commits only after all of its round have read."""
    items = db.collection(Item)
    attempts = []

    def function(session):
        seen = [READS[kind][0](session, items, low, high) for kind, low, high in plan["reads"]]
        attempts.append(seen)
        if len(attempts) == 1:
            have_read.wait(120)
        for key, amount in plan["writes"]:
            if amount is None:
                session.delete(f"items/{key}")
            else:
                session.put(Item(key, amount), id=f"items/{key}")
        session.put(plan | {"seen": seen}, collection="Commits")

    db.transaction(function)


def find_anomalies(db, seed, round_count):
    """Return the transactions that have seen something else than a serial execution would."""
    print("seed", seed)
    dice = random.Random(seed)
    have_read = threading.Barrier(CALLER_COUNT)
    with ThreadPoolExecutor(CALLER_COUNT) as callers:
        for _ in range(round_count):
            for call in [callers.submit(run_one, db, generate(dice), have_read) for _ in range(CALLER_COUNT)]:
                call.result()
    commits = list(db.scan(collection="Commits"))  # in the order of their etags
    assert len(commits) == round_count * CALLER_COUNT
    amounts = {}
    anomalies = []
    for commit in commits:
        expected = [
            READS[kind][1]([amounts[key] for key in range(low, high) if amounts.get(key)])
            for kind, low, high in commit["reads"]
        ]
        if expected != commit["seen"]:
            anomalies.append((commit, expected))
        amounts.update(commit["writes"])
    stored = {item.key: item.amount for item in db.collection(Item)}
    assert stored == {key: amount for key, amount in amounts.items() if amount}
    return anomalies

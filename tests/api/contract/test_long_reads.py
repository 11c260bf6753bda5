"""A read with several queries sees no part of a transaction, on shards if that stays within one of them."""

import itertools
import random
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial

import pytest

import pynori
from pynori import limits

ACCOUNTS = limits.BY_QUERY_BATCH + 100
SEED = 7


def test_later_pages_are_not_newer_than_the_first(db: pynori.Database, monkeypatch) -> None:
    accounts = db.collection("Accounts")
    ids = [f"accounts/{number}$banks/1" for number in range(ACCOUNTS)]
    with db.batch() as batch:
        for id in ids:
            accounts.put({"open": True, "balance": 0}, id=id, batch=batch)
    amounts = itertools.count(1)

    def transfer():
        amount = next(amounts)
        with db.batch() as batch:
            accounts.put({"open": True, "balance": amount}, id=ids[amount], batch=batch)
            accounts.put({"open": True, "balance": -amount}, id=ids[-amount], batch=batch)

    backend = db.connected.backend
    # A report would be a single request.
    monkeypatch.setattr("pynori.api.querying.summaries.scanned_groups", lambda *_: None)
    ask_stamped = backend.ask_stamped

    def ask_then_transfer(*arguments):
        response = ask_stamped(*arguments)
        pool.submit(transfer).result()
        return response

    F = accounts.fields
    with ThreadPoolExecutor(1) as pool:
        monkeypatch.setattr(backend, "ask_stamped", ask_then_transfer)
        groups = accounts.where(F.balance != 0.5).group_by(F.open, count=pynori.Count(), total=pynori.Sum(F.balance))
    assert groups == [{"open": True, "count": ACCOUNTS, "total": 0}]


@dataclass
class Parcel:
    weight: int
    place: int = 0
    label: str = ""
    id: str | None = None


@pytest.fixture
def parcels(db: pynori.Database, monkeypatch) -> Iterator[pynori.Collection[Parcel]]:
    """Parcels of one weight, of which some are rewritten after each query. Ten always have the place -1 or a label."""
    parcels = db.collection(Parcel)
    stored = db.collection(parcels.name)
    generator = random.Random(SEED)
    extra_numbers = itertools.count(100)

    def rewrite() -> None:
        with db.batch() as batch:
            for number in range(10):
                # Without `place`, a parcel has the default, by which an index cannot sort.
                fields = generator.choice([{"place": -1}, {"label": "xabx"}])
                stored.put({"weight": 7, **fields}, id=f"parcels/{number}", batch=batch)
            stored.put({"weight": 7, "place": 5}, id=f"parcels/{next(extra_numbers)}", batch=batch)

    def ask_then_rewrite(ask, *arguments):
        response = ask(*arguments)
        pool.submit(rewrite).result()
        return response

    rewrite()
    backend = db.connected.backend
    with ThreadPoolExecutor(1) as pool:
        for name in ("ask_stamped", "ask_held"):
            monkeypatch.setattr(backend, name, partial(ask_then_rewrite, getattr(backend, name)))
        yield parcels


def test_a_count_has_each_document_once_however_it_comes_to_match(parcels) -> None:
    P = parcels.fields
    selection = parcels.where((P.place == -1) | (P.id < "q") & (P.label != ""))  # no index judges a range of ids
    assert [selection.count() for _ in range(3)] == [10] * 3
    assert selection.limit(2).all().total == 10


def test_a_sorted_page_misses_no_document_whose_key_changes(parcels) -> None:
    page = parcels.where().order_by(parcels.fields.place).limit(10)
    for _ in range(3):
        assert max(parcel.place for parcel in page) <= 0


def test_a_mean_divides_by_the_number_of_the_values_in_its_sum(parcels) -> None:
    assert parcels.where().avg(parcels.fields.weight) == 7


def test_a_read_of_a_database_at_rest_needs_no_held_snapshot(db: pynori.Database, monkeypatch) -> None:
    parcels = db.collection(Parcel)
    parcels.put_many(Parcel(weight=7, place=number) for number in range(10))
    monkeypatch.setattr(db.connected.backend, "hold_moment", None)
    P = parcels.fields
    assert parcels.where().avg(P.weight) == 7
    assert parcels.where(P.id < "q").order_by(P.place).limit(1).select(P.place) == [{"place": 0}]

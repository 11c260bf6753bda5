"""A read of more than one page sees no part of a transaction, on shards if that stays within one of them."""

import itertools
from concurrent.futures import ThreadPoolExecutor

import pynori
from pynori import limits

ACCOUNTS = limits.BY_QUERY_BATCH + 100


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

"""Calls of `pynori.open` on a server that cannot delete an expired document, because that is locked."""

import asyncio
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest
from pynori_core.documents import Batch

import pynori
from pynori.documents.locks import Holder, Lock, Locks
from pynori.errors import DocumentLocked
from pynori.parts.expiration import TimeRules, TtlSweep
from pynori.runtime.time.clock import wire_time
from tests.waiting import until, wait_until


@dataclass
class User:
    name: str


class LockedToken:
    """Holds the lock of a cluster-wide transaction on `tokens/1`, in a database of a server in this process."""

    def __init__(self, loop: asyncio.AbstractEventLoop, rules: TimeRules) -> None:
        batch = Batch()
        batch.delete("tokens/1")
        self._loop = loop
        self._lock = Lock(batch, holder=Holder.CLUSTER_TRANSACTION)
        self._locks = rules._database.locks

    def take(self) -> None:
        async def take() -> None:
            self._locks.take(self._lock)
            self._lock.taken_at -= 3_600  # A wait for an overdue lock fails at once.

        asyncio.run_coroutine_threadsafe(take(), self._loop).result()

    def release(self) -> None:
        if not self._lock.released.is_set():
            self._loop.call_soon_threadsafe(self._locks.release, self._lock)


@pytest.fixture
def token(server, monkeypatch: pytest.MonkeyPatch, request: pytest.FixtureRequest) -> Iterator[LockedToken]:
    """Store two users and a token that has expired. No sweep runs, so the token stays until the next call."""
    tokens = []
    follow = TimeRules.follow

    def note_and_follow(rules: TimeRules, record) -> None:
        tokens.append(LockedToken(asyncio.get_running_loop(), rules))
        follow(rules, record)

    monkeypatch.setattr(TimeRules, "follow", note_and_follow)
    monkeypatch.setattr(TtlSweep, "run", lambda sweep: asyncio.sleep(0))
    address = request.getfixturevalue("url")
    with pynori.open(address) as db:
        db.collection("Users").put({"name": "ada"}, id=1)
        db.collection("Users").put({"name": "bob"}, id=2)
        expires = wire_time(datetime.now(UTC) - timedelta(seconds=1))
        db.put("tokens/1", {"@metadata": {"@collection": "Tokens", "@expires": expires, "@ttl": True}})
    tokens[-1].url = address
    yield tokens[-1]
    tokens[-1].release()


@pytest.mark.parametrize("kind", ["Users", User])
def test_a_locked_expired_document_does_not_refuse_calls_on_other_ids(token: LockedToken, kind) -> None:
    token.take()
    make = dict if kind == "Users" else User
    with pynori.open(token.url) as db:
        users = db.collection(kind)
        assert users.get(1) == make(name="ada")
        users.put(make(name="eve"), id=3)
        users.update(2, name="rob")
        users.delete(1)
        assert [users.get(id) for id in (1, 2, 3)] == [None, make(name="rob"), make(name="eve")]


def test_a_call_that_meets_a_locked_expired_document_raises_document_locked(token: LockedToken) -> None:
    token.take()
    with pynori.open(token.url) as db:
        tokens = db.collection("Tokens")
        for call in (
            lambda: tokens.get(1),
            lambda: tokens.put({}, id=1),
            lambda: tokens.update(1, user="ada"),
            lambda: tokens.delete(1),
            lambda: tokens.where(tokens.fields.user == "ada").delete(),
            lambda: len(tokens),
        ):
            with pytest.raises(DocumentLocked, match="expired document 'tokens/1'"):
                call()
        token.release()
        assert len(tokens) == 0


@pytest.mark.parametrize("is_released", [False, True])
def test_calls_do_not_queue_behind_the_wait_for_a_locked_expired_document(
    token: LockedToken, monkeypatch: pytest.MonkeyPatch, is_released: bool
) -> None:
    settle, wait_for = TimeRules.settle, Locks.wait_for
    calls, waits, outcome = [], [], []

    async def count_call(rules: TimeRules, **options) -> None:
        calls.append(rules)
        await settle(rules, **options)

    async def wait_for_outcome(locks: Locks, lock: Lock, deadline: float) -> None:
        waits.append(lock)
        await until(lambda: outcome)
        await wait_for(locks, lock, deadline)

    monkeypatch.setattr(TimeRules, "settle", count_call)
    monkeypatch.setattr(Locks, "wait_for", wait_for_outcome)
    token.take()
    with pynori.open(token.url) as db, ThreadPoolExecutor(3) as pool:
        reads = [pool.submit(db.get, "tokens/1") for _ in range(3)]
        wait_until(lambda: waits and len(calls) >= 3)
        db.put("users/3", {})
        assert not any(read.done() for read in reads)
        if is_released:
            token.release()
        outcome.append(True)
        for read in reads:
            assert read.result() is None if is_released else isinstance(read.exception(), DocumentLocked)
    assert len(waits) == 1

"""The queues of locks, in a namespace and among the hashed keys of a simulated cluster."""

import pytest

from pynori.errors import LockLost, VersionMismatch
from pynori.keyvalue.commands import Condition
from pynori.keyvalue.types import ABSENT
from tests.keyvalue.simulation import Simulation
from tests.keyvalue.spaces import Space, stored_records


@pytest.fixture(params=[b"", b"shop"], ids=["hashed", "namespace"])
def space(request) -> Space:
    return Space(Simulation(1, nodes=4, shards=1), request.param)


def holder_of(space: Space) -> bytes:
    return space.read(b"lock")[0].value


def wait(space: Space, holder: int, turns: list, **options) -> None:
    """Queue a holder, and append it to `turns` with the index of its grant when it is told."""
    claim = space.claim(holder, **options)
    queued = space.run("acquire", claim)
    assert not queued.number
    space.calls.watch_turn(claim, queued, lambda events: turns.extend((holder, event.index) for event in events))


def test_waiters_are_served_in_order_with_two_entries_each(space: Space) -> None:
    cluster, turns = space.cluster, []
    token = space.acquire(100)
    for holder in range(50, 0, -1):
        wait(space, holder, turns)
    space.release(100)
    for count in range(1, 51):
        assert cluster.run(1, lambda count=count: len(turns) == count)
        space.release(turns[-1][0])
    assert [holder for holder, _ in turns] == list(range(50, 0, -1))
    assert [index for _, index in turns] == list(range(token + 51, token + 101))
    cluster.run(1)
    assert not stored_records(cluster)


def test_asking_again_keeps_the_place_and_a_renewal_keeps_the_token(space: Space) -> None:
    token = space.acquire(1, ttl_ms=1_000)
    for _ in range(5):
        assert [space.acquire(holder, ttl_ms=1_000) for holder in (2, 3)] == [0, 0]
        assert space.acquire(1, ttl_ms=1_000, renew=True) == space.acquire(1, ttl_ms=1_000) == token
        space.cluster.run(0.6)
        space.acquire(3, ttl_ms=1_000)
    with pytest.raises(LockLost):
        space.acquire(2, renew=True)
    space.release(1)
    assert holder_of(space) == b"holder 2" and space.acquire(2) > token


def test_dead_waiters_delay_the_queue_by_one_ttl_together(space: Space) -> None:
    cluster, turns = space.cluster, []
    space.acquire(1)
    for dead in range(2, 12):
        space.acquire(dead, ttl_ms=3_000)
    wait(space, 12, turns)
    space.release(1)
    cluster.run(2.5)
    assert holder_of(space) == b"holder 2" and not turns
    cluster.run(2)
    assert [holder for holder, _ in turns] == [12]


def test_a_newcomer_does_not_pass_the_queue_of_an_expired_lock(space: Space) -> None:
    space.acquire(1, ttl_ms=100)
    space.acquire(2)
    space.cluster.run(0.09)
    while holder_of(space) != b"holder 2":
        assert not space.acquire(3, wait=False)
    space.release(2)
    assert holder_of(space) == b""


def test_a_waiter_that_leaves_is_passed_over(space: Space) -> None:
    for holder in (1, 2, 3):
        space.acquire(holder)
    with pytest.raises(LockLost):
        space.release(2)
    assert holder_of(space) == b"holder 1"
    space.release(1)
    assert holder_of(space) == b"holder 3"


def test_the_lock_of_an_earlier_client_excludes_a_queued_one_and_is_handed_over() -> None:
    space = Space(Simulation(1), b"")
    cluster, keys, events = space.cluster, space.cluster.hosts[1].keys, []
    polled = cluster.call(keys.put, b"lock", b"old", ttl_ms=60_000, if_match=ABSENT)
    keys.watch(b"lock", events.extend, after_index=polled.index)
    assert not space.acquire(1)
    assert cluster.call(keys.delete, b"lock", if_match=(polled.term, polled.index)).found
    assert isinstance(cluster.call(keys.put, b"lock", b"old", if_match=ABSENT), VersionMismatch)
    cluster.run(1)
    assert [event.value for event in events] == [None, b"holder 1"] and space.acquire(1) > polled.index


@pytest.mark.parametrize("end", ["release", "expiry", "overwrite", "delete", "prefix"])
def test_a_guarded_write_needs_the_token_of_the_present_holder(end: str) -> None:
    space = Space(Simulation(1))
    token = space.acquire(1, ttl_ms=1_000)
    space.acquire(2)
    space.acquire(1, ttl_ms=1_000, renew=True)
    space.transact((b"data", b"1"), conditions=[Condition(b"lock", lock_token=token)])
    {
        "release": lambda: space.release(1),
        "expiry": lambda: space.cluster.run(1.001),
        "overwrite": lambda: space.transact((b"lock", b"holder 1", 500)),
        "delete": lambda: space.transact(deletes=[b"lock"]),
        "prefix": lambda: space.transact(prefixes=[b"l"]),
    }[end]()
    with pytest.raises(LockLost, match="nothing was written"):
        space.transact((b"data", b"late"), conditions=[Condition(b"lock", lock_token=token)])
    space.cluster.run(2)
    assert space.contents() == {b"data": b"1", b"lock": b"holder 2"}
    space.transact((b"data", b"2"), conditions=[Condition(b"lock", lock_token=space.acquire(2))])

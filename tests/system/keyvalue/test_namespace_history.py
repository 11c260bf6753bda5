"""The checkers of namespaces, locks and watches accept what a correct store can respond, and nothing else."""

from dataclasses import replace

import pytest

from pynori.drill import watch_history
from pynori.drill.exchange_history import NEVER
from pynori.drill.key_history import ABSENT
from pynori.drill.namespace_history import violations
from pynori.drill.namespace_model import LOCK_KEY, QUEUED, Call, Condition
from pynori.drill.watch_history import Event, Watched, Write

TTL_S = 100
A1, B1 = (b"a", b"a1"), (b"b", b"b1")
A2, B2 = (b"a", b"a2"), (b"b", b"b2")


def at(time: float, kind: str, outcome: str = "done", **fields) -> Call:
    """Return a call that takes one second."""
    return Call(kind, time, time + 1, outcome, **{"ttl_s": TTL_S} | fields)


def read(time: float, *entries: tuple[tuple[bytes, bytes], int], kind: str = "read") -> Call:
    return at(time, kind, keys=(b"a", b"b"), entries={key: (value, index) for (key, value), index in entries})


FIRST = at(0, "transact", puts=(A1, B1), index=5)
SECOND = at(2, "transact", puts=(A2, B2), index=7)
LEASED = [at(0, "grant", lease=9), at(2, "transact", puts=(A1, B1), index=5, lease=9)]
HELD = at(0, "lock", holder=1, token=3)
QUEUE = [HELD, at(2, "lock", QUEUED, holder=2), at(4, "lock", QUEUED, holder=3)]
UNLOCK = at(10, "unlock", holder=1)
PASSED_ON = [*QUEUE, UNLOCK, at(10, "turn", holder=2, token=8)]


def second_if(*conditions: Condition, outcome: str = "done") -> list[Call]:
    return [FIRST, replace(SECOND, conditions=conditions, outcome=outcome)]


# Each case is a history that is linearizable, and a similar one that is not.
CASES = {
    "a transaction is seen whole": (
        [FIRST, SECOND, read(2, (A2, 7), (B2, 7))],
        [FIRST, SECOND, read(2, (A2, 7), (B1, 5))],
    ),
    "a snapshot has one instant": (
        [FIRST, SECOND, read(2, (A1, 5), (B1, 5), kind="snapshot")],
        [FIRST, SECOND, read(2, (A1, 5), (B2, 7), kind="snapshot")],
    ),
    "a read is not stale": ([FIRST, SECOND, read(2.5, (A1, 5), (B1, 5))], [FIRST, SECOND, read(4, (A1, 5), (B1, 5))]),
    "indexes rise": ([FIRST, replace(SECOND, begin=0, index=4)], [FIRST, replace(SECOND, index=4)]),
    "every version is compared": (
        second_if(Condition(b"a", 5), Condition(b"b", 5), Condition(b"c", ABSENT)),
        second_if(Condition(b"a", 5), Condition(b"b", 4)),
    ),
    "a value is compared": (second_if(Condition(b"a", value_is=b"a1")), second_if(Condition(b"a", value_is=b"a0"))),
    "a refusal has a cause": (
        second_if(Condition(b"a", 4), outcome="version_mismatch"),
        second_if(Condition(b"a", 5), outcome="version_mismatch"),
    ),
    "a prefix is deleted": (
        [FIRST, at(2, "transact", prefix=b"a", index=7, deleted_count=1), read(4, (B1, 5))],
        [FIRST, at(2, "transact", prefix=b"a", index=7, deleted_count=1), read(4, (A1, 5), (B1, 5))],
    ),
    "a write without a response happens once or never": (
        [FIRST, Call("transact", 2, NEVER, puts=(A2, B2)), read(4, (A1, 5), (B1, 5)), read(6, (A2, 7), (B2, 7))],
        [FIRST, Call("transact", 2, NEVER, puts=(A2, B2)), read(4, (A2, 7), (B2, 7)), read(6, (A1, 5), (B1, 5))],
    ),
    "a lease lasts for its TTL": ([*LEASED, read(100)], [*LEASED, read(98)]),
    "a renewal counts from its begin": (
        [*LEASED, at(50, "renew", lease=9), read(149.5)],
        [*LEASED, at(50, "renew", lease=9), read(148)],
    ),
    "the keys of a lease end together": ([*LEASED, read(200, (A1, 5), (B1, 5))], [*LEASED, read(200, (A1, 5))]),
    "no key outlives a revocation": (
        [*LEASED, at(4, "revoke", lease=9), read(6)],
        [*LEASED, at(4, "revoke", lease=9), read(6, (A1, 5), (B1, 5))],
    ),
    "a lease that has ended stays so": (
        [*LEASED, read(200), at(202, "renew", "lease_lost", lease=9)],
        [*LEASED, read(200), at(202, "renew", lease=9)],
    ),
    "a key that is put again leaves its lease": (
        [*LEASED, at(4, "transact", puts=(A2,), index=7), read(200, (A2, 7))],
        [*LEASED, at(4, "transact", puts=(A2,), index=7), read(200)],
    ),
    "a lock has one holder": ([HELD, at(100, "lock", holder=2, token=8)], [HELD, at(98, "lock", holder=2, token=8)]),
    "a free lock is granted": (
        [HELD, replace(UNLOCK, end=20), at(12, "lock", QUEUED, holder=2)],
        [HELD, UNLOCK, at(12, "lock", QUEUED, holder=2)],
    ),
    "waiters are served in order": (PASSED_ON, [*QUEUE, UNLOCK, at(10, "turn", holder=3, token=8)]),
    "a waiter keeps its place": (
        [*PASSED_ON, at(6, "lock", QUEUED, holder=2)],
        [*QUEUE, at(6, "lock", QUEUED, holder=2), UNLOCK, at(10, "turn", holder=3, token=8)],
    ),
    "only an expired waiter is passed": (
        [*QUEUE, at(102, "turn", holder=3, token=8)],
        [*QUEUE, at(100, "turn", holder=3, token=8)],
    ),
    "tokens rise": (PASSED_ON, [*QUEUE, UNLOCK, at(10, "turn", holder=2, token=3)]),
    "a renewal keeps the token": ([HELD, at(2, "keep", holder=1, token=3)], [HELD, at(2, "keep", holder=1, token=4)]),
    "a read shows the holder": (
        [*PASSED_ON, at(12, "read", keys=(LOCK_KEY,), entries={LOCK_KEY: (b"2", 8)})],
        [*PASSED_ON, at(12, "read", keys=(LOCK_KEY,), entries={LOCK_KEY: (b"1", 3)})],
    ),
    "a guard refuses an earlier holder": (
        [*PASSED_ON, at(12, "transact", "lock_lost", puts=(A1,), token=3)],
        [*PASSED_ON, at(12, "transact", puts=(A1,), token=3, index=9)],
    ),
    "a guard admits the holder": (
        [*PASSED_ON, at(12, "transact", puts=(A1,), token=8, index=9)],
        [*PASSED_ON, at(12, "transact", "lock_lost", puts=(A1,), token=8)],
    ),
}


@pytest.mark.parametrize("rule", CASES)
def test_a_history_passes_only_if_it_keeps_the_rule(rule: str) -> None:
    right, wrong = CASES[rule]
    assert violations(right) == []
    assert violations(wrong)


def test_a_fast_clock_may_end_a_lease_early() -> None:
    assert violations([*LEASED, read(90)], clock_rate_max=1.1) == []
    assert violations([*LEASED, read(88)], clock_rate_max=1.1)


EVENTS = [Event(*A2, 7), Event(*B2, 8), Event(b"a", None, 9), Event(b"a", b"a3", 9)]
WRITES = [Write(0, Event(*A1, 5)), Write(0, EVENTS[0]), Write(2, EVENTS[1])]


def watch_violations(events: list[Event], has_one_order: bool = True) -> list[str]:
    return watch_history.violations([Watched(1, {b"a": (b"a1", 5)}, events)], WRITES, has_one_order)


def test_a_watch_may_be_behind_and_shards_have_no_common_order() -> None:
    assert not any(watch_violations(EVENTS[:count]) for count in range(len(EVENTS) + 1))
    assert watch_violations([EVENTS[1], EVENTS[0]], has_one_order=False) == []
    assert Watched(1, {b"c": (b"c1", 5)}, EVENTS[:3]).mirror() == {b"b": (b"b2", 8), b"c": (b"c1", 5)}


@pytest.mark.parametrize(
    "events",
    [EVENTS[1:], [EVENTS[0], *EVENTS[2:]], [EVENTS[0], *EVENTS], [EVENTS[1], EVENTS[0]], [Event(*A1, 5), *EVENTS]],
    ids=["a gap after the listing", "a later gap", "a repetition", "another order", "a change that was listed"],
)
def test_a_wrong_watch_is_found(events: list[Event]) -> None:
    assert watch_violations(events)

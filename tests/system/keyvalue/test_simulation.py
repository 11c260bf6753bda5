"""Runs a few seeds of the key-value simulation in world.py, and checks that it is deterministic and able to fail."""

import contextlib
import subprocess
import sys
from collections import Counter

import pytest

from pynori.drill.key_clients import Request
from tests.planting import ROOT
from tests.samples import sampled
from tests.system.keyvalue import scale
from tests.system.keyvalue.world import Plan, made, run

SEEDS_PER_PART = 4


@pytest.mark.parametrize("part", range(2))
def test_histories_are_linearizable(part: int) -> None:
    counts: Counter[str] = Counter()
    for seed in range(part * SEEDS_PER_PART, (part + 1) * SEEDS_PER_PART):
        result = run(seed)
        assert not result.failure, f"seed {seed}: {result.failure}"
        counts += result.counts
    assert counts["put done"] > 100 and counts["put failed"] > 10  # the faults have met the clients
    for kind in ("transact done", "transact lock_lost", "transact lease_lost", "revoke done", "turn done"):
        assert counts[f"namespace: {kind}"], kind
    assert counts["hashed: turn done"] and counts["scan"] and counts["event"] > 100


def test_a_seed_gives_the_same_history() -> None:
    first, second = run(1), run(1, is_traced=True)
    assert first.digest == second.digest and len(second.lines) > 500


def test_the_first_use_of_a_shard_waits_for_no_timer() -> None:
    """Its nodes hear of it at different moments. In virtual time, a retry would take 150 ms or more."""
    with made(1, Plan(3, 3, 1_024)) as world, contextlib.closing(world):
        world.network.late_share = 0
        world.set_up()

        async def put_all() -> None:
            for number in range(40):
                began = world.time.now
                assert await world._send(Request("put", b"%d" % number, b""), world.nodes[number % 3])
                assert world.time.now - began < 0.14

        world._finish("the puts", [world.start(put_all())])


HUNT = """
from tests.system.keyvalue.mutants import MUTANTS
from tests.planting import plant
plant(MUTANTS[{bug!r}])
from tests.system.keyvalue.world import Plan, run
plan = Plan(3, 3, {shards}, armed={armed!r}, acts=('transfer',), active_s=12.0, faults_per_s=0.6)
print(next(filter(None, (run(seed, plan).failure for seed in range(40))), ""))
"""


PLANTED_BUGS = [
    ("a woken leader reads without asking its followers", ("sleep",), 2),
    ("an election loses the idempotency keys", ("stop",), 2),
    ("a transaction checks only its first condition", ("slow disk",), 2),
    ("a renewal does not extend a lease", ("slow disk",), 2),
    ("the last waiter gets the lock", ("slow disk",), 2),
    ("a guard takes the token of an earlier holder", ("slow disk",), 2),
    ("a read of an unused shard skips the barrier", ("partition",), 64),
]


@pytest.mark.parametrize(("bug", "armed", "shards"), sampled(PLANTED_BUGS, in_suite=2))
def test_a_planted_bug_is_found(bug: str, armed: tuple[str, ...], shards: int) -> None:
    command = [sys.executable, "-c", HUNT.format(bug=bug, armed=armed, shards=shards)]
    assert "not linearizable" in subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=True).stdout


def test_the_messages_of_a_node_do_not_grow_with_the_cluster() -> None:
    """`python -m tests.system.keyvalue.scale` does the same with fifty nodes."""
    small, large = scale.measure(6, 32), scale.measure(12, 32)
    assert scale.is_flat(small, large) and small.loaded_frames > scale.PUTS_PER_S, (small, large)

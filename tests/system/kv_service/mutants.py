"""Bugs planted in production code, one at a time, that the simulation of the key-value service must find.

    python -m tests.system.kv_service.mutants [--seeds N] [NAME...]

The command plants each bug in a process of its own and reports what found it. `tests/planting.py` explains how.
"""

import sys

from tests.planting import Mutant, one
from tests.robustness.simulation.mutants import main

MUTANTS = {
    "a woken leader reads without asking its followers": one(
        "pynori.shards.keys",
        "            self._submit(shard, STALE if stale else READ,",
        "            group = self._node.groups.get(shard)\n"
        "            stale = stale or (group is not None and group.is_leader and group.applied >= group.lead_start)\n"
        "            self._submit(shard, STALE if stale else READ,",
    ),
    "an election loses the idempotency keys": one(
        "pynori.shards.machine",
        "idempotency_size and (first := self._remembered(group, state, name)) is not None:",
        "idempotency_size and (first := self._remembered(group, state, name))"
        " and OUTCOME.unpack(first)[1] in (0, term):",
    ),
    "a snapshot leaves the keys out": one(
        "pynori.shards.snapshots",
        'self._node.disk.scan(group.store, b"", b"")',
        'self._node.disk.scan(group.store, b"", b"k")',
    ),
    "an old copy of the shards is trusted": Mutant(
        "pynori.server.kv.hosting",
        (("        hosting._doubt(origin)\n", ""), ("if is_rolled_back and not self._knows_rollback:", "if False:")),
        "the shards open only with a majority of the cluster, which seldom leaves them a wrong one; "
        "test_an_old_copy_of_the_shards_makes_no_majority finds it",
    ),
    "a node is removed before its shards have moved": one(
        "pynori.server.kv.coordinator",
        'if node["leaving"] and not any(id in entry["holders"] for entry in table.started.values()):',
        'if node["leaving"]:',
    ),
}

if __name__ == "__main__":
    sys.exit(main("tests.system.kv_service", MUTANTS, __doc__))

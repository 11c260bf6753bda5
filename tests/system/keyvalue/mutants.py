"""Bugs planted in production code, one at a time, that the simulation of the key-value service must find.

    python -m tests.system.keyvalue.mutants [--seeds N] [NAME...]

The command plants each bug in a process of its own and reports what found it. `tests/planting.py` explains how.
"""

import sys

from tests.planting import Mutant, one
from tests.robustness.simulation.mutants import main

MUTANTS = {
    "a woken leader reads without asking its followers": one(
        "pynori.keyvalue.keys",
        "            self._submit(shard, STALE if stale else READ,",
        "            group = self._node.groups.get(shard)\n"
        "            stale = stale or (group is not None and group.is_leader and group.applied >= group.lead_start)\n"
        "            self._submit(shard, STALE if stale else READ,",
    ),
    "an election loses the idempotency keys": one(
        "pynori.keyvalue.machine",
        "idempotency_size and (first := self._remembered(group, state, name, digest)) is not None:",
        "idempotency_size and (first := self._remembered(group, state, name, digest))"
        " and OUTCOME.unpack(first)[1] in (0, term):",
    ),
    "a snapshot leaves the keys out": one(
        "pynori.keyvalue.snapshots",
        'self._node.disk.scan(group.store, b"", b"")',
        'self._node.disk.scan(group.store, b"", b"k")',
    ),
    "an old copy of the shards is trusted": Mutant(
        "pynori.server.keyvalue.recovery",
        (
            ("        if age is FileAge.OLD:\n            log.warn", "        if False:\n            log.warn"),
            ("        elif age is FileAge.REBOOTED:", "        elif False:"),
            ("if cause is Cause.OLD_FILES and self._cause_in_state is not Cause.OLD_FILES:", "if False:"),
        ),
        "the shards open only with a majority of the cluster, which seldom leaves them a wrong one; "
        "test_an_old_copy_of_the_shards_makes_no_majority finds it",
    ),
    "a node is removed before its shards have moved": one(
        "pynori.server.keyvalue.coordinator",
        'if node["leaving"] and not any(id in entry["holders"] for entry in table.started.values()):',
        'if node["leaving"]:',
    ),
    "a transaction checks only its first condition": one(
        "pynori.keyvalue.transactions",
        "if _holds(draft, condition, record):",
        "if position or _holds(draft, condition, record):",
    ),
    "a condition on a value always holds": one(
        "pynori.keyvalue.transactions",
        "return condition.value is None or condition.value == record[RECORD.size :]",
        "return True",
    ),
    "the deletion of a prefix leaves a key": one(
        "pynori.keyvalue.transactions", "return list(keys), False", "return list(keys)[:2], False"
    ),
    "a repeated transaction is applied again": one(
        "pynori.keyvalue.machine",
        "if name and (first := self._remembered(group, state, name, digest)) is not None:",
        "if name and type(command) is not commands.Transaction"
        " and (first := self._remembered(group, state, name, digest)):",
    ),
    "a renewal does not extend a lease": one(
        "pynori.keyvalue.leases", "    draft.put_record(name, TTL.pack(ttl_ms), draft.stamp + ttl_ms)\n", ""
    ),
    "a key that is put again stays in its old lease": one(
        "pynori.keyvalue.records",
        "            self.put(binding_prefix(self.side, namespace, expires - LEASED) + key, None)",
        "            pass",
    ),
    "a revoked lease lasts until it expires": one(
        "pynori.keyvalue.leases", "    end(draft, command.namespace, command.lease, is_expired=False)\n", ""
    ),
    "the last waiter gets the lock": Mutant(
        "pynori.keyvalue.locks",
        (("for name, _, _ in cursor:", "for name, _, _ in reversed(list(cursor)):"), ("_Lock(ticket + 1,", "_Lock(0,")),
    ),
    "a waiter that asks again loses its place": one(
        "pynori.keyvalue.locks", "waiter = draft.get_live(waiter_name)", "waiter = None"
    ),
    "a waiter releases the lock of another": one(
        "pynori.keyvalue.locks", "if held is None or held.holder != command.holder:", "if held is None:"
    ),
    "a guard takes the token of an earlier holder": one(
        "pynori.keyvalue.locks", "lock is not None and lock.token == token", "lock is not None and lock.token >= token"
    ),
    "a read of an unused shard skips the barrier": one(
        "pynori.keyvalue.used_shards", "self.catch_up(self._caught_up)", "self._caught_up(None)"
    ),
    "a watch misses the first writes of a new shard": one(
        "pynori.keyvalue.watches", "self._add_feed(shard, 0)", "self._add_feed(shard, 3)"
    ),
    "a snapshot leaves the keys of leases out": one(
        "pynori.keyvalue.parts", "if lease and (namespace, lease) not in live_leases:", "if lease:"
    ),
}

if __name__ == "__main__":
    sys.exit(main("tests.system.keyvalue", MUTANTS, __doc__))

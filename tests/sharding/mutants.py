"""Bugs planted in the two-phase commit, each with the deterministic test that must fail.

    python -m tests.sharding.mutants [NAME...]     plant each, and run its test

A bug takes a few seconds.
"""

import sys

from tests.planted_tests import run_table
from tests.planting import Mutant

STRONG_RULES = "tests/sharding/test_strong_batches.py"


def strong(module: str, old: str, new: str, test: str) -> Mutant:
    """Return a bug in a module of `pynori.sharding.strong`."""
    return Mutant(f"pynori.sharding.strong.{module}", ((old, new),), test=f"{STRONG_RULES}::{test}")


def of_instance(old: str, new: str, test: str) -> Mutant:
    return Mutant("pynori.sharding.instance", ((old, new),), test=f"{STRONG_RULES}::{test}")


MUTANTS = {
    "a decision does not need its lock": strong(
        "participant",
        "copy_batch(part, id, claims)",
        "copy_batch(part)",
        "test_a_frozen_coordinator_cannot_commit_what_the_others_have_aborted",
    ),
    "a settled transaction may begin": strong(
        "participant",
        'expect_agreed_note(taking, GENERATION, b"", generation)',
        "pass",
        "test_a_transaction_that_is_settled_before_it_has_begun_starts_again",
    ),
    "a load does not wait for locks": of_instance(
        "await self.notes.wait_for_release(name, deadline)",
        "pass",
        "test_a_load_waits_for_a_part_whose_batch_another_shard_shows",
    ),
    "a fence does not wait for intents": of_instance(
        "None if self.notes.lock_names() or self.notes.names(DECISIONS) else since",
        "since",
        "test_a_shard_is_not_replaced_while_it_has_a_part",
    ),
    "a claim locks nothing": Mutant(
        "pynori.sharding.strong.participant",
        (("yield from claims.lock_keys()", "pass"),),
        test="tests/sharding/test_unique.py::test_a_value_stays_locked_until_its_batch_has_ended",
    ),
    "a fence is never lifted": strong(
        "fences",
        "await self._database.submit_here(self._make_erasure(name))",
        "pass",
        "test_a_fence_is_lifted_when_its_resharding_is_cancelled",
    ),
}

if __name__ == "__main__":
    sys.exit(run_table("tests.sharding.mutants", MUTANTS, __doc__))

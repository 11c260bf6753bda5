"""Bugs planted in the coordinator of a two-phase commit, each with the deterministic test that must fail.

    python -m tests.sharding.mutants [NAME...]     plant each, and run its test

A bug takes a few seconds. The simulation of whole nodes has those of participants and standbys.
"""

import sys

from tests.planted_tests import run_table
from tests.planting import Mutant

RULES = "tests/sharding/test_coordinator.py"
STRONG_RULES = "tests/sharding/test_strong_batches.py"
LATE_PARTS = "tests/robustness/simulation/test_late_parts.py"
STANDBY = "tests/robustness/simulation/test_standby.py"


def coordinator(old: str, new: str, test: str, file: str = RULES) -> Mutant:
    """Return a bug in `pynori.sharding.eventual.commit`, with the name of the test in `file` that must find it."""
    return Mutant("pynori.sharding.eventual.commit", ((old, new),), test=f"{file}::{test}")


def strong(module: str, old: str, new: str, test: str) -> Mutant:
    """Return a bug in a module of `pynori.sharding.strong`."""
    return Mutant(f"pynori.sharding.strong.{module}", ((old, new),), test=f"{STRONG_RULES}::{test}")


MUTANTS = {
    "a refused part is ignored": coordinator(
        "raise_first([outcome for outcome in outcomes if outcome is not None])",
        "pass",
        "test_a_part_that_a_participant_refuses_keeps_the_coordinator_from_writing_its_own",
    ),
    "participants are not told of an abort": coordinator(
        "await self._abort(id, [*attempt.asked.values(), *attempt.standbys])",
        "pass",
        "test_a_refused_batch_leaves_no_document_locked",
    ),
    "a running transaction counts as aborted": coordinator(
        "if id in self._running or id in self._undecided else",
        "if id in self._undecided else",
        "test_a_participant_keeps_its_part_while_the_coordinator_is_slow_to_decide",
    ),
    "the proposals for the timestamp are ignored": coordinator(
        "max([self._database.next_timestamp(), *attempt.proposals])",
        "self._database.next_timestamp()",
        "test_a_batch_is_not_dated_before_an_earlier_write_to_a_shard_whose_clock_is_ahead",
    ),
    "standbys get no copies": coordinator(
        "await self._copy_parts(attempt, own, timestamp)",
        "pass",
        "test_the_part_of_a_lost_primary_is_locked_and_then_written_by_a_standby_that_has_restarted",
        STANDBY,
    ),
    "the decision is not stored": coordinator(
        "note_command(NOTES, id, msgspec.msgpack.encode(decision)).add(own)",
        "pass",
        "test_a_decision_outlives_its_receipt_and_a_restart_of_the_coordinator",
    ),
    "decisions are not loaded after a restart": coordinator(
        "self._undelivered = self._load()",
        "self._undelivered = {}",
        "test_a_decision_outlives_its_receipt_and_a_restart_of_the_coordinator",
    ),
    "the coordinator stores no receipt": coordinator(
        "add_receipt(own, id, decision.timestamp)",
        "pass",
        "test_a_late_part_has_the_timestamp_of_its_batch",
        LATE_PARTS,
    ),
    "a participant counts as served after the first failed apply": coordinator(
        "[asked[number] for number in failed]",
        "[]",
        "test_a_participant_that_is_down_for_longer_than_receipts_last_writes_its_part",
    ),
    "a participant counts as served after a later failed apply": coordinator(
        "if not await self._shards.is_gone(instance):",
        "if False:",
        "test_a_participant_that_is_down_for_longer_than_receipts_last_writes_its_part",
    ),
    "a removed participant is waited for": coordinator(
        "if not await self._shards.is_gone(instance):",
        "if True:",
        "test_a_decision_is_not_kept_for_a_participant_that_was_removed",
    ),
    "decisions are never erased": coordinator(
        "await self._database.submit_here(erasures)",
        "pass",
        "test_a_decision_is_erased_once_all_parts_are_written",
    ),
    "a decision does not need its lock": strong(
        "participant",
        "copy_batch(part, released_lock=id)",
        "copy_batch(part)",
        "test_a_frozen_coordinator_cannot_commit_what_the_others_have_aborted",
    ),
    "a settled transaction may begin": strong(
        "participant",
        'expect_agreed_note(taking, GENERATION, b"", generation)',
        "pass",
        "test_a_transaction_that_is_settled_before_it_has_begun_starts_again",
    ),
    "a load does not wait for locks": strong(
        "instance",
        "await self.notes.wait_for_release(name, deadline)",
        "pass",
        "test_a_load_waits_for_a_part_whose_batch_another_shard_shows",
    ),
    "a fence does not wait for intents": strong(
        "instance",
        "None if self.notes.lock_names() or self.notes.names(DECISIONS) else since",
        "since",
        "test_a_shard_is_not_replaced_while_it_has_a_part",
    ),
    "a fence is never lifted": strong(
        "fences",
        'await self._notes.write(LOCKS, name, b"")',
        "pass",
        "test_a_fence_is_lifted_when_its_resharding_is_cancelled",
    ),
}

if __name__ == "__main__":
    sys.exit(run_table("tests.sharding.mutants", MUTANTS, __doc__))

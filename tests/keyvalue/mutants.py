"""Bugs planted in the Raft of the shards, one at a time, each with the deterministic test that must fail.

    python -m tests.keyvalue.mutants [--python] [NAME...]     plant each, and run its test

A bug in Python takes a few seconds. One in the extension is built in a copy of the tree, which takes about ten more;
`--python` leaves those out. The names of tests/cluster/raft_mutants.py stand for the same bugs here.
"""

import sys

from tests.cluster import raft_mutants
from tests.planted_tests import run_table
from tests.planting import Mutant

RULES = "tests/keyvalue/test_raft_rules.py"
STEADY_PATH = "tests/keyvalue/test_steady_path.py"

# The bugs of the core's table that cannot occur in the shards, and why.
NOT_APPLICABLE = {
    "outgoing half is not asked": "there is no joint consensus: a change adds or removes one node",
    "outgoing half does not vote": "there is no joint consensus, so no membership has outgoing voters",
    "lease lasts over a transfer": "there are no leases: a quorum confirms every linearizable read after it began",
    "lease is forgotten by a restart": "there are no leases, so a confirmation promises nothing for the future",
    "lease counts from the answer": "there are no leases; 'a confirmation counts for later reads' is its counterpart",
}


def host(module: str, old: str, new: str, test: str) -> Mutant:
    """Return a bug in a Python module of `pynori.keyvalue`, with the name of the test in RULES that must find it."""
    return Mutant(f"pynori.keyvalue.{module}", ((old, new),), test=f"{RULES}::{test}")


def engine(old: str, new: str, test: str, part: str = "engine", file: str = RULES) -> Mutant:
    """Return a bug in a .pyx file of `pynori_core.keyvalue`, with the name of the test in `file` that must find it."""
    return Mutant(f"pynori_core.keyvalue.{part}", ((old, new),), test=f"{file}::{test}")


def shared(name: str, test: str) -> Mutant:
    """Return a bug from the table of the cluster's Raft, whose code also counts the votes of the shards."""
    return raft_mutants.MUTANTS[name]._replace(missed="", test=f"{RULES}::{test}")


ELECTIONS = {
    "votes twice in a term": shared("votes twice in a term", "test_a_node_votes_once_in_a_term"),
    "the core is not told of the vote": host(
        "elections", "raft.term, raft.vote = group.term, group.vote", "raft.term = group.term",
        "test_a_node_votes_once_in_a_term",
    ),
    "votes for a shorter log": shared(
        "votes for a shorter log", "test_a_node_votes_only_for_a_log_that_reaches_as_far"
    ),
    "the core is shown only the committed log": host(
        "log_view", "return self._group.last\n", "return self._group.commit\n",
        "test_a_node_votes_only_for_a_log_that_reaches_as_far",
    ),
    "vote leaves before it is durable": host(
        "elections", "self._engine.after_sync(lambda: self._send(group, promises))", "self._send(group, promises)",
        "test_a_vote_leaves_after_its_sync",
    ),
    "votes are asked for before the term is durable": host(
        "elections", "_PROMISES = (MessageKind.VOTE, MessageKind.VOTE_RESPONSE)",
        "_PROMISES = (MessageKind.VOTE_RESPONSE,)", "test_a_candidate_asks_for_votes_after_the_sync_of_its_own",
    ),
    "a vote in a new term is not saved": host(
        "roles", "self._replicas.save(group)\n        self.step_down(group)", "self.step_down(group)",
        "test_a_vote_in_a_new_term_outlasts_a_restart",
    ),
    "a vote in the current term is not saved": host(
        "roles", "group.vote = candidate\n        self._replicas.save(group)", "group.vote = candidate",
        "test_a_vote_in_the_current_term_outlasts_a_restart",
    ),
    "a leader stays in a later term": host(
        "roles", "self.step_down(group)\n        if group.route_term", "if group.route_term",
        "test_a_leader_steps_down_for_a_later_term",
    ),
    "refused vote says nothing of the commit": shared(
        "refused vote says nothing of the commit", "test_a_rejected_candidate_learns_what_is_committed"
    ),
    "the commit of a refused vote stays in the core": host(
        "elections", "if raft.log.committed > group.commit:", "if False:",
        "test_a_rejected_candidate_learns_what_is_committed",
    ),
    "a campaign outlasts a change of the log": host(
        "elections", "raft.vote, self.last_id,", "raft.vote, raft.log.last_id(),",
        "test_a_campaign_ends_when_a_leader_extends_the_log",
    ),
}  # fmt: skip

REPLICATION = {
    "append is acknowledged before it is durable": engine(
        "self.promise(group, max64(index, group.commit))",
        "self.send_append_ack(group.sender, group.shard, group.term, max64(index, group.commit))",
        "test_an_append_is_acknowledged_after_its_sync",
    ),
    "a sync acknowledges entries that came after its start": engine(
        "group.shard, group.term, group.syncing)", "group.shard, group.term, group.promised)",
        "test_an_append_is_acknowledged_after_its_sync",
    ),
    "late storage answer counts at any term": engine(
        "if group.syncing_term != group.term:", "if False:",
        "test_a_sync_that_began_in_an_earlier_term_acknowledges_nothing",
    ),
    "a deposed leader is followed": host(
        "roles", "if term < group.term:", "if False:", "test_an_append_of_an_earlier_term_is_rejected"
    ),
    "append is taken without a look at what stands before it": engine(
        "self.term_at(group, index) != <int64_t>append.previous_term", "index > group.last",
        "test_an_append_needs_the_entry_before_it",
    ),
    "conflicting tail is kept": host(
        "replicas", 'self._disk.batch.delete_range(group.log_store, log_key(index), b"")', "pass",
        "test_a_conflicting_tail_is_removed_for_good",
    ),
    "an entry that agrees cuts the log too": engine(
        "if group.commit <= index <= group.last and self.term_at(group, index) != <int64_t>load64(at + 4):",
        "if group.commit < index <= group.last:", "test_a_repeated_append_removes_nothing",
    ),
    "follower commits what it does not have from this leader": engine(
        "min64(commit, index))", "min64(commit, group.last))", "test_an_append_commits_only_what_it_has_compared"
    ),
    "heartbeat commits beyond the match": engine(
        "if index > group.commit and self.term_at(group, index) == <int64_t>group.term:", "if index > group.commit:",
        "test_a_beat_commits_only_entries_of_its_own_term", file=STEADY_PATH,
    ),
    "minority commits": host(
        "roles", "len(membership.voters) // 2 + 1", "(len(membership.voters) + 1) // 2",
        "test_a_commit_needs_a_majority",
    ),
    "a leader counts itself before its sync": engine(
        "quorum_reached(group, group.durable, False)", "quorum_reached(group, group.last, False)",
        "test_a_leader_counts_itself_after_its_sync",
    ),
    "commits entries of older terms": engine(
        "index <= group.commit or index < group.lead_start:", "index <= group.commit:",
        "test_entries_of_earlier_terms_are_committed_only_with_one_of_the_current_term",
    ),
    "a response of another term counts": engine(
        "if group.is_leader and group.term == term:", "if group.is_leader:",
        "test_an_acknowledgement_of_an_earlier_term_does_not_count",
    ),
    "learners count towards the quorum": host(
        "roles", "follower.is_voter = follower.peer.id in membership.voters", "follower.is_voter = True",
        "test_a_learner_does_not_count_towards_a_commit",
    ),
    "refused follower is never probed again": host(
        "roles", "self.probe(follower, self._highest_at_most(", "(follower, self._highest_at_most(",
        "test_a_rejected_append_is_followed_by_a_probe_and_the_missing_entries",
    ),
    "full window never opens": engine(
        "if peer.blocked and is_heard:", "if False:", "test_a_full_window_opens_with_the_echo"
    ),
}  # fmt: skip

READS = {
    "read is answered without asking anybody": engine(
        "call.round = 0 if group.quorum <= 1u + is_vouched else self.round", "call.round = 0",
        "test_a_read_waits_for_a_majority_to_confirm_the_term",
    ),
    "a confirmation counts for later reads": engine(
        "max64(follower.confirmed, confirmation.round)", "self.round",
        "test_a_confirmation_counts_only_for_reads_that_began_before_it_was_asked_for",
    ),
    "read does not wait for a commit of the term": engine(
        "max64(group.commit, group.lead_start)", "group.commit", "test_a_read_waits_for_a_commit_of_the_current_term"
    ),
    "a learner vouches for a read": engine(
        "follower.peer is peer and follower.is_voter", "follower.peer is peer", "test_a_learner_confirms_no_read"
    ),
    "a node vouches for a term that it has left": engine(
        "group.term == group.route_term and group.is_member", "group.is_member",
        "test_a_node_in_a_later_term_does_not_vouch_for_a_leader",
    ),
}  # fmt: skip

MEMBERSHIP = {
    "several changes at a time": host(
        "moves", "max(group.lead_start, index if term == group.term else 0)", "group.lead_start",
        "test_a_leader_makes_one_change_at_a_time",
    ),
    "new leader forgets that a change may be pending": host(
        "moves", "max(group.lead_start, index if term", "max(0, index if term",
        "test_a_new_leader_makes_no_change_before_it_has_committed_an_entry",
    ),
    "stands for election over an unapplied change": host(
        "elections", " and group.applied == group.commit", "",
        "test_a_node_does_not_stand_before_it_has_applied_what_is_committed",
    ),
    "an applied change is not synced": host(
        "moves", "self._engine.after_sync(partial(self._note_synced, group.shard))", "pass",
        "test_an_applied_change_outlasts_a_power_cut",
    ),
    "a removal is confirmed before its sync": host(
        "moves", " | (recent_voters - membership.voters)", "", "test_a_removal_is_confirmed_after_its_sync"
    ),
    "a restart forgets several changes": host(
        "replicas", "if len(changes) > 1:", "if False:", "test_a_restarted_node_is_at_most_one_change_behind_its_log"
    ),
    "removed leader takes itself for the one voter": host(
        "moves", "if self._node.id not in group.membership.voters:", "if False:",
        "test_a_leader_that_applies_its_own_removal_steps_down",
    ),
}  # fmt: skip

FILES = {
    "snapshot keeps the old membership": host(
        "replicas", "Membership(frozenset(position.voters), learners=frozenset(position.learners))", "group.membership",
        "test_a_snapshot_brings_its_membership",
    ),
    # Entries are applied in the step that commits them, so the wrong order can only come about from the other side.
    "change is applied over a newer snapshot": host(
        "snapshots", "if is_known and group.is_member:", "if False:",
        "test_a_snapshot_that_the_log_contains_changes_nothing",
    ),
    "a snapshot drops acknowledged entries": host(
        "snapshots", " or self._engine.term_at(group, position.index) == position.term", "",
        "test_a_snapshot_that_the_log_contains_changes_nothing",
    ),
    "a snapshot is confirmed before it is durable": host(
        "snapshots", "self._engine.after_sync(lambda: node.tell(", "(node.tell(",
        "test_a_snapshot_is_confirmed_after_its_sync",
    ),
    "reported snapshot failure is ignored": host(
        "snapshots", "if is_late or transfer.follower.is_retired:", "if transfer.follower.is_retired:",
        "test_a_snapshot_that_is_not_confirmed_is_given_up",
    ),
    "a replica that was not loaded stores its progress": host(
        "replicas", "None if group.shard in self.unloaded else group", "group",
        "test_a_replica_that_cannot_be_loaded_keeps_its_applied_index",
    ),
}  # fmt: skip

MUTANTS = ELECTIONS | REPLICATION | READS | MEMBERSHIP | FILES


if __name__ == "__main__":
    sys.exit(run_table("tests.keyvalue.mutants", MUTANTS, __doc__))

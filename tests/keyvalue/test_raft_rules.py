"""Each rule of pynori/keyvalue/DESIGN.md holds for one host among scripted peers. `mutants.py` breaks each one."""

import struct

import pytest
from pynori_core.base import CorruptError

from pynori import limits
from pynori.cluster.raft.membership import ChangeKind
from pynori.cluster.raft.types import MessageKind
from pynori.keyvalue.messages import Hint, Part, PartTaken, Position, Refusal, Stand
from pynori.keyvalue.types import HostOptions
from tests.keyvalue.wire import (
    ACK,
    ANSWER,
    APPEND,
    BEAT,
    CALL,
    CONFIRMED,
    Sent,
    Stage,
    append,
    ballot,
    ballots_in,
    change_entry,
    control,
    empty_entries,
    messages_in,
    numbers_in,
    record,
)

VOUCHED_READ = 2 | 256 | 1 << 32  # the options of a call: a linearizable read, vouched for, first attempt


def ask_for_vote(stage: Stage, candidate: int, term: int, log_term: int = 0, index: int = 0) -> list[bool]:
    """Return whether each response that has left so far grants the vote."""
    return grants(stage.send(candidate, ballot(MessageKind.VOTE, candidate, term, log_term=log_term, index=index)))


def grants(sent: Sent) -> list[bool]:
    return [not response.reject for response in ballots_in(sent, MessageKind.VOTE_RESPONSE)]


def put(stage: Stage, value: bytes = b"v") -> list:
    """Begin a put, and return the list that gets its outcome."""
    outcomes: list = []
    stage.host.keys.put(b"k", value, outcomes.append, 60_000)
    stage.settle()
    return outcomes


def get(stage: Stage) -> tuple[list, int]:
    """Begin a linearizable read, and return the list that gets its outcome and the round that it waits for."""
    outcomes: list = []
    stage.host.keys.get(b"k", outcomes.append)
    return outcomes, max((numbers[2] for _, kind, numbers, _ in stage.settle() if kind == BEAT), default=0)


def established_leader(voters: int = 3, spare_nodes: int = 0, options: HostOptions | None = None) -> Stage:
    """Node 1 leads in term 1, and all voters have its first entry."""
    stage = Stage(voters, spare_nodes, options)
    stage.elect()
    stage.acknowledge(*range(2, voters + 1))
    assert stage.group.commit == 1
    return stage


def leader_with_learner() -> Stage:
    """Node 4 has been added as a learner by the last entry, and has acknowledged nothing."""
    stage = established_leader(spare_nodes=1)
    stage.cluster.place([(1, 2, 3, 4)])
    stage.wait(0.3)
    stage.acknowledge(2, 3)
    assert stage.group.membership.learners == {4}
    return stage


def snapshot(term: int, index: int, voters: list[int]) -> bytes:
    """A whole snapshot of an empty state, whose last entry is of the same term."""
    return control(Part(term, 7, 0, [], Position(index, term, 0, 0, voters, [])))


# ---------------------------------------------------------------- elections


def test_a_node_votes_once_in_a_term() -> None:
    stage = Stage()
    assert ask_for_vote(stage, 2, term=1) == [True]
    assert ask_for_vote(stage, 3, term=1) == [False]
    assert ask_for_vote(stage, 2, term=1) == [True]


def test_a_node_votes_only_for_a_log_that_reaches_as_far() -> None:
    stage = Stage()
    stage.send(2, append(2, empty_entries([1, 2, 2])))
    assert ask_for_vote(stage, 3, term=3, log_term=2, index=2) == [False]
    assert ask_for_vote(stage, 3, term=4, log_term=1, index=9) == [False]
    assert ask_for_vote(stage, 3, term=5, log_term=2, index=3) == [True]


def test_a_vote_leaves_after_its_sync() -> None:
    stage = Stage()
    stage.slow_down_syncs()
    assert ask_for_vote(stage, 2, term=1) == []
    assert grants(stage.wait()) == [True]


def test_a_candidate_asks_for_votes_after_the_sync_of_its_own() -> None:
    stage = Stage()
    stage.campaign()
    stage.slow_down_syncs()
    sent = stage.send(2, ballot(MessageKind.PRE_VOTE_RESPONSE, 2, 1))
    assert stage.group.term == 1 and not ballots_in(sent, MessageKind.VOTE)
    assert [request.target for request in ballots_in(stage.wait(), MessageKind.VOTE)] == [2, 3]


def test_a_vote_in_a_new_term_outlasts_a_restart() -> None:
    stage = Stage()
    assert ask_for_vote(stage, 2, term=1) == [True]
    stage.restart()
    assert ask_for_vote(stage, 3, term=1) == [False]


def test_a_vote_in_the_current_term_outlasts_a_restart() -> None:
    stage = Stage(5)
    stage.send(2, append(1, empty_entries([1])))
    assert ask_for_vote(stage, 3, term=2) == [False]  # its log is too short, but its term is taken
    assert ask_for_vote(stage, 4, term=2, log_term=1, index=1) == [True]
    stage.restart()
    assert ask_for_vote(stage, 5, term=2, log_term=1, index=1) == [False]


def test_a_leader_steps_down_for_a_later_term() -> None:
    stage = established_leader()
    stage.send(2, control(Refusal(2)))
    assert (stage.group.term, stage.group.is_leader) == (2, False)


def test_a_rejected_candidate_learns_what_is_committed() -> None:
    """Node 2 has committed its own removal. Node 1 would need its vote for ever, unless it learns that."""
    stage = Stage(2)
    stage.send(2, append(1, change_entry(1, ChangeKind.REMOVE, 2)))
    assert ballots_in(stage.campaign(), MessageKind.PRE_VOTE)
    stage.send(2, ballot(MessageKind.PRE_VOTE_RESPONSE, 2, 1, reject=True, context=struct.pack("<QQ", 1, 1)))
    assert stage.group.membership.voters == {1}
    stage.wait(1)
    assert stage.group.is_leader


def test_a_campaign_ends_when_a_leader_extends_the_log() -> None:
    """Node 2 sends an entry and resigns while node 1 waits for pre-votes. Those are for the shorter log."""
    stage = Stage()
    stage.send(2, append(1, empty_entries([1])))
    resignation = control(Hint(0, 1, 0))
    assert ballots_in(stage.send(2, resignation) + stage.campaign(), MessageKind.PRE_VOTE)
    stage.send(2, append(1, empty_entries([1]), previous=(1, 1)) + resignation)
    stage.send(3, ballot(MessageKind.PRE_VOTE_RESPONSE, 3, 2))
    stage.send(3, ballot(MessageKind.VOTE_RESPONSE, 3, 2))
    assert (stage.group.term, stage.group.is_leader) == (1, False)
    stage.wait(1)
    stage.elect()
    assert stage.terms() == [1, 1, 2]


# ---------------------------------------------------------------- a follower's log


def test_an_append_is_acknowledged_after_its_sync() -> None:
    stage = Stage()
    stage.slow_down_syncs()
    sent = stage.send(2, append(1, empty_entries([1])))
    sent += stage.send(2, append(1, empty_entries([1]), previous=(1, 1)))  # too late for the running sync
    assert numbers_in(sent, ACK, 2) == []
    assert numbers_in(stage.wait(), ACK, 2) == [(1, 1), (1, 2)]


def test_a_sync_that_began_in_an_earlier_term_acknowledges_nothing() -> None:
    stage = Stage()
    stage.slow_down_syncs()
    stage.send(2, append(1, empty_entries([1, 1, 1])))
    stage.send(3, append(2, empty_entries([2])))
    assert numbers_in(stage.wait(), ACK, 3) == [(2, 1)]


def test_an_append_of_an_earlier_term_is_rejected() -> None:
    stage = Stage()
    stage.send(3, append(2, empty_entries([2])))
    sent = stage.send(2, append(1, empty_entries([1, 1])))
    assert messages_in(sent, Refusal) == [Refusal(2)] and stage.terms() == [2]


def test_an_append_needs_the_entry_before_it() -> None:
    stage = Stage()
    stage.send(2, append(1, empty_entries([1, 1])))
    sent = stage.send(3, append(3, empty_entries([3]), previous=(2, 2)))
    assert messages_in(sent, Refusal) == [Refusal(3, 2, 2, 1)] and stage.terms() == [1, 1]


def test_a_conflicting_tail_is_removed_for_good() -> None:
    stage = Stage()
    stage.send(2, append(1, empty_entries([1, 1, 1])))
    stage.send(3, append(2, empty_entries([2]), previous=(1, 1)))
    assert stage.terms() == [1, 2]
    stage.restart()
    assert stage.terms() == [1, 2]


def test_a_repeated_append_removes_nothing() -> None:
    stage = Stage()
    stage.send(2, append(1, empty_entries([1, 1, 1])))
    stage.send(2, append(1, empty_entries([1])))
    assert stage.terms() == [1, 1, 1]


def test_an_append_commits_only_what_it_has_compared() -> None:
    stage = Stage()
    stage.send(2, append(1, empty_entries([1, 1, 1])))
    stage.send(3, append(2, previous=(1, 1), commit=3))
    assert stage.group.commit == 1


# ---------------------------------------------------------------- a leader's commit index


@pytest.mark.parametrize(("voters", "followers_needed"), [(2, 1), (3, 1), (4, 2), (5, 2)])
def test_a_commit_needs_a_majority(voters: int, followers_needed: int) -> None:
    stage = Stage(voters)
    stage.elect()
    for follower in range(2, 2 + followers_needed):
        assert stage.group.commit == 0
        stage.acknowledge(follower)
    assert stage.group.commit == 1


def test_a_leader_counts_itself_after_its_sync() -> None:
    stage = established_leader()
    stage.slow_down_syncs()
    outcomes = put(stage)
    stage.acknowledge(2)
    assert not outcomes
    stage.wait()
    assert outcomes[0].found


def test_entries_of_earlier_terms_are_committed_only_with_one_of_the_current_term() -> None:
    stage = Stage()
    stage.send(2, append(1, empty_entries([1, 1])))
    stage.elect()
    stage.acknowledge(2, 3, index=2)
    assert stage.group.commit == 0
    stage.acknowledge(2, index=3)
    assert stage.group.commit == 3


def test_an_acknowledgement_of_an_earlier_term_does_not_count() -> None:
    stage = Stage()
    stage.send(2, append(1))
    stage.elect()
    stage.send(3, record(ACK, 1, 1))
    assert stage.group.commit == 0


def test_a_learner_does_not_count_towards_a_commit() -> None:
    stage = leader_with_learner()
    outcomes = put(stage)
    index = stage.group.last
    stage.acknowledge(4)
    assert not outcomes and stage.group.commit < index
    stage.acknowledge(3)
    assert outcomes[0].found


def test_a_rejected_append_is_followed_by_a_probe_and_the_missing_entries() -> None:
    stage = Stage()
    stage.send(2, append(1, empty_entries([1, 1, 1])))
    stage.elect()
    probes = numbers_in(stage.send(3, control(Refusal(2, 3, 1, 1))), APPEND, 3)
    assert [numbers[1:3] for numbers in probes] == [(1, 1)]
    entries = [data for target, kind, _, data in stage.acknowledge(3, index=1) if (target, kind) == (3, APPEND)]
    assert len(b"".join(entries)) == len(empty_entries([1, 1, 1]))


def test_a_full_window_opens_with_the_echo() -> None:
    stage = established_leader()
    for _ in range(6):
        put(stage, bytes(1_000_000))
    follower = stage.group.followers[0]
    assert follower.next <= stage.group.last
    stage.send(follower.peer.id, b"")
    assert follower.next == stage.group.last + 1


# ---------------------------------------------------------------- reads


def test_a_read_waits_for_a_majority_to_confirm_the_term() -> None:
    stage = established_leader(5)
    outcomes, round_number = get(stage)
    stage.send(2, record(CONFIRMED, 1, round_number))
    assert not outcomes
    stage.send(3, record(CONFIRMED, 1, round_number))
    assert outcomes


def test_a_confirmation_counts_only_for_reads_that_began_before_it_was_asked_for() -> None:
    stage = established_leader()
    earlier, earlier_round = get(stage)
    later, _ = get(stage)
    stage.send(2, record(CONFIRMED, 1, earlier_round))
    assert earlier and not later


def test_a_read_waits_for_a_commit_of_the_current_term() -> None:
    stage = Stage()
    stage.send(2, append(1, empty_entries([1])))  # which node 2 may have committed
    stage.elect()
    outcomes, round_number = get(stage)
    stage.send(2, record(CONFIRMED, 2, round_number))
    assert not outcomes
    stage.acknowledge(2)
    assert outcomes


def test_a_learner_confirms_no_read() -> None:
    stage = leader_with_learner()
    outcomes, round_number = get(stage)
    stage.send(4, record(CONFIRMED, 1, round_number))
    assert not outcomes
    read = record(CALL, 77, 1, 0, 2, VOUCHED_READ, data=b"gk")
    assert not numbers_in(stage.send(4, read), ANSWER, 4)
    assert numbers_in(stage.send(3, read), ANSWER, 3)


def test_a_node_in_a_later_term_does_not_vouch_for_a_leader() -> None:
    stage = Stage()
    stage.send(2, append(1))
    stage.host.keys.get(b"k", lambda outcome: None)
    assert [numbers[4] & 256 for numbers in numbers_in(stage.settle(), CALL, 2)] == [256]
    ask_for_vote(stage, 3, term=2)
    stage.send(2, control(Hint(2, 1, 0)))
    stage.host.keys.get(b"k", lambda outcome: None)
    assert [numbers[4] & 256 for numbers in numbers_in(stage.settle(), CALL, 2)] == [0]


# ---------------------------------------------------------------- membership


def test_a_leader_makes_one_change_at_a_time() -> None:
    stage = established_leader(spare_nodes=2)
    stage.cluster.place([(1, 4, 5)])
    stage.wait(1)
    assert stage.group.last == 2


def test_a_new_leader_makes_no_change_before_it_has_committed_an_entry() -> None:
    stage = Stage(spare_nodes=2)
    stage.send(2, append(1, change_entry(1, ChangeKind.ADD_LEARNER, 5)))
    stage.elect()
    stage.cluster.place([(1, 2, 3, 4, 5)])
    stage.wait(0.4)
    assert stage.group.last == 2
    stage.acknowledge(2)
    stage.wait(0.4)
    assert stage.group.last == 3


def test_a_leader_that_applies_its_own_removal_steps_down() -> None:
    stage = Stage(2)
    stage.send(2, append(1, change_entry(1, ChangeKind.REMOVE, 1)))
    stage.elect()
    stage.acknowledge(2)
    assert stage.group.membership.voters == {2} and not stage.group.is_leader


def leader_that_removes_the_other_voter() -> Stage:
    """Node 1 has the durable entry that removes node 2, which has not acknowledged it yet."""
    stage = established_leader(voters=2)
    stage.cluster.place([(1,)])
    stage.wait(0.3)
    assert stage.group.last == 2
    return stage


def test_an_applied_change_outlasts_a_power_cut() -> None:
    """Otherwise the last voter would wait for the vote of a node that has deleted its replica."""
    stage = leader_that_removes_the_other_voter()
    stage.acknowledge(2)
    stage.restart()
    assert stage.host.status()[0].voters == (1,)


def test_a_removal_is_confirmed_after_its_sync() -> None:
    stage = leader_that_removes_the_other_voter()
    stage.slow_down_syncs()
    stage.acknowledge(2)
    reported: list = []
    for _ in range(2):
        stage.host.members(0, reported.append)
        stage.wait()
    assert [(members.voters, members.learners) for members in reported] == [((1,), (2,)), ((1,), ())]


def crashed_between_append_and_apply() -> Stage:
    """Node 1 has the entries that add the voters 4 and 5, but its stored membership is still that of the founders."""
    stage = Stage(spare_nodes=2)
    stage.send(2, append(1))
    steps = [(kind, node_id) for node_id in (4, 5) for kind in (ChangeKind.ADD_LEARNER, ChangeKind.ADD_VOTER)]
    entries = empty_entries([1]) + b"".join(change_entry(1, *step) for step in steps)
    stage.slow_down_syncs()
    stage.send(2, append(1, entries, commit=5))
    stage.cluster.sync_s = (1e-5, 1e-5)
    stage.restart(kept_batches=1)  # applying the first entry has read the store, and so has ended a batch
    assert stage.host.status()[0].voters == (1, 2, 3)
    return stage


def test_a_restarted_node_is_at_most_one_change_behind_its_log() -> None:
    """Otherwise nodes 1 and 2 would elect a leader while 3, 4 and 5 elect another."""
    stage = crashed_between_append_and_apply()
    stage.campaign()
    stage.send(2, ballot(MessageKind.PRE_VOTE_RESPONSE, 2, 2))
    stage.send(2, ballot(MessageKind.VOTE_RESPONSE, 2, 2))
    assert stage.group.last == 5 and not stage.group.is_leader
    assert stage.group.membership.voters == {1, 2, 3, 4}


def test_a_node_does_not_stand_before_it_has_applied_what_is_committed() -> None:
    stage = crashed_between_append_and_apply()
    sent = stage.send(2, record(BEAT, 1, 0, 0) + control(Stand(1, False)))
    assert not ballots_in(sent, MessageKind.VOTE) and stage.group.term == 1
    sent = stage.send(2, control(Stand(1, False)))
    assert [request.target for request in ballots_in(sent, MessageKind.VOTE)] == [2, 3, 4]


# ---------------------------------------------------------------- snapshots


def test_a_snapshot_brings_its_membership() -> None:
    stage = Stage(spare_nodes=1)
    stage.send(2, snapshot(1, 9, [1, 2, 4]))
    assert (stage.group.applied, stage.group.membership.voters) == (9, {1, 2, 4})
    stage.restart()
    assert (stage.group.applied, stage.group.membership.voters) == (9, {1, 2, 4})


def test_a_snapshot_that_the_log_contains_changes_nothing() -> None:
    """It would take back a change that is applied, or entries that are acknowledged."""
    stage = Stage()
    stage.send(
        2, append(1, empty_entries([1]) + change_entry(1, ChangeKind.REMOVE, 3) + empty_entries([1, 1]), commit=2)
    )
    for index in (1, 3):
        assert messages_in(stage.send(2, snapshot(1, index, [1, 2, 3])), PartTaken)
        assert (stage.group.last, stage.group.applied, stage.group.membership.voters) == (4, 2, {1, 2})


def test_a_snapshot_is_confirmed_after_its_sync() -> None:
    stage = Stage()
    stage.slow_down_syncs()
    assert not messages_in(stage.send(2, snapshot(1, 9, [1, 2, 3])), PartTaken)
    assert messages_in(stage.wait(), PartTaken)


def test_a_snapshot_that_is_not_confirmed_is_given_up() -> None:
    stage = established_leader()
    put(stage)
    stage.acknowledge(2)
    assert messages_in(stage.send(3, control(Refusal(1, 2, is_blank=True))) + stage.wait(0.1), Part)
    probes = numbers_in(stage.wait(limits.SHARD_PART_WAIT_MS / 1_000 + 0.1), APPEND, 3)
    assert [numbers[1] for numbers in probes] == [stage.group.last]


# ---------------------------------------------------------------- damage and broken invariants


def test_a_replica_that_cannot_be_loaded_keeps_its_applied_index() -> None:
    stage = Stage()
    stage.send(2, append(1, empty_entries([1, 1]), commit=2))
    stage.restart()
    disk, get_value = stage.cluster.disks[1], stage.cluster.disks[1].get

    def damaged(store: int, key: bytes) -> bytes | None:
        if key.startswith(b"p"):
            raise CorruptError("block 7 of run 3")
        return get_value(store, key)

    disk.get = damaged
    stage.send(2, control(Refusal(2)))
    assert stage.group.is_halted
    stage.restart(kept_batches=1_000)
    assert (stage.group.term, stage.group.applied) == (2, 2)


@pytest.mark.parametrize(
    ("source", "contradiction", "rule"),
    [
        (3, append(2), "a term has one leader"),
        (3, append(3, empty_entries([3]), previous=(1, 1)), "a committed entry is never replaced"),
        (3, append(3, previous=(2, 3)), "a leader has all committed entries"),
        (2, append(2, empty_entries([1]), previous=(2, 2)), "the terms in a log rise"),
        (2, append(2, empty_entries([3]), previous=(2, 2)), "the terms in a log rise"),
    ],
    ids=["second leader", "other entry", "other previous entry", "falling term", "future term"],
)
def test_a_broken_invariant_halts_the_replica_and_keeps_its_log(source: int, contradiction: bytes, rule: str) -> None:
    stage = Stage()
    stage.send(2, append(2, empty_entries([1, 2]), commit=2))
    sent = stage.send(source, contradiction) + stage.wait(1)
    sent += stage.send(source, append(4, empty_entries([4]), previous=(2, 2)))
    assert rule in stage.host.status()[0].failure
    assert stage.terms() == [1, 2] and not numbers_in(sent, ACK, source)

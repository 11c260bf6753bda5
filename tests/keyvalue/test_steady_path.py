"""The extension replicates as the Raft core does, and its fast path stores what the state machine stores."""

import random
import struct

import pytest
from pynori_core.keyvalue import Result

from pynori import limits
from pynori.cluster.consensus.wire import encode_message
from pynori.cluster.raft.node import RaftNode
from pynori.cluster.raft.options import Options
from pynori.cluster.raft.storage import MemoryStorage
from pynori.cluster.raft.types import Entry, Membership, Message, MessageKind, RaftSnapshot
from pynori.errors import PynoriError
from pynori.keyvalue import machine, messages
from pynori.keyvalue.types import ABSENT
from tests.keyvalue import wire
from tests.keyvalue.simulation import Simulation
from tests.keyvalue.wire import ACK, APPEND, BEAT, CONFIRMED, CONTROL, Stage, control, empty_entries, record


class Core:
    """Node 1 in the Python core."""

    def __init__(self, voters: int = 3) -> None:
        self.storage = MemoryStorage()
        self.storage.install_snapshot(RaftSnapshot(0, 0, Membership(frozenset(range(1, voters + 1)))))
        self.node = RaftNode(Options(1, lambda bound: 0, pre_vote=True), self.storage)
        self.reads: list[bytes] = []

    def settle(self) -> list[Message]:
        sent = []
        while self.node.has_ready():
            ready = self.node.ready()
            self.storage.append(list(ready.entries))
            sent += ready.messages
            self.reads += [each.context for each in ready.read_states]
            self.node.advance()
        return sent

    def step(self, message: Message) -> list[Message]:
        self.node.step(message)
        return self.settle()

    def append(self, source: int, term: int, log: list[int], before: int, last: int, commit: int) -> list[Message]:
        entries = [Entry(log[index], index) for index in range(before + 1, last + 1)]
        return self.step(Message(MessageKind.APPEND, 1, source, term, log[before], before, entries, commit))

    @property
    def commit(self) -> int:
        return self.node.status().hard_state.commit

    def assert_equal(self, stage: Stage) -> None:
        terms = [self.storage.term(index) for index in range(1, self.storage.last_index() + 1)]
        assert (stage.group.term, stage.terms(), stage.group.commit) == (self.node.term, terms, self.commit)
        assert stage.group.applied == self.node.applied


def leaders(dice: random.Random) -> list[tuple[int, list[int], int]]:
    """Term, log (the terms of the entries, from index 0) and commit index of leaders that can follow one another."""
    found, commit, committed = [], 0, [0]
    for term in range(1, 12):
        log = dice.choice([committed, *(log for _, log, _ in found if log[: commit + 1] == committed)])
        log = log[: dice.randint(commit + 1, len(log))]
        own = len(log)
        log += [term] * dice.randint(1, 6)
        commit = dice.randrange(own, len(log)) if dice.random() < 0.3 else commit
        committed = log[: commit + 1]
        found.append((term, log, commit))
    return found


@pytest.mark.parametrize("seed", range(30))
def test_a_follower_is_that_of_the_core(seed: int) -> None:
    """Appends of many leaders, late, repeated and with gaps, give the same logs, commits and responses."""
    dice, stage, core = random.Random(seed), Stage(), Core()
    history = leaders(dice)
    for step in range(150):
        term, log, commit = history[max(0, step * len(history) // 150 - dice.choice((0, 0, 0, 1, 2)))]
        source, before = 2 + term % 2, dice.randrange(len(log))
        last = dice.randrange(before, len(log))
        sent = stage.send(
            source, record(APPEND, term, before, log[before], commit, 0, data=empty_entries(log[before + 1 : last + 1]))
        )
        # Of an append that begins below the commit index the core takes nothing, and the extension the rest.
        begin = core.commit if before < core.commit <= last and term >= core.node.term else before
        (response,) = core.append(source, term, log, begin, last, commit)
        ((kind, numbers, data),) = [each[1:] for each in sent if each[0] == source and each[1] in (ACK, CONTROL)]
        if kind == ACK:
            assert numbers == (response.term, response.index) and not response.reject
        else:
            expected = (response.term, response.index, response.reject_hint, response.log_term)
            assert messages.decode(data) == messages.Refusal(*expected)
        core.assert_equal(stage)


def elect(stage: Stage, core: Core, voters: int) -> None:
    """After three entries of another leader, which are not committed."""
    stage.send(2, record(APPEND, 1, 0, 0, 0, 0, data=empty_entries([1] * 3)))
    core.append(2, 1, [0, 1, 1, 1], 0, 3, 0)
    stage.send(2, control(messages.Hint(0, 1, 0)))
    core.node.campaign()
    core.settle()
    for kind in (MessageKind.PRE_VOTE_RESPONSE, MessageKind.VOTE_RESPONSE):
        for source in range(2, voters + 1):
            stage.send(source, control(messages.Ballot(encode_message(Message(kind, 1, source, 2)))))
            core.step(Message(kind, 1, source, 2))
    assert stage.group.is_leader and core.node.is_leader


@pytest.mark.parametrize("seed", range(30))
def test_a_leader_is_that_of_the_core(seed: int) -> None:
    """Acknowledgements and confirmations in any order commit the same entries and release the same reads."""
    dice, voters = random.Random(seed), 2 + seed % 5
    stage, core, reads, rounds = Stage(voters), Core(voters), [], []
    elect(stage, core, voters)
    for step in range(150):
        action, source = dice.random(), dice.randint(2, voters)
        if action < 0.2:
            stage.host.keys.put(b"k", b"v", lambda outcome: None)
            stage.settle()
            core.node.propose(b"v")
            core.settle()
        elif action < 0.6:
            index = dice.randint(1, stage.group.last)
            stage.send(source, record(ACK, 2, index))
            core.step(Message(MessageKind.APPEND_RESPONSE, 1, source, 2, index=index))
        elif action < 0.75 and core.commit:
            stage.host.keys.get(b"k", lambda outcome, step=step: reads.append(b"%d" % step))
            ours = max(numbers[2] for _, kind, numbers, _ in stage.settle() if kind == BEAT)
            core.node.read_index(b"%d" % step)
            rounds.append((ours, core.settle()[0].context))
        elif rounds:
            ours, theirs = dice.choice(rounds[-4:])
            stage.send(source, record(CONFIRMED, 2, ours))
            core.step(Message(MessageKind.HEARTBEAT_RESPONSE, 1, source, 2, context=theirs))
        core.assert_equal(stage)
        assert reads == core.reads
    assert core.commit and reads


def test_a_beat_commits_only_entries_of_its_own_term() -> None:
    stage = Stage()
    stage.send(2, record(APPEND, 1, 0, 0, 0, 0, data=empty_entries([1] * 3)))
    stage.send(3, record(BEAT, 2, 3, 0))
    assert stage.group.commit == 0
    stage.send(3, record(APPEND, 2, 1, 1, 0, 0, data=empty_entries([2])))
    stage.send(3, record(BEAT, 2, 3, 0))
    assert (stage.terms(), stage.group.commit) == ([1, 2], 2)


@pytest.mark.parametrize(("voters", "flags", "is_served"), [(3, 256, True), (3, 0, False), (5, 256, False)])
def test_a_forwarded_read_counts_as_the_confirmation_of_its_sender(voters: int, flags: int, is_served: bool) -> None:
    stage = Stage(voters)
    elect(stage, Core(voters), voters)
    for source in range(2, voters + 1):
        stage.send(source, record(ACK, 2, 4))
    sent = stage.send(2, record(wire.CALL, 77, 2, 0, 4, 2 | flags | 1 << 32, data=b"gk"))
    assert any(kind == wire.ANSWER for _, kind, _, _ in sent) == is_served


def random_calls(seed: int) -> tuple[list, dict]:
    dice, cluster, outcomes = random.Random(seed), Simulation(seed, nodes=1, shards=2), []
    keys = cluster.hosts[1].keys
    for _ in range(300):
        key, name = dice.choice((b"a", b"b", b"\xff" * 1024)), dice.choice((b"", b"", b"1", b"%d" % dice.randrange(20)))
        options = dice.choice(({}, {}, {}, {"ttl_ms": 20}, {"if_match": ABSENT}))
        keys.put(key, dice.randbytes(dice.randrange(4)), outcomes.append, idempotency_key=name, **options)
        if dice.random() < 0.2:
            keys.delete(key, outcomes.append, idempotency_key=name)
        keys.get(key, outcomes.append, stale=dice.random() < 0.5)
        cluster.run(dice.choice((0, 0.01)))
    assert all(isinstance(each, Result | PynoriError) for each in outcomes)
    return [repr(each) for each in outcomes], cluster.disks[1].stores


@pytest.mark.parametrize("seed", range(4))
def test_the_fast_path_stores_and_reads_the_same(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, *[("KV_IDEMPOTENCY_WRITES", 15), ("KV_IDEMPOTENCY_MS", 100)][seed % 2])
    fast = random_calls(seed)
    unknown = type("State", (), {"__init__": machine.ShardState.__init__, "pack": machine.ShardState.pack})
    monkeypatch.setattr(machine, "ShardState", unknown)
    assert random_calls(seed) == fast


@pytest.mark.parametrize("seed", range(4))
def test_a_malformed_frame_is_refused(seed: int) -> None:
    """Frames that are cut, or whose sizes, kinds and messages are damaged, raise ValueError or are harmless."""
    dice = random.Random(seed)
    samples = [
        record(APPEND, 1, 0, 0, 0, 0, data=empty_entries([1] * 3)),
        record(BEAT, 1, 0, 1) + record(ACK, 1, 1) + record(CONFIRMED, 1, 1),
        record(wire.CALL, 7, 1, 0, 0, 2, data=b"gk") + record(wire.ANSWER, 7, 1, data=b"\1"),
        control(messages.Ballot(encode_message(Message(MessageKind.VOTE, 1, 2, 3)))),
        control(messages.Part(1, 1, 0, [(b"k", b"v")], None)) + control(messages.AskLogs(1, [0])),
        control(messages.Redirect(1, 1, True, messages.Hint(2, 1, 0))) + control(messages.Poll({0: 1})),
    ]
    refused = 0
    for _ in range(20):
        stage = Stage()
        for _ in range(25):
            data = bytearray(dice.choice(samples))
            data[dice.randrange(len(data))] = dice.choice((0, 1, 5, 6, 255, dice.randrange(256)))
            try:
                stage.send(2, bytes(data[: dice.choice((len(data), len(data), dice.randrange(len(data))))]))
            except ValueError:
                refused += 1
    assert 100 < refused < 500
    with pytest.raises(ValueError, match="version 1"):
        stage.host.receive(2, struct.pack("<B27x", 2))

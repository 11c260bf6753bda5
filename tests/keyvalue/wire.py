"""One host among peers that a test plays, by the frames of FORMAT.md."""

import struct

from pynori.cluster.consensus.wire import decode_message, encode_message
from pynori.cluster.raft.membership import ChangeKind, MembershipChange, NodeChange, encode_change
from pynori.cluster.raft.types import Message, MessageKind
from pynori.keyvalue import messages
from tests.keyvalue.simulation import Simulation

HEAD = struct.Struct("<BBHQQQ")
RECORD = struct.Struct("<BBHI")
APPEND, ACK, BEAT, CONFIRMED, CALL, ANSWER, CONTROL = range(1, 8)
Sent = list[tuple[int, int, tuple[int, ...], bytes]]  # target, kind, numbers and data of records


def record(kind: int, *numbers: int, data: bytes = b"", shard: int = 0) -> bytes:
    return RECORD.pack(kind, len(numbers), shard, len(data)) + struct.pack(f"<{len(numbers)}Q", *numbers) + data


def control(message) -> bytes:
    return record(CONTROL, data=messages.encode(message))


def empty_entries(terms: list[int]) -> bytes:
    return b"".join(struct.pack("<IQQQB", 25, term, 0, 0, 1) for term in terms)


def change_entry(term: int, kind: ChangeKind, node_id: int) -> bytes:
    _, data = encode_change(MembershipChange((NodeChange(kind, node_id),), is_single=True))
    return struct.pack("<IQQQB", 25 + len(data), term, 0, 0, 2) + data


def append(term: int, entries: bytes = b"", previous: tuple[int, int] = (0, 0), commit: int = 0) -> bytes:
    """An append record. `previous` has the index and the term of the entry before it."""
    return record(APPEND, term, *previous, commit, 0, data=entries)


def ballot(kind: MessageKind, source: int, term: int, **fields) -> bytes:
    return control(messages.Ballot(encode_message(Message(kind, 1, source, term, **fields))))


def numbers_in(sent: Sent, kind: int, target: int) -> list[tuple[int, ...]]:
    """The numbers of the records of one kind to one node."""
    return [numbers for to, record_kind, numbers, _ in sent if (to, record_kind) == (target, kind)]


def messages_in(sent: Sent, message_type: type) -> list:
    decoded = [messages.decode(data) for _, kind, _, data in sent if kind == CONTROL]
    return [message for message in decoded if isinstance(message, message_type)]


def ballots_in(sent: Sent, kind: MessageKind) -> list[Message]:
    decoded = [decode_message(wrapped.message) for wrapped in messages_in(sent, messages.Ballot)]
    return [message for message in decoded if message.kind == kind]


def records_of(frame: bytes) -> list[tuple[int, tuple[int, ...], bytes]]:
    found, at = [], HEAD.size
    while at < len(frame):
        kind, count, _, size = RECORD.unpack_from(frame, at)
        at += RECORD.size + 8 * count + size
        found.append((kind, struct.unpack_from(f"<{count}Q", frame, at - size - 8 * count), frame[at - size : at]))
    return found


class Stage:
    """Node 1 is real. Its peers echo all that it sends."""

    def __init__(self, voters: int = 3, spare_nodes: int = 0, options=None) -> None:
        """The voters of shard 0 are the nodes from 1 to `voters`, and the spare nodes follow them."""
        self.cluster = cluster = Simulation(0, nodes=voters + spare_nodes, shards=1, factor=voters, options=options)
        self.peers = range(2, voters + spare_nodes + 1)
        for node_id in self.peers:
            cluster.kill(node_id, is_noticed=False)
        cluster.sync_s, cluster.carry = (1e-5, 1e-5), self._catch
        self._attach()

    def _attach(self) -> None:
        self.host = self.cluster.hosts[1]
        self._sent = dict.fromkeys(self.peers, 1)
        self._seen = dict.fromkeys(self.peers, 0)
        self._caught: Sent = []
        self.settle()

    @property
    def group(self):
        return self.host.engine.group(0)

    def restart(self, kept_batches: int = 0) -> None:
        """Cut the power, which keeps what is durable and so many later batches, and start again."""
        self.cluster.processes[1].is_dead = True
        self.cluster.start(1, self.cluster.disks[1].crash(kept_batches))
        self._attach()

    def slow_down_syncs(self) -> None:
        """From now on a sync outlasts `send` and `settle`, and ends within a `wait`."""
        self.cluster.sync_s = (0.01, 0.01)

    def wait(self, seconds: float = 0.05) -> Sent:
        """Let time pass, in which the peers only echo."""
        sent, end = [], self.cluster.now + seconds
        while self.cluster.now < end:
            self.cluster.run(0.025)
            for source in self.peers:
                sent += self.send(source, b"")
        return sent

    def campaign(self) -> Sent:
        """Report that there is no leader, which makes node 1 ask for pre-votes if it may."""
        return self.send(2, control(messages.Wake(True))) + self.wait()

    def elect(self) -> Sent:
        """Make node 1 the leader of the next term."""
        sent, term = self.campaign(), self.group.term + 1
        for kind in (MessageKind.PRE_VOTE_RESPONSE, MessageKind.VOTE_RESPONSE):
            for source in sorted(self.group.membership.voters - {1}):
                sent += self.send(source, ballot(kind, source, term))
        assert self.group.is_leader and self.group.term == term
        return sent

    def acknowledge(self, *sources: int, index: int | None = None) -> Sent:
        """Have peers acknowledge the log up to an index, by default to its present end."""
        acknowledgement = record(ACK, self.group.term, index or self.group.last)
        return [sent for source in sources for sent in self.send(source, acknowledgement)]

    def _catch(self, source: int, target: int, frame: bytes) -> None:
        self._seen[target] = HEAD.unpack_from(frame)[4] + len(frame)
        self._caught += [(target, *each) for each in records_of(frame)]

    def settle(self) -> Sent:
        """What the host has sent since the last call."""
        self.cluster.run(1e-4)
        caught, self._caught = self._caught, []
        return caught

    def send(self, source: int, records: bytes) -> Sent:
        frame = HEAD.pack(1, 0, 0, 1, self._sent[source], self._seen[source]) + records
        self._sent[source] += len(frame)
        self.host.receive(source, frame)
        return self.settle()

    def terms(self) -> list[int]:
        return [self.host.engine.term_at(self.group, index) for index in range(1, self.group.last + 1)]

"""One host among peers that a test plays, by the frames of FORMAT.md."""

import struct

from pynori.shards import messages
from tests.shards.simulation import Simulation

HEAD = struct.Struct("<BBHQQQ")
RECORD = struct.Struct("<BBHI")
APPEND, ACK, BEAT, CONFIRMED, CALL, ANSWER, CONTROL = range(1, 8)


def record(kind: int, *numbers: int, data: bytes = b"", shard: int = 0) -> bytes:
    return RECORD.pack(kind, len(numbers), shard, len(data)) + struct.pack(f"<{len(numbers)}Q", *numbers) + data


def control(message) -> bytes:
    return record(CONTROL, data=messages.encode(message))


def empty_entries(terms: list[int]) -> bytes:
    return b"".join(struct.pack("<IQQQB", 25, term, 0, 0, 1) for term in terms)


def records_of(frame: bytes) -> list[tuple[int, tuple[int, ...], bytes]]:
    found, at = [], HEAD.size
    while at < len(frame):
        kind, count, _, size = RECORD.unpack_from(frame, at)
        at += RECORD.size + 8 * count + size
        found.append((kind, struct.unpack_from(f"<{count}Q", frame, at - size - 8 * count), frame[at - size : at]))
    return found


class Stage:
    """Node 1 is real. Its peers echo all that it sends."""

    def __init__(self, voters: int = 3) -> None:
        self.cluster = cluster = Simulation(0, nodes=voters, shards=1, factor=voters)
        for node_id in range(2, voters + 1):
            cluster.kill(node_id, is_noticed=False)
        cluster.sync_s, cluster.carry = (1e-5, 1e-5), self._catch
        self.host = cluster.hosts[1]
        self.group = self.host.engine.group(0)
        self._sent = dict.fromkeys(range(2, voters + 1), 1)
        self._seen = dict.fromkeys(self._sent, 0)
        self._caught: list = []
        self.settle()

    def _catch(self, source: int, target: int, frame: bytes) -> None:
        self._seen[target] = HEAD.unpack_from(frame)[4] + len(frame)
        self._caught += [(target, *each) for each in records_of(frame)]

    def settle(self) -> list[tuple[int, int, tuple[int, ...], bytes]]:
        """Target, kind, numbers and data of what the host has sent since the last call."""
        self.cluster.run(1e-4)
        caught, self._caught = self._caught, []
        return caught

    def send(self, source: int, records: bytes) -> list[tuple[int, int, tuple[int, ...], bytes]]:
        frame = HEAD.pack(1, 0, 0, 1, self._sent[source], self._seen[source]) + records
        self._sent[source] += len(frame)
        self.host.receive(source, frame)
        return self.settle()

    def terms(self) -> list[int]:
        return [self.host.engine.term_at(self.group, index) for index in range(1, self.group.last + 1)]

"""The values that callers of a host see, and the protocols of its scheduler, network, disk and state machine.

A host uses these only through the protocols, so that a simulation can replace them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, NamedTuple, Protocol

import msgspec

from pynori import limits

if TYPE_CHECKING:
    from pynori_core.base import EngineError
    from pynori_core.keyvalue import Engine, Group, Result

Version = tuple[int, int]  # term and index of the entry that wrote a value
ABSENT: Version = (0, 0)  # as a condition: the key must not exist


class Put(NamedTuple):
    key: bytes
    value: bytes
    ttl_ms: int = 0
    if_match: Version | None = None
    idempotency_key: bytes = b""


class Page(NamedTuple):
    """One page of a scan, in key order. `resume` is a token for a watch that sees every change after this page."""

    items: list[tuple[bytes, Result]]
    more: bool
    resume: bytes


class Event(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A change of a key. `value` is None if the key was deleted or has expired."""

    key: bytes
    value: bytes | None
    term: int
    index: int
    shard: int
    is_expired: bool
    namespace: bytes = b""


@dataclass(frozen=True, slots=True)
class Members:
    """The membership of a shard as of the entry `index`."""

    leader: int
    voters: tuple[int, ...]
    learners: tuple[int, ...]
    index: int
    term: int


@dataclass(frozen=True, slots=True)
class Placement:
    """Where the shards belong, by raft id.

    founders: by shard, the voters with which it is created. Once they are not empty, they must never change.
    replicas: by shard, the voters that it should have, the preferred leader first.
    nodes: all nodes that run a host.
    least_term: below which no leader is elected, so that versions differ from those of an earlier cluster.
    moving_from: for each shard that is moving, the voters that it had before.
    """

    founders: Sequence[tuple[int, ...]]
    replicas: Sequence[tuple[int, ...]]
    nodes: frozenset[int]
    least_term: int = 0
    moving_from: Mapping[int, tuple[int, ...]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class HostOptions:
    election_ms: int = limits.RAFT_ELECTION_MS
    moves_max: int = limits.SHARD_MOVES_MAX
    snapshot_bytes_per_s: int = limits.SHARD_SNAPSHOT_BYTES_PER_S
    log_size_bytes: int = limits.SHARD_LOGS_SIZE_BYTES  # of all shards of a node
    log_entries_min: int = limits.SHARD_LOG_ENTRIES_MIN
    log_age_ms: int = 0  # at which entries are removed; 0: never
    clock_wait_ms: int = 3_000  # for which the first election after a start waits for the time of day
    steady_doublings_max: int = 0  # of SHARD_STEADY_MS, for a node that keeps failing while it leads
    # A shard that has lost entries never goes on, because its owner founds another one in its place.
    replaces_lost_shards: bool = False


class ShardStatus(NamedTuple):
    """The status of a replica on this node. `is_open` means that its group has been used since the start."""

    shard: int
    leader: int
    is_leader: bool
    term: int
    commit: int
    applied: int
    voters: tuple[int, ...]
    learners: tuple[int, ...]
    is_open: bool
    has_quorum: bool
    is_in_doubt: bool
    leader_changes: int
    failure: str = ""


@dataclass(slots=True)
class Summary:
    """The replicas on this node: how many are leader, follower or idle, and the shards of those in trouble."""

    roles: Counter[str] = field(default_factory=Counter)
    without_quorum: list[int] = field(default_factory=list)
    in_doubt: list[int] = field(default_factory=list)
    lost: list[int] = field(default_factory=list)  # among those in doubt: most of their replicas have lost their files
    failures: dict[int, str] = field(default_factory=dict)


class Timer(Protocol):
    def cancel(self) -> None: ...


class Scheduler(Protocol):
    """What a host uses of an event loop."""

    def time(self) -> float: ...

    def call_soon(self, callback: Callable[[], object], /) -> object: ...

    def call_later(self, delay_s: float, callback: Callable[[], object], /) -> Timer: ...


class Network(Protocol):
    def send(self, node_id: int, frame: bytes, /) -> object:
        """Send a frame in a later step. It may get lost, be delayed, repeated or overtaken."""


class Batch(Protocol):
    def put(self, store: int, key: bytes, value: bytes, /) -> None: ...

    def delete(self, store: int, key: bytes, /) -> None: ...

    def delete_range(self, store: int, start: bytes, end: bytes, /) -> None:
        """An empty `end` means no bound."""


class Cursor(Protocol):
    """Iterates over tuples of a key, its value, and a number that shards do not use."""

    def __iter__(self) -> Iterator[tuple[bytes, bytes, int]]: ...

    def close(self) -> None: ...


class Disk(Protocol):
    """Ordered stores, named by numbers. A crash keeps a prefix of the batches. Errors are those of the engine."""

    @property
    def batch(self) -> Batch:
        """The batch that collects changes until the next `write`. It is always the same object."""

    def write(self) -> None:
        """Make the batch visible, and empty it."""

    def listen(self, synced: Callable[[EngineError | None], None], /) -> None: ...

    def sync(self) -> None:
        """Make all writes durable, and tell the listener in a later turn of the loop. One sync runs at a time."""

    def is_stalled(self) -> bool:
        """Whether it cannot take more writes at present."""

    def get(self, store: int, key: bytes, /) -> bytes | None: ...

    def peek(self, store: int, key: bytes, /) -> bytes | None:
        """As `get`, but raises Busy instead of waiting for the device."""

    def warm(self, store: int, key: bytes, then: Callable[[], object], /) -> None:
        """Fetch a key in the background. While `then` runs, `peek` does not raise Busy."""

    def scan(self, store: int, start: bytes, end: bytes, /, *, reverse: bool = False) -> Cursor:
        """Return a snapshot of the keys from `start` up to, but excluding, `end`. An empty `end` means no bound."""


class Machine(Protocol):
    """The state machine of the shards.

    A shard's state is stored in `group.store`. The machine may cache it in `group.state`, which the host resets to None
    when it replaces the store. `due` has, by shard, the shard time from which the leader must append an empty entry.
    """

    due: dict[int, int]

    def attach(self, engine: Engine, disk: Disk, loop: Scheduler) -> None: ...

    def apply(self, group: Group, index: int, entry: bytes, /) -> bytes | None:
        """Apply a command or an empty entry. All reads must come before the first change, since a read may fail.

        Return the outcome, which the log keeps. None stands for the default: a zero byte and the entry's term and
        index.
        """

    def query(self, group: Group, query: bytes, now: int, is_stale: bool, /) -> bytes | None:
        """Return the outcome of a query, or None to be asked again after an entry of shard time `now` or later."""

    def sweep(self, is_closing: bool) -> None:
        """Release what callers have abandoned, or everything."""


class Cold(Exception):
    """Raised by a query that needs a key which is not in memory. The host fetches the key, and repeats the query."""

    def __init__(self, store: int, key: bytes) -> None:
        self.store, self.key = store, key

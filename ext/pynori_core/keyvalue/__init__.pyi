from collections.abc import Callable, Iterable
from typing import Any, TypeVar, final

from pynori_core.base import EngineError
from pynori_core.lsm import Stores

_Outcome = TypeVar("_Outcome")

COMMAND: int  # kinds of entries
EMPTY: int
CHANGE: int
GROW: int  # kinds of calls: a write that is refused while a disk is low, and one that is not
SHRINK: int
READ: int
INSPECT: int  # a linearizable read that `control` serves
STALE: int
IS_LOW: int  # flags of a node: its disk is low, it has watches, it should not lead, its disk takes no entries
IS_EAGER: int
IS_UNFIT: int
IS_STALLED: int

@final
class Peer:
    id: int
    owed: list[Follower]
    session: int
    seen: int
    gaps: int
    flags: int
    waiting_since: float
    heard_at: float
    is_down: bool
    is_late: bool
    owes_echo: bool
    def __init__(self, id: int, session: int) -> None: ...

@final
class Group:
    shard: int
    log_store: int
    store: int
    state: Any
    membership: Any  # of the Raft core
    term: int
    vote: int
    is_member: bool
    is_leader: bool
    is_local: bool
    is_watched: bool
    is_halted: bool
    is_silent: bool
    leader: Peer | None
    sender: Peer | None
    route: Peer | None
    route_term: int
    route_commit: int
    before: int
    before_term: int
    last: int
    last_term: int
    commit: int
    applied: int
    log_bytes: int
    tail: list[bytes]
    term_start: int
    stamp: int
    clock_offset: int
    stored_wall_offset: int
    followers: list[Follower]
    quorum: int
    lead_start: int
    durable: int
    transferee: int
    recent: int
    writes: dict[int, Call]
    reads: list[Call]
    def __init__(self, shard: int) -> None: ...

@final
class Follower:
    group: Group
    peer: Peer
    match: int
    next: int
    is_voter: bool
    is_paused: bool
    is_spared: bool
    is_retired: bool
    def __init__(self, group: Group, peer: Peer) -> None: ...

@final
class Call:
    id: int
    shard: int
    kind: int
    payload: bytes
    origin: Peer | None
    target: Peer | None
    deadline: float
    first_term: int
    after: int
    attempt: int
    open_attempts: int
    index: int
    now: int
    is_over: bool

@final
class Engine:
    session: int
    groups: list[Group | None]
    calls: dict[int, Call]
    calls_bytes: int
    is_restricted: bool
    is_stalled: bool
    is_lagging: bool
    is_syncing: bool
    is_ticking: bool
    flags: int
    wall_offset: int
    unsynced_bytes: int
    frames_sent: int
    bytes_sent: int
    sync_s: float
    rounds: int
    forwarded: int
    def __init__(
        self, control: object, machine: object, disk: object, network: object, loop: object, shard_count: int,
        session: int, calls_max: int, calls_bytes_max: int,
    ) -> None: ...  # fmt: skip
    def group(self, shard: int) -> Group: ...
    def require(self, group: Group, holds: bool, rule: str) -> int: ...
    def shard_time(self, group: Group) -> int: ...
    def flush(self) -> None: ...
    def close(self) -> None: ...
    def settle(self) -> int: ...
    def touch(self, group: Group | None) -> int: ...
    def after_sync(self, callback: Callable[[], object]) -> None: ...
    def synced(self) -> None: ...
    def entry(self, group: Group, index: int) -> bytes: ...
    def annotate(self, group: Group, key: bytes, value: bytes) -> None: ...
    def term_at(self, group: Group, index: int) -> int: ...
    def propose(self, group: Group, kind: int, payload: bytes, call_id: int = 0) -> int: ...
    def advance(self, group: Group) -> int: ...
    def apply(self, group: Group) -> int: ...
    def notify(self, peer: Peer, wants_echo: bool) -> int: ...
    def send_message(self, peer: Peer, shard: int, message: bytes) -> None: ...
    def send_heartbeat(self, follower: Follower, round: int) -> int: ...
    def feed(self, follower: Follower) -> int: ...
    def send_append(self, follower: Follower, last: int) -> int: ...
    def receive(self, peer: Peer, frame: bytes) -> None: ...
    def submit(
        self, shard: int, kind: int, payload: bytes, done: Callable[[_Outcome], object],
        decode: Callable[[bytes], _Outcome], timeout_s: float,
    ) -> None: ...  # fmt: skip
    def serves_stale_reads(self, group: Group) -> bool: ...
    def route(self, call: Call) -> int: ...
    def ask_all(self, group: Group) -> None: ...
    def answer(self, group: Group, call: Call) -> int: ...
    def finish(self, call: Call, outcome: bytes | Exception) -> int: ...

class KeyState:
    side: int
    generation: int
    generation_stamp_max: int
    generation_index_max: int

@final
class Result:
    found: bool
    value: bytes
    term: int
    index: int
    ttl_ms: int

def shard_of(key: bytes, count: int) -> int: ...
def result_of(outcome: bytes) -> Result: ...
def encode_entries(
    rows: Iterable[tuple[bytes, bytes, int]],
    key_at: int,
    count_max: int,
    size_max: int,
    keys_only: bool,
    is_stale: bool,
    outcome_of: Callable[[bytes], bytes | None],
) -> tuple[bytes, bool] | None: ...

@final
class Syncs:
    def __init__(self, stores: Stores, descriptor: int) -> None: ...
    def start(self, position: int) -> None: ...
    def pressure(self) -> int: ...
    def take_failure(self) -> EngineError | None: ...
    def close(self) -> None: ...

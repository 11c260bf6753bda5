"""A model of a namespace with keys, leases and one lock, which says what results each call may have.

`namespace_history.py` checks recorded calls against it. It deliberately shares no code with the server.

A lease, the holding of the lock, and a place in the lock's queue are each a `Claim`. A claim may expire at any time
after its `safe_until`, which is its TTL after its last renewal began. An expiration can be observed only by a later
call, so the model lets it happen just before a call whose result requires it.

A lock outside any namespace, among the hashed keys, uses the same model without other keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from itertools import combinations
from typing import NamedTuple

from pynori.drill.exchange_history import NEVER
from pynori.drill.key_history import ABSENT
from pynori.errors import KeyMissing, LeaseLost, LockLost, VersionMismatch

LOCK_KEY = b"lock"  # its value is the number of its holder
DONE = "done"
QUEUED = "queued"
UNKNOWN = -1  # the index of a write that has had no response, and that nobody has read

Entries = Mapping[bytes, tuple[bytes, int]]  # by key, the value and the index of its version


class Condition(NamedTuple):
    key: bytes
    index_is: int | None = None  # or ABSENT
    value_is: bytes | None = None


@dataclass(frozen=True, slots=True)
class Call:
    """One operation of a client, from its first try to the response to its last. Times are seconds of one clock.

    The kinds are "read", "snapshot" and "transact"; "grant", "renew" and "revoke" for leases; and "lock", "keep" (a
    renewal), "unlock" and "turn" (a waiter is told its token) for the lock.
    """

    kind: str
    begin: float
    end: float  # NEVER: there was no response
    outcome: str = DONE  # QUEUED, or the code of an error
    keys: tuple[bytes, ...] = ()  # that were read, or are deleted
    entries: Entries = field(default_factory=dict)  # that were read
    conditions: tuple[Condition, ...] = ()
    puts: tuple[tuple[bytes, bytes], ...] = ()  # no two have the same value
    prefix: bytes | None = None  # that is deleted
    index: int = UNKNOWN  # of the transaction's version
    deleted_count: int = 0
    lease: int = 0
    holder: int = 0
    token: int = 0  # that was given to the holder, or that guards the transaction
    ttl_s: float = 0.0

    @property
    def only_observes(self) -> bool:
        is_refused = self.kind in ("transact", "renew", "revoke", "keep") and self.outcome != DONE
        return is_refused or self.kind in ("read", "snapshot", "turn")


class Key(NamedTuple):
    name: bytes
    value: bytes
    version: int
    lease: int


class Claim(NamedTuple):
    """A lease, or the holder or a waiter of the lock."""

    number: int
    safe_until: float


class Lock(NamedTuple):
    holder: Claim | None = None
    token: int = 0  # 0: no call has shown it yet
    token_floor: int = 0  # the highest of the earlier tokens and of the indexes of guarded writes
    waiters: tuple[Claim, ...] = ()

    def is_held_by(self, holder: int) -> bool:
        return self.holder is not None and self.holder.number == holder

    def without_waiter(self, holder: int) -> Lock:
        return self._replace(waiters=tuple(waiter for waiter in self.waiters if waiter.number != holder))

    def freed(self) -> Lock:
        return self._replace(holder=None, token=0)

    def handed_over(self) -> Lock:
        return Lock(self.waiters[0], 0, self.token_floor, self.waiters[1:]) if self.waiters else self.freed()


class State(NamedTuple):
    keys: frozenset[Key] = frozenset()
    leases: frozenset[Claim] = frozenset()
    lock: Lock = Lock()
    highest_index: int = 0

    def lease(self, number: int) -> Claim | None:
        return next((lease for lease in self.leases if lease.number == number), None)

    def without_leases(self, ended: tuple[Claim, ...]) -> State:
        numbers = {lease.number for lease in ended}
        keys = frozenset(key for key in self.keys if key.lease not in numbers)
        return self._replace(keys=keys, leases=self.leases.difference(ended))


def states_after(call: Call, state: State, now: float) -> list[State]:
    """Return the states that can follow if a call takes effect by the time `now`; none if it cannot do so here."""
    apply = _RULES[call.kind]
    unexpired = apply(call, state)
    if unexpired is not None and call.kind not in ("lock", "unlock") and call.end != NEVER:
        return [unexpired]  # whatever has expired can as well do so after this call
    outcomes = (apply(call, expired) for expired in _expirations(call, state, now))
    states = [after for after in dict.fromkeys(outcomes) if after is not None]
    # A snapshot leaves out what is due by its leader's clock, although a renewal may still be on its way.
    return [state] if states and call.kind == "snapshot" else states


# ---------------------------------------------------------------- the passing of time


def _expirations(call: Call, state: State, now: float) -> Iterator[State]:
    """Yield the state itself, and each state that expirations visible to this call can have produced by `now`."""
    uses_lock = bool(call.holder or call.token) or LOCK_KEY in call.keys
    locks = _lock_expirations(state.lock, now) if uses_lock else [state.lock]
    visible = set() if call.holder else {call.lease, *(key.lease for key in state.keys)}
    due = sorted(lease for lease in state.leases if lease.number in visible and lease.safe_until <= now)
    for count in range(len(due) + 1):
        for ended in combinations(due, count):
            remaining = state.without_leases(ended)
            yield from (remaining._replace(lock=lock) for lock in locks)


def _lock_expirations(first: Lock, now: float) -> list[Lock]:
    """Return `first` and every lock that can follow from it by expirations and hand-overs up to `now`."""
    locks = [first]
    for lock in locks:  # the list grows meanwhile
        following = [lock.without_waiter(waiter.number) for waiter in lock.waiters if waiter.safe_until <= now]
        if lock.holder is None:
            following.append(lock.handed_over())
        elif lock.holder.safe_until <= now:
            following.append(lock.freed())
        locks += [later for later in following if later not in locks]
    return locks


# ---------------------------------------------------------------- the rules
# Each returns the state after a call, or None if the call cannot have had its outcome in this state.


def _if_outcome(call: Call, outcome: str, state: State) -> State | None:
    """Return `state` if the call had this outcome or got no response, and otherwise None."""
    return state if call.end == NEVER or call.outcome == outcome else None


def _read(call: Call, state: State) -> State | None:
    expected = {key.name: (key.value, key.version) for key in state.keys if key.name in call.keys}
    if LOCK_KEY in call.keys and state.lock.holder is not None:
        _, index = call.entries.get(LOCK_KEY, (b"", UNKNOWN))  # no response tells the index of a renewal
        expected[LOCK_KEY] = (b"%d" % state.lock.holder.number, index)
    return state if call.entries == expected else None


def _refusal(call: Call, state: State) -> str | None:
    """Return the code of the error with which a transaction must be refused in this state, or None."""
    if call.token and call.token != state.lock.token:
        return LockLost.code
    if call.lease and state.lease(call.lease) is None:
        return LeaseLost.code
    keys = {key.name: key for key in state.keys}
    for condition in call.conditions:
        key = keys.get(condition.key)
        if key is None:
            if condition.index_is != ABSENT or condition.value_is is not None:
                return KeyMissing.code
        elif condition.index_is not in (None, key.version) or condition.value_is not in (None, key.value):
            return VersionMismatch.code
    return None


def _transact(call: Call, state: State) -> State | None:
    if (refusal := _refusal(call, state)) is not None:
        return _if_outcome(call, refusal, state)
    if call.outcome != DONE or 0 < call.index <= max(state.highest_index, state.lock.token_floor):
        return None
    written = dict(call.puts)
    others = {key for key in state.keys if key.name not in written}
    deleted = {key for key in others if key.name in call.keys or (call.prefix and key.name.startswith(call.prefix))}
    if call.end != NEVER and len(deleted) != call.deleted_count:
        return None
    keys = (others - deleted) | {Key(name, value, call.index, call.lease) for name, value in call.puts}
    lock = state.lock._replace(token_floor=max(state.lock.token_floor, call.index)) if call.token else state.lock
    return State(frozenset(keys), state.leases, lock, max(state.highest_index, call.index))


def _grant(call: Call, state: State) -> State | None:
    if state.lease(call.lease) is not None:
        return None
    return state._replace(leases=state.leases | {Claim(call.lease, call.begin + call.ttl_s)})


def _renew(call: Call, state: State) -> State | None:
    if (lease := state.lease(call.lease)) is None:
        return _if_outcome(call, LeaseLost.code, state)
    return _if_outcome(call, DONE, state._replace(leases=state.leases - {lease} | {_renewed(lease, call)}))


def _renewed(claim: Claim, call: Call) -> Claim:
    return Claim(claim.number, max(claim.safe_until, call.begin + call.ttl_s))


def _revoke(call: Call, state: State) -> State | None:
    if (lease := state.lease(call.lease)) is None:
        return _if_outcome(call, LeaseLost.code, state)
    return _if_outcome(call, DONE, state.without_leases((lease,)))


def _lock(call: Call, state: State) -> State | None:
    lock = state.lock
    claim = Claim(call.holder, call.begin + call.ttl_s)
    if lock.holder is None and lock.waiters:  # the first of them comes before any newcomer
        return None
    if lock.holder is None:
        return _keep(call, state._replace(lock=lock._replace(holder=claim)))
    if lock.is_held_by(call.holder):
        return _keep(call, state)
    if any(waiter.number == call.holder for waiter in lock.waiters):
        waiters = tuple(_renewed(waiter, call) if waiter.number == call.holder else waiter for waiter in lock.waiters)
    else:
        waiters = (*lock.waiters, claim)
    return _if_outcome(call, QUEUED, state._replace(lock=lock._replace(waiters=waiters)))


def _keep(call: Call, state: State) -> State | None:
    lock = state.lock
    if lock.holder is None or lock.holder.number != call.holder:
        return _if_outcome(call, LockLost.code, state)
    renewed = state._replace(lock=lock._replace(holder=_renewed(lock.holder, call)))
    return renewed if call.end == NEVER else _turn(call, renewed)


def _turn(call: Call, state: State) -> State | None:
    """Check that the caller holds the lock, with a token that stays the same and is above all earlier ones."""
    lock = state.lock
    if call.outcome != DONE or not lock.is_held_by(call.holder):
        return None
    if lock.token:
        return state if call.token == lock.token else None
    if call.token <= lock.token_floor:
        return None
    return state._replace(lock=lock._replace(token=call.token, token_floor=call.token))


def _unlock(call: Call, state: State) -> State | None:
    if state.lock.is_held_by(call.holder):
        return _if_outcome(call, DONE, state._replace(lock=state.lock.handed_over()))
    return _if_outcome(call, LockLost.code, state._replace(lock=state.lock.without_waiter(call.holder)))


_RULES = {
    "read": _read,
    "snapshot": _read,
    "transact": _transact,
    "grant": _grant,
    "renew": _renew,
    "revoke": _revoke,
    "lock": _lock,
    "keep": _keep,
    "turn": _turn,
    "unlock": _unlock,
}

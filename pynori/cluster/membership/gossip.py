"""Runs the SWIM failure detector of `swim.py` over the channels between nodes, with a real clock and a timer.

What SWIM finds out is only evidence, for the supervisor and for operators. It changes no membership. A node without
other members sends nothing. A message to a node without a channel is dropped, so that probe gets no response. When a
node is heard from, or others report that it is back, the transport connects to it at once, without waiting for its
backoff.

Each message also carries the sender's time of day, which `ClockWatch` uses to compare the clocks of the nodes.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterable, Mapping
from typing import Annotated, Any

import msgspec

from pynori import limits
from pynori.cluster.consensus.transport import Transport
from pynori.cluster.membership.swim import Swim
from pynori.cluster.membership.swim_types import (
    Counts,
    Liveness,
    Member,
    News,
    Sight,
    SwimKind,
    SwimMessage,
    SwimOptions,
)
from pynori.letters import to_lower
from pynori.runtime.reporting import log
from pynori.runtime.system.rand import Rand
from pynori.runtime.time.clock import Clock
from pynori.runtime.time.clock_watch import ClockWatch, Reading


class _News(msgspec.Struct, array_like=True, frozen=True):
    """One piece of news on the wire."""

    subject: int
    state: Liveness
    incarnation: Annotated[int, msgspec.Meta(ge=0, lt=2**53)]
    accuser: int


class _Frame(msgspec.Struct, array_like=True, frozen=True):
    """One message on the wire."""

    kind: SwimKind
    number: int
    source: int
    subject: int
    news: list[_News]
    clock: Any = None  # the sender's `Reading`


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(_Frame)


def encode(message: SwimMessage, clock: Reading | None = None) -> bytes:
    """Encode a message as the payload of a frame. Its target is left out, since the channel implies it."""
    fields = (message.kind, message.number, message.source, message.subject, message.news)
    return _encoder.encode(fields if clock is None else (*fields, clock))


def decode(payload: bytes, target: int) -> SwimMessage:
    """The message of a frame that came to `target`. Raises: ValueError, msgspec.DecodeError."""
    frame = _decoder.decode(payload)
    if len(frame.news) > limits.CLUSTER_NODES_MAX:
        raise ValueError(f"a gossip message has too many updates: {len(frame.news)}")
    news = tuple(News(piece.subject, piece.state, piece.incarnation, piece.accuser) for piece in frame.news)
    return SwimMessage(frame.kind, target, frame.source, frame.number, frame.subject, news)


def _clock_of(payload: bytes) -> Reading | None:
    """Return the sender's clock reading in a frame, or None if it has no valid one."""
    match _decoder.decode(payload).clock:
        case [float(now_ms), float(steady_ms)] if math.isfinite(now_ms + steady_ms):
            return Reading(now_ms, steady_ms)
    return None


def options(random_below: Callable[[int], int], period_ms: float) -> SwimOptions:
    """Return the options of SWIM: the constants of `limits`, with this node's probe period."""
    return SwimOptions(
        random_below, period_ms, limits.SWIM_HELPERS, limits.SWIM_CONFIRMATIONS, limits.SWIM_SUSPICION_PERIODS,
        limits.SWIM_SUSPICION_SPREAD, limits.SWIM_NEWS_REPEATS, limits.SWIM_NEWS_MAX, limits.SWIM_SCORE_MAX,
        limits.SWIM_RELAYS_MAX,
    )  # fmt: skip


class Gossip:
    """This node's part in the gossip. Belongs to one event loop."""

    def __init__(self, clock: Clock, rand: Rand, period_ms: float) -> None:
        self._clock = clock
        self.clock_watch = ClockWatch(clock)
        self._options = options(rand.below, period_ms)
        self._swim = Swim(self._options, 0, 0.0)
        self._transport: Transport | None = None  # none before the begin and after the end
        self._tags: dict[int, str] = {}  # of the other nodes, by raft id
        self._watched: set[int] = set()
        self._is_probing = False
        self._timer: asyncio.TimerHandle | None = None
        self._due_ms = 0.0  # when `_timer` fires
        self.sent = 0  # messages,
        self.sent_bytes = 0  # and their payload

    def begin(self, node_id: int, transport: Transport) -> None:
        """Start taking part as the node with this raft id. Everything that was known under a former id is forgotten."""
        self._transport = transport
        self._tags = {}
        self._watched = set()
        self._swim = Swim(self._options, node_id, self._clock.monotonic_ms())
        self._swim.on_change = self._changed
        transport.on_gossip = self._take
        self._serve()

    def start_probing(self) -> None:
        """Start to probe. Call this once the node listens: before, it has no channels and would suspect everyone."""
        self._is_probing = True
        self.set_nodes(self._tags)

    def end(self) -> None:
        self._transport = None
        self._serve()

    def set_nodes(self, tags: Mapping[int, str]) -> None:
        """Set the tags of the other nodes, by raft id."""
        self._tags = dict(tags)
        self._watched &= self._tags.keys()
        self._swim.set_members(tags, self._clock.monotonic_ms())
        self._serve()

    def watch(self, node_ids: Iterable[int]) -> None:
        """Probe these nodes ahead of their turn, because their present state matters."""
        self._watched = self._tags.keys() & set(node_ids)
        if self._watched:
            now_ms = self._clock.monotonic_ms()
            for node_id in sorted(self._watched):
                self._swim.look_at(node_id, now_ms)
            self._serve()

    # ------------------------------------------------------------ what is known

    def sight(self, node_id: int) -> Sight | None:
        """Return what is known about a node's liveness, or None if it is not one of the other members."""
        member = self._swim.members.get(node_id)
        if member is None:
            return None
        from_ms = self._clock.monotonic_ms() - self._fresh_ms()
        reached_by = (self._tags.get(witness) for witness in self._witnesses(member, from_ms))
        missed_by = (self._tags.get(accuser) for accuser in member.accusers)
        return Sight(
            member.state, member.since_ms, member.incarnation, member.answered_ms,
            member.answered_ms is not None and member.answered_ms >= from_ms,
            tuple(sorted(filter(None, reached_by))), tuple(sorted(filter(None, missed_by))), member.round_trip_ms,
        )  # fmt: skip

    def _witnesses(self, member: Member, from_ms: float) -> list[int]:
        """Return the raft ids of the *witnesses*: other nodes that have reached a member since `from_ms`.

        A witness is left out if it is out of reach itself, or if it reported before the channel to the member was lost.
        """
        if not member.reached_by or self._transport is None:
            return []
        peers = self._transport.peers()
        _, lost_for_s = peers.get(member.id, (False, None))
        if lost_for_s is not None:
            from_ms = max(from_ms, self._clock.monotonic_ms() - lost_for_s * 1_000)
        connected = self._transport.connected()
        return [witness for witness, at_ms in member.reached_by.items() if at_ms >= from_ms and connected.get(witness)]

    def _fresh_ms(self) -> float:
        """Return for how long a sign of life counts as current.

        That depends on how often a node is probed: the watched nodes, or else all, take turns, and each probe takes
        longer while this node's `score` is raised.
        """
        turns = len(self._watched) or len(self._tags)
        return limits.SWIM_FRESH_PERIODS * (1 + self._swim.score) * turns * self._options.period_ms

    def sights(self) -> dict[str, Sight]:
        """What is known of each other node, by tag."""
        by_tag = {tag: self.sight(node_id) for node_id, tag in self._tags.items()}
        return {tag: sight for tag, sight in sorted(by_tag.items()) if sight is not None}

    @property
    def counts(self) -> Counts:
        """How probes have ended."""
        return self._swim.counts

    @property
    def score(self) -> int:
        """Lifeguard's local health score: 0 if this node is healthy, and higher the more it seems to be slow itself."""
        return self._swim.score

    # ------------------------------------------------------------ the loop

    def _take(self, payload: bytes) -> None:
        """Handle a frame of gossip from another node."""
        message = decode(payload, self._swim.node_id)
        if self._transport is None:
            return
        self._swim.step(message, self._clock.monotonic_ms())
        if message.source in self._swim.members:
            self._transport.hurry(message.source)
            self.clock_watch.hear(self._tags.get(message.source, ""), _clock_of(payload))
        self._serve()

    def _on_timer(self) -> None:
        self._timer = None
        self._swim.tick(self._clock.monotonic_ms())
        self._serve()

    def _serve(self) -> None:
        """Send what is to be sent, and set the timer."""
        messages = self._swim.take_messages()
        if self._transport is not None:
            for message in messages:
                payload = encode(message, self.clock_watch.reading())
                self.sent += 1
                self.sent_bytes += len(payload)
                self._transport.gossip(message.target, payload)
        due_ms = self._swim.next_ms if self._transport is not None and self._is_probing else math.inf
        if self._timer is not None:
            if due_ms == self._due_ms:
                return
            self._timer.cancel()
            self._timer = None
        if due_ms < math.inf:
            self._due_ms = due_ms
            delay_s = max(0.0, due_ms - self._clock.monotonic_ms()) / 1_000
            self._timer = asyncio.get_running_loop().call_later(delay_s, self._on_timer)

    def _changed(self, member: Member, before: Liveness) -> None:
        """Log a change of a member's state, and connect to the member at once if it is alive."""
        tag = self._tags.get(member.id, "")
        accusers = ", ".join(sorted(self._tags.get(accuser, "this node") for accuser in member.accusers))
        if member.state is Liveness.FAILED:
            log.warn("gossip", f"node {tag} has failed: {accusers} could not reach it, and it has not refuted that")
        elif before is Liveness.FAILED:
            log.info("gossip", f"node {tag} is back")
        else:
            log.debug("gossip", f"node {tag} is {to_lower(member.state.name)} according to {accusers or 'itself'}")
        if member.state is Liveness.ALIVE and self._transport is not None:
            self._transport.hurry(member.id)

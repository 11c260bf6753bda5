"""The messages, the per-member state and the options of the SWIM failure detector. `swim.py` explains the terms."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple


class Liveness(IntEnum):
    """What is believed of a member. The numbers are on the wire."""

    ALIVE = 0
    SUSPECT = 1  # it did not answer somebody; it has some time to say that it lives
    FAILED = 2  # it did not say so


class SwimKind(IntEnum):
    """Kinds of messages. The numbers are on the wire."""

    PING = 1  # asks for an ACK
    ACK = 2  # the response to a PING; with a subject, a helper reports that the subject has responded
    REQUEST = 3  # asks a helper to ping the subject
    NACK = 4  # the subject has not responded to the helper either, but the helper itself is reachable
    TABLE = 5  # all that the sender knows about the members; asks for a TABLE_ANSWER
    TABLE_ANSWER = 6  # all that the receiver of a TABLE knows


class News(NamedTuple):
    """Something that was found out about a member."""

    subject: int
    state: Liveness
    incarnation: int  # of the subject, to which this applies
    accuser: int  # the node that has not reached it; 0 if the state is ALIVE


@dataclass(frozen=True, slots=True)
class SwimMessage:
    """What goes to one member; ids are the raft ids of nodes."""

    kind: SwimKind
    target: int
    source: int
    number: int  # identifies a ping or a request, and is repeated in its response; 0 for tables
    subject: int = 0  # the member that a helper pings; 0 in a direct ping and its response
    news: tuple[News, ...] = ()


@dataclass(slots=True)
class Member:
    """What one node knows of another."""

    id: int
    since_ms: float  # when it was taken to be in this state
    state: Liveness = Liveness.ALIVE
    incarnation: int = 0
    accusers: list[int] = field(default_factory=list)  # who has not reached it, of the SUSPECT and FAILED; bounded
    answered_ms: float | None = None  # when it was last seen to live: by its own word, or by an answer to another one
    reached_by: dict[int, float] = field(default_factory=dict)  # whom it answered when it did not answer us, and when
    round_trip_ms: float | None = None  # of probes that were answered at the first try, smoothed


@dataclass(slots=True)
class Counts:
    """Probes since the start, by how they ended, and suspicions of this node that it has refuted."""

    answered: int = 0
    answered_to_others: int = 0
    missed: int = 0
    refuted: int = 0


@dataclass(frozen=True, slots=True)
class Sight:
    """What one node knows about another's liveness, as evidence for the supervisor. Nodes are named by tags."""

    state: Liveness
    since_ms: float  # on the clock of this node, as all here
    incarnation: int
    answered_ms: float | None  # when it was last seen to live, by this node or through another one
    is_fresh: bool  # whether that is recent enough to count as current
    reached_by: tuple[str, ...]  # others, in reach themselves, that have reached it lately when this node did not
    missed_by: tuple[str, ...]  # others that have not reached it, of the SUSPECT and FAILED
    round_trip_ms: float | None


@dataclass(frozen=True, slots=True)
class SwimOptions:
    """The settings of one member.

    random_below: returns a number from 0 up to its argument, exclusive. It is the only source of randomness, so that a
        seed repeats a run.
    period_ms: the time between two probes, and the duration of a probe while this node's score is 0.
    helpers: how many members are asked to probe one that does not respond.
    confirmations: how many accusers after the first shorten a suspicion to its minimum.
    suspicion_periods: that minimum in periods, for 10 members. It grows with the logarithm of their number.
    suspicion_spread: how many times longer a suspicion lasts while nobody confirms it.
    news_repeats: how often each member passes a piece of news on, times the logarithm (base 2) of their number.
    news_max: how many pieces of news one message carries.
    score_max: the highest health score. Each point makes this node's probes one period longer.
    relays_max: how many pings for other members may be in progress.
    """

    random_below: Callable[[int], int]
    period_ms: float
    helpers: int
    confirmations: int
    suspicion_periods: float
    suspicion_spread: float
    news_repeats: int
    news_max: int
    score_max: int
    relays_max: int

"""Detects failed nodes with the SWIM protocol and the refinements of Lifeguard. This is pure logic, without I/O.

*Probes.* In each period a member pings one other member, in an order that is shuffled for each round. If no response
comes, it pings again, and then asks some *helpers* to ping for it. A response to any of these pings counts.

*Suspicion.* Without a response, the member is *suspected*, and the prober is its *accuser*. The member has some time to
refute that, which shortens with each further accuser. After that it has *failed*. It refutes by raising its
*incarnation*, a number that only it raises, and that makes earlier news about it obsolete. Failed members are still
probed in their turn.

*News* about members is piggybacked on the messages that are sent anyway, each piece a bounded number of times. Every
message to a suspected or failed member tells it so. A node that hears of a suspicion probes that member next, which
either confirms the suspicion or brings the refutation. A node that starts, or comes back, exchanges its whole *table*
of knowledge with the first member that it hears.

When another member reports a failure, this node counts that only as one more suspicion, and agrees once there are
enough independent accusers. Otherwise a single node that hears nobody would declare everyone failed, for everybody.

*Local health.* A node may be slow itself, so the higher its *score*, the longer it waits for responses. A probe without
a response raises the score, unless all helpers have confirmed that they are there. A response lowers it. If this node
was paused, its deadlines are extended by the length of the pause.

The caller sets the members, and nothing here adds or removes one. It passes in messages and the time, calls `tick` at
`next_ms`, and sends what `take_messages` returns. Messages may be lost. The same calls always lead to the same state.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from pynori.cluster.membership.swim_types import Counts, Liveness, Member, News, SwimKind, SwimMessage, SwimOptions

ALIVE, SUSPECT, FAILED = Liveness.ALIVE, Liveness.SUSPECT, Liveness.FAILED

# A probe's time is divided into this many steps. It pings at the start and after one step, and asks the helpers after
# two (_ASK_STEP), which leaves them half of the time.
_STEPS = 4
_ASK_STEP = 2
_RELAY_SHARE = 0.3  # the part of a period for which a helper waits, so that its own response comes in time
_ROUND_TRIP_WEIGHT = 0.25  # of the latest round trip in the moving average


@dataclass(slots=True)
class _Probe:
    """The probe of this period."""

    target: int
    incarnation: int  # of the target when the probe began
    number: int
    begun_ms: float
    step_ms: float
    end_ms: float  # when the next one begins
    steps: int = 0  # that were taken after the first ping
    is_answered: bool = False
    helpers: int = 0  # how many were asked
    nacks: int = 0  # how many helpers have reported that they got no response either

    @property
    def next_ms(self) -> float:
        """When there is something to do."""
        if self.is_answered or self.steps == _ASK_STEP:
            return self.end_ms
        return min(self.begun_ms + (self.steps + 1) * self.step_ms, self.end_ms)


@dataclass(slots=True)
class _Relay:
    """A probe for another member."""

    asker: int
    asker_number: int
    subject: int
    end_ms: float


class _Rumours:
    """The news that is still to be piggybacked, each piece with the number of times that it is yet to be sent."""

    def __init__(self) -> None:
        self._left: dict[News, int] = {}

    def put(self, news: News, times: int) -> None:
        """Add a piece of news, replacing those about the same member that it makes obsolete."""
        self.forget(news.subject, unless=news)
        self._left[news] = times

    def forget(self, subject: int, unless: News | None = None) -> None:
        """Drop the news about a member. If `unless` is a suspicion, keep the suspicions of the same incarnation."""
        for news in [news for news in self._left if news.subject == subject]:
            # The first three fields are subject, state and incarnation.
            if unless is None or news[:3] != unless[:3] or unless.state is not SUSPECT:
                del self._left[news]

    def holds(self, news: News) -> bool:
        return news in self._left

    def take(self, count_max: int) -> list[News]:
        """Return the news for the next message. Pieces that have the most repetitions left come first."""
        if not self._left:
            return []
        taken = sorted(self._left, key=lambda news: -self._left[news])[:count_max]
        for each in taken:
            self._left[each] -= 1
            if not self._left[each]:
                del self._left[each]
        return taken


class Swim:
    """The protocol's state on one node. `node_id` is its own id, and `members` has the others by id."""

    def __init__(self, options: SwimOptions, node_id: int, now_ms: float) -> None:
        self.node_id = node_id
        self.members: dict[int, Member] = {}
        self.incarnation = 0
        self.score = 0  # how unwell this node is: 0 up to score_max
        self.counts = Counts()
        self.next_ms = math.inf  # when `tick` is to be called
        self.on_change: Callable[[Member, Liveness], None] = lambda member, before: None
        self._options = options
        self._messages: list[SwimMessage] = []
        self._rumours = _Rumours()
        self._number = 0
        self._probe: _Probe | None = None
        self._next_probe_ms = now_ms + options.random_below(max(1, int(options.period_ms)))
        self._order: list[int] = []  # of this round, those that are still to be probed
        self._urgent: dict[int, None] = {}  # to be probed before those, in turn with them
        self._was_urgent = False
        self._relays: dict[int, _Relay] = {}  # by the number of our ping
        self._suspected: set[int] = set()
        self._lacks_table = True

    # ------------------------------------------------------------ from outside

    def set_members(self, ids: Iterable[int], now_ms: float) -> None:
        """Set the other members."""
        wanted = set(ids) - {self.node_id}
        for gone in self.members.keys() - wanted:
            del self.members[gone]
            self._urgent.pop(gone, None)
            self._suspected.discard(gone)
            self._rumours.forget(gone)
            for member in self.members.values():
                member.reached_by.pop(gone, None)
        for new in sorted(wanted - self.members.keys()):
            self.members[new] = Member(new, now_ms)
            self._order.insert(self._options.random_below(len(self._order) + 1), new)
        self._relays = {number: relay for number, relay in self._relays.items() if relay.subject in wanted}
        if self._probe is not None and self._probe.target not in wanted:
            self._probe = None
        if self._probe is None:
            # A node that was alone is not late with its next probe, which `_notice_pause` would otherwise conclude.
            self._next_probe_ms = max(self._next_probe_ms, now_ms)
        self._plan()

    def look_at(self, member_id: int, now_ms: float) -> None:
        """Probe a member soon."""
        if member_id in self.members and (self._probe is None or self._probe.target != member_id):
            self._urgent[member_id] = None
            if self._probe is not None and self._probe.is_answered and not self._was_urgent:
                self._probe.end_ms = min(self._probe.end_ms, now_ms)
        self._plan()

    def tick(self, now_ms: float) -> None:
        """Do what is due at this time: end relays and suspicions, and continue, end or begin a probe."""
        self._notice_pause(now_ms)
        self._end_relays(now_ms)
        self._end_suspicions(now_ms)
        probe = self._probe
        if probe is not None and now_ms >= probe.end_ms:
            self._end_probe(probe, now_ms)
            self._probe = None
            self._next_probe_ms = now_ms
        elif probe is not None and now_ms >= probe.next_ms:
            self._continue_probe(probe)
        if self._probe is None and self.members and now_ms >= self._next_probe_ms:
            self._begin_probe(now_ms)
        self._plan()

    def step(self, message: SwimMessage, now_ms: float) -> None:
        """Process a message of another member. Of a node that is not a member, only pings count."""
        source = self.members.get(message.source)
        if source is None:
            self._answer_stranger(message)
            return
        self._notice_pause(now_ms)
        source.answered_ms = now_ms
        for news in message.news:
            self._hear(news, message.source, now_ms)
        if message.kind is SwimKind.PING:
            self._send(SwimKind.ACK, message.source, message.number)
        elif message.kind is SwimKind.ACK:
            self._take_ack(message, now_ms)
        elif message.kind is SwimKind.REQUEST:
            self._begin_relay(message, now_ms)
        elif message.kind is SwimKind.NACK and self._probe is not None and self._probe.number == message.number:
            self._probe.nacks += 1
        elif message.kind is SwimKind.TABLE:
            self._send_table(SwimKind.TABLE_ANSWER, message.source)
        if self._lacks_table:
            self._send_table(SwimKind.TABLE, message.source)
        self._plan()

    def _answer_stranger(self, message: SwimMessage) -> None:
        """Respond to the ping of a node that already counts this one as a member, although this one does not know it.

        A joining node is probed before it has received the list of members.
        """
        if message.kind is not SwimKind.PING:
            return
        for news in message.news:
            if news.subject == self.node_id and news.state is not ALIVE:
                self._refute(news)
        word = News(self.node_id, ALIVE, self.incarnation, 0)
        self._messages.append(SwimMessage(SwimKind.ACK, message.source, self.node_id, message.number, 0, (word,)))

    def take_messages(self) -> list[SwimMessage]:
        """The messages to send. Each is handed out once."""
        messages, self._messages = self._messages, []
        return messages

    # ------------------------------------------------------------ probing

    def _begin_probe(self, now_ms: float) -> None:
        period_ms = self._options.period_ms
        target = self._choose()
        duration_ms = period_ms * (1 + self.score)
        self._number += 1
        incarnation = self.members[target].incarnation
        probe = _Probe(target, incarnation, self._number, now_ms, duration_ms / _STEPS, now_ms + duration_ms)
        self._probe = probe
        if self.members[target].state is FAILED:
            # A failed member gets a single ping, which tells it its state. No helpers are asked.
            probe.steps, probe.end_ms = _ASK_STEP, now_ms + period_ms
        self._send(SwimKind.PING, target, probe.number)

    def _choose(self) -> int:
        """Return the next member to probe. Urgent members alternate with those of the regular round."""
        if self._urgent and not self._was_urgent:
            self._was_urgent = True
            target = next(iter(self._urgent))
            del self._urgent[target]
            return target
        self._was_urgent = False
        while self._order:
            target = self._order.pop()
            if target in self.members:
                return target
        self._order = self._shuffled(self.members)
        return self._order.pop()

    def _continue_probe(self, probe: _Probe) -> None:
        """Continue a probe that has no response yet: ping again, and at _ASK_STEP also ask helpers."""
        probe.steps += 1
        self._send(SwimKind.PING, probe.target, probe.number)
        if probe.steps == _ASK_STEP:
            others = [
                member.id for member in self.members.values() if member.state is ALIVE and member.id != probe.target
            ]
            for helper in self._shuffled(others)[: self._options.helpers]:
                probe.helpers += 1
                self._send(SwimKind.REQUEST, helper, probe.number, probe.target)

    def _end_probe(self, probe: _Probe, now_ms: float) -> None:
        """End a probe, and suspect its target unless it has responded, or has refuted a suspicion meanwhile."""
        member = self.members[probe.target]
        if probe.is_answered or member.state is FAILED or member.incarnation > probe.incarnation:
            return
        self.counts.missed += 1
        if not probe.helpers or probe.nacks < probe.helpers:
            self._adjust_score(1)
        self._suspect(member, member.incarnation, self.node_id, now_ms)

    def _take_ack(self, message: SwimMessage, now_ms: float) -> None:
        """Handle an ACK: pass it on if this node was a helper, or else note the sign of life and complete the probe."""
        relay = self._relays.get(message.number)
        if relay is not None and relay.subject == message.source:
            del self._relays[message.number]
            self._send(SwimKind.ACK, relay.asker, relay.asker_number, relay.subject)
            return
        subject = message.subject or message.source
        member = self.members.get(subject)
        if member is None:
            return
        member.answered_ms = now_ms
        if message.subject:
            member.reached_by[message.source] = now_ms
        probe = self._probe
        if probe is None or probe.is_answered or (probe.number, probe.target) != (message.number, subject):
            return
        probe.is_answered = True
        self._adjust_score(-1)
        if message.subject:
            self.counts.answered_to_others += 1
        else:
            self.counts.answered += 1
            if probe.steps == 0:
                took_ms = now_ms - probe.begun_ms
                before_ms = took_ms if member.round_trip_ms is None else member.round_trip_ms
                member.round_trip_ms = before_ms + _ROUND_TRIP_WEIGHT * (took_ms - before_ms)
        # A raised score lengthens only the wait for a response. With one, the next probe begins after the normal
        # period.
        hurries = self._urgent and not self._was_urgent
        probe.end_ms = min(probe.end_ms, max(now_ms, now_ms if hurries else probe.begun_ms + self._options.period_ms))

    def _begin_relay(self, message: SwimMessage, now_ms: float) -> None:
        """Ping a member on behalf of the node that has asked for help."""
        if message.subject not in self.members or len(self._relays) >= self._options.relays_max:
            return
        self._number += 1
        end_ms = now_ms + _RELAY_SHARE * self._options.period_ms
        self._relays[self._number] = _Relay(message.source, message.number, message.subject, end_ms)
        self._send(SwimKind.PING, message.subject, self._number)

    def _end_relays(self, now_ms: float) -> None:
        """Send a NACK for each relayed ping that has got no response in time."""
        for number, relay in list(self._relays.items()):
            if now_ms >= relay.end_ms:
                del self._relays[number]
                self._send(SwimKind.NACK, relay.asker, relay.asker_number, relay.subject)

    def _adjust_score(self, change: int) -> None:
        """Change this node's health score, within its bounds."""
        self.score = min(max(self.score + change, 0), self._options.score_max)

    # ------------------------------------------------------------ suspicion

    def _suspect(self, member: Member, incarnation: int, accuser: int, now_ms: float) -> None:
        """Note that `accuser` has not reached a member of that incarnation."""
        if incarnation < member.incarnation or (member.state is FAILED and incarnation == member.incarnation):
            return
        if member.state is not SUSPECT or incarnation > member.incarnation:
            member.accusers = [accuser]
            self._become(member, SUSPECT, incarnation, now_ms)
            if accuser != self.node_id:
                self.look_at(member.id, now_ms)
        elif accuser in member.accusers or len(member.accusers) > self._options.confirmations:
            return
        else:
            member.accusers.append(accuser)
        self._spread(News(member.id, SUSPECT, incarnation, accuser))

    def _end_suspicions(self, now_ms: float) -> None:
        for suspected in sorted(self._suspected):
            member = self.members[suspected]
            if now_ms >= self._suspicion_end_ms(member):
                self._fail(member, now_ms)

    def _suspicion_end_ms(self, member: Member) -> float:
        """Return when a suspected member counts as failed. The more accusers it has, the sooner that is."""
        options = self._options
        short_ms = options.period_ms * options.suspicion_periods * max(1.0, math.log10(len(self.members) + 1))
        if self._is_shared(member):
            return member.since_ms + short_ms
        share = math.log(len(member.accusers)) / math.log(self._confirmations() + 1)
        return member.since_ms + short_ms * max(1.0, options.suspicion_spread * (1 - share) + share)

    def _confirmations(self) -> int:
        """Return how many accusers after the first shorten a suspicion to its minimum. A small cluster has fewer."""
        return min(self._options.confirmations, len(self.members) - 1)

    def _is_shared(self, member: Member) -> bool:
        """Whether enough members suspect this one, so that there is no need to wait for more."""
        return len(member.accusers) > self._confirmations()

    def _fail(self, member: Member, now_ms: float) -> None:
        self._become(member, FAILED, member.incarnation, now_ms)
        self._spread(News(member.id, FAILED, member.incarnation, self.node_id))

    def _become(self, member: Member, state: Liveness, incarnation: int, now_ms: float) -> None:
        before = member.state
        member.state = state
        member.incarnation = incarnation
        member.since_ms = now_ms
        if state is SUSPECT:
            self._suspected.add(member.id)
        else:
            self._suspected.discard(member.id)
        if state is ALIVE:
            member.accusers = []
        if state is not before:
            self.on_change(member, before)

    # ------------------------------------------------------------ news

    def _hear(self, news: News, source: int, now_ms: float) -> None:
        """Apply a piece of news that `source` has sent, and spread it if it is new here."""
        if news.subject == self.node_id:
            self._hear_of_self(news, source)
            return
        member = self.members.get(news.subject)
        if member is None:
            return
        if news.state is not ALIVE:
            self._suspect(member, news.incarnation, news.accuser, now_ms)
            if news.state is FAILED and member.state is SUSPECT and self._is_shared(member):
                self._fail(member, now_ms)
        elif news.incarnation > member.incarnation:
            self._become(member, ALIVE, news.incarnation, now_ms)
            self._spread(news)

    def _hear_of_self(self, news: News, source: int) -> None:
        """Refute news that this node is suspected or failed. Adopt a higher incarnation from an earlier run."""
        if news.state is ALIVE:
            self.incarnation = max(self.incarnation, news.incarnation)
            return
        self._refute(news)
        if news.state is FAILED:
            self._send_table(SwimKind.TABLE, source)

    def _refute(self, news: News) -> None:
        if news.incarnation >= self.incarnation:
            self.incarnation = news.incarnation + 1
            self.counts.refuted += 1
            self._adjust_score(1)
        word = News(self.node_id, ALIVE, self.incarnation, 0)
        if not self._rumours.holds(word):
            self._spread(word)

    def _spread(self, news: News) -> None:
        times = self._options.news_repeats * math.ceil(math.log2(len(self.members) + 2))
        self._rumours.put(news, times)

    def _send_table(self, kind: SwimKind, target: int) -> None:
        """Send all that this node knows about the members. Those that were never suspected are left out."""
        self._lacks_table = False
        table = [
            News(member.id, member.state, member.incarnation, member.accusers[0] if member.accusers else 0)
            for member in self.members.values()
            if member.state is not ALIVE or member.incarnation
        ]
        table.append(News(self.node_id, ALIVE, self.incarnation, 0))
        self._messages.append(SwimMessage(kind, target, self.node_id, 0, 0, tuple(table)))

    def _send(self, kind: SwimKind, target: int, number: int, subject: int = 0) -> None:
        """Queue a message with piggybacked news. A target that is suspected or failed is always told so."""
        member = self.members.get(target)
        if member is None:
            return
        news = []
        if member.state is not ALIVE:
            news.append(News(target, member.state, member.incarnation, member.accusers[0]))
        news += self._rumours.take(self._options.news_max)
        self._messages.append(SwimMessage(kind, target, self.node_id, number, subject, tuple(news)))

    # ------------------------------------------------------------ time

    def _notice_pause(self, now_ms: float) -> None:
        """If this call is much later than planned, this node was paused, so extend all deadlines by the delay."""
        late_ms = now_ms - self.next_ms
        if late_ms <= self._options.period_ms / 2:
            return
        self._adjust_score(1)
        if self._probe is not None:
            self._probe.begun_ms += late_ms
            self._probe.end_ms += late_ms
        self._next_probe_ms += late_ms
        for relay in self._relays.values():
            relay.end_ms += late_ms
        for suspected in self._suspected:
            self.members[suspected].since_ms += late_ms
        self._plan()

    def _plan(self) -> None:
        """Set `next_ms` to the earliest time at which something is due."""
        if not self.members:
            self.next_ms = math.inf
            return
        self.next_ms = self._next_probe_ms if self._probe is None else self._probe.next_ms
        if self._relays:
            self.next_ms = min(self.next_ms, min(relay.end_ms for relay in self._relays.values()))
        if self._suspected:
            ends = (self._suspicion_end_ms(self.members[suspected]) for suspected in self._suspected)
            self.next_ms = min(self.next_ms, min(ends))

    def _shuffled(self, ids: Iterable[int]) -> list[int]:
        found = list(ids)
        for position in range(len(found) - 1, 0, -1):
            other = self._options.random_below(position + 1)
            found[position], found[other] = found[other], found[position]
        return found

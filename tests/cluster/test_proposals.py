"""What becomes of proposals that get lost, and of those that wait when nobody may ever apply them."""

import asyncio
from contextlib import closing

import pytest

from pynori import limits
from pynori.cluster.consensus.entries import Recent, decode_proposal
from pynori.cluster.consensus.proposals import Proposals
from pynori.errors import NoLeader, OutcomeNotKnown, RequestTimeout, Unavailable

SUSPEND = ("supervisor.suspend", 1, {"suspended": True})


def test_a_repeated_proposal_is_the_same_one() -> None:
    """A proposal that is repeated keeps its number and says how far its proposer had come: so it is applied once."""

    async def steps() -> None:
        proposals = Proposals(process=7, wait_s=1.0)
        number = proposals.add(*SUSPEND)
        first = decode_proposal(proposals.fresh[0])
        proposals.taken(now=5.0, applied_index=9)
        proposals.repeat(until=4.0)
        assert proposals.fresh == [], "it was taken later than that"
        proposals.repeat(until=5.0)
        proposals.taken(now=6.0, applied_index=50_000)  # after a snapshot, which may include the first attempt
        proposals.repeat(until=6.0)
        again = decode_proposal(proposals.fresh[0])
        assert (first.proposer, first.number, first.since) == (7, number, 0)
        assert (again.proposer, again.number, again.since) == (7, number, 9)
        recent = Recent()
        recent.add(10, first.proposer, first.number)
        assert recent.was_applied(again)
        assert Recent.is_too_old(again, 50_001)

    asyncio.run(steps())


def test_large_proposals_are_not_forwarded_in_one_frame() -> None:
    async def steps() -> None:
        proposals = Proposals(process=7, wait_s=60.0)
        fields = {"bases": "x" * (limits.STATE_CHECKS_SIZE_BYTES_MAX - 100)}
        numbers = [proposals.add(*SUSPEND[:2], fields) for _ in range(3)]
        numbers.append(proposals.add(*SUSPEND))
        taken = []
        while fresh := proposals.fresh:
            assert sum(map(len, fresh)) < limits.CHANNEL_FRAME_SIZE_BYTES_MAX
            taken += [decode_proposal(data).number for data in fresh]
            proposals.taken(now=5.0, applied_index=9)
        assert taken == numbers

    asyncio.run(steps())


def test_only_what_was_never_sent_is_refused() -> None:
    """When the node stops, a change that the core has taken may still come about, and its proposer is told so."""

    async def steps() -> None:
        proposals = Proposals(process=7, wait_s=1.0)
        sent = asyncio.create_task(proposals.result(proposals.add(*SUSPEND)))
        proposals.taken(now=5.0, applied_index=9)
        held = asyncio.create_task(proposals.result(proposals.add(*SUSPEND)))
        await asyncio.sleep(0)
        proposals.give_up(Unavailable("The server is stopping"))
        with pytest.raises(RequestTimeout, match="not known whether"):
            await sent
        with pytest.raises(Unavailable, match=r"^The server is stopping$"):
            await held
        assert not proposals.has_any

    asyncio.run(steps())


class ManualTimeLoop(asyncio.SelectorEventLoop):
    """An event loop whose clock moves only when a test sets it."""

    now = 0.0

    def time(self) -> float:
        return self.now

    async def move_to(self, now: float) -> None:
        """Set the clock, and let the timers that are due and the tasks that they wake run."""
        self.now = now
        for _ in range(4):
            await asyncio.sleep(0)


def test_each_proposal_expires_at_its_own_deadline() -> None:
    """They share a timer, which was set for one that has been applied since. What has expired is never sent."""
    loop = ManualTimeLoop()

    async def steps() -> None:
        proposals = Proposals(process=7, wait_s=10.0)
        first = proposals.add(*SUSPEND)
        applied = asyncio.create_task(proposals.result(first))
        await loop.move_to(1)
        sent = asyncio.create_task(proposals.result(proposals.add(*SUSPEND)))
        proposals.taken(now=1.0, applied_index=4)
        await loop.move_to(2)
        held = asyncio.create_task(proposals.result(proposals.add(*SUSPEND)))
        proposals.settle([(first, (5, None))])
        await loop.move_to(10.5)
        assert applied.result() == (5, None)
        assert not sent.done()
        await loop.move_to(11.5)
        assert isinstance(sent.exception(), OutcomeNotKnown)
        assert not held.done()
        await loop.move_to(12.5)
        assert isinstance(held.exception(), NoLeader)
        assert not proposals.has_any
        assert proposals.fresh == []
        late = asyncio.create_task(proposals.result(proposals.add(*SUSPEND)))
        await loop.move_to(23)
        assert isinstance(late.exception(), NoLeader)

    with closing(loop):
        loop.run_until_complete(steps())

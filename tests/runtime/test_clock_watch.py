"""When a node trusts its clock: alone after jumps, and in a cluster by the word of the others."""

from datetime import datetime, timedelta

from pynori import limits
from pynori.runtime.time.clock import ManualClock
from pynori.runtime.time.clock_watch import NOT_COMPARED, ClockWatch

YEAR = timedelta(days=365)


class JumpingClock(ManualClock):
    error = timedelta()

    def now(self) -> datetime:
        return super().now() + self.error


def cluster(*errors: timedelta) -> tuple[list[JumpingClock], list[ClockWatch]]:
    clocks = [JumpingClock() for _ in errors]
    for clock, error in zip(clocks, errors, strict=True):
        clock.error = error
    watches = [ClockWatch(clock) for clock in clocks]
    for number, watch in enumerate(watches):
        watch.set_nodes({str(other) for other in range(len(errors)) if other != number}, len(errors))
    return clocks, watches


def doubting(watches: list[ClockWatch]) -> list[int]:
    """After all have told each other."""
    for number, teller in enumerate(watches):
        for watch in watches:
            watch.hear(str(number), teller.reading())
    return [number for number, watch in enumerate(watches) if watch.doubt()]


def test_a_single_node_distrusts_a_jump_forward() -> None:
    """Until the clock is back, or has held for a while. Small steps and steps back cast no doubt."""
    (clock,), (watch,) = cluster(timedelta())
    for error, doubt in (
        (timedelta(minutes=1), ""),
        (YEAR, "365 days"),
        (timedelta(), ""),
        (-YEAR, ""),
        (0 * YEAR, ""),
    ):
        clock.error = error
        assert doubt in watch.doubt() and bool(doubt) == bool(watch.doubt())
    clock.error = YEAR
    assert watch.doubt()
    clock.advance(limits.CLOCK_JUMP_DISTRUST_MS - 1)
    clock.error = 2 * YEAR
    assert watch.doubt()
    clock.advance(limits.CLOCK_JUMP_DISTRUST_MS - 1)
    assert watch.doubt()
    clock.advance(2)
    assert not watch.doubt()


def test_the_node_that_differs_is_in_doubt() -> None:
    """Also from its start, and at once after a jump. The others confirm a correction."""
    clocks, watches = cluster(-YEAR, timedelta(), timedelta(seconds=2))
    assert watches[0].doubt() == NOT_COMPARED
    assert doubting(watches) == [0] and "365 days behind" in watches[0].doubt()
    clocks[0].error = timedelta()
    assert doubting(watches) == []
    clocks[1].error = timedelta(minutes=1)
    assert "ahead of" in watches[1].doubt() and doubting(watches) == [1]


def test_two_nodes_and_a_jump_of_all() -> None:
    """Of two that differ neither is trusted, unless one has seen its own jump. Nor are those that jump together."""
    assert doubting(cluster(YEAR, timedelta())[1]) == [0, 1]
    clocks, watches = cluster(timedelta(), timedelta())
    clocks[1].error = YEAR
    assert doubting(watches) == [1]
    clocks[0].error = YEAR
    assert doubting(watches) == [0, 1]


def test_a_node_whose_message_has_no_valid_time_is_not_compared() -> None:
    """Beside it a node judges as a single one does."""
    (clock, _, _), (watch, _, _) = cluster(*[timedelta()] * 3)
    watch.hear("1", None)
    assert not watch.doubt()
    clock.error = YEAR
    assert "jumped" in watch.doubt()

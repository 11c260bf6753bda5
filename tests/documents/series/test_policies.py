"""Rounds of rollups and retention at chosen times, against sums that the test makes itself."""

import random
from contextlib import closing

import pytest

from pynori.documents.database import Database
from pynori.documents.series import rollups
from pynori.documents.series.aggregation import frames_of
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.series.configuration import Configuration
from pynori.documents.series.policies import PolicyRound
from pynori.documents.series.reads import Series
from pynori.documents.series.times import DAY_MS, TIME_MAX, time_of
from pynori.errors import InvalidArgument
from pynori.parts.series_policies import configuration_of
from tests.documents.test_replication import pull, with_two

HOUR_MS = 3_600_000
START = time_of("2026-01-01")
ROOM = b'{"@metadata":{"@collection":"Rooms"}}'


def hours(count: int | None) -> dict | None:
    return None if count is None else {"Value": count * 3_600, "Unit": "Second"}


def policy(name: str, period: int | dict, kept: int | None = None) -> dict:
    frame = period if isinstance(period, dict) else hours(period)
    return {"Name": name, "AggregationTime": frame, "RetentionTime": hours(kept)}


def configured(kept: int | None, *policies: dict) -> dict:
    return {"Collections": {"rooms": {"RawPolicy": {"RetentionTime": hours(kept)}, "Policies": list(policies)}}}


async def append(database: Database, values: dict[int, int]) -> None:
    await database.extend(SeriesChange("r", "Heat").append([Entry(at, (n,)) for at, n in values.items()]).command())


def read(database: Database, name: str) -> dict[int, tuple]:
    with closing(database.snapshot()) as snapshot:
        chunks = Series(snapshot, "r", name).chunks()
        return {time: values for each in chunks for time, values in zip(each.times, each.values(), strict=True)}


def rolled(model: dict[int, int], period_ms: int, clock: int) -> dict[int, tuple]:
    frames: dict[int, list[int]] = {}
    for time, value in sorted(model.items()):
        if time < clock - clock % period_ms:
            frames.setdefault(time - time % period_ms, []).append(value)
    return {time: (all[0], all[-1], min(all), max(all), sum(all), len(all)) for time, all in frames.items()}


def counted(database: Database, configuration: Configuration, clock: int, since: int = 0) -> int:
    """The entries that a query counts."""
    with closing(database.snapshot()) as snapshot:
        levels = rollups.Levels(Series(snapshot, "r", "Heat"), configuration.policies_of("Rooms").chain, clock)
        frames = frames_of(rollups.chunks_of(levels.parts(since), since, TIME_MAX), None)
        return sum(each.groups[None][0].count for each in frames)


def test_rollups_follow_changes(monkeypatch) -> None:
    """Late entries, overwrites and deletions reach each level in one round, also when the other node takes over."""
    monkeypatch.setattr(rollups, "SERIES_CHUNK_ENTRIES", 7)
    configuration = configuration_of(configured(None, policy("Day", 24), policy("Hour", 1)))

    async def body(a: Database, b: Database) -> None:
        dice, model = random.Random(1), {}
        await a.put("r", ROOM)
        for clock in range(START + DAY_MS, START + 6 * DAY_MS, 13 * HOUR_MS + 5):
            new = {dice.randrange(START, clock + DAY_MS, 60_000): dice.randrange(99) for _ in range(400)}
            low = dice.randrange(START, clock)
            high = low + dice.choice([HOUR_MS, 2 * DAY_MS])
            await append(a, new)
            await a.extend(SeriesChange("r", "heat").delete(low, high).command())
            model = {time: value for time, value in (model | new).items() if not low <= time <= high}
            await pull(b, a)
            a, b = dice.sample([a, b], 2)
            await PolicyRound(a, configuration, clock).run()
            assert read(a, "Heat@Hour") == rolled(model, HOUR_MS, clock)
            assert read(a, "Heat@Day") == rolled(model, DAY_MS, clock)

    with_two(body)


@pytest.mark.parametrize(("raw_kept", "hours_kept"), [(1, 24), (5, 60), (70, 24)])
def test_retention_loses_nothing_of_the_sums(raw_kept: int, hours_kept: int) -> None:
    """While entries expire, a query counts each once; a straggler spoils no rollup; a quiet series is left alone."""
    configuration = configuration_of(configured(raw_kept, policy("Hour", 1, hours_kept), policy("Day", 24)))

    async def body(a: Database, b: Database) -> None:
        model, step = {}, 7 * HOUR_MS + 600_000
        await b.put("r", ROOM)
        for clock in range(START + step, START + 11 * DAY_MS, step):
            if clock < START + 5 * DAY_MS:
                new = {time: time % 17 for time in range(clock - step, clock, 600_000)}
                model |= new
                await append(b, new)
                await pull(a, b)
            assert counted(a, configuration, clock) == len(model)
            await PolicyRound(a, configuration, clock).run()
            assert counted(a, configuration, clock) == len(model)
            assert read(a, "Heat@Day") == rolled(model, DAY_MS, clock)
            since = clock - raw_kept * HOUR_MS
            kept = {time for time in model if time >= since}
            assert read(a, "Heat").keys() == kept and counted(a, configuration, clock, since) == len(kept)
        await append(a, {START + 1: 1_000})
        for _ in range(3):
            etag = a.last_etag
            await PolicyRound(a, configuration, clock).run()
            assert counted(a, configuration, clock) == len(model)
        assert a.last_etag == etag and read(a, "Heat") == read(a, "Heat@Hour") == {}

    with_two(body)


@pytest.mark.parametrize("later", [
    configured(None, policy("Day", 24)), configured(999, policy("Day", 24)),
    configured(30, policy("Hour", 1), policy("Day", 24)),
], ids=["endless", "longer", "a policy between"])  # fmt: skip
def test_other_policies_keep_the_rollups_of_expired_entries(later: dict) -> None:
    """They are all that is left of those entries. Queries go on reading them, also on the node that takes over."""
    clock, configuration = START + 9 * DAY_MS, configuration_of(later)
    model = {time: time % 17 for time in range(START, clock, HOUR_MS // 2)}

    async def body(a: Database, b: Database) -> None:
        await a.put("r", ROOM)
        for entries in (model, {START + 1: 5}):  # a straggler expires last
            await append(a, entries)
            await PolicyRound(a, configuration_of(configured(30, policy("Day", 24))), clock).run()
        await pull(b, a)
        for database in (a, a, b):
            await PolicyRound(database, configuration, clock).run()
            assert read(database, "Heat@Day") == rolled(model, DAY_MS, clock)
            assert counted(database, configuration, clock) == len(model)

    with_two(body)


def test_a_new_policy_rolls_up_the_past_of_a_busy_series() -> None:
    """Not only the segment that has changed since the last round."""
    clock = START + 3 * DAY_MS
    model = dict.fromkeys(range(START, clock, 60_000), 1)

    async def body(a: Database, _: Database) -> None:
        await a.put("r", ROOM)
        await append(a, model)
        await PolicyRound(a, configuration_of(configured(None, policy("Day", 24))), clock).run()
        await append(a, {clock: 1})
        await PolicyRound(a, configuration_of(configured(None, policy("Hour", 1), policy("Day", 24))), clock).run()
        assert read(a, "Heat@Hour") == rolled(model, HOUR_MS, clock)
        assert read(a, "Heat@Day") == rolled(model, DAY_MS, clock)

    with_two(body)


@pytest.mark.parametrize("seed", [1, 3, 5, 16])
def test_changing_policies_lose_nothing_of_the_sums(seed: int) -> None:
    """Retentions grow and shrink, and the policy in the middle comes and goes."""

    async def body(a: Database, _: Database) -> None:
        dice, model, step = random.Random(seed), {}, 7 * HOUR_MS + 600_000
        await a.put("r", ROOM)
        for number, clock in enumerate(range(START + step, START + 9 * DAY_MS, step)):
            if number % 6 == 0:
                raw_kept = dice.choice([24, 30, 70, None])
                middle = dice.choice([[], *([policy("Hour", 1, kept)] for kept in (24, 60, None))])
                configuration = configuration_of(configured(raw_kept, *middle, policy("Day", 24)))
            new = {time: time % 17 for time in range(clock - step, clock, 600_000)}
            model |= new
            await append(a, new)
            assert counted(a, configuration, clock) == len(model)
            await PolicyRound(a, configuration, clock).run()
            assert read(a, "Heat@Day") == rolled(model, DAY_MS, clock)
            assert counted(a, configuration, clock) == len(model)

    with_two(body)


def test_an_import_of_expired_entries_is_rolled_up_whole() -> None:
    """Rounds between its batches cut no frame, here of months."""
    configuration = configuration_of(configured(800, policy("Month", {"Value": 1, "Unit": "Month"})))

    async def body(a: Database, _: Database) -> None:
        await a.put("r", ROOM)
        for first in range(0, 90, 10):
            await append(a, {START + day * DAY_MS: 1 for day in range(first, first + 10)})
            await PolicyRound(a, configuration, START + 999 * DAY_MS).run()
        assert [each[5] for each in read(a, "Heat@Month").values()] == [31, 28, 31]

    with_two(body)


@pytest.mark.parametrize(("given", "words"), [
    (configured(None, policy("a", 2), policy("b", 3)), r"'b' \(3 hours\) must be divided by .* 'a'"),
    (configured(None, policy("a", 48), policy("b", {"Value": 14, "Unit": "Month"})), r"\(1 year 2 months\) must be"),
    (configured(None, policy("a", 2), policy("b", 2)), "same aggregation time"),
    (configured(None, policy("a", 2), policy("A", 4)), "'A' is named twice"),
    (configured(1, policy("a", 2)), "'rawpolicy' has a retention time of '60 minutes'"),
    (configured(720, policy("a", {"Value": 1, "Unit": "Month"})), "Unable to compare 30 days with 1 month"),
    (configured(0), "retention time of the policy 'rawpolicy'"),
    (configured(None, policy("a", 0)), "aggregation time of the policy 'a'"),
    (configured(None, policy("a@b", 1)), "without '@'"),
    (configured(None, policy("a", {"Value": 1, "Unit": "Day"})), "AggregationTime.Unit"),
    ({"PolicyCheckFrequency": "soon"}, "'soon' is not a duration"),
])  # fmt: skip
def test_policies_that_cannot_work_are_refused(given: dict, words: str) -> None:
    """The error names the policy and the reason."""
    with pytest.raises(InvalidArgument, match=words):
        configuration_of(given)

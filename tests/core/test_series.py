"""Segments and lanes against a dictionary: on one instance, and on several that hear of each other late."""

import math
import random
import struct
from collections.abc import Iterator
from contextlib import closing

import pytest
from pynori_core.base import EngineError
from pynori_core.documents import Batch, DocumentSnapshot

from pynori.documents.kinds import Kind
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.series.reads import Series
from pynori.documents.series.times import TIME_MAX
from tests.core.instance import Instance

Model = dict[int, tuple[tuple[float, ...], str | None]]
ID = "rooms/1"
ODD = [0.0, -0.0, 5e-324, 1.7976931348623157e308, math.inf, -math.inf, 1e15, -1e15, 2.0**53, 0.1 + 0.2, 1e-9]


@pytest.fixture
def group() -> Iterator[list[Instance]]:
    made = [Instance(tag) for tag in "ABC"]
    made[0].put(ID, "Rooms")
    exchange(made)
    yield made
    for each in made:
        each.close()


def exchange(group: list[Instance]) -> None:
    for other in group[1:]:
        group[0].pull(other)
    for other in group[1:]:
        other.pull(group[0])


def change(name: str = "Heat") -> SeriesChange:
    return SeriesChange(ID, name)


def write(instance: Instance, made: SeriesChange | bytes) -> None:
    batch = Batch()
    batch.extend(Kind.SERIES, ID, made if isinstance(made, bytes) else made.command().payload)
    instance.writer.execute(batch)


def read(instance: Instance, name: str = "Heat") -> Model:
    with closing(DocumentSnapshot(instance.store)) as snapshot:
        return {
            time: (tuple(map(float, values)), tag)
            for chunk in Series(snapshot, ID, name).chunks()
            for time, values, tag in zip(chunk.times, chunk.values(), chunk.tags, strict=True)
        }


def segments(instance: Instance) -> list[bytes]:
    with closing(DocumentSnapshot(instance.store)) as snapshot:
        return [each.body for each in snapshot.extensions(Kind.SEGMENT, ID)]


def random_change(dice: random.Random, name: str, model: Model) -> SeriesChange:
    """A change, which the model gets too."""
    low = dice.randrange(4_000)
    high = low + dice.choice([1, 30, 3_000])
    if dice.random() < 0.3:
        low, high = dice.choice([(low, high), (low, high), (0, high), (low, TIME_MAX)])
        for time in [each for each in model if low <= each <= high]:
            del model[time]
        return change(name).delete(low, high)
    times = [*range(low, high, dice.choice([1, 2, 7])), low]
    if name == "INC:Heat":
        entries = [Entry(time, (float(dice.randrange(-5, 9)),)) for time in times]
        for each in entries:
            model[each.time] = (model.get(each.time, [[0.0]])[0][0] + each.values[0],), None
        return change(name).increment(entries)
    width, tags = dice.choice([1, 1, 3]), dice.choice([[None], [None, "", "é", "sensors/1"]])
    entries = [Entry(time, (dice.randrange(99) / 10,) * width, dice.choice(tags)) for time in times]
    model.update({each.time: (each.values, each.tag) for each in entries})
    return change(name).append(entries)


def verify(instance: Instance, name: str, model: Model, dice: random.Random) -> None:
    assert list(read(instance, name).items()) == sorted(model.items())
    assert instance.get(ID)["@metadata"].get("@timeseries") == ([name] if model else None)
    low, high, count = dice.randrange(3_000), dice.randrange(2_000, 8_000), dice.choice([1, 5, 1_500, 9_999])
    times = sorted(each for each in model if low <= each <= high)[:count]
    with closing(DocumentSnapshot(instance.store)) as snapshot:
        series = Series(snapshot, ID.upper(), name.upper())
        assert series.extent(low, high, count) == ((len(times), times[0], times[-1]) if times else (0, 0, 0))
        assert series.last(count) == min(sorted(model)[-count:], default=None)


@pytest.mark.parametrize("name", ["Heat", "INC:Heat"])
@pytest.mark.parametrize(("seed", "writers"), [(1, 1), (2, 2), (3, 3)])
def test_instances_that_write_in_turn_are_one_series(group, name: str, seed: int, writers: int) -> None:
    """Whoever has seen all earlier writes overwrites, increments and deletes them, whichever lane has them."""
    dice, model = random.Random(seed), {}
    for _ in range(40):
        write(dice.choice(group[:writers]), random_change(dice, name, model))
        exchange(group)
        verify(dice.choice(group), name, model, dice)


@pytest.mark.parametrize("name", ["Heat", "INC:Heat"])
@pytest.mark.parametrize("seed", [4, 5])
def test_instances_that_write_at_once_agree_in_the_end(group, name: str, seed: int) -> None:
    """Frames come late and in parts; then all have the same entries, and one deletion ends them everywhere."""
    dice = random.Random(seed)
    for _ in range(40):
        write(dice.choice(group), random_change(dice, name, {}))
        receiver, sender = dice.sample(group, 2)
        receiver.apply(sender.outgoing(0, "", dice.choice([1, 4, 1_000])).frame)
        verify(receiver, name, read(receiver, name), dice)
    exchange(group)
    for each in group[1:]:
        verify(each, name, read(group[0], name), dice)
    write(group[1], change(name).delete())
    exchange(group)
    for each in group:
        verify(each, name, {}, dice)


def test_concurrent_writes_follow_the_rules(group) -> None:
    """Greater values win, increments add up, and an append brings back nothing that another instance has deleted."""
    a, b, c = group
    write(a, change().append([Entry(time, (1.0,)) for time in range(3_000)]))
    exchange(group)
    write(b, change().delete())
    for value, each in enumerate([c, a], 5):
        write(each, change().append([Entry(3_000, (value,))]))
        write(each, change("INC:Visits").increment([Entry(1, (value,))]))
    exchange(group)
    for each in group:
        assert (read(each), read(each, "INC:Visits")) == ({3_000: ((6,), None)}, {1: ((11,), None)})
    a.delete(ID)
    exchange(group)
    assert [segments(each) for each in group] == [[], [], []]


def test_every_bit_comes_back(group) -> None:
    """Odd doubles, the ends of the calendar, the widest entries and the longest tags, also through a copy."""
    dice = random.Random(6)
    kinds = [
        lambda: dice.choice(ODD), dice.random, lambda: round(dice.gauss(0, 1e4), dice.randrange(12)),
        lambda: struct.unpack("f", struct.pack("f", dice.random()))[0],
    ]  # fmt: skip
    model = {
        time: (tuple(dice.choice(kinds)() for _ in range(dice.choice([1, 2, 32, 192]))), f"{time % 90:0255}")
        for time in sorted([0, TIME_MAX, *dice.sample(range(TIME_MAX), 1_600)])
    }
    write(group[0], SeriesChange(ID, "a@b", by_policy=True).append([Entry(at, *rest) for at, rest in model.items()]))
    write(group[0], change().copy(ID, "A@B"))
    assert repr(read(group[0])) == repr(model)


@pytest.mark.parametrize("order", ["rising", "falling", "shuffled"])
def test_single_appends_fill_segments(group, order: str) -> None:
    """A slowly changing value takes less than 2 bytes an entry, in whichever order the entries come."""
    entries = [Entry(10**12 + at * 1_000, (round(20 + math.sin(at / 30), 2),)) for at in range(3_000)]
    if order == "shuffled":
        random.Random(7).shuffle(entries)
    made = change()
    for each in reversed(entries) if order == "falling" else entries:
        made.append([each])
    write(group[0], made)
    assert len(read(group[0])) == 3_000
    assert len(segments(group[0])) <= 8 and sum(map(len, segments(group[0]))) < 2 * 3_000


def test_wrong_bytes_are_refused_or_readable(group) -> None:
    """A cut command writes nothing; a segment with a flipped bit is refused on arrival, or is a valid one."""
    made = change().append([Entry(at * at, (at / 4, 1e300), f"t{at % 2}") for at in range(5)])
    payload = made.command().payload
    for size in range(len(change().command().payload) + 1, len(payload)):
        with pytest.raises(EngineError, match="malformed"):
            write(group[0], payload[:size])
    assert segments(group[0]) == []
    write(group[0], made)
    frame, (body,) = group[0].outgoing(0, "").frame, segments(group[0])
    refused = 0
    for bit in range(len(body) * 8):
        flipped = (int.from_bytes(body, "little") ^ 1 << bit).to_bytes(len(body), "little")
        try:
            group[1].apply(frame.replace(body, flipped))
        except EngineError:
            refused += 1
        else:
            assert len(read(group[1])) == 5
    assert refused > 200

"""Random time series queries give exactly the results of a model that looks at each entry in plain Python."""

from __future__ import annotations

import math
import operator
import random
from collections.abc import Callable
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import groupby
from typing import Any

import pytest

from tests.queries.conftest import Desk
from tests.queries.helpers import Run

CHUNK_ENTRIES = 37  # so that groups span several chunks
START = datetime(2023, 12, 30, 21)
DEVICES = {"d/1": {"Limit": 5}, "d/2": {"Limit": 2**53 + 1}, "d/é": {"Limit": "high"}, "d/4": {"Limit": 5.0}}
TAGS = [*DEVICES, None, "", 'a "b"\n\U0001f600']
ODD_VALUES = [0.0, -0.0, 1.0, 5.0, 2.0**53, 2.0**53 + 2, 1e-7, 1e16, -1e300, 5e-324, math.inf, -math.inf]
CONSTANTS = [5, 1, 0, 0.5, -3.25, 2**53 + 1, 10**18 + 1, True, None, "d/1", "d/é", [5]]
OPERATORS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
PERIODS = {"7 minutes": timedelta(minutes=7), "1 hour": timedelta(hours=1), "2 days": timedelta(days=2)}
MEMBERS = {"first": "First", "last": "Last", "min": "Min", "max": "Max", "sum": "Sum", "avg": "Average"}


@dataclass
class Entry:
    time: datetime
    tag: str | None
    values: list[float]

    def value(self, index: int) -> float | None:
        return self.values[index] if index < len(self.values) else None

    @property
    def limit(self) -> Any:
        return DEVICES.get(self.tag or "", {}).get("Limit")


OPERANDS: dict[str, Callable[[Entry], Any]] = {
    "Value": lambda entry: entry.value(0),
    "Values[1]": lambda entry: entry.value(1),
    "Values[2]": lambda entry: entry.value(2),
    "Values[9]": lambda entry: None,
    "Tag": lambda entry: entry.tag,
    "device.Limit": lambda entry: entry.limit,
}


def random_entries(dice: random.Random) -> list[Entry]:
    entries = []
    time = START
    for _ in range(300):
        time += timedelta(milliseconds=dice.choice([1, 999, 60_000, 420_000, 420_000, 420_000, 3 * 3_600_000]))
        ordinary = [round(dice.uniform(-9, 9), dice.choice([0, 2, 17])) for _ in range(dice.randint(1, 3))]
        values = [dice.choice(ODD_VALUES) if dice.random() < 0.06 else value for value in ordinary]
        entries.append(Entry(time, dice.choice(TAGS), values))
    return entries


def compare(left: Any, symbol: str, right: Any) -> bool:
    if symbol not in OPERATORS:
        return bool(left == right) == (symbol == "=")
    kinds = {type(left), type(right)}
    return (kinds == {str} or kinds <= {int, float}) and OPERATORS[symbol](left, right)


def random_condition(dice: random.Random, parameters: dict[str, Any], depth: int = 0) -> tuple[str, Any]:
    """Return the text of a condition and the same as a function of an entry. Constants go into `parameters`."""
    kind = dice.choice(["constant", "constant", "operands", "in", "time"] + ["and", "or", "not"] * (2 - depth))
    symbol = dice.choice([*OPERATORS, "=", "!="])
    left, right = dice.sample(list(OPERANDS), 2)
    name = f"p{len(parameters)}"
    if kind == "constant":
        constant = parameters[name] = dice.choice(CONSTANTS)
        return f"{left} {symbol} ${name}", lambda entry: compare(OPERANDS[left](entry), symbol, constant)
    if kind == "operands":
        return f"{left} {symbol} {right}", lambda entry: compare(OPERANDS[left](entry), symbol, OPERANDS[right](entry))
    if kind == "in":
        options = parameters[name] = dice.sample(CONSTANTS[:-1], 4)
        return f"{left} in (${name})", lambda entry: OPERANDS[left](entry) in options
    if kind == "time":
        time = START + timedelta(hours=dice.randrange(120))
        text = f"Timestamp {symbol} '{time.isoformat()}+00:00'"
        return text, lambda entry: compare(entry.time.isoformat(), symbol, time.isoformat())
    first_text, first = random_condition(dice, parameters, depth + 1)
    second_text, second = random_condition(dice, parameters, depth + 1)
    if kind == "not":
        return f"({first_text} and not ({second_text}))", lambda entry: first(entry) and not second(entry)
    join = all if kind == "and" else any
    return f"({first_text} {kind} {second_text})", lambda entry: join([first(entry), second(entry)])


def shown(number: float) -> float | str:
    return {"nan": "NaN", "inf": "Infinity", "-inf": "-Infinity"}.get(repr(number), number)


def time_text(time: datetime, offset: timedelta | None) -> str:
    return (time + (offset or timedelta())).isoformat(timespec="microseconds") + ("0Z" if offset is None else "0")


def frame_of(time: datetime, period: str, offset: timedelta) -> tuple[datetime, datetime]:
    local = time + offset
    if period == "1 month":
        start = datetime(local.year, local.month, 1)
        return start - offset, (start + timedelta(days=31)).replace(day=1) - offset
    start = local - (local - datetime.min) % PERIODS[period]
    return start - offset, start + PERIODS[period] - offset


def add_up(numbers: list[float]) -> float:
    total = 0.0
    for number in numbers:
        total += number
    return total


def aggregate(numbered_values: list[tuple[int, float]], length_ms: int) -> dict[str, Any]:
    """Return all aggregations of values, each with the number of its chunk. Each chunk is added up first."""
    values = [value for _, value in numbered_values]
    chunks = groupby(numbered_values, operator.itemgetter(0))
    total = add_up([add_up([value for _, value in chunk]) for _, chunk in chunks])
    ordered = sorted(values)
    rank, share = divmod(min(max(0.4 * (len(values) + 1), 1), len(values)), 1)
    below = ordered[int(rank) - 1]
    return {
        "Count": len(values),
        "First": values[0],
        "Last": values[-1],
        "Min": min(values),
        "Max": max(values),
        "Sum": total,
        "Average": total / len(values),
        "Slope": (values[-1] - values[0]) / length_ms,
        "Percentile": below + share * (ordered[int(rank)] - below) if share else below,
    }


def expected_groups(
    numbered: list[tuple[int, Entry]], period: str, offset: timedelta, by_tag: bool, interpolation: str
) -> list[tuple[datetime, datetime, str | None, list[dict[str, Any]]]]:
    """Return the start, end and key of each group, and the aggregations of each of its values."""
    members: dict[Any, list[tuple[int, Entry]]] = {}
    for chunk, entry in numbered:
        group = (*frame_of(entry.time, period, offset), entry.tag if by_tag else None)
        members.setdefault(group, []).append((chunk, entry))
    groups = []
    latest: dict[str | None, Any] = {}
    for (start, end, key), entries in members.items():
        length_ms = (end - start) // timedelta(milliseconds=1)
        columns = [[(chunk, e.values[index]) for chunk, e in entries if index < len(e.values)] for index in range(3)]
        numbers = [aggregate(column, length_ms) for column in columns if column]
        old_start, time, _, old_numbers = latest.get(key, (start, end, key, numbers))
        while time < start and interpolation != "none":
            share = (time - old_start) / (start - old_start)
            filled = (
                old_numbers if interpolation == "last" or (interpolation == "nearest" and share <= 0.5) else numbers
            )
            if interpolation == "linear":
                pairs = zip(old_numbers, numbers, strict=False)
                filled = [{name: old[name] + share * (new[name] - old[name]) for name in old} for old, new in pairs]
                filled = [{**value, "Count": int(value["Count"])} for value in filled]
            groups.append((time, frame_of(time, period, offset)[1], key, filled))
            time = groups[-1][1]
        latest[key] = (start, end, key, numbers)
        groups.append(latest[key])
    return groups


def random_query(dice: random.Random, entries: list[Entry]) -> tuple[str, dict[str, Any], dict[str, Any]]:
    """Return the text of a query, its parameters and its result."""
    parameters: dict[str, Any] = {}
    condition, passes = random_condition(dice, parameters) if dice.random() < 0.7 else ("true", lambda entry: True)
    factor = dice.choice([1, 1, -0.1, 1e10])
    hours = dice.choice([None, 0, 2, -5])
    offset = None if hours is None else timedelta(hours=hours)
    text = f"from T load Tag as device where {condition} {{}} scale {factor}"
    text += "" if hours is None else f" offset '{hours:+03}:00'"
    numbered = [
        (position // CHUNK_ENTRIES, Entry(entry.time, entry.tag, [value * factor for value in entry.values]))
        for position, entry in enumerate(entries)
        if passes(entry)
    ]
    results: list[dict[str, Any]] = []
    if dice.random() < 0.3:
        for _, entry in numbered:
            values = list(map(shown, entry.values))
            time = time_text(entry.time, offset)
            results.append({"Timestamp": time, "Tag": entry.tag, "Values": values, "IsRollup": False})
        return text.format(""), parameters, {"Count": len(results), "Results": results}

    period = dice.choice([*PERIODS, "1 month"])
    by_tag = period != "7 minutes" and dice.random() < 0.4
    interpolation = dice.choice(["none", "none", "linear", "last", "next", "nearest"])
    functions = {f"{name}()": member for name, member in MEMBERS.items()}
    functions |= {"slope()": "Slope", "percentile(40)": "Percentile"}
    selected = dice.sample(list(functions), dice.randint(1, 4))
    for start, end, key, numbers in expected_groups(numbered, period, offset or timedelta(), by_tag, interpolation):
        members = ["Count", *(functions[function] for function in selected)]
        group = {member: [shown(value[member]) for value in numbers] for member in members}
        results.append({**group, "From": time_text(start, offset), "To": time_text(end, offset), "Key": key})
    grouping = f"group by {period}{', Tag' * by_tag} with interpolation({interpolation}) select {', '.join(selected)}"
    count = sum(group["Count"][0] for group in results)
    return text.format(grouping), parameters, {"Count": count, "Results": results}


async def store(desk: Desk, entries: list[Entry]) -> None:
    await desk.put("r", "Rooms")
    for id, fields in DEVICES.items():
        await desk.put(id, "Devices", **fields)
    appends = [
        {"Timestamp": time_text(entry.time, None), "Tag": entry.tag, "Values": list(map(shown, entry.values))}
        for entry in entries
    ]
    await desk.api.json("POST", "/databases/db/timeseries?docId=r", {"Name": "T", "Appends": appends}, 204)


@pytest.mark.parametrize("seed", range(3))
def test_results_equal_those_of_the_model_in_every_bit(desk: Run, monkeypatch: pytest.MonkeyPatch, seed: int) -> None:
    monkeypatch.setattr("pynori.documents.series.reads.SERIES_CHUNK_ENTRIES", CHUNK_ENTRIES)
    dice = random.Random(seed)
    entries = random_entries(dice)

    async def body(desk: Desk) -> None:
        await store(desk, entries)
        for _ in range(70):
            text, parameters, expected = random_query(dice, entries)
            (result,) = await desk.results(f"from Rooms select timeseries({text})", p=parameters)
            is_equal = repr(result) == repr(expected)  # unlike ==, this tells 0.0 from -0.0 and 1 from 1.0
            assert is_equal, (text, parameters)

    desk(body)


@pytest.mark.parametrize(
    ("limit", "text"),
    [
        ("queries.results.series_query.SERIES_RESULTS_MAX", "from T"),
        ("queries.results.series_query.SERIES_RESULTS_MAX", "from T group by 1 ms with interpolation(last)"),
        ("documents.series.aggregation.SERIES_RESULTS_MAX", "from T group by Tag"),
        ("documents.series.aggregation.SERIES_PERCENTILE_VALUES_MAX", "from T select percentile(50)"),
    ],
)
def test_too_large_results_are_refused(desk: Run, monkeypatch: pytest.MonkeyPatch, limit: str, text: str) -> None:
    monkeypatch.setattr("pynori.documents.series.reads.SERIES_CHUNK_ENTRIES", CHUNK_ENTRIES)
    monkeypatch.setattr(f"pynori.{limit}", 5)

    async def body(desk: Desk) -> None:
        await store(desk, random_entries(random.Random(0)))
        query = {"Query": f"from Rooms select timeseries({text})"}
        response = await desk.api.call("POST", "/databases/db/queries", query)
        assert response.status >= 400 and limit.rpartition(".")[2].encode() in response.body

    desk(body)

"""The aggregations of a time-series query, and the groups that interpolation puts into gaps."""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from pynori.documents.series.aggregation import Fold, Frame, frame_at
from pynori.documents.series.times import Period
from pynori.errors import InvalidQuery
from pynori.queries.values import Values
from pynori.rql.ast import Call, SelectField

Aggregation = Callable[[Fold, Frame], float]

# By the name of the function: the member of a result, and its value.
AGGREGATIONS: Final[dict[str, tuple[str, Aggregation]]] = {
    "first": ("First", lambda fold, _: fold.first),
    "last": ("Last", lambda fold, _: fold.last),
    "min": ("Min", lambda fold, _: fold.least),
    "max": ("Max", lambda fold, _: fold.greatest),
    "sum": ("Sum", lambda fold, _: fold.total),
    "count": ("Count", lambda fold, _: fold.count),
    "avg": ("Average", lambda fold, _: fold.total / fold.count),
    "slope": ("Slope", lambda fold, frame: (fold.last - fold.first) / (frame.end - frame.start)),
    "stddev": (
        "StandardDeviation", lambda fold, _: math.sqrt(abs(fold.squares) / (fold.count - 1 or math.nan))
    ),
}  # fmt: skip
OTHER_NAMES: Final = {"average": "avg", "standarddeviation": "stddev"}
UNASKED: Final = ("first", "last", "min", "max", "sum", "avg")  # what a query without select gets
NEED_ENTRIES: Final = frozenset(("Percentile", "StandardDeviation"))  # a rollup cannot tell them


@dataclass(slots=True)
class Group:
    """One result. numbers: of each aggregation, one for each value."""

    start: int
    end: int
    key: Hashable
    numbers: dict[str, list[float]]


def aggregations_of(selected: Sequence[SelectField], values: Values) -> dict[str, Aggregation]:
    """By member; Count is always among them. Raises InvalidQuery."""
    found = dict(AGGREGATIONS[name] for name in ("count", *(() if selected else UNASKED)))
    for call in (each.expression for each in selected):
        name = OTHER_NAMES.get(call.name.lower(), call.name.lower()) if isinstance(call, Call) else ""
        if isinstance(call, Call) and name == "percentile":
            percent = values.number(call.arguments[0], "a percentile") if len(call.arguments) == 1 else 0
            if not 0 < percent <= 100 or "Percentile" in found:
                raise InvalidQuery("a time series takes one percentile(), of a number above 0 and up to 100")
            found["Percentile"] = _percentile(percent)
        elif isinstance(call, Call) and name in AGGREGATIONS and not call.arguments:
            found.update([AGGREGATIONS[name]])
        else:
            known = ", ".join(f"{each}()" for each in AGGREGATIONS)
            raise InvalidQuery(f"the select of a time series takes {known} and percentile(n)")
    return found


def _percentile(percent: float) -> Aggregation:
    def percentile(fold: Fold, frame: Frame) -> float:
        ordered = sorted(value for value in fold.kept or () if not math.isnan(value))
        rank, share = divmod(min(max(percent / 100 * (len(ordered) + 1), 1), len(ordered)), 1)
        below = ordered[int(rank) - 1]
        return below + share * (ordered[int(rank)] - below) if share else below

    return percentile


def groups_of(frames: Iterable[Frame], aggregations: dict[str, Aggregation]) -> Iterator[Group]:
    for frame in frames:
        for key, folds in frame.groups.items():
            numbers = {name: [of(fold, frame) for fold in folds] for name, of in aggregations.items()}
            yield Group(frame.start, frame.end, key, numbers)


def interpolated(groups: Iterable[Group], mode: str, period: Period, offset_ms: int) -> Iterator[Group]:
    """The groups, each behind those that fill the gap since the last one of its key."""
    latest: dict[Hashable, Group] = {}
    for after in groups:
        before = latest.get(after.key, after)
        time = before.end
        while time < after.start:
            end = min(frame_at(time, period, offset_ms).end, after.start)
            share = (time - before.start) / (after.start - before.start)
            if mode == "linear":
                numbers = {
                    name: [old + share * (new - old) for old, new in zip(row, after.numbers[name], strict=False)]
                    for name, row in before.numbers.items()
                }
                numbers["Count"] = list(map(int, numbers["Count"]))
            else:
                numbers = (before if mode == "last" or (mode == "nearest" and share <= 0.5) else after).numbers
            yield Group(time, end, after.key, numbers)
            time = end
        latest[after.key] = after
        yield after

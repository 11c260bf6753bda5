"""The time series configuration in a database's record: policies by collection, and the names of values.

A *policy* aggregates a series into a *rollup*, with one entry for each interval (*frame*) of its aggregation time, and
says how long those entries are retained. The policies of a collection form a chain, from the raw entries to the longest
aggregation time. Each rollup is computed from the previous one in the chain.
"""

from __future__ import annotations

import calendar
from collections.abc import Iterable, Mapping
from itertools import pairwise
from typing import Any, Final, Literal

import msgspec

from pynori.documents.series.commands import ROLLUP_SEPARATOR
from pynori.documents.series.times import Period
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.limits import SERIES_NAME_SIZE_BYTES_MAX, SERIES_POLICIES_MAX
from pynori.text.filters import lower

RAW_POLICY: Final = "rawpolicy"
ENDLESS: Final = 2**31 - 1
DAY_S: Final = 86_400
_MONTH_DAYS: Final = [calendar.monthrange(year, month)[1] for year in range(1, 9) for month in range(1, 13)]


class TimeValue(msgspec.Struct, rename="pascal", frozen=True):
    """A number of seconds or months; by default it is endless."""

    value: int = ENDLESS
    unit: Literal["None", "Second", "Month"] = "None"

    @property
    def is_endless(self) -> bool:
        return self.value >= ENDLESS

    @property
    def is_period(self) -> bool:
        return 0 < self.value < ENDLESS and self.unit != "None"

    @property
    def period(self) -> Period:
        return Period(months=self.value) if self.unit == "Month" else Period(self.value * 1_000)

    def seconds(self) -> tuple[int, int]:
        """Return the shortest and the longest possible length in seconds. They differ for months."""
        if self.unit != "Month":
            return self.value, self.value
        # Count the days from each month of the leap cycle, which has 48.
        cycles, months = divmod(self.value, 48)
        days = [cycles * sum(_MONTH_DAYS[:48]) + sum(_MONTH_DAYS[start : start + months]) for start in range(48)]
        return min(days) * DAY_S, max(days) * DAY_S

    def is_shorter(self, other: TimeValue) -> bool:
        """Return whether this is shorter than `other`. Raises InvalidArgument if that depends on the month."""
        (least, most), (other_least, other_most) = self.seconds(), other.seconds()
        if self.unit != other.unit and least <= other_most and other_least <= most:
            raise InvalidArgument(
                f"Unable to compare {self} with {other}, since a month might have different number of days."
            )
        return most < other_most

    def divides(self, other: TimeValue) -> bool:
        """Whether each frame of the other consists of whole frames of this."""
        if self.unit == other.unit:
            return other.value % self.value == 0
        return self.unit == "Second" and DAY_S % self.value == 0

    def __str__(self) -> str:
        """Format it in the words that clients expect, in which an hour is "60 minutes" but 12 months are "1 year"."""
        is_months = self.unit == "Month"
        units = {"year": 12, "month": 1} if is_months else {"day": DAY_S, "hour": 3_600, "minute": 60, "second": 1}
        rest, words = self.value, []
        for word, size in units.items():
            if rest > size or (rest == size and (is_months or size == 1)):
                count, rest = divmod(rest, size)
                words.append(f"{count} {word}{'' if count == 1 else 's'}")
        return " ".join(words)


class Policy(msgspec.Struct, rename="pascal", frozen=True):
    name: str = RAW_POLICY
    retention_time: TimeValue = TimeValue()
    aggregation_time: TimeValue = TimeValue(0)

    def series_name(self, raw_name: str) -> str:
        return raw_name if self.name == RAW_POLICY else f"{raw_name}{ROLLUP_SEPARATOR}{self.name}"


class CollectionPolicies(msgspec.Struct, rename="pascal"):
    disabled: bool = False
    policies: list[Policy] = []
    raw_policy: Policy = Policy()

    @property
    def chain(self) -> list[Policy]:
        return [self.raw_policy, *self.policies]

    @property
    def has_work(self) -> bool:
        return not self.disabled and (bool(self.policies) or not self.raw_policy.retention_time.is_endless)

    def check(self) -> None:
        """Validate the policies, and sort them by aggregation time. Raises InvalidArgument, LimitExceeded."""
        if len(self.policies) > SERIES_POLICIES_MAX:
            raise LimitExceeded(f"a collection has more policies than SERIES_POLICIES_MAX ({SERIES_POLICIES_MAX})")
        self.raw_policy = Policy(retention_time=self.raw_policy.retention_time)
        for policy in self.policies:
            if not _is_valid_policy_name(policy.name):
                raise InvalidArgument(
                    f"The policy {policy.name[:40]!r} needs a 'Name' of its own, without '@' and shorter than "
                    f"SERIES_NAME_SIZE_BYTES_MAX ({SERIES_NAME_SIZE_BYTES_MAX})"
                )  # fmt: skip
            if not policy.aggregation_time.is_period:
                raise InvalidArgument(f"The aggregation time of the policy '{policy.name}' must be {_POSITIVE}")
        for policy in self.chain:
            if not (policy.retention_time.is_period or policy.retention_time.is_endless):
                raise InvalidArgument(f"The retention time of the policy '{policy.name}' must be {_POSITIVE}")
        _check_distinct("policy", (policy.name for policy in self.policies))
        self.policies.sort(key=lambda rollup: rollup.aggregation_time.seconds())
        for source, rollup in pairwise(self.chain):
            _check_link(source, rollup)


def _is_valid_policy_name(name: str) -> bool:
    return (
        bool(name.strip())
        and ROLLUP_SEPARATOR not in name
        and min(name) >= " "  # no control character
        and len(name.encode()) < SERIES_NAME_SIZE_BYTES_MAX
        and lower(name) != RAW_POLICY
    )


_POSITIVE: Final = "greater than zero, with the unit Second or Month"


def _check_link(source: Policy, policy: Policy) -> None:
    """Raise InvalidArgument unless a policy can be computed from `source`, its predecessor in the chain."""
    frame = policy.aggregation_time
    if not source.retention_time.is_endless and source.retention_time.is_shorter(frame):
        raise InvalidArgument(
            f"The policy '{source.name}' has a retention time of '{source.retention_time}' but should be aggregated by "
            f"policy '{policy.name}' with the aggregation time frame of {frame}"
        )
    if source.aggregation_time == frame:
        raise InvalidArgument(f"The policy '{source.name}' has the same aggregation time as the policy '{policy.name}'")
    if source.name != RAW_POLICY and not source.aggregation_time.divides(frame):
        raise InvalidArgument(
            f"The aggregation time of the policy '{policy.name}' ({frame}) must be divided by the aggregation time of "
            f"'{source.name}' ({source.aggregation_time}) without a remainder."
        )


def _check_distinct(what: str, names: Iterable[str]) -> None:
    seen: set[str] = set()
    for name in names:
        if lower(name) in seen:
            raise InvalidArgument(f"The {what} '{name}' is named twice. Names are case-insensitive.")
        seen.add(lower(name))


class Configuration(msgspec.Struct, rename="pascal"):
    collections: dict[str, CollectionPolicies] = {}
    policy_check_frequency: str | None = None
    named_values: dict[str, dict[str, list[str]]] = {}  # by collection and series

    def check(self) -> None:
        """Validate the policies of all collections, and sort them. Raises InvalidArgument, LimitExceeded."""
        _check_distinct("collection", self.collections)
        for policies in self.collections.values():
            policies.check()

    def policies_of(self, collection: str) -> CollectionPolicies:
        return self.collections.get(spelling_in(self.collections, collection)) or CollectionPolicies()

    def value_names(self, collection: str, name: str) -> list[str] | None:
        """Return the configured names of a series' values, or None. A rollup has those of its raw series."""
        by_series = self.named_values.get(spelling_in(self.named_values, collection), {})
        return by_series.get(spelling_in(by_series, name.partition(ROLLUP_SEPARATOR)[0]))


def spelling_in(table: Mapping[str, object], name: str) -> str:
    """Return the table's key that equals a name case-insensitively, or else the name itself."""
    if not table:
        return name
    lowered = lower(name)
    return next((key for key in table if lower(key) == lowered), name)


def converted[Shape](given: Any, shape: type[Shape]) -> Shape:
    """Convert JSON values to a struct, in which a null member gets its default. Raises InvalidArgument."""
    try:
        return msgspec.convert(_without_nulls(given or {}), shape)
    except (msgspec.ValidationError, RecursionError) as error:
        raise InvalidArgument(f"the configuration of 'TimeSeries' cannot be read: {error}") from None


def _without_nulls(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _without_nulls(member) for name, member in value.items() if member is not None}
    return list(map(_without_nulls, value)) if isinstance(value, list) else value

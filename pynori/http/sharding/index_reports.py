"""Merges what the shards report about their indexes. Each function gets the reports by the number of the shard."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from operator import itemgetter
from typing import Any, Final

from pynori.letters import to_lower
from pynori.limits import INDEX_ERRORS_KEPT_MAX

Reports = Mapping[int, Any]
Merge = Callable[[list[Any]], Any]


def _first_of(*order: str) -> Merge:
    """Return a function that chooses the value that comes first in an order."""
    return lambda values: next((value for value in order if value in values), values[0])


def _merge_fields(objects: list[Any], merges: Mapping[str, Merge]) -> dict[str, Any]:
    """Return the first of some objects, with some of its fields merged from the values that are not null."""
    merged = dict(objects[0])
    for name in merges.keys() & merged.keys():
        values = [fields[name] for fields in objects if fields[name] is not None]
        merged[name] = merges[name](values) if values else None
    return merged


def _add_up(values: list[Any]) -> Any:
    """Return the sum of some numbers, or of the numbers at each place of some objects."""
    if isinstance(values[0], dict):
        names = dict.fromkeys(name for fields in values for name in fields)
        return {name: _add_up([fields[name] for fields in values if name in fields]) for name in names}
    return values[0] if isinstance(values[0], str) else sum(values)


_SUMS: Final = (
    "MapAttempts MapSuccesses MapErrors MapReferenceAttempts MapReferenceSuccesses MapReferenceErrors ReduceAttempts "
    "ReduceSuccesses ReduceErrors MappedPerSecondRate ProcessedPerSecond EntriesCount ErrorsCount Collections Memory"
)
_STATUS: Final = _first_of("Disabled", "Paused", "Running")
_INDEX_FIELDS: Final[dict[str, Merge]] = {
    **dict.fromkeys(_SUMS.split(), _add_up),
    "IsStale": any,
    "IsInvalidIndex": any,
    "State": _first_of("Error", "Disabled", "Normal", "Idle"),
    "Type": _first_of("Faulty"),
    "Status": _STATUS,
    "IndexRunningStatus": _STATUS,
    "MaxNumberOfOutputsPerDocument": max,
    "LastIndexingTime": max,
    "LastQueryingTime": max,
    "CreatedTimestamp": min,
}
_OF_EACH_SHARD: Final = ("State", "Status", "IsStale", "EntriesCount", "ErrorsCount")


def _by_index(reports: Reports, member: str = "Results") -> Iterable[dict[int, Any]]:
    """Return the reports about each index, in the order of the names."""
    indexes: dict[str, dict[int, Any]] = {}
    for number, report in reports.items():
        for index in report[member]:
            indexes.setdefault(to_lower(index["Name"]), {})[number] = index
    return [indexes[name] for name in sorted(indexes)]


def _merge_index(reports: Reports) -> dict[str, Any]:
    return _merge_fields(list(reports.values()), _INDEX_FIELDS)


def _numbered(reports: Reports, member: str) -> list[dict[str, Any]]:
    return [{**item, "ShardNumber": number} for number, report in reports.items() for item in report[member]]


def stats(reports: Reports) -> Any:
    results = []
    for index in _by_index(reports):
        shards = [
            {"ShardNumber": number, **{name: report[name] for name in _OF_EACH_SHARD}}
            for number, report in index.items()
        ]
        results.append({**_merge_index(index), "Shards": shards})
    return {"Results": results}


def progress(reports: Reports) -> Any:
    return {"Results": list(map(_merge_index, _by_index(reports)))}


def status(reports: Reports) -> Any:
    statuses = [report["Status"] for report in reports.values()]
    return {"Status": _STATUS(statuses), "Indexes": list(map(_merge_index, _by_index(reports, "Indexes")))}


def errors(reports: Reports) -> Any:
    return _merge_lists(reports, "Errors", "Timestamp")


def performance(reports: Reports) -> Any:
    return _merge_lists(reports, "Performance", "Started")


def _merge_lists(reports: Reports, member: str, time_field: str) -> Any:
    results = []
    for index in _by_index(reports):
        items = sorted(_numbered(index, member), key=itemgetter(time_field))
        results.append({**_merge_index(index), member: items[-INDEX_ERRORS_KEPT_MAX:]})
    return {"Results": results}


def staleness(reports: Reports) -> Any:
    reasons = [f"Shard {number}: {why}" for number, report in reports.items() for why in report["StalenessReasons"]]
    return {"IsStale": bool(reasons), "StalenessReasons": reasons}


def fields(reports: Reports) -> Any:
    return {"Fields": sorted({name for report in reports.values() for name in report["Fields"]})}

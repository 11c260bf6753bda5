"""Compares the members of a database group while they are in use, reports the items that differ, and repairs them.

Comparing hashes gives the *suspects*, the keys that may differ (`sides.py`). Some only seem to, because replication is
still carrying them. So their rows are read, all members are given time to catch up with each other, and the rows are
read again. A key does differ if its rows have not changed in between, and are not the same on all members.

A repair publishes the newest version again, or deletes the item (`rows.py`). If a member lacks an item and has purged
tombstones, the item may have been deleted or may never have arrived. The caller then has to decide.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field

from pynori_core.documents import compare_vectors

from pynori import limits
from pynori.documents.kinds import Kind
from pynori.replication.rows import ItemKey, Repair, Row
from pynori.replication.sides import Side, Standing, ask_all, differing_rows

KEEP, DELETE = "keep", "delete"  # what to do with an item that some members lack and may have deleted
# A repair that races with other writes of its instance can be mistaken for a known version, and is then repeated.
_REPAIR_ROUNDS = 3


@dataclass(frozen=True, slots=True)
class Difference:
    """One item that is not the same on all members."""

    key: ItemKey
    rows: dict[str, list[Row]]  # by tag
    may_be_deleted: bool  # the members that lack it have purged tombstones, perhaps this item's too


@dataclass(slots=True)
class Report:
    items: dict[str, int]  # how many each member has, by tag
    behind: list[str] = field(default_factory=list)  # members that did not catch up: items may be on their way to them
    differences: list[Difference] = field(default_factory=list)  # that are left
    repaired: list[Difference] = field(default_factory=list)
    is_partial: bool = False  # more than COMPARISON_DIFFERENCES_MAX keys seem to differ


async def verify(sides: Mapping[str, Side], repairs: bool = False, missing: str | None = None) -> Report:
    """Compare the sides, which are given by tag, and with `repairs` also repair the differences.

    `missing` says what to do with an item that may have been deleted: KEEP, DELETE, or None to leave it unrepaired.

    Raises: OperationFailed.
    """
    totals = await ask_all(sides, lambda side: side.total())
    report = Report({tag: count for tag, (count, _) in totals.items()})
    if len(set(totals.values())) < 2:
        return report
    initial_differences = await _confirm(sides, await _suspects(sides, report), report)
    for _ in range(_REPAIR_ROUNDS if repairs else 0):
        standings = await ask_all(sides, lambda side: side.standing())
        planned = [step for difference in report.differences for step in _plan(difference, missing, standings)]
        if report.behind or not planned:
            break
        for tag, side in sides.items():
            await side.repair([repair for holder, repair in planned if holder == tag])
        await _catch_up(sides)
        await _confirm(sides, [difference.key for difference in report.differences], report)
    unrepaired = {difference.key for difference in report.differences}
    report.repaired = [difference for difference in initial_differences if difference.key not in unrepaired]
    return report


async def _suspects(sides: Mapping[str, Side], report: Report) -> list[ItemKey]:
    """Return up to COMPARISON_DIFFERENCES_MAX keys whose hashes differ. If there are more, the report says so."""
    suspects: dict[object, ItemKey] = {}
    async with aclosing(differing_rows(sides)) as pages:
        async for page in pages:
            room = limits.COMPARISON_DIFFERENCES_MAX - len(suspects)
            first_holders = [next(iter(etags.items())) for etags in page[:room]]
            for tag, side in sides.items():
                keys = await side.keys([etags[0] for holder, etags in first_holders if holder == tag])
                suspects.update((key.folded, key) for key in keys)
            if len(page) > room:
                report.is_partial = True
                break
    return sorted(suspects.values())


async def _confirm(sides: Mapping[str, Side], keys: list[ItemKey], report: Report) -> list[Difference]:
    """Set the report's differences to those of `keys` that still differ after the members have caught up."""
    before = await ask_all(sides, lambda side: side.rows(keys))
    standings, report.behind = await _catch_up(sides)
    after = await ask_all(sides, lambda side: side.rows(keys))
    report.differences = []
    for position, key in enumerate(keys):
        rows = {tag: after[tag][position] for tag in sides}
        if any(before[tag][position] != rows[tag] for tag in sides) or len(set(map(_content, rows.values()))) == 1:
            continue
        lacking = [tag for tag in sides if not rows[tag]]
        may_have_purged = key.kind == Kind.REVISION or all(standings[tag].purged_etag for tag in lacking)
        report.differences.append(Difference(key, rows, bool(lacking) and may_have_purged))
    return report.differences


def _content(rows: Sequence[Row]) -> frozenset[int]:
    """Return the hashes by which rows are compared. A deletion counts as no row, unless it is in a conflict."""
    return frozenset(row.digest for row in rows if len(rows) > 1 or not row.is_deletion)


async def _catch_up(sides: Mapping[str, Side]) -> tuple[dict[str, Standing], list[str]]:
    """Wait until each member has everything that any of them has now, for at most COMPARISON_CATCH_UP_MS.

    Returns the standing of each, and the tags of those that are still behind.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + limits.COMPARISON_CATCH_UP_MS / 1_000
    goals = standings = await ask_all(sides, lambda side: side.standing())
    while True:
        behind = [
            tag for tag, standing in standings.items() if not all(_has(standing, goal) for goal in goals.values())
        ]
        if not behind or loop.time() >= deadline:
            return standings, behind
        await asyncio.sleep(limits.REPLICATION_RETRY_MS_MIN / 1_000)
        standings = await ask_all(sides, lambda side: side.standing())


def _has(standing: Standing, goal: Standing) -> bool:
    """Return whether an instance is complete, and has all writes and transactions that `goal` has."""
    if standing.commit is not None and goal.commit is not None:
        return standing.commit >= goal.commit
    is_covered = compare_vectors(standing.vector, goal.vector) in ("equal", "newer")
    return is_covered and standing.is_complete and standing.first_command >= goal.first_command


def _plan(difference: Difference, missing: str | None, standings: Mapping[str, Standing]) -> list[tuple[str, Repair]]:
    """Return the repairs of an item, each with the tag of the member that has to make it."""
    tagged_rows = [(tag, row) for tag, rows in difference.rows.items() for row in rows]
    if difference.may_be_deleted and missing == DELETE:
        lacking = next(tag for tag, rows in difference.rows.items() if not rows)
        deleted_by = f"{lacking}:1-{standings[lacking].id}"
        return [(tag, Repair(row.etag, deleted_by)) for tag, row in tagged_rows if not row.is_deletion]
    if difference.key.kind == Kind.REVISION and (deleters := [tag for tag, row in tagged_rows if row.is_deletion]):
        deleted_by = f"{deleters[0]}:1-{standings[deleters[0]].id}"  # a deleted revision never comes back
        return [(tag, Repair(row.etag, deleted_by)) for tag, row in tagged_rows if not row.is_deletion]
    if difference.may_be_deleted and missing != KEEP:
        return []
    newest = {
        row.digest: (tag, Repair(row.etag))
        for tag, row in tagged_rows
        if all(compare_vectors(row.vector, other.vector) != "older" for _, other in tagged_rows)
    }
    return list(newest.values())

"""When backups are due, and which chains may go."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from pynori.backup import names
from pynori.backup.retention import Retention
from pynori.backup.schedule import Schedule
from pynori.server.tasks.backups.definition import DAYS, plan_of
from tests.backup.test_tasks import DEFINE, SERVER_WIDE, ask, begin, task_to
from tests.cluster.cluster_of_nodes import Cluster, run


def at(text: str) -> datetime:
    return datetime.fromisoformat(f"2026-{text}").replace(tzinfo=UTC)


@pytest.mark.parametrize(
    ("last", "now", "due", "is_full"),
    [
        ("01-01 02:00", "01-01 02:00", "01-01 03:00", False),
        ("01-02 01:00", "01-02 01:30", "01-02 02:00", True),
        ("01-01 05:00", "01-01 09:30", "01-01 06:00", False),
        ("01-01 05:00", "01-09 09:30", "01-01 06:00", True),
    ],
)
def test_a_missed_time_stays_due(last: str, now: str, due: str, is_full: bool) -> None:
    """The next time follows the last backup, and a full one that is due wins."""
    assert Schedule("0 2 * * *", "@hourly").due(at("01-01 02:00"), at(last), at(now)) == (at(due), is_full)


@pytest.mark.parametrize(
    ("last", "due"), [("03-28 01:30", "03-29 01:00"), ("10-25 00:30", "10-26 01:30"), ("10-25 01:10", "10-26 01:30")]
)
def test_summer_time_neither_skips_nor_repeats(last: str, due: str) -> None:
    """Half past two comes once on the day that lacks it, and on the day that has it twice."""
    assert Schedule("30 2 * * *", "", "Europe/Berlin").due(at(last), at(last), at(last)).at == at(due)


@pytest.mark.parametrize(
    ("days", "count", "expired"),
    [(0, 0, ""), (0, 1, "135"), (0, 3, "1"), (0, 9, ""), (1, 0, "135"), (5, 0, "1"), (5, 1, "1"), (1, 2, "13")],
)
def test_a_chain_stays_while_a_rule_keeps_it(days: int, count: int, expired: str) -> None:
    """Of the chains of four days, the newest stays, and so does the one that holds the state at the age's beginning."""
    chains = names.chains(f"{day}/{names.file_name(at(f'01-0{day}'), 'full', False)}" for day in "1357")
    found = Retention(timedelta(days), count).expired(chains, at("01-09"))
    assert "".join(chain.folder for chain in found) == expired


@pytest.mark.parametrize(("last", "due"), [("03-28 01:30:15", "03-29 01:00:15"), ("10-25 00:30:15", "10-26 01:30:15")])
def test_summer_time_with_seconds(last: str, due: str) -> None:
    """A sixth field changes nothing about the two days."""
    assert Schedule("15 30 2 * * *", "", "Europe/Berlin").due(at(last), at(last), at(last)).at == at(due)


@pytest.mark.parametrize(("last", "due"), [("00:00:00", "00:00:20"), ("00:00:39.5", "00:00:40"), ("00:00:40", "00:01")])
def test_seconds(last: str, due: str) -> None:
    assert Schedule("*/20 * * * * *", "").due(*[at(f"01-01 {last}")] * 3).at == at(f"01-01 {due}")


def test_new_tasks_want_day_and_weekday_and_stored_ones_either(tmp_path: Path) -> None:
    """A stored task keeps its meaning when it is switched on, or defined again with the same schedule."""
    task = task_to(tmp_path / "b", FullBackupFrequency="0 2 1-7 * SUN", IncrementalBackupFrequency=None)

    async def steps(cluster: Cluster) -> None:
        node, id = await begin(cluster, task)

        def next_days(name: str = "db") -> list[int]:
            plans = map(plan_of, node.state.records.get(name)["PeriodicBackups"])
            return [plan.schedule.due(*[at("02-01 03:00")] * 3).at.day for plan in plans]

        assert next_days() == [1]  # the first Sunday of March, as RavenDB has it
        await node.state.records.update("db", lambda record: record["PeriodicBackups"][0].pop(DAYS))
        await ask(node, "POST", f"/databases/db/admin/tasks/state?type=Backup&key={id}&disable=false")
        assert next_days() == [2]
        await ask(node, "POST", DEFINE, task | {"TaskId": id})
        assert next_days() == [2]
        await ask(node, "POST", DEFINE, task | {"TaskId": id, "FullBackupFrequency": "5 2 1-7 * SUN"})
        await ask(node, "PUT", f"{SERVER_WIDE}/backup", task)
        await node.server.databases.create({"DatabaseName": "other", "PeriodicBackups": [task]}, 1)
        assert next_days() == next_days("other") == [1, 1]
        await ask(node, "POST", DEFINE, task | {"FullBackupFrequency": "0 2 20 * SUN#1"}, 400)

    run(tmp_path, steps)

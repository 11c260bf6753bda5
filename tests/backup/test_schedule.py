"""When backups are due, and which chains may go."""

from datetime import UTC, datetime, timedelta

import pytest

from pynori.backup import names
from pynori.backup.retention import Retention
from pynori.backup.schedule import Schedule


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

"""Computes when the next backup is due, from two cron expressions: one for full and one for incremental backups.

The next time is the first match after the last backup, not after the present time. A backup that was missed, for
example while the server was down, therefore stays due. Several missed times cause only one backup.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from functools import lru_cache
from typing import Final, NamedTuple
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.letters import to_lower

LONG_AGO: Final = datetime(2000, 1, 1, tzinfo=UTC)
_WORDS: Final = {"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *"}


class Due(NamedTuple):
    at: datetime
    is_full: bool


@dataclass(frozen=True, slots=True)
class Schedule:
    """The cron expressions of a task, of which one may be "". The constructor raises InvalidArgument for a bad one."""

    full: str
    incremental: str
    zone: str = ""  # "": UTC
    either_day: bool = False  # a day of the month OR of the week is enough, as in Unix cron; RavenDB wants both

    def __post_init__(self) -> None:
        if not self.full and not self.incremental:
            raise InvalidArgument("a backup task must have a 'FullBackupFrequency' or an 'IncrementalBackupFrequency'")
        for expression in filter(None, (self.full, self.incremental)):
            try:
                _next_time(expression, self.zone, self.either_day, LONG_AGO)
            except (CronSimError, ValueError, StopIteration) as error:
                raise InvalidArgument(
                    f"{expression[:100]!r} is not a valid cron expression: "
                    f"{to_lower(str(error)) or 'it never matches'}. "
                    "The fields are minute, hour, day, month and weekday, as in '0 2 * * *'."
                ) from None

    def due(self, last_full: datetime, last: datetime, now: datetime) -> Due:
        """Return the time and the kind of the next backup. `last` is the time of the last backup of either kind.

        If both kinds are due, only the full backup is made.
        """
        full = _next_time(self.full, self.zone, self.either_day, last_full) if self.full else None
        incremental = _next_time(self.incremental, self.zone, self.either_day, last) if self.incremental else None
        at = min(filter(None, (full, incremental)))
        return Due(at, full is not None and full <= max(at, now))


def names_both_days(expression: str) -> bool:
    """Return whether an expression restricts both the day of the month and the weekday, so that `either_day`
    matters.
    """
    fields = expression.split()
    return len(fields) >= 5 and not fields[-3].startswith("*") and not fields[-1].startswith("*")


@lru_cache(maxsize=4 * limits.DATABASES_MAX)
def _next_time(expression: str, zone: str, either_day: bool, after: datetime) -> datetime:
    """Return the first time after `after` that a cron expression matches, in UTC."""
    expression = _WORDS.get(expression.lower(), expression)
    seconds = [timedelta(seconds=each) for each in sorted(CronSim(expression, after).seconds)]
    # cronsim handles daylight saving time only in expressions with five fields. So it gets the expression without the
    # seconds, which are added afterwards.
    minutes = CronSim(" ".join(expression.split()[-5:]), (after - timedelta(minutes=1)).astimezone(_zone(zone)))
    minutes.day_and |= not either_day
    # When daylight saving time ends, an hour is repeated, and the first match may lie before `after`.
    return next(time for minute in minutes for second in seconds if (time := minute.astimezone(UTC) + second) > after)


def _zone(name: str) -> tzinfo:
    try:
        return UTC if name in ("", "UTC") else ZoneInfo(name)
    except KeyError, ValueError, OSError:
        raise InvalidArgument(f"the time zone must be an IANA name such as Europe/Berlin, got {name[:60]!r}") from None

"""When the next backup is due, by two cron expressions and the times of the last backups.

The next time follows the last backup, not the present. So a time that has passed while nobody could act stays due, and
several such times make one backup.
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

LONG_AGO: Final = datetime(2000, 1, 1, tzinfo=UTC)
_WORDS: Final = {"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@weekly": "0 0 * * 0", "@monthly": "0 0 1 * *"}


class Due(NamedTuple):
    at: datetime
    is_full: bool


@dataclass(frozen=True, slots=True)
class Schedule:
    """One of the expressions may be "". Raises: InvalidArgument."""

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
                    f"{expression[:100]!r} is not a valid cron expression: {str(error).lower() or 'it never matches'}. "
                    "The fields are minute, hour, day, month and weekday, as in '0 2 * * *'."
                ) from None

    def due(self, last_full: datetime, last: datetime, now: datetime) -> Due:
        """The next backup. last: of either kind. When both kinds are due, the full one serves for both."""
        full = _next_time(self.full, self.zone, self.either_day, last_full) if self.full else None
        incremental = _next_time(self.incremental, self.zone, self.either_day, last) if self.incremental else None
        at = min(filter(None, (full, incremental)))
        return Due(at, full is not None and full <= max(at, now))


def names_both_days(expression: str) -> bool:
    """Whether it restricts both the day of the month and the day of the week, so that `either_day` matters."""
    fields = expression.split()
    return len(fields) >= 5 and not fields[-3].startswith("*") and not fields[-1].startswith("*")


@lru_cache(maxsize=4 * limits.DATABASES_MAX)
def _next_time(expression: str, zone: str, either_day: bool, after: datetime) -> datetime:
    expression = _WORDS.get(expression.lower(), expression)
    seconds = [timedelta(seconds=each) for each in sorted(CronSim(expression, after).seconds)]
    # cronsim follows summer time only for five fields, so it gets the minutes alone.
    minutes = CronSim(" ".join(expression.split()[-5:]), (after - timedelta(minutes=1)).astimezone(_zone(zone)))
    minutes.day_and |= not either_day
    # In the hour that the end of summer time repeats, the first one may have passed.
    return next(time for minute in minutes for second in seconds if (time := minute.astimezone(UTC) + second) > after)


def _zone(name: str) -> tzinfo:
    try:
        return UTC if name in ("", "UTC") else ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        raise InvalidArgument(f"the time zone must be an IANA name such as Europe/Berlin, got {name[:60]!r}") from None

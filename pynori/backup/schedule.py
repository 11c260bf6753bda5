"""When the next backup is due, by two cron expressions and the times of the last backups.

The next time follows the last backup, not the present. So a time that has passed while nobody could act stays due, and
several such times make one backup.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, tzinfo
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

    def __post_init__(self) -> None:
        if not self.full and not self.incremental:
            raise InvalidArgument("a backup task must have a 'FullBackupFrequency' or an 'IncrementalBackupFrequency'")
        for expression in filter(None, (self.full, self.incremental)):
            try:
                _next_time(expression, self.zone, LONG_AGO)
            except (CronSimError, ValueError, StopIteration) as error:
                raise InvalidArgument(
                    f"{expression[:100]!r} is not a valid cron expression: {str(error).lower() or 'it never matches'}. "
                    "The fields are minute, hour, day, month and weekday, as in '0 2 * * *'."
                ) from None

    def due(self, last_full: datetime, last: datetime, now: datetime) -> Due:
        """The next backup. last: of either kind. When both kinds are due, the full one serves for both."""
        full = _next_time(self.full, self.zone, last_full) if self.full else None
        incremental = _next_time(self.incremental, self.zone, last) if self.incremental else None
        at = min(filter(None, (full, incremental)))
        return Due(at, full is not None and full <= max(at, now))


@lru_cache(maxsize=4 * limits.DATABASES_MAX)
def _next_time(expression: str, zone: str, after: datetime) -> datetime:
    times = CronSim(_WORDS.get(expression.lower(), expression), after.astimezone(_zone(zone)))
    # In the hour that the end of summer time repeats, the first one may have passed.
    return next(time for each in times if (time := each.astimezone(UTC)) > after)


def _zone(name: str) -> tzinfo:
    try:
        return UTC if name in ("", "UTC") else ZoneInfo(name)
    except (KeyError, ValueError, OSError):
        raise InvalidArgument(f"{name[:60]!r} is no time zone that this node knows, such as Europe/Berlin") from None

"""Lets clients change the log level while the server runs, with RavenDB 5's *modes* or RavenDB 7's *levels*.

A change lasts until the next start, when the level from the settings applies again. The server limits its log files by
number and size (`limits.LOG_FILES_KEPT`). A client may set a retention time and size and read them back, but they have
no effect.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Any

from pynori import limits
from pynori.config import Settings
from pynori.errors import InvalidArgument
from pynori.runtime.reporting import log

MODES = {"None": "warn", "Operations": "info", "Information": "debug"}
LEVELS = {
    "Trace": "trace", "Debug": "debug", "Info": "info", "Warn": "warn", "Error": "error", "Fatal": "error",
    "Off": "error",
}  # fmt: skip
_LEVEL_NAMES = {level: name for name, level in reversed(LEVELS.items())}
_DURATION = re.compile(r"(\d+\.)?\d{2}:\d{2}:\d{2}(\.\d{1,7})?")
RETENTION_DEFAULT = "3.00:00:00"


class LogConfiguration:
    """What clients read and set at `/admin/logs/configuration`."""

    def __init__(self, settings: Settings, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._path = None if settings.log_directory is None else str(settings.log_directory)
        self._level = settings.log_level
        # Modes are about log files: a server that writes none starts with None.
        started = "Information" if settings.log_level in ("trace", "debug") else "Operations"
        self._mode = self._current_mode = "None" if settings.log_directory is None else started
        self._retention_time = RETENTION_DEFAULT
        self._retention_size: int | None = None

    def to_json(self) -> dict[str, Any]:
        return {
            "CurrentMode": self._current_mode,
            "Mode": self._mode,
            "Path": self._path,
            "UseUtcTime": True,
            "RetentionTime": self._retention_time,
            "RetentionSize": self._retention_size,
            "Compress": False,
            "Logs": {
                "Path": self._path,
                "CurrentMinLevel": _LEVEL_NAMES[log.level()],
                "CurrentFilters": [],
                "CurrentLogFilterDefaultAction": "Neutral",
                "MinLevel": _LEVEL_NAMES[self._level],
                "ArchiveAboveSizeInMb": limits.LOG_FILE_SIZE_BYTES_MAX // limits.MIB,
                "MaxArchiveDays": None,
                "MaxArchiveFiles": limits.LOG_FILES_KEPT,
                "EnableArchiveFileCompression": False,
            },
            "AuditLogs": None,
            "MicrosoftLogs": None,
            "AdminLogs": None,
        }

    def change(self, given: Mapping[str, Any]) -> None:
        """Take over what a client sends. Raises: InvalidArgument; nothing has changed then."""
        if isinstance(given.get("Logs"), Mapping):
            self._change_level(given["Logs"])
        elif "Mode" in given:
            self._change_mode(given)
        else:
            raise InvalidArgument("the body must contain 'Mode', or 'Logs' with a 'MinLevel'; there are no other logs")
        self._on_change()

    def _change_level(self, given: Mapping[str, Any]) -> None:
        level = LEVELS.get(str(given.get("MinLevel")).capitalize())
        if level is None:
            raise InvalidArgument(f"'MinLevel' must be one of {', '.join(LEVELS)}")
        if given.get("Filters"):
            raise InvalidArgument("log lines are chosen by their level; 'Filters' are not supported")
        log.set_level(level)

    def _change_mode(self, given: Mapping[str, Any]) -> None:
        mode = str(given["Mode"])
        time = given.get("RetentionTime")
        size = given.get("RetentionSize")
        if mode not in MODES:
            raise InvalidArgument(f"'Mode' must be one of {', '.join(MODES)}")
        if time is not None and not (isinstance(time, str) and _DURATION.fullmatch(time)):
            raise InvalidArgument("'RetentionTime' must be a duration such as 3.00:00:00")
        if size is not None and (isinstance(size, bool) or not isinstance(size, int) or size < 0):
            raise InvalidArgument("'RetentionSize' must be a number of bytes")
        self._current_mode = mode
        self._retention_time = RETENTION_DEFAULT if time is None else time
        self._retention_size = size
        log.set_level(MODES[mode])

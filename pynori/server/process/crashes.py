"""The report of a crash: the dying process writes it to its logs and to a file, and the next start raises an alert.

The handler (`pynori_core.storage`) writes `crash.new` in the data directory. A start renames it to `crash.txt` once
its alert is stored, so a crash is reported once, and the last report is kept.
"""

from __future__ import annotations

import contextlib
import os
import re
from datetime import datetime
from pathlib import Path

import msgspec
from pynori_core.storage import report_crashes

from pynori.config import Settings
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem

NEW_FILE = "crash.new"
KEPT_FILE = "crash.txt"
_FIRST_LINE = re.compile(rb"(\d{4}-\d\d-\d\dT[\d:.]{12}Z) error crash: the server has crashed with (SIG[A-Z]+)\n")
_ADVICE = (
    "Acknowledged writes were recovered from the journals. If the report names a file, check its disk. "
    "Otherwise this is a defect of Pynori: report it with those stacks."
)


def watch_for_crashes(settings: Settings, node: str) -> None:
    """Handle the fatal signals of this process. Only its owner may call that, once, before it opens any files."""
    crash_path = "" if settings.run_in_memory else settings.data_dir.absolute() / NEW_FILE
    log_path = "" if settings.log_directory is None else settings.log_directory.absolute() / log.FILE_NAME
    fields = msgspec.json.encode({"level": "error", "src": "crash", "node": log.one_line(node)})[1:-1]
    offset = datetime.now().astimezone().utcoffset()
    report_crashes(
        os.fsencode(crash_path),
        os.fsencode(log_path),
        fields,
        is_stderr_json=settings.log_format == "json",
        local_offset_seconds=int(offset.total_seconds()) if offset else 0,
    )


def unreported_crash(folder: Path) -> Problem | None:
    """Return the crash that ended an earlier run in this data directory, unless a start has reported it."""
    try:
        first_line = _FIRST_LINE.match((folder / NEW_FILE).read_bytes())
    except OSError:
        return None
    if first_line is None:  # the disk was full, or the machine went down too
        return Problem("crash", "the server has crashed. The stacks of its threads are in the log", _ADVICE)
    time, signal_name = (part.decode() for part in first_line.groups())
    where = f"The stacks of its threads are in the log, and in {folder.absolute() / KEPT_FILE}"
    return Problem("crash", f"the server crashed with {signal_name} at {time}. {where}", _ADVICE)


def mark_reported(folder: Path) -> None:
    """Keep the report under its final name. If the disk refuses that, the next start reports it again."""
    with contextlib.suppress(OSError):
        (folder / NEW_FILE).replace(folder / KEPT_FILE)

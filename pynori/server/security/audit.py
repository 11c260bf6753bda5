"""The audit log: one JSON object per line, and one file per day.

Each line holds the SHA-256 of the line before it, also across files and restarts, so `verify` can detect a line that
was changed or removed. If the log cannot be written, the server continues and `/health` reports it.

Anybody can cause an endless number of refused requests. Such lines therefore have a budget for each caller and minute,
and a later line says how many were left out. The actions of an administrator are never left out.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path
from typing import Any

import msgspec

from pynori import limits
from pynori.errors import CannotStart
from pynori.runtime.files import filesystem
from pynori.runtime.reporting import log
from pynori.runtime.reporting.problems import Problem
from pynori.runtime.time.clock import Clock, wire_time
from pynori.server.base.service import Service

FILE_NAME = "audit-%Y-%m-%d.log"
FILES = "audit-????-??-??.log"
PERIOD_S = 60


class AuditLog(Service):
    """The log of one node. It belongs to the event loop."""

    def __init__(self, folder: Path, kept_hours: int, clock: Clock, doubt: Callable[[], str] = str) -> None:
        """Open the log. Raises CannotStart if it cannot be written.

        `doubt` returns why the clock cannot be trusted, or "". While it gives a reason, no old files are removed.
        """
        self._doubt = doubt
        self._folder = folder
        self._retention = timedelta(hours=kept_hours)
        self._clock = clock
        self._previous: str | None = None  # the hash of the last line; None: it has to be read from the files
        self._name = ""  # of the newest file
        self._failure = ""
        self._lost_count = 0
        self._frequent = Counter[tuple[str, str]]()  # lines of this period, by event and caller
        self.write("start")
        if self._failure:
            raise CannotStart(f"{self._failure}; Security.AuditLog.FolderPath selects another folder")

    def write(self, event: str, /, **fields: Any) -> None:
        """Add a line. Fields without a value are left out, and long values are cut."""
        now = self._clock.now()
        line = {"time": wire_time(now), "event": event}
        all_fields = {**fields, "lost_lines": self._lost_count or None}
        line |= {name: _shortened(value) for name, value in all_fields.items() if value not in (None, "", {})}
        try:
            if self._previous is None:
                self._resume()
            if (name := now.strftime(FILE_NAME)) > self._name:  # a clock that goes back keeps the order of the files
                self._name = name
                self._remove_before((now - self._retention).strftime(FILE_NAME))
            text = log.one_line(msgspec.json.encode({**line, "previous": self._previous}).decode()).encode()
            with open(self._folder / self._name, "ab", opener=_open_private) as file:
                file.write(text + b"\n")
        except OSError as error:
            self._note_failure(error)
        else:
            self._previous = _hash(text)
            self._failure = ""
            self._lost_count = 0

    def write_frequent(self, event: str, caller: str, /, **fields: Any) -> None:
        """Add a line as `write` does, unless the caller's budget is used up.

        `caller` is the name of a registered caller, or "" for all others, which share one budget.
        """
        self._frequent[event, caller] += 1
        if self._frequent[event, caller] <= limits.AUDIT_FREQUENT_LINES_MAX:
            self.write(event, **fields)

    def end_period(self) -> None:
        """Say how many lines were left out, and renew the budgets."""
        for (event, caller), count in self._frequent.items():
            if count > limits.AUDIT_FREQUENT_LINES_MAX:
                self.write("left out", of=event, name=caller, count=count - limits.AUDIT_FREQUENT_LINES_MAX)
        self._frequent.clear()

    async def run(self) -> None:
        while True:
            await asyncio.sleep(PERIOD_S)
            self.end_period()

    def close(self) -> None:
        self.end_period()
        self.write("stop")

    def problems(self) -> list[Problem]:
        return [Problem("audit-log", f"{self._failure}; lost lines: {self._lost_count}")] if self._failure else []

    def _resume(self) -> None:
        """Find the hash of the last line in the files.

        A line that a crash or a full disk has cut short gets its newline, and stays in the chain.
        """
        self._folder.mkdir(0o700, parents=True, exist_ok=True)
        newest = max((path for path in filesystem.glob(self._folder, FILES) if path.stat().st_size), default=None)
        self._previous = ""
        if newest is not None:
            with newest.open("a+b") as file:
                file.seek(max(0, file.tell() - limits.AUDIT_TAIL_SIZE_BYTES))
                tail = file.read()
                if not tail.endswith(b"\n"):
                    file.write(b"\n")
            _, _, last_line = tail.removesuffix(b"\n").rpartition(b"\n")
            self._name = newest.name
            self._previous = _hash(last_line)

    def _remove_before(self, name: str) -> None:
        for path in filesystem.glob(self._folder, FILES):
            if path.name < name and not self._doubt():
                path.unlink(missing_ok=True)

    def _note_failure(self, error: OSError) -> None:
        self._failure = f"the audit log in {self._folder} cannot be written: {error.strerror}"
        if not self._lost_count:
            log.error("audit", self._failure)
        self._lost_count += 1
        self._previous = None


def verify(files: list[Path]) -> Iterator[str]:
    """Yield a message for each break in the chain of hashes through these files. Raises OSError."""
    previous = None
    for path in files:
        with path.open("rb") as file:
            for number, line in enumerate(file, 1):
                try:
                    stated = msgspec.json.decode(line, type=dict).get("previous")
                except msgspec.DecodeError, UnicodeDecodeError:
                    yield f"{path.name}, line {number}: the line is truncated or damaged"
                else:
                    if previous not in (None, stated):
                        yield f"{path.name}, line {number}: the line before it was changed or removed"
                previous = _hash(line.removesuffix(b"\n"))


def _hash(line: bytes) -> str:
    return hashlib.sha256(line).hexdigest()


def _open_private(path: str, flags: int) -> int:
    return os.open(path, flags, 0o600)


def _shortened(value: Any) -> Any:
    """The value, or the beginning of its text when it is long or is no JSON value. Tokens lose their secrets."""
    try:
        text = msgspec.json.encode(value, enc_hook=str).decode()
    except UnicodeEncodeError:
        text = msgspec.json.encode(ascii(value)).decode()
    text = log.mask_tokens(text)
    return msgspec.Raw(text) if len(text) <= limits.AUDIT_VALUE_SIZE_MAX else text[: limits.AUDIT_VALUE_SIZE_MAX] + "…"

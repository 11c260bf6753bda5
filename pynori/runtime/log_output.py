"""Writes log lines in a thread of their own, so that a pipe or a disk that stands still does not stop the program."""

from __future__ import annotations

import contextlib
import logging
import os
import queue
import threading

STALL_S = 0.5  # a caller waits so long for its line; after that, lines are dropped until the output has taken it


class DescriptorHandler(logging.Handler):
    """Writes to a file descriptor without a buffer, whose lock a stalled thread would hold when the program ends."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor

    def emit(self, record: logging.LogRecord) -> None:
        data = f"{self.format(record)}\n".encode(errors="backslashreplace")
        while data:
            data = data[os.write(self._descriptor, data) :]


class DroppingHandler(logging.Handler):
    """Hands each line to another handler, and waits for it, so lines keep their order and outlast a crash.

    While that handler is stalled, lines are dropped and counted. The next line that gets through is preceded by the
    count. `emit` runs under the lock of this handler, which guards the count.
    """

    def __init__(self, output: logging.Handler) -> None:
        super().__init__()
        self._output = output
        self._records: queue.SimpleQueue[list[logging.LogRecord] | None] = queue.SimpleQueue()
        self._is_idle = threading.Event()
        self._is_idle.set()
        self._dropped_count = 0
        threading.Thread(target=self._write, name="pynori-log", daemon=True).start()

    def emit(self, record: logging.LogRecord) -> None:
        if not self._is_idle.is_set():
            self._dropped_count += 1
            return
        records = [self._note_of_dropped(), record] if self._dropped_count else [record]
        self._dropped_count = 0
        self._is_idle.clear()
        self._records.put(records)
        self._is_idle.wait(STALL_S)

    def _note_of_dropped(self) -> logging.LogRecord:
        message = f"{self._dropped_count} lines were dropped, because the output did not take them"
        return logging.makeLogRecord({"levelno": logging.WARNING, "msg": message, "source": "log"})

    def _write(self) -> None:
        while (records := self._records.get()) is not None:
            for record in records:
                with contextlib.suppress(Exception):  # a closed or full output must not end this thread
                    self._output.emit(record)
            self._is_idle.set()
        self._output.close()

    def close(self) -> None:
        self._records.put(None)
        super().close()

"""Writes log lines in a separate thread, so that a blocked pipe or disk does not stop the program."""

from __future__ import annotations

import contextlib
import logging
import os
import queue
import threading

STALL_S = 0.5  # a caller waits so long for its line; after that, nobody waits until the output has caught up
BACKLOG_LINES_MAX = 1_000  # the most lines that are queued while the output is stalled


class DescriptorHandler(logging.Handler):
    """Writes to a file descriptor unbuffered, since a blocked thread would hold a buffer's lock at exit."""

    def __init__(self, descriptor: int) -> None:
        super().__init__()
        self._descriptor = descriptor

    def emit(self, record: logging.LogRecord) -> None:
        data = f"{self.format(record)}\n".encode(errors="backslashreplace")
        while data:
            data = data[os.write(self._descriptor, data) :]


class DroppingHandler(logging.Handler):
    """Hands each line to another handler in a thread, and waits until it is written, so that it survives a crash.

    While that handler is stalled, lines queue up, and those beyond BACKLOG_LINES_MAX are dropped and counted. The next
    line that gets through is preceded by the count. `emit` runs under the lock of this handler, which guards the count.
    """

    def __init__(self, output: logging.Handler) -> None:
        super().__init__()
        self._output = output
        self._records: queue.SimpleQueue[tuple[logging.LogRecord, threading.Event] | None] = queue.SimpleQueue()
        self._last_written = threading.Event()  # set when the output has taken the last line of the queue
        self._last_written.set()
        self._dropped_count = 0
        threading.Thread(target=self._write, name="pynori-log", daemon=True).start()

    def emit(self, record: logging.LogRecord) -> None:
        if self._records.qsize() >= BACKLOG_LINES_MAX:
            self._dropped_count += 1
            return
        is_stalled = not self._last_written.is_set()
        if self._dropped_count:
            self._enqueue(self._note_of_dropped())
            self._dropped_count = 0
        self._enqueue(record)
        if not is_stalled:
            self._last_written.wait(STALL_S)

    def _enqueue(self, record: logging.LogRecord) -> None:
        self._last_written = threading.Event()
        self._records.put((record, self._last_written))

    def _note_of_dropped(self) -> logging.LogRecord:
        message = f"{self._dropped_count} lines were dropped, because the output did not take them"
        return logging.makeLogRecord({"levelno": logging.WARNING, "msg": message, "source": "log"})

    def _write(self) -> None:
        for record, written in iter(self._records.get, None):
            with contextlib.suppress(Exception):  # a closed or full output must not end this thread
                self._output.emit(record)
            written.set()
        self._output.close()

    def close(self) -> None:
        self._records.put(None)
        self._last_written.wait(STALL_S)
        super().close()

"""Runs upgrades that `write_shim.c` interrupts, each in a fork, so that the modules are imported only once.

Each line of the input is a JSON array: the number of the write, an errno or 0 for a kill, and the words of a `pynori`
command. For each, a line of the output has the fork's exit code. That is NOT_INTERRUPTED if there were fewer writes.
"""

from __future__ import annotations

import ctypes
import json
import os
import signal
import sys
import threading
import traceback

import pynori.cli.serve
import pynori.embed.queries
import pynori.server.server
import pynori.upgrade.cli.running  # noqa: F401
from pynori.cli.main import cli
from pynori.indexes.definition import REPLACEMENT_PREFIX
from tests.compat.make_installations import SHOP, ask
from tests.waiting import wait_until

NOT_INTERRUPTED = 100
CRASHED = 101
SECONDS_MAX = 120
SHIM = ctypes.CDLL(None)


def leave(code: int) -> None:
    os._exit(code if code == CRASHED or SHIM.shim_has_interrupted() else NOT_INTERRUPTED)


def leave_when_upgraded(url: str) -> None:
    """End a server once it has rebuilt its indexes, or has met the full disk and still responds."""

    def is_done() -> bool:
        ask(url, "GET", "/build/version")
        if SHIM.shim_has_interrupted():
            return True
        return not any(
            index["Name"].startswith(REPLACEMENT_PREFIX) for index in ask(url, "GET", f"{SHOP}/stats")["Indexes"]
        )

    try:
        wait_until(is_done, ignore=(OSError,))
    except BaseException:
        traceback.print_exc()
        leave(CRASHED)
    leave(0)


def run(number: int, error: int, words: list[str]) -> None:
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    if words[0] == "serve":
        threading.Thread(target=leave_when_upgraded, args=(words[words.index("--url") + 1],), daemon=True).start()
    signal.alarm(SECONDS_MAX)  # A run that hangs ends with an exit code that fails the test.
    SHIM.shim_interrupt_at(ctypes.c_long(number), error)
    try:
        cli(words)
    except SystemExit as ending:
        leave(int(ending.code or 0))
    except BaseException:
        traceback.print_exc()
        leave(CRASHED)


if __name__ == "__main__":
    sys.dont_write_bytecode = True
    for line in sys.stdin:
        if (child := os.fork()) == 0:
            run(*json.loads(line))
        print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)

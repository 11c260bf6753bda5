"""Stops a server that another program has started, when that program ends or asks for it."""

from __future__ import annotations

import asyncio
import os
import stat

from pynori import limits
from pynori.runtime.reporting import log

STDIN = 0  # its descriptor
# What RavenDB's embedded packages write to the server's input. Those of version 4 write `q`, and then confirm it.
STOP_COMMANDS = (b"shutdown no-confirmation", b"q")
_READ_SIZE_BYTES = 4_096  # a longer line is no command


async def watch_parent(process_id: int, stopping: asyncio.Event) -> None:
    """Set `stopping` when the process has ended, or when a command to stop arrives through a pipe."""
    loop = asyncio.get_running_loop()
    is_listening = _is_input_a_pipe()
    if is_listening:
        loop.add_reader(STDIN, _read_commands, bytearray(), stopping)
    try:
        while _is_running(process_id):
            await asyncio.sleep(limits.PARENT_WATCH_MS / 1_000)
        log.info("serve", f"process {process_id} has ended")
        stopping.set()
    finally:
        if is_listening:
            loop.remove_reader(STDIN)


def _is_running(process_id: int) -> bool:
    try:
        os.kill(process_id, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        pass  # it belongs to another user
    return True


def _is_input_a_pipe() -> bool:
    """Return whether the standard input is a pipe or a socket, which Node uses for one."""
    try:
        mode = os.fstat(STDIN).st_mode
    except OSError:
        return False
    return stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)


def _read_commands(unfinished: bytearray, stopping: asyncio.Event) -> None:
    """Read what has arrived. `unfinished` holds the beginning of a line. The end of the input is no command."""
    try:
        data = os.read(STDIN, _READ_SIZE_BYTES)
    except BlockingIOError:
        return
    except OSError:
        data = b""
    if not data:
        asyncio.get_running_loop().remove_reader(STDIN)
    *lines, rest = (unfinished + data).split(b"\n")
    unfinished[:] = rest[:_READ_SIZE_BYTES]
    if any(line.strip() in STOP_COMMANDS for line in lines):
        stopping.set()

"""Starts `python -m pynori` as a fork of a process that has imported it already.

The suite starts that program many hundreds of times, and its imports take one to two seconds each time. The fork is
an ordinary child of the test's process, with the streams and the directory that the test has asked for. Whatever
a fork could not imitate starts a new interpreter: other programs, other arguments of `Popen`, or a changed variable
that the interpreter or an import may read.
"""

import contextlib
import ctypes
import itertools
import json
import os
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.preloading.fork_server import MESSAGE_BYTES_MAX

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = [sys.executable, "-m", "pynori"]
FORK_SERVER_COUNT = 5  # each has its own hash seed, so that the order of sets varies between nodes and between starts
PR_SET_CHILD_SUBREAPER = 36
IMITATED_ARGUMENTS = {"stdin", "stdout", "stderr", "cwd", "env", "bufsize", "text", "encoding", "errors"}
# Nothing reads the variables with these prefixes before the program's `main` begins.
LATE_VARIABLES = ("PYTEST_", "XDG_", "AWS_", "PYNORI_STORAGE_", "PYNORI_CLIENT_")

OrdinaryPopen = subprocess.Popen


def early_variables(environment: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in environment.items() if not name.startswith(LATE_VARIABLES)}


@contextlib.contextmanager
def adopting_orphans() -> Iterator[None]:
    """Make this process the parent of its descendants whose own parent exits during the block."""
    prctl = ctypes.CDLL(None).prctl
    assert prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) == 0
    try:
        yield
    finally:
        prctl(PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


class ForkServer:
    """The process of fork_server.py."""

    def __init__(self, environment: Mapping[str, str]) -> None:
        self._control, other_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        command = [sys.executable, "-m", "tests.preloading.fork_server"]
        with other_end:
            self._process = OrdinaryPopen(
                command, cwd=ROOT, env=environment, stdin=other_end.fileno(), stdout=subprocess.DEVNULL
            )

    def fork(self, request: dict[str, Any], streams: Sequence[int]) -> int:
        """Start a run of the program, and return the id of its process."""
        with adopting_orphans():
            socket.send_fds(self._control, [json.dumps(request).encode()], streams)
            return int(self._control.recv(MESSAGE_BYTES_MAX))

    def close(self) -> None:
        self._control.close()
        self._process.kill()  # a forked child of a test may still have the socket open
        self._process.wait()


class ForkServers:
    """Some fork servers, which take turns. Each one starts when it is first needed."""

    def __init__(self) -> None:
        self._environment = dict(os.environ)
        self._owner = os.getpid()
        self._servers: dict[int, ForkServer] = {}
        self._turns = itertools.cycle(range(FORK_SERVER_COUNT))
        self._lock = threading.Lock()

    def can_imitate(self, command: Any, arguments: Mapping[str, Any]) -> bool:
        """Return whether a fork can take the place of `Popen(command, **arguments)`."""
        if not isinstance(command, list | tuple) or list(command[: len(PROGRAM)]) != PROGRAM:
            return False
        if os.getpid() != self._owner or not arguments.keys() <= IMITATED_ARGUMENTS:
            return False
        directory = Path(arguments.get("cwd") or ".").resolve()
        if directory != ROOT and (directory / "pynori").exists():  # the files of another version
            return False
        environment = os.environ if arguments.get("env") is None else arguments["env"]
        return early_variables(environment) == early_variables(self._environment)

    def fork(self, request: dict[str, Any], streams: Sequence[int]) -> int:
        with self._lock:
            turn = next(self._turns)
            if turn not in self._servers:
                self._servers[turn] = ForkServer(self._environment)
            try:
                return self._servers[turn].fork(request, streams)
            except BaseException:
                self._servers.pop(turn).close()  # its next response could be that of this request
                raise

    def close(self) -> None:
        for server in self._servers.values():
            server.close()


class PreloadingPopen(OrdinaryPopen):
    """A `Popen` that asks `fork_servers` for its process where they can imitate it."""

    fork_servers: ForkServers | None = None

    def __init__(self, args: Any, *positional: Any, **keywords: Any) -> None:
        servers = self.fork_servers
        self._is_forked = servers is not None and not positional and servers.can_imitate(args, keywords)
        super().__init__(args, *positional, **keywords)

    def _execute_child(self, *arguments: Any) -> None:
        """Replace the step of `Popen` that comes after it has created the pipes."""
        if not self._is_forked:
            super()._execute_child(*arguments)
            return
        command, directory, environment = arguments[0], arguments[5], arguments[6]
        pipe_ends = arguments[10:16]  # the reading and the writing end for each stream; -1 if it is inherited
        child_ends = (pipe_ends[0], pipe_ends[3], pipe_ends[5])
        streams = [inherited if end == -1 else end for inherited, end in enumerate(child_ends)]
        request = {
            "arguments": [os.fsdecode(word) for word in command[len(PROGRAM) :]],
            "directory": os.path.abspath(directory or "."),
            "environment": dict(os.environ if environment is None else environment),
        }
        self.pid = self.fork_servers.fork(request, streams)
        self._child_created = True
        self._close_pipe_fds(*pipe_ends)


@contextlib.contextmanager
def forking_from(servers: ForkServers) -> Iterator[None]:
    """Make `subprocess.Popen` use some fork servers during the block."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(PreloadingPopen, "fork_servers", servers)
        patch.setattr(subprocess, "Popen", PreloadingPopen)
        yield

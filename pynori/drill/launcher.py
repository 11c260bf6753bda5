"""Starts `pynori serve` in a child process. The drill, the tests and the benchmarks all launch their servers here."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO, Any, Self

from pynori.errors import OperationFailed

PYNORI = (sys.executable, "-m", "pynori")
SERVE = (*PYNORI, "serve")

# The labels of two lines that a starting server prints. The line with the URL says that it is ready for requests.
RPC_ADDRESS_LABEL = "Key-value service (gRPC)"
URL_LABEL = "Server available on"


class LaunchedServer:
    """A server process, which starts when the object is created.

    Creating the object does not wait for the server, so that several can start at once. `wait_until_listening` waits,
    and sets `url` and `rpc_address`. A `with` block waits too, and kills the server at its end.

    `options` are appended to `command`. The other arguments have the same meaning as for `subprocess.Popen`.
    """

    def __init__(
        self,
        *options: str | Path,
        command: Sequence[str] = SERVE,
        env: Mapping[str, str] | None = None,
        cwd: Path | None = None,
        stdout: IO[Any] | int = subprocess.PIPE,
        stderr: IO[Any] | int | None = None,
    ) -> None:
        self.url = ""
        self.rpc_address = ""  # stays empty if the server has no key-value service
        self.process = subprocess.Popen(
            [*command, *options], env=env, cwd=cwd, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, text=True
        )

    def wait_until_listening(self) -> Self:
        """Read the server's output until it announces its URL. This needs `stdout` to be a pipe, as it is by default.

        Raises `OperationFailed` if the server exits first.
        """
        assert self.process.stdout is not None
        for line in self.process.stdout:
            label, _, value = line.strip().partition(": ")
            if label == RPC_ADDRESS_LABEL:
                self.rpc_address = value
            elif label == URL_LABEL:
                self.url = value
                return self
        _, error_output = self.process.communicate()
        message = f"the server exited with code {self.process.returncode} before it listened"
        raise OperationFailed(f"{message}: {error_output}" if error_output else message)

    def stop(self, timeout_s: float = 60) -> int:
        """Send SIGTERM and return the exit code. Raises `subprocess.TimeoutExpired` if the server keeps running."""
        self.process.terminate()
        return self.process.wait(timeout_s)

    def kill(self) -> None:
        """Send SIGKILL, unless the server has exited already, and wait until it is gone."""
        self.process.kill()
        self.process.wait()

    def __enter__(self) -> Self:
        try:
            return self.wait_until_listening()
        except BaseException:
            self.kill()
            raise

    def __exit__(self, *_: object) -> None:
        self.kill()


def find_damage(data_directory: Path) -> str | None:
    """Run `pynori check` on the files of a stopped server. Return its output if it fails, else None."""
    check = subprocess.run([*PYNORI, "check", data_directory], capture_output=True, text=True)
    return check.stdout + check.stderr if check.returncode else None

"""A forked run of `pynori` behaves like a new one, and whatever a fork cannot imitate gets a new interpreter."""

import contextlib
import os
import signal
import socket
import subprocess
from pathlib import Path

import pytest

from pynori.drill.launcher import LaunchedServer
from tests.preloading.popen import PROGRAM, ForkServers, OrdinaryPopen, forking_from
from tests.servers import ANY_PORT_URL


@pytest.fixture(scope="module")
def servers():
    with contextlib.closing(ForkServers()) as servers:
        yield servers


def outcome(popen, words, directory):
    with popen([*PROGRAM, *words], cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        return process.communicate(), process.returncode


def is_forked(process):
    return b"fork_server" in Path(f"/proc/{process.pid}/cmdline").read_bytes()


@pytest.mark.parametrize("words", [["version"], ["check", "missing"], ["serve", "--no-such-setting=é"]])
def test_a_fork_has_the_output_and_the_exit_code_of_a_new_interpreter(servers, words, tmp_path):
    with forking_from(servers):
        assert outcome(subprocess.Popen, words, tmp_path) == outcome(OrdinaryPopen, words, tmp_path)


@pytest.mark.parametrize(("sent", "exit_code"), [(signal.SIGTERM, 0), (signal.SIGKILL, -signal.SIGKILL)])
def test_a_forked_server_is_a_child_that_runs_in_its_directory(servers, sent, exit_code, tmp_path):
    with forking_from(servers), LaunchedServer("--url", ANY_PORT_URL, "--data-dir", "data", cwd=tmp_path) as server:
        assert is_forked(server.process)
        assert (tmp_path / "data").is_dir()
        server.process.send_signal(sent)
        assert server.process.wait() == exit_code


def test_what_a_fork_cannot_imitate_starts_a_new_interpreter(servers, tmp_path):
    (tmp_path / "pynori").mkdir()
    assert servers.can_imitate(PROGRAM, {"env": {**os.environ, "XDG_STATE_HOME": "/nowhere"}})
    assert not servers.can_imitate(PROGRAM, {"env": {**os.environ, "LD_PRELOAD": "other.so"}})
    assert not servers.can_imitate(PROGRAM, {"start_new_session": True})
    assert not servers.can_imitate(PROGRAM, {"cwd": tmp_path})
    assert not servers.can_imitate([PROGRAM[0], "-c", "import pynori"], {})


def test_an_interrupted_fork_server_is_replaced(monkeypatch, tmp_path):
    """Otherwise the next run would get the process of the interrupted one."""
    send_request = socket.send_fds

    def send_and_interrupt(*arguments):
        send_request(*arguments)
        raise InterruptedError

    monkeypatch.setattr("tests.preloading.popen.FORK_SERVER_COUNT", 1)
    with contextlib.closing(ForkServers()) as servers, forking_from(servers):
        with monkeypatch.context() as patch, pytest.raises(InterruptedError):
            patch.setattr(socket, "send_fds", send_and_interrupt)
            outcome(subprocess.Popen, ["version"], tmp_path)
        _, exit_code = outcome(subprocess.Popen, ["check", "missing"], tmp_path)
    assert exit_code == 2

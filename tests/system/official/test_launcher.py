"""RavenDB's embedded packages start and stop Pynori through the programs of `pynori launcher`."""

import json
import os
import subprocess
import urllib.request

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli.main import cli
from pynori.drill.launcher import LaunchedServer
from tests.system.official.node import FOLDER, install_client, needs_node

WAIT_S = 120


def write_launcher(folder, code=0):
    result = CliRunner().invoke(cli, ["launcher", str(folder)])
    assert result.exit_code == code, result.output
    return result.output


@pytest.fixture
def launcher(tmp_path):
    folder = tmp_path / "it's a $folder}"
    write_launcher(folder)
    return folder


@needs_node
def test_the_embedded_package_for_node(request, launcher, tmp_path):
    modules = install_client(request.config.cache.mkdir("node-embedded"), "ravendb-embedded@7.2")
    command = ["node", FOLDER / "node_embedded.cjs", modules, launcher, tmp_path / "data"]
    assert subprocess.check_output(command, text=True, timeout=WAIT_S) == "Ada\n"


@pytest.mark.parametrize(
    ("words", "command"),
    [
        (["Raven.Server"], b"shutdown no-confirmation\r\n"),
        (["dotnet", "--fx-version", "8.0.1", "/any/Raven.Server.dll"], b"q\ny\n"),
    ],
)
def test_the_command_line_of_the_packages(launcher, tmp_path, words, command):
    """The server ignores the settings.json and the modules of the program under test, and stops when it is told."""
    (tmp_path / "settings.json").write_text('{"OfTheProgram": 1}')
    (tmp_path / "click.py").write_text("raise SystemExit(9)")
    settings = [
        f"--Embedded.ParentProcessId={os.getpid()}",
        "--License.Eula.Accepted=True",
        '--License={"Id": "x"}',
        "--Setup.Mode=None",
        f"--DataDir={tmp_path / 'RavenDB'}",
        f"--Logs.Path={tmp_path / 'RavenDB' / 'Logs'}",
        "--ServerUrl=http://127.0.0.1:0",
    ]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    with subprocess.Popen([launcher / words[0], *words[1:], *settings], cwd=tmp_path, **pipes) as server:
        try:
            url = next(line for line in server.stdout if line.startswith(b"Server available on: ")).split()[-1].decode()
            server.stdin.write(b"something else\n" + command[:1])
            assert urllib.request.urlopen(f"{url}/build/version").status == 200
            server.stdin.write(command[1:])
            assert server.wait(WAIT_S) == 0
        finally:
            server.kill()


@pytest.mark.parametrize(("driver_settings", "expected"), [("{}", 1234), ('{"Monitoring.SlowQueryInMs": 70}', 70)])
def test_the_file_of_a_test_driver_does_not_replace_that_of_the_launcher(launcher, tmp_path, driver_settings, expected):
    (launcher / "settings.json").write_text('{"Monitoring.SlowQueryInMs": 1234, "RunInMemory": true}')
    (tmp_path / "driver.json").write_text(driver_settings)
    command = [launcher / "Raven.Server", "-c", tmp_path / "driver.json", "--ServerUrl=http://127.0.0.1:0"]
    with LaunchedServer(command=command, cwd=tmp_path) as server, pynori.open(f"{server.url}/Shop"):
        slow_queries = json.load(urllib.request.urlopen(f"{server.url}/databases/Shop/admin/slow-queries"))
    assert slow_queries["ThresholdMs"] == expected
    assert not (tmp_path / "pynori-data").exists()


def test_other_commands_reach_the_real_dotnet_which_is_never_replaced(tmp_path, monkeypatch):
    real = tmp_path / "real" / "dotnet"
    real.parent.mkdir()
    real.write_text('#!/bin/sh\necho real "$@"')
    real.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path / 'ours'}:{real.parent}")
    for _ in range(2):  # the second time, the launcher itself is first in PATH
        write_launcher(tmp_path / "ours")
    assert subprocess.check_output(["dotnet", "test", "a b"], text=True, timeout=WAIT_S) == "real test a b\n"
    assert "is another program" in write_launcher(real.parent, code=6)
    assert os.listdir(real.parent) == ["dotnet"]

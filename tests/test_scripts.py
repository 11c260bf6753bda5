"""The scripts of a checkout: what ./run does about missing packages, and when ci/bench fails."""

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from bench import compare

ROOT = Path(__file__).resolve().parent.parent


def run_with(tmp_path: Path, programs: dict[str, str], **variables: str) -> subprocess.CompletedProcess[str]:
    """./run in an empty checkout, with these shell scripts in place of the system's programs."""
    for name in ("run", "ci/setup.sh", "pyproject.toml", "setup.py"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "bin").mkdir()
    for name, script in programs.items():
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    environment = {"PATH": f"{tmp_path / 'bin'}:{os.environ['PATH']}", "PYTHON": sys.executable, **variables}
    return subprocess.run([tmp_path / "run"], env=environment, capture_output=True, text=True)


def test_without_root_run_prints_the_command_that_installs_a_compiler(tmp_path: Path) -> None:
    done = run_with(tmp_path, {"id": "echo 1000", "gcc": "exit 127", "apt-get": "echo called >&2"})
    assert done.returncode == 1 and "called" not in done.stderr and not (tmp_path / ".venv").exists()
    assert "apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev" in done.stderr


def test_as_root_run_installs_it_and_stops_when_that_fails(tmp_path: Path) -> None:
    done = run_with(tmp_path, {"id": "echo 0", "gcc": "exit 127", "apt-get": 'echo "apt-get $*" >&2; exit 100'})
    assert done.returncode == 100 and "apt-get install -qq --no-install-recommends gcc libc6-dev" in done.stderr


def test_on_macos_run_needs_no_gnu_tools_and_names_the_compiler(tmp_path: Path) -> None:
    missing = dict.fromkeys(("gcc", "realpath", "readlink", "flock", "nproc"), "exit 127")
    done = run_with(tmp_path, {"uname": "echo Darwin", "apt-get": "echo apt-get >&2", **missing})
    assert done.returncode == 1 and "xcode-select --install" in done.stderr and "apt-get" not in done.stderr


def test_run_names_a_python_that_is_too_old(tmp_path: Path) -> None:
    done = run_with(tmp_path, {"old": '[ "$1" = --version ] && echo Python 3.9.2'}, PYTHON="old")
    assert done.returncode == 1 and "needs Python 3.14 or later, got: Python 3.9.2" in done.stderr


@pytest.mark.parametrize(("ratios", "status"), [([2.1], 0), ([2.4, 2.4, 2.4], 1), ([2.4, 2.0], 0)])
def test_a_slowdown_of_a_fifth_fails_unless_it_was_noise(
    tmp_path: Path, monkeypatch, ratios: list, status: int
) -> None:
    saved = {"benchmarks": [{"fullname": "parse", "extra_info": {"ratio": 2.0}}]}
    (tmp_path / "before.json").write_text(json.dumps(saved))
    monkeypatch.setattr(compare, "RUNS", tmp_path)
    monkeypatch.setattr(compare, "measure", lambda arguments, run: {"parse": ratios.pop(0), "new": 9.0})
    monkeypatch.setattr(sys, "argv", ["bench", "--compare", "before"])
    assert compare.main() == status and not ratios

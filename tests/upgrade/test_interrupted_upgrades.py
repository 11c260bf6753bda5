"""An upgrade that is killed at any of its writes, or meets a full disk there, loses nothing and can be continued.

An upgrade with rebuilds has hundreds of writes, so a run takes a sample of them. PYNORI_EVERY_WRITE=1 takes them all.
"""

from __future__ import annotations

import errno
import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from pynori.cli import exit_codes
from tests.compat.make_installations import RELEASES
from tests.ports import free_port
from tests.robustness.faults.tools import build_shim
from tests.servers import ROOT
from tests.upgrade.interrupter import NOT_INTERRUPTED
from tests.upgrade.opening import (
    assert_directory_is_whole,
    assert_folder_is_whole,
    server_options,
    truth_of,
    unpack,
)

Interrupt = Callable[[int, int, list[str]], int]

HAS_EVERY_WRITE = os.environ.get("PYNORI_EVERY_WRITE") == "1"
KILL = 0
FAULTS = pytest.mark.parametrize("fault", [KILL, errno.ENOSPC], ids=["kill", "full disk"])
# A full disk may stop a command or not, but it is never an unhandled error.
ENDINGS = {
    KILL: {-signal.SIGKILL},
    errno.ENOSPC: {exit_codes.DONE, exit_codes.FAILED, exit_codes.PARTLY_DONE, exit_codes.BAD_SETTING},
}


@pytest.fixture(scope="module")
def interrupt(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Interrupt]:
    """A function that runs a command, interrupts it at a write with a fault, and returns its exit code."""
    shim = build_shim(tmp_path_factory.mktemp("shim"), Path(__file__).with_name("write_shim.c"))
    with subprocess.Popen(
        [sys.executable, "-m", "tests.upgrade.interrupter"], env={**os.environ, "LD_PRELOAD": str(shim)}, cwd=ROOT,
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True,
    ) as process:  # fmt: skip

        def run(number: int, fault: int, words: list[str]) -> int:
            print(json.dumps([number, fault, words]), file=process.stdin, flush=True)
            return int(process.stdout.readline())

        yield run


def interrupted_copies(
    interrupt: Interrupt, original: Path, fault: int, command: Callable[[Path], list[str]], stride: int
) -> Iterator[Path]:
    """Yield a copy of some files for every `stride`-th write of a command, as the fault at that write leaves it."""
    copy = original.with_name("copy")
    stride = 1 if HAS_EVERY_WRITE else stride
    for number in itertools.count(1, stride):
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(original, copy)
        code = interrupt(number, fault, command(copy))
        if code == NOT_INTERRUPTED:
            assert number > 1, "the shim has seen no write"
            return
        print(f"interrupted at write {number}")
        assert code in ENDINGS[fault]
        yield copy


@FAULTS
@pytest.mark.parametrize("release", RELEASES)
def test_a_folder(interrupt: Interrupt, tmp_path: Path, release: str, fault: int) -> None:
    truth = truth_of(unpack(release, tmp_path))
    stride = 17 if release in ("0.1.0", "0.2.0") else 1  # Their indexes are rebuilt.
    for folder in interrupted_copies(
        interrupt, tmp_path / "folder", fault, lambda copy: ["upgrade", str(copy)], stride
    ):
        assert_folder_is_whole(folder, release, truth)


@FAULTS
@pytest.mark.parametrize("release", RELEASES)
def test_a_data_directory_at_the_start_of_its_server(
    interrupt: Interrupt, tmp_path: Path, release: str, fault: int
) -> None:
    def serve(data: Path) -> list[str]:
        return ["serve", *server_options(data, release, f"http://127.0.0.1:{free_port()}")]

    truth = truth_of(unpack(release, tmp_path))
    for data in interrupted_copies(interrupt, tmp_path / "data", fault, serve, 61):
        assert_directory_is_whole(data, release, truth)


@FAULTS
@pytest.mark.parametrize("release", RELEASES)
def test_a_data_directory_under_the_command(interrupt: Interrupt, tmp_path: Path, release: str, fault: int) -> None:
    truth = truth_of(unpack(release, tmp_path))
    for data in interrupted_copies(interrupt, tmp_path / "data", fault, lambda copy: ["upgrade", str(copy)], 13):
        assert_directory_is_whole(data, release, truth)

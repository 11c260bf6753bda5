"""The shards of a real server whose disk takes not one more byte, and then has space again."""

import contextlib
import errno
import itertools
import os
import random
from pathlib import Path

import pytest

import pynori.kv
from pynori.errors import PynoriError
from tests.ports import free_port
from tests.robustness.faults.test_server import NO_WATERMARK
from tests.robustness.faults.tools import served, volume
from tests.waiting import wait_until


def test_writes_resume_after_a_failed_sync(tmp_path: Path, shim: Path) -> None:
    address = f"127.0.0.1:{free_port()}"
    with (
        served(tmp_path / "data", *NO_WATERMARK, f"--rpc-addr={address}", shim=shim) as server,
        pynori.kv.connect(address, timeout=1) as kv,
    ):
        wait_until(lambda: kv.put("kept", "value"), ignore=(PynoriError,))
        server.disk(errno.ENOSPC)
        with pytest.raises(PynoriError):
            kv.put("kept", "value")
        server.heal()
        wait_until(lambda: kv.put("after", "value"), ignore=(PynoriError,))
        wait_until(lambda: kv.get("kept").value == b"value", ignore=(PynoriError,))  # it is in another shard


def test_reads_go_on_while_the_volume_is_full(tmp_path: Path) -> None:
    address, value, written = f"127.0.0.1:{free_port()}", random.Random(0).randbytes(500_000), []
    words = (*NO_WATERMARK, f"--rpc-addr={address}", "--total-shards=1")
    with (
        volume(tmp_path, 200) as disk,
        served(disk.path / "data", *words),
        pynori.kv.connect(address, timeout=2) as kv,
    ):
        wait_until(lambda: kv.put("first", "value"), ignore=(PynoriError,))
        with contextlib.suppress(OSError), (disk.path / "ballast").open("wb", buffering=0) as ballast:
            for offset in itertools.count(0, len(value)):  # written bytes would hold up the server's next sync
                os.posix_fallocate(ballast.fileno(), offset, len(value))
        with pytest.raises(PynoriError):
            for number in range(400):
                written.append(kv.put(f"key {number}", value))
        with pytest.raises(PynoriError, match=r"(?i)space"):
            kv.put("refused", value)
        assert kv.get("first").value == b"value"
        (disk.path / "ballast").unlink()
        wait_until(lambda: kv.put("after", value), ignore=(PynoriError,))
        assert kv.get("refused") is None
        assert [kv.get(f"key {number}").version for number in range(len(written))] == written

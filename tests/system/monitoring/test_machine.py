"""A slow disk shows in `pynori doctor`, in the times of syncs and as a hint; a node that hangs gives its stacks."""

import json
import os
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest

from pynori import limits
from pynori.http.handlers import debug_package
from pynori.runtime.reporting import log
from pynori.runtime.system.host import file_system
from pynori.runtime.threadsafe.ring import Ring
from pynori.runtime.time.clock import ManualClock
from pynori.server.monitor.traffic import Traffic
from tests.robustness.faults.tools import build_shim, served
from tests.system.monitoring.conftest import command
from tests.waiting import wait_until

HANGS = """
import ctypes, os, pathlib, sys
from pynori.runtime.system import thread_report
from pynori.server.process.data_directory import DataDirectory
def deadlock():
    mutex = ctypes.create_string_buffer(128)
    print(flush=True)
    while True:
        ctypes.PyDLL(None).pthread_mutex_lock(mutex)  # keeps the GIL
held = DataDirectory.acquire(pathlib.Path(sys.argv[1]))
thread_report.offer_stacks()
deadlock()
"""


@pytest.fixture(scope="module")
def shim(tmp_path_factory):
    return build_shim(tmp_path_factory.mktemp("shim"))


def test_a_slow_disk_is_named(tmp_path, shim):
    with served(tmp_path / "data", shim=shim) as server:

        def is_named():
            server.call("PUT", "/databases/db/docs?id=a", {})
            return any(alert["Kind"] == "slow-disk" for alert in server.call("GET", "/alerts")[1]["Alerts"])

        server.disk(0, milliseconds=150)
        wait_until(is_named)
        assert server.call("GET", "/admin/monitoring/storage")[1]["Times"]["Sync"]["P99Ms"] > 128
        environment = os.environ | {"LD_PRELOAD": str(shim), "PYNORI_SHIM": str(server.plan)}
        server.disk(0, milliseconds=20, name="slow-volume")
        (tmp_path / "slow-volume").mkdir()
        words = ["doctor", "--json", "--seconds=0.3", f"--data-dir={tmp_path}/slow-volume/not/yet"]
        done = subprocess.run([sys.executable, "-m", "pynori", *words], env=environment, capture_output=True)
    (syncs,) = (finding for finding in json.loads(done.stdout)["findings"] if finding["subject"] == "syncs")
    assert (
        (done.returncode, syncs["status"]) == (7, "problem") and 0 < syncs["value"] <= 50 and "SSD" in syncs["advice"]
    )
    assert not list((tmp_path / "slow-volume").iterdir())


def test_the_doctor_knows_memory_from_a_disk(tmp_path, monkeypatch):
    output = command("doctor", "--data-dir=/dev/shm", "--seconds=0.1", code=7)
    assert "problem  file system: tmpfs" in output and "clock:" in output and "open files:" in output
    monkeypatch.setattr("psutil.PROCFS_PATH", str(tmp_path))
    mounts = tmp_path / "self/mounts"
    mounts.parent.mkdir()
    mounts.write_text("a / ext4 rw 0 0\nb /my\\040data xfs rw 0 0\nc /my\\040data nfs4 rw,soft 0 0\nd /my zfs rw 0 0\n")
    assert file_system(Path("/my data/x")) == ("nfs4", {"rw", "soft"})
    assert file_system(Path("/my data2"))[0] == "ext4"


def test_a_deadlocked_process_gives_its_stacks(tmp_path, dead_url):
    data, words = tmp_path / "data", ("collect", "--url", dead_url)
    with subprocess.Popen([sys.executable, "-c", HANGS, data], stdout=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            assert "--data-dir" in command(*words, "-o", tmp_path / "none.zip", code=3)
            command(*words, "--data-dir", data, "-o", tmp_path / "hung.zip", code=8)
        finally:
            process.kill()
    command(*words, "--data-dir", data, "-o", tmp_path / "down.zip", code=8)
    with zipfile.ZipFile(tmp_path / "hung.zip") as hung, zipfile.ZipFile(tmp_path / "down.zip") as down:
        assert b"in deadlock" in hung.read("local/stacks.txt") and json.loads(hung.read("local/threads.json"))
        assert b"No process" in down.read("local/stacks.txt") and b"PYNORI" in down.read("local/files.txt")


def test_requests_are_recorded_only_while_a_poll_has_room_for_them(monkeypatch):
    monkeypatch.setattr(log, "level", lambda: "info")
    clock = ManualClock()
    traffic = Traffic(clock)
    assert not traffic.is_wanted and not traffic.poll("shop", None)["IsPartial"] and not traffic.watches("other")
    for number in range(limits.LIVE_REQUESTS_STEP):
        assert traffic.is_wanted
        traffic.add(*traffic.watches("shop"), number)
    assert not traffic.is_wanted and not traffic.watches("shop")
    assert traffic.poll("shop", 0)["IsPartial"] and traffic.is_wanted
    clock.advance(limits.LIVE_REQUESTS_MS)
    traffic.adjust()
    assert not traffic.is_wanted


def test_a_cursor_misses_only_what_the_ring_has_dropped():
    ring = Ring(3)
    for number in range(5):
        ring.add(number)
    pages = [ring.page(after) for after in (None, 0, 3, 5, 99)]
    assert [(page["Entries"], page["Missed"]) for page in pages] == [
        ([2, 3, 4], 0), ([2, 3, 4], 2), ([3, 4], 0), ([], 0), ([2, 3, 4], 0),
    ]  # fmt: skip
    assert {page["Cursor"] for page in pages} == {5}


@pytest.mark.parametrize(
    ("source", "text", "kept"),
    [
        ("expiration", "document 'O'Neil: s3cr3t' is left unchanged: s3cr3t", "document '[removed]'"),
        ("expiration", "document 'O's3cr3t' is left: 'a' is s3cr3t", "document '[removed]' is left: [removed]"),
        ("cluster", "the node's transactions cannot be applied: 'users/s3cr3t' is too large", "the node's"),
        ("backup", "it failed: PUT https://u:s3cr3t@host/shop?sig=s3cr3t gave 403", "https://host/shop?[removed] gave"),
    ],
)
def test_the_package_takes_ids_and_signatures_out_of_messages(source, text, kept):
    cleaned = debug_package._log_line({"src": source, "db": "shop", "msg": text})["msg"]
    assert "s3cr3t" not in cleaned and kept in cleaned


@pytest.mark.parametrize("code", ["/s3cr3t/.test(u.A)", "u.A.replace(/'/, 's3cr3t')", "`s3cr3t ${u.A}` // s3cr3t"])
def test_the_package_takes_the_literals_of_javascript_out_of_queries(code):
    (entry,) = debug_package._slow_queries({"Entries": [{"Query": f"from Users u select {{ A: {code} }}"}]})["Entries"]
    assert "s3cr3t" not in entry["Query"] and entry["Query"].startswith("from Users u select")

"""A server that dies of a fatal signal leaves its stacks in the logs, and its next start raises an alert."""

import json
import os
import signal
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from tests.encrypted import MARKER
from tests.system.e2e.conftest import ROOT, Serve

# A program that installs the server's crash handler, and then crashes in the function that its second argument names.
# The engine has signal handlers too: reading an evicted page of an encrypted environment causes a fault, upon which the
# engine restores the page. Such a fault must not be reported as a crash. `filled` writes more than the page budget,
# starts an iterator, reads all values to evict that iterator's page, and returns the iterator.
PROGRAM = """
import ctypes, os, resource, signal, sys, threading
from pathlib import Path
from pynori_core.storage import Env, set_page_budget
from pynori.config import Settings
from pynori.server.process.crashes import watch_for_crashes
from tests.encrypted import KEY, MARKER
import pynori.runtime.codecs

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
folder = Path(sys.argv[1])
watch_for_crashes(Settings(data_dir=folder, log_format="json"), 'node "1"')
set_page_budget(2 << 20)

def filled(key):
    with Env.create(folder / "env", key=key) as env, env.write() as txn:
        for number in range(4_000):
            txn.tree(b"values", create=True, integer=True).put(number, MARKER.encode() * 100)
    txn = Env.open(folder / "env", key=key).read()
    waiting = txn.tree(b"values").items()
    next(waiting)
    assert len(list(txn.tree(b"values"))) == 4_000
    return waiting

def read_address_zero():
    ctypes.string_at(0)

def fault_in_a_thread():
    assert next(filled(KEY))[0] == 1
    threading.Thread(target=read_address_zero).start()
    threading.Event().wait()

def signal_beside_encrypted_pages():
    waiting = filled(KEY)
    os.kill(os.getpid(), signal.SIGSEGV)

def read_a_cut_file():
    waiting = filled(None)
    os.truncate(folder / "env" / "data.pynori", 0)
    next(waiting)

globals()[sys.argv[2]]()
"""
# These variables keep the sanitizers from handling the signals themselves.
WITHOUT_SANITIZERS = {
    name: os.environ.get(name, "") + ":handle_segv=0:handle_sigbus=0:handle_sigfpe=0"
    for name in ("ASAN_OPTIONS", "TSAN_OPTIONS")
}


def run_python(*arguments: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-c", *arguments]
    environment = os.environ | WITHOUT_SANITIZERS
    return subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)


def test_a_crash_is_logged_and_the_next_start_raises_one_alert(serve: Serve, tmp_path: Path) -> None:
    """Standard error, the log file and the data directory get the stacks. A dismissed alert does not come back."""
    arguments = ("--data-dir", str(tmp_path / "data"), "--log-path", str(tmp_path / "logs"))
    with serve(*arguments) as server:
        server.call("PUT", "/admin/databases?name=db", {})
        server.call("PUT", f"/databases/db/docs?id={MARKER}", {"Text": MARKER})
        server.process.send_signal(signal.SIGABRT)
        _, text = server.process.communicate()
    assert server.process.returncode == -signal.SIGABRT
    report = text.partition(" error crash: the server has crashed with SIGABRT\n")[2]
    assert report.count("(most recent call first)") > 2 and "serve.py" in report and MARKER not in report
    assert all(line.startswith("  ") for line in report.splitlines())
    line = json.loads((tmp_path / "logs" / "pynori.log").read_text().splitlines()[-1])
    assert (line["level"], line["src"], line["node"]) == ("error", "crash", "A")
    assert line["stack"].split() == report.split()
    assert abs(datetime.fromisoformat(line["ts"]) - datetime.now(UTC)) < timedelta(minutes=10)

    kept = tmp_path / "data" / "crash.txt"
    with serve(*arguments) as server:
        (alert,) = (alert for alert in server.call("GET", "/alerts")["Alerts"] if alert["Kind"] == "crash")
        assert alert["Severity"] == "error" and f"SIGABRT at {line['ts']}" in alert["Text"]
        assert str(kept) in alert["Text"] and kept.read_text().endswith(report)
        server.call("POST", f"/admin/alerts/dismiss?id={alert['Id']}")
        assert server.terminate()[0] == 0
    with serve(*arguments) as server:
        alerts = server.call("GET", "/alerts?all=true")["Alerts"]
        assert [(alert["State"], alert["Count"]) for alert in alerts if alert["Kind"] == "crash"] == [("dismissed", 1)]


@pytest.mark.parametrize(
    ("function", "number", "words"),
    [
        ("fault_in_a_thread", signal.SIGSEGV, "in read_address_zero"),
        ("signal_beside_encrypted_pages", signal.SIGSEGV, "Segmentation fault"),
        ("read_a_cut_file", signal.SIGBUS, "data.pynori: the disk cannot give the bytes at offset"),
    ],
)
def test_the_handlers_of_the_engine_pass_a_crash_on(
    tmp_path: Path, function: str, number: signal.Signals, words: str
) -> None:
    """Standard error has one line of JSON, with the stacks of the crashed thread and of the main thread."""
    ended = run_python(PROGRAM, str(tmp_path), function)
    assert ended.returncode == -number, ended.stderr
    line = json.loads(ended.stderr)
    assert (line["msg"], line["node"]) == (f"the server has crashed with {number.name}", 'node "1"')
    assert words in line["stack"] and f"in {function}" in line["stack"] and MARKER not in line["stack"]
    assert f"in {function}" in (tmp_path / "crash.new").read_text()


@pytest.mark.parametrize("number", [signal.SIGFPE, signal.SIGILL], ids=lambda number: number.name)
def test_the_other_signals_are_reported_without_a_data_directory(number: signal.Signals) -> None:
    """A server in memory has only its standard error."""
    program = PROGRAM.partition("folder =")[0] + "watch_for_crashes(Settings(run_in_memory=True), 'A')\n"
    ended = run_python(f"{program}signal.raise_signal({number.value})")
    assert ended.returncode == -number and f"crashed with {number.name}" in ended.stderr
    assert "in <module>" in ended.stderr


def test_an_embedded_database_reports_no_crash(tmp_path: Path) -> None:
    """The program keeps its own handler."""
    program = """if True:
        import signal, sys, pynori
        signal.signal(signal.SIGABRT, lambda *_: print("mine"))
        with pynori.open(sys.argv[1]) as db:
            db.collection("Notes").put({})
            signal.raise_signal(signal.SIGABRT)
    """
    ended = run_python(program, str(tmp_path))
    assert (ended.returncode, ended.stdout, ended.stderr) == (0, "mine\n", "")

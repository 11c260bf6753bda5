"""Users' programs work under gevent, freezegun and Celery, and pass the type checkers. Each has its own process."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest

import pynori
from tests.waiting import wait_until

PROGRAMS = Path(__file__).parent / "programs"
ROOT = Path(__file__).parents[3]


@pytest.fixture(autouse=True)
def own_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(PROGRAMS), prepend=os.pathsep)
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))  # for gunicorn's control socket


def run(*arguments, **options):
    process = subprocess.run([sys.executable, *arguments], capture_output=True, text=True, **options)
    assert process.returncode == 0 and "Traceback" not in process.stderr, process.stdout + process.stderr


@contextmanager
def running(command, **options):
    with subprocess.Popen([sys.executable, "-m", *command.split()], start_new_session=True, **options) as process:
        try:
            yield
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.parametrize(("address", "patched_before"), [("shop", "import"), ("shop", "open"), ("mem://", "use")])
def test_greenlets_share_an_embedded_database(address, patched_before):
    run("-m", "greenlets", address, patched_before)


def test_greenlets_share_a_joined_folder():
    with pynori.open("shop"):
        run("-m", "greenlets", "shop", "use")


def test_greenlets_share_a_server(url):
    run("-m", "greenlets", url, "use")


@pytest.mark.parametrize(
    ("steps", "reason"),
    [
        ("patch_all(thread=False); open('mem://').query('from A')", "but not threading"),
        ("patch_all(select=False); open('mem://').query('from A')", "but not select"),
        (
            "db = open('mem://'); db.query('from A'); patch_all(); db.collection('A', unique=['a']).put({})",
            "before pynori.open",
        ),
    ],
)
def test_patches_that_cannot_work_are_refused(steps, reason):
    program = f"""
import os
from gevent.monkey import patch_all
from pynori import errors, open
try:
    {steps}
except errors.PynoriError as error:
    assert {reason!r} in str(error)
    os._exit(0)  # Threads from before the patch cannot end cleanly.
raise SystemExit("it was accepted")
"""
    run("-c", program)


@pytest.mark.parametrize(("flag", "patch_first"), [("", ""), ("--preload", ""), ("--preload", "yes")])
def test_gevent_workers_of_gunicorn_share_a_folder(flag, patch_first, monkeypatch):
    def order(number):
        with closing(HTTPConnection(*listener.getsockname(), timeout=120)) as connection:
            connection.request("POST", f"/{number}")
            return connection.getresponse().read()

    monkeypatch.setenv("PATCH_FIRST", patch_first)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = f"gunicorn -k gevent -w 2 -t 0 -b fd://{listener.fileno()} {flag} shop"
        with ThreadPoolExecutor(6) as clients, running(command, pass_fds=[listener.fileno()]):
            assert list(clients.map(order, range(48))) == [b"1"] * 48


def test_prefork_workers_of_celery_share_a_folder():
    Path("queue").mkdir()
    run("-m", "jobs")
    with running("celery -A jobs worker --pool prefork -c 2 --prefetch-multiplier 12 --without-mingle"):
        wait_until(lambda: not any(Path("queue").glob("*.celery.msg")))  # The worker holds the folder by now.
        with pynori.open("shop") as db:
            wait_until(lambda: db.collection("Orders").count("found = 1") == 12)


@pytest.mark.parametrize("first_use", ["before", "inside"])
def test_times_are_stored_and_compared_under_freezegun(first_use):
    run("-m", "frozen", first_use)


@pytest.mark.parametrize("table", ["polars.DataFrame(rows.query())", "rows.query().to_pandas()"])
def test_the_first_table_under_freezegun_does_not_crash_in_the_import_of_pandas(table):
    program = f"""
import freezegun, polars, pynori
rows = pynori.open("mem://").collection("Rows")
rows.put(dict(day="2026-01-01"))
with freezegun.freeze_time("2020-01-01"):
    assert {table}.shape == (1, 2)
"""
    run("-W", "error::RuntimeWarning", "-c", program)


def test_mypy_accepts_a_program():
    run("-m", "mypy", "--follow-imports=silent", PROGRAMS / "typed.py", cwd=ROOT)


def test_pyright_accepts_a_program(monkeypatch):
    monkeypatch.setenv("PYRIGHT_PYTHON_IGNORE_WARNINGS", "1")  # It would look for a newer version.
    run("-m", "pyright", "--pythonpath", sys.executable, PROGRAMS / "typed.py", cwd=ROOT)


def test_puts_and_gets_work_after_a_partial_patch():
    patch = "from gevent.monkey import patch_all; patch_all(thread=False)"
    run("-c", patch + "; import pynori; db = pynori.open('mem://'); db.put('a/1', {'x': 1}); assert db.get('a/1')")


def test_close_releases_a_folder_at_once_under_gevent(tmp_path):
    program = """
from gevent import monkey
monkey.patch_all()
import fcntl, os, sys, pynori
with pynori.open(sys.argv[1]) as db:
    db.put("things/1", {})
fcntl.flock(os.open(sys.argv[1], os.O_RDONLY), fcntl.LOCK_EX | fcntl.LOCK_NB)
"""
    run("-c", program, tmp_path / "db")

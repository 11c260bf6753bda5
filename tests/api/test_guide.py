"""Runs the examples of the guide, and compares what each prints with the `text` block that follows it."""

import io
import re
import shlex
import subprocess
import sys
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any

import pytest

import pynori
from tests.api.neighbours.test_neighbours import run as run_python
from tests.api.neighbours.test_neighbours import running
from tests.api.test_verbs import run as run_command
from tests.embed.compile import ROOT
from tests.waiting import wait_until

EXAMPLE = re.compile(r"```(python|sh)\n(.*?)```(?:\n\n```text\n(.*?)```)?", re.DOTALL)
PAGES = (
    "index.md",
    "python.md",
    "finding.md",
    "updating.md",
    "transactions.md",
    "changing-classes.md",
    "migrations.md",
    "asyncio.md",
    "job-queue.md",
    "monthly-report.md",
    "data-frames.md",
    "from-sqlalchemy.md",
)
FOLDER_PAGES = ("search.md", "from-mongodb.md")


@pytest.fixture(autouse=True)
def empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def read_page(name: str) -> str:
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def save_files(text: str) -> None:
    """Save each example in Python under the name in its first line."""
    for kind, code, _ in EXAMPLE.findall(text):
        if kind == "python":
            Path(code.split()[1]).write_text(code, encoding="utf-8")


def run_examples(text: str) -> dict[str, Any]:
    """Run the examples of a page as one program, and return its variables."""
    names: dict[str, Any] = {"__name__": "__main__"}
    for kind, code, shown in EXAMPLE.findall(text):
        if kind == "sh":
            run_command(*shlex.split(code)[1:])
            continue
        with redirect_stdout(io.StringIO()) as printed:
            exec(code, names)
        assert printed.getvalue() == shown, code
    if "db" in names:
        names["db"].close()
    return names


@pytest.mark.parametrize("name", PAGES + FOLDER_PAGES)
def test_a_page_prints_what_it_shows(name: str) -> None:
    run_examples(read_page(name))


@pytest.mark.parametrize("name", PAGES)
def test_a_page_prints_the_same_with_a_server(name: str, url: str) -> None:
    run_examples(read_page(name).replace('"shop"', repr(url)))


def test_the_page_about_testing() -> None:
    names = run_examples(read_page("python-testing.md").partition("## Code that is given a database")[2])
    with pynori.open("mem://") as db:
        names["test_cheap_products"](db)


def test_an_application_s_tests_never_write_to_its_real_database(monkeypatch: pytest.MonkeyPatch) -> None:
    """No test runs if a plugin has imported the application before conftest.py."""
    save_files(read_page("application.md").partition("## 3.")[0])
    save_files(read_page("python-testing.md").partition("## Code that is given a database")[0])
    monkeypatch.setenv("SHOP_DATABASE", "real")
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    command = [sys.executable, "-m", "pytest"]
    isolated = subprocess.run(command, capture_output=True, text=True)
    assert "2 passed" in isolated.stdout, isolated.stdout + isolated.stderr
    assert not Path("real").exists()
    imported_early = subprocess.run([*command, "-p", "store"], capture_output=True, text=True)
    assert imported_early.returncode != 0 and "has opened the real database" in imported_early.stderr
    with pynori.open("real", create=False) as db:
        assert db.collections() == {}


def test_the_page_about_celery() -> None:
    *_, (_, commands, _), (_, query, shown) = EXAMPLE.findall(read_page("celery.md"))
    save_files(read_page("celery.md"))
    sender, worker = commands.splitlines()
    run_python(*sender.split()[1:])
    with pynori.open("shop") as db, running(worker.removesuffix("&")):
        wait_until(lambda: "total" in db.collection("Orders")["1-A"])
        assert run_command(*shlex.split(query)[1:]).stdout == shown

"""Runs the examples of the guide, and compares what each prints with the `text` block that follows it."""

import io
import re
import shlex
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
    names = run_examples(read_page("python-testing.md"))
    with pynori.open("mem://") as db:
        names["test_cheap_products"](db)


def test_the_page_about_celery() -> None:
    *files, (_, commands, _), (_, query, shown) = EXAMPLE.findall(read_page("celery.md"))
    for _, code, _ in files:
        Path(code.split()[1]).write_text(code, encoding="utf-8")
    sender, worker = commands.splitlines()
    run_python(*sender.split()[1:])
    with pynori.open("shop") as db, running(worker.removesuffix("&")):
        wait_until(lambda: "total" in db.collection("Orders")["1-A"])
        assert run_command(*shlex.split(query)[1:]).stdout == shown

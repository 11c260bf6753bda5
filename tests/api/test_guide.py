"""Runs the examples of the guide, and compares what each prints with the `text` block that follows it."""

import io
import re
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any

import pytest

import pynori
from tests.embed.compile import ROOT

EXAMPLE = re.compile(r"```(python|sh)\n(.*?)```(?:\n\n```text\n(.*?)```)?", re.DOTALL)
PAGES = (
    "python.md",
    "finding.md",
    "updating.md",
    "transactions.md",
    "changing-classes.md",
    "migrations.md",
    "asyncio.md",
)


@pytest.fixture(autouse=True)
def empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def read_page(name: str) -> str:
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def run_examples(text: str) -> dict[str, Any]:
    """Run the Python blocks of a page as one program, and return its variables."""
    names: dict[str, Any] = {"__name__": "__main__"}
    for kind, code, shown in EXAMPLE.findall(text):
        assert kind == "python", code
        with redirect_stdout(io.StringIO()) as printed:
            exec(code, names)
        assert printed.getvalue() == shown, code
    if "db" in names:
        names["db"].close()
    return names


@pytest.mark.parametrize("name", PAGES)
def test_a_page_prints_what_it_shows(name: str) -> None:
    run_examples(read_page(name))


@pytest.mark.parametrize("name", PAGES)
def test_a_page_prints_the_same_with_a_server(name: str, url: str) -> None:
    run_examples(read_page(name).replace('"shop"', repr(url)))


def test_the_page_about_testing() -> None:
    names = run_examples(read_page("python-testing.md"))
    with pynori.open("mem://") as db:
        names["test_cheap_products"](db)

"""Every example of the Python guide and the tutorial, the reference, and the sample application's tests."""

import os
import re
import shlex
import sys
import tomllib
from pathlib import Path
from typing import Any

import pytest

import pynori
from pynori.testing import reference
from tests.api.test_verbs import run as run_verb
from tests.embed.compile import ROOT, run


@pytest.mark.filterwarnings("ignore:the restore left out")
@pytest.mark.parametrize("place", ["folder", "server"])
def test_the_page(place: str, url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As it stands, and with the address of a server in the place of the folder."""
    monkeypatch.chdir(tmp_path)
    names: dict[str, Any] = {"__name__": "__main__"}
    for kind, block in re.findall(r"```(\w*)\n(.*?)```", (ROOT / "docs/python.md").read_text(), re.DOTALL):
        if kind == "python":
            exec(block if place == "folder" else block.replace('"shop"', repr(url)), names)
        elif place == "folder":
            for line in block.replace("http://127.0.0.1:8080/Shop", url).splitlines():
                run_verb(*shlex.split(re.sub(r" > [\w.]+$", "", line))[1:])
    names["db"].close()
    with pynori.open("mem://") as db:
        names["test_cheap_products"](db)


def test_the_page_of_expressions() -> None:
    names: dict[str, Any] = {"__name__": "__main__"}
    for block in re.findall(r"```python\n(.*?)```", (ROOT / "docs/expressions.md").read_text(), re.DOTALL):
        exec(block, names)
    names["db"].close()


def test_the_tutorial(url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    names: dict[str, Any] = {"__name__": "__main__"}
    text = (ROOT / "docs/tutorial.md").read_text().replace("http://127.0.0.1:8080/Chores", url)
    for kind, block in re.findall(r"```(\w*)\n(.*?)```", text, re.DOTALL):
        if kind == "python":
            exec(block, names)
        else:
            run_verb(*shlex.split(block)[1:])
    with pynori.open("mem://") as db:
        names["test_a_new_task_is_open"](db)


def test_the_reference_is_that_of_the_docstrings() -> None:
    """After a change: python -m pynori.testing.reference > docs/python-reference.md"""
    assert (ROOT / "docs/python-reference.md").read_text() == reference.page()


def test_the_fixtures_leave_nothing(tmp_path: Path) -> None:
    """The tests of the sample pass with the plugin that the package names, without a warning and without a file."""
    (plugin,) = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["entry-points"]["pytest11"].values()
    done = run(
        "env", f"TMPDIR={tmp_path}", f"XDG_CACHE_HOME={tmp_path}", "PYTEST_DISABLE_PLUGIN_AUTOLOAD=1", sys.executable,
        "-B", "-m", "pytest", "-c", os.devnull, "-p", plugin, "-p", "no:cacheprovider", str(ROOT / "examples/chores"),
        directory=tmp_path,
    )  # fmt: skip
    assert "3 passed in" in done.stdout and not done.stderr, done.stdout + done.stderr
    assert list(tmp_path.iterdir()) == []


def test_the_page_of_schemas() -> None:
    (block,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/schemas.md").read_text(), re.DOTALL)
    exec(block, {"__name__": "__main__"})

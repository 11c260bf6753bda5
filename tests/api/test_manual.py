"""Every example of the Python guide and the tutorial, the reference, and the sample application's tests."""

import re
import shlex
from pathlib import Path
from typing import Any

import pytest

import pynori
from tests.api.test_verbs import run as run_verb
from tests.embed.compile import ROOT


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


def test_the_page_of_schemas() -> None:
    (block,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/schemas.md").read_text(), re.DOTALL)
    exec(block, {"__name__": "__main__"})

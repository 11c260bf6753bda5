"""Every example of the rules of the Python API and the tutorial, the reference, and the sample application's tests."""

import re
import shlex
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

import pynori
from pynori.drill.launcher import LaunchedServer
from tests.api.test_verbs import run as run_verb
from tests.embed.compile import ROOT
from tests.servers import ANY_PORT_URL


@pytest.mark.filterwarnings("ignore:the restore left out")
@pytest.mark.parametrize("place", ["folder", "server"])
def test_the_page(place: str, url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """As it stands, and with the address of a server in the place of the folder."""
    monkeypatch.chdir(tmp_path)
    names: dict[str, Any] = {"__name__": "__main__"}
    for kind, block in re.findall(r"```(\w*)\n(.*?)```", (ROOT / "docs/python-rules.md").read_text(), re.DOTALL):
        if kind == "python":
            exec(block if place == "folder" else block.replace('"shop"', repr(url)), names)
        elif place == "folder":
            for line in block.replace("http://127.0.0.1:8080/Shop", f"{url}-copy").splitlines():
                run_verb(*shlex.split(re.sub(r" > [\w.]+$", "", line))[1:])
    names["db"].close()


def test_the_page_of_expressions() -> None:
    names: dict[str, Any] = {"__name__": "__main__"}
    for block in re.findall(r"```python\n(.*?)```", (ROOT / "docs/expressions.md").read_text(), re.DOTALL):
        exec(block, names)
    names["db"].close()


def run_examples(text: str, names: dict[str, Any]) -> None:
    """Run the code and the commands of a page, except those that start servers."""
    for kind, block in re.findall(r"```(\w*)\n(.*?)```", text, re.DOTALL):
        if kind == "python":
            exec(block, names)
        elif not block.startswith("pynori serve"):
            for line in block.splitlines():
                run_verb(*shlex.split(line)[1:])


def test_the_tutorial(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    names: dict[str, Any] = {"__name__": "__main__"}
    text = (ROOT / "docs/tutorial.md").read_text()
    with ExitStack() as stack:
        servers = []
        for port in (8080, 8081, 8082):
            server = LaunchedServer("--url", ANY_PORT_URL, "--data-dir", tmp_path / str(port), cwd=ROOT)
            servers.append(stack.enter_context(server))
            text = text.replace(f"http://127.0.0.1:{port}", server.url)
        monkeypatch.setenv("PYNORI_URL", servers[0].url)
        before, after = text.split("Now kill the first server.")
        run_examples(before, names)
        servers[0].kill()
        run_examples(after, names)
    with pynori.open("mem://") as db:
        names["test_a_new_task_is_open"](db)


def test_the_page_of_schemas() -> None:
    (block,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/schemas.md").read_text(), re.DOTALL)
    exec(block, {"__name__": "__main__"})


def test_the_example_of_explain() -> None:
    section = (ROOT / "docs/indexes.md").read_text().split("## How a selection runs")[1].split("\n## ")[0]
    (block,) = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
    names: dict[str, Any] = {}
    exec(block, names)
    names["db"].close()


def test_the_example_of_compression(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (block,) = re.findall(r"```python\n(.*?)```", (ROOT / "docs/compression.md").read_text(), re.DOTALL)
    monkeypatch.chdir(tmp_path)
    exec(block, {})

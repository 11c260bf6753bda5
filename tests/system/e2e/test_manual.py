"""The manual's examples: commands and queries of its pages run as they stand, in the order of the page."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.ports import free_port

ROOT = Path(__file__).resolve().parents[3]
DEFAULT_URL = "http://127.0.0.1:8080"
# Matches a block of shell commands, a block of RQL, or a query in backticks within a line. The last kind counts only if
# it names an index or a collection that begins with a capital letter or @.
EXAMPLE = re.compile(r"```(sh|rql)\n(.*?)```|`(from (?:[A-Z@]|index )[^`]+)`", re.DOTALL)
SAMPLE_PAGES = (
    "documents", "queries", "full-text", "indexes", "query-rules", "analyzers", "csharp", "javascript", "clients",
    "attachments", "counters", "expiration", "time-series", "revisions", "concepts", "modelling", "reports",
)  # fmt: skip
# The pages whose examples go on with the servers of another page.
CONTINUED_BY = {"cluster": ("replication", "cluster-rules")}
SERVE = re.compile(r"^pynori serve --url (\S+)", re.MULTILINE)
# This precedes the commands of a page. It stops at the first error, ends background servers on exit, and defines
# `ready`, which waits until a server responds.
PRELUDE = """
set -eu
trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
curl() { command curl --silent --show-error --fail-with-body "$@"; echo; }
ready() { until command curl -k --silent -o /dev/null "$1/health/quick"; do sleep 0.2; done; }
"""


def page(name: str) -> str:
    return (ROOT / "docs" / f"{name}.md").read_text(encoding="utf-8")


def perform(commands: str, url: str, directory: Path) -> None:
    """Run the lines of a page in a folder, with the server at `url` or those that they start."""
    program = directory / "bin" / "pynori"
    program.parent.mkdir(exist_ok=True)
    program.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m pynori "$@"\n', encoding="utf-8")
    program.chmod(0o755)
    environment = {
        **os.environ,
        "PATH": f"{program.parent}:{Path(sys.executable).parent}:{os.environ['PATH']}",
        "PYTHONPATH": f"{ROOT}:{ROOT / 'ext'}",
        "PYNORI_URL": url,
    }
    script = ["bash", "-c", PRELUDE + commands]
    done = subprocess.run(script, cwd=directory, env=environment, capture_output=True, text=True, timeout=400)
    assert done.returncode == 0, f"{commands}\n{done.stdout}\n{done.stderr}"


def test_the_examples_about_the_sample_work(serve, tmp_path: Path) -> None:
    """Each command ends with 0, and each query has a result."""
    with serve("--sample", "--RunInMemory=true") as server:
        for name in SAMPLE_PAGES:
            for kind, block, in_line in EXAMPLE.findall(page(name)):
                if kind == "sh":
                    perform(block.replace(DEFAULT_URL, server.url), server.url, tmp_path)
                    continue
                query = block or in_line
                print(query)  # shown when the server refuses it
                asked = {"Query": query, "WaitForNonStaleResults": True}
                assert server.call("POST", "/databases/Sample/queries", asked)["Results"], query


@pytest.mark.parametrize(
    "name",
    [
        "backup",
        "cluster",
        "diagnosis",
        "dumps",
        "encryption",
        "etl",
        "etl-verify",
        "import",
        "key-value-operations",
        "monitoring",
        "moving-data",
        "operating",
        "security",
        "tenants",
        "tls",
        "tokens",
    ],
)
def test_the_examples_of_a_page_work(tmp_path: Path, name: str) -> None:
    """Its commands, which start their own servers, all end with 0."""
    port, rpc_port = free_port(), free_port()
    blocks = []
    text = "".join(map(page, (name, *CONTINUED_BY.get(name, ()))))
    for _, block, _ in EXAMPLE.findall(text):
        blocks += [block, *(f"ready {url}" for url in SERVE.findall(block))]
    perform(
        "\n".join(blocks).replace(":8080", f":{port}").replace(":6000", f":{rpc_port}"),
        f"http://127.0.0.1:{port}",
        tmp_path,
    )

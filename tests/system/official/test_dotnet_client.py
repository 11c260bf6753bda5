"""The official .NET client, unmodified, against real server processes: the C# programs of `dotnet/`.

`ci/test-data dotnet` installs the client. With PYNORI_PEER_URL, the scenarios for one node run against the server at
that address instead, such as RavenDB, to check what they expect.
"""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.access.conftest import started
from tests.servers import RestartableServer, nodes  # noqa: F401  (a fixture)
from tests.system.official.csharp import CSHARP, PROGRAM_SECONDS_MAX, needs_dotnet, run_csharp
from tests.system.official.manual import first_program
from tests.system.official.scenarios import Ask, answering

FOLDER = Path(__file__).parent / "dotnet"
SUBJECTS = [
    "Sessions", "Queries", "Indexes", "Definitions", "Patches", "Changes", "Vectors", "Carried", "Series", "Backups",
    "Dumps", "Restores", "Subscriptions",
]  # fmt: skip

pytestmark = needs_dotnet


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """All sources as one file, which is compiled once. The using directives of Program.cs come first."""
    sources = sorted(FOLDER.glob("*.cs"), key=lambda path: (path.stem != "Program", path.name))
    joined = tmp_path_factory.mktemp("dotnet") / "all.cs"
    joined.write_bytes(b"".join(b'#line 1 "%b"\n%b' % (path.name.encode(), path.read_bytes()) for path in sources))
    return joined


@pytest.fixture(scope="module")
def client(program: Path, server_url: str) -> Iterator[Ask]:
    """Start the C# program once, and yield a function that runs one subject's scenarios and returns the printed
    lines.
    """
    with answering(CSHARP, program, "-", os.environ.get("PYNORI_PEER_URL", server_url)) as ask:
        yield ask


@pytest.mark.parametrize("subject", SUBJECTS)
def test_scenarios(subject: str, client: Ask) -> None:
    """Every scenario of the file runs and holds."""
    lines = client(subject)
    scenarios = re.findall(r"public static [\w ]+ (\w+)\(", (FOLDER / f"{subject}.cs").read_text(encoding="utf-8"))
    assert sorted(lines) == sorted(f"passed {name}" for name in scenarios), "\n".join(lines)


def test_failover(program: Path, nodes: list[RestartableServer]) -> None:  # noqa: F811
    """Reads, writes, notifications and operations go on when the client's node is killed, and the node catches up."""
    by_url = {node.url: node for node in nodes}
    command = ["timeout", str(PROGRAM_SECONDS_MAX), CSHARP, program, "Failover", *by_url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as client:
        for order, obey in (("kill", RestartableServer.kill), ("start", RestartableServer.start)):
            line = client.stdout.readline()
            assert line.startswith(order), line + client.stdout.read()
            obey(by_url[line.split()[1]])
            print("done", file=client.stdin, flush=True)
        assert client.stdout.read() == "passed ThePreferredNodeDies\n"


def test_certificates(program: Path, certificates, monkeypatch: pytest.MonkeyPatch) -> None:
    """The client makes, edits, deletes and registers a certificate, and works with it."""
    monkeypatch.setenv("CLIENT_CERTIFICATE", str(certificates.server_pfx_path))
    monkeypatch.setenv("SSL_CERT_FILE", str(certificates.authority_path))
    with started(certificates) as node:
        assert run_csharp(program, "Certificates", node.url) == "passed ATenantComesAndGoes\n"


def test_the_first_program_of_the_manual(store, tmp_path: Path) -> None:
    """It prints what the page says."""
    assert run_csharp(first_program("csharp", store, tmp_path / "first.cs")) == "Ada\n"

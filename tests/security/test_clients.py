"""A secured server through the fixtures, our own client, the command line and the three official clients."""

import json
import queue
import subprocess
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from click.testing import CliRunner

import pynori
from pynori import errors
from pynori.cli import exit_codes
from pynori.cli.main import VERBS, cli
from pynori.testing.plugin import pynori_store, pynori_url  # noqa: F401
from pynori.testing.server import LocalServer
from tests.secured import Certificates
from tests.system.official.csharp import needs_dotnet, run_csharp
from tests.system.official.node import needs_node, node_modules  # noqa: F401

# ruff: noqa: F811
HERE = Path(__file__).parent


@pytest.fixture(scope="module")
def pynori_server() -> Iterator[LocalServer]:
    with LocalServer(secured=True) as server:
        yield server


def test_our_client(pynori_url: str, certificates: Certificates) -> None:
    """The client takes its certificates from the environment unless keywords name others, and explains each refusal."""
    with pynori.open(pynori_url) as db:
        db.put("a", {"Text": "x" * 300_000})
        assert len(db.get("a")["Text"]) == 300_000
    for keywords, error, words in (
        ({"certificate": certificates.server_pfx_path}, errors.Forbidden, certificates.server.certificate.thumbprint),
        ({"authority": certificates.authority_path}, errors.NodesNotReachable, "issuer's certificate as the authority"),
        ({"certificate": certificates.authority_path}, errors.InvalidArgument, "private key is missing"),
        ({"certificate": certificates.admin.pem().decode()}, errors.InvalidArgument, "not its content$"),
    ):
        with pytest.raises(error, match=words):
            pynori.open(pynori_url, **keywords)
    with pytest.raises(errors.NodesNotReachable, match="Use an https address"):
        pynori.open(pynori_url.replace("https", "http"))


def test_each_verb_that_asks_a_server_takes_a_certificate() -> None:
    """A verb that calls `server_at` or `database_at` has the options for TLS."""
    verbs = [cli.get_command(click.Context(cli), name) for name in VERBS]
    for verb in [subcommand for group in verbs for subcommand in getattr(group, "commands", {"": group}).values()]:
        names = {parameter.name for parameter in verb.params}
        if {"url", "server_at", "database_at"} & {*names, *verb.callback.__code__.co_names}:
            assert {"certificate", "authority"} <= names, verb.callback.__module__


def test_client_certificates_on_the_command_line(pynori_url: str, tmp_path: Path, monkeypatch) -> None:
    """One is made, used, listed, removed and registered again. No file is overwritten."""
    url, _, database = pynori_url.rpartition("/")
    monkeypatch.chdir(tmp_path)

    def verb(words: str, code: int = 0) -> str:
        result = CliRunner().invoke(cli, words, env={"PYNORI_URL": url}, catch_exceptions=False)
        assert result.exit_code == code, result.output
        return result.output

    with pynori.open(pynori_url) as db:
        db.put("users/1", {}, collection="Users")
    query = f"query {pynori_url} 'from Users' --certificate app.pfx"
    verb("certificate add app", exit_codes.WRONG_USAGE)
    verb(f"certificate add app --read {database} --password p")
    verb(f"certificate add app --read {database}", exit_codes.CONFLICT)
    assert "needs a password" in verb(query, exit_codes.FAILED)
    verb(f"{query} --certificate-password p")
    verb("certificate list --certificate app.pem --certificate-password p", exit_codes.NOT_ALLOWED)
    thumbprint = json.loads(verb("certificate show app.pem --json"))["thumbprint"]
    assert f"app ({database}: Read)" in verb("certificate list").partition(thumbprint)[2]
    verb(f"certificate remove {bytes.fromhex(thumbprint).hex(':')}")
    verb("certificate remove app", exit_codes.NOT_FOUND)
    verb(f"{query} --certificate-password p", exit_codes.NOT_ALLOWED)
    verb("certificate add again --file app.pem --clearance operator")
    verb(f"copy {pynori_url} folder --certificate app.pem --certificate-password p")
    verb("certificate create")
    verb("certificate create", exit_codes.CONFLICT)
    assert "neither a host name" in verb("certificate renew --host https://a:8080", exit_codes.FAILED)
    verb(f"certificate replace certificates/server.pfx --url {url.replace('https', 'http')}", exit_codes.WRONG_USAGE)
    assert all(path.stat().st_mode & 0o077 == 0 for path in tmp_path.rglob("*.[pk][efx][mxy]"))


def test_the_official_python_client(pynori_store, tmp_path: Path, monkeypatch) -> None:
    """A session, and a WebSocket whose certificate the client compares with the one that the server names."""
    for variable in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):  # requests would prefer them to the store's authority
        monkeypatch.delenv(variable, raising=False)
    monkeypatch.chdir(tmp_path)  # the client writes changes.log
    heard = queue.Queue()
    watched = pynori_store.changes().for_document("a")
    watched.subscribe(heard.put)
    watched.ensure_subscribe_now()
    with pynori_store.open_session() as session:
        session.store({"Name": "Ada"}, "a")
        session.save_changes()
    assert heard.get(timeout=60).key == "a"


@needs_node
def test_the_official_node_client(pynori_url: str, pynori_server: LocalServer, node_modules: Path) -> None:
    """A WebSocket, a bulk insert and a query."""
    files = pynori_server.certificate, pynori_server.authority
    command = ["node", HERE / "client.cjs", node_modules, *pynori_url.rsplit("/", 1), *files]
    assert subprocess.check_output(command, timeout=120) == b"users/0 500\n"


@needs_dotnet
def test_the_official_dotnet_client(pynori_url: str, pynori_server: LocalServer) -> None:
    """The .NET client does the same as the Node client, with the certificate as a PFX file."""
    pfx = Path(pynori_server.certificate).with_suffix(".pfx")
    output = run_csharp(HERE / "client.cs", *pynori_url.rsplit("/", 1), pfx, pynori_server.authority)
    assert output == "users/0 500\n"

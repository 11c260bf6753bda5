"""What newer versions of Python have changed does not change what Pynori accepts."""

import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner

import pynori
from pynori.api.values import moment_of
from pynori.cli.main import Verbs
from pynori.documents.series.times import time_of
from pynori.documents.time_rules import ticks_of_due_date
from pynori.errors import InvalidArgument
from pynori.runtime.net.client_context import create_client_context
from pynori.runtime.time.timestamps import parse_formatted, parse_timestamp


@pytest.mark.parametrize("time", ["24:00:00", "24:00", "00.5", "00:30.5", "00:00:00+00:90", "00:00:00+00:00:00.5"])
def test_what_only_some_versions_accept_is_not_a_timestamp(time):
    text = f"2024-01-24T{time}"
    assert moment_of(text) is None
    assert ticks_of_due_date(text) is None
    with pytest.raises(InvalidArgument, match="2024-01-24T"):
        time_of(text)


@pytest.mark.parametrize(
    ("text", "usual"),
    [
        ("2024-01-24", "2024-01-24T00:00:00"),
        ("2024-W04-3t23", "2024-01-24T23:00:00"),
        ("2024-01-24T23:24:24.1234567Z", "2024-01-24T23:24:24.123456+00:00"),
        ("2024-01-24T23:24:24.Z", "2024-01-24T23:24:24+00:00"),
        ("2024-01-24T23:24:24,5+02", "2024-01-24T23:24:24.500000+02:00"),
        ("2024-01-24 23:24:24:123", "2024-01-24T23:24:24.123000"),
        ("2024-01-24 23:24:24 -0530", "2024-01-24T23:24:24-05:30"),
        ("20240124T232424123Z", "2024-01-24T23:24:24.123000+00:00"),
    ],
)
def test_a_timestamp_has_the_value_that_python_3_11_gives_it(text, usual):
    assert parse_timestamp(text).isoformat() == usual


def test_a_format_with_an_offset_needs_one():
    assert parse_formatted("2024 +01:00", "%Y %z").isoformat() == "2024-01-01T00:00:00+01:00"
    assert parse_formatted("2024 %z", "%Y %%z").year == 2024
    with pytest.raises(ValueError, match="2024"):
        parse_formatted("2024", "%Y%z")


def test_an_import_takes_the_same_formats(tmp_path):
    (tmp_path / "times.csv").write_text("id,at\n1,2024-03-05 10:30:15\n")
    words = f"import {tmp_path}/times.csv --folder {tmp_path}/db --create --collection Times --date-format".split()
    assert "%k is not supported" in CliRunner().invoke(Verbs(), [*words, "%F %k:%M:%S"]).output
    assert CliRunner().invoke(Verbs(), [*words, "%F %T"]).exit_code == 0
    with pynori.open(tmp_path / "db") as db:
        assert [row["at"] for row in db.collection("Times")] == ["2024-03-05T10:30:15.0000000"]


def test_an_authority_without_a_key_usage_is_trusted(tmp_path):
    issue = "openssl req -x509 -nodes -newkey ed25519"
    for options in (
        "-subj /CN=authority -keyout ca.key -out ca.pem",
        "-subj /CN=localhost -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key",
    ):
        subprocess.run(f"{issue} {options}".split(), cwd=tmp_path, check=True, capture_output=True)
    server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(tmp_path / "server.pem", tmp_path / "server.key")
    client = create_client_context(tmp_path / "ca.pem")
    near, far = socket.socketpair()
    with near, far, ThreadPoolExecutor() as pool:
        accepted = pool.submit(server.wrap_socket, far, server_side=True)
        with client.wrap_socket(near, server_hostname="localhost") as connection, accepted.result():
            assert connection.getpeercert()["issuer"] == ((("commonName", "authority"),),)

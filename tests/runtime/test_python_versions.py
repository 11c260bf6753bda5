"""What newer versions of Python have changed does not change what Pynori accepts."""

import socket
import ssl
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from click.testing import CliRunner
from pynori_core.documents import key_of

import pynori
from pynori.api.names import collection_of_id
from pynori.api.values import moment_of
from pynori.cli.main import Verbs
from pynori.documents.series.times import time_of
from pynori.documents.time_rules import ticks_of_due_date
from pynori.errors import InvalidArgument
from pynori.letters import has_newer_character, to_lower, to_upper
from pynori.runtime.net.client_context import create_client_context
from pynori.runtime.time.timestamps import parse_formatted, parse_timestamp
from pynori.text.filters import lower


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


def test_python_lowers_each_character_as_the_engine_does():
    characters = [chr(code) for code in range(1, 0x20000) if not 0xD800 <= code < 0xE000]
    assert [each for each in characters if lower(each).encode() != key_of(each)] == []
    assert lower("\ua7cb\ud800") == "\ua7cb\ud800"  # The first has a lower case from Unicode 16 on.


@pytest.mark.parametrize(
    ("collection", "id"),
    [("\ua7cbx", "\ua7cbx/7"), ("A\ua7cb", "a\ua7cb/7"), ("ΠΕΛ", "ΠΕΛ/7"), ("İller", "i\u0307ller/7"), ("Éa", "éa/7")],
)
def test_a_collection_has_the_ids_that_python_3_11_gives_it(collection, id):
    with pynori.open("mem://") as db:
        db.collection(collection).put({}, id=7)
        assert db.get(id) is not None


def test_an_id_names_the_collection_that_it_does_in_python_3_11():
    assert [collection_of_id(id) for id in ("\u0264x/1", "éa/1", "ßa/1")] == ["\u0264x", "Éa", "SSa"]
    assert collection_of_id("\ua7cbx/1") is None


def test_the_table_of_newer_characters_is_that_of_unicode_14():
    newer = [character for character in map(chr, range(sys.maxunicode + 1)) if has_newer_character(character)]
    assert len(newer) == 829_768
    changed = [character for character in map(chr, range(0x20000)) if to_lower(character) != character]
    assert len(changed) == 1_433
    assert to_lower("A\u03a3\U00010d70") == "a\u03c2\U00010d70"
    assert to_upper("a\u0264ß") == "A\u0264SS"
    assert to_lower(b"A\xff") == b"a\xff"


def test_rules_of_a_collection_with_a_newer_letter_are_those_of_every_version():
    with pynori.open("mem://") as db:
        collection = db.collection("\ua7cbone", unique=["e"])
        collection.set_schema({"required": ["e"]})
        collection.put({"e": 1})
        assert "Unique/_one/e-bb86c0d3" in str(db.indexes())
        with pytest.raises(pynori.errors.SchemaViolation):
            collection.put({})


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

"""Copies and exports from a secured server reveal nothing that their caller has not asked for, or may not see."""

from pathlib import Path

from click.testing import CliRunner

from pynori.cli.main import cli
from pynori.runtime.files.zstd import zstd
from pynori.security.files import write_private
from pynori.security.keys import Key
from tests.access.conftest import Node, started
from tests.encrypted import KEY, MARKER, files_with

ZSTD = b"\x28\xb5\x2f\xfd"  # begins each piece of a backup


def run(node: Node, token: str, *words: object, code: int = 0) -> str:
    environment = {
        "PYNORI_URL": node.url,
        "PYNORI_CLIENT_TOKEN": token,
        "PYNORI_CLIENT_AUTHORITY": str(node.certificates.authority_path),
    }
    result = CliRunner().invoke(cli, list(map(str, words)), env=environment, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.output


def test_only_an_operator_copies_passwords(certificates, tmp_path: Path) -> None:
    with started(certificates) as node:
        node.create("own")
        string = {"Type": "Sql", "Name": "pg", "FactoryName": "Npgsql", "ConnectionString": f"Password={MARKER}"}
        node.root.call("PUT", "/databases/own/admin/connection-strings", string)
        admin, operator = node.bearer(own="Admin").token, node.bearer("Operator").token
        words = ("copy", f"{node.url}/own", tmp_path / "own")
        assert "--allow-partial" in run(node, admin, *words, code=4)
        run(node, admin, *words, "--allow-partial")
        for caller, has_password in ((node.user(own="Admin"), False), (node.root, True)):
            stream = caller.send("POST", "/databases/own/admin/backup/stream", {"AllowPartial": True}).read()
            pieces = (zstd.ZstdDecompressor().decompress(ZSTD + rest) for rest in stream.split(ZSTD)[1:])
            assert any(MARKER.encode() in piece for piece in pieces) == has_password
        run(node, operator, "copy", f"{node.url}/own", f"{node.url}/again")
        assert "pg" in node.root.call("GET", "/admin/databases?name=again")["SqlConnectionStrings"]


def test_an_encrypted_database_stays_encrypted(certificates, tmp_path: Path) -> None:
    write_private(master := tmp_path / "master.key", Key.generate().text().encode())
    write_private(key := tmp_path / "vault.key", KEY.text().encode())
    with started(certificates, data_dir=tmp_path / "data", master_key_path=master) as node:
        operator = node.bearer("Operator").token
        run(node, operator, "database", "create", "vault", "--key-file", key)
        node.root.call("PUT", "/databases/vault/docs?id=a", {"Text": MARKER}, 201)
        export = ("export", "--database", "vault", "-o", tmp_path / "vault.jsonl")
        assert "--in-the-clear" in run(node, operator, *export, code=2)
        run(node, operator, *export, "--output-key-file", key)
        importing = ("import", tmp_path / "vault.jsonl", "--dump-key-file", key, "--database")
        assert "--in-the-clear" in run(node, operator, *importing, "plain", "--create", code=2)
        run(node, operator, *importing, "vault")
        copy = ("copy", f"{node.url}/vault")
        for target in (f"{node.url}/new", tmp_path / "folder"):
            run(node, operator, *copy, target, "--target-key-file", key)
        assert node.root.call("GET", "/databases/new/docs?id=a")["Results"][0]["Text"] == MARKER
        assert node.root.call("GET", "/databases?name=new")["IsEncrypted"]
        assert not files_with(tmp_path)

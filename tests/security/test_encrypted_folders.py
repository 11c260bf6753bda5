"""`pynori.open` and the verbs work on encrypted folders with their keys, and say so when one is missing."""

import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner

import pynori
from pynori.cli.main import Verbs
from pynori.errors import InvalidArgument, WrongKey
from pynori.security.keys import Key
from tests.compat.make_encrypted import GOLDEN
from tests.encrypted import KEY, MARKER, files_with

VAULT = "data/Databases/Vault"


def run(line: str, code: int = 0) -> str:
    result = CliRunner().invoke(Verbs(), line, catch_exceptions=False)
    assert result.exit_code == code, result.output
    return result.output


@pytest.fixture
def golden(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The working folder has the golden data directory, and its key."""
    monkeypatch.chdir(tmp_path)
    Path("key").write_text(KEY.text())
    Path("data").mkdir()
    subprocess.run(["tar", "-xf", GOLDEN, "-C", "data"], check=True)


def test_open_with_a_key(tmp_path: Path) -> None:
    """Documents, indexes and definitions are unreadable. Who joins the holder needs the key too."""

    def refuses_others() -> None:
        for key in (None, Key.generate()):
            with pytest.raises(WrongKey, match="the files are encrypted"):
                pynori.open(tmp_path, key=key)

    query = f"from Notes where {MARKER} = '{MARKER}'"
    with pynori.open(tmp_path, key=KEY.secret, scan_first=False) as db, pynori.open(tmp_path, key=KEY.text()) as joined:
        joined.collection("Notes").put({MARKER: MARKER})
        assert len(db.query(query)) == 1 and files_with(tmp_path) == []
        refuses_others()
    refuses_others()
    with pynori.open(tmp_path, key=KEY, scan_first=False) as db:
        assert len(db.query(query)) == 1
    assert files_with(tmp_path, KEY.secret) == [] and (tmp_path / "indexes.json").exists()
    with pytest.raises(InvalidArgument, match="44 characters"):
        pynori.open(tmp_path, key="")


@pytest.mark.usefixtures("golden")
def test_verbs_on_the_golden_files() -> None:
    """Each verb reads them with the master key or the database's key."""
    assert "pass --master-key-file" in run("check data", 1)
    assert "pass --key-file or" in run(f"inspect {VAULT} doc notes/2", 1)
    assert KEY.text() not in run(f"check data --key-file {KEY.text()}", 2)
    assert "2, encrypted" in run(f"inspect {VAULT} header") and "DAMAGED" not in run(f"inspect {VAULT} journal")
    assert MARKER in run(f"inspect {VAULT} doc notes/2 --key-file key")
    assert "2 documents" in run("salvage data --out saved --in-the-clear --master-key-file key")
    run("key new next")
    run("key new next", 6)
    assert "would seal" in run("key change-master data --master-key-file key --new-key-file next --dry-run")
    run("key change-master data --master-key-file key --new-key-file next")
    assert "another master key" in run("check data --master-key-file key", 1)
    assert "another key" in run(f"compact {VAULT} --key-file next", 1)
    assert "notes/2" in run(f"query {VAULT} \"from Notes where Text = '{MARKER}'\" --key-file key")
    with pynori.open(VAULT, key=KEY, scan_first=False) as db:  # so that the verbs below have an index to read
        db.query("from Notes order by Text")
    inode = Path(VAULT, "data.pynori").stat().st_ino
    assert f"{VAULT}, which has" in run("compact data --master-key-file next --dry-run")
    assert Path(VAULT, "data.pynori").stat().st_ino == inode
    run("compact data --master-key-file next")
    assert run("check data --master-key-file next").count(": ok") == 3
    run(f"backup {VAULT} backups --snapshot --master-key-file next")
    run("restore backups restored --key-file key")
    assert run("check restored --key-file key").count(": ok") == 2
    run("copy restored same --key-file key")
    run("copy same plain --key-file key --in-the-clear")
    run("copy plain other --target-key-file next")
    assert MARKER * 900 in run("query other 'from Notes' --json --key-file next")
    assert {path.parts[0] for path in files_with(Path())} == {"saved", "plain"}


@pytest.mark.usefixtures("golden")
def test_salvage_without_headers_and_a_copy_of_the_seals() -> None:
    """The journals still tell a wrong key from the right one."""
    for name, offset in (("data", 0), ("data", 65_536), ("seals", 0)):
        with open(f"{VAULT}/{name}.pynori", "r+b") as file:
            file.seek(offset)
            file.write(b"damage" * 100)
    run("key new other")
    assert "not the one that was given" in run(f"salvage {VAULT} --out saved --in-the-clear --key-file other", 1)
    assert "2 documents" in run(f"salvage {VAULT} --out saved --in-the-clear --key-file key", 8)

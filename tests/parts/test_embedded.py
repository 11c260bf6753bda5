"""An embedded database has the parts of a server's, and a folder remembers their configuration."""

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import pynori
from pynori.documents.kinds import Kind
from pynori.errors import Corrupt, InvalidArgument
from tests.waiting import wait_until

EXPIRED = {"@metadata": {"@expires": "2020-01-01"}}


def test_expiration_and_revisions_in_a_folder(tmp_path: Path) -> None:
    """They hold from the call on, wake a watch, and go on at the next opening without any call."""
    with pynori.open(tmp_path) as db:
        db.put("old", EXPIRED)
        watch = db.watch(timeout=30)
        parts = db.backend.parts()
        parts.configure("Revisions", {"Default": {}})
        parts.configure("Expiration", {"DeleteFrequencyInSec": 3600})
        assert (next(watch).kind, parts.problems()) == ("delete", [])
        db.put("kept", {"n": 1})
        db.put("kept", {"n": 2})
        with closing(db.backend.snapshot()) as snapshot:
            assert snapshot.extension_count(Kind.REVISION, "kept") == 2
        with pytest.raises(InvalidArgument):
            parts.configure("Expiration", {"DeleteFrequencyInSec": 0})
        db.put("next", EXPIRED)
    with pynori.open(tmp_path) as db:
        wait_until(lambda: db.get("next") is None)
        assert db.backend.parts().configuration("Expiration")["DeleteFrequencyInSec"] == 3600


def test_a_damaged_configuration_is_named(tmp_path: Path) -> None:
    """The folder opens again once the file is deleted."""
    pynori.open(tmp_path).close()
    (tmp_path / "configuration.json").write_text("{")
    with pytest.raises(Corrupt, match=r"configuration\.json"):
        pynori.open(tmp_path)
    (tmp_path / "configuration.json").unlink()
    pynori.open(tmp_path).close()


def test_a_folder_without_configuration_loads_no_parts(tmp_path: Path) -> None:
    """Opening stays as quick as it is without them."""
    program = "import pynori, sys; pynori.open(sys.argv[1]).put('a', {}); sys.exit('pynori.parts' in sys.modules)"
    subprocess.run([sys.executable, "-c", program, tmp_path], check=True)


def test_backups_and_compactions_keep_the_configuration(tmp_path: Path) -> None:
    """A restored or compacted folder goes on expiring documents."""
    with pynori.open(tmp_path / "db") as db:
        db.backend.parts().configure("Expiration", {"MaxItemsToProcess": 7})
    for words in ("backup db backups", "restore backups restored", "compact restored"):
        subprocess.run([sys.executable, "-m", "pynori", *words.split()], cwd=tmp_path, check=True)
    with pynori.open(tmp_path / "restored") as db:
        assert db.backend.parts().configuration("Expiration")["MaxItemsToProcess"] == 7

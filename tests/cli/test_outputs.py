"""An output is as protected as its source, and a mistake in a name replaces no earlier output."""

import stat
from pathlib import Path

import pytest

import pynori
from pynori.cli import exit_codes
from tests.backup.test_commands import run
from tests.encrypted import KEY, MARKER, files_with

OUTPUTS = ["export --folder {} -o out.jsonl", "export --folder {} -o out.ravendbdump", "salvage {} --out out.jsonl"]


@pytest.fixture(autouse=True)
def folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("key").write_text(KEY.text())
    for name, key in (("shop", None), ("vault", KEY)):
        with pynori.open(name, key=key) as db:
            db.collection("Orders").put({"note": MARKER if key else "plain"}, id="orders/1")


@pytest.mark.parametrize("command", OUTPUTS)
def test_only_the_owner_can_read_an_output(command: str) -> None:
    *words, name = command.format("shop").split()
    Path(name).touch(0o644)
    run(*words, name)
    assert stat.S_IMODE(Path(name).stat().st_mode) == 0o600


@pytest.mark.parametrize("command", OUTPUTS)
def test_an_encrypted_database_is_not_written_in_the_clear_unasked(command: str, tmp_path: Path) -> None:
    words = [*command.format("vault").split(), "--key-file", "key"]
    output = Path(words[-3])
    assert "--output-key-file or --in-the-clear" in run(*words, code=exit_codes.WRONG_USAGE).output
    assert not output.exists()
    run(*words, "--output-key-file", "key", "--in-the-clear", code=exit_codes.WRONG_USAGE)
    run(*words, "--output-key-file", "key")
    assert not files_with(tmp_path)
    run("key", "decrypt", output, "--key-file", "key", "-o", plain := output.with_stem("plain"))
    run(*words, "--in-the-clear")
    for file in (plain, output):
        run("import", file, "--folder", file.stem, "--create")
        with pynori.open(file.stem) as db:
            assert db.get("orders/1")["note"] == MARKER


def test_standard_output_needs_the_same_choice() -> None:
    result = run("export", "--folder", "vault", "--key-file", "key", code=exit_codes.WRONG_USAGE)
    assert MARKER not in result.output


def test_a_cut_output_is_not_decrypted() -> None:
    run("export", "--folder", "shop", "-o", "sealed", "--output-key-file", "key")
    Path("sealed").write_bytes(Path("sealed").read_bytes()[:-1])
    run("key", "decrypt", "sealed", "--key-file", "key", "-o", "plain", code=exit_codes.FAILED)
    assert not Path("plain").exists()

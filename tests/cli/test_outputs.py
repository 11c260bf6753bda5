"""An output is as protected as its source, and a mistake in a name replaces no earlier output."""

import gzip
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


def test_an_export_is_what_its_name_says() -> None:
    run("export", "--folder", "shop", "-o", "out.jsonl.gz")
    assert gzip.decompress(Path("out.jsonl.gz").read_bytes()) == run("export", "--folder", "shop").stdout_bytes
    run("export", "--folder", "vault", "--key-file", "key", "-o", "sealed.jsonl.gz", "--output-key-file", "key")
    run("key", "decrypt", "sealed.jsonl.gz", "--key-file", "key", "-o", "plain.jsonl.gz")
    assert MARKER in gzip.decompress(Path("plain.jsonl.gz").read_bytes()).decode()
    for name, advice in (("out.CSV.gz", "query --csv"), ("out.parquet", "query --parquet"), ("out.zip", "Use .gz")):
        assert advice in run("export", "--folder", "shop", "-o", name, code=exit_codes.WRONG_USAGE).output
        assert not Path(name).exists()


def test_a_projection_is_not_imported_without_a_collection() -> None:
    Path("notes.csv").write_bytes(run("query", "shop", "from Orders select note", "--csv").stdout_bytes)
    words = ("import", "notes.csv", "--folder", "copy", "--create")
    assert "Use --collection" in run(*words, code=exit_codes.FAILED).output
    run(*words, "--collection", "Orders")
    with pynori.open("copy") as db:
        assert db.collection("Orders").get("orders/1")["note"] == "plain"


def test_an_import_reports_a_subscription_that_delivers_again() -> None:
    with pynori.open("shop") as db:
        db.subscribe("unused", "Orders").close()
        with db.subscribe("mails", "Orders", timeout=0) as subscription:
            assert sum(map(len, subscription)) == 1
    run("export", "--folder", "shop", "-o", "shop.ravendbdump")
    words = ("import", "shop.ravendbdump", "--folder", "copy", "--create")
    output = run(*words, code=exit_codes.PARTLY_DONE).output
    assert "the position of subscription 'mails'" in output and "unused" not in output
    run(*words)  # The subscription exists now, and keeps its own position.


def test_standard_output_needs_the_same_choice() -> None:
    result = run("export", "--folder", "vault", "--key-file", "key", code=exit_codes.WRONG_USAGE)
    assert MARKER not in result.output


def test_a_cut_output_is_not_decrypted() -> None:
    run("export", "--folder", "shop", "-o", "sealed", "--output-key-file", "key")
    Path("sealed").write_bytes(Path("sealed").read_bytes()[:-1])
    run("key", "decrypt", "sealed", "--key-file", "key", "-o", "plain", code=exit_codes.FAILED)
    assert not Path("plain").exists()

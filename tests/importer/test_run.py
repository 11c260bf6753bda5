"""Tests `pynori import` against a real server: counts, repeated runs, rejected rows, pipes and memory.

An import stores its rows in segments, here of three rows. Beside its input it keeps a state file and a ledger of the
ids that it gave to rows, so that a second run stores no row twice. The exit code is 8 when rows were rejected.
"""

import gzip
import json
import os
import resource
import subprocess
import sys
import tracemalloc
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from pynori import limits
from pynori.cli import import_rows
from pynori.cli.files import write_lines
from pynori.cli.main import cli
from pynori.client.bulk_insert import bulk_insert
from pynori.client.http import HttpClient
from pynori.drill.launcher import LaunchedServer
from pynori.importer.resume import digest

ROOT = Path(__file__).resolve().parents[2]
PROGRAM = [sys.executable, "-m", "pynori"]


class Shop:
    """A database, and a file to import into it."""

    def __init__(self, client: HttpClient, file: Path) -> None:
        self.client = client
        self.file = file
        self.where = ["--database", "shop", "--url", client.url]

    def write(self, *numbers: object) -> None:
        self.file.write_text("".join(f'{{"n":{number}}}\n' for number in numbers))

    def run(self, *words: str, code: int = 0, suffix: str = "") -> str:
        """Import the file, or the one with `suffix` after its name. Assert the exit code, and return the output."""
        result = CliRunner().invoke(
            cli, ["import", f"{self.file}{suffix}", "--collection", "Rows", *self.where, *words]
        )
        assert result.exit_code == code, (result.output, result.exception)
        return result.output

    def interrupt(self) -> None:
        """Run until the second segment is stored, and not yet confirmed."""
        calls = []

        def store(*arguments: Any) -> None:
            bulk_insert(*arguments)
            calls.append(arguments)
            if len(calls) == 2:
                raise KeyboardInterrupt

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(import_rows, "bulk_insert", store)
            self.run(code=130)

    def documents(self, prefix: str = "rows/") -> dict[str, Any]:
        results = self.client.get_json(f"/databases/shop/streams/docs?startsWith={prefix}")["Results"]
        return {document.pop("@metadata")["@id"]: document for document in results}

    def numbers(self) -> list[int]:
        return sorted(document["n"] for document in self.documents().values())

    def recreate(self) -> None:
        self.client.call("DELETE", "/admin/databases", {"DatabaseNames": ["shop"], "HardDelete": True})
        self.client.call("PUT", "/admin/databases", {"DatabaseName": "shop"})


@pytest.fixture(scope="module")
def url() -> Iterator[str]:
    with LaunchedServer("--url", "http://127.0.0.1:0", "--RunInMemory=true", cwd=ROOT) as server:
        yield server.url


@pytest.fixture
def shop(url: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Shop]:
    monkeypatch.setattr(limits, "IMPORT_SEGMENT_ROWS", 3)
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    (tmp_path / "files").mkdir()
    with HttpClient(url) as client:
        prepared = Shop(client, tmp_path / "files" / "rows")
        prepared.recreate()
        yield prepared


@pytest.mark.parametrize("change", ["nothing", "database", "documents", "order", "torn ledger", "lost state"])
def test_each_row_once_after_an_interruption(shop: Shop, change: str) -> None:
    """Whatever has happened in between, no row is lost or doubled, and no file stays behind."""
    numbers = [1, 1, 2, 3, 3, 4, 5, 5]
    shop.write(*numbers)
    shop.interrupt()
    if change == "database":
        shop.recreate()
    elif change == "documents":
        for id in shop.documents():
            shop.client.call("DELETE", f"/databases/shop/docs?id={id}")
    elif change == "order":
        numbers = [1, 9, 5, 5, 4, 3, 3, 2, 1, 1]
        shop.write(*numbers)
    elif change == "torn ledger":
        with next(shop.file.parent.glob("*.import-ids-*")).open("a") as ledger:
            ledger.write('[["AAAA')
    elif change == "lost state":
        Path(f"{shop.file}.import-state.json").write_text("")
    assert ("Resuming after row 3" in shop.run()) == (change in ("nothing", "torn ledger"))
    assert shop.numbers() == sorted(numbers) and list(shop.file.parent.iterdir()) == [shop.file]


def test_another_file_of_the_same_size_and_time(shop: Shop) -> None:
    """A replaced file is not resumed as if its first rows were already stored."""
    shop.write(*range(1, 8))
    os.utime(shop.file, ns=(0, 0))
    shop.interrupt()
    shop.write(8, 9, *range(3, 8))
    os.utime(shop.file, ns=(0, 0))
    assert "2 rows of an earlier run are changed or gone" in shop.run(code=8)
    assert shop.numbers() == list(range(1, 10))


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ('{"n":"a b"}\n{"n":"c"}\nx\n', '{"n":"ab"}\n{ "n": "c" }\n'),
        ("n,v\na;b,1\nc,2\nx\n", 'n,v\n"a,b",1\n"c",2\n'),
        ('n,v\n"a,b",c\nc,d\nx\n', "n;v\na;b,c\nc;d\n"),
        ('n,v\n5",1\nc,2\nx\n', "n,v\n5,1\nc,2\n"),
    ],
)
def test_similar_rows_of_another_file_replace_nothing(shop: Shop, first: str, second: str) -> None:
    """Spaces, quotes and separators count within a value. Only the row with equal values keeps its id."""
    shop.file.write_text(first)
    shop.run("--text", code=8)
    shop.file.write_text(second)
    assert "1 rows are known" in shop.run("--text", code=8)
    assert len(set(shop.numbers())) == len(shop.numbers()) == 3


def test_other_options_keep_the_ids(shop: Shop) -> None:
    """The same text is the same row, although it now has other values."""
    shop.file.write_text("n,v\n1, a\n2\n")
    shop.run("--trim", "no", code=8)
    shop.run("--trim", "yes", code=8)
    assert list(shop.documents().values()) == [{"n": 1, "v": "a"}]


def test_another_database_in_between(shop: Shop) -> None:
    """It gets all rows, and the first database is not forgotten."""
    shop.write(*range(8))
    shop.interrupt()
    first_database = shop.where
    shop.where = [*first_database]
    shop.where[shop.where.index("--database") + 1] = "other"
    assert "another database" in shop.run("--create")
    shop.where = first_database
    assert shop.client.get_json("/databases/other/collections/stats")["Collections"]["Rows"] == 8
    shop.run()
    assert shop.numbers() == list(range(8))


def test_a_damaged_file_stores_nothing(shop: Shop) -> None:
    shop.file.write_text('[{"n":1},{"n":2},{"n":3},{"n":4} {"n":5}]')
    shop.run(code=1)
    assert not shop.documents() and list(shop.file.parent.iterdir()) == [shop.file]


def test_a_mended_file_doubles_nothing(shop: Shop) -> None:
    """This holds until the file has gone in whole. From then on, an import adds its rows again."""
    shop.file.write_text("n,v\n1,a\n2\n3,c\n")
    shop.run(code=8)
    shop.file.write_text('n;v\n1;"a"\n2;"b"\n3;"c"\n')
    assert "2 rows are known" in shop.run() and shop.numbers() == [1, 2, 3]
    shop.run()
    assert shop.numbers() == [1, 1, 2, 2, 3, 3]


def test_changed_rows_and_starting_over(shop: Shop) -> None:
    """The import deletes nothing, and says what is left of the earlier run."""
    shop.write(1, 2, "x")
    shop.run(code=8)
    shop.write(1, 3, "x")
    assert "remain, such as 'rows/2-A'" in shop.run(code=8)
    shop.run("--start-over", code=8)
    assert shop.numbers() == [1, 1, 2, 3, 3]


def test_the_receipts_of_a_run_are_read(shop: Shop) -> None:
    """Row 1 was stored and then edited, so it is skipped."""
    shop.file.write_text('{"id":1,"n":1}\n')
    bulk_insert(shop.client, "shop", [("rows/1", b'{"id":1,"n":2,"@metadata":{"@collection":"Rows"}}')])
    shop.run("--id-field", "id", code=1)
    name = digest(shop.client.get_json("/databases/shop/stats")["DatabaseId"], "rows")
    Path(f"{shop.file}.import-receipts-{name}").write_text('[[10066140191470552244],["rows/1"]]\n[[],[]]\n')
    shop.run("--id-field", "id")
    assert shop.numbers() == [2]


@pytest.mark.parametrize("version", [1, 2, 3])
def test_the_files_of_each_version_are_continued(shop: Shop, version: int) -> None:
    """An import resumes from the state files of each version, in which row 1 is confirmed and row 2 is not."""
    shop.write(1, 2, 3)
    os.utime(shop.file, ns=(0, 0))
    bulk_insert(
        shop.client, "shop", [(f"rows/{n}-A", b'{"n":%d,"@metadata":{"@collection":"Rows"}}' % n) for n in (1, 2)]
    )
    state = '{"target":"shop Rows ","file_size_bytes":24,"file_modified_ns":0,"rows":1,"stored":1,"rejected":0,'
    if version == 1:
        state += '"rejected_size_bytes":0,"ranges":[[2,2,"A"]]}'
    else:
        id = shop.client.get_json("/databases/shop/stats")["DatabaseId"]
        state += f'"version":2,"address":"","database_id":"{id}","options":"","last_id":"rows/1-A","refused":{{}}}}'
        assert digest("id", "rows") == "7c29f875a645c406"
        ledger = '[["QUKNKCXLz6ESKt+d","IgfPh8zQ6zpKR7mN"],["rows/1-A","rows/2-A"]]\n'
        if version == 3:
            state = state.replace('"version":2', '"version":3,"file_identity":"1 2"')
            ledger = '[["QUKNKCXLz6ESKt+dBztsTRCrdLUHO2xNEKt0tQ==","IgfPh8zQ6zpKR7mNLhVfOu3QjZYuFV867dCNlg=="],'
            ledger += '["rows/1-A","rows/2-A"]]\n'
        Path(f"{shop.file}.import-ids-{digest(id, 'rows')}").write_text(ledger)
    Path(f"{shop.file}.import-state.json").write_text(state)
    assert "3 documents stored" in shop.run() and shop.numbers() == [1, 2, 3]


def test_counts_say_what_happened(shop: Shop) -> None:
    shop.file.write_text("id,n\na,1\nb,2\n,\nc,3\n")
    assert "3 documents stored, 0 rows rejected, 1 empty rows skipped" in shop.run("--id-field", "id")
    shop.file.write_text("id,n\na,1\nb,5\nd,6\n")
    counts = "3 documents stored, 0 rows rejected, 1 documents were there already, 1 documents replaced"
    assert counts in shop.run("--id-field", "id", "--replace")


def test_rejected_rows_come_in_once_mended(shop: Shop) -> None:
    """They get the types of their table, also after a second rejection."""
    shop.file.write_text("n;zip\n1,5;01067\n2,5;10115;oops\n3;80331\n")
    shop.run("--decimal", "comma", code=8)
    shop.run(suffix=".rejected.jsonl", code=8)
    again = Path(f"{shop.file}.rejected.jsonl.rejected.jsonl")
    again.write_text(again.read_text().replace(";oops", ""))
    shop.run(suffix=".rejected.jsonl" * 2)
    assert shop.numbers() == [1.5, 2.5, 3] and {"n": 2.5, "zip": "10115"} in shop.documents().values()


@pytest.mark.parametrize("row", ["12", '"A"', '{"a": 1}'])
def test_data_with_the_fields_of_rejected_rows_is_data(shop: Shop, row: str) -> None:
    text = f'{{"line": 1, "reason": "late", "row": {row}, "n": 5}}\n'
    shop.file.write_text(text * 2)
    shop.run()
    assert CliRunner().invoke(cli, ["export", "-o", str(shop.file), *shop.where]).exit_code == 0
    shop.recreate()
    shop.run()
    assert list(shop.documents().values()) == [json.loads(text)] * 2


@pytest.mark.parametrize(("suffix", "mark"), [(".rejected.jsonl", ""), ("", '"@rejected":["rows.json"],')])
def test_rejected_rows_are_known_by_their_key_or_an_old_file_by_its_name(shop: Shop, suffix: str, mark: str) -> None:
    Path(f"{shop.file}{suffix}").write_text("{" + mark + '"line":2,"reason":"not a JSON object","row":"{\\"n\\":7}"}\n')
    shop.run(suffix=suffix)
    assert shop.numbers() == [7]


def test_a_row_that_is_corrected_in_both_files_is_stored_once(shop: Shop) -> None:
    shop.file.write_text("n,v\n1,a\n2,b,x\n")
    shop.run(code=8)
    rejected = Path(f"{shop.file}.rejected.jsonl")
    shop.run(suffix=".rejected.jsonl", code=8)
    again = Path(f"{rejected}.rejected.jsonl")
    again.write_text(again.read_text().replace("b,x", "b"))
    shop.run(suffix=".rejected.jsonl" * 2)
    shop.file.write_text("n,v\n1,a\n2,B\n")
    assert "--start-over" in shop.run(code=1)
    rejected.write_text(rejected.read_text().replace("b,x", "b"))
    shop.run(suffix=".rejected.jsonl", code=1)
    assert shop.numbers() == [1, 2]
    shop.run("--start-over")
    assert shop.numbers() == [1, 1, 2, 2]


def test_an_import_gives_no_advice_about_values_that_it_keeps(shop: Shop) -> None:
    """The dry run offers the options. What is in doubt stops both."""
    shop.file.write_text("n;zip;day\n1,5;01067;05.03.2024\n2,5;10115;06.03.2024\n")
    assert "--decimal comma" in shop.run("--dry-run") and "--" not in shop.run()
    shop.file.write_text("sku,price\nA,5\nB,6\n\nsku,stock\nC,700\n")
    assert "--type 'price=text'" in shop.run("--dry-run", code=1) and "line 5 has 'stock'" in shop.run(code=1)
    assert shop.numbers() == ["1,5", "2,5"]


@pytest.mark.parametrize("count", [1, 70, 200])
def test_an_interrupted_export_is_not_imported(shop: Shop, count: int) -> None:
    def lines() -> Iterator[bytes]:
        yield from (b'{"n":%d,"v":"%b"}' % (n, b"x" * 1_000) for n in range(count))
        raise KeyboardInterrupt

    with shop.file.open("wb") as file, pytest.raises(KeyboardInterrupt):
        write_lines(file, lines())
    assert "the export is incomplete" in shop.run(code=1) and not shop.documents()


def test_a_dry_run_changes_nothing(shop: Shop) -> None:
    """It shows the guesses, the first rows and the rejected ones, and sends no command to the terminal."""
    shop.file.write_bytes(gzip.compress(b"n;\x1b[2J\n1;a\n2\n"))
    said = shop.run("--dry-run")
    for words in (
        "CSV, gzip, utf-8, separator semicolon",
        "n: number",
        '{"n":1,',
        "line 3: 1 values",
        "\\u001b[2J: text",
    ):
        assert words in said
    assert not shop.documents() and list(shop.file.parent.iterdir()) == [shop.file]


def test_a_read_only_folder(shop: Shop, monkeypatch: pytest.MonkeyPatch) -> None:
    """The files of the import go to the user's own folder."""
    access = os.access  # permissions do not stop root
    monkeypatch.setattr(os, "access", lambda path, mode: path != shop.file.parent and access(path, mode))
    shop.write(*range(7), "x")
    shop.interrupt()
    assert os.environ["XDG_STATE_HOME"] in shop.run(code=8)
    assert shop.numbers() == list(range(7)) and list(shop.file.parent.iterdir()) == [shop.file]


def test_pipes(shop: Shop) -> None:
    """A table from a pipe is typed by all rows, and a pipe that has broken off is continued."""
    table = b"n,zip,pad\n" + b"".join(b"%d,1,%b\n" % (n, b"x" * 1_000) for n in range(1_200)) + b"1200,01,x\n"
    for name, content, code in (("-", table[:-6], 8), ("/dev/stdin", table, 0)):
        command = [*PROGRAM, "import", name, "--collection", "Rows", *shop.where]
        assert subprocess.run(command, cwd=ROOT, input=content).returncode == code
    assert shop.numbers() == list(range(1_201)) and {row["zip"] for row in shop.documents().values()} == {"1", "01"}


def test_whatever_was_exported_comes_back(shop: Shop) -> None:
    """That includes documents without a collection, unusual ids, and fields that look like MongoDB's."""
    ids = ["rows/a\xa0b", "rows/👩\u200d💻"]
    bulk_insert(shop.client, "shop", [(id, b'{"_id":{"$oid":"1"}}') for id in ids])
    assert CliRunner().invoke(cli, ["export", "-o", str(shop.file), *shop.where]).exit_code == 0
    shop.recreate()
    assert CliRunner().invoke(cli, ["import", str(shop.file), *shop.where]).exit_code == 0
    assert shop.documents() == {id: {"_id": {"$oid": "1"}} for id in ids}


def test_an_export_without_room_leaves_nothing(shop: Shop) -> None:
    """The older file of that name stays as it was."""
    bulk_insert(shop.client, "shop", [("rows/1", json.dumps({"n": "x" * 100_000}).encode())])
    shop.file.write_text("older")
    done = subprocess.run(
        [sys.executable, "-B", *PROGRAM[1:], "export", "-o", str(shop.file), *shop.where],
        cwd=ROOT, capture_output=True,
        preexec_fn=lambda: resource.setrlimit(resource.RLIMIT_FSIZE, (1_000, 1_000)),
    )  # fmt: skip
    assert done.returncode == 1 and b"File too large" in done.stderr
    assert list(shop.file.parent.iterdir()) == [shop.file] and shop.file.read_text() == "older"


def test_a_program_runs_an_import(shop: Shop) -> None:
    """ImportRun takes an open file."""
    shop.write(1, 2)
    with shop.file.open("rb") as source:
        import_rows.ImportRun(shop.client, shop.file, "shop", "Rows", "n").go(source, "jsonl", False)
    assert list(shop.documents()) == ["rows/1", "rows/2"]


@pytest.mark.parametrize(
    ("frame", "row"), [("n,v\n%s", "%d,%s\n"), ("%s", '{"n":%d,"v":"%s"}\n'), ("[%s{}]", '{"n":%d,"v":"%s"},')]
)
def test_memory_does_not_grow(shop: Shop, monkeypatch: pytest.MonkeyPatch, frame: str, row: str) -> None:
    """Ten times the rows take about the same memory."""
    monkeypatch.setattr(limits, "IMPORT_SEGMENT_ROWS", 500)
    monkeypatch.setattr(limits, "IMPORT_SAMPLE_SIZE_BYTES", 10_000)
    peaks = []
    for count in (1_500, 15_000):
        shop.file.write_text(frame % "".join(row % (n, "x" * 200) for n in range(count)))
        tracemalloc.start()
        try:
            shop.run()
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
    assert peaks[1] < 1.5 * peaks[0]

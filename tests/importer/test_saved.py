"""One table as programs save it and as people type it: equal documents, or a message that names the cause.

Each file in `saved/` was written from TABLE by the program in its name: pandas 3.1, Polars 2.2, DuckDB 2.0,
LibreOffice 7.4, psql 15 and mongoexport 100.13.
"""

import bz2
import csv
import gzip
import io
import itertools
import json
import lzma
from collections.abc import Callable
from pathlib import Path

import pytest

from pynori import limits
from pynori.importer.rows import BrokenFile
from pynori.runtime.files.zstd import zstd
from pynori.runtime.system.rand import SeededRand
from tests.importer.reading import read
from tests.published import published, why_skipped

SAVED = {path.name: path.read_bytes() for path in sorted(Path(__file__).with_name("saved").glob("[a-z]*"))}
RAVENDB = published("ravendb")
NAMES = ["id", "name", "zip", "age", "price", "member", "joined"]
TABLE = [
    [1, "Zoë Müller", "01067", 41, 1.5, True, "2024-03-05"],
    [2, 'O\'Neil, "Bob"', "10115", None, 1234.25, False, "2024-12-01"],
    [3, "José\nGarcía", "80331", 35, -0.75, True, "2024-07-21"],
]
DOCUMENTS = [dict(zip(NAMES, row, strict=True)) for row in TABLE]
EXPLAINED = {
    "libreoffice.csv": "--encoding",
    "libreoffice.ods": "OpenDocument",
    "libreoffice.xls": "save it as .xlsx",
    "pandas-columns.json": "orient='records'",
    "pandas-german.csv": "--encoding",
    "pandas-index.json": "orient='records'",
    "pandas-split.json": "orient='records'",
    "pandas-values.json": "the row is an array",
    "psql-aligned.txt": "line 5 looks wrapped",
    "psql-text.txt": "line 4 has a backslash",
}


@pytest.mark.parametrize("name", sorted(SAVED.keys() - EXPLAINED.keys()))
def test_programs_give_equal_documents(name: str) -> None:
    """The content alone tells how to read it. Only MongoDB's id and the index of pandas come on top."""
    for result in (read(SAVED[name], name), read(SAVED[name])):
        added = ("_id", "column1", "column2") if "mongo" in name or "index" in name else ()
        assert [{key: each[key] for key in each if key not in added} for each in result.documents] == DOCUMENTS
        assert result.ids == [f"rows/{each['_id']}" if "mongo" in name else "" for each in result.documents]
        assert not result.rejected


@pytest.mark.parametrize("name", EXPLAINED)
def test_other_files_are_explained(name: str) -> None:
    """An error, a note or the reason of a rejection says what to do."""
    try:
        result = read(SAVED[name], name)
        said = result.notes + "".join(result.rejected.values())
    except BrokenFile as error:
        said = str(error)
    assert EXPLAINED[name] in said


def test_files_in_a_code_page_are_read_once_it_is_named() -> None:
    assert read(SAVED["libreoffice.csv"], encoding="cp1252").documents == DOCUMENTS
    assert "--decimal comma" in read(SAVED["pandas-german.csv"], encoding="cp1252").notes


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32", "cp1252"])
def test_every_way_to_write_the_table(encoding: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Separator, line end, quotes, titles, empty rows and the size of the pieces make no difference."""
    monkeypatch.setattr(limits, "IMPORT_PIECE_SIZE_BYTES", 7)
    titles = ([], [["Members"]], [["Members, 2024"], []], [["Members", *[""] * 6], ["By", "Ada", *[""] * 5]])
    named = {"encoding": encoding} if encoding in ("utf-16-be", "cp1252") else {}  # These write no byte order mark.
    quotings = (csv.QUOTE_MINIMAL, csv.QUOTE_ALL)
    for separator, end, quoting, title in itertools.product(",;\t|", ("\n", "\r\n"), quotings, titles):
        text = io.StringIO()
        writer = csv.writer(text, delimiter=separator, lineterminator=end, quoting=quoting)
        writer.writerows([*title, NAMES, TABLE[0], [], *TABLE[1:], [""] * 7])
        result = read(text.getvalue().encode(encoding), **named)
        assert (result.documents, result.rejected) == (DOCUMENTS, {}), text.getvalue()
    for indent, between in itertools.product((None, 2), ("", "\n", "\r\n", "\r", ",\n")):
        objects = [json.dumps(each, ensure_ascii=False, indent=indent) for each in DOCUMENTS]
        for parts in (objects, [f"[{each}]" for each in objects]):
            result = read(between.join(parts).encode(encoding), **named)
            assert (result.documents, result.rejected) == (DOCUMENTS, {})


@pytest.mark.parametrize("compress", [gzip.compress, zstd.compress, bz2.compress, lzma.compress])
def test_compressed_files(compress: Callable[[bytes], bytes]) -> None:
    """Joined streams are read whole, and a cut one is an error."""
    packed = compress(SAVED["polars.jsonl"])
    assert read(packed * 2).documents == DOCUMENTS * 2
    with pytest.raises(BrokenFile, match="truncated"):
        read(packed[:-5])


def test_the_window_of_a_compressed_file_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """`zstd --long=28` is within the limit. A larger window is named as the cause, and padding ends no xz file."""
    text, padded = SAVED["polars.jsonl"], lzma.compress(SAVED["polars.jsonl"]) + bytes(4)
    packer = zstd.ZstdCompressor(options={zstd.CompressionParameter.window_log: 28})
    long = packer.compress(text) + packer.flush()
    assert read(long).documents * 2 == read(padded * 2).documents == DOCUMENTS * 2
    monkeypatch.setattr(limits, "IMPORT_WINDOW_SIZE_BYTES_MAX", 4 * limits.MIB)
    for packed in (long, padded):
        with pytest.raises(BrokenFile, match="IMPORT_WINDOW_SIZE_BYTES_MAX"):
            read(packed)


@pytest.mark.parametrize(
    ("encoding", "name"),
    [("cp1251", "Иванов"), ("cp1250", "Dvořák"), ("cp1252", "Müller"), ("mac-roman", "Müller"), ("cp850", "Köln"),
     ("gbk", "王小明"), ("shift-jis", "たなか"), ("shift-jis", "山田太郎"), ("euc-kr", "김민준")],
)  # fmt: skip
def test_other_code_pages_get_a_question(encoding: str, name: str) -> None:
    """No encoding is guessed."""
    content = f"n,name\n1,{name}\n".encode(encoding)
    with pytest.raises(BrokenFile, match=r"line 2 .* --encoding"):
        read(content)
    assert read(content, encoding=encoding).documents == [{"n": 1, "name": name}]


@pytest.mark.parametrize("frame", [b"n,name\n%b2,Jos\xe9\n", b'{"n":0}\n%b{"name":"Jos\xe9"}'])
def test_a_late_byte_of_another_encoding_names_its_line(frame: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "IMPORT_SAMPLE_SIZE_BYTES", 100)
    monkeypatch.setattr(limits, "IMPORT_PIECE_SIZE_BYTES", 50)
    content = frame % ((b"1,a\n" if frame.startswith(b"n") else b'{"n":1}\n') * 600)
    with pytest.raises(BrokenFile, match=r"line 602 is not UTF-8.* --encoding"):
        read(content)
    assert read(content, encoding="cp1252").documents[-1]["name"] == "José"


@pytest.mark.parametrize("form", [None, "csv", "jsonl"])
@pytest.mark.parametrize("encoding", ["utf-16-le", "utf-16-be"])
def test_utf_16_without_a_mark_gets_a_question(encoding: str, form: str | None) -> None:
    with pytest.raises(BrokenFile, match="--encoding"):
        read("n,name\n1,Ada\n".encode(encoding), form=form)


def test_a_byte_order_mark_wins_over_the_option() -> None:
    assert read("n,name\n1,Zoë\n".encode("utf-8-sig"), encoding="cp1252").documents == [{"n": 1, "name": "Zoë"}]


@pytest.mark.parametrize(
    ("content", "kind"),
    [(b'{"BuildVersion":54,"Docs":[]}', "RavenDB"), (b"<?xml?><a/>", "XML"), (bytes(range(256)), "binary")],
)
def test_other_kinds_are_named(content: bytes, kind: str) -> None:
    """None of them becomes a table or a document."""
    with pytest.raises(BrokenFile, match=kind):
        read(content)


@pytest.mark.skipif(not RAVENDB.is_dir(), reason=why_skipped(RAVENDB))
def test_files_of_ravendb() -> None:
    """Its dumps are named, whatever --format says. Its CSV gives the ids and nested values that it imports itself."""
    for path, form in itertools.product([*RAVENDB.glob("*dump"), *RAVENDB.glob("*backup")], (None, "json", "jsonl")):
        with pytest.raises(BrokenFile, match="RavenDB dump or backup"):
            read(path.read_bytes(), form=form)
    result = read((RAVENDB / "orders.csv").read_bytes())
    expected = json.loads((RAVENDB / "orders.csv.expected.json").read_bytes())["documents"]
    assert sorted(result.ids) == sorted(expected)
    assert [each["lines"] for each in result.documents] == [expected[id]["lines"] for id in result.ids]


@pytest.mark.parametrize("seed", range(3))
def test_damaged_files_never_crash(seed: int) -> None:
    """Whatever is cut out or put in, the result is valid JSON, a rejection with a reason, or BrokenFile."""
    rand = SeededRand(seed)
    inserts = [bytes([byte]) for byte in b"\"',;|\t\r\n \\{}[]:\0\xff#"] + [b"", b"\\ud800", b"@metadata", b"1e999"]
    for _ in range(400):
        content = bytearray(rand.pick(list(SAVED.values())))
        for _ in range(rand.between(1, 6)):
            at = rand.below(len(content) + 1)
            content[at : at + rand.pick([0, 0, 1, 9, 200])] = rand.pick(inserts)
        try:
            assert all(reason.encode() for reason in read(bytes(content)).rejected.values())
        except BrokenFile as error:
            assert str(error).encode()

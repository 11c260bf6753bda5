"""Recognizes file formats that the importer cannot read, so that its error can name them and say what to do instead."""

from __future__ import annotations

import re

from pynori.importer.rows import BrokenFile, DumpFile

_CONVERT = "save it as CSV or JSON lines"
_BINARY = (
    (rb"\xd0\xcf\x11\xe0", "an old (.xls) or encrypted Excel workbook; save it as .xlsx without a password, or as CSV"),
    (rb"PK\x03\x04.{26}mimetypeapplication/vnd\.oasis", "an OpenDocument file; save it as .xlsx or CSV"),
    (rb"ARROW1\x00", f"an Arrow file; {_CONVERT}, or as Parquet"),
    (rb"Obj\x01", f"an Avro file; {_CONVERT}"),
    (rb"SQLite format 3\x00", "an SQLite database; import the uncompressed file with pynori import FILE --table NAME"),
    (rb".{8}DUCK.\x00", f"a DuckDB database; choose a table and {_CONVERT}"),
    (rb"PGDMP\x01", "a PostgreSQL dump; restore it, and import a table from the database's URL"),
    (rb".{3}\x00._id\x00|\x6d\xe2\x99\x81", "BSON from mongodump; use mongoexport or bsondump"),
    (rb"PYNORI-BACKUP\n", "a Pynori backup; use pynori restore"),
    (rb"%PDF-", "a PDF document"),
    (rb"7z\xbc\xaf|Rar!\x1a|\x04\x22\x4d\x18|\x1f\x8b|.{257}ustar( {2})?\x00", "an archive; unpack it first"),
)
_TEXT = (
    (r"\s*<(\?xml|!(?i:doctype)|(?i:html|table)\b|\w+>\s*<)", f"XML or HTML; {_CONVERT}"),
    (r"[-\s]*-- (PostgreSQL database|MySQL|MariaDB) dump|(CREATE TABLE|INSERT INTO) ", f"SQL; {_CONVERT}"),
    (r"version \S+git-lfs", "a Git LFS pointer; get the data with: git lfs pull"),
)
_RAVENDB_DUMP = re.compile(
    r'\s*\{\s*"BuildVersion"\s*:\s*\d+\s*,\s*"(DatabaseRecord|Docs|RevisionDocuments|Tombstones|Conflicts|Indexes'
    r'|Identities|CompareExchange\w*|Counter\w+|Subscriptions|TimeSeries\w*|ReplicationHubCertificates)"\s*:\s*[\[{]'
)
_OLD_DUMP = re.compile(r'\s*\{\s*"(Docs|Indexes)"\s*:\s*\[')
_CONTROL = re.compile("[\0-\x08\x0e-\x19]")
_PROBE_LENGTH = 2_048


def refuse_binary(start: bytes) -> None:
    """Raises: BrokenFile when the first bytes are those of another kind of file."""
    for magic, kind in _BINARY:
        if re.match(magic, start, re.DOTALL):
            raise BrokenFile(f"this is {kind}")


def is_dump(start: str) -> bool:
    """Whether a text begins like a dump of RavenDB."""
    return bool(_RAVENDB_DUMP.match(start) or (_OLD_DUMP.match(start) and '"Raven-Entity-Name"' in start))


def refuse_dump(start: str) -> None:
    """Raise DumpFile for a RavenDB dump, because importing it as rows would lose the rest of its content."""
    if is_dump(start):
        raise DumpFile("this is a RavenDB dump or backup; use pynori import, or the route /smuggler/import")


def refuse_text(start: str) -> None:
    """Raise BrokenFile if text that is not JSON is evidently not a table either, such as XML, SQL or binary data."""
    probe = start[:_PROBE_LENGTH]
    for pattern, kind in _TEXT:
        if re.match(pattern, probe):
            raise BrokenFile(f"this is {kind}")
    if len(set(_CONTROL.findall(probe))) > 2 or 4 * probe.count("\0") > len(probe):
        raise BrokenFile(
            "this is a binary file; expected CSV, JSON, Excel or Parquet. Text in UTF-16 needs --encoding."
        )

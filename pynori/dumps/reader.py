"""Splits a dump into sections and elements, in one pass and in bounded memory.

A dump is one JSON object. Its members are *sections*, such as `Docs`, and a section is an array of objects, its
*elements*. An ordinary JSON parser cannot read it, because some elements are followed by raw bytes: the *content* of an
attachment, or a *segment* of a time series. FORMAT.md has the details.

`DumpReader` therefore scans the text itself, and yields each element as undecoded JSON. It keeps only a window of the
decompressed file in memory.
"""

from __future__ import annotations

import io
import re
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import IO

from pynori_core.bulk import object_end

from pynori import limits
from pynori.documents.contents import Content, new_hasher
from pynori.documents.series.times import time_of
from pynori.dumps.elements import CONTENT_MARK, ListedAttachment, Malformed, SegmentHead, decoded, metadata_of
from pynori.dumps.segments import read_segment
from pynori.errors import Corrupt, InvalidArgument, WrongKey
from pynori.importer.other_kinds import refuse_binary
from pynori.importer.rows import BrokenFile
from pynori.importer.source import peeked, unpacked
from pynori.security.keys import Key
from pynori.security.sealed import is_sealed, read_sealed

# No release of RavenDB has this build of 7.2, so it tells that a dump has the history of its documents (FORMAT.md).
OWN_BUILD_VERSION = 72_999
# Maps the name of each section to the item type by which the options include it.
SECTIONS = {
    "Docs": "Documents", "Results": "Documents", "CmpXchg": "CompareExchange", "Counters": "CounterGroups",
    "DocsDeletions": "Tombstones", "AttachmentsDeletions": "Tombstones", "Transformers": "Indexes",
    **{name: name for name in (
        "DatabaseRecord", "RevisionDocuments", "Tombstones", "Conflicts", "Indexes", "Identities", "CompareExchange",
        "CompareExchangeTombstones", "CounterGroups", "Subscriptions", "TimeSeriesDeletedRanges", "TimeSeries",
        "ReplicationHubCertificates", "Attachments",
    )},
}  # fmt: skip
_BLANKS = re.compile(rb"[ \t\r\n]*")
_NAME = re.compile(rb'"([^"\\]{1,100})"\s*:')
_SCALAR = re.compile(rb'"(?:[^"\\]|\\.)*"|[-+.\w]+')
_STRING_OR_LAST_COMMA = re.compile(rb'("(?:[^"\\]++|\\.)*+")|,(?=\s*[}\]])')
_TOKEN_SIZE_BYTES_MAX = 4_096  # of the name of a section, and of a value that is neither an object nor an array

# A fast path. It is given the text and an offset, consumes as many whole elements with their commas as it can, and
# returns the offset after them.
ShortCut = Callable[[bytes, int], int]


@contextmanager
def open_dump(file: IO[bytes], key: Key | None, on_piece: Callable[[], None] = lambda: None) -> Iterator[DumpReader]:
    """Decrypt and decompress a dump as needed, and yield its reader. `on_piece` is called before each read of the file.

    Any damage is raised as InvalidArgument with its cause, also while the reader is in use.
    """
    start, file = peeked(file, _TOKEN_SIZE_BYTES_MAX)
    try:
        if is_sealed(start):
            file = _decrypted(file, key)
        reader = DumpReader(unpacked(file), on_piece)
        try:
            yield reader
        except Malformed as error:
            raise reader.damaged(str(error)) from None
    except BrokenFile as error:
        raise InvalidArgument(str(error)) from None


def _decrypted(file: IO[bytes], key: Key | None) -> IO[bytes]:
    if key is None:
        raise BrokenFile("this file is encrypted, and no key was given")
    try:
        plain = read_sealed(file, key, "the dump")
        plain.peek(1)
    except (Corrupt, WrongKey) as error:
        raise BrokenFile(str(error)) from None
    return plain


def check_dump(file: IO[bytes], key: Key | None = None, check: Callable[[], object] = lambda: None) -> Counter[str]:
    """Verify a dump's compression, its JSON, its time series and the hashes of its attachments.

    Return the number of elements in each section. `check` is called for each element, and may raise to end the work.
    Raises the errors of `open_dump`.
    """
    counts = Counter[str]()
    with open_dump(file, key) as reader:
        for section in reader.sections():
            for text in reader.elements():
                check()
                counts[section if reader.content is None else "Attachments"] += 1
                with suppress(InvalidArgument):  # an import leaves that element out
                    metadata_of(text)
                    if section == "TimeSeries":
                        read_segment(b"".join(reader.raw), time_of(decoded(text, SegmentHead).place.baseline))
    return counts


class DumpReader:
    """Reads one dump. Iterate over `sections`, and for each of them over all `elements`.

    All methods may raise BrokenFile or Malformed.
    """

    def __init__(self, stream: io.BufferedReader, on_piece: Callable[[], None]) -> None:
        self._stream = stream
        self._on_piece = on_piece
        self._text = b""
        self._offset = 0  # The position in `_text`.
        self._passed_bytes = 0  # The bytes of the file before `_text`.
        self._section = ""
        self.is_legacy = True  # Whether the dump is of RavenDB 3.5, which writes no BuildVersion.
        self.is_own = False  # Whether Pynori has written the dump.
        self.on_element: Callable[[str, bytes], None] | None = None  # It gets the section and the JSON of each.
        # These two describe the element that was yielded last.
        self.content: Content | None = None  # Set if the element announces the content of an attachment.
        self.raw: Iterator[bytes] = iter(())  # The raw bytes that follow the element.

    def damaged(self, why: str) -> BrokenFile:
        place = f" in '{self._section}'" if self._section else ""
        return BrokenFile(f"the dump is damaged{place}, at unpacked byte {self._passed_bytes + self._offset:,}: {why}")

    def sections(self) -> Iterator[str]:
        self._open()
        while self._peek() != b"}":
            self._section = self._token(_NAME, "the name of a section")[1].decode(errors="replace")
            if self._peek() in b"[{":
                yield self._section
            else:
                value = self._token(_SCALAR, "a value")[0]
                if self._section == "BuildVersion":
                    self.is_legacy = value.isdigit() and (int(value) < 40 or 1_000 <= int(value) < 40_000)
                    self.is_own = value == b"%d" % OWN_BUILD_VERSION
            self._pass_comma(b"}")
        self._offset += 1
        if self._skip_blanks():
            raise self.damaged("more bytes follow its end")

    def elements(self, short_cut: ShortCut | None = None) -> Iterator[bytes]:
        """Yield the JSON of each element of the current section, except those that `short_cut` consumes.

        Raw bytes that the caller does not read from `raw` are skipped.
        """
        if self._peek() == b"{":
            yield self._element()
            return
        self._offset += 1
        while self._peek() != b"]":
            if short_cut is not None:
                self._offset = short_cut(self._text, self._offset)
            if self._peek() != b"]":
                text = self._element()
                self._look_for_bytes(text)
                yield text
                for _ in self.raw:
                    pass
                self._pass_comma(b"]")
        self._offset += 1

    def _element(self) -> bytes:
        text = self._object()
        if self.on_element is not None:
            self.on_element(self._section, text)
        return text

    def _open(self) -> None:
        self._read_on()
        start = self._text = self._text.removeprefix(b"\xef\xbb\xbf")
        first = re.match(rb'\s*\{\s*"(\w+)"', start)
        if first is None or first[1].decode() not in ("BuildVersion", *SECTIONS):
            raise BrokenFile(_what_else(start))
        self._offset = start.index(b"{") + 1

    def _read_on(self) -> bool:
        """Drop the consumed text and read more. Return False at the end of the file.

        The text at least doubles, so that a long element is not searched for its end again and again.
        """
        self._on_piece()
        rest = self._text[self._offset :]
        try:
            piece = self._stream.read(max(limits.DUMP_PIECE_SIZE_BYTES, len(rest)))
        except Corrupt as error:
            raise BrokenFile(str(error)) from None
        self._passed_bytes += self._offset
        self._text, self._offset = rest + piece, 0
        return bool(piece)

    def _cut_short(self) -> BrokenFile:
        size_bytes = self._passed_bytes + len(self._text)
        return BrokenFile(f"the dump is truncated: it ends in '{self._section}', after {size_bytes:,} unpacked bytes")

    def _skip_blanks(self) -> bool:
        """Skip white space, and return False if the file has ended."""
        while blanks := _BLANKS.match(self._text, self._offset):
            self._offset = blanks.end()
            if self._offset < len(self._text) or not self._read_on():
                break
        return self._offset < len(self._text)

    def _peek(self) -> bytes:
        if self._text[self._offset : self._offset + 1] <= b" " and not self._skip_blanks():
            raise self._cut_short()
        return self._text[self._offset : self._offset + 1]

    def _pass_comma(self, closing: bytes) -> None:
        if self._peek() == b",":
            self._offset += 1
        elif self._peek() != closing:
            raise self.damaged(f"a comma or {closing.decode()} is missing")

    def _token(self, pattern: re.Pattern[bytes], what: str) -> re.Match[bytes]:
        while len(self._text) - self._offset < _TOKEN_SIZE_BYTES_MAX and self._read_on():
            pass
        found = pattern.match(self._text, self._offset, self._offset + _TOKEN_SIZE_BYTES_MAX)
        if found is None:
            raise self.damaged(f"{what} is missing") if b"}" in self._text[self._offset :] else self._cut_short()
        self._offset = found.end()
        return found

    def _object(self) -> bytes:
        """Consume one JSON object and return its text. In indexes and the record, remove RavenDB's trailing commas."""
        if self._peek() != b"{":
            raise self.damaged("an element is not an object")
        while (end := object_end(self._text, self._offset)) < 0:
            if len(self._text) - self._offset >= limits.DUMP_ELEMENT_SIZE_BYTES_MAX:
                limit = f"DUMP_ELEMENT_SIZE_BYTES_MAX ({limits.DUMP_ELEMENT_SIZE_BYTES_MAX})"
                raise self.damaged(f"an element does not end within {limit}")
            if not self._read_on():
                raise self._cut_short()
        text, self._offset = self._text[self._offset : end], end
        return _STRING_OR_LAST_COMMA.sub(rb"\1", text) if self._section in ("Indexes", "DatabaseRecord") else text

    def _look_for_bytes(self, text: bytes) -> None:
        """Set `content` and `raw` for an element that is followed by raw bytes."""
        self.content = None
        try:
            if self._section == "TimeSeries":
                size_bytes = decoded(text, SegmentHead).size
                if size_bytes > limits.DUMP_SEGMENT_SIZE_BYTES_MAX:
                    raise self.damaged(f"{size_bytes:,} bytes is not a valid segment size")
                self.raw = self._bytes(size_bytes)
            elif self._section in ("Docs", "RevisionDocuments") and _announces_content(text):
                self.content = decoded(text, ListedAttachment).content
                self.raw = self._verified(self.content)
        except InvalidArgument as error:
            raise self.damaged(str(error)) from None

    def _bytes(self, size_bytes: int) -> Iterator[bytes]:
        while size_bytes:
            if self._offset == len(self._text) and not self._read_on():
                raise self._cut_short()
            piece = self._text[self._offset : self._offset + size_bytes]
            self._offset += len(piece)
            size_bytes -= len(piece)
            yield piece

    def _verified(self, content: Content) -> Iterator[bytes]:
        hasher = new_hasher()
        for piece in self._bytes(content.size_bytes):
            hasher.update(piece)
            yield piece
        if hasher.digest() != content.digest:
            raise self.damaged(f"the content of an attachment does not match its hash {content.hash}")


def _announces_content(text: bytes) -> bool:
    return CONTENT_MARK in text and metadata_of(text).export_type == "Attachment"


def _what_else(start: bytes) -> str:
    """Return the error message for a file that does not begin like a dump, with a guess at what it is."""
    if not start.strip():
        return "the file is empty"
    if b'{"BuildVersion"'.startswith(start):
        return "the dump is truncated at its beginning"
    if start.startswith(b"PK\x03\x04"):
        return "this is a zip file, not a dump. If it is a RavenDB snapshot, restore it there and export it."
    refuse_binary(start)
    if re.search(rb"[\x01-\x08\x0e-\x1d]", start[:_TOKEN_SIZE_BYTES_MAX]):
        return "this is not a dump, or RavenDB has encrypted it. Export it there without an EncryptionKey."
    return "this is not a RavenDB dump. For CSV and JSON files, use pynori import or the route /import."

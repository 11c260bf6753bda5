"""The XML parts of an Excel workbook (ECMA-376), read as streams.

openpyxl's own reader keeps something of every row, holds a whole cell however large, and knows only the usual paths and
the transitional namespaces. Here parts are found by their relationships, and names are matched without their prefix,
so Strict Open XML reads the same. Only the shared strings and the cell formats stay in memory.

python-calamine cannot take this module's place, because it holds a sheet as a full grid: two cells in a file of 2 KB,
A1 and Z1000000, took 850 MB. It also rounds integers beyond 2**53, gives a formula without a result as an empty cell,
and hides the formats by which a postcode keeps its zeros.
"""

from __future__ import annotations

import posixpath
import zipfile
from array import array
from collections.abc import Callable, Iterator
from typing import IO, Final, NamedTuple
from urllib.parse import unquote
from xml.parsers import expat

from openpyxl.utils.cell import column_index_from_string

from pynori import limits
from pynori.importer.rows import BrokenFile, too_long
from pynori.letters import to_lower

Attributes = dict[str, str]
ROWS_MAX, COLUMNS_MAX = 1_048_576, 16_384  # Excel's own limits
_DEPTH_MAX: Final = 100  # of elements; a workbook needs about ten
_NAMES_MAX: Final = 10_000  # different names of elements and attributes, which the parser remembers
_ELEMENTS_MAX: Final = 200_000  # sheets, relationships or formats of one part; Excel allows 65,490 formats
_NOT_A_WORKBOOK: Final = "this is a zip archive, not an .xlsx workbook; unpack it first, or pipe it from unzip -p"


class SheetPart(NamedTuple):
    name: str
    is_visible: bool
    path: str


class Cell(NamedTuple):
    """A cell that has a value or a formula."""

    column: int  # from 0
    type: str  # as the file has it: n, s (a shared string), str, inlineStr, b, d (ISO 8601) or e (an error)
    style: int
    value: str


class Workbook:
    """An open workbook. Raises BrokenFile, and for a damaged file the errors of zipfile, expat and int()."""

    def __init__(self, file: IO[bytes]) -> None:
        self._archive = zipfile.ZipFile(file)
        self._parts = {to_lower(part.filename.replace("\\", "/")): part for part in self._archive.infolist()}
        self._held_bytes = 0
        main = dict(self._relationships("").values()).get("officeDocument", "xl/workbook.xml")
        if main.endswith(".bin"):
            raise BrokenFile("this is a binary Excel workbook (.xlsb); save it as .xlsx or CSV")
        elements = self._elements(main, "workbook", "workbook/workbookPr", "sheets/sheet")
        if not elements:
            raise BrokenFile(_NOT_A_WORKBOOK)
        related = self._relationships(main)
        self.is_1904 = any(element.get("date1904") in ("1", "true") for _, element in elements)  # the year of day 0
        self.sheets: list[SheetPart] = []
        for _, element in elements:
            relationship_id = next((element[key] for key in element if key.endswith(":id")), "")
            kind, path = related.get(relationship_id, ("", ""))
            if kind == "worksheet":
                self.sheets.append(SheetPart(element["name"], element.get("state", "visible") == "visible", path))
        paths = dict(related.values())
        styles = self._elements(paths.get("styles", "xl/styles.xml"), "numFmts/numFmt", "cellXfs/xf")
        self.custom_formats = {
            int(element["numFmtId"]): element["formatCode"] for name, element in styles if name == "numFmt"
        }
        self.format_ids = [int(element.get("numFmtId", 0)) for name, element in styles if name == "xf"]  # by style
        self._strings = bytearray()  # all shared strings, one after the other
        self._string_ends = array("Q", [0])  # their offsets in `_strings`
        self._read_strings(paths.get("sharedStrings", "xl/sharedstrings.xml"))

    def shared_string(self, index: int) -> str:
        if not 0 <= index < len(self._string_ends) - 1:
            raise ValueError(f"there is no shared string {index}")
        return self._strings[self._string_ends[index] : self._string_ends[index + 1]].decode()

    def rows(self, sheet: SheetPart) -> Iterator[tuple[int, list[Cell]]]:
        """The number and the cells of each row that has any."""
        reader = _SheetReader()
        for _ in self._parse(sheet.path, reader.start, reader.end, reader.text):
            yield from reader.rows
            reader.rows.clear()

    def _relationships(self, path: str) -> dict[str, tuple[str, str]]:
        """By id, the kind and the path of each part that a part refers to; "" is the package."""
        folder, name = posixpath.split(path)
        related = {}
        for _, element in self._elements(posixpath.join(folder, "_rels", f"{name}.rels"), "Relationships/Relationship"):
            target = to_lower(posixpath.normpath(posixpath.join("/", folder, element["Target"].replace("\\", "/")))[1:])
            related[element["Id"]] = (
                element["Type"].rpartition("/")[2],
                target if target in self._parts else unquote(target),
            )
        return related

    def _elements(self, path: str, *wanted: str) -> list[tuple[str, Attributes]]:
        """Name and attributes of the root and the `parent/name` elements that are wanted. A missing part has none."""
        elements: list[tuple[str, Attributes]] = []

        def start(name: str, parent: str, attributes: Attributes) -> None:
            if f"{parent}/{name}".lstrip("/") in wanted:
                elements.append((name, attributes))
                if len(elements) > _ELEMENTS_MAX or len(attributes) > 100:
                    raise ValueError(f"{path} has too many entries")

        self._hold(path, start, lambda _: None, lambda _: None)
        return elements

    def _read_strings(self, path: str) -> None:
        is_text = False

        def start(name: str, parent: str, _: Attributes) -> None:
            nonlocal is_text
            is_text = name == "t" and parent != "rPh"  # which is a reading aid for Japanese

        def end(name: str) -> None:
            nonlocal is_text
            is_text = False
            if name == "si":
                self._string_ends.append(len(self._strings))

        self._hold(path, start, end, lambda text: self._strings.extend(text.encode() if is_text else b""))

    def _hold(
        self, path: str, start: Callable[[str, str, Attributes], None], end: Callable[[str], None],
        text: Callable[[str], None],
    ) -> None:  # fmt: skip
        """Read a part whose content stays in memory, if it exists."""
        if path in self._parts:
            self._held_bytes += self._parts[path].file_size
            if self._held_bytes > limits.IMPORT_WORKBOOK_SIZE_BYTES_MAX:
                raise BrokenFile("the workbook's strings exceed IMPORT_WORKBOOK_SIZE_BYTES_MAX; save it as CSV")
            for _ in self._parse(path, start, end, text):
                pass

    def _parse(
        self, path: str, start: Callable[[str, str, Attributes], None], end: Callable[[str], None],
        text: Callable[[str], None],
    ) -> Iterator[None]:  # fmt: skip
        """Call the functions for a part, and yield after each piece. `start` gets a name and that of its parent."""
        if (part := self._parts.get(path)) is None:
            raise ValueError(f"its part {path} is missing")
        if part.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):  # zipfile bounds only these
            raise ValueError(f"its part {path} is not compressed with Deflate")
        parser = expat.ParserCreate()
        open_names = [""]  # of the open elements, outermost first; "" is the parent of the root

        def opened(name: str, attributes: Attributes) -> None:
            name = name.rpartition(":")[2]
            open_names.append(name)
            start(name, open_names[-2], attributes)

        def refuse_doctype(*_: object) -> None:
            raise ValueError(f"{path} has a DTD")  # its entities could expand without bounds

        parser.buffer_text = True
        parser.StartElementHandler, parser.EndElementHandler = opened, lambda _: end(open_names.pop())
        parser.CharacterDataHandler, parser.StartDoctypeDeclHandler = text, refuse_doctype
        with self._archive.open(part) as stream:
            while piece := stream.read(limits.IMPORT_PIECE_SIZE_BYTES):
                parser.Parse(piece)
                is_endless = stream.tell() - parser.CurrentByteIndex > limits.CHUNK_SIZE_BYTES  # one tag or comment
                if is_endless or len(open_names) > _DEPTH_MAX or len(parser.intern) > _NAMES_MAX:
                    raise ValueError(f"{path} has a tag that is too long, or too many nested or different tags")
                yield
        parser.Parse(b"", True)
        yield


class _SheetReader:
    """Collects the rows that the parser has finished.

    In a `row`, each `c` is a cell. It has a value in `v`, a formula in `f`, or an inline string in `is`, whose text is
    in `t` elements that may be wrapped in runs (`r`).
    """

    def __init__(self) -> None:
        self.rows: list[tuple[int, list[Cell]]] = []
        self._line = 0
        self._cells: list[Cell] = []
        self._row_size = 0
        self._column = 0  # from 1
        self._cell: Attributes = {}
        self._value: list[str] = []
        self._has_formula = False
        self._is_value = False

    def start(self, name: str, parent: str, attributes: Attributes) -> None:
        self._is_value = (name == "v" and parent == "c") or (name == "t" and parent in ("is", "r"))
        if name == "c":
            letters = attributes.get("r", "").rstrip("0123456789").replace("$", "")
            self._column = column_index_from_string(letters) if letters else self._column + 1
            self._cell, self._value, self._has_formula = attributes, [], False
            if self._column > COLUMNS_MAX or len(self._cells) >= COLUMNS_MAX:
                raise BrokenFile(f"line {self._line} has more than the {COLUMNS_MAX} columns that Excel allows")
        elif name == "f":
            self._has_formula = True
        elif name == "is":
            self._value = []
        elif name == "row" and parent == "sheetData":
            self._line = max(self._line + 1, int(float(attributes.get("r", 0))))
            self._cells, self._row_size, self._column = [], 0, 0
            if self._line > ROWS_MAX:
                raise BrokenFile(f"the sheet has more than the {ROWS_MAX} rows that Excel allows; save it as CSV")

    def text(self, text: str) -> None:
        if self._is_value:
            self._value.append(text)
            self._row_size += len(text) + 64  # what a piece costs in memory
            if self._row_size > limits.IMPORT_ROW_SIZE_BYTES_MAX:
                raise BrokenFile(f"line {self._line} is {too_long()}")

    def end(self, name: str) -> None:
        self._is_value = False
        if name == "c" and (self._value or self._has_formula):
            kind, style = self._cell.get("t", "n"), int(self._cell.get("s") or 0)
            self._cells.append(Cell(self._column - 1, kind[:10], style, "".join(self._value)))
        elif name == "row" and self._cells:
            self.rows.append((self._line, self._cells))
            self._cells = []

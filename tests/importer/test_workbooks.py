"""Workbooks in forms that openpyxl does not write: other locales, Strict Open XML, other paths, and oversized parts."""

import io
import tracemalloc
import zipfile
from typing import Any

import pytest

from pynori import limits
from pynori.importer.rows import BrokenFile
from pynori.importer.tables.workbook import Sheet
from tests.importer.reading import read

USUAL = (
    "http://schemas.openxmlformats.org/spreadsheetml/2006/main",
    "http://schemas.openxmlformats.org/officeDocument/2006/relationships",
)
STRICT = ("http://purl.oclc.org/ooxml/spreadsheetml/main", "http://purl.oclc.org/ooxml/officeDocument/relationships")
HEADER = '<row><c t="s"><v>0</v></c></row>'


def workbook(
    rows: str, format: int | str = 0, names: tuple[str, str] = USUAL, folder: str = "xl/", head: str = ""
) -> bytes:
    """Its header is the shared string `name`, and its style 1 has the format."""
    main, related = names

    def relationships(**targets: str) -> str:
        each = (f'<Relationship Id="{kind}" Type="{related}/{kind}" Target="{to}"/>' for kind, to in targets.items())
        return f"<Relationships>{''.join(each)}</Relationships>"

    custom, id = (f"<numFmt numFmtId=\"164\" formatCode='{format}'/>", 164) if isinstance(format, str) else ("", format)
    parts = {
        "_rels/.rels": relationships(officeDocument=f"{folder}workbook.xml"),
        f"{folder}_rels/workbook.xml.rels": relationships(
            worksheet="s.xml", styles="t.xml", sharedStrings=f"/{folder}u.xml"
        ),
        f"{folder}workbook.xml": f'<workbook xmlns="{main}" xmlns:r="{related}"><sheets>'
        '<sheet name="S" r:id="worksheet"/></sheets></workbook>',
        f"{folder}s.xml": f'{head}<worksheet xmlns="{main}"><sheetData>{HEADER}{rows}</sheetData></worksheet>',
        f"{folder}t.xml": f'<styleSheet><numFmts>{custom}</numFmts>'
        f'<cellXfs><xf/><xf numFmtId="{id}"/></cellXfs></styleSheet>',
        f"{folder}u.xml": f'<x:sst xmlns:x="{main}"><x:si><x:r><x:t>na</x:t></x:r><x:r><x:t>me</x:t></x:r>'
        "<x:rPh><x:t>reading</x:t></x:rPh></x:si></x:sst>",
    }  # fmt: skip
    with zipfile.ZipFile(file := io.BytesIO(), "w", zipfile.ZIP_DEFLATED) as archive:
        for name, text in parts.items():
            archive.writestr(name, text)
    return file.getvalue()


def value_of(cell: str, *arguments: Any, **keywords: Any) -> Any:
    return read(workbook(f"<row>{cell}</row>", *arguments, **keywords)).documents[0]["name"]


@pytest.mark.parametrize(
    ("number", "format", "value"),
    [
        *((45761, id, "2025-04-14") for id in (14, 27, 31, 36, 50, 57, 58, 71, 'ggge"年"', "[$-zh-CN]yyyy/m/d")),
        (0.5, 32, "12:00:00"), (45761.5, 31, "2025-04-14T12:00:00.0000000"), (1.5, 46, "1.12:00:00"),
        (20250414, 14, 20250414), (1e300, 46, 1e300), (45761, "General", 45761), (45761, 37, 45761),
    ],
)  # fmt: skip
def test_the_format_tells_dates_from_numbers(number: float, format: int | str, value: object) -> None:
    assert value_of(f'<c s="1"><v>{number}</v></c>', format) == value


@pytest.mark.parametrize(
    ("text", "format", "value"),
    [
        ("2025-04-14", 14, "2025-04-14"),
        ("2025-04-14T09:59:59.99999979045242400", 22, "2025-04-14T10:00:00.0000000"),
        ("08:29:59.99999999999744", 20, "08:30:00"),
        ("1900-01-01T12:00:00", 46, "1.12:00:00"),
        ("PT36H0M0S", 46, "1.12:00:00"),
    ],
)
def test_strict_open_xml(text: str, format: int, value: str) -> None:
    assert value_of(f'<c s="1" t="d"><v>{text}</v></c>', format, STRICT) == value


def test_parts_are_found_by_their_relationships() -> None:
    assert value_of('<c s="1"><v>45761</v></c>', 14, folder="") == "2025-04-14"


def test_formulas_give_their_results_whatever_they_say() -> None:
    formula = '<f t="shared" si="0" ref="A2:A3">IF(B2,#SPILL!,C2#)</f>'
    rows = f'<row><c t="e">{formula}<v>#SPILL!</v></c></row><row><c t="str"><f t="shared" si="0"/><v>x</v></c></row>'
    assert read(workbook(rows)).documents == [{"name": "#SPILL!"}, {"name": "x"}]


@pytest.mark.parametrize(
    ("rows", "head", "cause"),
    [
        ('<row><c t="str"><v>' + "x" * 200_000 + "</v></c></row>", "", "IMPORT_ROW_SIZE_BYTES_MAX"),
        ("<row>" + "<c/>" * 20_000 + "</row>", "", "columns that Excel allows"),
        ('<row r="2000000"/>', "", "rows that Excel allows"),
        ('<row a="' + "x" * 1_200_000 + '"/>', "", "too long"),
        ("<a>" * 20_000, "", "nested"),
        ("", '<!DOCTYPE a [<!ENTITY a "b">]>', "DTD"),
    ],
    ids=range(6),
)
def test_no_part_of_a_sheet_is_unbounded(rows: str, head: str, cause: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "IMPORT_ROW_SIZE_BYTES_MAX", 100_000)
    with pytest.raises(BrokenFile, match=cause):
        read(workbook(rows, head=head))


def test_memory_does_not_grow_with_the_rows() -> None:
    peaks = []
    for count in (3_000, 15_000):
        file = io.BytesIO(workbook('<row ht="20"><c><v>1</v></c></row>' * count))
        tracemalloc.start()
        try:
            assert sum(1 for _ in Sheet(file, None, None).records()) == count + 1
            peaks.append(tracemalloc.get_traced_memory()[1])
        finally:
            tracemalloc.stop()
    assert peaks[1] < 1.5 * peaks[0]

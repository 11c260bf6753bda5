"""Tables: separator, heading, quotes, the type of a column, workbooks, and the questions about what is ambiguous."""

import io
from datetime import datetime, timedelta
from typing import Any

import openpyxl
import pytest

from pynori import limits
from pynori.importer.rows import BrokenFile
from tests.importer.reading import read

AB = [{"a": 1, "b": "x"}]


@pytest.mark.parametrize(
    ("text", "documents"),
    [
        ("Ware;Länge, m;Preis, CHF\nSeil;2,5;9,90\n", [{"Ware": "Seil", "Länge, m": "2,5", "Preis, CHF": "9,90"}]),
        ("a,b\n1,x;y;z\n2,u;v;w\n3,p;q;r\n", [{"a": n, "b": b} for n, b in enumerate(["x;y;z", "u;v;w", "p;q;r"], 1)]),
        ('"a;x",b\n1;2,c\n3;4,d\n', [{"a;x": "1;2", "b": "c"}, {"a;x": "3;4", "b": "d"}]),
        ("sep=:\na:b\n1:x\n", AB),
        ("# made today, by Ada\na,b\n1,x\n", AB),
        ('"Best" of all, "ever\n\na,b\n1,x\n', AB),
        ("a,b\r1,x\r", AB),
        ("a,b,\n1,x\n", AB),
        ("a,b\n1,x,\n", AB),
        ("a, b\n1, x\n", AB),
        ("'a','b'\n'1','x'\n", AB),
        ("| a | b |\n|---|---|\n| 1 | x |\n", AB),
        (" a | b \n---+---\n 1 | x\n(1 row)\n", AB),
        ('a,b\n1, "x, y" \n', [{"a": 1, "b": "x, y"}]),
        ('a,b\n5" disk,"Big" Jim\n', [{"a": '5" disk', "b": '"Big" Jim'}]),
        ('a,"b\r\n(c, d)"\r\n1,x\r\n', [{"a": 1, "b\n(c, d)": "x"}]),
        (",a,a ,a_2,%s\n0,w,x,y,1\n", [{"column1": 0, "a": "w", "a_3": "x", "a_2": "y", "%s": 1}]),
        ("land,2020,2021\nCH,5,6\n", [{"land": "CH", "2020": 5, "2021": 6}]),
        ("tags\na;b\nc\n", [{"tags": "a;b"}, {"tags": "c"}]),
        ("a;b\n1.234;1.5\n", [{"a": 1.234, "b": 1.5}]),
        ("a,b\n", []),
    ],
)
def test_read_as_a_person_would(text: str, documents: list[Any]) -> None:
    """Heading and rows together tell how the table is written."""
    result = read(text)
    assert (result.documents, result.rejected) == (documents, {})


@pytest.mark.parametrize(
    ("text", "question", "answer", "first"),
    [
        ("a,b;c\nx,y;1\n", "line 1 .* --separator", {"separator": ";"}, {"a,b": "x,y", "c": 1}),
        ("id name\n1 Ada\n", "all contain ' '.* --separator", {"separator": " "}, {"id": 1, "name": "Ada"}),
        ('a,b\n1,"open\n2,x\n3,5"\n', "line 2 .* look like rows", {"quote": ""}, {"a": 1, "b": '"open'}),
        ("a\tb\n1\tC:\\new\n", "line 2 has a backslash", {"form": "csv"}, {"a": 1, "b": "C:\\new"}),
        ("1,x\n2,y\n", "line 1, .* looks like data", {"heading_line": 0, "names": ("a", "b")}, AB[0]),
        ("List\na,b\nx,y\n", "line 1, .* or in line 2", {"heading_line": 2}, {"a": "x", "b": "y"}),
        ("a;b\n7;x\n1.234;y\n", "line 3: is 1.234", {"decimal": ","}, {"a": 7, "b": "x"}),
        ("a\tb\n1.234\tx\n800\ty\n", "line 2: is 1.234", {"decimal": ","}, {"a": 1234, "b": "x"}),
        ("a|b\n12.500|x\n800|y\n", "line 2: is 12.500", {"decimal": "."}, {"a": 12.5, "b": "x"}),
        (
            "name,,\nAda,x,y\nBob,3,4\nCy,4,5\n",
            "line 1, .* or in line 2",
            {"heading_line": 1, "keep_text": True},
            {"name": "Ada", "column2": "x", "column3": "y"},
        ),
        ("Who,,\nAda,x,y\nBob,3,4\n", "line 1, .* or in line 2", {"heading_line": 2}, {"Ada": "Bob", "x": 3, "y": 4}),
        ("p,q\n7,8\n\na,b,c\n1,2,3\n4,5,6\n", "or in line 4", {"heading_line": 4}, {"a": 1, "b": 2, "c": 3}),
        ("a,b\n,kg\n1,60\n2,80\n", "line 2 has 'kg'.* 'b=number'", {"types": (("b", "number"),)}, {"a": 1, "b": 60}),
        ("a,b\n1,n.a.\n2,80\n", "line 2 has 'n.a.'.* --null", {"nulls": ("n.a.",)}, {"a": 1, "b": None}),
        ("a,b\n1,true\n2,false\n3,maybe\n", "among the booleans", {"types": (("b", "text"),)}, {"a": 1, "b": "true"}),
        ('"a,b\n1,x\n', "line 1: a quote opens", {"quote": ""}, {'"a': 1, "b": "x"}),
    ],
)
def test_ambiguity_gets_a_question(text: str, question: str, answer: dict[str, Any], first: Any) -> None:
    """It names the line, and an option answers it."""
    with pytest.raises(BrokenFile, match=question):
        read(text)
    assert read(text, **answer).documents[0] == first


@pytest.mark.parametrize(
    "text",
    [
        "Ada,ada@example.org\nBob,bob@example.org\n",
        "Ada;London\nBob;Paris\nCy;London\n",
        "SKU-1001,Tea\nSKU-1002,Milk\n",
        "https://a.example/x\nhttps://b.example/y\n",
        "Ada,F\nBob,M\nCy,F\n",
    ],
)
def test_a_first_row_that_is_like_the_others_gets_a_question(text: str) -> None:
    """A table of strings shows by a repeated value, or by the shape of its values, that it has no header."""
    with pytest.raises(BrokenFile, match=r"line 1, .* looks like data"):
        read(text)
    assert len(read(text, heading_line=0).documents) == text.count("\n")


@pytest.mark.parametrize(
    "text",
    [
        "Vorname,Post\nAda,ada@example.org\nBob,bob@example.org\n",
        "fruit,colour\nApple,Red\nLime,Green\n",
        "who\nold 1\nold 2\n",
        "Name,Type\nAda,Type\nBob,Other\n",
        "Item,FY2024\nTea,FY2025\nMilk,FY2026\n",
    ],
)
def test_an_evident_header_of_strings_is_used(text: str) -> None:
    assert len(read(text).documents) == text.count("\n") - 1


@pytest.mark.parametrize(
    "text",
    [
        "Ada,London\nBob,Paris\n",
        "Ada,London\n",
        "alice,admin\nbob,user\n",
        "fruit,skin_colour\napple,red\nlime,green\n",
        "Ada,Mexico City\nBob,Paris\n",
        "Ada,Customer\nBob,Supplier\n",
        "Ada,NA\nBob,41\n",
        "Ada,?\nBob,31\nCy,44\n",
        "Fruit,Colour\nApple,Red\nLime,Green\n",
        "Who,Python,Rust\nAda,Python,\nBob,Python,Rust\n",
    ],
)
def test_a_first_line_that_could_be_data_is_not_lost_as_a_header(text: str) -> None:
    with pytest.raises(BrokenFile, match="--heading-line 1"):
        read(text)
    assert (
        len(read(text, heading_line=1).documents) + 1
        == len(read(text, heading_line=0, keep_text=True).documents)
        == text.count("\n")
    )


def test_a_row_of_totals_does_not_become_a_document() -> None:
    result = read("item,n\nTotal,1\nTea,2\nTotal:,3\n")
    assert [row["n"] for row in result.documents] == [1, 2] and "totals" in result.rejected[4]
    assert "totals" in read("@id,n,@metadata.@collection\nrows/1,1,Rows\nTotal,1,\n").rejected[3]
    assert not read("item,n\nTea,2\nTotal Recall,3\n").rejected


def test_an_export_that_a_spreadsheet_has_saved_again() -> None:
    """It has other separators, quotes and booleans. A column with a cell that no export has gets one type."""
    text = "@id;zip;is;home.city;home;code\r\nrows/1;'01067;TRUE;Bern;;007\r\nrows/2;'70288;FALSE;;null;12\r\n"
    assert read(text).documents == [
        {"zip": "01067", "is": True, "home": {"city": "Bern"}, "code": "007"},
        {"zip": "70288", "is": False, "home": None, "code": "12"},
    ]
    assert "two values for 'a.b'" in read("@id,a,a.b\nrows/1,1,2\n").rejected[2]
    assert read("n,a.b\n1,'007\n").documents == [{"n": 1, "a.b": "'007"}]


def test_a_bad_row_costs_only_itself() -> None:
    """An open quote swallows nothing, whether another quote follows or not."""
    result = read('a,b\n1,"open\n2,x\n3,"y"\n4\na,b\n5,"say \\"hi\\""\n6,"open\n7,z\n')
    assert [each["a"] for each in result.documents] == [2, 3, 7]
    words = {2: "quote opens", 5: "1 values", 6: "repeats the header", 7: "doubles it", 8: "quote opens"}
    assert result.rejected.keys() == words.keys() and all(words[line] in result.rejected[line] for line in words)


@pytest.mark.parametrize(
    ("cells", "options", "values", "note"),
    [
        (["0E0", "0E8"], {}, None, ""),
        (["12E5", "1E5"], {}, None, ""),
        (["+4930", "+4940"], {}, None, ""),
        (["10115"] * 2_000 + ["01067"], {}, None, "line 2002 has '01067'"),
        (["1e-07", "1.5E+20", " 7 ", "9007199254740993"], {}, [1e-7, 1.5e20, 7, 9007199254740993], ""),
        (["1", "NA", ""], {}, [1, None, None], "null for NA"),
        (["DE", "NA"], {}, None, "keeps NA"),
        (["1", "-99"], {"nulls": ("-99",)}, [1, None], ""),
        (["TRUE", "False", "WAHR"], {}, [True, False, True], ""),
        (["f", "f"], {}, None, ""),
        (["f", "m"], {}, None, ""),
        (["12", "12a", "7"], {}, None, ""),
        (["1.234,5", "1.234", "0,5"], {"decimal": ","}, [1234.5, 1234, 0.5], ""),
        (["1,234.5", "1'000"], {"decimal": "."}, [1234.5, 1000], ""),
        (["007", ".5", "x"], {"types": (("V", "number"),)}, [7, 0.5], ""),
        (["yes", "0"], {"types": (("v", "boolean"),)}, [True, False], ""),
        (["[1]", "{}"], {"types": (("v", "json"),)}, [[1], {}], ""),
        (["01/02/2024"], {}, None, "'%d/%m/%Y' or --date-format '%m/%d/%Y'"),
        (["1.2.2024", "5 MAR 2024"], {"date_formats": ("%d.%m.%Y", "%d %b %Y")}, ["2024-02-01", "2024-03-05"], ""),
        (["2024-03-05 10:00:00.1234567+01"], {"date_formats": ("iso",)}, ["2024-03-05T09:00:00.1234567Z"], ""),
    ],
)
def test_a_column_has_one_type(cells: list[str], options: dict[str, Any], values: list[Any] | None, note: str) -> None:
    """values: None where the cells stay the text that they are."""
    result = read("k\tv\n" + "".join(f"k\t{cell}\n" for cell in cells), **options)
    assert repr([each["v"] for each in result.documents]) == repr(values or cells)
    assert note in result.notes and len(result.documents) + len(result.rejected) == len(cells)


def test_ids_are_what_the_file_says() -> None:
    """1.1 and 1.10 are two ids, and the name of the column may have another letter case."""
    assert read("ID,v\n1.1,a\n1.10,b\n", id_field="id").ids == ["rows/1.1", "rows/1.10"]
    with pytest.raises(BrokenFile, match=r"no column 'key'. It has 'ID', 'v'"):
        read("ID,v\n1,a\n", id_field="key")


def test_workbooks(monkeypatch: pytest.MonkeyPatch) -> None:
    """Cells keep their kind, a formula without a result is not taken for null, and no sheet is dropped unasked."""
    book = openpyxl.Workbook()
    book.active.append(["Read me"])
    sheet = book.create_sheet("Data")
    sheet.append(["code", "zip", "at", "took"])
    sheet.append(["12", 1067, datetime(2024, 3, 5, 10), timedelta(hours=26)])
    sheet.append(["=1+1"])
    sheet["B2"].number_format = "00000"
    book.save(file := io.BytesIO())
    with pytest.raises(BrokenFile, match=r"'Sheet', 'Data'.*--sheet"):
        read(file.getvalue())
    result = read(file.getvalue(), sheet="data")
    assert result.documents == [
        {"code": "12", "zip": "01067", "at": "2024-03-05T10:00:00.0000000", "took": "1.02:00:00"}
    ]
    assert "formula" in result.rejected[3]
    monkeypatch.setattr(limits, "IMPORT_WORKBOOK_SIZE_BYTES_MAX", 100)
    with pytest.raises(BrokenFile, match="IMPORT_WORKBOOK_SIZE_BYTES_MAX"):
        read(file.getvalue())


def test_an_export_that_is_cut_within_its_last_cell_is_refused() -> None:
    text = "@id,n,@metadata.@collection\r\nrows/1,1,Rows\r\nrows/2,2,Rows\r\n"
    assert len(read(text).documents) == 2
    with pytest.raises(BrokenFile, match="cut short"):
        read(text[:-4])

"""JSON: objects around the rows, MongoDB's wrappers, and damage."""

import json
import re

import pytest

from pynori import limits
from pynori.importer.rows import BrokenFile
from tests.importer.reading import read


@pytest.mark.parametrize("indent", [None, 1])
def test_known_envelopes(indent: int | None, monkeypatch: pytest.MonkeyPatch) -> None:
    """The rows of GeoJSON and CouchDB are found, also behind another array and beyond the sample."""
    monkeypatch.setattr(limits, "IMPORT_SAMPLE_SIZE_BYTES", 300)
    features = [{"type": "Feature", "properties": {"n": n}, "geometry": None} for n in range(20)]
    collection = {"bbox": [1, 2], "features": features, "type": "FeatureCollection"}
    assert read(json.dumps(collection, indent=indent)).documents == features
    row = {"id": "a", "key": "a", "value": {"rev": "1-x"}}
    result = read(json.dumps({"total_rows": 2, "rows": [row | {"doc": {"_id": "a"}}, row]}, indent=indent))
    assert (result.ids, result.documents) == (["rows/a"], [{"_id": "a"}]) and "include_docs" in str(result.rejected)


def test_unknown_envelopes() -> None:
    """The user says whether the object or its list is meant."""
    whole = {"tags": ["x"], "data": {"items": [{"n": 1}]}}
    text = json.dumps(whole, indent=1)
    with pytest.raises(BrokenFile, match=r"--rows-at 'data\.items'"):
        read(text)
    assert read(text, rows_at="data.items").documents == [{"n": 1}]
    assert read(text, rows_at=".").documents == [whole] and read(text + text).documents == [whole, whole]
    for options in ({}, {"form": "json"}):
        with pytest.raises(BrokenFile, match="--rows-at"):
            read(json.dumps(whole), **options)
    assert read(json.dumps(whole), "one.jsonl").documents == [whole]
    with pytest.raises(BrokenFile, match="no member 'rows'"):
        read(text, rows_at="rows")


@pytest.mark.parametrize("indent", [None, 1])
@pytest.mark.parametrize(("outer", "path"), [(None, "*"), ("_default", "_default")])
def test_an_object_of_rows_by_id(outer: str | None, path: str, indent: int | None) -> None:
    """It does not become one document, and the advice leads to its rows, which get its keys as their ids."""
    rows = {"a": {"n": 1, "steps": [{"s": 1}]}, "2024/01": {"n": 2}}
    text = json.dumps({outer: rows} if outer else rows, indent=indent)
    with pytest.raises(BrokenFile, match=re.escape(f"--rows-at '{path}'")):
        read(text, "rows.json")
    result = read(text, rows_at=path)
    assert (result.ids, result.documents) == (["rows/a", "rows/2024/01"], list(rows.values()))
    assert read(text, rows_at=path, id_field="n").ids == ["rows/1", "rows/2"]
    assert read(text, rows_at=path, new_ids=True).ids == ["", ""]


def test_an_id_from_a_field_has_the_prefix_once_and_may_be_nested() -> None:
    assert read('{"_id":"2024/01"}\n{"_id":"rows/7"}\n{"_id":"rows"}').ids == ["rows/2024/01", "rows/7", "rows/rows"]
    result = read('{"Item":{"id":{"S":"bar"}}}\n{"Item.id.S":"flat"}\n{"Item":1}', id_field="Item.id.S")
    assert result.ids == ["rows/bar", "rows/flat"] and "no field" in result.rejected[3]


@pytest.mark.parametrize(
    "text",
    [
        '{"Stats":{"IsStale":false}}\n{"Item":{"n":1}}\n{"Error":"too far"}\n',
        '{"Stats":{"IsStale":false}}\n{"Item":{"n":1}}\n{"Error":{"Message":"too far"}}\n',
        '{"Results":[{"n":1,"@metadata":{}}],"Error":"too far"}',
    ],
)
def test_a_stream_that_ends_with_an_error_is_not_imported(text: str) -> None:
    with pytest.raises(BrokenFile, match=r"incomplete.*too far"):
        read(text)


@pytest.mark.parametrize(
    "text",
    [
        '{"Stats":{"IsStale":false,"TotalResults":2}}\n{"Item":{"n":1}}\n',
        '{"Stats":{"IsStale":true,"TotalResults":1}}\n{"Item":{"n":1}}\n',
        '{"IsStale":true,"Results":[{"n":1}]}',
    ],
)
def test_results_that_are_stale_or_too_few_need_a_choice(text: str) -> None:
    with pytest.raises(BrokenFile, match="--allow-partial"):
        read(text)
    assert read(text, allow_partial=True).documents == [{"n": 1}]


def test_extended_json() -> None:
    """Wrappers become values at any depth, unless the user or the row's own @metadata says otherwise."""
    dates = [{"$date": {"$numberLong": "-1000"}}, {"$date": "1970-01-01T00:59:59+01:00"}]
    row = {"_id": {"$numberLong": "9007199254740993"}, "at": dates, "odd": {"$date": "never"}}
    result = read(json.dumps(row))
    assert result.documents == [row | {"_id": 9007199254740993, "at": ["1969-12-31T23:59:59.0000000Z"] * 2}]
    assert result.ids == ["rows/9007199254740993"] and read(json.dumps(row), new_ids=True).ids == [""]
    assert (
        read(json.dumps(row), plain_json=True).documents == [row] == read(json.dumps(row | {"@metadata": {}})).documents
    )


@pytest.mark.parametrize("frame", ['[{"n":1},\n%s,\n{"n":2}]', '{"n":1}\n%s\n{"n":2}'])
@pytest.mark.parametrize(
    ("row", "cause"),
    [
        ('{"a":NaN}', "NaN"),
        ('{"a":"x\ty"}', "raw tab"),
        ("{'a':1}", "double quotes"),
        ('{"a":True}', "lower case"),
        ('{\n "a": [\n  {"b":1},\n ]\n}', "comma before"),
        ('{"@metadata":1}', "@metadata"),
    ],
)
def test_a_bad_object_costs_only_itself(frame: str, row: str, cause: str) -> None:
    """The reason names the cause, and no inner object is taken for a row."""
    result = read(frame % row)
    assert result.documents == [{"n": 1}, {"n": 2}] and list(result.rejected) == [2] and cause in result.rejected[2]


@pytest.mark.parametrize("name", ["", 'a "b"', "metadata", "größe"])
def test_any_field_can_hold_the_id(name: str) -> None:
    """Rows keep their members, and an empty object is a document too."""
    result = read(json.dumps([{name: "x", "id": 1}, {}]), id_field=name)
    assert (result.ids, result.documents, len(result.rejected)) == (["rows/x"], [{name: "x", "id": 1}], 1)
    assert read('{ }\n{"a":{}} ').documents == [{}, {"a": {}}]


def test_nulls_ids_and_trailing_text() -> None:
    """--null mends NaN outside of strings, an id keeps its digits, and text behind an array is reported."""
    result = read('[{"id":1.10,"a":NaN,"b":"NaN"}]\nmore', nulls=("NaN",), id_field="id")
    assert (result.documents, result.ids) == ([{"id": 1.1, "a": None, "b": "NaN"}], ["rows/1.10"])
    assert list(result.rejected) == [2]


@pytest.mark.parametrize("length", [1, 4, 8, 30])
def test_an_export_that_is_cut_anywhere_in_a_line_is_refused(length: int) -> None:
    line = '{"n":"one","@metadata":{"@collection":"Rows","@id":"rows/1","@change-vector":"A:1-x"}}\n'
    with pytest.raises(BrokenFile, match="breaks off in line 2"):
        read(line + line[:length], form="jsonl")

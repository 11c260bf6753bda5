"""Counting the values of a field."""

import json

import pytest

from pynori.documents import frequencies


def test_values_keep_their_types_and_digits() -> None:
    """Also when the stream is cut within a line. A document counts once for each item, and months are in UTC."""
    values = ["1", "1.0", '"1"', "true", "null", "[1, 1, [2], {}]", str(2**64 + 1), '"2024-03-31T23:30:00-02:00"']
    stream = "".join(f'{{"Item": {{"Value": {value}}}}}\n' for value in values) + '{"Item": {}}\n'
    counts = frequencies.Frequencies()
    counts.add_lines([b'{"Stats": {}}\n', stream[:30].encode(), stream[30:].encode()])
    result = json.loads(counts.to_json())
    others = ["1", True, None, 2, 2**64 + 1, "2024-03-31T23:30:00-02:00"]
    assert json.dumps(result["Values"]) == json.dumps([[1, 3], *([value, 1] for value in others)])
    assert (result["Documents"], result["Missing"], result["Unlisted"]) == (9, 1, 1)
    assert result["Months"] == [["2024-04", 1]]


def test_too_many_values_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(frequencies, "FREQUENT_VALUES_COUNTED_MAX", 2)
    counts = frequencies.Frequencies()
    counts.add_response(json.dumps({"Results": [{"Value": value} for value in "abcb"], "IsStale": True}).encode())
    result = json.loads(counts.to_json())
    assert (result["Values"], result["HasAllValues"], result["IsStale"]) == ([["b", 2], ["a", 1]], False, True)

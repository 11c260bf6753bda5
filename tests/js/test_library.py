"""The functions that scripts have beside the language: their values and errors, as RavenDB gives them."""

from __future__ import annotations

import json
from typing import Any

import pytest

from pynori.errors import JavaScriptError
from pynori.js.engine import Program, ProgramCall, ScriptEngine

USER = {
    "name": "Ada", "big": 1.5, "at": "2024-01-02T03:04:05.1234567Z", "l": [1],
    "@metadata": {"@last-modified": "2026-12-19T21:35:45.3990140Z"},
}  # fmt: skip


@pytest.fixture(scope="module")
def engine() -> ScriptEngine:
    return ScriptEngine()


def value(engine: ScriptEngine, expression: str) -> Any:
    text = json.dumps({"self": USER, "id": "users/1", "args": {}, "beside": []})
    (answer,) = engine.run(Program("project", (expression,), ("u",)), [ProgramCall("run", text)])
    if isinstance(answer, JavaScriptError):
        raise answer
    return json.loads(answer)["value"]


AT = "toStringWithFormat(u.at, "
VALUES = {
    "[' 12 ', '1e3', 5, '0x10', '', true, null].map(tryConvertToNumber)": [12, 1000, 5, None, None, None, None],
    "recurse({ n: 1, kids: [{ n: 2, kids: [{ n: 3 }] }, { n: 4 }] }, x => x.kids).map(x => x.n)": [1, 2, 4, 3],
    "[recurse(u, x => x).length, recurse(null, x => x).length]": [1, 0],
    "metadataFor(u) === getMetadata(u)": True,
    "[startsWith('ab', 'A'), endsWith('ab', 'a'), regex('ab', 'A.')]": [True, False, True],
    "lastModified(u)": 1797716145399.014,
    "[lastModified({}), lastModified(null)]": [None, None],
    "[scalarToRawString(u, x => x.name), scalarToRawString(u, x => x.big)]": ["Ada", 1.5],
    "Object.map({ a: 1, b: 2 }, (v, k) => k + v)": ["a1", "b2"],
    "compareDates('2024-01-02T00:00:00Z', '2024-01-01T00:00:00.0000000')": "1.00:00:00",
    "compareDates('2024-01-01T00:00:00.0000000', '2024-01-02T01:00:00.5000000')": "-1.01:00:00.5000000",
    "compareDates(new Date(5), '2024-01-01T00:00:00.0000000')": "-19722.23:59:59.9950000",
    "compareDates(u.at, new Date(0), 'GreaterThan')": True,
    "[1, 0.5, 1.5, 90061001].map(convertJsTimeToTimeSpanString)": [
        "00:00:00.0010000", "00:00:00", "00:00:00.0020000", "1.01:01:01.0010000",
    ],
    "[convertToTimeSpanString(5), convertToTimeSpanString(-1, -2, -3)]": ["00:00:00.0000005", "-01:02:03"],
    "convertToTimeSpanString(25, 61, 61)": "1.02:02:01",
    "convertToTimeSpanString(1, 2, 3, 4, 5)": "1.02:03:04.0050000",
    "Math.round(spatial.distance(1, 2, 3, 4) * 1e6)": 314387825,
    "Math.round(spatial.distance(1, 2, 3, 4, 'Miles'))": 195,
    "spatial.distance('1', 2, 3, 4)": None,
    "['', 'N2', '#,##0.00', '0.##', 'E2', 'G2'].map(f => toStringWithFormat(1234.567, f))": [
        "1234.567", "1,234.57", "1,234.57", "1234.57", "1.23E+003", "1.2E+03",
    ],
    "['N0', 'N', 'C', '0;(0)'].map(f => toStringWithFormat(-1234.5, f))": [
        "-1,234", "-1,234.50", "(¤1,234.50)", "(1235)",
    ],
    "[[2.5, 'N0'], [0.375, 'F2'], [2.5, '0'], [0.125, '0.00'], [4.35, 'F1']].map(x => toStringWithFormat(...x))": [
        "2", "0.38", "3", "0.13", "4.3",
    ],
    "[[0, '#.##'], [12, '#,#'], [0.256, '0%'], [5, \"0 'items'\"], [5, '$0.00']].map(x => toStringWithFormat(...x))": [
        "", "12", "26%", "5 items", "$5.00",
    ],
    "[0.256, 5, true].map((v, i) => toStringWithFormat(v, ['P1', '000', 'x'][i]))": ["25.6 %", "005", "True"],
    AT + "'yyyy MMM MMMM ddd dddd d dd M yy H hh m ss f fff F FFF t tt K zzz')": (
        "2024 Jan January Tue Tuesday 2 02 1 24 3 03 4 05 1 123 1 123 A AM Z +00:00"
    ),
    "['d', 'D', 'g', 'R', 'o', 'Y'].map(f => toStringWithFormat(u.at, f))": [
        "01/02/2024", "Tuesday, 02 January 2024", "01/02/2024 03:04", "Tue, 02 Jan 2024 03:04:05 GMT",
        "2024-01-02T03:04:05.1234567Z", "2024 January",
    ],
    "toStringWithFormat(u.at)": "01/02/2024 03:04:05",
    "crypto.digest('SHA-256', 'Oslo')": "QxUsyX9FfyfAZdNSwFR0PnUcVDTaa5Wxm5PmB+Wwdjs=",
    "crypto.digest('sha-384', 'Oslo')": "CmDDZw6fVGiSI2MANFpW29SBfRI0LYAjO+7DneHJT8N57CubTtyQ27RI+3b/UiJQ",
    "crypto.digest('SHA-512', 'Oslo').slice(0, 24)": "91KBuUgEblqCmD2NGxbOF4k3",
    "crypto.digest('SHA-256', new Uint8Array([1, 2]))": "oShx/uIQ+4YZKR6uoZRYHL0lMeSyN1nSJfaAaSP2MiI=",
    "crypto.sign('SHA-256', 'key', 'data')": "UDH+PZicbRU3oBP6bnOdojRj/a7DtwE32Cjjas4iG9A=",
    "crypto.verify('SHA-256', 'a2V5', '+q0j3XTVlsDsYhD8LUUkFCIVSUWlKmb/mG6/QRupINU=', 'data')": True,
    "crypto.randomUUID().length + crypto.getRandomValues(new Uint8Array(4)).length": 40,
    "crypto.getRandomValuesBase64(8) !== crypto.getRandomValuesBase64(8)": True,
}  # fmt: skip


@pytest.mark.parametrize("expression", VALUES)
def test_values(engine: ScriptEngine, expression: str) -> None:
    """Each function gives what RavenDB answers."""
    assert value(engine, expression) == VALUES[expression]


@pytest.mark.parametrize(
    ("expression", "fragment"),
    [
        ("startsWith(null, 'a')", "startsWith(text, contained) must be called with two string parameters"),
        ("regex('ab', '(')", "SyntaxError"),
        ("lastModified('users/1')", "must be called with an object argument"),
        ("toStringWithFormat(255, 'X4')", "Format specifier was invalid"),
        ("toStringWithFormat(u.l, 'x')", "not supported for objects of type Object"),
        ("toStringWithFormat(5, 'N2', 'de-DE')", "only the invariant culture, got 'de-DE'"),
        ("compareDates('2024-01-02', u.at)", "date1 must be of type 'DateInstance' or a DateTime string"),
        ("compareDates(u.at, u.at, 'Add')", "unsupported binary operation 'Add'"),
        ("convertToTimeSpanString(1, 2)", "supported overloads are: convertToTimeSpanString(ticks)"),
        ("scalarToRawString(u, x => x.l)", "must return either raw numeric or raw string types"),
        ("spatial.distance(1, 2, 3)", "expected: spatial.distance(lat1, lng1, lat2, lng2"),
        ("crypto.digest('MD5', 'a')", "'MD5' is not supported"),
        ("eval('1')", "String compilation is not available"),
        ("new Function('return 5')()", "String compilation is not available"),
        ("(async () => {}).constructor('return 5')()", "String compilation is not available"),
    ],
)
def test_errors(engine: ScriptEngine, expression: str, fragment: str) -> None:
    """What a function does not take is refused by name, and no text becomes code."""
    with pytest.raises(JavaScriptError) as failed:
        value(engine, expression)
    assert fragment in failed.value.message

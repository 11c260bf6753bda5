"""What a schema means, which schemas are refused, and the bounds of the child process."""

import json
import sys
from contextlib import closing

import pytest

from pynori import limits
from pynori.errors import InvalidArgument, LimitExceeded, Unavailable
from pynori.schemas.child import SchemaChild
from pynori.schemas.schema import Schema


@pytest.mark.parametrize(
    ("rule", "fitting", "other"),
    [
        ('{"maximum": 9223372036854775806}', "9223372036854775806", "9223372036854775807"),
        ('{"maximum": 0.1}', "0.10", "0.10000000000000000000001"),
        ('{"multipleOf": 0.01}', "19.99", "12345678901234567890.991"),
        ('{"type": "integer"}', "1.0", "1.5"),
        ('{"type": "string", "format": "email"}', '"no address"', "1"),
        ('{"pattern": "^(a+)+$"}', '"aa"', f'"{"a" * 200}b"'),
        ('{"pattern": "^(?=.*[0-9]).{3}$"}', '"ab1"', '"abc"'),
    ],
)
def test_values(rule: str, fitting: str, other: str) -> None:
    schema = Schema(f'{{"properties": {{"v": {rule}}}}}')
    assert not schema.violations(f'{{"v": {fitting}}}'.encode())
    (violation,) = schema.violations(f'{{"v": {other}}}'.encode())
    assert violation.path == "v"
    assert schema.needs_isolation == ("(?=" in rule)


def test_violations_are_bounded_and_show_no_value() -> None:
    schema = Schema('{"properties": {"v": {"items": {"type": "integer"}}}}')
    few, one = (schema.violations(json.dumps({"v": ["secret"] * count}).encode()) for count in (50, 50_000))
    assert (len(few), len(one)) == (limits.SCHEMA_VIOLATIONS_MAX, 1)
    assert few[1] == ("v[1]", "#/properties/v/items/type", 'the value is not of type "integer"')


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("{", "must be a JSON object"),
        ("[]", "must be a JSON object"),
        ("[" * 100_000, "must be a JSON object"),
        ('{"type": "text"}', "invalid at #/type"),
        ('{"pattern": "("}', "invalid at #/pattern"),
        ('{"$ref": "#/$defs/missing"}', "invalid"),
        ('{"properties": {"@metadata": {}}}', "does not apply to '@metadata'"),
        (json.dumps({"title": "x" * limits.SCHEMA_SIZE_BYTES_MAX}), "SCHEMA_SIZE_BYTES_MAX"),
    ],
    ids=range(8),
)
def test_a_wrong_schema_is_refused(text: str, words: str) -> None:
    with pytest.raises(InvalidArgument, match=words):
        Schema(text)


def test_a_schema_reads_no_file_and_no_url(tmp_path, dead_url: str) -> None:
    (file := tmp_path / "other.json").write_text("{}")
    for target in (file.as_uri(), str(file), f"{dead_url}/other.json"):
        with pytest.raises(InvalidArgument, match="must point into the schema itself"):
            Schema(json.dumps({"$ref": target}))
        with pytest.raises(InvalidArgument, match="invalid"):
            Schema(json.dumps({"$schema": target}))


def chain(length: int, last: dict[str, object]) -> str:
    links = {f"a{number}": {"allOf": [{"$ref": f"#/$defs/a{number + 1}"}]} for number in range(length)}
    return json.dumps({"$defs": {**links, f"a{length}": last}, "$ref": "#/$defs/a0"})


def test_the_child_outlasts_schemas_that_need_too_much_time_or_stack(monkeypatch) -> None:
    monkeypatch.setattr(limits, "SCHEMA_TIME_MS_MAX", 1_000)
    recursive = chain(1_000, {"type": "array", "items": {"$ref": "#/$defs/a0"}})
    assert Schema(recursive).needs_isolation
    assert not Schema(chain(40, {"type": "array"})).needs_isolation
    with closing(SchemaChild()) as child:
        with pytest.raises(LimitExceeded):
            child.validate(recursive, [b"[" * 126 + b"1" + b"]" * 126])
        with pytest.raises(LimitExceeded, match="SCHEMA_TIME_MS_MAX"):
            child.validate('{"pattern": "(?=a*b)c"}', [b'"%b"' % (b"a" * 200_000)])
        assert child.validate('{"type": "object"}', [b"{}"]) == [[]]


@pytest.mark.parametrize(
    ("keyword", "path", "rule"), [("anyOf", "e", "anyOf"), ("oneOf", "e", "oneOf"), ("allOf", "e.l.l", "allOf/0/type")]
)
def test_branches_that_all_recurse_do_not_take_exponential_time(keyword: str, path: str, rule: str) -> None:
    node = {"$ref": "#/$defs/e"}
    branches = [{"type": "object", "properties": {"l": node, "op": {"const": op}}} for op in "+-*/"]
    schema = json.dumps({"$defs": {"e": {keyword: branches}}, "properties": {"e": node}})
    documents = [b'{"e":%b0%b}' % (b'{"l":' * depth, b"}" * depth) for depth in (2, 120)]
    with closing(SchemaChild()) as child:  # so that a failure cannot take the machine's memory
        shallow, deep = child.validate(schema, documents)
    assert shallow[0][:2] == (path, f"#/$defs/e/{rule}")
    assert deep[0].rule == shallow[0].rule


@pytest.mark.parametrize(
    ("rule", "value"),
    [
        ({"properties": {"a/b": {"multipleOf": 0.01}}, "required": ["c"]}, {"a/b": 0.001}),
        ({"patternProperties": {"^x": {"type": "string"}}, "additionalProperties": False}, {"x": 1, "y": 2}),
        ({"properties": {"a": {}}, "additionalProperties": {"minimum": 2}}, {"a": 1, "b": 1}),
        ({"prefixItems": [{"type": "string"}], "items": {"maximum": 1}}, [1, 1, 2]),
        ({"if": {"type": "null"}, "else": {"allOf": [{"minLength": 2}, {"enum": ["b"]}]}}, "a"),
        ({"dependentSchemas": {"a": {"required": ["b"]}}}, {"a": 1}),
        ({"oneOf": [{"minimum": 1}, {"maximum": 3}], "not": {"const": 2}}, 2),
        ({"contains": {"const": 1}}, [2]),
    ],
)
def test_the_descent_names_the_same_rules_as_the_library(rule: dict[str, object], value: object) -> None:
    schema = Schema(json.dumps({"$defs": {"v": rule}, "properties": {"v": {"$ref": "#/$defs/v"}}}))
    document = json.dumps({"v": value}).encode()
    named = {violation[:2] for violation in schema.violations(document)}
    schema._needs_descent = False
    assert named == {violation[:2] for violation in schema.violations(document)}


@pytest.mark.parametrize("program", ["missing", "killed"])
def test_a_failure_of_the_child_is_not_blamed_on_the_document(monkeypatch, tmp_path, program: str) -> None:
    (tmp_path / "killed").write_text("#!/bin/sh\nkill -9 $$\n")
    (tmp_path / "killed").chmod(0o700)
    monkeypatch.setattr(sys, "executable", str(tmp_path / program))
    with closing(SchemaChild()) as child, pytest.raises(Unavailable):
        child.validate("{}", [b"{}"])

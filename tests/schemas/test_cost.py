"""Only work with a bound on its time is done in the server's process, and ordinary schemas have one."""

import json
from concurrent.futures import ThreadPoolExecutor
from urllib.error import HTTPError

import pytest

from pynori.errors import InvalidArgument
from pynori.parts.schemas import checked_schemas
from pynori.schemas.cost import IN_PROCESS_US_MAX
from pynori.schemas.schema import Schema
from tests.system.e2e.conftest import ServerProcess

SIM_CARDS = [89014103211118510720 + number for number in range(1_500)]


def runs_in_process(rule: dict, value: str) -> bool:
    schema = Schema(json.dumps({"properties": {"a": rule}, "$defs": {"name": {"type": "string"}}}))
    return schema.duration_us(f'{{"a":{value}}}'.encode()) <= IN_PROCESS_US_MAX


def repeated(value: str, count: int) -> str:
    return f"[{','.join([value] * count)}]"


@pytest.mark.parametrize(
    ("rule", "value"),
    [
        ({"uniqueItems": True}, json.dumps(SIM_CARDS[:100])),
        ({"items": {"enum": [number + 0.5 for number in range(100)]}}, repeated("99.5", 1_000)),
        ({"items": {"enum": [{"x": number} for number in range(100)]}}, repeated('{"x":99}', 1_000)),
        ({"items": {"const": {"x": [0.5] * 100}}}, repeated(json.dumps({"x": [0.5] * 100}), 300)),
        ({"items": {"multipleOf": 0.01}}, repeated("1e300", 100)),
        ({"multipleOf": 0.01}, "0." + "9" * 5_000),
        ({"items": {"allOf": [{"minLength": 1}] * 500}}, repeated('"a"', 3_000)),
        ({"items": {"required": [f"r{number}" for number in range(100)]}}, repeated("{}", 1_000)),
        ({"pattern": "a[ab]{500}c"}, json.dumps("ab" * 10_000)),
        ({"pattern": "(a[ab]{30}){30}c"}, json.dumps("ab" * 1_000)),
        ({"$ref": "#"}, "{}"),
        ({"unevaluatedProperties": False}, "{}"),
        ({"keywordOfALaterDraft": True}, "{}"),
    ],
    ids=lambda argument: str(argument)[:30],
)
def test_work_without_a_bound_is_isolated(rule: dict, value: str) -> None:
    assert not runs_in_process(rule, value)


@pytest.mark.parametrize(
    ("rule", "value"),
    [
        ({"uniqueItems": True}, json.dumps([f"tag{number}" for number in range(300)])),
        ({"uniqueItems": True}, json.dumps(SIM_CARDS[:10])),
        ({"items": {"enum": [f"country{number}" for number in range(250)]}}, repeated('"country7"', 1_000)),
        ({"enum": [1, 2, 3], "title": "Level"}, "4"),
        ({"items": {"type": "integer", "minimum": 0}}, repeated("12", 5_000)),
        ({"pattern": "^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$"}, '"3e400000-0000-0000-0000-000000000000"'),
        ({"anyOf": [{"$ref": "#/$defs/name"}, {"type": "null"}]}, "1"),
    ],
    ids=lambda argument: str(argument)[:30],
)
def test_ordinary_work_stays_in_the_process(rule: dict, value: str) -> None:
    assert runs_in_process(rule, value)


def test_a_schema_that_is_slow_to_compile_is_checked_by_a_child() -> None:
    wrong = json.dumps({"pattern": r"\p{L}{500}", "type": "text"})
    assert Schema(wrong).is_slow_to_compile
    with pytest.raises(InvalidArgument, match="the schema is invalid"):
        checked_schemas({"ValidatorsPerCollection": {"Notes": {"Schema": wrong}}})


def test_unique_long_numbers_do_not_stop_the_server() -> None:
    """Probes are served throughout the validation, and its verdict is exact."""
    validators = {"Cards": {"Schema": '{"properties": {"a": {"uniqueItems": true}}}'}}
    metadata = {"@metadata": {"@collection": "Cards"}}
    with ServerProcess("--run-in-memory=true") as server, ThreadPoolExecutor(1) as pool:
        server.call("PUT", "/admin/databases", {"DatabaseName": "d"})
        server.call("POST", "/databases/d/admin/schema-validation/config", {"ValidatorsPerCollection": validators})
        put = pool.submit(server.call, "PUT", "/databases/d/docs?id=a", {"a": SIM_CARDS, **metadata})
        probe_count = 0
        while not put.done():
            server.text("/livez")
            probe_count += 1
        assert put.result()["Id"] == "a"
        assert probe_count > 20
        with pytest.raises(HTTPError) as refusal:
            server.call("PUT", "/databases/d/docs?id=b", {"a": SIM_CARDS[:100] + SIM_CARDS[:1], **metadata})
        assert b"non-unique" in refusal.value.read()

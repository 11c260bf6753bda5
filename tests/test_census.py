"""The census of bench/macro has a row, or a reason, for each route that clients call on data and each part of RQL."""

import dataclasses
import enum
import importlib
import json
import random
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from pynori.http.routes import ROUTES
from pynori.rql import ast
from pynori.rql.functions import FUNCTIONS
from pynori.rql.parser import parse
from tests.http.test_client_routes import LISTED

MACRO = Path(__file__).parent.parent / "bench" / "macro"
DATABASE_PATH = "/databases/{db}"


@pytest.fixture(scope="module")
def census() -> Iterator[dict[str, ModuleType]]:
    with pytest.MonkeyPatch.context() as patch:
        patch.syspath_prepend(MACRO)
        yield {name: importlib.import_module(f"census_{name}") for name in ("shop", "rows", "queries", "routes")}


@pytest.fixture(scope="module")
def requests(census: dict[str, ModuleType]) -> list[Any]:
    """The requests of one operation of each row."""
    stored = {"Results": [{"@metadata": {"@change-vector": "A:1-id"}}]}
    draw = census["rows"].Draw(census["shop"].Shop(2_000), random.Random(1), lambda _: stored)
    rows = [*census["queries"].ROWS.values(), *census["routes"].ROWS.values()]
    return [request for row in rows for request in row.operation(draw)]


def default_of(field: dataclasses.Field[Any]) -> Any:
    """Return the default of a field that says something about the query, or MISSING."""
    return field.default if field.compare else dataclasses.MISSING


def parts_of_rql() -> set[str]:
    """Return the names of all functions, kinds of nodes, optional fields of nodes, and members of enumerations."""
    parts = {f"{name}()" for name in FUNCTIONS}
    for name, member in vars(ast).items():
        if getattr(member, "__module__", "") != ast.__name__:
            continue
        if dataclasses.is_dataclass(member):
            optional = [field for field in dataclasses.fields(member) if default_of(field) is not dataclasses.MISSING]
            parts |= {name, *(f"{name}.{field.name}" for field in optional)}
        elif isinstance(member, enum.EnumType):
            parts |= set(map(str, member))
    return parts


def parts_in(node: Any) -> Iterator[str]:
    """Yield the parts of RQL that a syntax tree uses."""
    if isinstance(node, tuple):
        for element in node:
            yield from parts_in(element)
    elif isinstance(node, enum.Enum):
        yield str(node)
    elif dataclasses.is_dataclass(node):
        yield type(node).__name__
        if isinstance(node, ast.Call):
            yield f"{node.name}()"
        for field in dataclasses.fields(node):
            value = getattr(node, field.name)
            if value != default_of(field):
                yield f"{type(node).__name__}.{field.name}"
            yield from parts_in(value)


def test_each_route_of_the_clients_has_a_row_or_a_reason(census: dict[str, ModuleType], requests: list[Any]) -> None:
    called = set()
    for route in ROUTES:
        path = route.path.removeprefix(DATABASE_PATH)
        is_on_data = path != route.path and not path.startswith("/admin/")
        if is_on_data and route.method in LISTED.get(f"~{path}", "").split(","):
            called.add(f"{route.method} {path}")
    measured = {f"{request.method} {request.path.partition('?')[0]}" for request in requests}
    assert len(called) > 60
    assert called - measured == set(census["routes"].REASONS)


def test_each_part_of_rql_has_a_row_or_a_reason(census: dict[str, ModuleType], requests: list[Any]) -> None:
    measured: set[str] = set()
    for request in requests:
        if request.path.startswith("/queries") and request.body:
            query = request.body["Query"]
            measured.update(parts_in(parse(query["Query"] if request.method == "PATCH" else query)))
    assert parts_of_rql() - measured == set(census["queries"].REASONS)


def test_no_row_hides_another_of_the_same_name(census: dict[str, ModuleType]) -> None:
    assert not census["queries"].ROWS.keys() & census["routes"].ROWS.keys()


def test_orders_are_seeded_and_have_about_three_kilobytes(census: dict[str, ModuleType]) -> None:
    shop = census["shop"].Shop(2_000)
    assert shop.order(7) == shop.order(7) != shop.order(8)
    assert 2_500 < sum(len(json.dumps(shop.order(number))) for number in range(50)) / 50 < 3_500

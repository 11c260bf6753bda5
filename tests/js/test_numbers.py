"""A number that a script does not write keeps its bytes, and one that it copies or moves keeps its digits."""

from __future__ import annotations

import json
import random
from decimal import Decimal
from typing import Any

import pytest

from pynori.js.bridge import Input, call_all, document_input, load_nothing
from pynori.js.engine import Program, ScriptEngine
from pynori.js.simple import steps_of
from tests.queries.conftest import Desk, desk  # noqa: F401  (a fixture)

ENGINE = ScriptEngine()
# Neighbours have the same nearest double.
NEIGHBOURS = [
    ("10000000000000000", "10000000000000001"),
    ("638500000000000000", "638500000000000010"),
    ("-9223372036854775808", "-9223372036854775807"),
    ("18446744073709551614", "18446744073709551615"),
    ("12345678901234567.88", "12345678901234567.89"),
    ("0.1", "0.10000000000000000001"),
    ("0.9999999999999999999999999999", "1"),
    ("0", "1e-400"),
    ("1e400", "2e400"),
]


def exactly(text: Any) -> Any:
    return json.loads(bytes(text), parse_float=Decimal)


def patched(script: str, document: str, arguments: str = "{}", other: str = "null") -> str:
    given = document_input(document.encode(), "a", arguments.encode())
    (outcome,) = call_all(ENGINE, Program("patch", (script,)), [given], lambda id: other.encode())
    assert not isinstance(outcome, Exception), outcome
    return bytes(outcome.document).decode()


@pytest.mark.parametrize(("a", "b"), NEIGHBOURS)
def test_neighbours_stay_apart(a: str, b: str) -> None:
    """In properties, arrays, arguments and loaded documents; whether they stay, move, or are compared."""
    both = f'{{"A":{a},"B":{b}}}'
    assert patched("this.C = 1", both) == f'{{"A":{a},"B":{b},"C":1}}'
    assert patched("[this.A, this.B] = [this.B, this.A]", both) == f'{{"A":{b},"B":{a}}}'
    assert patched("this.B = $n", f'{{"A":{a}}}', f'{{"n":{b}}}') == both
    assert patched("this.B = load('b').N", f'{{"A":{a}}}', other=f'{{"N":{b}}}') == both
    assert patched("this.L.shift()", f'{{"L":[{a},{b},{a}]}}') == f'{{"L":[{b},{a}]}}'
    without = patched("this.L = this.L.filter(x => x !== $n)", f'{{"L":[{a},{b}]}}', f'{{"n":{a}}}')
    assert without == f'{{"L":[{b}]}}'
    assert patched("this.C = JSON.parse(JSON.stringify(this))", both) == f'{both[:-1]},"C":{both}}}'
    assert patched("this.C = [typeof this.A, this.A < this.B]", both).endswith('["number",true]}')


def test_a_double_with_17_digits_equals_its_short_form() -> None:
    """As a literal and as an argument; it keeps its digits where it stays, and where nothing else has its double."""
    document = '{"P":19.989999999999998}'
    assert patched("this.C = this.P === 19.99", document) == '{"P":19.989999999999998,"C":true}'
    assert patched("this.C = this.P >= $n", document, '{"n":19.99}') == '{"P":19.989999999999998,"C":true}'
    assert patched("this.C = this.P", document) == '{"P":19.989999999999998,"C":19.989999999999998}'


def test_a_literal_is_not_taken_for_a_number_of_the_document() -> None:
    """What the script writes is written, and a literal equals the number with its digits."""
    document = '{"A":10000000000000001}'
    assert patched("this.A = 10000000000000000", document) == '{"A":10000000000000000}'
    assert patched("this.B = this.A === 10000000000000001", document) == '{"A":10000000000000001,"B":true}'
    assert patched("this.N++", '{"N":0,"P":0.99999999999999999999}') == '{"N":1,"P":0.99999999999999999999}'


@pytest.mark.parametrize("seed", range(5))
def test_close_ids_are_sorted(seed: int) -> None:
    """Hundreds of numbers that share a few doubles keep their digits and their order."""
    rand = random.Random(seed)
    base = rand.choice([2**53 - 50, 10**16, 638500000000000000, -(2**63), 2**64])
    ids = [base + rand.randrange(500) for _ in range(300)]
    assert json.loads(patched("this.L.sort((a, b) => a - b)", json.dumps({"L": ids})))["L"] == sorted(ids)


def test_a_merge_script_keeps_digits() -> None:
    """Numbers of different versions are not taken for each other."""
    given = Input({"docs": b'[{"T":638500000000000000},{"T":638500000000000010}]', "has_tombstone": b"false"})
    script = "return { Old: docs[0].T, New: Math.max(...docs.map(each => each.T)) }"
    (outcome,) = call_all(ENGINE, Program("resolve", (script,)), [given], load_nothing)
    assert bytes(outcome.value) == b'{"Old":638500000000000000,"New":638500000000000010}'


def test_native_steps_leave_long_numbers_to_the_engine() -> None:
    """They copy a number that a double holds, and give up a document when they read another."""
    steps = steps_of(Program("patch", ("this.X = this.A",)))
    assert steps.run(b'{"A":0.30000000000000004}', b"{}") == b'{"A":0.30000000000000004,"X":0.30000000000000004}'
    assert steps.run(b'{"A":0.1234567890123456789}', b"{}") == b""


@pytest.mark.parametrize(("a", "b"), [*NEIGHBOURS[1:6:2], ("1.5", "0.1234567890123456789")])
def test_every_route_keeps_digits(desk, a: str, b: str) -> None:  # noqa: F811
    """Patches by id, in a batch, by query and by JSON Patch, and projections."""

    async def test(desk: Desk) -> None:
        async def call(method: str, path: str, body: str = "") -> Any:
            answer = await desk.api.call(method, f"/databases/db/{path}", body.encode())
            assert answer.status < 300, answer
            return exactly(answer.body)

        for number in range(40):
            await call("PUT", f"docs?id=n/{number}", f'{{"A":{a},"B":{b},"@metadata":{{"@collection":"N"}}}}')
        patch = '"Patch":{"Script":"this.%s = $n","Values":{"n":%s}}'
        await call("PATCH", "docs?id=n/1", "{%s}" % (patch % ("C", b)))
        commands = [
            '{"Type":"PATCH","Id":"n/1",%s}' % (patch % ("D", b)),
            '{"Type":"JsonPatch","Id":"n/1","JsonPatch":{"Operations":[{"op":"copy","from":"/B","path":"/E"},'
            f'{{"op":"add","path":"/F","value":{b}}}]}}}}',
        ]
        await call("POST", "bulk_docs", f'{{"Commands":[{",".join(commands)}]}}')
        update = f'{{"Query":"from N update {{ this.G = this.B; this.H = $n }}","QueryParameters":{{"n":{b}}}}}'
        operation = (await call("PATCH", "queries", f'{{"Query":{update}}}'))["OperationId"]
        while (await call("GET", f"operations/state?id={operation}"))["Status"] == "InProgress":
            await desk.ask("from N limit 1")
        await call("PATCH", "docs?id=n/1", '{"Patch":{"Script":"[this.A, this.B] = [this.B, this.A]"}}')
        (stored,) = (await call("GET", "docs?id=n/1"))["Results"]
        assert [stored[name] for name in "BACDEFGH"] == [Decimal(a), *[Decimal(b)] * 7]
        for raw in ("v.B", "scalarToRawString(v, x => x.B)"):
            query = f"from N as v where id() != 'n/1' select {{ A: v.A, B: {raw}, G: v.G, P: v.H }}"
            found = await call("POST", "queries", f'{{"Query":"{query}"}}')
            rows = {tuple(each[name] for name in "ABGP") for each in found["Results"]}
            assert rows == {(Decimal(a), *[Decimal(b)] * 3)}
        query = "from N as v where id() = 'n/2' select { B: '' + scalarToRawString(v, x => x.B) }"
        assert await desk.results(query) == [{"B": b}]

    desk(test)

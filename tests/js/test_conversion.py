"""The native reader and writer of JSON give what the engine's own JSON.parse and JSON.stringify give."""

import json
import random

import pytest

from pynori.errors import JavaScriptError
from pynori.js.engine import RUN, RUN_FETCHING, Program, ProgramCall, ScriptEngine, ScriptLimits, ScriptTooSlow

NUMBERS = """
    0 -0 0.0 -0.0 1 -1 1.0 12.50 1e5 1E+2 2.5e-3 0e0 0.1 0.000001 0.0000001 0.00000123 2147483647 2147483648 -2147483648
    999999999999999 1000000000000000 9007199254740991 0.30000000000000004 123456789.123456 1.000000000000000000000000
    0.000000000000000000012 1e-300 5e-324 1e15 19.989999999999998 9007199254740993 1e21 1e400 0.1234567890123456789
""".split()  # noqa: SIM905
NAMES = ["a", "b", "", "0", "12", "01", "-1", "__proto__", "é", "Ã©", "n" * 40, 'q"\\', "😀", "toJSON", "length"]
STRINGS = ["", "plain", "é😀\u2028", '"\\/', "\b\f\n\r\t\0\x1f\x7f", "\\u0041", "\ud7ff\ue000", "x" * 700]
EDITS = [
    "",
    "this.copy = this.value",
    "this.value = [this.value, { ...this.value }]",
    "this.text = JSON.stringify(this.value)",
    "for (const key in this.value) if (typeof this.value[key] === 'number') this.value[key] *= 1.1",
    "for (const key of Object.keys(this.value ?? {}).slice(0, 1)) if (typeof this.value === 'object') delete this.value[key]",  # noqa: E501
]


@pytest.fixture(scope="module")
def engine():
    return ScriptEngine(ScriptLimits(time_ms=5_000))


def run(engine, script, document="{}", operation=RUN):
    text = f'{{"self":{document},"id":null,"args":{{}},"beside":[]}}'
    (answer,) = engine.run(Program("patch", (script,)), [ProgramCall(operation, text)])
    return answer


def random_number(rand):
    if rand.random() < 0.5:
        return rand.choice(NUMBERS[:-6] if rand.random() < 0.9 else NUMBERS)
    if rand.random() < 0.3:
        return repr(rand.uniform(-1, 1) * 10 ** rand.randint(-8, 12))
    return f"{rand.uniform(-1, 1) * 10 ** rand.randint(0, 8):.{rand.randint(0, 7)}f}"


def random_json(rand, depth):
    space = rand.choice(["", "", "", " ", "\n\t"])
    kind = rand.randrange(6 if depth else 4)
    if kind == 0:
        return rand.choice(["true", "false", "null"])
    if kind == 1:
        return json.dumps(rand.choice(STRINGS), ensure_ascii=rand.random() < 0.3)
    if kind < 4:
        return random_number(rand)
    values = [random_json(rand, depth - 1) for _ in range(rand.randrange(6))]
    if kind == 4:
        return f"[{space}{f',{space}'.join(values)}{space}]"
    names = [json.dumps(name, ensure_ascii=rand.random() < 0.3) for name in rand.sample(NAMES, len(values))]
    return "{" + ",".join(f"{space}{name}{space}:{value}" for name, value in zip(names, values, strict=True)) + "}"


@pytest.mark.parametrize("seed", range(3))
def test_documents_come_out_as_from_an_exact_call(engine, seed):
    """An exact call reads and writes with the engine's own functions."""
    rand = random.Random(seed)
    for _ in range(500):
        document = f'{{"value":{random_json(rand, 3)}}}'
        script = rand.choice(EDITS)
        assert run(engine, script, document) == run(engine, script, document, RUN_FETCHING), (script, document)


@pytest.mark.parametrize(
    "value",
    [
        "[undefined, () => 1, Symbol(), NaN, -Infinity, -0, 1e21, 1e-7, 2 ** 53, 1 / 3, 4.35 * 100, , 1]",
        "{ a: undefined, b() {}, c: Symbol(), [Symbol()]: 1, d: 1, e: undefined, 2: 1, 1: 2 }",
        "[new Date(0), new Date(NaN), new Map([[1, 2]]), new Number(1), new String('a'), /a/, new Uint8Array(2)]",
        "[{ toJSON: key => key }, { a: { toJSON: key => [key] }, b: { toJSON() {} }, c: { toJSON: 5 } }]",
        "[{ toJSON: () => new Date(0) }, { toJSON: () => Object.assign(new Map(), { a: 1, toJSON: () => 2 }) }]",
        "(BigInt.prototype.toJSON = function (key) { return key + this }, { a: 1n, b: 2n ** 80n })",
        "[new (class { x = 1; #y = 2; get z() { return 3 } })(), Object.create({ a: 1 }), Object.create(null)]",
        "{ get a() { delete this.b; this.c = 3; return 1 }, b: 2 }",
        "[new Proxy([1], {}), new Proxy({ a: 1 }, {}), JSON.rawJSON('1.00'), new Error('e')]",
        "'a'.repeat(600) + 'é'.repeat(600) + '\\udc00\\ud800' + '😀'",
        "Array(300).fill().reduce(inner => [inner], 1)",
    ],
)
def test_values_are_written_as_by_the_engine(engine, value):
    script = f"this.value = {value}"
    assert run(engine, script) == run(engine, script, operation=RUN_FETCHING)
    assert isinstance(run(engine, script), bytes)


@pytest.mark.parametrize(
    ("script", "message"),
    [
        ("this.self = this", "circular"),
        ("this.a = [1n]", "BigInt"),
        ("this.a = { get b() { throw new Error('no b') } }", "no b"),
        ("this.a = { toJSON() { throw new Error('no JSON') } }", "no JSON"),
    ],
)
def test_what_cannot_be_written_is_an_error_of_the_script(engine, script, message):
    error = run(engine, script, '{"n":1.0}')
    assert isinstance(error, JavaScriptError) and message in error.message


def test_a_cycle_in_a_large_document_is_not_reported_as_a_lack_of_memory(engine):
    error = run(engine, "this.self = this", json.dumps({"text": "x" * 600_000}))
    assert isinstance(error, JavaScriptError) and "circular" in error.message


def test_a_computed_large_number_does_not_cost_a_reloaded_document_its_spellings(engine):
    script = "put('b', { list: this.list, ticks: 2 ** 60 }); this.copy = load('b')"
    assert b'"copy":{"list":[2.0],"ticks":1152921504606847000,"@metadata":{"@id":"b",' in run(
        engine, script, '{"list":[2.0]}'
    )


@pytest.mark.parametrize("text", ['{"a":01}', '{"a":1.}', '{"a":-}', '{"a":1e}', '{"a":tru}', '{"a":[1,]}', '{"a" 1}'])
def test_invalid_json_is_refused(engine, text):
    assert isinstance(run(engine, "", text), JavaScriptError)


def test_every_beginning_of_an_input_is_refused(engine):
    text = '{"self":{"a":[1.50,-2e3,true,null,"x\\n\\u00e9"],"b":{}},"id":null,"args":{},"beside":[]}'
    calls = [ProgramCall(RUN, text[:size]) for size in range(len(text))]
    assert all(isinstance(answer, JavaScriptError) for answer in engine.run(Program("patch", ("",)), calls))


def test_deep_and_wide_documents_keep_their_spellings(engine):
    deep = '{"a":' * 100 + "1.0" + "}" * 100
    wide = '{"a":[' + ",".join(f"{number}.0" for number in range(5_000)) + "]}"
    for document in (deep, wide, '{"a":2.0}'):
        assert run(engine, "", document) == f'{{"document":{document}}}'.encode()


def test_writing_a_huge_graph_ends_with_the_time():
    script = "this.a = Array(60).fill().reduce(inner => [inner, inner], {})"
    assert isinstance(run(ScriptEngine(ScriptLimits(time_ms=20)), script), ScriptTooSlow)


def test_calls_leave_no_memory_behind():
    """Thousands of calls fit into a memory that a few hundred of their documents would fill."""
    engine = ScriptEngine(ScriptLimits(memory_size_bytes=1 << 20))
    for number in range(2_000):
        members = f'"n{number}":1.0,"list":[2.0,"{"x" * 2_000}\\n"],"{"long" * 300}{number}":{{}}'
        assert isinstance(run(engine, "", f"{{{members}}}"), bytes)
        assert isinstance(run(engine, "", f'{{{members},"id":9007199254740993}}'), bytes)
        assert "circular" in run(engine, "this.list = this", f'{{"n{number}":1.0}}').message

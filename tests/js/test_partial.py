"""A projection that gets only the properties that it names gives the results that it gives with whole documents."""

import json
import random
from contextlib import closing

import pytest

import pynori
from pynori.errors import JavaScriptError
from pynori.js.bridge import call_all, document_input
from pynori.js.engine import RUN, RUN_MANY, Program, ProgramCall, ScriptEngine, ScriptLimits
from pynori.js.many import PlainCalls
from pynori.js.scripts import Scripts

# The expressions never spell the names from the fifth on.
NAMES = ["a", "b", "list", "length", "hidden", "é 😀", 'q"\\', "0", "", "toString", "__proto__", "toJSON"]
SCALARS = ["1", "12.50", "-0.0", "true", "null", '"hidden"', '"]},\\"\\\\"', '"é"', '""', "9007199254740993"]
EXPRESSIONS = [
    "[typeof o.a, typeof o.a.b, typeof other.b, typeof load('x').a.a]",
    "o.list.length",
    "{ a: o.a }",
    "{ inner: o.a.b, other: other.a, loaded: load('x').b }",
    "o",
    "[other, load('x')]",
    "typeof o[$name]",
    "typeof o.a[$name]",
    "typeof load('x')[$name]",
    "typeof o[0]",
    "$name in o",
    "firstKey(o)",
    "firstKey(o.a)",
    "caught(() => typeof o[$name])",
    "caught(() => JSON.stringify(o.a))",
    "caught(() => `${o.a}`)",
    "(({ [$name]: value }) => typeof value)(o)",
    "(o[$name] = 1, o.b = 2, delete o.a, [o[$name], o.b, o.a])",
    "(delete o[$name], typeof o[$name])",
    "(o.added = 1, o.added)",
    "o instanceof Array",
    "[].concat(o.a).length",
    "Array.from({ length: 1 }, () => o.b)",
    "Object.keys(o)",
    "\\u004fbject.keys(o)",
    "({}).constructor.keys(o)",
    "({})['con' + 'structor'].keys(o)",
    "({})['\\x63onstructor'].entries(o.a ?? {})",
    "({})['hasOwn' + 'Property'].call(o, $name)",
    "Object.hasOwn(o, $name)",
    "Object.getPrototypeOf(o) === Object.prototype",
    "typeof Object.defineProperty(o, $name, { enumerable: false })[$name]",
    "Reflect.ownKeys(new Proxy(o, {}))",
    "caught(() => [...Iterator.zipKeyed(o)].length)",
    "revivedKeys(o)",
    "JSON.stringify(o, ['a', $name])",
    "caught(() => o.hasOwnProperty($name))",
    "{ ...o }",
    "(({ a, ...rest }) => rest)(o)",
    "[id(o), getMetadata(o)['@collection']]",
    "getMetadata(o)",
    "loadPath(o, $name + '[]')",
]
FUNCTIONS = (
    "function firstKey(value) { for (const key in value) return key; }",
    "function caught(run) { try { return run(); } catch { return 'caught'; } }",
    """function revivedKeys(value) {
        const keys = [];
        JSON.parse('[1, 1]', function (key, item) { if (keys.push(key) === 1) this[1] = value; return item; });
        return keys;
    }""",
)
ARGUMENTS = b'{"name":"hidden"}'
METADATA = '"@metadata":{"@collection":"C","@id":"x"}'


@pytest.fixture(scope="module")
def engine():
    return ScriptEngine(ScriptLimits(time_ms=5_000))


def random_members(rand, depth):
    names = [name for name in NAMES if rand.random() < 0.6]
    return [f"{json.dumps(name, ensure_ascii=False)}:{random_value(rand, depth)}" for name in names]


def random_value(rand, depth):
    kind = rand.randrange(4 if depth else 1)
    if kind == 0:
        return rand.choice(SCALARS if rand.random() < 0.02 else SCALARS[:-1])
    if kind == 1:
        return "[" + ",".join(random_value(rand, depth - 1) for _ in range(rand.randrange(3))) + "]"
    return "{" + ",".join(random_members(rand, depth - 1)) + "}"


def random_document(rand):
    return ("{" + ",".join([*random_members(rand, 2), METADATA]) + "}").encode()


@pytest.mark.parametrize("expression", EXPRESSIONS)
def test_partial_documents_give_the_results_of_whole_ones(engine, expression):
    rand = random.Random(expression)
    plain_count = 0
    for realm in ("1", "2", "3"):  # A context soon stops reading partially, and each realm has a new one.
        program = Program("project", (expression, *FUNCTIONS), ("o", "other"), realm)
        for _ in range(8):
            document, other, loaded = (random_document(rand) for _ in range(3))
            kept = rand.choice([None, b'{"a":1}', b'{"hidden":{"b":2.0},"stored":3}'])
            line = b"[%b]" % b",".join(filter(None, [document, other, kept]))
            call = ProgramCall(RUN_MANY, ARGUMENTS + b"\n" + line, lambda part, id, loaded=loaded: loaded)
            (answer,) = engine.run(program, [call])
            whole = document_input(document, "x", ARGUMENTS, [other], kept=kept)
            (outcome,) = call_all(engine, program, [whole], lambda id, loaded=loaded: loaded)
            if answer:
                plain_count += 1
                assert not isinstance(outcome, JavaScriptError), line
                assert answer == b"\n" + bytes(outcome.value), line
    assert plain_count > 0


def test_properties_that_a_script_does_not_name_take_no_memory():
    document = b'{"a":1,"unread":[%b],%b}' % (b",".join([b"{}"] * 100_000), METADATA.encode())
    engine = ScriptEngine(ScriptLimits(memory_size_bytes=2_000_000))
    assert engine.run(Program("project", ("o.a",), ("o",)), [ProgramCall(RUN_MANY, b"{}\n" + document)]) == [b"\n1"]


@pytest.mark.parametrize("operation", [RUN, RUN_MANY])
def test_a_document_that_a_script_has_kept_from_an_earlier_call_is_whole(operation):
    engine = ScriptEngine()
    program = Program("project", ("(Math.rates ??= load('x'))[o.a] ?? 'none'",), ("o",))

    def run(operation, name):
        document = b'{"a":"%b",%b}' % (name, METADATA.encode())
        text = b"{}\n" + document if operation == RUN_MANY else document_input(document, "x").call().text
        (answer,) = engine.run(program, [ProgramCall(operation, text, lambda part, id: b'{"a":1,"hidden":2}')])
        return json.loads(answer) if operation == RUN_MANY else json.loads(answer)["value"]

    assert run(RUN_MANY, b"a") == 1
    assert run(operation, b"hidden") == 2


def test_stored_fields_leave_a_document_partial():
    document = b'{"a":1,"unread":[%b],%b}' % (b",".join([b"{}"] * 100_000), METADATA.encode())
    engine = ScriptEngine(ScriptLimits(memory_size_bytes=2_000_000))
    call = ProgramCall(RUN_MANY, b'{}\n[%b,{"b":2,"other":3}]' % document)
    assert engine.run(Program("project", ("o.a + o.b",), ("o",)), [call]) == [b"\n3"]


def test_a_call_is_repeated_on_its_own_line_after_it_has_loaded():
    documents = [b'{"n":%d,"other":1,%b}' % (number, METADATA.encode()) for number in range(3)]
    program = Program("project", ("o.n === 1 ? load('x') : o.n",), ("o",))
    with closing(Scripts(server_time_ms=1_000)) as scripts:
        results = PlainCalls(scripts, program, b"{}", lambda id: b'{"price":1.50}').run_in_engine(documents)
    assert results == [b"0", b'{"price":1.50}', b"2"]


def test_every_beginning_of_a_line_is_refused(engine):
    line = b'{"a":1,"unread":[{"x":"]\\"}"},2],%b}' % METADATA.encode()
    calls = [ProgramCall(RUN_MANY, b"{}\n" + line[:size]) for size in range(len(line) + 1)]
    assert engine.run(Program("project", ("o.a",), ("o",)), calls) == [b""] * len(line) + [b"\n1"]


def test_calls_at_the_same_time_keep_a_context_each():
    """A call that begins while another one fetches stands for a second thread."""
    engine = ScriptEngine()
    program = Program("project", ("[load('x'), Math.calls = (Math.calls ?? 0) + 1][1]",), ("o",))
    text = document_input(b"{}", None).call().text
    answers = []

    def run_another(part, id):
        answers.extend(engine.run(program, [ProgramCall(RUN, text, lambda part, id: b"null")]))
        return b"null"

    for _ in range(3):
        answers.extend(engine.run(program, [ProgramCall(RUN, text, run_another)]))
    assert [json.loads(answer)["value"] for answer in answers] == [1, 1, 2, 2, 3, 3]


def test_a_patch_runs_in_a_batch():
    program = Program("patch", ("for (const step of Array.of(1)) this.n += step",), ("o",))
    (answer,) = ScriptEngine().run(program, [ProgramCall(RUN_MANY, b'{}\n{"n":1,%b}' % METADATA.encode())])
    assert json.loads(answer)["n"] == 2


def test_loads_without_python_give_what_python_gives(tmp_path):
    """A document that is too large, and those beyond the limit of a part, leave their calls to be made one by one."""
    with pynori.open(tmp_path / "db") as db:
        for number, id in enumerate(["a/1", "É/ü", 'q"\\x']):
            db.put(id, {"n": number})
        db.put("large", {"n": -1, "text": "x" * 70_000})
        db.put("gone", {"n": -2})
        db.delete("gone")
        ids = ["A/1", "é/Ü", 'q"\\x', "gone", "none", "x" * 600, "large"]
        for number, id in enumerate(ids):
            db.put(f"links/{number}", {"to": id}, collection="Links")
        results = db.query("from Links as link select { n: [link.to].flatMap(id => load(id).n)[0] }")
        assert [result["n"] for result in results] == [0, 1, 2, None, None, None, -1]
        many = "Array.from({ length: 1500 }, (_, number) => load('none/' + number)).length + load(link.to).n"
        assert [result["n"] for result in db.query(f"from Links as link select {{ n: {many} }} limit 2")] == [
            1500,
            1501,
        ]


def test_projections_that_read_counters_run_in_one_call(monkeypatch):
    with pynori.open("mem://") as db:
        for number in range(5):
            db.put(f"pages/{number}", {}, collection="Pages")
            db.collection("Pages").counters(f"pages/{number}").increment("views", number + 1)
        monkeypatch.delattr("pynori.queries.scripts.call_all")  # which makes the calls one by one
        results = db.query("from Pages as page select { views: counter(page, 'views') }")
        assert [result["views"] for result in results] == [1, 2, 3, 4, 5]

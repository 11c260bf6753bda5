"""The calls of a batch share their arguments and functions only where no call can leave anything in them."""

import json

import pytest

from pynori.js.engine import RUN_MANY, Program, ProgramCall, ScriptEngine, ScriptLimits
from pynori.js.stateless import is_stateless

DOCUMENTS = [json.dumps({"n": number, "@metadata": {"@id": f"a/{number}"}}) for number in range(3)]
BUMP = "function bump(holder) { holder.count = (holder.count ?? 0) + 1; return holder.count }"


@pytest.fixture(params=[False, True], ids=["unguarded", "guarded"])
def engine(request: pytest.FixtureRequest) -> ScriptEngine:
    return ScriptEngine(ScriptLimits(is_guarded=request.param))


def run_batch(engine: ScriptEngine, program: Program, arguments: str, lines: list[str]) -> list[str]:
    call = ProgramCall(RUN_MANY, "\n".join([arguments, *lines]), lambda part, id: b'{"count":0}')
    (answer,) = engine.run(program, [call])
    assert isinstance(answer, bytes)
    return answer.decode().split("\n")[1:]


def test_a_script_that_only_calls_its_functions_is_stateless() -> None:
    is_late = "function isLate(o, year) { return new Date(o.At).getFullYear() > year && { a: 1 }.a }"
    assert is_stateless(["isLate(o, $year)", is_late])


@pytest.mark.parametrize(
    "sources",
    [
        ["bump($object)"],
        ["bump($list)"],
        ["bump($constructor)"],
        ["bump(args)"],
        ["bump(\\u0061rgs)"],
        ["bump(bump)"],
        ["bump(load('b/1'))"],
        ["bump(arguments.callee) + (package => 0)()"],
        ["bump(new Maker().constructor)", "function Maker() {}"],
        ["bump(new /* a */ Maker().constructor)", "function Maker() {}"],
        ["bump((!o.new ? new Maker() : null).constructor)", "function Maker() {}"],
        ["once()", "function once() { once = () => 2; return 1 }"],
        ["next()", "let count = 0; function next() { return ++count }"],
        ["next()", "function first() {} let count = 0; function next() { return ++count }"],
    ],
)
def test_a_call_leaves_nothing_for_the_next(engine: ScriptEngine, sources: list[str]) -> None:
    program = Program("project", (*sources, BUMP), ("o",))
    assert run_batch(engine, program, '{"object":{},"list":[]}', DOCUMENTS) == ["1", "1", "1"]


def test_each_batch_has_its_own_arguments_and_each_call_its_own_id(engine: ScriptEngine) -> None:
    program = Program("project", ("id(o) + $end",), ("o",))
    assert run_batch(engine, program, '{"end":"x"}', DOCUMENTS[:2]) == ['"a/0x"', '"a/1x"']
    assert run_batch(engine, program, '{"end":"y"}', DOCUMENTS[:2]) == ['"a/0y"', '"a/1y"']


def test_a_long_number_in_one_document_stays_apart_from_an_argument(engine: ScriptEngine) -> None:
    program = Program("project", ("[o.n === $n, $n]",), ("o",))
    lines = ['[{"n":0.1}]', '[{"n":0.10000000000000000001}]', '[{"n":0.1}]']
    with_own_arguments = Program("project", ("[o.n === args.n, args.n]",), ("o",))
    assert run_batch(engine, program, '{"n":0.1}', lines) == run_batch(engine, with_own_arguments, '{"n":0.1}', lines)

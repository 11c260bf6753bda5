"""What a script uses is judged by its tokens, and uncertain facts take the safe side."""

import pytest

from pynori.etl.definitions import Transform
from pynori.js_syntax.facts import facts_of
from pynori.queries.dependencies import is_volatile
from pynori.rql.parser import parse
from pynori.verify.volatile import variants_of


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("var D = Date; return new D()", True),
        ("return crypto.randomUUID()", True),
        ("return new Date", True),
        ("return new Date(/* now */)", True),
        ("return new Date(...[])", True),
        ("return Date(1)", True),
        ("return new Date.prototype.constructor()", True),
        ("return new (new Date(0).constructor)()", True),
        ("return `${`${D\\u0061te?.now()}`}`", True),
        ("return Math['random']()", True),
        ("return Math[name]()", True),
        ("const { random } = Math; return random()", True),
        ("return globalThis[name].now()", True),
        ("var f = function () {} / Date.now() / 2", True),
        ("if (a) /'/.test(b); return Date.now() + ''", True),
        ("return new Date(o.At) instanceof Date && Date.parse(o.At)", False),
        ("return { Date: o.Date, random: Math['round'](o.random) }", False),
        ("return Math.max.apply(Math, o.Xs) + Math.min.call(Math, 1, 2)", False),
        ("return Math.random.call(Math)", True),
        ("return Math.max.call(Math, Math.random())", True),
        ("return Math.max.call(Math.random())", True),
        ("return o.Math.pick.call(Math, 1)", True),
        ("return pick.call(Math, 1)", True),
        ("return crypto.digest('SHA-256', o.Name)", False),
        ("return 'Date.now()' + `Math.random()` + /new Date/ // now()\n", False),
    ],
)
def test_etags_and_verification_agree_on_what_is_volatile(script: str, expected: bool) -> None:
    assert is_volatile(parse(f"declare function f(o) {{ {script} }} from A as o select f(o)")) == expected
    assert len(variants_of(Transform("", (), script))) == (2 if expected else 1)


def test_a_call_among_the_arguments_of_a_declared_function_is_a_script_too() -> None:
    assert is_volatile(parse("declare function f(x) { return { x } } from A select f(Math.random())"))
    assert not is_volatile(parse("from A where Name = 'now()' // random()"))


@pytest.mark.parametrize(
    ("script", "collections"),
    [
        ("load(o.s, 'Ss')", {"Ss"}),
        ("load('s/' + o.n / 2, 'Ss')", {"Ss"}),
        ("load(`s/${f(o.n, 1)}`, 'Ss')", {"Ss"}),
        ("load(load(o.r, 'Rs').to, 'Ss')", {"Rs", "Ss"}),
        ("load(o.s.replace(')', '_'), 'Ss')", {"Ss"}),
        ("load(o.s.replace(/[ )]/g, '-'), 'Ss')", {"Ss"}),
        (r"load(o.s.replace(/\)$/, '_'), 'Ss')", {"Ss"}),
        ("load(\n  // o.old, 'Old')\n  o.s, 'Ss')", {"Ss"}),
        ("load(o.s /* the order's */, 'Ss')", {"Ss"}),
        ("lo\\u0061d?.([o.a, o.b], `S\\x73`,)", {"Ss"}),
        ("globalThis.load(o.s, 'Ss')", {"Ss"}),
        ("load(o.s // , 'Old'\n)", None),
        ("load(o.s /* , 'Old') */)", None),
        ("load(o.s.replace('x', 'y'))", None),
        ("load(o.a ? /\\), 'Old')/.source : o.s)", None),
        ("load(`${o.a, 'Old'}`)", None),
        ("load(...o.pair, 'Old')", None),
        ("load(o.s, 'S' + o.kind)", None),
        ("loadPath(o, 'Lines[].Product')", None),
        ("o.ids.map(load)", None),
        ("({ load })", None),
        ("globalThis['load'](o.s, 'Ss')", None),
        ("f = function () {} / load(o.s) / 2", None),
        ("({ load: o.load, text: 'load(o.s)' }) // load(o.s)", set()),
        ("noTracking.load(o.s, 'Ss')", set()),
    ],
)
def test_the_collections_that_a_script_loads_from(script: str, collections: set[str] | None) -> None:
    assert facts_of(script).loaded_collections == collections


def test_the_global_object_may_come_from_another_source() -> None:
    assert facts_of("root.load(o.s)", "const root = globalThis").loaded_collections is None


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        ("noTracking /* ! */ ?.load(o.s)", True),
        ("noTracking['load'](o.s)", True),
        ("const quiet = noTracking; quiet.load(o.s)", True),
        ("load(o.s) /* was noTracking.load */", False),
        ("o.noTracking.load + 'noTracking.load'", False),
    ],
)
def test_loads_without_tracking(script: str, expected: bool) -> None:
    assert facts_of(script).loads_untracked == expected


def test_parameters_are_variables_only() -> None:
    facts = facts_of("`${$a}` + '$b' + o.$c + o.args /* $d, args */")
    assert (facts.parameters, facts.reads_all_parameters) == ({"a"}, False)
    assert facts_of("\\u0061rgs.a").reads_all_parameters


def test_assigned_properties() -> None:
    script = "this.a = this.x; this['b'] **= 2; this.c++\nthis.y\n--this.list[0].d; delete this.z['e'] // this.w = 1"
    assert facts_of(script).assigned_properties == {"a", "b", "c", "d", "e"}


def test_a_comment_mark_in_a_regular_expression_hides_no_load_of_an_etl_script() -> None:
    script = "const path = this.Url.replace(/[/*]/g, ''); loadToPages({ path }) /* loadToOld({}) */"
    assert Transform("", (), script).loaded() == ["Pages"]


def test_the_end_of_a_script_in_a_query_is_found_after_a_regular_expression() -> None:
    update = parse("from A update { if (this.a) /}/.test(this.b) }").update
    assert update is not None and update.text.endswith("(this.b) }")

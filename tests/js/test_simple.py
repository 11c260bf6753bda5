"""Native steps and calls in batches give what the script engine gives call by call, byte for byte."""

from __future__ import annotations

import json
import random
import re
from collections.abc import Iterator

import pytest
from pynori_core.encoding import Document

from pynori.errors import JavaScriptError
from pynori.js.bridge import call_all, document_input, load_nothing
from pynori.js.engine import Program, ScriptEngine
from pynori.js.many import PlainCalls
from pynori.js.scripts import Scripts
from pynori.js.simple import (
    CALLBACK_METHODS,
    EXTREMES,
    MATH,
    PRECEDENCE,
    REMOVING_METHODS,
    SUBSTRING_METHODS,
    TEXT_METHODS,
    steps_for_writer,
    steps_of,
)

NUMBERS = ["0", "1", "2", "7", "0.1", "1.0", "2.50", "0.5", "0.49999999999999994", "4503599627370497", "0.00001"]
STORED_NUMBERS = [*NUMBERS, "-0", "-0.0", "-1", "-2.5", "-0.5", "1e2", "1E-7", "-2147483648", "0.30000000000000004"]
TEXTS = ["", "a", "ab", "Zz", "1", 'q"', "é", "😀", "a\n\b\f\\", "},[:", "\u2028\x7f/"]
ODD = ["9007199254740993", "1e300", '{"b":1,"2":2}', '"\\u0001"', '{"__proto__":{"n":1}}', '{"toJSON":1,"length":2}']
PATHS = ["n", "n", "m", "m", "s", "t", "list", "part", "part.n", "any", "any.n", "none", "none.deep", "list[0]"]
ARGUMENTS = b'{"n":1.50,"s":"x","part":{"n":2.0},"list":[1,null]}'
ENGINE = ScriptEngine()


class Dice(random.Random):
    def stored(self, depth: int = 0) -> str:
        kind = self.randrange(5 if depth < 2 else 3)
        if kind == 3:
            return f"[{','.join(self.stored(depth + 1) for _ in range(self.randrange(3)))}]"
        if kind == 4:
            return f'{{"n":{self.stored(depth + 1)}}}'
        return self.choice([STORED_NUMBERS, [*map(json.dumps, TEXTS)], ["null", "true", "false", "{}"]][kind])

    def document(self) -> bytes:
        items = ",".join(self.stored() for _ in range(self.randint(1, 3)))
        fields = {
            "n": self.choice(STORED_NUMBERS), "m": repr(round(self.uniform(-99, 99), self.randrange(16))),
            "s": json.dumps(self.choice(TEXTS)), "t": json.dumps(self.choice(TEXTS)), "list": f"[{items}]",
            "part": f'{{"n":{self.stored()}}}', "any": self.choice(ODD) if self.random() < 0.1 else self.stored(),
            "@metadata": '{"@id":"a/1"}',
        }  # fmt: skip
        text = ",".join(f'"{name}":{value}' for name, value in fields.items())
        return Document.from_json(f"{{{text}}}".encode()).to_json()

    def path(self) -> str:
        return self.choice(["this.", "d."]) + self.choice(PATHS)

    def expression(self, depth: int = 2) -> str:
        if depth == 0 or self.random() < 0.2:
            others = ["null", "true", "undefined", "''", "'a'", "'q\"'", "$n", "args.part", "$list", "$no", "id(d)"]
            return self.choice([self.path(), self.path(), self.choice(NUMBERS), self.choice(others)])
        one, two, path = self.expression(depth - 1), self.expression(depth - 1), self.path()
        if self.random() < 0.5:
            return f"{one} {self.choice(list(PRECEDENCE))} {two}"
        return self.choice([
            f"({one})", f"!{one}", f"- {one}", f"{path} ? {one} : {two}", f"[{one}, {two}]", f"d.list[{one}]",
            f"{{n: {one}, '{self.choice('nx')}': {two}}}", f"Math.{self.choice(MATH)}({one})", f"{path}.length",
            f"d.s.{self.choice(TEXT_METHODS)}()", f"{path}['length']",
            f"d.list.filter(x => x {self.choice(['!==', '>'])} {one})",
            f"{path}.filter(function (x) {{ return !(x.n === {one}); }})",
        ])  # fmt: skip

    def statement(self) -> str:
        path, value = self.path(), self.expression()
        if self.random() < 0.15:
            return f"if ({value}) {self.statement()} else {{ {self.statement()} }}"
        return self.choice([
            f"{path} = {value}", f"{path} = {value}", f"{path} {self.choice('+-*/%')}= {value}", f"{path}++",
            f"{path}--", f"delete {path}", f"d.list.push({value})", f"d['@metadata']['@id'] = {value}",
            f"{self.choice(['var', 'const'])} v = {path}; {self.choice(['v', 'v.n'])} = {value}; d.v = v",
            f"if ({value}) return", f"d.list.splice({self.choice([value, '0', '1', '$n'])}, 1)",
            "d.any = d.list.filter((x) => x); d.any[0].n = 5",
            f"Object.assign({self.choice(['d', 'd.part', path])}, {self.choice(['args.part', 'd.any', 'd', value])})",
        ]) + self.choice([";", "\n", " // a\n"])  # fmt: skip

    def program(self) -> Program:
        kind = self.choice(["patch", "project"])
        text = self.statement() + self.statement() if kind == "patch" else f"{{a: {self.expression(3)}}}"
        return Program(kind, (self.with_slip(text),), ("d",))

    def with_slip(self, text: str) -> str:
        """The text, perhaps with a slip of the hand."""
        if self.random() >= 0.3:
            return text
        tokens = re.findall(r"\w+|\W", text)
        tokens[self.randrange(len(tokens))] = self.choice(["", "\n", self.choice(tokens)])
        return "".join(tokens)


class ArrayDice(Dice):
    """Makes scripts that call the methods of arrays, loop and throw."""

    may_remove = False

    def document(self) -> bytes:
        numbers = self.choices(STORED_NUMBERS if self.random() < 0.3 else "0127", k=self.randrange(5))
        rows = [f'{{"n":{self.choice(NUMBERS)},"list":[{self.stored()}]}}' for _ in range(self.randrange(4))]
        arrays = f'{{"numbers":[{",".join(numbers)}],"rows":[{",".join(rows)}],"word":"abcab","empty":null,'
        return arrays.encode() + super().document()[1:]

    def value(self, depth: int, names: tuple[str, ...] = ()) -> str:
        if depth <= 0:
            variables = [name + access for name in names for access in ("", "", ".n")]
            others = ["0", "1", "2", "-1", "-0", "'ab'", "''", "null", "undefined", "0 / 0", "d.n", "d.part", "$n"]
            return self.choice([*others, "d.numbers.length", "d.rows[0]", *variables * 3])
        array = self.array(depth - 1, names)
        one, two = self.value(self.randrange(depth), names), self.value(0, names)
        item, total = f"x{len(names)}", f"sum{len(names)}"
        body = self.value(depth - 1, (*names, item))
        access = self.choice(["", "", "", ".n", ".length", ".list.length", "['length']", ".list.slice(0)", ".slice(1)"])
        forms = [
            array, f"{array}.length", f"{array}[{two}]", f"{array}.find({item} => {body}){access}",
            f"{array}.{self.choice(CALLBACK_METHODS)}({item} => {body})",
            f"{array}.{self.choice(CALLBACK_METHODS)}(function ({item}) {{ return {body}; }})",
            f"{array}.reduce(({total}, {item}) => {self.choice([total + ' + ', ''])}{body}, {one})",
            f"{self.choice([array, array, 'd.word', 'd.s'])}.{self.choice(['includes', 'indexOf'])}({one})",
            f"{self.choice(['d.word', 'd.s'])}.slice({two}, {one}).toUpperCase()", f"({one}){access}",
            f"Math.{self.choice(EXTREMES)}({one}, {two})", f"1 / Math.{self.choice(EXTREMES)}(0, {two}, -0) < 0",
            f"({one} {self.choice(list(PRECEDENCE))} {self.value(depth - 1, names)})",
        ]  # fmt: skip
        removals = [f"{array}.{method}(){access}" for method in REMOVING_METHODS] * 2
        return self.choice(forms + removals if self.may_remove else forms)

    def array(self, depth: int, names: tuple[str, ...]) -> str:
        if depth <= 0:
            stored = ["d.numbers", "d.rows", "d.list"] * 4
            return self.choice([*stored, "$list", "d.none", "d.empty", "(d.none || [])", "[1, d.part, 'ab']"])
        array, item = self.array(depth - 1, names), f"x{len(names)}"
        bounds = self.sample(["0", "1", "-1", "-2", "9", "-9", "undefined", "d.n"], self.randrange(3))
        return self.choice([
            array, f"{array}.slice({', '.join(bounds)})", f"{array}.concat({self.value(depth - 1, names)})",
            f"{array}.concat({self.array(0, names)})",
            f"{array}.{self.choice(['filter', 'map'])}({item} => {self.value(depth - 1, (*names, item))})",
        ])  # fmt: skip

    def action(self, depth: int, names: tuple[str, ...]) -> str:
        """A statement that may use the variables `total` and `made`."""
        value, array = self.value(self.randrange(3), names), self.array(self.randrange(2), names)
        forms = [f"total += {value}", f"total = {value}", f"made.push({value})", f"made.unshift({value})"]
        if self.may_remove:
            forms += [
                f"d.a = {value}", f"d.n += {value}", f"d.numbers = {array}", f"{array}.unshift({value})",
                f"{array}.{self.choice(REMOVING_METHODS)}()", f"d.rows.find(row => {value}).n++", f"{array}[0].n = 3",
                f"if ({value}) return", f"{array}.pop().n += 1",
            ]  # fmt: skip
        if depth == 0 or self.random() < 0.5:
            return self.choice(forms) + self.choice(";\n")
        keyword, name = self.choice(["var", "let", "const"]), f"v{len(names)}"
        inner = self.action(depth - 1, (*names, name))
        return self.choice([
            f"for ({keyword} {name} of {array}) {inner}", f"{{ {keyword} {name} = {value}; {inner} }}",
            f"for ({keyword} {name} = 0; {name} < 3; {name}++) {{ made.push({array}[{name}]); {inner} }}",
            f"for (let {name} = d.rows.length - 1; {name} >= 0; {name}--) {inner}",
            f"if ({value}) throw {self.choice(['new Error(d.s)', 'new TypeError()', 'd.n'])};",
        ])  # fmt: skip

    def program(self) -> Program:
        form = self.choice(["patch", "patch", "project", "function"])
        self.may_remove = form == "patch"
        if form == "project":
            return Program(form, (self.with_slip(f"{{a: {self.value(3)}}}"),), ("d",))
        body = self.with_slip(f"var total = 0; var made = []; {self.action(2, ())} {self.action(1, ())}")
        if form == "patch":
            return Program(form, (body + " d.made = [total, made]",), ("d",))
        return Program("project", ("f(d)", f"function f(d) {{ {body} return {{total: total, made: made}}; }}"), ("d",))


class FunctionDice(ArrayDice):
    """Makes projections whose declared functions take arguments, call each other and return early."""

    callees: tuple[str, ...] = ()

    def value(self, depth: int, names: tuple[str, ...] = ()) -> str:
        if self.random() < 0.05:
            method = self.choice(["startsWith", "endsWith"])
            affix = self.choice(["d.t", "d.s", "'n'", "'b'", "''", "'f'", "$s"])
            return f"{self.choice(['d.word', 'd.s', '(d.s + d.t)', 'd.any'])}.{method}({affix})"
        if depth > 0 and self.random() < 0.2:
            item, local = f"x{len(names)}", f"y{len(names)}"
            inner = self.value(depth - 1, (*names, item, local))
            block = f"{{ let {local} = {item}; if ({inner}) return {{{local}}}; {local} = 0; return {inner} }}"
            return f"{self.array(0, names)}.{self.choice(CALLBACK_METHODS)}({item} => {block})"
        if depth > 0 and self.callees and self.random() < 0.4:
            arguments = ["d", *(self.value(0, names) for _ in range(self.randrange(3)))]
            return f"{self.choice(self.callees)}({', '.join(arguments)}){self.choice(['', '', '', '.n', '.length'])}"
        return super().value(depth, names)

    def action(self, depth: int, names: tuple[str, ...]) -> str:
        if self.random() < 0.3:
            return f"if ({self.value(1, names)}) return {self.choice(['', 'made', 'total', self.value(1, names)])};"
        if depth > 0 and self.random() < 0.3:
            item = f"v{len(names)}"
            inner = self.action(depth - 1, (*names, item))
            callbacks = [f"{item} => {{ {inner} }}", f"function ({item}) {{ {inner} }}", f"{item} => {inner[:-1]}"]
            array = self.choice([self.array(0, names), "made"])
            return f"made.push(1); {array}.forEach({self.choice(callbacks)});"
        return super().action(depth, names)

    def function(self, name: str) -> str:
        names = ("one", "two")
        ending = self.choice(["", "return [total, made]", f"return {self.value(1, names)};"])
        body = f"var total = 0, made = []; {self.action(1, names)} {ending}"
        return f"function {name}(d, one, two) {{ {self.with_slip(body) if self.random() < 0.5 else body} }}"

    def program(self) -> Program:
        self.callees = ()
        inner = self.function("g")
        self.callees = ("g",)
        outer = self.function("f")
        self.callees = ("f", "g")
        return Program("project", (f"{{a: f(d, {self.value(0)}), b: {self.value(1)}}}", outer, inner), ("d",))


def by_engine(program: Program, documents: list[bytes]) -> list[object]:
    outcomes = call_all(ENGINE, program, [document_input(each, "a/1", ARGUMENTS) for each in documents], load_nothing)
    return [each if isinstance(each, JavaScriptError) else bytes(each.document or each.value) for each in outcomes]


def count_equal(program: Program, documents: list[bytes], results: list[bytes]) -> int:
    for document, result, expected in zip(documents, results, by_engine(program, documents), strict=True):
        assert result in (b"", expected), (program.sources, document)
    return sum(map(bool, results))


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("dice_class", [Dice, ArrayDice, FunctionDice])
def test_random_scripts_give_the_results_of_the_engine(dice_class: type[Dice], seed: int) -> None:
    dice = dice_class(seed)
    compared = 0
    for _ in range(300):
        program, documents = dice.program(), [dice.document() for _ in range(12)]
        if (steps := steps_of(program)) is not None:
            results = steps.run(b"\n".join(documents), ARGUMENTS).split(b"\n")
            finished = [document for document, result in zip(documents, results, strict=True) if result]
            compared += count_equal(program, finished, [result for result in results if result])
    assert compared > 400


@pytest.mark.parametrize("source", [
    "if (this.n < 0) throw new Error('Too little: ' + this.n); this.n += args.n",
    "this.n += this.rows.shift().n; this.rows.push(args.part)",
    "this.rows = this.rows.filter(row => row.n !== 2).concat([args.part]).slice(-5)",
    "if (!this.tags.includes(args.s)) this.tags.unshift(args.s)",
    "this.n = Math.max(0, this.rows.map(row => row.n).reduce((sum, n) => sum + n, 0))",
    "for (const row of this.rows) { const n = row.n; row.n = n * 2 } for (const row of this.rows) this.n += row.n",
    "for (let i = 0; i < this.rows.length; i++) if (this.rows[i].n == 2) this.rows.splice(i, 1)",
])  # fmt: skip
def test_everyday_patches_need_no_engine(source: str) -> None:
    program, document = Program("patch", (source,)), b'{"n":1,"rows":[{"n":1.0},{"n":2}],"tags":["a"]}'
    assert steps_for_writer(source) is not None
    assert [steps_of(program).run(document, ARGUMENTS)] == by_engine(program, [document])


@pytest.mark.parametrize("body", [
    "let sum = 0; d.rows.forEach(row => { if (row.n == 1) return; sum += row.n }); return { sum }",
    "var found = []; d.rows.forEach(row => found.push(row.n)); found.forEach(n => found.push(n)); return found",
    "return d.rows.map(function (row) { const twice = row.n * 2; return { twice, row }; })",
    "for (var i = 0, n = d.rows.length; i < n; i++) if (d.rows[i].n > 1) return i; return -1",
])  # fmt: skip
def test_everyday_functions_need_no_engine(body: str) -> None:
    program = Program("project", ("f(d)", f"function f(d) {{ {body} }}"), ("d",))
    document = b'{"rows":[{"n":1.0},{"n":2}]}'
    assert [steps_of(program).run(document, ARGUMENTS)] == by_engine(program, [document])


SUBSTRING_CALLS = [f"d.s.{method}({bounds})" for method in SUBSTRING_METHODS for bounds in ("d.a", "d.a, d.b")]


@pytest.mark.parametrize("call", [*SUBSTRING_CALLS, "d.s.charAt(d.a)", "d.s[d.a]"])
@pytest.mark.parametrize("form", ["project", "patch"])
def test_parts_of_strings_are_those_of_the_engine(call: str, form: str) -> None:
    """Positions count UTF-16 units. Unusual ones, and those within a surrogate pair, are left to the engine."""
    dice = random.Random(2)
    positions = [*range(9), 2**40, -1, 1.5, 2.0, None, "1", True]
    documents = []
    for _ in range(300):
        value = "".join(dice.choices(TEXTS, k=dice.randrange(5))) if dice.random() < 0.9 else dice.choice([None, 5, []])
        fields = {"s": value, "a": dice.choice(positions), "b": dice.choice(positions)}
        present = {name: field for name, field in fields.items() if dice.random() < 0.95}
        documents.append(Document.from_json(json.dumps(present).encode()).to_json())
    source = f"{{part: {call}, more: {call} ? {call} + '.' : 0}}" if form == "project" else f"d.part = {call}"
    program = Program(form, (source,), ("d",))
    results = steps_of(program).run(b"\n".join(documents), ARGUMENTS).split(b"\n")
    assert count_equal(program, documents, results) > 70


@pytest.mark.parametrize(
    ("array", "compared_min"),
    [("d.list", 100), ("d.numbers", 400), ("d.any", 1), ("[d.s, d.none, d.empty, true, d.t]", 400), ("d.s", 0)],
)
@pytest.mark.parametrize("form", ["project", "patch"])
def test_joined_items_are_those_of_the_engine(array: str, compared_min: int, form: str) -> None:
    dice = ArrayDice(3)
    documents = [dice.document() for _ in range(200)]
    compared = 0
    for separator in ("''", "', '", "d.t", "d.any"):
        call = f"{array}.join({separator})"
        program = Program(form, (f"{{line: {call}}}" if form == "project" else f"d.line = {call}",), ("d",))
        results = steps_of(program).run(b"\n".join(documents), ARGUMENTS).split(b"\n")
        compared += count_equal(program, documents, results)
    assert compared >= compared_min


@pytest.mark.parametrize("source", ["this.a = 1 <!--b", "this.a = 1 /* ' */ + 2 /*\n*/ this.b = 3\n--> c"])
def test_comments_are_those_of_the_engine(source: str) -> None:
    program = Program("patch", (source,))
    documents = [b'{"@metadata":{"@id":"a/1"}}']
    steps = steps_of(program)
    assert steps is not None
    assert count_equal(program, documents, [steps.run(documents[0], ARGUMENTS)]) == 1


def test_a_long_join_is_left_to_the_engine() -> None:
    steps = steps_of(Program("project", ("{line: d.list.join(d.s)}",), ("d",)))
    assert steps.run(b'{"list":[1,1.0,1],"s":"-"}', b"{}") == b'{"line":"1-1-1"}'
    long = json.dumps({"list": [1] * 1_000, "s": "-" * 1_000}, separators=(",", ":"))
    assert steps.run(long.encode(), b"{}") == b""


def test_computed_numbers_are_spelt_as_the_engine_spells_them() -> None:
    dice = random.Random(1)
    program = Program("project", ("[this.a / this.b, Math.round(this.a / this.b), this.a / 7 + '']",))
    pairs = [(dice.getrandbits(dice.randrange(20, 54)), dice.choice([2, -2, 10]) ** (n % 9)) for n in range(2_000)]
    documents = [b'{"a":%d,"b":%d}' % pair for pair in pairs]
    assert count_equal(program, documents, steps_of(program).run(b"\n".join(documents), b"{}").split(b"\n")) > 1_900


@pytest.mark.parametrize("source", [
    "this.a = this", "this.a = [this.s, 1]; " + "this.a = [this.a, this.a];" * 30, "this.s += this.s;" * 60,
    f"var a = {[1] * 9}; this.b = " + "".join(f"a.filter({x} => " for x in "cdefghijkl") + "1" + ")" * 10,
    f"var a = {[1] * 9}; this.b = " + "".join(f"a.every({x} => " for x in "cdefghijkl") + "1" + ")" * 10,
    "for (let i = 0; true; i++);", "var a = [1]; for (const x of a) a.push(x)",
    "var a = [1];" + "a = a.concat(a);" * 40,
    "this.s += this.s;" * 8 + "this.n = this.s.indexOf(this.s.slice(99999) + 'y')",
])  # fmt: skip
def test_steps_give_up_what_grows_without_end(source: str) -> None:
    document = b'{"s":"%b"}' % (b"x" * 1_000)
    assert steps_of(Program("patch", (source,))).run(document + b"\n" + document, b"{}") == b"\n"


@pytest.mark.parametrize("source", [
    "this.a = 010", "this.a = this.toString", "this = 1", "args.n = 2", "this.a\n++\nthis.b",
    "var id = 1", "if (1) var a = 1", "this.a = 1 ?? 2 || 3", "this.a = {1: 2}", "this.a = " + "(" * 2_000,
    "this.a = '\ud800'", "this.a++;" * 200, "this.a = this.a.filter(x => {})", "this.a.splice(0, 2)",
    "this.a = this.a.filter(function (x) { return this.b })", "this.a = this.a.filter(x = > x)",
    "throw\n1", "throw new Error(", "for (var i of this.a); let i = 1", "for (const x of this.a); this.b = x",
    "this.b = this.a.pop() > this.a.pop()", "this.a.pop().n++", "this.b = this.a.map(x => this.a.pop())",
    "this.b = this.a.reduce((x, x) => x, 0)", "this.b = this.a.push(1)", "this.b = this.a.map((x, i) => i)",
], ids=lambda source: ascii(source[:24]))  # fmt: skip
def test_a_doubtful_script_is_left_to_the_engine(source: str) -> None:
    assert steps_of(Program("patch", (source,))) is None


@pytest.mark.parametrize("functions", [
    ["function f(d) { return f(d) }"], ["function f(d) { return g(d) }", "function g(d) { return f(d) }"],
    ["function f(d) { return 1 }", "function f(d) { return 2 }"], ["function f(d) { return 1 }", "function g() { ( }"],
    ["function f(d) { d.n = 1 }"], ["function f(d) { var a = [1]; return g(a) }", "function g(a) { a.push(2) }"],
    ["function f(d) { var n = 1; return g() }", "function g() { return n }"], ["function f(d) { return this.n }"],
    ["function f(d) { var x = g(); var g = 1; return x }", "function g() { return 1 }"], ["function f(d, d) {}"],
    ["function f(d) { var a = 1, a = 2 }"], ["function f(d) { return 1 } 2"],
    ["function f(d) { var n = 0; return d.a.map(x => { n++; return n })[0] > n }"],
    ["function f(d) { var a = [1]; a.forEach(x => a.unshift(x)) }"], ["function f(d) { return d.a.forEach(x => x) }"],
], ids=" ".join)  # fmt: skip
def test_doubtful_functions_are_left_to_the_engine(functions: list[str]) -> None:
    assert steps_of(Program("project", ("f(d)", *functions), ("d",))) is None


@pytest.fixture(scope="module")
def scripts() -> Iterator[Scripts]:
    yield (made := Scripts())
    made.close()


@pytest.mark.parametrize(("kind", "source", "count"), [
    ("patch", "[1, 2].forEach(each => args.list.push(each)); d.made = [args.list, id(d), d.s.slice(0, 1)]", 900),
    ("project", "{a: d.none.flatMap(x => x), b: d.any, c: d.n / 0}", 900),
    ("patch", "try { put('b', {}) } catch {}", 0),
    ("project", "{a: load('b')}", 0),
    ("patch", "throw 1", 0),
])  # fmt: skip
def test_children_make_the_plain_calls_alone(scripts: Scripts, kind: str, source: str, count: int) -> None:
    dice, program = Dice(4), Program(kind, (source,), ("d",))
    documents = [dice.document() for _ in range(900)]
    assert count_equal(program, documents, PlainCalls(scripts, program, ARGUMENTS).run(documents)) == count


@pytest.mark.parametrize("source", [
    "this.a = new Date()", "var d = new Date(); this.a = {at: d}", "this.list.push(new Date())",
    "this.a = this.n ? new Date() : null", "this.a = new Date().toISOString() + '!'",
    "this.a = Date.now() + 1", "this.a = new Date().getTime()",
])  # fmt: skip
def test_steps_write_the_time_as_the_engine_does(source: str) -> None:
    program, document = Program("patch", (source,)), b'{"n":1,"list":[]}'
    (before,) = by_engine(program, [document])
    result = steps_of(program).run(document, b"{}")
    (after,) = by_engine(program, [document])
    assert len(result) == len(before)
    assert before <= result <= after


@pytest.mark.parametrize("use", [
    "d + ''", "'' + d", "d - 1", "1 < d", "d === d", "d.length", "d.substring(1)", "d.toLowerCase()", "held[0] + ''",
    "held[d]", "held.filter(x => x == 1)", "held.includes(d)", "d.slice(1)", "held.pop() + ''", "Math.max(1, d)",
    "d[0]", "d.charAt(0)", "held.join('')", "this.list.join(d)",
])  # fmt: skip
def test_steps_only_store_a_date(use: str) -> None:
    steps = steps_of(Program("patch", (f"var d = new Date(); var held = [d]; this.a = {use}",)))
    assert steps.run(b'{"list":[]}', b"{}") == b""


@pytest.mark.parametrize("source", [
    "this.a = load('b')", "this.a = load('b') || 1", "this.a = 1 && load('b')", "this.a = [load('b')]",
    "this.a = load('b')['@metadata']", "var b = load('b'); var c = b; this.a = c", "load('b').n = 1",
    "var b; b = load('b'); this.a = b", "var b = 1; b = load('b'); this.a = b", "this.a = load('b', 'C').n",
    "var b = load('b'); if (b) return; this.a = this.n ? b : 1", "this.a = this.a.map(x => load(x))",
    "this.a = this.a.reduce((b, x) => b, load('b')); var b = load('c')", "this.a = this.a.concat(load('b'))",
    "{ let b = load('b') } let b = 1; b = load('c'); this.a = b",
])  # fmt: skip
def test_the_writer_takes_no_script_that_may_see_the_metadata_of_a_loaded_document(source: str) -> None:
    assert steps_for_writer(source) is None


def test_only_the_writer_takes_a_script_that_loads() -> None:
    source = "var b = load(this.b); if (b && b.n !== null) this.a = b.n + load('c').n"
    assert steps_for_writer(source) is not None
    assert steps_of(Program("patch", (source,))) is None


def test_the_loops_of_one_call_do_work_in_proportion_to_its_documents() -> None:
    """The call may be on the event loop. The remaining documents are left to the engine, which has a deadline."""
    steps = steps_of(Program("patch", ("for (let i = 0; i < 1000; i++) this.n++",)))
    results = steps.run(b"\n".join([b'{"n":0}'] * 100), b"{}").split(b"\n")
    assert results[0] == b'{"n":1000}'
    assert results[20:] == [b""] * 80

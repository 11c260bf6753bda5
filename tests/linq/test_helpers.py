"""C# in AdditionalSources gives the values that .NET gives, stays within the limits, or is refused with its place."""

from __future__ import annotations

import json
import random
import re
from pathlib import Path
from typing import Any

import pytest
from pynori_core.base import ExpressionError
from pynori_core.encoding import Document
from pynori_core.expressions import Program

from pynori.errors import CompilationError
from pynori.expr import tree
from pynori.expr.compile import compile, program_bytes
from pynori.expr.regex import regex_code
from pynori.linq import library
from pynori.linq.lower import parse_map, parse_reduce
from pynori.linq.parser import parse

FOLDER = Path(__file__).parent / "testdata"
SOURCE = (FOLDER / "Helpers.cs").read_text("utf-8")
CASES = [line.split(" --> ") for line in (FOLDER / "helpers.txt").read_text("utf-8").splitlines()]


def value_of(expression: str, source: str = SOURCE, **fields: Any) -> Any:
    program = parse_map(f"docs.Select(d => new {{ value = {expression} }})", sources={"Helpers": source}).program
    (row,) = program.documents(Document.from_python(fields), id="a")
    return Document.from_bytes(row).to_python()["value"]


def method(body: str) -> str:
    return f"static class C {{\nstatic object F(dynamic x) {{\n{body}\n}} }}"


@pytest.mark.parametrize(("expression", "wanted"), CASES, ids=range(len(CASES)))
def test_a_call_has_the_value_that_dotnet_gives(expression: str, wanted: str) -> None:
    """Each line of helpers.txt holds."""
    assert value_of(expression) == json.loads(wanted), expression


def test_helpers_take_the_values_of_documents() -> None:
    """Objects by their members, whole numbers as doubles, and missing values as null."""
    source = method("var all = new List<string> { x.Name }; foreach (var k in x.Kids) all.AddRange(F(k)); return all;")
    family = {"Name": "a", "Kids": [{"Name": "b", "Kids": [{"Name": "c"}]}, {"Name": "d"}]}
    assert value_of("C.F(d)", "\ufeff" + source, **family) == ["a", "b", "c", "d"]
    assert value_of("new[] { Numbers.Mean(d.n), Numbers.Half(d.n[0]), Numbers.Half(d.gone) }", n=[1, 2]) == [
        1.5,
        0.5,
        0,
    ]


def test_static_fields_begin_anew_for_each_document() -> None:
    """So entries depend on their documents alone."""
    source = "class C { static List<int> Seen = new(); static int F() { Seen.Add(1); return Seen.Count; } }"
    program = parse_map("docs.Select(d => new { a = C.F(), b = C.F() })", sources={"C": source}).program
    assert [program.run(Document.from_python({})) for _ in range(2)] == [[{"a": 1, "b": 2}]] * 2


def test_a_reduce_gives_a_helper_all_rows_of_a_group() -> None:
    """Only a helper that takes the group keeps the reduce from running in parts."""
    text = "from r in results group r by r.K into g select new {{ K = g.Key, N = C.F({}) }}"
    kept = [parse_reduce(text.format(each), sources={"C": method("return x;")}).keeps_rows for each in ("g", "g.Key")]
    assert kept == [True, False]


@pytest.mark.parametrize(
    ("body", "column", "message"),
    [
        ("try { return 1; } catch { return 2; }", 1, "'try' is not supported"),
        ('return System.IO.File.ReadAllText("a");', 22, "'File.ReadAllText' is not supported"),
        ("return new Random().Next();", 8, "'new Random'"),
        ("return DateTime.Now;", 16, "Cannot use DateTime.Now"),
        ('return LoadDocument("a", "B");', 8, "no static method 'LoadDocument'"),
        ("x.Name = 1; return x;", 8, "can be assigned to"),
        ("return y;", 8, "'y' does not exist"),
        ("{ var y = 1; } return y;", 23, "'y' does not exist"),
        ("break;", 1, "inside a loop"),
        ("int G() { return 1; }", 6, "local function"),
        ("return F(1, 2);", 8, "does not take 2 arguments"),
        ("return x is string s;", 13, "a pattern with a type"),
        ("return Regex.IsMatch(x, 5);", 13, "must be a string"),
        ('return Regex.IsMatch(x, "(a");', 13, "expected ')' at offset 2"),
        ('return Regex.IsMatch(x, "(?(a)b)");', 13, "not supported"),
        ('return Regex.IsMatch(x, "((){999}){999}");', 13, "too large"),
        ("return 1 2;", 10, "expected ';'"),
        ("return `a`;", 8, "unexpected character"),
    ],
)
def test_anything_else_is_refused_with_its_place(body: str, column: int, message: str) -> None:
    """The error names the source, line and column; a source that the index does not use may hold anything."""
    with pytest.raises(CompilationError) as raised:
        value_of("C.F(d)", method(body))
    assert f"source 'Helpers' does not compile (line 3, column {column})" in str(raised.value)
    assert message in str(raised.value) and raised.value.property_name == "AdditionalSources"
    assert value_of("Math.Abs(-1)", method(body)) == 1


@pytest.mark.parametrize(
    ("source", "message"),
    [
        ("class C { int F(int x) => 1; }", "no static method 'F'"),
        ("class C { static int F(int x) => 1; static int F(string x) => 2; }", "several methods"),
        ("class C { static int N; static C() { N = 1; } static int F(int x) => N; }", "static constructor"),
        ("class C { static int N; static int F(int x) => N++; }", "'N' is neither"),
        ("class C { static int F(out int x) => 1; }", "'out' parameters"),
    ],
)
def test_members_that_are_refused(source: str, message: str) -> None:
    """What would need types or state."""
    with pytest.raises(CompilationError, match=rf"line 1, column \d+.*{message}"):
        value_of("C.F(1)", source)


@pytest.mark.parametrize(
    ("body", "message"),
    [
        ("while (true) { }", "limit of steps"),
        ("while (x.Length > 0) { } return 1;", "limit of steps"),
        ("return F(x);", "nested too deeply"),
        ("var text = new StringBuilder(); for (;;) text.Append(x);", "memory limit"),
        ('return Regex.IsMatch(x, "^(a+)+b");', "limit of steps"),
        ("var all = new List<object>(); all.Add(all); return all;", "nested too deeply"),
        ('throw new ArgumentException("no " + 1);', r"ArgumentException: no 1 \(line 3, column 1\)"),
        ("var d = new Dictionary<int, int> { { 1, 1 } }; d.Add(1, 2); return d;", "same key"),
        ("x.Add(1); return x;", "can be modified"),
    ],
)
def test_a_document_fails_within_the_limits(body: str, message: str) -> None:
    """Endless loops, recursion, growth and backtracking end with an error."""
    with pytest.raises(ExpressionError, match=message):
        value_of("C.F(d.text)", method(body), text="a" * 100_000)


def test_a_long_chain_of_conditions_compiles() -> None:
    """With the parentheses that the .NET client writes, and without."""
    for opening, closing in (("(", ")"), ("", "")):
        chain = "".join(f'd.n == {n} ? "v{n}" : {opening}' for n in range(500)) + "null" + closing * 500
        assert [value_of(chain, n=n) for n in (0, 499, 500)] == ["v0", "v499", None]


def test_new_guids_differ() -> None:
    """By call and by document."""
    made = [each for n in (1, 2) for each in value_of("Enumerable.Range(0, 50).Select(i => Guid.NewGuid())", n=n)]
    assert len(set(made)) == 100 and all(re.fullmatch(r"[0-9a-f]{8}-\w{4}-4\w{3}-[89ab]\w{3}-\w{12}", x) for x in made)


def test_the_inner_methods_of_the_library_parse() -> None:
    """Their bodies are in the subset."""
    assert all(parse(each.body, "") for each in library.INNER_METHODS.values())


@pytest.mark.parametrize("seed", range(3))
def test_regular_expressions_agree_with_pythons(seed: int) -> None:
    """Random patterns of the forms that mean the same in both find the same first match."""
    rand = random.Random(seed)

    def pattern(depth: int) -> str:
        if depth == 0:
            return rand.choice(["a", "b", "ä", ".", "[ab]", "[^a]", r"\w", r"\s"])
        one, other = pattern(depth - 1), pattern(rand.randrange(depth))
        count = rand.choice(["*", "+", "?", "{2}", "{1,2}", "*?", "+?", "??"])
        forms = [
            one + other,
            f"({one}|{other})",
            f"(?:{pattern(0)}{one}){count}",
            f"(?={one}){other}",
            f"(?>{one}){other}",
        ]
        return rand.choice([*forms, f"(?!{one}){other}", f"(?<!a){one}", rf"\b{one}", f"{one}$", f"^{one}"])

    for _ in range(150):
        text, source = "".join(rand.choices("abä ", k=rand.randrange(12))), pattern(3)
        match = tree.Call("match", (tree.Literal(regex_code(source)), tree.Literal(text)))
        asked = tree.Array((tree.Member(match, "Success"), tree.Member(match, "Index"), match))
        found = re.search(source, text)
        wanted = [True, found.start(), found[0]] if found else [False, 0, ""]
        assert compile(asked).value(Document.from_python({})) == wanted, (source, text)


def test_damaged_code_is_safe() -> None:
    """Any string may come as a regular expression, and any bytes as a program with routines."""
    rand = random.Random(1)
    code = regex_code(r"(?<n>a|b)+?(?=c)(?<!x)\1?[c-e]*")
    stages = parse_map("docs.Select(d => new { a = Numbers.Lists(46) })", sources={"H": SOURCE}).stages
    data, outcomes = program_bytes(stages), set()
    for _ in range(60):
        at, place = rand.randrange(len(code)), rand.randrange(len(data))
        broken = tree.Literal(code[:at] + rand.choice("012o") + code[at + 1 :])
        damaged = data[:place] + bytes([rand.randrange(40)]) + data[place + 1 :]
        try:
            compile(tree.Call("match_pieces", (broken, tree.Literal("abäcde")))).value(Document.from_python({}))
            Program(damaged).run(Document.from_python({}))
            outcomes.add("value")
        except ExpressionError, ValueError:
            outcomes.add("error")
    assert outcomes == {"value", "error"}

"""The tokenizer cuts JavaScript as the engine does, and any other text in linear time."""

from __future__ import annotations

import random
import re

import pytest
import quickjs

from pynori.js_syntax import tokens
from pynori.js_syntax.code import Code
from pynori.js_syntax.tokens import INVALID, NAME, PROPERTY, REGEX, tokenize


@pytest.mark.parametrize(
    ("source", "texts"),
    [
        ("a?.b?.[0] ? .5:1..c", ["a", "?.", "b", "?.", "[", "0", "]", "?", ".5", ":", "1.", ".", "c"]),
        ("a>>>=b**-c??=...d=>!e", ["a", ">>>=", "b", "**", "-", "c", "??=", "...", "d", "=>", "!", "e"]),
        ("a /* ' */ // `\u2028 b <!-- '\n --> '\nc-->0", ["a", "b", "c", "--", ">", "0"]),
        ("'a\\'//' \"\\\r\n\"", ["'a\\'//'", '"\\\r\n"']),
        ("`a${ {b: `}${c}`} }\\`$`", ["`a${", "{", "b", ":", "`}${", "c", "}`", "}", "}\\`$`"]),
        ("x = /[/']\\//g / 2", ["x", "=", "/[/']\\//g", "/", "2"]),
        ("\ufeffé\\u0061$\xa0#p 0x1Fn 1e-3", ["é\\u0061$", "#p", "0x1Fn", "1e-3"]),
    ],
)
def test_a_source_is_cut_into_tokens(source: str, texts: list[str]) -> None:
    assert [token.text for token in tokenize(source)] == texts


@pytest.mark.parametrize(
    "before", ["", "a =", "return", "if (f(a))", "for await (a of b)", "if (a) {}", "else {}", "`${", "a = b ?", "f(a,"]
)
def test_a_slash_begins_a_regular_expression(before: str) -> None:
    code = Code(f"{before} /'/ + 1")
    assert code.is_certain and code.tokens[-3].kind == REGEX


@pytest.mark.parametrize(
    "before", ["a", "f(a)", "a[0]", "a++", "a.return", "a.if(b)", "a = {}", "`${a}`", "'a'", "get"]
)
def test_a_slash_divides(before: str) -> None:
    code = Code(f"{before} / b / c")
    assert code.is_certain and [token.text for token in code.tokens[-4:]] == ["/", "b", "/", "c"]


@pytest.mark.parametrize("source", ["a = function () {} / b / c", "var a, b\n/c/", "for (a of /b/g)", "await /a/"])
def test_a_slash_that_only_a_parser_could_decide_is_a_guess(source: str) -> None:
    assert not Code(source).is_certain


@pytest.mark.parametrize("rest", ["'b", '"b\\', "`b", "/* b", "\\"])
def test_what_is_not_terminated_is_invalid(rest: str) -> None:
    assert [(token.kind, token.text) for token in tokenize(f"a {rest}")][:2] == [
        (NAME, "a"),
        (INVALID, rest.rstrip("\\") or rest),
    ]


def test_escapes_are_resolved_in_names_and_strings() -> None:
    source = r"a.lo\u0061\u{64} '\x41\n\101\ud83d\ude00\'' `\$`"
    values = [(token.kind, token.value) for token in tokenize(source)]
    assert values[2:] == [(PROPERTY, "load"), ("string", "A\nA😀'"), ("template", "$")]


PIECES = (
    "a", "a.if", "1", "/", "/", "/", "/=", "(", ")", "(a)", "{", "}", "{}", "[a]", "`", "${", "'", "\n", ";", ",", "=",
    "++", "if (a)", "else", "return", "var", "of", "yield", "function f() {}", "() => {}", "x:", "//", "/*", "*/",
    "-->", "<!--", "typeof", "class {}", "do", "while (a)", "\\", "?", ":",
)  # fmt: skip


@pytest.mark.parametrize("seed", [1, 2])
def test_the_engine_agrees_on_what_is_code(seed: int) -> None:
    """A name that is replaced by `@` makes a syntax error only in code, not in a comment or a literal."""
    compiles = quickjs.Context().eval("text => { try { new Function(text); return true } catch { return false } }")
    rand = random.Random(seed)
    compared_count = 0
    for _ in range(20_000):
        pieces = rand.choices(PIECES, k=rand.randint(2, 7))
        pieces.insert(rand.randint(1, len(pieces)), "mark")
        source = " ".join(pieces)
        if not compiles(source) or not (code := Code(source)).is_certain:
            continue
        is_code = not compiles(source.replace("mark", "@"))
        assert any(token.text == "mark" for token in code.tokens) == is_code, source
        compared_count += 1
    assert compared_count > 1_000


class CountedPattern:
    """A pattern of the tokenizer that adds up the characters which it may have looked at."""

    def __init__(self, pattern: re.Pattern[str], looked_at: list[int]) -> None:
        self._pattern = pattern
        self._looked_at = looked_at

    def match(self, text: str, position: int) -> re.Match[str] | None:
        match = self._pattern.match(text, position)
        self._looked_at.append((len(text) if match is None else match.end()) - position)
        return match


@pytest.mark.parametrize(
    "piece", ["/*", "/* ", "`${", "/", "'", "'\\", "(", "//", "/[", "of/[", ")/", "}/[", "${", "\\", "1.", "`", "{}/"]
)
def test_work_is_linear(piece: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """What a failed search has passed over is not searched again, also in sources that are made to provoke that."""
    looked_at: list[int] = []
    for name in ("_REGEX", "_TEMPLATE_REST"):
        monkeypatch.setattr(tokens, name, CountedPattern(getattr(tokens, name), looked_at))
    source = piece * 2_000
    looked_at += [len(token.text) for token in tokenize(source)]
    assert sum(looked_at) <= 3 * len(source)

"""Cuts JavaScript into tokens. All code that reads a script without running it reads these.

Only a slash needs more than a pattern, since it may divide or begin a regular expression. The token before it decides
that, together with the bracket that this token closes. In the few places where only a full parser could tell, the slash
is read in the likelier way and its token says `is_guess`.

Any text can be cut, in linear time. What is not JavaScript becomes a token of the kind INVALID.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import Enum, auto
from typing import Final

import msgspec

NAME: Final = "name"  # a variable, a keyword, a label, or a key in an object literal
PROPERTY: Final = "property"  # a name after `.` or `?.`
NUMBER: Final = "number"
STRING: Final = "string"  # with its quotes
REGEX: Final = "regex"  # with its slashes and flags
TEMPLATE: Final = "template"  # a piece of a template literal, from a backquote or `}` to a backquote or `${`
PUNCTUATION: Final = "punctuation"  # an operator, a bracket or a separator
INVALID: Final = "invalid"  # a stray character, or a string, template or comment that is not terminated

ASSIGNMENTS: Final = frozenset(
    ["=", "+=", "-=", "*=", "/=", "%=", "**=", "<<=", ">>=", ">>>=", "&=", "|=", "^=", "&&=", "||=", "??="]
)
CLOSING_BRACKETS: Final = {"(": ")", "[": "]", "{": "}"}
HEADS: Final = frozenset(["if", "while", "for", "with", "switch", "catch"])  # A statement follows their parentheses.

_LINE_ENDS = r"\n\r\u2028\u2029"
_WIDE_SPACES = r"\xa0\u1680\u2000-\u200a\u202f\u205f\u3000\ufeff"
_NOT_IN_NAMES = rf"\0-#%-/:-@\[-^`{{-\x7f{_LINE_ENDS}{_WIDE_SPACES}"  # In ASCII that leaves letters, digits, `_`, `$`.
_CODE_POINT = r"u[0-9a-fA-F]{4}|u\{[0-9a-fA-F]++\}"
_SINGLE_QUOTED = r"'(?:[^'\\\n\r]++|\\\r\n|\\.)*"
_DOUBLE_QUOTED = r'"(?:[^"\\\n\r]++|\\\r\n|\\.)*'
_BLANK: Final = "blank"  # line ends or a comment
# The forms of tokens, with the frequent ones first. Each is one group of `_TOKEN`, and has no groups of its own.
_FORMS: Final = (
    (NAME, rf"[A-Za-z_$][^{_NOT_IN_NAMES}]*+(?!\\)"),
    (PUNCTUATION, r"[(){}\[\];,:~]|\.\.\.|\.(?![0-9])|=>|[=!]={0,2}"),
    (_BLANK, rf"[{_LINE_ENDS}]++|(?://|<!--)[^{_LINE_ENDS}]*+|/\*.*?\*/|\Z"),  # `<!--` is from old browsers.
    (PUNCTUATION, r"\+\+|--|\?\.(?![0-9])|(?:&&|\|\||\?\?|\*\*|<<|>>>?|[-+*%&|^<>]|/(?!\*))=?|\?"),
    (NUMBER, r"0[xXbBoO][0-9a-fA-F_]++n?|(?:[0-9][0-9_]*+\.?|\.)[0-9_]*+(?:[eE][+-]?[0-9_]++)?n?"),
    (STRING, f"{_SINGLE_QUOTED}'|{_DOUBLE_QUOTED}\""),
    (NAME, rf"#?(?:[^{_NOT_IN_NAMES}]++|\\(?:{_CODE_POINT}))+"),
    (TEMPLATE, "`"),
    (INVALID, rf"{_SINGLE_QUOTED}|{_DOUBLE_QUOTED}|/\*.*+|."),
)
_KINDS: Final = ("", *(kind for kind, _ in _FORMS))  # by the number of the group
_TOKEN = re.compile(rf"[ \t\v\f{_WIDE_SPACES}]*+(?:{'|'.join(f'({form})' for _, form in _FORMS)})", re.DOTALL)
_TEMPLATE_REST = re.compile(r"(?:[^`\\$]++|\\.|\$(?!\{))*(`|\$\{)?", re.DOTALL)
_REGEX = re.compile(
    rf"/(?:[^/\\\[{_LINE_ENDS}]++|\\[^{_LINE_ENDS}]|\[(?:[^\]\\{_LINE_ENDS}]++|\\[^{_LINE_ENDS}])*\])+/[A-Za-z]*+"
)
_LATER_SLASH = re.compile(f"[^/{_LINE_ENDS}]*+/")  # A regular expression ends on the line on which it begins.
_LINE_END = re.compile(f"[{_LINE_ENDS}]")
_ESCAPE = re.compile(rf"\\({_CODE_POINT}|x[0-9a-fA-F]{{2}}|[0-3][0-7]{{0,2}}|[4-7][0-7]?|\r\n|.)", re.DOTALL)
_ESCAPED: Final = {"b": "\b", "f": "\f", "n": "\n", "r": "\r", "t": "\t", "v": "\v"}
_CODE_POINT_MAX: Final = 0x10FFFF

# Reserved words that a value or a statement follows.
_BEFORE_VALUE: Final = frozenset(
    ["return", "typeof", "instanceof", "in", "new", "delete", "void", "throw", "case", "do", "else", "extends",
     "break", "continue", "debugger"]
)  # fmt: skip
_MAYBE_KEYWORDS: Final = frozenset(["of", "yield", "await"])  # The same, but they may also name variables.
_SIMPLY_BEFORE_REGEX: Final = (_BEFORE_VALUE | {"of"}) - {"extends", "break", "continue", "debugger"}
_BEFORE_BLOCK: Final = frozenset([";", "{", "}", "else", "do", "try", "catch", "finally"])
_BEFORE_PROPERTY: Final = frozenset([".", "?."])
_NEEDS_CONTEXT: Final = frozenset(["`", "}", "/", "/=", "--"])  # Each may begin a longer token, or a comment.


class _Slash(Enum):
    """What a slash means in its place."""

    DIVISION = auto()
    LIKELY_DIVISION = auto()
    LIKELY_REGEX = auto()
    REGEX = auto()


# By what the bracket before the slash has closed. A "body" is that of a function or a class, or whatever else may end
# a statement as well as a value.
_SLASH_AFTER: Final = {
    "head": _Slash.REGEX,
    "block": _Slash.REGEX,
    "body": _Slash.LIKELY_REGEX,
    "group": _Slash.DIVISION,
    "object": _Slash.DIVISION,
}


class Token(msgspec.Struct, gc=False):
    """One token. Blanks and comments make none."""

    kind: str
    text: str  # as it is written
    start: int
    begins_line: bool  # It is the first token, or a line has ended since the one before.
    is_guess: bool = False  # It begins with a slash that may have the other meaning, so later tokens may be wrong.

    @property
    def end(self) -> int:
        return self.start + len(self.text)

    @property
    def is_literal_string(self) -> bool:
        """Whether it is a string, or a whole template without expressions."""
        return self.kind == STRING or (self.kind == TEMPLATE and self.text[0] == self.text[-1] == "`")

    @property
    def value(self) -> str:
        """The name or the string that it spells, without quotes and escapes."""
        text = self.text
        if self.kind in (STRING, TEMPLATE):
            text = text[1:-2] if text[-1] == "{" else text[1:-1]
        if "\\" not in text:
            return text
        return _ESCAPE.sub(_unescape, text).encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")


_START: Final = Token(PUNCTUATION, "", 0, True)  # stands before the first token


def tokenize(source: str, start: int = 0, *, guesses_simply: bool = False) -> Iterator[Token]:
    """Yield the tokens from a position on. A caller that stops early never has the rest of the source read.

    With `guesses_simply`, the token before a slash alone decides its meaning, and `is_guess` says nothing.
    """
    context = _Context(source, guesses_simply)
    remember = context.tokens.append
    previous_text = ""
    begins_line = True
    matches = _TOKEN.finditer(source, start)
    while (match := next(matches, None)) is not None:
        group = match.lastindex or 0
        kind = _KINDS[group]
        text = match[group]
        if kind is _BLANK:
            begins_line = begins_line or _LINE_END.search(text) is not None
            continue
        if kind is NAME and previous_text in _BEFORE_PROPERTY:
            kind = PROPERTY
        token = Token(kind, text, match.start(group), begins_line)
        if text in _NEEDS_CONTEXT:
            if begins_line and source.startswith("-->", token.start):  # another comment from old browsers
                matches = _TOKEN.finditer(source, _end_of_line(source, token.start))
                continue
            context.complete(token)
            if token.text != text:
                matches = _TOKEN.finditer(source, token.end)
        remember(token)
        previous_text = text
        begins_line = False
        yield token


class _Context:
    """What the tokens so far mean for a slash, a backquote or a closing brace.

    Most scripts have no slash and no template, so brackets are followed only when one of these needs them.
    """

    __slots__ = (
        "_braces",
        "_closed",
        "_followed_count",
        "_guesses_simply",
        "_no_regex_before",
        "_parentheses",
        "_source",
        "_template_depth",
        "tokens",
    )

    def __init__(self, source: str, guesses_simply: bool) -> None:
        self._source = source
        self._guesses_simply = guesses_simply
        self.tokens = [_START, _START]
        self._followed_count = len(self.tokens)  # of the tokens whose brackets have been followed
        self._parentheses: list[str] = []  # for each open one, "head" or "group"
        self._braces: list[str] = []  # for each open one, "block", "object", "body" or "template"
        self._closed = ""  # what the last `)` or `}` has closed, in the same words
        self._template_depth = 0  # how many `${` are open
        self._no_regex_before = 0  # the end of the last line on which a regular expression was not terminated

    def complete(self, token: Token) -> None:
        """Extend the next token if it begins a piece of a template or a regular expression."""
        if token.text == "`":
            self._read_template(token)
        elif token.text == "}" and self._template_depth:
            self._follow_brackets()
            if self._braces[-1] == "template":
                self._template_depth -= 1
                self._read_template(token)
        elif token.text[0] == "/":
            self._read_slash(token)

    def _follow_brackets(self) -> None:
        """Bring the open brackets up to date with the tokens so far."""
        for position in range(self._followed_count, len(self.tokens)):
            before, previous, token = self.tokens[position - 2 : position + 1]
            if token.text == "(":
                self._parentheses.append("head" if _begins_head(before, previous) else "group")
            elif token.text == ")":
                self._closed = self._parentheses.pop() if self._parentheses else "group"
            elif token.text == "{":
                self._braces.append(self._opened_by_brace(previous))
            elif token.text[0] == "}":
                self._closed = self._braces.pop() if self._braces else "body"
            if token.kind == TEMPLATE and token.text[-1] == "{":
                self._braces.append("template")
        self._followed_count = len(self.tokens)

    def _opened_by_brace(self, previous: Token) -> str:
        if previous.text == ")":
            return "block" if self._closed == "head" else "body"
        if previous.text in ("", "=>", ":", "]", "++", "--") or previous.kind == PROPERTY:
            return "body"
        if previous.text in _BEFORE_BLOCK:
            return "block"
        return "object" if previous.kind == PUNCTUATION else "body"

    def _read_template(self, token: Token) -> None:
        rest = _TEMPLATE_REST.match(self._source, token.start + 1)
        assert rest is not None
        if rest[1] is None:
            token.kind = INVALID
            token.text = self._source[token.start :]
            return
        token.kind = TEMPLATE
        token.text = self._source[token.start : rest.end()]
        if rest[1] == "${":
            self._template_depth += 1

    def _read_slash(self, token: Token) -> None:
        meaning = _simple_meaning_after(self.tokens[-1]) if self._guesses_simply else self._meaning_of_slash(token)
        if meaning is _Slash.DIVISION:
            return
        if meaning is _Slash.LIKELY_DIVISION or token.start < self._no_regex_before:
            token.is_guess = _LATER_SLASH.match(self._source, token.start + 1) is not None
            return
        regex = _REGEX.match(self._source, token.start)
        if regex is None:  # To search the line again for each of its slashes would take quadratic time.
            self._no_regex_before = _end_of_line(self._source, token.start)
            return
        token.kind = REGEX
        token.text = regex[0]
        token.is_guess = meaning is _Slash.LIKELY_REGEX

    def _meaning_of_slash(self, slash: Token) -> _Slash:
        before, previous = self.tokens[-2:]
        if previous.kind == NAME:
            return _meaning_after_name(before, previous.text, slash.begins_line)
        if previous.kind == TEMPLATE and previous.text.endswith("${"):
            return _Slash.REGEX
        if previous.kind != PUNCTUATION or previous.text == "]":
            return _Slash.DIVISION
        if previous.text in (")", "}"):
            self._follow_brackets()
            return _SLASH_AFTER[self._closed]
        if previous.text in ("++", "--"):
            is_variable = before.kind == NAME and before.text not in _BEFORE_VALUE | _MAYBE_KEYWORDS
            is_postfix = not previous.begins_line and (is_variable or before.kind == PROPERTY or before.text == "]")
            return _Slash.DIVISION if is_postfix else _Slash.LIKELY_DIVISION
        return _Slash.REGEX


def _begins_head(before: Token, previous: Token) -> bool:
    """Return whether a parenthesis after these two tokens is that of a statement such as `if`."""
    if previous.text == "await":
        return before.text == "for"
    return previous.kind == NAME and previous.text in HEADS


def _simple_meaning_after(previous: Token) -> _Slash:
    """Guess the meaning of a slash from the token before it. Stored queries rely on exactly this rule."""
    if previous.kind == PUNCTUATION:
        return _Slash.DIVISION if previous.text in (")", "]", "}") else _Slash.REGEX
    begins_expression = previous.kind == TEMPLATE and previous.text.endswith("${")
    return _Slash.REGEX if begins_expression or previous.text in _SIMPLY_BEFORE_REGEX else _Slash.DIVISION


def _meaning_after_name(before: Token, name: str, begins_line: bool) -> _Slash:
    """Return the meaning of a slash that follows the token `before` and then a name."""
    if name in _BEFORE_VALUE:
        return _Slash.REGEX
    if name in _MAYBE_KEYWORDS:
        return _Slash.LIKELY_DIVISION if name == "of" else _Slash.LIKELY_REGEX
    if begins_line and before.kind == NAME and before.text in ("var", "let", "break", "continue"):
        return _Slash.LIKELY_REGEX  # The line before ends with a declaration or a label.
    if begins_line and before.text == ",":
        return _Slash.LIKELY_DIVISION  # The name may be the last one of a declaration.
    return _Slash.DIVISION


def _end_of_line(source: str, position: int) -> int:
    line_end = _LINE_END.search(source, position)
    return len(source) if line_end is None else line_end.start()


def _unescape(escape: re.Match[str]) -> str:
    code = escape[1]
    if code[0] in "ux" and len(code) > 1:
        return chr(min(int(code[1:].strip("{}"), 16), _CODE_POINT_MAX))
    if code[0] in "01234567":
        return chr(int(code, 8))
    return "" if _LINE_END.match(code) else _ESCAPED.get(code, code)

"""Splits a query into tokens with one regular expression, and finds where embedded JavaScript ends.

A token is a tuple (kind, text, position). A dotted path is a single token. Whitespace and comments are skipped.

`tokenize` stops after each `{`, because JavaScript may follow, and only the parser knows whether it does. The parser
then either skips the script with `script_end`, or calls `tokenize` again from there. So every list of tokens ends with
END or with `{`. The patterns use possessive quantifiers, which keeps the time linear.
"""

from __future__ import annotations

import re
from typing import Final

from pynori.errors import InvalidQuery, QuerySyntaxError
from pynori.js_syntax import tokens as js
from pynori.letters import to_lower
from pynori.limits import RQL_DEPTH_MAX

Token = tuple[str, str, int]

NAME: Final = "name"  # bare path or keyword: `where`, `a.b`, `lines[].product`, `@metadata.@id`, `with-dash`
STRING: Final = "string"  # with its quotes
NUMBER: Final = "number"
PARAMETER: Final = "parameter"  # with its dollar sign
OPERATOR: Final = "operator"  # `= != < <= > >= && ||`, as written
PUNCTUATION: Final = "punctuation"  # one of `( ) { } [ ] , . / * + -`
END: Final = "end"

_NAME = r"(?:@[\w\-@]++|[^\W\d][\w\-@]*+)(?:\[\d*+\])*"
_KEY = r"\d[\w\-@]*+(?:\[\d*+\])*"  # after a dot a name may begin with a digit
_BLANKS = r"(?:\s++|//[^\n]*+|/\*(?:[^*]++|\*(?!/))*\*/)*"
_TOKEN = re.compile(
    rf"{_BLANKS}(?:(?P<{NAME}>{_NAME}(?:\.(?:{_NAME}|{_KEY}))*)"
    rf"|(?P<{PARAMETER}>\$\w++)"
    rf"|(?P<{PUNCTUATION}>[(){{}}\[\],.*+]|/(?![/*])|-(?!\d))"
    rf"|(?P<{OPERATOR}>==?|!=|<>|<=|>=|<|>|&&|\|\|)"
    rf"|(?P<{STRING}>'(?:[^'\\]++|\\.|'')*'|\"(?:[^\"\\]++|\\.|\"\")*\")"
    rf"|(?P<{NUMBER}>-?+\d[\d_]*+(?:\.\d++)?(?:[eE][+\-]?+\d++(?!\w))?)"
    rf"|(?P<{END}>\Z))",
    re.DOTALL,
)
_BLANK = re.compile(_BLANKS)
BARE_NAME: Final = re.compile(_NAME)

_ESCAPE = re.compile(r"\\(u[0-9a-fA-F]{4}|.)|''|\"\"", re.DOTALL)
_ESCAPED = {"n": "\n", "r": "\r", "t": "\t", "\\": "\\", "'": "'", '"': '"', "/": "/"}
_SURROGATES = re.compile("[\ud800-\udfff]+")


def tokenize(text: str, position: int) -> list[Token]:
    """The tokens from `position` to the end, or to the next `{` inclusive."""
    tokens: list[Token] = []
    append, match_at = tokens.append, _TOKEN.match
    while True:
        match = match_at(text, position)
        if match is None:
            raise _unreadable(text, position)
        kind = match.lastgroup
        assert kind is not None
        token_text = match[kind]
        start = match.start(kind)
        append((kind, token_text, start))
        position = match.end()
        if kind == END or (token_text == "{" and kind == PUNCTUATION):
            return tokens


def begins_with_word(text: str, position: int, keyword: str) -> bool:
    """Whether the first thing behind blanks and comments is this keyword."""
    match = BARE_NAME.match(text, _behind_blanks(text, position))
    return match is not None and to_lower(match[0]) == keyword


def unquote(token_text: str) -> str:
    """The value of a string token: a doubled quote is one, `\\n \\r \\t \\uXXXX` and escaped quotes are resolved.

    A backslash before anything else stays, so that patterns can be written plainly.
    """
    quote, inner = token_text[0], token_text[1:-1]
    if "\\" not in inner and quote not in inner:
        return inner

    def resolved(match: re.Match[str]) -> str:
        escape = match[1]
        if escape is None:
            return quote if match[0][0] == quote else match[0]
        if len(escape) == 5:
            return chr(int(escape[1:], 16))
        return _ESCAPED.get(escape, match[0])

    value = _ESCAPE.sub(resolved, inner)
    return _SURROGATES.sub(_joined, value)


def quoted(value: str) -> str:
    """A string token with this value."""
    escaped = value.replace("\\", "\\\\").replace("'", "\\'").replace("\n", "\\n").replace("\r", "\\r")
    return f"'{escaped}'"


def _behind_blanks(text: str, position: int) -> int:
    blanks = _BLANK.match(text, position)
    assert blanks is not None
    return blanks.end()


def _joined(match: re.Match[str]) -> str:
    """Surrogate pairs as the characters they stand for; a lone one becomes the replacement character."""
    return match[0].encode("utf-16-le", "surrogatepass").decode("utf-16-le", "replace")


def _unreadable(text: str, position: int) -> InvalidQuery:
    """Return the error for text that starts no token. Its position is after any blanks and comments."""
    position = _behind_blanks(text, position)
    character = text[position]
    if text.startswith("/*", position):
        return QuerySyntaxError.at(text, position, "an unterminated comment", "*/")
    if character in "'\"":
        return QuerySyntaxError.at(text, position, "an unterminated string", f"a closing {character}")
    return QuerySyntaxError.at(text, position, repr(character), "a name, a value or an operator")


# ---------------------------------------------------------------- JavaScript


def script_end(text: str, start: int, *, guesses_simply: bool) -> int:
    """Return the index after the bracket that closes the one at `start`. `guesses_simply` is as in `js.tokenize`."""
    open_brackets: list[js.Token] = []  # among them the first pieces of templates
    for token in js.tokenize(text, start, guesses_simply=guesses_simply):
        piece = token.text
        if piece[0] not in "()[]{}`'\"":
            continue
        if piece in js.CLOSING_BRACKETS:
            _push(text, open_brackets, token)
        elif token.kind in (js.TEMPLATE, js.INVALID):
            _pass_literal(text, open_brackets, token)
        elif piece in (")", "]", "}"):
            if js.CLOSING_BRACKETS.get(open_brackets[-1].text) != piece:
                raise InvalidQuery.at(text, token.start, repr(piece), _wanted(open_brackets))
            open_brackets.pop()
            if not open_brackets:
                return token.end
    bracket = open_brackets[-1]
    found = f"a script whose {bracket.text[0]} is never closed"
    raise QuerySyntaxError.at(text, bracket.start, found, _wanted(open_brackets))


def _pass_literal(text: str, open_brackets: list[js.Token], token: js.Token) -> None:
    """Follow the nesting of templates, and refuse a literal that is not terminated. The engine words other errors."""
    first = token.text[0]
    if first in "'\"":
        raise InvalidQuery.at(text, token.start, "an unterminated string", f"a closing {first}")
    if first not in "`}":
        return
    if first == "`":
        _push(text, open_brackets, token)
    if open_brackets[-1].text[0] != "`":
        raise InvalidQuery.at(text, token.start, "'}'", _wanted(open_brackets))
    if token.kind == js.INVALID:
        raise InvalidQuery.at(text, open_brackets[-1].start, "an unterminated template literal", "a closing `")
    if token.text[-1] == "`":
        open_brackets.pop()


def _push(text: str, open_brackets: list[js.Token], bracket: js.Token) -> None:
    if len(open_brackets) >= RQL_DEPTH_MAX:
        raise InvalidQuery.at(text, bracket.start, "deeper nesting", f"at most {RQL_DEPTH_MAX} levels (RQL_DEPTH_MAX)")
    open_brackets.append(bracket)


def _wanted(open_brackets: list[js.Token]) -> str:
    """What would close the innermost open bracket."""
    bracket = open_brackets[-1].text[0]
    return "a closing `" if bracket == "`" else f"'{js.CLOSING_BRACKETS[bracket]}'"

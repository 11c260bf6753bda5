"""Decides which programs may run in the server's process: those whose steps are short, whatever documents they get.

The engine looks at the clock between steps of a script, not within one. A step may take minutes: a search in a long
text, arithmetic with huge integers, a list whose length was set to 4,000,000,000. Nothing but the end of its process
stops it. So a program runs in a child process unless all of this holds:

- Its sources are small, and so is what goes into each call (`SCRIPT_SHORT_...` in limits.py). Its memory is small too,
  so that no text can grow long.
- It uses only the ordinary syntax: variables, conditions, loops, functions and literals. It has no regular expression,
  BigInt, class, generator or accessor, and nothing else that this module does not know.
- It catches no errors, since it would otherwise go on with a wrong result when the small memory has run out.
- It does not use time series, since a single read of one may take long.

Which built-in functions it calls, and with what, is checked while it runs (guard.js).

The rule reads tokens. It may refuse a harmless program, which then merely runs in a child process.
"""

from __future__ import annotations

import re
from typing import Final

from pynori.js.engine import Program
from pynori.limits import SCRIPT_SHORT_SOURCE_SIZE_MAX

_REFUSED = """
    constructor prototype toJSON valueOf globalThis __proto__ __defineGetter__ __defineSetter__ timeseries
"""
_REFUSED_KEYWORDS = "try class async await yield import eval with super arguments debugger get set"
REFUSED: Final = frozenset(_REFUSED.split())
REFUSED_KEYWORDS: Final = frozenset(_REFUSED_KEYWORDS.split())  # They are harmless as names of properties.
# After these words a slash begins a regular expression, and an asterisk a generator.
VALUES_FOLLOW: Final = frozenset(
    ["return", "typeof", "instanceof", "in", "of", "case", "throw", "delete", "void", "new", "else", "do", "function",
     "break", "continue"]
)  # fmt: skip
HEADS: Final = frozenset(["if", "for", "while", "switch"])  # keywords whose parentheses are followed by a statement
PUNCTUATION: Final = frozenset([*"{}()[];,<>+-*/%&|^!~?:=.", "..."])

_TOKEN = re.compile(
    r"(?P<space>\s+|//[^\n\r\u2028\u2029]*|/\*.*?\*/)"
    r"|(?P<text>'(?:[^'\\\n\r]|\\[^\r\n])*'|\"(?:[^\"\\\n\r]|\\[^\r\n])*\"|`(?:[^`'\"\\/{}$]|\$\{[\w$.]+\})*`)"
    r"|(?P<word>\d[\d_]*\.|[\w$]+)|\*\*|\.\.\.|.",  # The dots of `1.` and `...` do not begin the name of a property.
    re.DOTALL,
)
_BIG_INTEGER = re.compile(r"(?<![\w$])\d\w*n(?![\w$])")


def is_short(program: Program) -> bool:
    """Whether the program may run on the event loop."""
    texts = (*program.sources, *program.names)
    return sum(map(len, texts)) <= SCRIPT_SHORT_SOURCE_SIZE_MAX and all(map(_is_short_source, texts))


def _is_short_source(source: str) -> bool:
    """Return whether one source obeys the rules in this module's docstring, judging by its tokens."""
    if "<!--" in source or "-->" in source:  # comments of old browsers
        return False
    before = ""  # the token before
    follows_value = False  # that token ends a value, so that an operator comes next
    parentheses: list[str] = []  # the token before each open one
    for match in _TOKEN.finditer(source):
        kind, token = match.lastgroup, match.group()
        if kind == "space":
            continue
        if not _is_allowed(kind, token, before, follows_value):
            return False
        if token == "(":
            parentheses.append(before)
        if token == ")":
            follows_value = bool(parentheses) and parentheses.pop() not in HEADS
        elif kind == "word":
            follows_value = token not in VALUES_FOLLOW and before not in ("break", "continue")  # or it is a label
        else:
            follows_value = kind == "text" or token == "]"
        before = token
    return True


def _is_allowed(kind: str | None, token: str, before: str, follows_value: bool) -> bool:
    """Return whether a token may stand behind another."""
    if kind == "text" and token[0] == "`":
        return not follows_value and _BIG_INTEGER.search(token) is None  # A tagged template calls a function.
    if kind == "text":
        return True
    if kind == "word":
        is_keyword = token in REFUSED_KEYWORDS and before != "."
        return not (is_keyword or token in REFUSED or _BIG_INTEGER.fullmatch(token))
    if token in ("/", "*", "**"):
        return follows_value
    return token in PUNCTUATION

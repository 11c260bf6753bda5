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

from typing import Final

from pynori.js.engine import Program
from pynori.js_syntax.tokens import INVALID, NAME, NUMBER, PROPERTY, PUNCTUATION, REGEX, TEMPLATE, Token, tokenize
from pynori.limits import SCRIPT_SHORT_SOURCE_SIZE_MAX

_REFUSED = """
    constructor prototype toJSON valueOf globalThis __proto__ __defineGetter__ __defineSetter__ timeseries
"""
_REFUSED_KEYWORDS = "try class async await yield import eval with super arguments debugger get set"
REFUSED: Final = frozenset(_REFUSED.split())
REFUSED_KEYWORDS: Final = frozenset(_REFUSED_KEYWORDS.split())  # They are harmless as names of properties.
# After these words a value or a statement begins, or the name of a function.
VALUES_FOLLOW: Final = frozenset(
    ["return", "typeof", "instanceof", "in", "of", "case", "throw", "delete", "void", "new", "else", "do", "function"]
)


def is_short(program: Program) -> bool:
    """Whether the program may run on the event loop."""
    texts = (*program.sources, *program.names)
    return sum(map(len, texts)) <= SCRIPT_SHORT_SOURCE_SIZE_MAX and all(map(_is_short_source, texts))


def _is_short_source(source: str) -> bool:
    """Return whether one source obeys the rules in this module's docstring, judging by its tokens."""
    follows_value = False  # the token before ends a value, so that an operator comes next
    for token in tokenize(source):
        if not _is_allowed(token, follows_value):
            return False
        follows_value = _ends_value(token)
    return True


def _is_allowed(token: Token, follows_value: bool) -> bool:
    """Return whether a short program may contain this token. `follows_value`: the token before it ends a value."""
    if token.kind in (REGEX, INVALID) or token.is_guess:
        return False
    if token.kind in (NAME, PROPERTY):
        is_keyword = token.kind == NAME and token.text in REFUSED_KEYWORDS
        is_plain = token.text[0] != "#" and "\\" not in token.text
        return is_plain and not is_keyword and token.text not in REFUSED
    if token.kind == NUMBER:
        return not token.text.endswith("n")  # a BigInt
    if token.kind == TEMPLATE:
        return token.text[0] == "}" or not follows_value  # A tagged template calls a function.
    return follows_value or token.text != "*"  # Elsewhere an asterisk makes a generator.


def _ends_value(token: Token) -> bool:
    """Return whether a token can be the last one of a value, as a name, a literal or `)` can."""
    if token.kind == PUNCTUATION:
        return token.text in (")", "]")
    if token.kind == TEMPLATE:
        return token.text[-1] == "`"
    return token.kind != NAME or token.text not in VALUES_FOLLOW

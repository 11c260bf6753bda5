"""Decides which programs may run on the event loop: those that end soon, whatever documents they get.

The engine looks at the clock between steps of a script, not within one. A step may take minutes: a search in a long
text, arithmetic with huge integers, a list whose length was set to 4,000,000,000. Nothing but the end of its process
stops it. So a program runs in a child process unless all of this holds:

- Its sources are small, and so is what goes into each call (`SCRIPT_SHORT_...` in limits.py). Its memory is small too,
  so that no text can grow long.
- It has no loop, and its functions are nameless arguments of calls. So a function is repeated only by the methods of
  arrays, which look at the clock each time (`guard` in prelude.js).
- It calls nothing but what `CALLS` names: functions that take time in proportion to their values. `guard` refuses those
  that search when the values are long after all.
- It has no regular expression, no BigInt, and nothing else that this module does not know.

The rule reads tokens. It may refuse a harmless program, which then merely runs in a child process.
"""

from __future__ import annotations

import re
from typing import Final

from pynori.js.engine import Program
from pynori.limits import SCRIPT_SHORT_SOURCE_SIZE_MAX

# The functions that a short program may call: those of prelude.js, then of arrays, strings, numbers, objects, dates.
_CALLS = """
    id getMetadata load loadPath put del output log include createField createSpatialField boost lastModified archived
    attachmentsFor counterNamesFor timeSeriesNamesFor map groupBy aggregate startsWith endsWith
    cmpxchg compareDates convertJsTimeToTimeSpanString convertToTimeSpanString toStringWithFormat distance
    revisions createVector scalarToRawString Raven_Min Raven_Max
    counter counterRaw incrementCounter deleteCounter attachments copyFrom archiveAt unarchive
    push pop shift unshift slice splice concat join includes indexOf at
    filter forEach some every find findIndex reduce sort
    trim toLowerCase toUpperCase charAt substring substr toString
    Number String Boolean parseInt parseFloat isNaN isFinite isArray toFixed keys values entries assign
    round floor ceil trunc abs min max sqrt sign random
    Date now toISOString getTime getFullYear getMonth getDate getDay getHours getMinutes getSeconds
    setDate setMonth setFullYear setHours setMinutes setSeconds
    getUTCFullYear getUTCMonth getUTCDate getUTCDay getUTCHours getUTCMinutes getUTCSeconds
"""
_REFUSED = """
    for while do class async await yield import eval with super constructor prototype toJSON valueOf arguments Symbol
    Reflect Proxy Function globalThis debugger get set __proto__ __defineGetter__ __defineSetter__
"""
CALLS: Final = frozenset(_CALLS.split())
REFUSED: Final = frozenset(_REFUSED.split())
HEADS: Final = frozenset(["if", "switch", "catch"])  # keywords whose parentheses are followed by a block
VALUES_FOLLOW: Final = frozenset(["return", "typeof", "in", "of", "case", "throw", "delete", "void", "new", "else"])
PUNCTUATION: Final = frozenset("{}()[];,<>+-*/%&|^!~?:=.")

_TOKEN = re.compile(
    r"(?P<space>\s+|//[^\n\r\u2028\u2029]*|/\*.*?\*/)"
    r"|(?P<text>'(?:[^'\\\n\r]|\\[^\r\n])*'|\"(?:[^\"\\\n\r]|\\[^\r\n])*\"|`(?:[^`'\"\\/{}$]|\$\{[\w$.]+\})*`)"
    r"|(?P<word>[\w$]+)|=>|.",
    re.DOTALL,
)
_PARAMETERS = re.compile(r"[(,]\s*(?:[\w$]+|\([\w$\s,]*\))\s*\Z")  # of an arrow function that is an argument
_BIG_INTEGER = re.compile(r"\d\w*n")


def is_short(program: Program) -> bool:
    """Whether the program may run on the event loop."""
    texts = (*program.sources, *program.names)
    return sum(map(len, texts)) <= SCRIPT_SHORT_SOURCE_SIZE_MAX and all(map(_is_short_source, texts))


def _is_short_source(source: str) -> bool:
    """Return whether one source obeys the rules in this module's docstring, judging by its tokens."""
    if "<!--" in source or "-->" in source:  # comments of old browsers
        return False
    divides_once = source.count("/") == 1  # a regular expression needs two slashes
    before = ""  # the token before; "text" for a text
    parentheses: list[str] = []  # the word before each open one
    closed = ""  # the word before the parenthesis that was closed last
    for match in _TOKEN.finditer(source):
        kind, token = match.lastgroup, match.group()
        if kind == "space":
            continue
        if kind == "text":
            if token[0] == "`" and before not in PUNCTUATION:  # a tagged template calls a function
                return False
            before = "text"
            continue
        if kind == "word":
            if token in REFUSED or _BIG_INTEGER.fullmatch(token):
                return False
            if token == "function" and not (before in ("(", ",") and parentheses[-1:] and parentheses[-1] in CALLS):
                return False
        elif token == "(":
            if not _may_open(before):
                return False
            parentheses.append(before)
        elif token == ")":
            closed = parentheses.pop() if parentheses else ""
        elif token == "{":
            if before == ")" and closed not in HEADS and closed != "function":
                return False  # a method
        elif token == "/":
            follows_value = before in ("text", "]") or (before[-1:].isalnum() and before not in VALUES_FOLLOW)
            if not follows_value and not (divides_once and before == ")"):
                return False
        elif token == "=>":
            is_argument = _PARAMETERS.search(source, max(0, match.start() - 200), match.start())
            if is_argument is None or not parentheses or parentheses[-1] not in CALLS:
                return False
        elif token not in PUNCTUATION:
            return False
        before = token
    return True


def _may_open(before: str) -> bool:
    """Return whether a parenthesis after this token only groups, or calls one of CALLS."""
    if before in CALLS or before in HEADS or before in VALUES_FOLLOW or before == "function":
        return True
    return before == "=>" or before == "" or (before in PUNCTUATION and before not in (")", "]", "}", "."))

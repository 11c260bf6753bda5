"""Rewrites scripts so that reading a property of null does not throw, as in RavenDB.

Scripts rely on this for documents that lack properties: `order.ShipTo.City` is undefined if there is no `ShipTo`.
QuickJS offers that only through `?.`, so each `.name` and `[key]` that is read becomes `?.name` and `?.[key]` before
the script is compiled. Targets of assignments stay as they are. So does whatever the grammar does not allow to be
optional: `new a.b()`, `super.x` and tagged templates.

Projections go further, because LINQ generates them for typed results. There, a property of a missing value is null, and
a missing list is empty. Wherever the accesses begin at a name, `a[b]` becomes `__held(a)[b]` and `a.map(f)` becomes
`__listed(a)?.map(f)`, with the helpers of prelude.js. Since a call is slow, `a.b` becomes `(a??__nothing).b` where
possible.

`Reader` makes one pass over the tokens, without parsing the whole grammar. It collects each *chain*, which is a value
with the accesses that follow it, and notes what to insert when the chain ends. If brackets do not match, the script is
left unchanged. If the result does not compile, the caller compiles the original.
"""

from __future__ import annotations

import re
from bisect import bisect_left
from dataclasses import dataclass, field

from pynori.js_syntax import tokens
from pynori.js_syntax.tokens import ASSIGNMENTS, CLOSING_BRACKETS, HEADS, Token

# Words that an expression follows: what comes next begins a value.
_BEFORE_VALUE = frozenset(
    ["return", "typeof", "instanceof", "in", "of", "new", "delete", "void", "throw", "case", "do", "else", "yield",
     "await", "let", "const", "var", "async", "extends", "default", "export", "static", "get", "set"]
)  # fmt: skip
# A brace after one of these opens a block. After anything else that expects a value, it opens an object.
_BEFORE_BLOCK = frozenset(["", ";", "{", "}", "=>", ")", "else", "do", "try", "finally"])
# A parenthesis after these begins a value. After other tokens it may continue the statement of the line before.
_BEFORE_GROUP = ASSIGNMENTS | frozenset(
    ["", "(", "[", "{", ";", ",", ":", "?", "=>", "return", "!", "+", "-", "*", "/", "%", "<", ">", "<=", ">=", "==",
     "!=", "===", "!==", "&&", "||", "??"]
)  # fmt: skip
_NOT_OPTIONAL = frozenset(["super", "import", "new"])
# The methods for which a projection treats a missing list as an empty one.
LIST_METHODS = frozenset(
    ["map", "flatMap", "filter", "reduce", "some", "every", "includes", "indexOf", "findIndex", "concat", "slice",
     "sort", "reverse"]
)  # fmt: skip


@dataclass(slots=True)
class Access:
    """One `.name` or `[key]`."""

    position: int
    optional: str  # what makes it optional, put before it
    name: str = ""
    is_called: bool = False


@dataclass(slots=True)
class Chain:
    """A value (its `head`) and the accesses that follow it, up to the next operator."""

    head: str
    is_new: bool = False  # after `new`, and not called yet
    is_written: bool = False  # it must stay as it is: the operand of a prefix ++ or --, or the tag of a template
    accesses: list[Access] = field(default_factory=list)
    steps: int = 0  # all accesses so far, including those that stay as they are
    start: int | None = None  # position of the head, when calls may be put around it
    may_open_group: bool = False  # a parenthesis may be put before the head

    def insertions(self) -> list[tuple[int, str]]:
        """The positions and the texts that let its accesses pass through null."""
        edits = []
        wrapped = []
        # The previous access was a call. That gives undefined for null, which must not count as a missing list.
        follows_method = False
        for access in self.accesses:
            is_of_list = access.name in LIST_METHODS if access.is_called else access.name == "length"
            needs_no_helper = follows_method if is_of_list else access.is_called
            if self.start is None or needs_no_helper:
                edits.append((access.position, access.optional))
            else:
                wrapped.append(access)
            follows_method = access.is_called
        prefix = ""
        for access in wrapped:
            opening, closing = _wrapper(access, self.may_open_group or access is not wrapped[-1])
            prefix = opening + prefix
            edits.append((access.position, closing))
        return [(self.start, prefix), *edits] if self.start is not None and prefix else edits


def _wrapper(access: Access, may_open_group: bool) -> tuple[str, str]:
    """Return what a projection puts around the value that an access reads from."""
    if access.is_called:
        return "__listed(", ")?"
    if may_open_group and access.name not in ("", "length"):  # Only the length tells a missing value from null.
        return "(", "??__nothing)"
    return "__held(", ")"


@dataclass(slots=True)
class Frame:
    """An open bracket. `chain` is the chain that continues after the closing bracket."""

    bracket: str  # ( [ { or ${
    chain: Chain | None = None
    is_head: bool = False  # the parenthesis after a keyword such as `if`, which does not enclose a value
    is_object: bool = False  # the brace opens an object, not a block


@dataclass(frozen=True, slots=True)
class NullSafe:
    """A source with optional accesses, and the places in the original where they were added."""

    text: str
    insertions: tuple[tuple[int, int, int], ...] = ()  # line and column in the original, from 1; how many characters

    def original_column(self, line: int, column: int) -> int:
        """Convert a column of the rewritten source to the column in the original, for error messages."""
        shift = 0
        for at_line, at_column, size in self.insertions:
            if at_line == line and at_column + shift < column:
                shift += min(size, column - at_column - shift)
        return max(1, column - shift)


def null_safe(source: str, *, is_projection: bool = False) -> NullSafe:
    """The source with reads that pass through null. It is unchanged when its brackets do not match."""
    insertions = Reader(source, is_projection).read()
    if not insertions:
        return NullSafe(source)
    insertions.sort()
    parts = []
    copied_up_to = 0
    for position, text in insertions:
        parts += [source[copied_up_to:position], text]
        copied_up_to = position
    parts.append(source[copied_up_to:])
    line_starts = [0, *(match.end() for match in re.finditer("\n", source))]
    locations = []
    for position, text in insertions:
        line = bisect_left(line_starts, position + 1)
        locations.append((line, position - line_starts[line - 1] + 1, len(text)))
    return NullSafe("".join(parts), tuple(locations))


class Reader:
    """One pass over the tokens of a source."""

    def __init__(self, source: str, is_projection: bool = False) -> None:
        self._source = source
        self._is_projection = is_projection
        self._position = 0  # where the present token starts
        self._frames: list[Frame] = []
        self._chain: Chain | None = None
        self._after_value = False  # the last token ended a value
        self._last_token = ""  # its text
        self._after_dot = False  # `.` or `?.` was last
        self._is_new = False  # `new` was last
        self._is_updated = False  # a prefix ++ or -- was last
        self._insertions: list[tuple[int, str]] = []

    def read(self) -> list[tuple[int, str]]:
        """The positions and the text to add there; none when the reader cannot follow the source."""
        for token in tokens.tokenize(self._source):
            self._position = token.start
            if not self._read_token(token):
                return []
        self._end_chain("")
        return [] if self._frames else self._insertions

    def _read_token(self, token: Token) -> bool:
        """Read one token; False when the reader cannot follow the source."""
        if token.kind == tokens.INVALID:
            return False
        if token.kind == tokens.TEMPLATE:
            return self._read_template(token.text)
        if token.kind in (tokens.NAME, tokens.PROPERTY):
            self._read_word(token.text)
        elif token.kind != tokens.PUNCTUATION:
            self._start_chain(token.kind)
        elif token.text in CLOSING_BRACKETS:
            self._open_bracket(token.text)
        elif token.text in ")]}":
            return self._close_bracket(token.text)
        else:
            self._read_operator(token.text, token.begins_line)
        return True

    def _read_word(self, word: str) -> None:
        if self._after_dot:
            self._after_dot = False
            self._after_value = True
            if self._chain is not None and self._chain.accesses:
                self._chain.accesses[-1].name = word
        elif word in _BEFORE_VALUE:
            self._end_chain(word)
            self._after_value = False
            self._is_new = word == "new"
        else:
            may_open_group = not self._after_value and self._last_token in _BEFORE_GROUP
            chain = self._start_chain(word)
            if self._is_projection and not chain.is_new:
                chain.start = self._position
                chain.may_open_group = may_open_group
        self._last_token = word

    def _read_operator(self, operator: str, new_line: bool) -> None:
        if operator in (".", "?."):
            chain = self._chain or self._start_chain("")
            if operator == ".":
                self._add_access(".")
            else:
                chain.start = None  # who writes `?.` expects JavaScript's undefined
            self._after_dot = True
            self._last_token = operator
            return
        is_postfix = operator in ("++", "--") and self._after_value and not new_line
        self._end_chain(operator if is_postfix or operator in ASSIGNMENTS else "")
        self._is_updated = operator in ("++", "--") and not is_postfix
        self._after_value = is_postfix
        self._last_token = operator

    def _open_bracket(self, bracket: str) -> None:
        continues_chain = self._after_value or self._after_dot
        if bracket == "{":
            is_object = not self._after_value and self._last_token not in _BEFORE_BLOCK
            self._end_chain("")
            self._frames.append(Frame("{", None, is_object=is_object))
        elif continues_chain and not (bracket == "(" and self._last_token in HEADS):
            chain = self._chain or Chain("")
            if bracket == "[" and not self._after_dot:
                self._chain = chain
                self._add_access("[")
            if bracket == "(":
                chain.is_new = False
                if chain.accesses:
                    chain.accesses[-1].is_called = True
            self._frames.append(Frame(bracket, chain))
        else:
            is_head = bracket == "(" and self._last_token in HEADS
            is_new = self._is_new
            self._end_chain("")
            # `new (expression)`: what follows the group belongs to `new` until it is called.
            self._frames.append(Frame(bracket, Chain("group", is_new=is_new), is_head=is_head))
        self._chain = None
        self._after_dot = self._after_value = False
        self._is_new = self._is_updated = False
        self._last_token = bracket

    def _close_bracket(self, bracket: str) -> bool:
        """Resume the chain that the opening bracket interrupted. Return False if the brackets do not match."""
        self._end_chain("")
        if not self._frames:
            return False
        frame = self._frames.pop()
        if CLOSING_BRACKETS.get(frame.bracket) != bracket:
            return False
        self._after_value = not frame.is_head and (bracket != "}" or frame.is_object)
        if self._after_value:
            self._chain = frame.chain or Chain("group")
        self._last_token = bracket
        return True

    def _read_template(self, piece: str) -> bool:
        """Read the text of a template up to its end or the next expression in it."""
        if piece[0] == "`" and self._after_value and self._chain is not None:
            self._chain.is_written = True  # a tagged template may not be optional
        self._end_chain("")
        if piece[0] == "}" and (not self._frames or self._frames.pop().bracket != "${"):
            return False
        if piece[-1] == "`":
            self._start_chain("template")
            return True
        self._frames.append(Frame("${"))
        self._after_value = False
        self._last_token = "("
        return True

    def _start_chain(self, head: str) -> Chain:
        is_new = self._is_new  # `_end_chain` resets both
        is_updated = self._is_updated
        self._end_chain("")
        self._chain = Chain(head, is_new, is_updated)
        self._after_value = True
        self._last_token = head
        return self._chain

    def _add_access(self, kind: str) -> None:
        """Add the `.` or `[` at the present position to the chain, unless that access must stay as it is."""
        chain = self._chain
        assert chain is not None
        chain.steps += 1
        if chain.head in _NOT_OPTIONAL or chain.is_new or (chain.head == "this" and chain.steps == 1):
            return
        chain.accesses.append(Access(self._position, "?" if kind == "." else "?."))

    def _end_chain(self, next_token: str) -> None:
        """End the current chain, and record its insertions unless it is being written to.

        `next_token` is the token after the chain, if that may be an assignment operator, `++` or `--`.
        """
        chain = self._chain
        self._chain = None
        self._after_dot = self._is_new = self._is_updated = False
        if chain is None or chain.is_written or next_token in ASSIGNMENTS or next_token in ("++", "--"):
            return
        self._insertions += chain.insertions()

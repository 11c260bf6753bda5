"""Splits C# source into tokens: names, numbers, strings, characters and punctuation.

Comments and whitespace are skipped. An interpolated string is expanded to the tokens of a call of `string.Format`.
"""

from __future__ import annotations

import contextlib
import re
from bisect import bisect_right
from dataclasses import dataclass
from decimal import Decimal, InvalidOperation
from typing import Final

from pynori.errors import CompilationError
from pynori.expr.tree import position_of
from pynori.letters import to_lower
from pynori.limits import LINQ_DEPTH_MAX, LINQ_PROBLEM_SIZE_MAX, LINQ_SIZE_MAX

NAME, NUMBER, TEXT, SYMBOL, END = "name", "number", "text", "symbol", "end"

_TOKEN: Final = re.compile(
    r"""
    (?P<space>\s+|//[^\n]*|/\*.*?\*/)
  | (?P<number>(?:0[xX][0-9a-fA-F_]+|(?:\d[\d_]*\.\d[\d_]*|\.\d[\d_]*|\d[\d_]*)(?:[eE][+-]?\d+)?)[mMdDfFlLuU]{0,2})
  | (?P<interpolated>(?:\$@?|@\$)")
  | (?P<name>@?[^\W\d]\w*)
  | (?P<verbatim>@"(?:[^"]|"")*")
  | (?P<string>"(?:[^"\\\n]|\\.)*")
  | (?P<char>'(?:[^'\\\n]|\\[^\n][0-9a-fA-F]{0,7})')
  | (?P<symbol>=>|<<|==|!=|<=|>=|&&|\|\||\?\?|\?\.|\?\[|[-+*/%<>=!?:.,;(){}\[\]&|^~])
    """,
    re.VERBOSE | re.DOTALL,
)
# Within an interpolated string: the text up to a value or the end, and what stands behind a value.
_LITERAL: Final = re.compile(r'(?:[^"\\\n{}]|\\.|\{\{|\}\})*')
_VERBATIM_LITERAL: Final = re.compile(r'(?:[^"{}]|""|\{\{|\}\})*')
_VALUE_END: Final = re.compile(r'(?:, ?-?\d+)?(?::[^"{}\n]*)?\}')
_ESCAPE: Final = re.compile(r"\\(?:u([0-9a-fA-F]{4})|x([0-9a-fA-F]{1,4})|U([0-9a-fA-F]{8})|(.))", re.DOTALL)
_ESCAPES: Final = {
    "n": "\n", "r": "\r", "t": "\t", "0": "\0", "a": "\a", "b": "\b", "f": "\f", "v": "\v", "\\": "\\",
    '"': '"', "'": "'",
}  # fmt: skip


@dataclass(frozen=True, slots=True)
class Token:
    """kind: NAME, NUMBER, TEXT, SYMBOL or END; value: what a number or a text says; offset: in the whole text."""

    kind: str
    text: str
    offset: int
    position: int
    value: int | float | Decimal | str | None = None


def failure(text: str, offset: int, message: str, property_name: str, origin: str = "") -> CompilationError:
    """Return the compilation error for an offset in a text, with its line and column and the source line.

    `origin` is the name of the additional source that the text comes from, or "" for a map or a reduce.
    """
    line = text.count("\n", 0, offset) + 1
    start = text.rfind("\n", 0, offset) + 1
    end = text.find("\n", offset)
    shown = text[start : end if end >= 0 else len(text)].strip()
    if len(shown) > LINQ_PROBLEM_SIZE_MAX:
        shown = text[offset : offset + LINQ_PROBLEM_SIZE_MAX]
    where = f"line {line}, column {offset - start + 1}"
    what = f"additional source '{origin}'" if origin else "index"
    return CompilationError(f"The {what} does not compile ({where}): {message}", property_name, shown)


def tokenize(text: str, property_name: str, origin: str = "") -> list[Token]:
    """The tokens of a definition, END last. Raises: CompilationError."""
    if len(text) > LINQ_SIZE_MAX:
        raise CompilationError(f"a definition can have at most {LINQ_SIZE_MAX} characters", property_name, text[:80])
    scanner = _Scanner(text)
    try:
        while scanner.offset < len(text):
            scanner.scan(0)
    except ValueError as error:
        raise failure(text, scanner.offset, str(error), property_name, origin) from None
    scanner.add(END, "")
    return scanner.tokens


def first_tokens(text: str, count: int) -> list[Token]:
    """Return at most `count` tokens from the start of any text. They end before anything that is not C#."""
    scanner = _Scanner(text)
    with contextlib.suppress(ValueError):
        while scanner.offset < len(text) and len(scanner.tokens) < count:
            scanner.scan(0)
    return scanner.tokens[:count]


class _Scanner:
    """The tokens so far. Its methods raise ValueError for what stands at `offset`."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.offset = 0
        self.tokens: list[Token] = []
        self.line_starts = [0, *(match.end() for match in re.finditer("\n", text))]

    def position(self) -> int:
        line = bisect_right(self.line_starts, self.offset)
        return position_of(line, self.offset - self.line_starts[line - 1] + 1)

    def add(self, kind: str, text: str) -> None:
        self.tokens.append(Token(kind, text, self.offset, self.position()))

    def scan(self, depth: int) -> str:
        """Pass over one token or space, and return its text. depth: of interpolated strings around it."""
        match = _TOKEN.match(self.text, self.offset)
        if match is None:
            raise ValueError(_why_no_token(self.text, self.offset))
        if match.lastgroup == "interpolated":
            self.interpolated(match, depth + 1)
        else:
            if match.lastgroup != "space":
                self.tokens.append(_token(match.lastgroup or "", match.group(), self.offset, self.position()))
            self.offset = match.end()
        return match.group()

    def interpolated(self, start: re.Match[str], depth: int) -> None:
        """`$"a{x:F1}"` gives the tokens of `string.Format("a{0:F1}", x)`."""
        if depth > LINQ_DEPTH_MAX:
            raise ValueError(f"strings are nested deeper than {LINQ_DEPTH_MAX} levels")
        for kind, text in ((NAME, "string"), (SYMBOL, "."), (NAME, "Format"), (SYMBOL, "("), (TEXT, "")):
            self.add(kind, text)
        slot = len(self.tokens) - 1  # The token for the format string, which is filled in at the end.
        is_verbatim = "@" in start.group()
        self.offset = start.end()
        pattern = ""
        value_count = 0
        while True:
            literal = (_VERBATIM_LITERAL if is_verbatim else _LITERAL).match(self.text, self.offset)
            assert literal is not None, "it may be empty"
            pattern += literal.group()
            self.offset = literal.end()
            if not self.text.startswith("{", self.offset):
                break
            pattern += f"{{{value_count}{self.interpolated_value(depth)}"
            value_count += 1
        if not self.text.startswith('"', self.offset):
            raise ValueError("the interpolated string is not terminated, or has a single '}'")
        kind, text = ("verbatim", f'@"{pattern}"') if is_verbatim else ("string", f'"{pattern}"')
        self.tokens[slot] = _token(kind, text, start.start(), self.tokens[slot].position)
        self.add(SYMBOL, ")")
        self.offset += 1

    def interpolated_value(self, depth: int) -> str:
        """Scan a value in braces; returns its width and format with the closing brace."""
        self.add(SYMBOL, ",")
        self.offset += 1
        open_count = 0
        while open_count or (end := _VALUE_END.match(self.text, self.offset)) is None:
            piece = self.scan(depth)
            open_count += (piece in ("(", "[", "?[", "{")) - (piece in (")", "]", "}"))
            if open_count < 0 or (piece == "," and not open_count):
                raise ValueError(f"'{piece}' is not expected in this interpolated string")
        self.offset = end.end()
        return end.group()


def _why_no_token(text: str, offset: int) -> str:
    """Return the error message for a place where no token begins."""
    if offset == len(text) or text[offset] in "\"'":
        return "a string or character literal is not terminated"
    return f"unexpected character '{text[offset]}'"


def _token(kind: str, piece: str, offset: int, position: int) -> Token:
    if kind == "name":
        return Token(NAME, piece.removeprefix("@"), offset, position)
    if kind == "number":
        return Token(NUMBER, piece, offset, position, _number(piece))
    if kind == "verbatim":
        return Token(TEXT, piece, offset, position, piece[2:-1].replace('""', '"'))
    if kind in ("string", "char"):
        value = _ESCAPE.sub(_unescape, piece[1:-1])
        try:  # two escapes may make one character
            value = value.encode("utf-16", "surrogatepass").decode("utf-16")
        except UnicodeError:
            raise ValueError("the escape sequence is not a valid character code") from None
        if kind == "char" and len(value) != 1:
            raise ValueError("a character literal must contain exactly one character")
        return Token(TEXT, piece, offset, position, value)
    return Token(SYMBOL, piece, offset, position)


def _unescape(match: re.Match[str]) -> str:
    code = match.group(1) or match.group(2) or match.group(3)
    if code is not None:
        number = int(code, 16)
        if number > 0x10FFFF:
            raise ValueError("the escape sequence is not a valid character code")
        return chr(number)
    character = _ESCAPES.get(match.group(4))
    if character is None:
        raise ValueError(f"\\{match.group(4)} is not a valid escape sequence")
    return character


def _number(piece: str) -> int | float | Decimal:
    plain = piece.replace("_", "")
    if plain[:2].lower() == "0x":
        return _integer(int(plain.rstrip("uUlL"), 16))
    digits = plain.rstrip("mMdDfFlLuU")
    suffix = to_lower(plain[len(digits) :])
    if suffix == "m":
        with contextlib.suppress(InvalidOperation):
            return Decimal(digits)
    if suffix in ("d", "f"):
        return float(digits)
    if suffix in ("", "l", "u", "ul", "lu"):
        if digits.isdigit():
            return _integer(int(digits))
        if not suffix:
            return float(digits)
    raise ValueError(f"{piece} is not a number")


def _integer(value: int) -> int:
    if value >= 1 << 64:
        raise ValueError("an integer must fit in 64 bits")
    return value

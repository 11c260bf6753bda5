"""Splits a stream of JSON text into its values, without converting them, so that numbers keep all their digits.

The scanner holds a *window* of the text and a position in it. When a value reaches the end of the window, it reads more
and drops what lies before the position.

An invalid value is cut out like any other if brackets or line ends show where it ends, and `documents.py` rejects it
later. Reading stops only at damage that hides where the next row begins.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterator, Sequence

import msgspec
from pynori_core.base import JsonError
from pynori_core.encoding import ArrayFramer

from pynori import limits
from pynori.importer.rows import BrokenFile, Row, excerpt, readable, text_row, too_long

# Joined files have byte order marks between their values, JSON sequences have U+001E, and DOS files end with U+001A.
_SPACE = re.compile("[ \t\r\n\ufeff\x1e\x1a]*")
_LINE_END = re.compile(r"\r\n?|\n")
_TOKEN = re.compile(r'"[^"\\]*(?:\\.[^"\\]*)*"|["\[\]{},]', re.DOTALL)
_AFTER_OBJECT = re.compile("[ \t,\ufeff\x1a]*(?:[\r\n{]|$)")
_LINE_START = re.compile(r'([ \t]*)(["}\]]?)')
_LOOKAHEAD = 64  # characters; an error this near the end of the window may come from the cut
_BRACKET_DEPTH_MAX = 10_000  # far beyond what a document may have
_parse = json.JSONDecoder().raw_decode
_split = msgspec.json.Decoder(list[msgspec.Raw]).decode
_validate = msgspec.json.Decoder(msgspec.Raw).decode

CheckMember = Callable[[str, str], None]  # takes a name and its JSON, and raises BrokenFile


class Scanner:
    """Reads JSON values from an iterator over pieces of text."""

    __slots__ = ("_counted", "_ended", "_is_fresh", "_line", "_pieces", "_position", "_text")

    def __init__(self, pieces: Iterator[str]) -> None:
        self._pieces = pieces
        self._text = ""
        self._position = 0
        self._line = 1  # of the character at _counted
        self._counted = 0
        self._ended = False
        self._is_fresh = False  # _whole_objects has not tried this window yet

    def line(self) -> int:
        """The line of the position, from 1."""
        self._line += self._text.count("\n", self._counted, self._position)
        self._counted = self._position
        return self._line

    def peek(self) -> str:
        """Skip spaces, and return the next character, or "" at the end."""
        while True:
            character = self._text[self._position : self._position + 1]
            if " " < character < "\x7f":
                return character
            space = _SPACE.match(self._text, self._position)
            assert space is not None
            self._position = space.end()
            if self._position < len(self._text) or not self._grow():
                return self._text[self._position : self._position + 1]

    def take(self, character: str) -> bool:
        """Step over the next character, if it is this one."""
        is_there = self.peek() == character
        self._position += is_there
        return is_there

    def value(self, *, strict: bool = False) -> str:
        """Consume the next value and return its text. With `strict`, it must be valid JSON. Raises: BrokenFile."""
        self.peek()
        length, problem = self._measure()
        if problem and not strict:
            length = self._measure_by_brackets()
        if not length:
            raise BrokenFile(f"the element that begins in line {self.line()} is not JSON: {problem}")
        return self._cut(length)

    def elements(self, *, strict: bool = False) -> Iterator[tuple[int, str]]:
        """(line, text) of each element of the array at the position. Raises: BrokenFile."""
        self._expect("[", "an array")
        if self.take("]"):
            return
        while character := self.peek():
            if character == "]":
                raise BrokenFile(f"line {self.line()}: JSON allows no comma before the closing bracket")
            if character in "/#":
                raise BrokenFile(f"line {self.line()}: JSON allows no comments")
            yield from self._whole_objects() or [(self.line(), self.value(strict=strict))]
            if not self.take(",") and self.peek():
                self._expect("]", "a comma or the closing bracket")
                return
        raise BrokenFile(f"the array is not closed; the last complete element ends before line {self.line()}")

    def members(self) -> Iterator[str]:
        """The names of the object at the position. The caller reads the value of each. Raises: BrokenFile."""
        self._expect("{", "an object")
        while self.peek() == '"':
            name = json.loads(self.value(strict=True))
            self._expect(":", "a colon")
            yield name
            if not self.take(","):
                break
        self._expect("}", "the next member or the closing brace")

    def rows(self, *, open_arrays: bool) -> Iterator[Row]:
        """Yield each top-level value as a row or, with `open_arrays`, each element of an array. Raises: BrokenFile."""
        while character := self.peek():
            if character == "[" and open_arrays:
                yield from (text_row(line, text) for line, text in self.elements())
            elif not self.take(","):
                yield from self._whole_lines() or [self._loose_row()]

    def rows_at(self, path: Sequence[str], check: CheckMember | None = None) -> Iterator[Row]:
        """Yield the elements or members of what each object has under a path of names. Raises: BrokenFile.

        `check` gets the other members of the outer object, which may say that the rows are incomplete.
        """
        while self.peek():
            yield from self._descend(path, check)

    def _descend(self, path: Sequence[str], check: CheckMember | None = None) -> Iterator[Row]:
        if not path and self.peek() == "{":
            for name in self.members():
                self.peek()
                row = text_row(self.line(), self.value())
                row.member_name = readable(name)
                yield row
            return
        if not path:
            yield from (text_row(line, text) for line, text in self.elements())
            return
        first_line, is_found = self.line(), False
        for name in self.members():
            if name == path[0]:
                is_found = True
                yield from self._descend(path[1:])
            elif check is None:
                self.value()
            else:
                check(name, self.value())
        if not is_found:
            raise BrokenFile(f"line {first_line}: the object has no member {excerpt(path[0])}; see --rows-at")

    def _whole_objects(self) -> list[tuple[int, str]]:
        """The next elements of the window, if all are valid objects: the fast way through an array."""
        if not self._is_fresh or len(self._text) > limits.IMPORT_ROW_SIZE_BYTES_MAX:
            return []
        self._is_fresh = False
        try:
            data = b"[" + self._text[self._position :].encode()
            objects = _split(data[: ArrayFramer().scan(data)] + b"]")
        except JsonError, ValueError, msgspec.DecodeError, RecursionError:
            return []
        elements = []
        for raw in objects:
            text = str(raw, "utf-8")
            self._position = self._text.index("{", self._position)
            elements.append((self.line(), text))
            self._position += len(text)
        return elements

    def _whole_lines(self) -> list[Row]:
        """The next lines of the window, as long as each is one object: the fast way through JSON lines."""
        rows: list[Row] = []
        text, start, line = self._text, self._position, self.line()
        size_max = limits.IMPORT_ROW_SIZE_BYTES_MAX
        while (end := text.find("\n", start, start + size_max)) > 0 and text[start] == "{":
            try:
                data = text[start:end].encode().rstrip()
                _validate(data)
            except ValueError, msgspec.DecodeError, RecursionError:
                break
            rows.append(Row(line, data))
            start, line = end + 1, line + 1
        self._position = start
        return rows

    def _loose_row(self) -> Row:
        """Read a row that is not a valid object on a line of its own.

        That is an object that shares its line or spans several, or else invalid text with the lines that continue it.
        """
        line = self.line()
        start = max(self._position - _LOOKAHEAD, 0)
        indent = len(self._text[start : self._position].rpartition("\n")[2])
        length = self._measure()[0] if self.peek() == "{" else 0
        if length and _AFTER_OBJECT.match(self._text, self._position + length):
            return text_row(line, self._cut(length))
        pieces, size = [], 0
        for piece in self._indented_lines(indent):
            size += len(piece)
            if size <= limits.IMPORT_ROW_SIZE_BYTES_MAX:
                pieces.append(piece)
        if size > limits.IMPORT_ROW_SIZE_BYTES_MAX:
            return Row(line, b"", too_long())
        return text_row(line, "".join(pieces).rstrip())

    def _indented_lines(self, indent: int) -> Iterator[str]:
        """This line and those that continue it, in pieces, so that no inner object is taken for a row."""
        while True:
            end = _LINE_END.search(self._text, self._position)
            yield self._cut((end.end() if end else len(self._text)) - self._position)
            if len(self._text) - self._position < _LOOKAHEAD:
                self._grow()
            start = _LINE_START.match(self._text, self._position)
            assert start is not None
            # A line continues the row if it is indented further, or begins with a quote or a closing bracket.
            next_indent, continuation = start.groups()
            if self._position == len(self._text) or (end and len(next_indent) <= indent and not continuation):
                return

    def _measure(self) -> tuple[int, str]:
        """The length of the JSON value at the position, or 0 and what is wrong with it."""
        while True:
            try:
                reached = _parse(self._text, self._position)[1]
                length, problem = reached - self._position, ""
            except json.JSONDecodeError as error:
                reached = len(self._text) if error.msg.startswith("Unterminated") else error.pos
                length, problem = 0, error.msg.removesuffix(" at").removesuffix(" starting")
            except (ValueError, RecursionError) as error:
                return 0, str(error)
            if reached - self._position > limits.IMPORT_ROW_SIZE_BYTES_MAX:
                return 0, too_long()
            if reached + _LOOKAHEAD < len(self._text) or not self._grow():
                return length, problem

    def _measure_by_brackets(self) -> int:
        """The length of a damaged value, up to the comma or bracket behind it; 0 when its brackets do not match."""
        while True:
            closers: list[str] = []
            for token in _TOKEN.finditer(self._text, self._position):
                mark = token[0]
                if mark == '"':
                    break  # the string goes on behind the window
                if mark in "[{":
                    closers.append("]" if mark == "[" else "}")
                    if len(closers) > _BRACKET_DEPTH_MAX:
                        return 0
                elif not closers and mark in ",]}":
                    return token.start() - self._position
                elif mark in "]}" and mark != closers.pop():
                    return 0
            if len(self._text) - self._position > limits.IMPORT_ROW_SIZE_BYTES_MAX or not self._grow():
                return 0

    def _expect(self, character: str, what: str) -> None:
        if not self.take(character):
            actual = excerpt(self.peek()) if self.peek() else "the end of the file"
            raise BrokenFile(f"line {self.line()}: expected {what}, got {actual}")

    def _cut(self, length: int) -> str:
        self._position += length
        return self._text[self._position - length : self._position]

    def _grow(self) -> bool:
        """Read enough to double the unread text, so that a long value is parsed only a few times.

        Return False if the input has already ended.
        """
        if self._ended:
            return False
        self.line()
        kept_length = min(self._position, _LOOKAHEAD)  # stays, to tell the indent of the line
        pieces = [self._text[self._position - kept_length :]]
        missing_length = len(pieces[0]) + _LOOKAHEAD
        while missing_length > 0 and not self._ended:
            pieces.append(next(self._pieces, ""))
            self._ended = not pieces[-1]
            missing_length -= len(pieces[-1])
        self._text = "".join(pieces)
        self._position = self._counted = kept_length
        self._is_fresh = True
        return True

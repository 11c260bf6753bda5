"""Compiles a .NET regular expression to code for the backtracking matcher of `pynori_core.expressions`.

`_Reader` parses the pattern into a tree of parts, and `_Writer` emits instructions for it (`Instruction` in regex.pyx).
Anchors are compiled as lookarounds, and a counted repetition by repeating its body.

The code is a string, so that a program can hold it like any other value. It consists of 24-bit words, each written as
four characters. In order, they hold the number of groups, the number of registers, the index of the first instruction,
the offset and size of each group's name, the instructions, and the character ranges that these match. The names of the
groups and END follow.
"""

from __future__ import annotations

import re
import unicodedata
from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cache
from itertools import groupby
from typing import Final, NoReturn, TypeAlias

from pynori.limits import LINQ_DEPTH_MAX, REGEX_WORDS_MAX

END: Final = "\0regex"  # by which a program tells the code from other strings
OPTIONS: Final = {
    "None": 0, "IgnoreCase": 1, "Multiline": 2, "ExplicitCapture": 4, "Compiled": 0, "Singleline": 16,
    "IgnorePatternWhitespace": 32, "CultureInvariant": 0, "NonBacktracking": 0,
}  # fmt: skip
_LETTERS: Final = {"i": 1, "m": 2, "n": 4, "s": 16, "x": 32}
_REGISTERS_MAX: Final = 512  # REGEX_REGISTERS_MAX
_LAST: Final = 0x10FFFF
MATCH, TAKE, TAKE_BACK, SPLIT, JUMP, SAVE, RESTORE, UNMOVED, MARK, CUT, SAME = range(11)

Ranges: TypeAlias = tuple[tuple[int, int], ...]  # of codes, with both ends; ascending and apart


@dataclass(frozen=True, slots=True)
class _Set:
    """Matches one character that is in these ranges."""

    ranges: Ranges


@dataclass(frozen=True, slots=True)
class _Choice:
    """An alternation. Each row is one alternative: a sequence of parts."""

    rows: tuple[tuple[_Part, ...], ...]


@dataclass(frozen=True, slots=True)
class _Repeat:
    body: _Part
    least: int
    most: int | None
    is_lazy: bool


@dataclass(frozen=True, slots=True)
class _Group:
    """kind: "capture", ">" for an atomic one, or how a lookaround begins."""

    kind: str
    body: _Part
    name: str = ""


@dataclass(frozen=True, slots=True)
class _Same:
    """A backreference to the group with this name."""

    name: str
    ignores_case: bool


_Part: TypeAlias = _Set | _Choice | _Repeat | _Group | _Same

_SPACE: Final = re.compile(r"(?:[ \t\n\r\f\v]|#[^\n]*)*")
_COUNTS: Final = re.compile(r"[*+?]|\{([0-9]+)(,?)([0-9]*)\}")
_OPENING: Final = re.compile(
    r"\?(?:(<?[=!]|>)|<([^\W\d]\w*)>|'([^\W\d]\w*)'|([imnsx]*)(?:-([imnsx]*))?([:)])|#[^)]*\))"
)
_REFERENCE: Final = re.compile(r"([1-9][0-9]?)|k<(\w+)>|k'(\w+)'")
_CODE: Final = re.compile(r"x([0-9a-fA-F]{2})|u([0-9a-fA-F]{4})|(0[0-7]{0,2})|c([A-Za-z])|([abefnrtv])|(\W|_)")
_CLASS: Final = re.compile(r"[dDwWsS]|[pP]\{([\w-]+)\}")
_ANCHORS: Final = {
    "A": r"(?<![\s\S])", "z": r"(?![\s\S])", "Z": r"(?=\n?\z)", "^": r"(?<![^\n])", "$": r"(?![^\n])",
    "b": r"(?:(?<=\w)(?!\w)|(?<!\w)(?=\w))", "B": r"(?!\b)",
}  # fmt: skip
_BLOCKS: Final = {"IsBasicLatin": (0, 0x7F), "IsCombiningDiacriticalMarks": (0x300, 0x36F)}


def regex_code(pattern: str, options: int = 0) -> str:
    """Compile a pattern. `options` is a combination of the bits in OPTIONS.

    Raises ValueError if the pattern is invalid, too large, or uses something that is not supported.
    """
    reader = _Reader(pattern, options)
    whole = reader.whole()
    names = [*map(str, range(reader.unnamed + 1)), *reader.named]  # in .NET, named groups come last
    return _Writer(names).code(_Group("capture", whole, "0"))


def escaped(text: str) -> str:
    """As Regex.Escape."""
    text = re.sub(r"[\\*+?|{\[()^$.# ]", r"\\\g<0>", text)
    return text.translate({9: r"\t", 10: r"\n", 12: r"\f", 13: r"\r"})


class _Reader:
    """A recursive descent over a pattern."""

    def __init__(self, pattern: str, options: int) -> None:
        self.pattern = pattern
        self.at = 0
        self.options = options
        self.unnamed = 0
        self.named: dict[str, None] = {}

    def fail(self, what: str) -> NoReturn:
        raise ValueError(f"{what} at offset {self.at} of the regular expression")

    def has(self, letter: str) -> bool:
        return bool(self.options & _LETTERS[letter])

    def take(self, text: str) -> bool:
        found = self.pattern.startswith(text, self.at)
        self.at += len(text) * found
        return found

    def read(self, form: re.Pattern[str]) -> re.Match[str] | None:
        found = form.match(self.pattern, self.at)
        self.at = found.end() if found else self.at
        return found

    def skip_space(self) -> None:
        if self.has("x"):
            self.read(_SPACE)

    def whole(self) -> _Part:
        made = self.choice(0)
        if self.at < len(self.pattern):
            self.fail("unexpected ')'")
        return made

    def choice(self, depth: int) -> _Part:
        if depth > LINQ_DEPTH_MAX:
            self.fail(f"groups are nested deeper than {LINQ_DEPTH_MAX} levels")
        rows: list[list[_Part]] = [[]]
        self.skip_space()
        while self.pattern[self.at : self.at + 1] not in ("", ")"):
            if self.take("|"):
                rows.append([])
            else:
                rows[-1].append(self.repeated(self.atom(depth)))
            self.skip_space()
        return _Choice(tuple(map(tuple, rows)))

    def repeated(self, body: _Part) -> _Part:
        self.skip_space()
        if (found := self.read(_COUNTS)) is None:
            return body
        if found[1] is None:
            return _Repeat(body, int(found[0] == "+"), 1 if found[0] == "?" else None, self.take("?"))
        least = int(found[1])
        most = int(found[3]) if found[3] else None if found[2] else least
        if most is not None and most < least:
            self.fail("the counts are in reverse order")
        return _Repeat(body, least, most, self.take("?"))

    def atom(self, depth: int) -> _Part:
        if _COUNTS.match(self.pattern, self.at):
            self.fail("a quantifier follows nothing")
        first = self.pattern[self.at]
        self.at += 1
        if first == "(":
            return self.group(depth + 1)
        if first == "[":
            return _Set(self.bracketed(depth + 1))
        if first == ".":
            return _Set(_without(() if self.has("s") else ((10, 10),)))
        if first in "^$":
            return _anchor(first if self.has("m") else "A" if first == "^" else "Z")
        if first != "\\":
            return _Set(self.cased(((ord(first), ord(first)),)))
        for letter in "AzZbB":
            if self.take(letter):
                return _anchor(letter)
        if found := self.read(_REFERENCE):
            return _Same(found[1] or found[2] or found[3], self.has("i"))
        return _Set(self.named_class() or self.cased(((code := self.escape(), code),)))

    def group(self, depth: int) -> _Part:
        outer, kind, name = self.options, "", ""
        if (found := self.read(_OPENING)) is None:
            if self.pattern.startswith("?", self.at):
                self.fail("this kind of group is not supported")
            if not self.has("n"):
                self.unnamed += 1
                kind, name = "capture", str(self.unnamed)
        elif found[2] or found[3]:
            kind, name = "capture", found[2] or found[3]
            self.named[name] = None
        else:
            kind = found[1] or ""
            self.options |= sum({_LETTERS[each] for each in found[4] or ""})
            self.options &= ~sum({_LETTERS[each] for each in found[5] or ""})
            if found[0].endswith(")"):  # a comment, or options for the rest of the group around it
                return _Choice(((),))
        body = self.choice(depth)
        if not self.take(")"):
            self.fail("expected ')'")
        self.options = outer
        return _Group(kind, body, name) if kind else body

    def bracketed(self, depth: int) -> Ranges:
        is_negated = self.take("^")
        listed: list[tuple[int, int]] = []
        classes: list[tuple[int, int]] = []
        left_out: Ranges = ()
        while not ((listed or classes) and self.take("]")):
            if (listed or classes) and depth < LINQ_DEPTH_MAX and self.take("-["):
                left_out = self.bracketed(depth + 1)
            elif _CLASS.match(self.pattern, self.at + 1) and self.take("\\"):
                classes += self.named_class()
            else:
                low = high = self.character()
                if not self.pattern.startswith(("-]", "-["), self.at) and self.take("-"):
                    high = self.character()
                if high < low:
                    self.fail("the range is in reverse order")
                listed.append((low, high))
        ranges = _joined([*self.cased(_joined(listed)), *classes])
        return _without(_joined([*(ranges if is_negated else _without(ranges)), *left_out]))

    def character(self) -> int:
        if self.at == len(self.pattern):
            self.fail("expected ']'")
        self.at += 1
        return self.escape() if self.pattern[self.at - 1] == "\\" else ord(self.pattern[self.at - 1])

    def escape(self) -> int:
        if (found := self.read(_CODE)) is None:
            self.fail("this escape sequence is not supported")
        if found[1] or found[2] or found[3]:
            return int(found[3], 8) if found[3] else int(found[1] or found[2], 16)
        if found[4]:
            return ord(found[4]) % 32
        return ord("\a\b\x1b\f\n\r\t\v"["abefnrtv".index(found[5])] if found[5] else found[6])

    def named_class(self) -> Ranges:
        """Parse a class such as `d` or `p{Lu}` after its backslash, and return its ranges, or () if there is none."""
        if (found := self.read(_CLASS)) is None:
            return ()
        letter = found[0][0]
        if found[1] in _BLOCKS:
            ranges: Ranges = (_BLOCKS[found[1]],)
        elif letter in "sS":
            ranges = _joined([*_categories("Z"), (9, 13), (0x85, 0x85)])
        else:
            ranges = _categories(found[1] or ("Nd" if letter in "dD" else "L Mn Mc Nd Pc"))
        if not ranges:
            self.fail(f"the category '{found[1]}' is not supported")
        if found[1] in ("Lu", "Ll"):
            ranges = self.cased(ranges)
        return _without(ranges) if letter.isupper() else ranges

    def cased(self, ranges: Ranges) -> Ranges:
        if not self.has("i"):
            return ranges
        pairs = _other_cases()
        within = (pairs[bisect_right(pairs, (low, -1)) : bisect_right(pairs, (high, _LAST))] for low, high in ranges)
        return _joined([*ranges, *((other, other) for each in within for _, other in each)])


@cache
def _anchor(name: str) -> _Part:
    return _Reader(_ANCHORS[name], 0).whole()


@cache
def _categories(names: str) -> Ranges:
    return _joined(run for category, run in _category_runs() if category.startswith(tuple(names.split())))


@cache
def _category_runs() -> list[tuple[str, tuple[int, int]]]:
    """Return the runs of code points that have the same Unicode category.

    All code points beyond 16 bits count as surrogates (Cs), since .NET reads each as a surrogate pair.
    """
    runs, start = [("Cs", (0x10000, _LAST))], 0
    for category, run in groupby(map(unicodedata.category, map(chr, range(0x10000)))):
        end = start + len(list(run))
        runs.append((category, (start, end - 1)))
        start = end
    return runs


@cache
def _other_cases() -> list[tuple[int, int]]:
    pairs = ((each, each.lower()) for each in map(chr, range(0x10000)) if each.isupper())
    codes = [(ord(upper), ord(lower)) for upper, lower in pairs if len(lower) == 1]
    return sorted([*codes, *((lower, upper) for upper, lower in codes)])


def _joined(ranges: Iterable[tuple[int, int]]) -> Ranges:
    made: list[tuple[int, int]] = []
    for low, high in sorted(ranges):
        if made and low <= made[-1][1] + 1:
            made[-1] = made[-1][0], max(high, made[-1][1])
        else:
            made.append((low, high))
    return tuple(made)


def _without(ranges: Ranges) -> Ranges:
    """Return the complement of these ranges."""
    gaps = zip((0, *(high + 1 for _, high in ranges)), (*(low - 1 for low, _ in ranges), _LAST), strict=True)
    return tuple((low, high) for low, high in gaps if low <= high)


class _Writer:
    """Emits the code of one pattern. Within a lookbehind, parts are written to match `backwards`."""

    def __init__(self, names: list[str]) -> None:
        self.names = names
        self.words = [len(names), 0, 3 + 2 * len(names), *[0] * (2 * len(names))]
        self.registers: dict[int, int] = {}  # the first of two, by the id of the part that uses them
        self.sets: dict[Ranges, list[int]] = {}  # the words that name each
        self.part_count = 0

    def code(self, whole: _Part) -> str:
        self.write(whole, False)
        self.add(MATCH)
        words = self.words
        words[1] = 2 * (len(self.names) + len(self.registers))
        for ranges, places in self.sets.items():
            for place in places:
                words[place] = len(words)
            words += [code for each in ranges for code in each]
        self.check(len(words) <= REGEX_WORDS_MAX and words[1] <= _REGISTERS_MAX)
        offset = 4 * len(words)
        for number, name in enumerate(self.names):
            words[3 + 2 * number : 5 + 2 * number] = offset, len(name.encode())
            offset += len(name.encode())
        digits = bytes(48 + (word >> shift & 63) for word in words for shift in (18, 12, 6, 0))
        return digits.decode() + "".join(self.names) + END

    @staticmethod
    def check(fits: bool) -> None:
        if not fits:
            raise ValueError("the regular expression is too large (REGEX_WORDS_MAX). Use fewer groups or lower counts.")

    def add(self, instruction: int, a: int = 0, b: int = 0) -> int:
        """Returns the place of the instruction."""
        self.words += instruction, a, b
        return len(self.words) - 3

    def register(self, part: _Part) -> int:
        return self.registers.setdefault(id(part), 2 * (len(self.names) + len(self.registers)))

    def number(self, name: str) -> int:
        if name.isdecimal() and int(name) < len(self.names):
            return int(name)
        if name not in self.names:
            raise ValueError(f"the regular expression has no group '{name}'")
        return self.names.index(name)

    def write(self, part: _Part, backwards: bool) -> None:
        self.part_count += 1
        self.check(self.part_count <= REGEX_WORDS_MAX)
        match part:
            case _Set(ranges):
                self.sets.setdefault(ranges, []).append(self.add(TAKE_BACK if backwards else TAKE, 0, len(ranges)) + 1)
            case _Same(name, ignores_case):
                if backwards:
                    raise ValueError("a backreference in a lookbehind of a regular expression is not supported")
                self.add(SAME, self.number(name), ignores_case)
            case _Choice(rows):
                self.choice(rows, backwards)
            case _Repeat():
                self.repeat(part, backwards)
            case _Group():
                self.group(part, backwards)

    def choice(self, rows: tuple[tuple[_Part, ...], ...], backwards: bool) -> None:
        jumps = []
        for number, row in enumerate(rows, 1):
            split = self.add(SPLIT, len(self.words) + 3) if number < len(rows) else None
            for each in reversed(row) if backwards else row:
                self.write(each, backwards)
            if split is not None:
                jumps.append(self.add(JUMP))
                self.words[split + 2] = len(self.words)
        for jump in jumps:
            self.words[jump + 1] = len(self.words)

    def repeat(self, part: _Repeat, backwards: bool) -> None:
        for _ in range(part.least):
            self.write(part.body, backwards)
        splits = []
        for _ in range(1 if part.most is None else part.most - part.least):
            splits.append(self.add(SPLIT))
            may_stand_still = part.most is None and not isinstance(part.body, _Set)
            if may_stand_still:
                self.add(SAVE, self.register(part))
            self.write(part.body, backwards)
            if may_stand_still:
                self.add(UNMOVED, self.register(part), len(self.words) + 6)
        if part.most is None:
            self.add(JUMP, splits[0])
        for split in splits:
            targets = split + 3, len(self.words)
            self.words[split + 1 : split + 3] = targets[::-1] if part.is_lazy else targets

    def group(self, part: _Group, backwards: bool) -> None:
        if part.kind == "capture":
            start = 2 * self.number(part.name)
            self.add(SAVE, start + backwards)
            self.write(part.body, backwards)
            self.add(SAVE, start + (not backwards))
            return
        height = self.register(part)
        self.add(MARK, height)
        first = self.add(SPLIT, len(self.words) + 3) if part.kind.endswith("!") else self.add(SAVE, height + 1)
        self.write(part.body, backwards if part.kind == ">" else part.kind.startswith("<"))
        self.add(CUT, height)
        if part.kind.endswith("!"):
            self.add(TAKE)  # of no ranges, so it fails
            self.words[first + 2] = len(self.words)
        elif part.kind != ">":
            self.add(RESTORE, height + 1)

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

from pynori.letters import to_lower
from pynori.limits import LINQ_DEPTH_MAX, REGEX_WORDS_MAX

END: Final = "\0regex"  # by which a program tells the code from other strings
OPTIONS: Final = {
    "None": 0, "IgnoreCase": 1, "Multiline": 2, "ExplicitCapture": 4, "Compiled": 0, "Singleline": 16,
    "IgnorePatternWhitespace": 32, "CultureInvariant": 0, "NonBacktracking": 0,
}  # fmt: skip
_LETTERS: Final = {"i": 1, "m": 2, "n": 4, "s": 16, "x": 32}  # The bits of OPTIONS by their letters, as in `(?i)`.
_REGISTERS_MAX: Final = 512  # REGEX_REGISTERS_MAX
_CODE_POINT_MAX: Final = 0x10FFFF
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
class _Backreference:
    """A backreference to the group with this name."""

    name: str
    ignores_case: bool


_Part: TypeAlias = _Set | _Choice | _Repeat | _Group | _Backreference

_SPACE: Final = re.compile(r"(?:[ \t\n\r\f\v]|#[^\n]*)*")
# A quantifier. The groups are the least count, the comma and the greatest count of `{2,5}`.
_COUNTS: Final = re.compile(r"[*+?]|\{([0-9]+)(,?)([0-9]*)\}")
# What follows the `(` of a special group. 1: a lookaround or `>`. 2 or 3: a name. 4 and 5: options to set and to clear.
_OPENING: Final = re.compile(
    r"\?(?:(<?[=!]|>)|<([^\W\d]\w*)>|'([^\W\d]\w*)'|([imnsx]*)(?:-([imnsx]*))?([:)])|#[^)]*\))"
)
_REFERENCE: Final = re.compile(r"([1-9][0-9]?)|k<(\w+)>|k'(\w+)'")
# An escaped character. 1 or 2: hexadecimal. 3: octal. 4: a control letter. 5: a letter such as `n`. 6: a literal.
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
        self.unnamed = 0  # The number of capturing groups without a name so far.
        self.named: dict[str, None] = {}  # The names of the others, as an ordered set.

    def fail(self, what: str) -> NoReturn:
        raise ValueError(f"{what} at offset {self.at} of the regular expression")

    def has(self, letter: str) -> bool:
        """Return whether the option with this letter is on."""
        return bool(self.options & _LETTERS[letter])

    def take(self, text: str) -> bool:
        """Skip `text` if it comes next, and return whether it did."""
        is_next = self.pattern.startswith(text, self.at)
        if is_next:
            self.at += len(text)
        return is_next

    def read(self, form: re.Pattern[str]) -> re.Match[str] | None:
        match = form.match(self.pattern, self.at)
        self.at = match.end() if match else self.at
        return match

    def skip_space(self) -> None:
        if self.has("x"):
            self.read(_SPACE)

    def whole(self) -> _Part:
        tree = self.choice(0)
        if self.at < len(self.pattern):
            self.fail("unexpected ')'")
        return tree

    def choice(self, depth: int) -> _Part:
        """Parse alternatives, up to a `)` or the end of the pattern."""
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
        """Return `body` with the quantifier that follows it, if there is one."""
        self.skip_space()
        if (quantifier := self.read(_COUNTS)) is None:
            return body
        if quantifier[1] is None:
            return _Repeat(body, int(quantifier[0] == "+"), 1 if quantifier[0] == "?" else None, self.take("?"))
        least = int(quantifier[1])
        most: int | None = least  # {2}
        if quantifier[3]:  # {2,5}
            most = int(quantifier[3])
        elif quantifier[2]:  # {2,}
            most = None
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
            line_feed = ord("\n")
            return _Set(_complement(() if self.has("s") else ((line_feed, line_feed),)))
        if first in "^$":
            if self.has("m"):
                return _anchor(first)
            return _anchor("A" if first == "^" else "Z")
        if first != "\\":
            return _Set(self.cased(((ord(first), ord(first)),)))
        for letter in "AzZbB":
            if self.take(letter):
                return _anchor(letter)
        if reference := self.read(_REFERENCE):
            return _Backreference(reference[1] or reference[2] or reference[3], self.has("i"))
        if ranges := self.named_class():
            return _Set(ranges)
        code = self.escape()
        return _Set(self.cased(((code, code),)))

    def group(self, depth: int) -> _Part:
        """Parse a group after its `(`. Options that are set inside it end with it."""
        outer_options = self.options
        kind = name = ""
        if (opening := self.read(_OPENING)) is None:
            if self.pattern.startswith("?", self.at):
                self.fail("this kind of group is not supported")
            if not self.has("n"):
                self.unnamed += 1
                kind, name = "capture", str(self.unnamed)
        elif opening[2] or opening[3]:
            kind, name = "capture", opening[2] or opening[3]
            self.named[name] = None
        else:
            kind = opening[1] or ""
            self.options |= sum({_LETTERS[letter] for letter in opening[4] or ""})
            self.options &= ~sum({_LETTERS[letter] for letter in opening[5] or ""})
            if opening[0].endswith(")"):  # a comment, or options for the rest of the group around it
                return _Choice(((),))
        body = self.choice(depth)
        if not self.take(")"):
            self.fail("expected ')'")
        self.options = outer_options
        return _Group(kind, body, name) if kind else body

    def bracketed(self, depth: int) -> Ranges:
        """Parse a set such as `[a-z\\d-[aeiou]]` after its `[`, and return the characters that it matches."""
        is_negated = self.take("^")
        listed: list[tuple[int, int]] = []
        classes: list[tuple[int, int]] = []
        subtracted: Ranges = ()
        while not ((listed or classes) and self.take("]")):
            if (listed or classes) and depth < LINQ_DEPTH_MAX and self.take("-["):
                subtracted = self.bracketed(depth + 1)
            elif _CLASS.match(self.pattern, self.at + 1) and self.take("\\"):
                classes += self.named_class()
            else:
                low = high = self.character()
                if not self.pattern.startswith(("-]", "-["), self.at) and self.take("-"):
                    high = self.character()
                if high < low:
                    self.fail("the range is in reverse order")
                listed.append((low, high))
        ranges = _merge_ranges([*self.cased(_merge_ranges(listed)), *classes])
        excluded = ranges if is_negated else _complement(ranges)
        return _complement(_merge_ranges([*excluded, *subtracted]))

    def character(self) -> int:
        if self.at == len(self.pattern):
            self.fail("expected ']'")
        self.at += 1
        return self.escape() if self.pattern[self.at - 1] == "\\" else ord(self.pattern[self.at - 1])

    def escape(self) -> int:
        """Parse an escaped character after its backslash, and return its code."""
        if (match := self.read(_CODE)) is None:
            self.fail("this escape sequence is not supported")
        if match[1] or match[2] or match[3]:
            return int(match[3], 8) if match[3] else int(match[1] or match[2], 16)
        if match[4]:
            return ord(match[4]) % 32
        return ord("\a\b\x1b\f\n\r\t\v"["abefnrtv".index(match[5])] if match[5] else match[6])

    def named_class(self) -> Ranges:
        """Parse a class such as `d` or `p{Lu}` after its backslash, and return its ranges, or () if there is none."""
        if (match := self.read(_CLASS)) is None:
            return ()
        letter = match[0][0]
        if match[1] in _BLOCKS:
            ranges: Ranges = (_BLOCKS[match[1]],)
        elif letter in "sS":
            ranges = _merge_ranges([*_categories("Z"), (9, 13), (0x85, 0x85)])
        else:
            ranges = _categories(match[1] or ("Nd" if letter in "dD" else "L Mn Mc Nd Pc"))
        if not ranges:
            self.fail(f"the category '{match[1]}' is not supported")
        if match[1] in ("Lu", "Ll"):
            ranges = self.cased(ranges)
        return _complement(ranges) if letter.isupper() else ranges

    def cased(self, ranges: Ranges) -> Ranges:
        """Add the other case of each letter to the ranges, if the pattern is case-insensitive here."""
        if not self.has("i"):
            return ranges
        pairs = _other_cases()
        within = (
            pairs[bisect_right(pairs, (low, -1)) : bisect_right(pairs, (high, _CODE_POINT_MAX))] for low, high in ranges
        )
        return _merge_ranges([*ranges, *((other, other) for case_pairs in within for _, other in case_pairs)])


@cache
def _anchor(name: str) -> _Part:
    return _Reader(_ANCHORS[name], 0).whole()


@cache
def _categories(names: str) -> Ranges:
    return _merge_ranges(run for category, run in _category_runs() if category.startswith(tuple(names.split())))


@cache
def _category_runs() -> list[tuple[str, tuple[int, int]]]:
    """Return the runs of code points that have the same Unicode category.

    All code points beyond 16 bits count as surrogates (Cs), since .NET reads each as a surrogate pair.
    """
    runs = [("Cs", (0x10000, _CODE_POINT_MAX))]
    start = 0
    for category, run in groupby(map(unicodedata.category, map(chr, range(0x10000)))):
        end = start + len(list(run))
        runs.append((category, (start, end - 1)))
        start = end
    return runs


@cache
def _other_cases() -> list[tuple[int, int]]:
    """Return the sorted pairs (code of a letter, code of its other case), in both directions."""
    pairs = ((character, to_lower(character)) for character in map(chr, range(0x10000)) if character.isupper())
    codes = [(ord(upper), ord(lower)) for upper, lower in pairs if len(lower) == 1]
    return sorted([*codes, *((lower, upper) for upper, lower in codes)])


def _merge_ranges(ranges: Iterable[tuple[int, int]]) -> Ranges:
    """Sort ranges, and merge those that overlap or touch."""
    merged: list[tuple[int, int]] = []
    for low, high in sorted(ranges):
        if merged and low <= merged[-1][1] + 1:
            merged[-1] = merged[-1][0], max(high, merged[-1][1])
        else:
            merged.append((low, high))
    return tuple(merged)


def _complement(ranges: Ranges) -> Ranges:
    """Return the complement of these ranges."""
    gaps = zip((0, *(high + 1 for _, high in ranges)), (*(low - 1 for low, _ in ranges), _CODE_POINT_MAX), strict=True)
    return tuple((low, high) for low, high in gaps if low <= high)


class _Writer:
    """Emits the code of one pattern. Within a lookbehind, parts are written to match `backwards`."""

    def __init__(self, names: list[str]) -> None:
        self.names = names
        # The header, as the module's docstring lists it. `code` fills in the zeros.
        self.words = [len(names), 0, 3 + 2 * len(names), *[0] * (2 * len(names))]
        self.registers: dict[int, int] = {}  # the first of two, by the id of the part that uses them
        self.sets: dict[Ranges, list[int]] = {}  # For each set, the words that will point to its ranges.
        self.part_count = 0

    def code(self, whole: _Part) -> str:
        self.write(whole, False)
        self.add(MATCH)
        words = self.words
        words[1] = 2 * (len(self.names) + len(self.registers))
        for ranges, operand_indexes in self.sets.items():
            for operand_index in operand_indexes:
                words[operand_index] = len(words)
            words += [code for code_range in ranges for code in code_range]
        self.check(len(words) <= REGEX_WORDS_MAX and words[1] <= _REGISTERS_MAX)
        offset = 4 * len(words)
        for number, name in enumerate(self.names):
            words[3 + 2 * number : 5 + 2 * number] = offset, len(name.encode())
            offset += len(name.encode())
        # Each word becomes four characters of six bits, counted from "0".
        digits = bytes(48 + (word >> shift & 63) for word in words for shift in (18, 12, 6, 0))
        return digits.decode() + "".join(self.names) + END

    @staticmethod
    def check(fits: bool) -> None:
        if not fits:
            raise ValueError("the regular expression is too large (REGEX_WORDS_MAX). Use fewer groups or lower counts.")

    def add(self, instruction: int, a: int = 0, b: int = 0) -> int:
        """Append an instruction with its two operands, which makes three words, and return the index of the first."""
        self.words += instruction, a, b
        return len(self.words) - 3

    def register(self, part: _Part) -> int:
        """Return the first of the two registers of a part. They come after the two of each capturing group."""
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
                instruction_index = self.add(TAKE_BACK if backwards else TAKE, 0, len(ranges))
                self.sets.setdefault(ranges, []).append(instruction_index + 1)
            case _Backreference(name, ignores_case):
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
        """Emit alternatives. Each but the last begins with a SPLIT to the next, and ends with a JUMP to the end."""
        jumps = []
        for number, row in enumerate(rows, 1):
            split = self.add(SPLIT, len(self.words) + 3) if number < len(rows) else None
            for part in reversed(row) if backwards else row:
                self.write(part, backwards)
            if split is not None:
                jumps.append(self.add(JUMP))
                self.words[split + 2] = len(self.words)
        for jump in jumps:
            self.words[jump + 1] = len(self.words)

    def repeat(self, part: _Repeat, backwards: bool) -> None:
        """Emit the required copies of the body, and then either a loop or the optional copies, each after a SPLIT."""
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

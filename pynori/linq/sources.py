"""Finds the static members of the C# classes in the AdditionalSources of an index.

Parsing is lazy. A source is scanned only when a definition uses a name that occurs in it, and a member's body is parsed
only when the member is used. So a source may also contain code that the index does not need, even if it is outside the
supported subset.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Final

from pynori.linq import ast
from pynori.linq.statements import StatementParser
from pynori.linq.tokens import END, NAME, Token

_MODIFIERS: Final = frozenset((
    "public", "private", "protected", "internal", "static", "readonly", "const", "sealed", "abstract", "partial",
    "virtual", "override", "new", "extern", "unsafe", "volatile", "async", "required", "file",
))  # fmt: skip
# What means nothing to a program: a byte order mark, and some directives.
_BLANK: Final = re.compile(r"\A\ufeff|^[ \t]*#(?:region|endregion|nullable|pragma)\b.*", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Parameter:
    """modifier: "this", "params" or ""."""

    modifier: str
    type: str
    name: str
    default: ast.Expression | None


@dataclass(eq=False)
class Member:
    """A static method, field or property. `start` is the index of the token after its name."""

    parser: StatementParser
    class_: str
    name: str
    type: str
    start: int

    @property
    def token(self) -> Token:
        return self.parser.tokens[self.start - 1]

    @property
    def is_method(self) -> bool:
        return self.parser.tokens[self.start].text in ("(", "<")

    @property
    def is_field(self) -> bool:
        """Whether it has one value, and no code that runs for each use."""
        texts = [token.text for token in self.parser.tokens[self.start : self.start + 3]]
        return texts[0] in ("=", ";", ",") or texts == ["{", "get", ";"]

    @cached_property
    def _opening(self) -> int:
        """The index of the `(` that opens a method's parameters, after any type parameters."""
        return self.parser.arguments_end(self.start) if self.parser.tokens[self.start].text == "<" else self.start

    @property
    def is_extension(self) -> bool:
        return self.is_method and self.parser.tokens[self._opening + 1].text == "this"

    @cached_property
    def parameters(self) -> tuple[Parameter, ...]:
        """The parsed parameters of a method, or () for any other member. Raises CompilationError."""
        if not self.is_method:
            return ()
        parser = self.parser
        parser.at = self._opening
        parser.expect("(")
        parameters: list[Parameter] = []
        while not parser.take(")"):
            if parameters:
                parser.expect(",")
            if parser.token.text in ("out", "ref"):
                parser.fail(f"'{parser.token.text}' parameters of helper methods are not supported")
            modifier = parser.next().text if parser.token.text in ("this", "params", "in") else ""
            type_, name = parser.spelt_type(), parser.name()
            parameters.append(Parameter(modifier, type_, name, parser.expression() if parser.take("=") else None))
        return tuple(parameters)

    def takes(self, count: int) -> bool:
        """Return whether the method can be called with this number of arguments."""
        is_variadic = any(parameter.modifier == "params" for parameter in self.parameters)
        required_count = sum(
            parameter.default is None and parameter.modifier != "params" for parameter in self.parameters
        )
        return required_count <= count and (is_variadic or count <= len(self.parameters))

    def body(self) -> tuple[ast.Expression, set[str]]:
        """Parse the member's block or expression, and return it with the names that it assigns to.

        Raises: CompilationError.
        """
        parser = self.parser
        parser.at = self.start
        parser.assigned = set()
        node: ast.Expression
        if self.is_field:
            parser.at = parser.closers.get(self.start, self.start - 1) + 1  # Skip the `{ get; }` of a property.
            node = (
                parser.variable_initializer(self.type) if parser.take("=") else ast.Default(self.type, parser.place())
            )
            if not (parser.is_symbol(";") or parser.is_symbol(",") or isinstance(node, ast.Default)):
                parser.expect(";")
            return node, parser.assigned
        if self.is_method:
            parser.at = parser.closers.get(self._opening, self._opening) + 1  # Skip the parameters.
            if parser.take_word("where"):
                while parser.token.kind != END and parser.token.text not in ("{", "=>"):
                    parser.next()
        elif parser.take("{") and not parser.take_word("get"):
            parser.fail(f"expected 'get', got {parser.shown()}")
        node = parser.end_statement(parser.expression()) if parser.take("=>") else parser.block()
        return node, parser.assigned


class Sources:
    """The C# sources of one definition, by name."""

    def __init__(self, texts: Mapping[str, str]) -> None:
        self._texts = texts
        self._read: dict[str, _Classes] = {}

    def _sources_with_word(self, word: str) -> Iterator[_Classes]:
        """Yield the declarations of each source in which a word occurs, scanning the source on first use."""
        for name, text in self._texts.items():
            if re.search(rf"\b{re.escape(word)}\b", text):
                if name not in self._read:
                    blanked = _BLANK.sub(lambda match: " " * len(match[0]), text)
                    self._read[name] = _Classes(StatementParser(blanked, name))
                yield self._read[name]

    def mention(self, word: str) -> bool:
        return any(word in text for text in self._texts.values())

    def has_class(self, name: str) -> bool:
        """Return whether a source declares a class of this name. Raises CompilationError."""
        return any(name in source.names for source in self._sources_with_word(name))

    def of_class(self, class_: str) -> list[Member]:
        return [
            member for source in self._sources_with_word(class_) for member in source.members if member.class_ == class_
        ]

    def named(self, name: str) -> list[Member]:
        """The members of this name in all classes. Raises: CompilationError."""
        return [member for source in self._sources_with_word(name) for member in source.members if member.name == name]

    def check_no_constructor(self, class_: str) -> None:
        """Raises CompilationError when a static constructor may set the fields of a class."""
        for source in self._sources_with_word(class_):
            if class_ in source.constructors:
                source.parser.fail("a static constructor is not supported", source.constructors[class_])


class _Classes:
    """The classes and static members that one source declares. Everything else in it is skipped."""

    def __init__(self, parser: StatementParser) -> None:
        self.parser = parser
        self.names: set[str] = set()
        self.members: list[Member] = []
        self.constructors: dict[str, Token] = {}  # static ones, by class
        within: list[str] = []  # the classes around; "" for a namespace
        while parser.token.kind != END:
            if parser.take("}"):
                del within[-1:]
            elif parser.is_symbol("[") and parser.at in parser.closers:  # an attribute
                parser.at = parser.closers[parser.at] + 1
            elif (opened := self._declaration(within[-1] if within else "")) is not None:
                within.append(opened)

    def _declaration(self, class_: str) -> str | None:
        """Skip one declaration, recording it if it is a static member, and return None.

        For a class or a namespace, stop inside its braces instead, and return its name ("" for a namespace).
        """
        parser = self.parser
        is_static = False
        while parser.token.kind == NAME and parser.token.text in _MODIFIERS:
            is_static |= parser.next().text in ("static", "const")
        if parser.token.text in ("namespace", "class", "struct", "record"):
            name = "" if parser.next().text == "namespace" else parser.name()
            self.names.add(name)
            while parser.token.kind != END and not parser.is_symbol(";"):
                if parser.next().text == "{":
                    return name
        elif is_static and parser.is_word(class_) and parser.is_symbol("(", parser.ahead()):
            self.constructors[class_] = parser.token
        elif is_static and class_ and parser.declares():
            type_ = parser.spelt_type()
            self.members.append(Member(parser, class_, parser.name(), type_, parser.at))
            self._skip_rest(self.members[-1])
            return None
        self._skip_rest(None)
        return None

    def _skip_rest(self, first: Member | None) -> None:
        """Move behind the rest of a declaration, and note the further fields of `const int A = 1, B = 2;`."""
        parser = self.parser
        has_value = False
        while parser.token.kind != END and not parser.is_symbol("}") and not parser.take(";"):
            has_value |= parser.is_symbol("=") or parser.is_symbol("=>")
            is_block = parser.is_symbol("{")
            if first and first.is_field and parser.is_symbol(",") and parser.is_symbol("=", parser.ahead(2)):
                self.members.append(Member(parser, first.class_, parser.ahead().text, first.type, parser.at + 2))
            parser.at = parser.closers.get(parser.at, parser.at) + 1
            if is_block and not has_value and not parser.is_symbol("="):
                return

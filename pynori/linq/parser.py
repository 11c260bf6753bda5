"""Parses C# expressions and LINQ queries into the nodes of `ast.py`.

It is a recursive descent parser that handles binary operators by precedence climbing. Anything that it does not know is
refused with its position, never guessed at. `statements.py` extends it for the bodies of helper methods.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import cached_property
from typing import Final, NoReturn

from pynori.errors import CompilationError
from pynori.limits import LINQ_DEPTH_MAX, LINQ_MEMBERS_MAX
from pynori.linq import ast
from pynori.linq.ast import Clause, Expression, Place
from pynori.linq.functions import CASTS, short_name
from pynori.linq.tokens import END, NAME, NUMBER, SYMBOL, TEXT, Token, failure, tokenize

# Binary operators by how tightly they bind; all but ?? group from the left.
PRECEDENCE: Final = {
    "??": 1, "||": 2, "&&": 3, "|": 4, "^": 5, "&": 6, "==": 7, "!=": 7, "<": 8, ">": 8, "<=": 8, ">=": 8, "<<": 9,
    ">>": 9, "+": 10, "-": 10, "*": 11, "/": 11, "%": 11,
}  # fmt: skip
CAST_TYPES: Final = frozenset((
    *CASTS, "object", "Object", "dynamic", "IEnumerable", "List", "IList", "ICollection", "Dictionary", "IDictionary",
    "HashSet",
))  # fmt: skip
QUERY_END: Final = frozenset(("select", "group", "from", "where", "let", "orderby", "join", "into"))
# Words that can follow a value, so that a `(x)` before them is not a cast.
BEHIND_VALUE: Final = QUERY_END | {"switch", "when", "by", "in", "on", "equals", "ascending", "descending", "is", "as"}


def parse(text: str, property_name: str) -> Expression:
    """The one expression or query of a definition; a final `;` is allowed. Raises: CompilationError."""
    return Parser(text, property_name).whole()


def parse_at(text: str, place: Place) -> Expression:
    """Parse the body of a library method. All nodes get the place of the call, so that errors point there."""
    parser = Parser(text, "")
    parser.fixed_place = place
    return parser.whole()


class Parser:
    """A cursor over the tokens, with one method for each construct. `at` is the index of the current token."""

    def __init__(self, text: str, property_name: str, origin: str = "") -> None:
        self.origin = origin  # as in `failure`
        self.text = text
        self.property_name = property_name
        self.tokens = tokenize(text, property_name, origin)
        self.at = 0
        self.depth = 0
        self.fixed_place: Place | None = None

    # ---- tokens

    @property
    def token(self) -> Token:
        return self.tokens[self.at]

    @cached_property
    def closers(self) -> dict[int, int]:
        """The index of the token that closes each bracket, by that of the bracket."""
        closer_indexes: dict[int, int] = {}
        opened: list[int] = []
        for index, token in enumerate(self.tokens):
            if token.kind == SYMBOL and token.text in ("(", "[", "?[", "{"):
                opened.append(index)
            elif token.kind == SYMBOL and token.text in (")", "]", "}") and opened:
                closer_indexes[opened.pop()] = index
        return closer_indexes

    def ahead(self, count: int = 1) -> Token:
        return self.tokens[min(self.at + count, len(self.tokens) - 1)]

    def next(self) -> Token:
        token = self.tokens[self.at]
        if token.kind != END:
            self.at += 1
        return token

    def error(self, message: str, token: Token | None = None) -> CompilationError:
        return failure(self.text, (token or self.token).offset, message, self.property_name, self.origin)

    def fail(self, message: str, token: Token | None = None) -> NoReturn:
        raise self.error(message, token)

    def is_symbol(self, symbol: str, token: Token | None = None) -> bool:
        token = token or self.token
        return token.kind == SYMBOL and token.text == symbol

    def take(self, symbol: str) -> bool:
        """Consume this symbol if it comes next, and return whether it did."""
        if self.is_symbol(symbol):
            self.at += 1
            return True
        return False

    def expect(self, symbol: str) -> None:
        if not self.take(symbol):
            self.fail(f"expected '{symbol}', got {self.shown()}")

    def shown(self) -> str:
        """Return the current token as an error message names it."""
        return "the end" if self.token.kind == END else f"'{self.token.text}'"

    def name(self) -> str:
        if self.token.kind != NAME:
            self.fail(f"expected a name, got {self.shown()}")
        return self.next().text

    def is_word(self, word: str) -> bool:
        return self.token.kind == NAME and self.token.text == word

    def take_word(self, word: str) -> bool:
        if self.is_word(word):
            self.at += 1
            return True
        return False

    def place(self, token: Token | None = None) -> Place:
        token = token or self.token
        return self.fixed_place or Place(token.offset, token.position)

    # ---- the whole

    def whole(self) -> Expression:
        if self.token.kind == END:
            self.fail("the definition is empty")
        node = self.expression()
        self.take(";")
        if self.token.kind != END:
            self.fail(f"{self.shown()} is not expected here")
        return node

    def is_query(self) -> bool:
        return self.is_word("from") and self.ahead().kind == NAME and not self.is_symbol("=>", self.ahead())

    def query(self) -> Expression:
        place = self.place()
        clauses: list[Clause] = []
        while True:
            if len(clauses) > LINQ_MEMBERS_MAX:
                self.fail(f"a query can have at most {LINQ_MEMBERS_MAX} clauses")
            start = self.place()
            word = self.name()
            if word == "from":
                clauses.append(self.from_clause(start))
            elif word == "let":
                name = self.name()
                self.expect("=")
                clauses.append(ast.LetClause(name, self.expression(), start))
            elif word == "where":
                clauses.append(ast.Where(self.expression(), start))
            elif word == "orderby":
                clauses.append(self.order_clause(start))
            elif word == "join":
                clauses.append(self.join_clause(start))
            elif word == "group":
                element, key = self.expression(), self.expression_after("by")
                if not self.take_word("into"):
                    return ast.Query((*clauses, ast.GroupInto(element, key, "g", start)), ast.Name("g", start), place)
                clauses.append(ast.GroupInto(element, key, self.name(), start))
            elif word == "select":
                value = self.expression()
                if not self.take_word("into"):
                    return ast.Query(tuple(clauses), value, place)
                clauses.append(ast.SelectInto(value, self.name(), start))
            else:
                self.at -= 1
                self.fail(f"'{word}' is not expected here")

    def expression_after(self, word: str) -> Expression:
        """Require a keyword, and parse the expression after it."""
        if not self.take_word(word):
            self.fail(f"expected '{word}', got {self.shown()}")
        return self.expression()

    def from_clause(self, start: Place) -> Clause:
        # Skip the type in `from Order o in ...`.
        if self.ahead().text != "in" and self.ahead(self.type_end(self.at) - self.at + 1).text == "in":
            self.type_name()
        return ast.From(self.name(), self.expression_after("in"), start)

    def order_clause(self, start: Place) -> Clause:
        keys: list[tuple[Expression, bool]] = []
        while not keys or self.take(","):
            key = self.expression()
            is_descending = not self.take_word("ascending") and self.take_word("descending")
            keys.append((key, is_descending))
        return ast.OrderBy(tuple(keys), start)

    def join_clause(self, start: Place) -> Clause:
        name = self.name()
        source = self.expression_after("in")
        outer = self.expression_after("on")
        inner = self.expression_after("equals")
        return ast.Join(name, source, outer, inner, self.name() if self.take_word("into") else None, start)

    # ---- expressions

    def expression(self) -> Expression:
        self.depth += 1
        if self.depth > LINQ_DEPTH_MAX:
            self.fail(f"expressions are nested deeper than {LINQ_DEPTH_MAX} levels")
        node = self.query() if self.is_query() else self.ternary()
        self.depth -= 1
        return node

    def ternary(self) -> Expression:
        lambda_ = self.lambda_expression()
        if lambda_ is not None:
            return lambda_
        # A chain `a ? x : b ? y : z` is read in a loop, even if each else branch is in parentheses. So a long chain
        # does not count as deep nesting.
        cases: list[tuple[Expression, Expression, Place]] = []
        open_count = 0
        node = self.binary(1)
        while self.is_symbol("?"):
            if len(cases) >= LINQ_MEMBERS_MAX:
                self.fail(f"more than {LINQ_MEMBERS_MAX} conditions in a row")
            place = self.place(self.next())
            cases.append((node, self.expression(), place))
            self.expect(":")
            while self.is_whole_rest():
                self.next()
                open_count += 1
            node = self.expression() if self.is_query() else self.lambda_expression() or self.binary(1)
        for _ in range(open_count):
            self.expect(")")
        for test, yes, place in reversed(cases):
            node = ast.Ternary(test, yes, node, place)
        return node

    def is_whole_rest(self) -> bool:
        """Return whether a parenthesis opens here that encloses the whole rest of the expression."""
        if not self.is_symbol("(") or self.at not in self.closers:
            return False
        following = self.tokens[self.closers[self.at] + 1]
        return following.kind == END or (following.kind == SYMBOL and following.text in (")", ",", "}", "]", ";"))

    def binary(self, least: int) -> Expression:
        """Parse operands joined by operators whose PRECEDENCE is at least `least`."""
        left = self.unary()
        operator_count = 0
        while True:
            token = self.token
            # Two tokens make `>>`, since they may also end type arguments.
            operator = ">>" if self.text.startswith(">>", token.offset) and self.ahead().text == ">" else token.text
            precedence = PRECEDENCE.get(operator, 0) if token.kind == SYMBOL else 0
            if (self.is_word("is") or self.is_word("as")) and least <= PRECEDENCE["<"]:
                left = self.type_test(left)
                continue
            if precedence < least:
                return left
            operator_count += 1
            if operator_count > LINQ_MEMBERS_MAX:
                self.fail(f"more than {LINQ_MEMBERS_MAX} operators in a row")
            self.at += 2 if operator == ">>" else 1
            self.depth += 1
            if self.depth > LINQ_DEPTH_MAX:
                self.fail(f"expressions are nested deeper than {LINQ_DEPTH_MAX} levels")
            right = self.binary(precedence if token.text == "??" else precedence + 1)
            self.depth -= 1
            left = ast.Binary(operator, left, right, self.place(token))

    def type_test(self, subject: Expression) -> Expression:
        self.fail(f"'{self.token.text}' is not supported; use a cast or a comparison")

    def unary(self) -> Expression:
        token = self.token
        if token.kind == SYMBOL and token.text in ("!", "-", "+", "~"):
            self.next()
            return ast.Unary(token.text, self.nested_unary(), self.place(token))
        cast = self.cast_type()
        if cast is not None:
            return ast.CastTo(cast.removesuffix("?"), self.nested_unary(), self.place(token), cast.endswith("?"))
        return self.postfix(self.primary())

    def nested_unary(self) -> Expression:
        self.depth += 1
        if self.depth > LINQ_DEPTH_MAX:
            self.fail(f"expressions are nested deeper than {LINQ_DEPTH_MAX} levels")
        node = self.unary()
        self.depth -= 1
        return node

    def postfix(self, node: Expression) -> Expression:
        """Parse the member accesses, indexes and calls that follow an expression."""
        suffix_count = 0
        while True:
            token = self.token
            suffix_count += 1
            if suffix_count > LINQ_MEMBERS_MAX:
                self.fail(f"more than {LINQ_MEMBERS_MAX} members in a row")
            if self.take(".") or self.take("?."):
                node = ast.Access(node, self.name(), self.place(token))
            elif self.take("[") or self.take("?["):
                node = ast.Item(node, self.expression(), self.place(token))
                self.expect("]")
            elif (type_argument := self.type_argument()) or self.is_symbol("("):
                if not isinstance(node, ast.Name | ast.Access):
                    self.fail("only a function can be called")
                self.next()
                node = ast.Invocation(node, self.arguments(")"), node.place, type_argument)
            elif not self.take("!"):  # which only tells a compiler that the value is not null
                return node

    def arguments(self, end: str, read: Callable[[], Expression] | None = None) -> tuple[Expression, ...]:
        """Expressions with commas up to the closing symbol; a comma before it is allowed in braces."""
        items: list[Expression] = []
        while not self.take(end):
            if items:
                self.expect(",")
                if end == "}" and self.take(end):
                    break
            if len(items) >= LINQ_MEMBERS_MAX:
                self.fail(f"more than {LINQ_MEMBERS_MAX} values in a row")
            items.append((read or self.argument)())
        return tuple(items)

    def argument(self) -> Expression:
        if self.token.kind != NAME or not self.is_symbol(":", self.ahead()):
            return self.expression()
        place, name = self.place(), self.name()
        self.next()
        return ast.Named(name, self.expression(), place)

    def primary(self) -> Expression:
        token = self.next()
        place = self.place(token)
        if token.kind in (NUMBER, TEXT):
            return ast.Constant(token.value, place)
        if token.kind == SYMBOL and token.text == "(":
            inner = self.expression()
            self.expect(")")
            return inner
        if token.kind == NAME:
            if token.text in ("true", "false"):
                return ast.Constant(token.text == "true", place)
            if token.text == "null":
                return ast.Constant(None, place)
            if token.text == "new":
                return self.new(place)
            if token.text in ("typeof", "default") and self.take("("):
                name = self.type_name()
                self.expect(")")
                return ast.TypeOf(name, place) if token.text == "typeof" else ast.Default(short_name(name), place)
            return ast.Name(token.text, place)
        if token.kind != END:
            self.at -= 1  # The error is about the token that was just consumed.
        raise self.error(f"expected an expression, got {self.shown()}")

    # ---- new

    def new(self, place: Place) -> Expression:
        if self.take("{"):
            return self.new_object(place)
        if self.take("["):
            self.expect("]")
            self.expect("{")
            return ast.NewArray(self.arguments("}"), place)
        name = self.type_name()
        if self.take("["):
            size = self.expression()
            self.expect("]")
            if not self.is_symbol("{"):
                repeat = ast.Access(ast.Name("Enumerable", place), "Repeat", place)
                return ast.Invocation(repeat, (ast.Default(short_name(name), place), size), place)
            name += "[]"
        if name.endswith("[]"):
            self.expect("{")
            return ast.NewArray(self.arguments("}"), place)
        arguments: tuple[Expression, ...] = ()
        if not self.is_symbol("{"):
            self.expect("(")
            arguments = self.arguments(")")
        return ast.NewInstance(name, arguments, place, self.initializer())

    def initializer(self) -> ast.NewArray | ast.NewObject | None:
        place = self.place()
        if not self.take("{"):
            return None
        if self.is_symbol("=", self.ahead()):
            return self.new_object(place)
        return ast.NewArray(self.arguments("}", self.initial_item), place)

    def initial_item(self) -> Expression:
        """A value, `{ key, value }` or `[key] = value`."""
        place = self.place()
        if self.take("{"):
            parts = self.arguments("}")
            return parts[0] if len(parts) == 1 else ast.NewInstance("KeyValuePair", parts, place)
        if self.take("["):
            key = self.arguments("]")
            self.expect("=")
            return ast.NewInstance("KeyValuePair", (*key, self.expression()), place)
        return self.expression()

    def new_object(self, place: Place) -> ast.NewObject:
        members: list[tuple[str, Expression]] = []
        while not self.take("}"):
            if members:
                self.expect(",")
                if self.take("}"):
                    break
            if len(members) >= LINQ_MEMBERS_MAX:
                self.fail(f"an object can have at most {LINQ_MEMBERS_MAX} members")
            token = self.token
            if token.kind == NAME and self.is_symbol("=", self.ahead()):
                name = self.name()
                self.expect("=")
                value = self.expression()
            else:
                value = self.expression()
                name = self.implied_name(value, token)
            if any(name == other for other, _ in members):
                self.fail(f"the member '{name}' is declared twice", token)
            members.append((name, value))
        return ast.NewObject(tuple(members), place)

    def implied_name(self, value: Expression, token: Token) -> str:
        """Return the name of a member without one, as `Total` for `new { o.Total }`."""
        if isinstance(value, ast.Access | ast.Name):
            return value.name
        raise self.error("this member of 'new { }' needs a name: name = value", token)

    # ---- types, casts, lambdas: what needs a look ahead

    def type_name(self) -> str:
        """A type with its name space, `?` and `[]`, without its arguments. `Nullable<A>` gives `A?`."""
        end = self.type_end(self.at)
        if end < 0:
            self.fail(f"expected a type, got {self.shown()}")
        text = "".join(token.text for token in self.tokens[self.at : end])
        self.at = end
        return re.sub("<.*>", "", re.sub(r"^(?:System\.)?Nullable<(.*)>", r"\1?", text))

    def type_end(self, at: int) -> int:
        """Index of the token behind a type that begins at token `at`, or -1 when none does."""
        if self.tokens[at].kind != NAME:
            return -1
        at += 1
        while self.is_symbol(".", self.tokens[at]) and self.tokens[at + 1].kind == NAME:
            at += 2
        if self.is_symbol("<", self.tokens[at]):
            at = self.arguments_end(at)
            if at < 0:
                return -1
        if self.is_symbol("?", self.tokens[at]):
            at += 1
        while self.is_symbol("[", self.tokens[at]) and self.is_symbol("]", self.tokens[at + 1]):
            at += 2
        return at

    def arguments_end(self, at: int) -> int:
        """Index of the token behind `<A, B>`, which may hold such types again; -1 when it is something else."""
        depth = 0
        while True:
            token = self.tokens[at]
            if self.is_symbol("<", token):
                depth += 1
            elif self.is_symbol(">", token):
                depth -= 1
                if depth == 0:
                    return at + 1
            elif token.kind != NAME and not (token.kind == SYMBOL and token.text in (".", ",", "?", "[", "]")):
                return -1
            at += 1

    def type_argument(self) -> str:
        """Pass over `<A, B>` of a call such as `Select<A, B>(`, and return A. A comparison stays what it is."""
        end = self.arguments_end(self.at) if self.is_symbol("<") else -1
        if end < 0 or not self.is_symbol("(", self.tokens[end]):
            return ""
        self.next()
        first = self.type_name()
        self.at = end
        return short_name(first)

    def cast_type(self) -> str | None:
        """If a cast begins here, consume it and return its type. Otherwise return None."""
        if not self.is_symbol("("):
            return None
        end = self.type_end(self.at + 1)
        if end < 0 or not self.is_symbol(")", self.tokens[end]):
            return None
        following = self.tokens[end + 1]
        if following.kind == SYMBOL:
            is_known = self.ahead().text in CAST_TYPES or self.ahead().text == "System"
            if following.text not in ("(", "!", "~") and not (is_known and following.text in ("-", "+")):
                return None
        elif following.kind == END or following.text in BEHIND_VALUE:
            return None
        self.next()
        name = self.type_name()
        self.next()
        return short_name(name)

    def lambda_expression(self) -> Expression | None:
        """A lambda, if one begins here."""
        start = self.at
        place = self.place()
        names: list[str] = []
        if self.token.kind == NAME and self.is_symbol("=>", self.ahead()):
            names.append(self.name())
        elif self.is_symbol("("):
            self.next()
            while self.token.kind == NAME:
                if self.ahead().kind == NAME:
                    self.next()  # the type of a parameter
                names.append(self.name())
                if not self.take(","):
                    break
            if not self.take(")") or not self.is_symbol("=>"):
                self.at = start
                return None
        else:
            return None
        self.expect("=>")
        return ast.Lambda(tuple(names), self.lambda_body(), place)

    def lambda_body(self) -> Expression:
        if self.is_symbol("{"):
            self.fail("lambdas with statements are supported only in helper methods")
        return self.expression()

"""Parses the bodies of helper methods, which are the static methods in an index's AdditionalSources.

It adds to `Parser` the statements, and the expressions that only helpers may use, such as assignments and `switch`. A
type is kept as a string, spelt as in the source but without spaces. A pattern is converted to an ordinary condition on
the variable SUBJECT, which stands for the value that is being matched.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from pynori.letters import to_lower
from pynori.limits import LINQ_DEPTH_MAX
from pynori.linq import ast
from pynori.linq.ast import Expression, Place
from pynori.linq.functions import CASTS, short_name
from pynori.linq.parser import PRECEDENCE, Parser
from pynori.linq.tokens import NAME, NUMBER, SYMBOL, TEXT, Token

SUBJECT: Final = "$subject"
ASSIGNMENTS: Final = frozenset(("=", "+=", "-=", "*=", "/=", "%=", "&=", "|=", "^=", "<<=", ">>=", "??="))
_JOINED: Final = ASSIGNMENTS | {"++", "--"}  # The tokenizer splits these into two tokens.
_REFUSED: Final = frozenset(("try", "using", "lock", "goto", "unsafe", "fixed", "checked", "await", "ref", "static"))
_ITEM_TYPE: Final = re.compile(r"(?:^|[<,])([\w.]+\??)(?:>|\[\])\??$")


def plain_type(type_: str) -> str:
    """A type without its namespace and arguments."""
    return short_name(re.sub("<.*>", "", re.sub(r"^(?:System\.)?Nullable<(.*)>", r"\1?", type_)))


def item_type(type_: str) -> str:
    """The type of the items of a collection, or of the values of a dictionary, if that is a plain one; else ""."""
    match = _ITEM_TYPE.search(type_)
    return short_name(match[1]) if match else ""


class StatementParser(Parser):
    """The parser for one additional source."""

    def __init__(self, text: str, name: str) -> None:
        super().__init__(text, "AdditionalSources", name)
        self.assigned: set[str] = set()  # names that get another value anywhere in what was read
        # Join adjacent symbols into the operators that only statements have, such as `+=`.
        tokens = self.tokens[:1]
        for token in self.tokens[1:]:
            last = tokens[-1]
            touches = last.kind == token.kind == SYMBOL and last.offset + len(last.text) == token.offset
            if touches and last.text + token.text in _JOINED:
                tokens[-1] = replace(last, text=last.text + token.text)
            else:
                tokens.append(token)
        self.tokens = tokens

    def spelt_type(self) -> str:
        """Parse a type, and return it as the source spells it, without spaces."""
        start = self.at
        self.type_name()
        return "".join(token.text for token in self.tokens[start : self.at])

    def declares(self) -> bool:
        """Whether a type and a name begin here."""
        end = self.type_end(self.at)
        return end > 0 and self.tokens[end].kind == NAME and self.tokens[end].text not in ("in", "switch", "is")

    def in_parentheses(self) -> Expression:
        self.expect("(")
        inner = self.expression()
        self.expect(")")
        return inner

    def end_statement(self, statement: Expression) -> Expression:
        """Consume the `;` after a statement that has just been parsed, and return the statement."""
        self.expect(";")
        return statement

    # ---- statements

    def block(self) -> ast.Block:
        place = self.place()
        self.expect("{")
        statements = []
        while not self.take("}"):
            statements.append(self.statement())
        return ast.Block(tuple(statements), place)

    def statement(self) -> Expression:
        self.depth += 1
        if self.depth > LINQ_DEPTH_MAX:
            self.fail(f"statements are nested deeper than {LINQ_DEPTH_MAX} levels")
        token, place = self.token, self.place()
        if token.kind == NAME and token.text in _REFUSED:
            self.fail(f"'{token.text}' is not supported in a helper method")
        if token.kind == NAME and token.text in _STATEMENTS:
            node = _STATEMENTS[self.next().text](self, place)
        elif self.is_symbol("{"):
            node = self.block()
        else:
            node = ast.Block((), place) if self.take(";") else self.end_statement(self.simple_statement())
        self.depth -= 1
        return node

    def simple_statement(self) -> Expression:
        """Parse a declaration, or an expression that is evaluated only for its effect."""
        place = self.place()
        if self.is_word("throw") or not (self.take_word("const") or self.declares()):
            return ast.Discard(self.expression(), place)
        type_ = self.spelt_type()
        variables: list[tuple[str, Expression | None]] = []
        while not variables or self.take(","):
            name = self.name()
            if self.is_symbol("("):
                self.fail("a local function is not supported; declare a static method")
            if type_ == "var" and self.ahead().text == "new" and self.ahead(2).kind == NAME:
                type_ = self.created_type() or type_
            variables.append((name, self.variable_initializer(type_) if self.take("=") else None))
        return ast.Declaration(type_, tuple(variables), place)

    def created_type(self) -> str:
        """Look ahead at `= new Type...;` and return the type, or "" if the statement does more with the new value."""
        start = self.at
        end = self.type_end(start + 2)
        after_brackets = end
        while after_brackets in self.closers:
            after_brackets = self.closers[after_brackets] + 1
        if end < 0 or not self.is_symbol(";", self.tokens[after_brackets]):
            return ""
        type_ = "".join(token.text for token in self.tokens[start + 2 : end])
        return type_ + "[]" if self.tokens[end].text == "[" else type_

    def variable_initializer(self, type_: str) -> Expression:
        """Parse the initializer of a variable or field, which may omit its type: `{ 1, 2 }`, `[1, 2]` or `new()`."""
        place, name = self.place(), plain_type(type_).removesuffix("?")
        node: Expression
        if self.is_symbol("{") or self.is_symbol("["):
            node = ast.NewArray(self.arguments("}" if self.next().text == "{" else "]"), place)
            node = node if name.endswith("[]") else ast.NewInstance(_collection_class_for(name), (), place, node)
        elif self.is_word("new") and self.is_symbol("(", self.ahead()):
            self.at += 2
            node = ast.NewInstance(name, self.arguments(")"), place, self.initializer())
        else:
            return self.expression()
        return _with_item_type(node, type_)

    def if_(self, place: Place) -> Expression:
        branches = [(self.in_parentheses(), self.statement())]
        while self.take_word("else"):
            if not self.take_word("if"):
                return ast.If(tuple(branches), self.statement(), place)
            branches.append((self.in_parentheses(), self.statement()))
        return ast.If(tuple(branches), ast.Block((), place), place)

    def while_(self, place: Place) -> Expression:
        return ast.Loop((), self.in_parentheses(), (), self.statement(), place)

    def do(self, place: Place) -> Expression:
        body = self.statement()
        if not self.take_word("while"):
            self.fail(f"expected 'while', got {self.shown()}")
        return self.end_statement(ast.Loop((), self.in_parentheses(), (), body, place, tests_first=False))

    def for_(self, place: Place) -> Expression:
        self.expect("(")
        first = self.arguments(";", self.simple_statement)
        condition = ast.Constant(True, place) if self.take(";") else self.end_statement(self.expression())
        return ast.Loop(first, condition, self.arguments(")", self.simple_statement), self.statement(), place)

    def foreach(self, place: Place) -> Expression:
        self.expect("(")
        type_ = self.spelt_type()
        name = self.name()
        source = self.expression_after("in")
        self.expect(")")
        return ast.ForEach(type_, name, source, self.statement(), place)

    def switch(self, place: Place) -> Expression:
        subject = self.in_parentheses()
        self.expect("{")
        cases: list[tuple[Expression, Expression]] = []
        otherwise = ast.Block((), place)
        while not self.take("}"):
            conditions = []
            is_default = False
            start = self.place()
            while self.is_label():
                if self.next().text == "case":
                    conditions.append(self.guarded_pattern())
                else:
                    is_default = True
                self.expect(":")
            if not conditions and not is_default:
                self.fail(f"expected 'case', got {self.shown()}")
            statements = []
            while not (self.is_label() or self.is_symbol("}")):
                statements.append(self.statement())
            if is_default:
                otherwise = ast.Block(tuple(statements), start)
            else:
                cases.append((_any_of(conditions), ast.Block(tuple(statements), start)))
        return ast.Switch(subject, tuple(cases), otherwise, place, is_statement=True)

    def is_label(self) -> bool:
        return self.is_word("case") or (self.is_word("default") and self.is_symbol(":", self.ahead()))

    def return_(self, place: Place) -> Expression:
        return self.end_statement(ast.Leave("return", None if self.is_symbol(";") else self.expression(), place))

    def yield_(self, place: Place) -> Expression:
        if self.take_word("break"):
            return self.end_statement(ast.Leave("return", None, place))
        return self.end_statement(ast.Leave("yield", self.expression_after("return"), place))

    def leave(self, place: Place) -> Expression:
        """Parse the rest of `break;` or `continue;`."""
        return self.end_statement(ast.Leave(self.tokens[self.at - 1].text, None, place))

    # ---- patterns

    def guarded_pattern(self) -> Expression:
        """Parse a pattern with an optional `when` clause, and return the condition that it stands for."""
        condition = self.pattern()
        return ast.Binary("&&", condition, self.binary(1), condition.place) if self.take_word("when") else condition

    def pattern(self) -> Expression:
        options: list[Expression] = []
        while not options or self.take_word("or"):
            options.append(self.plain_pattern())
            while self.take_word("and"):
                options[-1] = ast.Binary("&&", options[-1], self.plain_pattern(), options[-1].place)
        return _any_of(options)

    def plain_pattern(self) -> Expression:
        place = self.place()
        if self.take_word("_"):
            return ast.Constant(True, place)
        if self.take_word("not"):
            return ast.Unary("!", self.plain_pattern(), place)
        if self.take("("):
            inner = self.pattern()
            self.expect(")")
            return inner
        operator = self.next().text if self.token.text in ("<", "<=", ">", ">=") else "=="
        if self.token.text in CASTS and not self.is_symbol(".", self.ahead()):
            self.fail("a pattern with a type is not supported; use a cast")
        return ast.Binary(operator, ast.Name(SUBJECT, place), self.binary(PRECEDENCE["<<"]), place)

    # ---- expressions

    def ternary(self) -> Expression:
        left = super().ternary()
        token = self.token
        if token.kind != SYMBOL or token.text not in ASSIGNMENTS:
            return left
        self.next()
        return self.assignment(left, token.text[:-1], self.expression(), token)

    def assignment(self, target: Expression, operator: str, value: Expression, token: Token) -> ast.Assignment:
        if isinstance(target, ast.Name):
            self.assigned.add(target.name)
        return ast.Assignment(target, operator, value, self.place(token))

    def type_test(self, subject: Expression) -> Expression:
        """Parse an optional `is PATTERN` after `subject`. It becomes a switch that yields true or false."""
        if not self.take_word("is"):
            return super().type_test(subject)
        yes, no = (ast.Constant(outcome, subject.place) for outcome in (True, False))
        return ast.Switch(subject, ((self.pattern(), yes),), no, subject.place)

    def unary(self) -> Expression:
        token = self.token
        one = ast.Constant(1, self.place())
        if self.take("++") or self.take("--"):
            return self.assignment(self.nested_unary(), token.text[0], one, token)
        operand = super().unary()
        token = self.token
        if self.take("++") or self.take("--"):
            return replace(self.assignment(operand, token.text[0], one, token), gives_old=True)
        return self.switch_expression(operand, self.place(token)) if self.take_word("switch") else operand

    def switch_expression(self, subject: Expression, place: Place) -> Expression:
        self.expect("{")
        cases = []
        while not self.take("}"):
            condition = self.guarded_pattern()
            self.expect("=>")
            cases.append((condition, self.expression()))
            if not self.is_symbol("}"):
                self.expect(",")
        unmatched = ast.Leave("throw", ast.Constant("no case of the switch matches the value", place), place)
        return ast.Switch(subject, tuple(cases), unmatched, place)

    def primary(self) -> Expression:
        token, place = self.token, self.place()
        if token.kind == TEXT and token.text.startswith("'"):
            return ast.CastTo("char", super().primary(), place, is_nullable=True)
        if token.kind == NUMBER and (suffix := to_lower(token.text[len(token.text.rstrip("uUlL")) :])):
            return ast.CastTo("uint" if suffix == "u" else "long", super().primary(), place)
        if self.take_word("throw"):
            thrown = self.expression()
            if not isinstance(thrown, ast.NewInstance):
                self.fail("expected 'throw new ...Exception(message)'", token)
            name = ast.Constant(short_name(thrown.type), place)
            # The error's text is "Name: message", or just the name of the exception.
            parts = (name, ast.Constant(": ", place), thrown.arguments[0]) if thrown.arguments else (name,)
            concat = ast.Access(ast.Name("string", place), "Concat", place)
            return ast.Leave("throw", ast.Invocation(concat, parts, place), place)
        if self.is_word("unchecked") and self.is_symbol("(", self.ahead()):
            self.next()
        return super().primary()

    def new(self, place: Place) -> Expression:
        start, end = self.at, self.type_end(self.at)
        node = super().new(place)
        return _with_item_type(node, "".join(token.text for token in self.tokens[start : max(start, end)]))

    def argument(self) -> Expression:
        place = self.place()
        if self.is_word("ref"):
            self.fail("'ref' is not supported in a helper method")
        if not self.take_word("out"):
            return super().argument()
        type_ = self.spelt_type() if self.declares() else ""
        self.assigned.add(self.token.text)
        return ast.Out(type_, self.name(), place)

    def lambda_body(self) -> Expression:
        return ast.Body(self.block(), self.place()) if self.is_symbol("{") else self.expression()


def _any_of(conditions: list[Expression]) -> Expression:
    """Join conditions with `||`, as a balanced tree so that many cases do not nest deeply."""
    if len(conditions) == 1:
        return conditions[0]
    half = len(conditions) // 2
    return ast.Binary("||", _any_of(conditions[:half]), _any_of(conditions[half:]), conditions[0].place)


def _collection_class_for(name: str) -> str:
    """The class that `[...]` makes for a declared type."""
    if name.endswith("Set"):
        return "HashSet"
    return "Dictionary" if name.endswith("Dictionary") else "List"


def _with_item_type(node: Expression, type_: str) -> Expression:
    """Cast the items of a new collection of doubles or decimals, so that integer literals get that type."""
    name = item_type(type_).removesuffix("?")
    if CASTS.get(name) not in ("double", "decimal"):
        return node

    def cast(item: Expression) -> Expression:
        if isinstance(item, ast.NewInstance) and item.type == "KeyValuePair":
            return replace(item, arguments=(*item.arguments[:-1], *map(cast, item.arguments[-1:])))
        return ast.CastTo(name, item, item.place, is_nullable=True)

    if isinstance(node, ast.NewInstance) and isinstance(node.initializer, ast.NewArray):
        return replace(node, initializer=replace(node.initializer, items=tuple(map(cast, node.initializer.items))))
    return replace(node, items=tuple(map(cast, node.items))) if isinstance(node, ast.NewArray) else node


# By the word that begins them.
_STATEMENTS: Final[dict[str, Callable[[StatementParser, Place], Expression]]] = {
    "if": StatementParser.if_,
    "while": StatementParser.while_,
    "do": StatementParser.do,
    "for": StatementParser.for_,
    "foreach": StatementParser.foreach,
    "switch": StatementParser.switch,
    "return": StatementParser.return_,
    "yield": StatementParser.yield_,
    "break": StatementParser.leave,
    "continue": StatementParser.leave,
    "unchecked": lambda parser, place: parser.block(),
}

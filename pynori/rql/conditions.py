"""Parses the expressions of RQL: conditions, values, paths and calls.

This is a recursive descent parser, with one method for each rule of GRAMMAR.md below the level of clauses. From the
lowest precedence to the highest, they are `condition` (or), `conjunction` (and), `negation`, `comparison`,
`arithmetic` and `operand`. A method's docstring usually shows the syntax that it parses.
`parser.py` adds the clauses.
"""

from __future__ import annotations

from typing import Final

from pynori.errors import InvalidQuery
from pynori.letters import to_lower
from pynori.limits import RQL_IN_TERMS_MAX, RQL_OPERATORS_MAX
from pynori.rql import tokens
from pynori.rql.ast import (
    And,
    Between,
    Call,
    Comparison,
    Expression,
    In,
    Literal,
    Load,
    Named,
    Not,
    Or,
    Parameter,
    Path,
    SelectField,
    split_path,
    walk,
)
from pynori.rql.functions import FUNCTIONS, OPERATORS, SPELLINGS, Argument, Role, names_of
from pynori.rql.reader import RESERVED, TokenReader
from pynori.rql.tokens import END, NAME, NUMBER, OPERATOR, PARAMETER, PUNCTUATION, STRING

COMPARISONS: Final = {"=": "=", "==": "=", "!=": "!=", "<>": "!=", "<": "<", "<=": "<=", ">": ">", ">=": ">="}
_CONSTANTS: Final[dict[str, bool | None]] = {"true": True, "false": False, "null": None}
_INTEGER_DIGITS_MAX: Final = 18  # what surely fits 64 bits; longer numbers are read as floating point where they do not
_PLACES: Final = tuple(f"{name}(" for name in names_of(Role.PLACE))  # how a quoted call of one begins


class ConditionParser(TokenReader):
    """Reads expressions. `declared`: the names of the functions that the query declares."""

    __slots__ = ("called_names", "declared", "is_in_test", "operator_count", "when_tests")

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.declared: set[str] = set()
        self.called_names: set[str] = set()
        self.operator_count = 0
        self.when_tests: list[Expression] = []
        # True within the first argument of `when()`, where values may take the place of fields.
        self.is_in_test = False

    def boolean(self, node: Expression) -> Expression:
        """Return the node if it can be used as a condition, and raise InvalidQuery otherwise."""
        if isinstance(node, Comparison | And | Or | Not | Call | In | Between):
            return node
        if isinstance(node, Literal) and isinstance(node.value, bool):
            return node
        if isinstance(node, Parameter) and self.is_in_test:
            return node
        if isinstance(node, Path):
            raise self.failed("an operator (=, !=, <, <=, >, >=, in, all in, between)")
        raise self.failed_at(node, "a condition")

    def condition(self) -> Expression:
        """`conjunction or conjunction or ...`; also any operand that stands alone, for arguments."""
        start = self.position()
        first = self.conjunction()
        kind, token_text, _ = self.tokens[self.index]
        is_or = (kind == OPERATOR and token_text == "||") or (kind == NAME and token_text.lower() == "or")
        if not is_or:
            return first
        operands = [self.boolean(first)]
        while self.take_word("or") or self._take_operator("||"):
            operands.append(self.boolean(self.conjunction()))
        return Or(tuple(operands), start)

    def conjunction(self) -> Expression:
        """`negation and negation and ...`."""
        start = self.position()
        first = self.negation()
        kind, token_text, _ = self.tokens[self.index]
        is_and = (kind == OPERATOR and token_text == "&&") or (kind == NAME and token_text.lower() == "and")
        if not is_and:
            return first
        operands = [self.boolean(first)]
        while self.take_word("and") or self._take_operator("&&"):
            operands.append(self.boolean(self.negation()))
        return And(tuple(operands), start)

    def _take_operator(self, operator: str) -> bool:
        kind, token_text, _ = self.tokens[self.index]
        if kind == OPERATOR and token_text == operator:
            self.index += 1
            return True
        return False

    def negation(self) -> Expression:
        """`not condition`, `(condition)`, or a comparison."""
        kind, token_text, start = self.tokens[self.index]
        if kind == PUNCTUATION and token_text == "(":
            self.deeper()
            self.index += 1
            inner = self.boolean(self.condition())
            self.expect(")")
            self.depth -= 1
            return self.comparison(inner) if isinstance(inner, Call) and inner.name in OPERATORS else inner
        if kind == NAME and token_text.lower() == "not" and not self._reads_as_name():
            self.deeper()
            self.index += 1
            inner = self.boolean(self.negation())
            self.depth -= 1
            return Not(inner, start)
        return self.comparison()

    def comparison(self, first: Expression | None = None) -> Expression:
        """`operand`, `field = value`, `field in (values)`, `field all in (values)`, `field between low and high`."""
        left = self.arithmetic(first)
        kind, token_text, start = self.tokens[self.index]
        if kind == OPERATOR:
            operator = COMPARISONS.get(token_text)
            if operator is None:
                return left
            left = self._left_side(left)
            self.index += 1
            return Comparison(operator, left, self.arithmetic(), start)
        if kind != NAME:
            return left
        keyword = to_lower(token_text)
        if keyword == "in":
            return self._in(left, every=False)
        if keyword == "between":
            return self._between(left)
        if keyword == "all":
            self.index += 1
            if self.word() != "in":
                raise self.failed("'in'")
            return self._in(left, every=True)
        if keyword == "not":
            self.index += 1
            if self.word() not in ("in", "between"):
                raise self.failed("'in' or 'between'")
            inner = self._in(left, every=False) if self.word() == "in" else self._between(left)
            return Not(inner, start)
        return left

    def _left_side(self, node: Expression) -> Expression:
        """The left side of a comparison: a field or a function, never a value. A text in quotes is a field."""
        if isinstance(node, Path | Call) or self.is_in_test:
            return node
        if isinstance(node, Literal) and isinstance(node.value, str) and node.value:
            return Path(split_path(node.value), True, node.position)
        raise self.failed_at(node, "a field before the operator")

    def _in(self, left: Expression, every: bool) -> In:
        start = self.position()
        self.index += 1
        left = self._left_side(left)
        if self.tokens[self.index][0] == PARAMETER:
            return In(left, (self.operand(),), every, start)
        self.expect("(")
        options: list[Expression] = []
        while not self.at(")"):
            if options:
                self.expect(",")
                if self.at(")"):
                    break
            if len(options) >= RQL_IN_TERMS_MAX:
                raise self.failed(
                    f"at most {RQL_IN_TERMS_MAX} values (RQL_IN_TERMS_MAX); pass more in an array parameter"
                )
            options.append(self.operand())
        self.index += 1
        return In(left, tuple(options), every, start)

    def _between(self, left: Expression) -> Between:
        start = self.position()
        self.index += 1
        left = self._left_side(left)
        low = self.operand()
        if not (self.take_word("and") or self._take_operator("&&")):
            raise self.failed("'and'")
        return Between(left, low, self.operand(), start)

    # ------------------------------------------------------------ operands

    def arithmetic(self, first: Expression | None = None, precedence: int = 1) -> Expression:
        """`operand`, `a + b * (c - 1)`. `first` is the first operand, if it has been read."""
        left = first or self._factor()
        while True:
            kind, sign, start = self.tokens[self.index]
            if kind != PUNCTUATION or OPERATORS.get(sign, 0) < precedence:
                return left
            self.index += 1
            self.operator_count += 1
            if self.operator_count > RQL_OPERATORS_MAX:
                raise self.failed(f"at most {RQL_OPERATORS_MAX} arithmetic operators (RQL_OPERATORS_MAX)")
            self.called_names.add(sign)
            left = Call(sign, (left, self.arithmetic(None, OPERATORS[sign] + 1)), start)

    def _factor(self) -> Expression:
        """`operand`, or arithmetic in parentheses."""
        if not self.at("("):
            return self.operand()
        self.deeper()
        self.index += 1
        inner = self.arithmetic()
        if not (isinstance(inner, Call) and inner.name in OPERATORS):
            raise self.failed("an arithmetic operator")
        self.expect(")")
        self.depth -= 1
        return inner

    def computed_field(self) -> Path | Call:
        """A field, a call, or arithmetic."""
        is_value = self.tokens[self.index][0] in (NUMBER, PARAMETER) and self.next_is(*OPERATORS)
        expression = self.arithmetic(None if is_value or self.at("(") else self.field_or_call())
        assert isinstance(expression, Path | Call)
        return expression

    def operand(self) -> Expression:
        """A value, a field or a call."""
        kind, token_text, start = self.tokens[self.index]
        if kind == NAME:
            if self.next_is("("):
                return self.call()
            lower = to_lower(token_text)
            if lower in _CONSTANTS and not self.next_is("."):
                self.index += 1
                return Literal(_CONSTANTS[lower], start)
            return self.path()
        if kind == PARAMETER:
            self.index += 1
            return Parameter(token_text[1:], start)
        if kind == STRING:
            if self.next_is("."):
                return self.path()
            self.index += 1
            return Literal(tokens.unquote(token_text), start)
        if kind == NUMBER:
            self.index += 1
            digits = token_text.replace("_", "")
            number = self._number(digits, start)
            return Literal(number, start, digits if isinstance(number, float) else "")
        raise self.failed("a value, a field or a function")

    def _number(self, token_text: str, position: int) -> int | float:
        """Return the value of a number token: an int if it is whole and fits 64 bits, and otherwise a float."""
        if token_text.lstrip("-").isdecimal():
            if len(token_text) <= _INTEGER_DIGITS_MAX:
                return int(token_text)
            if len(token_text) <= 20 and -(2**63) <= int(token_text) < 2**63:
                return int(token_text)
        number = float(token_text)
        if number in (float("inf"), float("-inf")):
            raise InvalidQuery.at(self.text, position, repr(token_text), "a number that fits 64 bits")
        return number

    def path(self) -> Path:
        """`a.b`, `'quoted name'`, `a.'quoted'.b`; keywords too where they read as names."""
        kind, token_text, start = self.tokens[self.index]
        if kind == NAME:
            if token_text.lower() in RESERVED and not self._reads_as_name():
                raise self.failed("a field")
            parts = written = split_path(token_text)
        elif kind == STRING and len(token_text) > 2:
            written = (tokens.unquote(token_text),)
            parts = split_path(written[0])
            if not self.next_is("."):
                self.index += 1
                return Path(parts, True, start)
        else:
            raise self.failed("a field")
        self.index += 1
        while self.take("."):
            kind, token_text, _ = self.tokens[self.index]
            if kind not in (NAME, STRING, NUMBER) or token_text in ("''", '""') or token_text[0] == "-":
                raise self.failed("a name")
            names = (tokens.unquote(token_text),) if kind == STRING else split_path(token_text)
            # `written` keeps a quoted name with dots in one piece, while `parts` splits it.
            parts += split_path(".".join(names))
            written += names
            self.index += 1
        if "" in parts:
            raise InvalidQuery.at(self.text, start, "a path with an empty name", "a name between the dots")
        return Path(parts, False, start, () if written == parts else written)

    def _reads_as_name(self) -> bool:
        """Return whether the keyword at the current position is used as a field's name, judging by the next token."""
        if self.index + 1 == len(self.tokens):
            return False
        kind, token_text, _ = self.tokens[self.index + 1]
        if kind == OPERATOR:
            return token_text in COMPARISONS
        if kind == PUNCTUATION:
            return token_text in ",.)"
        if kind != NAME:
            return kind == END
        following = to_lower(token_text)
        if self.word() == "not":
            # `not order = 1` negates; only `not in (..)` and its like begin with a field called `not`.
            return following in ("in", "between", "all")
        if following == "not":
            kind, token_text, _ = self.tokens[self.index + 2]
            return kind == NAME and token_text.lower() in ("in", "between")
        return following in RESERVED

    def field_or_call(self) -> Path | Call:
        if self.tokens[self.index][0] == NAME and self.next_is("("):
            expression = self.call()
            if isinstance(expression, Call):
                return expression
            raise self.failed_at(expression, "a field or a function")
        return self.path()

    def call(self) -> Expression:
        """`name(arguments)`."""
        _, token_text, start = self.tokens[self.index]
        name = token_text
        if name not in self.declared:
            name = SPELLINGS.get(name.lower(), name)
        self.deeper()
        self.index += 2
        arguments: list[Expression] = []
        if name == "when" and name not in self.declared and not self.at(")"):
            arguments.append(self._when_test())
        while not self.at(")"):
            if arguments:
                self.expect(",")
                if self.at(")"):
                    break  # One of the clients' query builders writes a trailing comma.
            arguments.append(self.argument())
        self.index += 1
        self.depth -= 1
        function = FUNCTIONS.get(name)
        if function is not None and arguments and function.argument(0) in (Argument.PLACE, Argument.DISTANT):
            arguments[0] = self._unquoted_call(arguments[0])
        self.called_names.add(name)
        return Call(name, tuple(arguments), start)

    def _when_test(self) -> Expression:
        """The first argument of `when()`: a condition on parameters and literals."""
        self.is_in_test = True
        test = self.boolean(self.condition())
        self.is_in_test = False
        for node in walk(test):
            if isinstance(node, Path | Call):
                raise self.failed_at(node, "a parameter or a literal: the first argument of when() tests no documents")
        self.when_tests.append(test)
        return test

    def argument(self) -> Expression:
        """Parse an argument: a condition or an operand with an optional alias, or the bare `and` or
        `or` of `search`.
        """
        kind, token_text, start = self.tokens[self.index]
        if kind == NAME and token_text.lower() in ("and", "or") and self.next_is(",", ")"):
            self.index += 1
            return Path((to_lower(token_text),), False, start)
        expression = self.condition()
        alias = self.alias()
        return expression if alias is None else Named(expression, alias, start)

    def _unquoted_call(self, node: Expression) -> Expression:
        """Parse a string such as `'spatial.point(a, b)'` as a call, since one client's query builder quotes it.

        Any other node is returned unchanged.
        """
        if not isinstance(node, Literal) or not isinstance(node.value, str):
            return node
        if not node.value.lower().startswith(_PLACES):
            return node
        inner = ConditionParser(node.value)
        inner.depth = self.depth
        inner.called_names = self.called_names
        try:
            call = inner.call()
            if inner.tokens[inner.index][0] != END:
                raise inner.failed("the end of the function")
        except InvalidQuery as error:
            description = f"a function in quotes that cannot be read ({error.message.splitlines()[0]})"
            raise InvalidQuery.at(self.text, node.position, description, " or ".join(names_of(Role.PLACE))) from None
        assert isinstance(call, Call)
        return call

    # ------------------------------------------------------------ expressions with names

    def load(self) -> Load:
        """`o.customer as c`, `o.products p[]`, `$id as c`."""
        kind, token_text, start = self.tokens[self.index]
        path: Path | Parameter
        if kind == PARAMETER:
            path = Parameter(token_text[1:], start)
            self.index += 1
        else:
            path = self.path()
        if not self.word() or self.word() in RESERVED:
            self.expect_word("as")
        alias = self.name("an alias")
        array = alias.endswith("[]")
        return Load(path, alias.removesuffix("[]"), array, start)

    def _ends_field(self, index: int) -> bool:
        """Whether the token at `index` shows that the one before it was a field."""
        kind, token_text, _ = self.tokens[index]
        if kind == PUNCTUATION:
            return token_text in ",."
        return kind == END or (kind == NAME and token_text.lower() in RESERVED)

    def select_fields(self) -> tuple[SelectField, ...]:
        fields = []
        while True:
            start = self.position()
            fields.append(SelectField(self.arithmetic(), self.alias(), start))
            if not self.take(","):
                return tuple(fields)

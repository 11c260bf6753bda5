"""Compiles simple patches, query scripts and ETL scripts to native steps, which run without the JavaScript engine.

A *simple* script reads, sets and deletes properties, calls the common methods of arrays and strings, computes,
compares, and uses `if` and `for`. A query's script may also call the functions that the query declares.

A *step* is a node of an expression tree: an operation, a text such as a property's name, and the indexes of the steps
that are its operands. `pynori_core.bulk` evaluates them. Variables are properties of a hidden *scope* object. At run
time a step may *give up* on a document, which then goes to the engine.

This module accepts only valid JavaScript whose meaning it knows exactly. For anything else, `require` raises NotSimple
and the script is left to the engine, which also produces all error messages.
"""

from __future__ import annotations

import re
from functools import lru_cache
from itertools import zip_longest
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace
from pynori_core.bulk import ScriptSteps

from pynori.js.engine import NAMING_KINDS, Program
from pynori.js.null_safe import LIST_METHODS
from pynori.js_syntax.tokens import PUNCTUATION, Token, tokenize
from pynori.limits import SCRIPT_CONTEXTS_MAX, SCRIPT_SHORT_SOURCE_SIZE_MAX

if TYPE_CHECKING:
    from collections.abc import Sequence

_NAME = re.compile(r"[A-Za-z_][A-Za-z_0-9]*")
_NUMBER = re.compile(r"(?:0|[1-9][0-9]*)(?:\.[0-9]+)?")
_STRING = re.compile(r"""'[^'\\\0-\x1f]*'|"[^"\\\0-\x1f]*\"""")  # without escapes and control characters
_RESERVED = """
    args arguments async await break case catch class const continue debugger default delete do else enum eval export
    extends false finally for function get id if implements import in instanceof interface let Math new null of package
    private protected public return set static super switch this throw true try typeof undefined var void while with
    yield Date Object load __held __listed __nothing
"""
_INHERITED = """
    constructor hasOwnProperty isPrototypeOf propertyIsEnumerable toLocaleString toString valueOf __proto__
    __defineGetter__ __defineSetter__ __lookupGetter__ __lookupSetter__
"""
RESERVED: Final = frozenset(_RESERVED.split())  # as names of variables and documents
INHERITED: Final = frozenset(_INHERITED.split())  # by every object
_LEVELS = ("?? ||", "&&", "== != === !==", "< <= > >=", "+ -", "* / %")
PRECEDENCE: Final = {operator: level for level, operators in enumerate(_LEVELS) for operator in operators.split()}
MATH: Final = ("round", "floor", "ceil", "abs")
TEXT_METHODS: Final = ("toUpperCase", "toLowerCase")
SUBSTRING_METHODS: Final = ("substring", "substr")
EXTREMES: Final = ("min", "max")
CALLBACK_METHODS: Final = ("filter", "map", "find", "findIndex", "some", "every")
REMOVING_METHODS: Final = ("shift", "pop")
STATEMENT_METHODS: Final = ("push", "unshift", "splice", "forEach")  # accepted only as statements
ARGUMENT_COUNTS: Final = {  # of the methods that take no function
    **dict.fromkeys(TEXT_METHODS + REMOVING_METHODS, (0,)),
    **dict.fromkeys(SUBSTRING_METHODS, (1, 2)),
    **dict.fromkeys(("charAt", "concat", "includes", "indexOf", "join", "startsWith", "endsWith"), (1,)),
    "slice": (0, 1, 2),
}
ERRORS: Final = ("Error", "RangeError", "TypeError")
DECLARING: Final = ("var", "let", "const")
END: Final = ""
STEPS_MAX: Final = 512  # of a ScriptSteps
BESIDE: Final = "@beside:"  # begins the properties of a document that hold the values of a projection's further names


class NotSimple(Exception):
    """The script needs the engine."""


@lru_cache(SCRIPT_CONTEXTS_MAX)
def steps_of(program: Program) -> ScriptSteps | None:
    """The steps of a program; None when it is not simple."""
    is_etl = program.kind == "etl"
    if not is_etl and (program.kind not in NAMING_KINDS or not program.sources):
        return None
    if not is_etl and program.kind != "project" and (len(program.names) > 1 or len(program.sources) > 1):
        return None
    if sum(map(len, program.sources[:1] if is_etl else program.sources)) > SCRIPT_SHORT_SOURCE_SIZE_MAX:
        return None
    try:
        if program.kind == "project":
            return _ProjectionCompiler(program).compile()
        return (_EtlCompiler if is_etl else _Compiler)(program).compile()
    except NotSimple, RecursionError, UnicodeEncodeError:  # the last one for half a surrogate pair
        return None


def steps_for_writer(source: str) -> ScriptSteps | None:
    """The steps of a patch that the writer applies, where it may also load documents; None when it is not simple."""
    if len(source) > SCRIPT_SHORT_SOURCE_SIZE_MAX:
        return None
    try:
        return _LoadingCompiler(Program("patch", (source,))).compile()
    except NotSimple, RecursionError, UnicodeEncodeError:
        return None


def steps_for_stored(program: Program, id_paths: Sequence[Sequence[str]]) -> ScriptSteps | None:
    """The steps of a script that the engine runs over stored documents for a query; None when it is not simple.

    The names after the first are those of loaded documents. Each has the path of its id, which begins with an earlier
    name. One more name may follow, for the value that is given with each document.
    """
    if sum(map(len, program.sources)) > SCRIPT_SHORT_SOURCE_SIZE_MAX:
        return None
    try:
        return _StoredCompiler(program, id_paths).compile()
    except NotSimple, RecursionError, UnicodeEncodeError:
        return None


def require(condition: object) -> None:
    """Raise NotSimple, which leaves the script to the engine, unless the condition holds."""
    if not condition:
        raise NotSimple


class _Compiler:
    """A recursive descent parser that emits steps. It compiles patches, and its subclasses the other kinds.

    A method that parses a statement or an expression returns the index of the step that evaluates it.
    """

    def __init__(self, program: Program) -> None:
        self._go_to(_tokens_of(program.sources[0]), 0)
        self._is_projection = program.kind == "project"
        self._is_patch = program.kind == "patch"
        self._steps: list[tuple[str, bytes, tuple[int, ...]]] = []  # each is (operation, text, operands)
        self._scope = self._step("scope")
        self._this = self._member(self._scope, "this")
        self._arguments = self._member(self._scope, "args")
        self._names = {"this": self._this}  # for each name in scope, the step that reads it
        self._variables: set[int] = set()  # of the names, those that may be assigned to
        self._hoisted: set[str] = set()  # the names that `var` has declared, also in blocks that have ended
        for position, name in enumerate(program.names):
            self._names[self._new_name(name)] = self._member(self._this, BESIDE + name) if position else self._this

    def compile(self) -> ScriptSteps:
        used = self._all_tokens()
        # JavaScript forbids mixing them without parentheses.
        require("??" not in used or used.isdisjoint(("||", "&&")))
        start = self._begin()
        if "id" in used:  # Save the id at the start, since the script may change the metadata.
            id = self._member(self._member(self._this, "@metadata"), "@id")
            start = self._step(
                ";", start, self._step("=", self._scope, self._step("??", id, self._json("null")), text="id")
            )
        self._end(self._step(";", start, self._body()))
        require(self._next == END)
        return ScriptSteps(self._steps, self._is_projection, isinstance(self, _EtlCompiler))

    def _all_tokens(self) -> set[str]:
        return {token.text for token in self._tokens}

    def _begin(self) -> int:
        """Return the step that runs before the script's body. Subclasses set up their variables in it."""
        return self._step("undefined")

    def _body(self) -> int:
        return self._statements(END)

    def _end(self, done: int) -> int:
        """The step that gives the result, after `done`."""
        return done

    # ---- tokens and steps

    def _go_to(self, tokens: list[Token], position: int) -> None:
        self._tokens = tokens
        self._at = position
        self._next = tokens[position].text

    @property
    def _begins_line(self) -> bool:
        return self._tokens[self._at].begins_line

    def _take(self) -> str:
        """Consume and return the next token. The script is not simple if it ends here."""
        require(token := self._next)
        self._at += 1
        self._next = self._tokens[self._at].text
        return token

    def _accept(self, *tokens: str) -> str:
        """Consume and return the next token if it is one of these. Otherwise return ""."""
        return self._take() if self._next in tokens else ""

    def _expect(self, *tokens: str) -> None:
        for token in tokens:
            require(self._accept(token))

    def _step(self, operation: str, *operands: int, text: str = "") -> int:
        """Append a step, and return its index."""
        require(len(self._steps) < STEPS_MAX)
        self._steps.append((operation, text.encode(), operands))
        return len(self._steps) - 1

    def _json(self, text: str) -> int:
        return self._step("json", text=text)

    def _member(self, owner: int, name: str) -> int:
        return self._step(".", owner, text=_property(name))

    def _new_name(self, name: str) -> str:
        require(_is_free_name(name) and name not in self._names)
        return name

    def _new_variable(self, name: str) -> str:
        """Declare a variable, and return its property name in the scope object, which is unique to this declaration."""
        slot = f"{name} {len(self._steps)}"
        self._names = self._names | {self._new_name(name): self._member(self._scope, slot)}
        return slot

    def _removes_since(self, start: int) -> bool:
        """Whether a step from this position on changes an array, so that the order of evaluation matters."""
        return any(operation in REMOVING_METHODS for operation, _, _ in self._steps[start:])

    # ---- statements

    def _statements(self, end: str) -> int:
        """Parse statements up to the token `end`.

        Variables are visible only to the end of the block, even with `var`.
        """
        outer = self._names
        sequence = self._step("undefined")
        while self._next != end:
            sequence = self._step(";", sequence, self._statement_of_block())
        self._names = outer
        return sequence

    def _statement_of_block(self) -> int:
        return (
            self._require_statement_end(self._declarations(*self._declaration_head()))
            if self._next in DECLARING
            else self._statement()
        )

    def _declaration_head(self) -> tuple[str, str]:
        """The keyword and the name that begin a declaration."""
        keyword = self._take()
        name = self._take()
        require(keyword in DECLARING)
        self._note_hoisting(keyword, name)
        return keyword, name

    def _note_hoisting(self, keyword: str, name: str) -> None:
        """Record a `var`, and refuse a `let` or `const` whose name an earlier `var` has declared."""
        if keyword == "var":
            self._hoisted.add(name)
        require(keyword == "var" or name not in self._hoisted)

    def _declarations(self, keyword: str, first_name: str) -> int:
        """The rest of `var a = 1, b = 2` after its first name."""
        sequence = self._declaration(keyword, first_name)
        while self._accept(","):
            name = self._take()
            self._note_hoisting(keyword, name)
            sequence = self._step(";", sequence, self._declaration(keyword, name))
        return sequence

    def _declaration(self, keyword: str, name: str) -> int:
        self._expect("=")
        value = self._expression()
        slot = self._new_variable(name)
        if keyword != "const":
            self._variables.add(self._names[name])
        return self._step("=", self._scope, value, text=slot)

    def _statement(self) -> int:
        if self._accept(";"):
            return self._step("undefined")
        if self._accept("{"):
            return self._closed(self._statements("}"), "}")
        if self._accept("if"):
            condition = self._in_parentheses()
            then = self._statement()
            return self._step("if", condition, then, *([self._statement()] if self._accept("else") else []))
        if self._accept("for"):
            return self._loop()
        if self._accept("throw"):
            return self._require_statement_end(self._throw())
        if self._accept("return"):
            return self._require_statement_end(self._return())
        if self._accept("delete"):
            owner, name = self._target(self._chain())
            require(owner != self._scope)
            return self._require_statement_end(self._step("delete", owner, text=name))
        if self._accept("Object"):
            return self._require_statement_end(self._merge())
        return self._require_statement_end(self._change())

    def _return(self) -> int:
        return self._step(";", self._end(self._step("undefined")), self._step("return"))

    def _merge(self) -> int:
        """`Object.assign(target, source)` in a patch."""
        require(self._is_patch)
        self._expect(".", "assign")
        arguments = self._call_arguments()
        require(len(arguments) == 2)
        return self._step("Object.assign", *arguments)

    def _loop(self) -> int:
        """`for (const item of array)`, or `for (let name = value; condition; change)`."""
        outer = self._names
        self._expect("(")
        keyword, name = self._declaration_head()
        if self._accept("of"):
            array = self._closed(self._expression(), ")")
            slot = self._new_variable(name)
            loop = self._step("of", array, self._statement(), text=slot)
        else:
            start = self._closed(self._declarations(keyword, name), ";")
            condition = self._closed(self._expression(), ";")
            change = self._closed(self._change(), ")")
            iteration = self._step(";", self._statement(), change)
            loop = self._step(";", start, self._step("while", condition, iteration))
        self._names = outer
        return loop

    def _throw(self) -> int:
        """Parse a `throw`. Its value is only checked for syntax, since the step gives up and lets the engine throw."""
        require(not self._begins_line)
        if self._accept("new"):
            require(self._accept(*ERRORS))
            self._call_arguments()
        else:
            self._expression()
        return self._step("throw")

    def _require_statement_end(self, statement: int) -> int:
        """Require the end of a statement, and return `statement`."""
        require(self._accept(";") or self._next in ("}", END) or (self._begins_line and _NAME.fullmatch(self._next)))
        return statement

    def _change(self) -> int:
        """Parse an assignment, an increment, or a call that is accepted only as a statement, such as `push`."""
        start = len(self._steps)
        read = self._chain()
        if self._steps[read][0] in REMOVING_METHODS:
            return read
        require(not self._removes_since(start))  # `+=` evaluates the owner twice
        operation, method, operands = self._steps[read]
        if operation == "." and method == b"forEach" and self._next == "(":
            return self._for_each(operands[0])
        owner, name = self._target(read)
        if name == "unshift" and self._next == "(":
            return self._step("unshift", owner, self._in_parentheses())
        if name == "push" and self._next == "(":
            return self._pushes(owner)
        if name == "splice" and self._accept("("):
            position = self._closed(self._closed(self._expression(), ","), "1")
            return self._closed(self._step("splice", owner, position), ")")
        if not self._begins_line and (operator := self._accept("++", "--")):
            value = self._step("-", read, self._json("-1" if operator == "++" else "1"))  # `+` would join texts
        elif operator := self._accept("+=", "-=", "*=", "/=", "%="):
            value = self._step(operator[0], read, self._expression())
        else:
            require(self._accept("="))
            value = self._expression()
        return self._step("=", owner, value, text=name)

    def _for_each(self, array: int) -> int:
        raise NotSimple

    def _pushes(self, owner: int) -> int:
        """Parse the arguments of `push`.

        Unlike in JavaScript, each item is appended before the next is evaluated. So the items after the first must be
        parameters of the script, which appending cannot change.
        """
        require(self._accept("("))
        array = self._step("push", owner, self._expression())
        while self._accept(","):
            item = self._chain()
            operation, _, operands = self._steps[item]
            require(operation == "." and operands[0] == self._arguments)
            array = self._step("push", array, item)
        return self._closed(array, ")")

    def _target(self, read: int) -> tuple[int, str]:
        """The owner and the name of the property that a step reads, and a statement is about to change."""
        operation, name, operands = self._steps[read]
        require(operation == "." and (operands[0] not in (self._scope, self._arguments) or read in self._variables))
        return operands[0], name.decode()

    # ---- expressions

    def _closed(self, inside: int, token: str) -> int:
        """Require `token` as the next token, and return the step `inside`."""
        require(self._accept(token))
        return inside

    def _in_parentheses(self) -> int:
        require(self._accept("("))
        return self._closed(self._expression(), ")")

    def _call_arguments(self) -> list[int]:
        self._expect("(")
        values = []
        while not self._accept(")"):
            values.append(self._expression())
            require(self._accept(",") or self._next == ")")
        return values

    def _expression(self) -> int:
        value = self._binary(0)
        if self._accept("?"):
            return self._step("if", value, self._closed(self._expression(), ":"), self._expression())
        return value

    def _binary(self, level: int) -> int:
        """Parse operands joined by binary operators of at least this level of PRECEDENCE."""
        start = len(self._steps)
        left = self._operand()
        while PRECEDENCE.get(self._next, -1) >= level:
            operator = self._take()
            right = self._binary(PRECEDENCE[operator] + 1)
            if operator[0] == ">":
                require(not self._removes_since(start))  # the operands change places
                left = self._step("<" + operator[1:], right, left)
            elif operator[0] == "!":
                left = self._step("!", self._step("=" + operator[1:], left, right))
            else:
                left = self._step(operator, left, right)
        return left

    def _operand(self) -> int:
        if self._accept("!"):
            return self._step("!", self._operand())
        if self._accept("-"):
            return self._step("*", self._operand(), self._json("-1"))
        if self._next == "(":
            return self._accesses(self._in_parentheses(), begins_at_name=False)
        if self._accept("["):
            return self._accesses(self._container("[]"), begins_at_name=False)
        if self._accept("{"):
            return self._container("{}")
        if self._next in ("true", "false", "null") or _NUMBER.fullmatch(self._next):
            return self._json(self._take())
        if _is_string(self._next):
            return self._json(f'"{_string_content(self._take())}"')
        if self._accept("undefined"):
            return self._step("undefined")
        return self._call_or_chain()

    def _container(self, brackets: str) -> int:
        """Parse an array or object literal after its opening bracket. `brackets` is "[]" or "{}"."""
        container = self._json(brackets)
        while not self._accept(brackets[1]):
            if brackets == "[]":
                container = self._step("push", container, self._expression())
            else:
                name, value = self._entry()
                container = self._step("=", container, value, text=_property(name))
            require(self._accept(",") or self._next == brackets[1])
        return container

    def _entry(self) -> tuple[str, int]:
        """The name and the value of a property in a literal. A variable alone stands for both."""
        if self._next in self._names and self._next != "this" and self._tokens[self._at + 1].text in (",", "}"):
            return self._next, self._head()
        name = _string_content(self._take()) if _is_string(self._next) else self._name()
        self._expect(":")
        return name, self._expression()

    def _call_or_chain(self) -> int:
        if self._accept("id"):
            require(self._in_parentheses() == self._this)
            return self._member(self._scope, "id")
        if self._next in ("new", "Date"):
            return self._time()
        if self._accept("Math"):
            return self._math()
        return self._chain()

    def _math(self) -> int:
        self._expect(".")
        if function := self._accept(*MATH):
            return self._step(function, self._in_parentheses())
        require(function := self._accept(*EXTREMES))
        values = self._call_arguments()
        require(len(values) >= 2)
        extreme = values[0]
        for value in values[1:]:
            extreme = self._step(function, extreme, value)
        return extreme

    def _time(self) -> int:
        """`Date.now()` or `new Date()`, the latter perhaps with a conversion."""
        require(self._is_patch)
        if self._accept("Date"):
            self._expect(".", "now", "(", ")")
            return self._step("now", text="getTime")
        self._expect("new", "Date", "(", ")")
        if not self._accept("."):
            return self._step("now")
        conversion = self._accept("getTime", "toISOString")
        require(conversion)
        self._expect("(", ")")
        return self._step("now", text=conversion)

    def _chain(self) -> int:
        """A name, and the properties, items and calls behind it."""
        return self._accesses(self._head(), begins_at_name=True)

    def _accesses(self, read: int, *, begins_at_name: bool, follows_call: bool = False) -> int:
        """Parse the property accesses, subscripts and method calls that follow the value `read`.

        In some positions a projection treats null differently than usual (see null_safe.py). A step "present" is
        inserted there, which gives up on null.
        """
        while access := self._accept(".", "["):
            name = self._name() if access == "." else ""
            is_call = access == "." and self._next == "(" and name not in STATEMENT_METHODS
            if self._is_projection:
                if not begins_at_name or (follows_call and name == "length"):
                    read = self._step("present", read)
                elif is_call and name in LIST_METHODS and not follows_call:
                    read = self._step("listed", read)
            if is_call:
                read = self._method(read, name)
            elif name:
                read = self._member(read, name)
            elif _is_string(self._next):
                read = self._closed(self._member(read, _string_content(self._take())), "]")
            else:
                read = self._closed(self._step("[", read, self._expression()), "]")
            follows_call = is_call
        return read

    def _method(self, owner: int, method: str) -> int:
        if method in CALLBACK_METHODS:
            self._expect("(")
            (item,), body = self._callback(1)
            return self._closed(self._step(method, owner, body, text=item), ")")
        if method == "reduce":
            self._expect("(")
            (accumulator, item), body = self._callback(2)
            self._expect(",")
            initial = self._step(";", self._step("undefined"), self._expression(), text=accumulator)
            return self._closed(self._step(method, owner, body, initial, text=item), ")")
        values = self._call_arguments()
        require(len(values) in ARGUMENT_COUNTS.get(method, ()))
        require(self._is_patch or method not in REMOVING_METHODS)
        if method == "includes":
            return self._step("<", self._json("-1"), self._step("indexOf", owner, *values))
        if method == "charAt":
            return self._step("substr", owner, *values, self._json("1"))
        return self._step(method, owner, *values)

    def _callback(self, parameter_count: int) -> tuple[list[str], int]:
        """The variables and the body of `item => value`, or of a function, which has no `this`."""
        outer = self._names
        start = len(self._steps)
        slots, has_block = self._callback_head(parameter_count)
        body = self._callback_block() if has_block else self._expression()
        require(not self._removes_since(start))
        self._names = outer
        return slots, body

    def _callback_head(self, parameter_count: int) -> tuple[list[str], bool]:
        """Declare the parameters of a callback. Return their variables, and whether a block follows."""
        is_function = bool(self._accept("function"))
        if is_function or self._next == "(":
            self._expect("(")
            slots = [self._new_variable(self._take())]
            while self._accept(","):
                slots.append(self._new_variable(self._take()))
            self._expect(")")
        else:
            slots = [self._new_variable(self._take())]
        require(len(slots) == parameter_count)
        if is_function:
            self._names.pop("this", None)
        else:
            require(not self._begins_line and self._accept("=>"))
        return slots, is_function or self._next == "{"

    def _callback_block(self) -> int:
        """A block that only returns."""
        require(self._accept("{") and self._accept("return") and not self._begins_line)
        value = self._expression()
        self._accept(";")
        return self._closed(value, "}")

    def _head(self) -> int:
        """Parse the name that begins a chain: a variable, a document, or a parameter such as `$name`."""
        name = self._take()
        if name[0] == "$" and _NAME.fullmatch(name[1:]):
            return self._member(self._arguments, name[1:])
        if name == "args" and self._next == ".":
            return self._arguments
        require(name in self._names)
        return self._names[name]

    def _name(self) -> str:
        require(_NAME.fullmatch(self._next))
        return self._take()


class _LoadingCompiler(_Compiler):
    """A patch that reads properties of loaded documents.

    It must not get at their metadata, which is not final if the same transaction has written them. So a loaded document
    may only be tested, be asked for another property, or be held by a variable that is used in these ways.
    """

    def __init__(self, program: Program) -> None:
        super().__init__(program)
        self._documents: set[int] = set()  # the steps that give a loaded document

    def _head(self) -> int:
        if not self._accept("load"):
            return super()._head()
        document = self._step("load", self._in_parentheses())
        self._documents.add(document)
        return document

    def _declaration(self, keyword: str, name: str) -> int:
        assignment = super()._declaration(keyword, name)
        _, _, (_, value) = self._steps[assignment]
        if value in self._documents:
            self._documents.add(self._names[name])
        return assignment

    def _end(self, done: int) -> int:
        variables = {self._steps[step][1] for step in self._documents if self._steps[step][0] == "."}
        for operation, text, operands in self._steps:
            for position, operand in enumerate(operands):
                if operand not in self._documents:
                    continue
                is_read = operation == "." and text != b"@metadata"
                is_tested = operation in ("!", "==", "===") or (operation in ("if", "&&") and position == 0)
                is_held = operation == "=" and operands[0] == self._scope and text in variables
                require(is_read or is_tested or is_held)
        return done


class _ProjectionCompiler(_Compiler):
    """An expression of a query, and the declared functions that it calls. Each call gets its own copy of their steps.

    Calls may share the documents that they get, and a stored document cannot be changed at all. So a function changes
    only its variables, and containers that it has declared.
    """

    def __init__(self, program: Program) -> None:
        self._functions: dict[str, list[Token]] = {}  # the tokens of each
        for source in program.sources[1:]:
            tokens = _tokens_of(source)
            require(len(tokens) > 2 and tokens[0].text == "function")
            name = tokens[1].text
            require(_is_free_name(name) and name not in self._functions)
            self._functions[name] = tokens
        super().__init__(program)
        self._unread = set(self._functions)
        self._calling: list[str] = []  # the functions that are being read, from the outermost one on
        self._result_slot = ""  # of the innermost one
        self._own_containers: set[int] = set()  # the variables that were declared with a literal, and keep it

    def _all_tokens(self) -> set[str]:
        return super()._all_tokens() | {token.text for tokens in self._functions.values() for token in tokens}

    def _body(self) -> int:
        value = self._expression()
        while self._unread:  # only the engine can word an error in a function that is never called
            self._call(min(self._unread), [])
        return value

    def _new_name(self, name: str) -> str:
        require(name not in self._functions)
        return super()._new_name(name)

    def _chain(self) -> int:
        if self._next not in self._functions:
            return super()._chain()
        name = self._take()
        return self._accesses(self._call(name, self._call_arguments()), begins_at_name=False)

    def _call(self, name: str, arguments: list[int]) -> int:
        """Read a declared function, which sees none of its caller's names."""
        require(name not in self._calling)
        caller = (self._tokens, self._at)
        caller_names = self._names
        self._calling.append(name)
        self._unread.discard(name)
        self._go_to(self._functions[name], 0)
        self._names = {}
        self._expect("function", name)
        call = self._function_body(self._parameters(arguments))
        require(self._next == END)
        self._calling.pop()
        self._go_to(*caller)
        self._names = caller_names
        return call

    def _parameters(self, arguments: list[int]) -> int:
        """Declare the parameters of a function, and return the step that gives them their values."""
        names = []
        self._expect("(")
        while not self._accept(")"):
            names.append(self._take())
            require(self._accept(",") or self._next == ")")
        require(len(arguments) <= len(names))
        assignments = self._step("undefined")
        missing = [assignments] * (len(names) - len(arguments))
        for name, argument in zip(names, arguments + missing, strict=True):
            if argument == self._this:  # `id()` knows the document by its step
                self._names = self._names | {self._new_name(name): argument}
            else:
                assignments = self._step(
                    ";", assignments, self._step("=", self._scope, argument, text=self._new_variable(name))
                )
        return assignments

    def _function_body(self, start: int) -> int:
        """The step that runs `start` and a block, and gives what that returns."""
        outer_slot = self._result_slot
        outer_hoisted = self._hoisted
        slot = f"return {len(self._steps)}"
        self._result_slot = slot
        self._hoisted = set()
        start = self._step(";", start, self._step("=", self._scope, self._step("undefined"), text=slot))
        self._expect("{")
        block = self._closed(self._statements("}"), "}")
        self._result_slot = outer_slot
        self._hoisted = outer_hoisted
        return self._step("call", self._step(";", start, block), self._member(self._scope, slot))

    def _callback_block(self) -> int:
        """Parse a callback's block. It may change nothing outside itself, as operands may be evaluated out of order."""
        outer_variables = self._variables
        outer_own = self._own_containers
        self._variables = set()
        self._own_containers = set()
        body = self._function_body(self._step("undefined"))
        self._variables = outer_variables
        self._own_containers = outer_own
        return body

    def _for_each(self, array: int) -> int:
        """Parse `array.forEach(...)` as a loop over a copy of the array, since `forEach` skips appended items.

        The body must not move items, because the copy would not reflect that.
        """
        outer = self._names
        start = len(self._steps)
        self._expect("(")
        (item,), has_block = self._callback_head(1)
        body = self._function_body(self._step("undefined")) if has_block else self._change()
        require(not any(operation in ("unshift", "splice") for operation, _, _ in self._steps[start:]))
        self._names = outer
        return self._closed(self._step("of", self._step("slice", array), body, text=item), ")")

    def _return(self) -> int:
        has_value = self._next not in (";", "}") and not self._begins_line
        value = self._expression() if has_value else self._step("undefined")
        return self._step(";", self._step("=", self._scope, value, text=self._result_slot), self._step("return"))

    def _declaration(self, keyword: str, name: str) -> int:
        assignment = super()._declaration(keyword, name)
        _, _, (_, value) = self._steps[assignment]
        operation, text, _ = self._steps[value]
        if operation in ("=", "push") or (operation == "json" and text in (b"[]", b"{}")):
            self._own_containers.add(self._names[name])
            self._variables.discard(self._names[name])
        return assignment

    def _target(self, read: int) -> tuple[int, str]:
        owner, name = super()._target(read)
        require(owner == self._scope or owner in self._own_containers)
        return owner, name


class _StoredCompiler(_ProjectionCompiler):
    """An expression in a native stage of a query, which reads stored documents and loads others itself."""

    def __init__(self, program: Program, id_paths: Sequence[Sequence[str]]) -> None:
        super().__init__(program)
        self._start = self._step("undefined")
        for name, id_path in zip_longest(program.names[1:], id_paths):
            value = self._member(self._scope, "given") if id_path is None else self._load_clause(id_path)
            del self._names[name]
            assignment = self._step("=", self._scope, value, text=self._new_variable(name))
            self._start = self._step(";", self._start, assignment)

    def _load_clause(self, id_path: Sequence[str]) -> int:
        """Return the step that loads the document whose id is at a path.

        If a path of several names finds nothing, the step gives up, because the dots may be part of a property's name.
        """
        holder, *names = id_path
        id = self._names[holder]
        for name in names:
            id = self._member(id, name)
        return self._step("loadClause", self._step("present", id) if len(names) > 1 else id)

    def _begin(self) -> int:
        return self._start

    def _member(self, owner: int, name: str) -> int:
        require("\\" not in name)  # stored names are not escaped
        return super()._member(owner, name)

    def _chain(self) -> int:
        if not self._accept("load"):
            return super()._chain()
        return self._accesses(self._step("load", self._in_parentheses()), begins_at_name=True, follows_call=True)


class _EtlCompiler(_Compiler):
    """Compiles an ETL script.

    Each `loadToName({...})` appends to a list, which is the result in the end (see etl.js).
    """

    def __init__(self, program: Program) -> None:
        require(program.names[0] != "olap")
        super().__init__(replace(program, names=()))
        self._loads = self._member(self._scope, "@loads")
        self._has_loaded = False
        self._change_count = 0  # of the statements so far that change an object or an array

    def _begin(self) -> int:
        return self._step("=", self._scope, self._json("[]"), text="@loads")

    def _end(self, done: int) -> int:
        return self._step(";", done, self._step("=", self._scope, self._loads, text="this"))

    def _new_name(self, name: str) -> str:
        require(not name.startswith("loadTo") and name != "load")
        return super()._new_name(name)

    def _statement(self) -> int:
        if not (self._next.startswith("loadTo") and _NAME.fullmatch(self._next)):
            return super()._statement()
        name = self._take().removeprefix("loadTo")
        require(self._accept("("))
        if not name:
            require(_is_string(self._next))
            name = _string_content(self._take())
            require(self._accept(","))
        # What is not an object is the caller's to refuse: `Script` hands such a document to the engine.
        load = self._step("push", self._step("push", self._json("[]"), self._json(f'"{name}"')), self._expression())
        self._has_loaded = True
        return self._require_statement_end(self._closed(self._step("push", self._loads, load), ")"))

    def _target(self, read: int) -> tuple[int, str]:
        """Refuse changes to objects after a `loadTo`, since a loaded object is serialized only when the script ends."""
        owner, name = super()._target(read)
        if owner != self._scope:
            require(not self._has_loaded)
            self._change_count += 1
        return owner, name

    def _loop(self) -> int:
        """Refuse a loop that changes objects if there is a `loadTo`: the next iteration would change them after it."""
        count_before = self._change_count
        loop = super()._loop()
        require(not self._has_loaded or self._change_count == count_before)
        return loop


def _tokens_of(source: str) -> list[Token]:
    """Return the tokens of a source, and one for its end. Raises UnicodeEncodeError for half a surrogate pair."""
    source.encode()
    require("\0" not in source)
    return [*tokenize(source), Token(PUNCTUATION, END, len(source), False)]


def _is_free_name(name: str) -> bool:
    return _NAME.fullmatch(name) is not None and name not in RESERVED


def _is_string(token: str) -> bool:
    return _STRING.fullmatch(token) is not None


def _string_content(token: str) -> str:
    """What stands between the quotes of a string, as JSON spells it."""
    return token[1:-1].replace('"', '\\"')


def _property(name: str) -> str:
    """Return a property name, unless JavaScript treats it specially because it is inherited or begins with a digit."""
    require(name not in INHERITED and not name[:1].isdigit())
    return name

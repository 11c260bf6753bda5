"""Compiles an expression tree to the bytes of a program, which `pynori_core.expressions` validates and runs.

A program is a header, an array of fixed-size nodes, an array of 32-bit *words*, and a pool of strings. Nodes refer to
their operands by index, and are written after them. A node has three operand slots, `a`, `b` and `c`. One with a
variable number of operands keeps them as a list in the words. Variables are numbered by the depth of their scope.
ProgramHeader and Node in the engine's `evaluate.pxd` describe the layout.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable
from decimal import Decimal
from typing import NamedTuple

from pynori_core.expressions import FUNCTIONS, MATCH_PROPERTIES, OPERATIONS, PROPERTIES, Program

from pynori.expr import tree
from pynori.expr.fold import fold
from pynori.expr.tree import Expression, Node, Stage

NO_OPERAND = 0xFFFFFFFF
NODE = struct.Struct("<BBHIIII")
HEADER = struct.Struct("<4s7I")
FIRST_VARIABLE = 2  # VARIABLES_GIVEN: before it are INPUT and PARAMETERS
INTEGER_MIN, INTEGER_MAX = -(1 << 63), (1 << 63) - 1
DECIMAL_DIGITS = 18
DEPTH_MAX = 160  # PROGRAM_DEPTH_MAX
VARIABLES_MAX = 1024  # PROGRAM_VARIABLES_MAX

# The members of the records that have an order: versions and tuples. The engine knows them by a bit of their shape.
ORDERED_RECORDS = (
    ("Major", "Minor", "Build", "Revision"),
    ("Item1", "Item2"),
    ("Item1", "Item2", "Item3"),
    ("Item1", "Item2", "Item3", "Item4"),
)
ORDERED_SHAPE = 1 << 30


class TooDeep(ValueError):
    """The tree is nested deeper than a program may be."""


def compile(node: Node) -> Program:
    """Compile a map, a condition or a value. Raises: TooDeep, or ValueError if it exceeds another limit."""
    return Program(program_bytes(node))


def program_bytes(node: Node) -> bytes:
    """Return the bytes of a program, without having the engine validate them."""
    writer = _Writer()
    root = writer.write(fold(node), 1)
    writer.write_routines()
    return writer.finish(root)


class _Binding(NamedTuple):
    """The number of the first variable that `_Writer.bind` has added, and the writer's state from before that."""

    first_variable: int
    outer_scope: dict[str, int]
    outer_next_variable: int


class _Writer:
    """Collects the parts of one program."""

    def __init__(self) -> None:
        self.nodes: list[bytes] = []
        self.words: list[int] = []
        self.texts: dict[str, int] = {}
        self.fields: dict[str, int] = {}
        self.shapes: dict[tuple[int, ...], int] = {}  # of records, by their names
        self.scope: dict[str, int] = {tree.INPUT: 0, tree.PARAMETERS: 1}
        self.next_variable = FIRST_VARIABLE
        self.variables = FIRST_VARIABLE  # The most variables that are in scope at once.
        self.labels: list[str] = []  # The labels that enclose the current node. A label's number is its index here.
        self.invoked: list[tuple[int, tree.Routine]] = []  # by the number of the node
        self.depth_reached = 0

    def text(self, value: str) -> int:
        """Return the index of a string in the pool, adding it if it is new."""
        return self.texts.setdefault(value, len(self.texts))

    def add(
        self, operation: str, node: Node, a: int = 0, b: int = 0, c: int = 0, number: int = 0, flags: int = 0
    ) -> int:  # fmt: skip
        """Append a node and return its index. What the slots, `number` and `flags` mean depends on the operation."""
        self.nodes.append(NODE.pack(OPERATIONS[operation][0], flags, number, a, b, c, node.position & 0xFFFFFFFF))
        return len(self.nodes) - 1

    def list(self, words: Iterable[int]) -> tuple[int, int]:
        """Append a list to the words, and return its start and length.

        `finish` later shifts the start, because the names of the output fields go before all lists.
        """
        start = len(self.words)
        self.words.extend(words)
        return start, len(self.words) - start

    # ---- scopes

    def bind(self, names: tuple[str, ...]) -> _Binding:
        """Give consecutive variables their numbers; returns what `leave` needs to end their scope."""
        first = self.next_variable
        binding = _Binding(first, self.scope, self.next_variable)
        self.scope = dict(self.scope)
        for offset, name in enumerate(names):
            if name:
                self.scope[name] = first + offset
        self.next_variable += len(names)
        self.variables = max(self.variables, self.next_variable)
        return binding

    def leave(self, bound: _Binding) -> None:
        self.scope = bound.outer_scope
        self.next_variable = bound.outer_next_variable

    # ---- nodes

    def write(self, node: Node, depth: int) -> int:
        """Write a node after its operands, and return its index."""
        if depth > DEPTH_MAX:
            raise TooDeep(f"the expression is nested deeper than {DEPTH_MAX} levels")
        self.depth_reached = max(self.depth_reached, depth)
        if isinstance(node, tree.STAGES):
            return self.stage(node, depth)
        if isinstance(node, tree.Literal):
            return self.literal(node)
        if isinstance(node, tree.Variable):
            return self.add("variable", node, number=self.scope[node.name])
        if isinstance(node, tree.Sequence):
            return self.sequence(node, depth)
        if isinstance(node, tree.Record | tree.Array | tree.Call | tree.Block | tree.Invoke):
            return self.listed(node, depth)
        if isinstance(node, tree.Label):
            self.labels.append(node.name)
            body = self.write(node.body, depth + 1)
            self.labels.pop()
            return self.add("label", node, body, number=len(self.labels))
        return self.plain(node, depth)

    def write_routines(self) -> None:
        """Write each invoked routine once, after the main tree, and patch the Invoke nodes to point to it."""
        written: dict[tree.Routine, int] = {}
        for number, routine in self.invoked:  # which grows meanwhile
            if routine not in written:
                bound = self.bind(tuple(routine.variables))
                self.depth_reached = 0
                body = self.write(fold(routine.body), 2)
                self.leave(bound)
                written[routine] = self.add("routine", routine.body, body, flags=self.depth_reached)
            # The Invoke node points to its routine in the slot `c`, which comes just before the position.
            *before, _, position = NODE.unpack(self.nodes[number])
            self.nodes[number] = NODE.pack(*before, written[routine], position)
        if self.variables > VARIABLES_MAX:
            raise ValueError(f"a method can have at most {VARIABLES_MAX} variables")

    def plain(self, node: Expression, depth: int) -> int:
        """Nodes whose operands are its children, in order."""
        operands = [self.write(child, depth + 1) for child in tree.children(node)]
        a, b, c = (*operands, *[0] * (3 - len(operands)))
        optional_b = NO_OPERAND if len(operands) < 2 else b
        match node:
            case tree.Member():
                number = 0 if node.every else PROPERTIES.get(node.name) or MATCH_PROPERTIES.get(node.name, 0)
                return self.add("member", node, a, self.text(node.name), number=number, flags=int(node.every))
            case tree.Arithmetic():
                flags = tree.ARITHMETIC[node.operator]
                return self.add("arithmetic", node, a, b, node.is_typed, number=int(node.null_is_zero), flags=flags)
            case tree.Compare():
                flags = int(node.ignore_case) | int(node.terms) << 1
                return self.add(
                    "compare", node, a, b, node.is_typed, number=tree.COMPARISONS[node.operator], flags=flags
                )
            case tree.Cast():
                return self.add("cast", node, a, flags=tree.CASTS[node.type])
            case tree.Load():
                return self.add("load", node, a, optional_b, flags=not node.is_followed)
            case tree.Assign():
                return self.add("assign", node, a, number=self.scope[node.name])
            case tree.Jump():
                return self.add("jump", node, a, number=self.labels.index(node.name))
            case tree.Mark():
                return self.add("mark", node, a, optional_b, flags=tree.MARKS[node.kind])
        return self.add(_PLAIN[type(node)], node, a, b, c)

    def literal(self, node: tree.Literal) -> int:
        """Write a constant. A 64-bit number is split over the slots `a` and `b`, low half first."""
        value = node.value
        if value is None:
            return self.add("null", node)
        if isinstance(value, bool):
            return self.add("bool", node, int(value))
        if isinstance(value, str):
            return self.add("text", node, self.text(value))
        if isinstance(value, Decimal):
            sign, digits, exponent = value.as_tuple()
            mantissa = int("".join(map(str, digits))) * (-1 if sign else 1)
            if isinstance(exponent, int) and -DECIMAL_DIGITS <= exponent <= 0 and len(digits) <= DECIMAL_DIGITS:
                return self.add("decimal", node, mantissa & 0xFFFFFFFF, mantissa >> 32 & 0xFFFFFFFF, -exponent)
            value = float(value)
        if isinstance(value, int) and INTEGER_MIN <= value <= INTEGER_MAX:
            return self.add("integer", node, value & 0xFFFFFFFF, value >> 32 & 0xFFFFFFFF)
        return self.add("double", node, *struct.unpack("<II", struct.pack("<d", float(value))))

    def listed(self, node: tree.Record | tree.Array | tree.Call | tree.Block | tree.Invoke, depth: int) -> int:
        """Write a node that has a variable number of operands, which go into the words."""
        if isinstance(node, tree.Record):
            words = []
            for name, child in node.fields:
                words += [self.text(name), self.write(child, depth + 1)]
            shape = self.shapes.setdefault(tuple(words[::2]), len(self.shapes))
            if tuple(name for name, _ in node.fields) in ORDERED_RECORDS:
                shape |= ORDERED_SHAPE
            return self.add("record", node, self.list(words)[0], len(node.fields), shape)
        children = node.items if isinstance(node, tree.Array | tree.Block) else node.arguments
        operands = [self.write(child, depth + 1) for child in children]
        start, count = self.list(operands)
        if isinstance(node, tree.Array | tree.Block):
            return self.add("array" if isinstance(node, tree.Array) else "block", node, start, count)
        if isinstance(node, tree.Invoke):
            self.invoked.append((len(self.nodes), node.routine))
            return self.add("invoke", node, start, count, flags=node.routine.is_constant)
        number = FUNCTIONS[node.function][0]
        return self.add("call", node, start, count, number=number, flags=int(node.ignore_case) | int(node.terms) << 1)

    def sequence(self, node: tree.Sequence, depth: int) -> int:
        source = self.write(node.source, depth + 1)
        bound = self.bind(node.parameters)
        body = NO_OPERAND if node.body is None else self.write(node.body, depth + 1)
        second = NO_OPERAND if node.second is None else self.write(node.second, depth + 1)
        self.leave(bound)
        flags = tree.SEQUENCES[node.function]
        return self.add("sequence", node, source, body, second, number=bound.first_variable, flags=flags)

    def stage(self, node: Stage, depth: int) -> int:
        if isinstance(node, tree.Output):
            words = []
            for name, child in node.fields:
                number = self.fields.setdefault(name, len(self.fields))
                words += [number, self.write(child, depth + 1)]
            return self.add("output", node, self.list(words)[0], len(node.fields))
        if isinstance(node, tree.Filter):
            condition = self.write(node.condition, depth + 1)
            return self.add("filter", node, condition, self.write(node.next, depth + 1))
        names = (node.name,) if isinstance(node, tree.Let) else (node.name, node.index_name)
        value = self.write(node.value if isinstance(node, tree.Let) else node.source, depth + 1)
        bound = self.bind(names)
        following = self.write(node.next, depth + 1)
        self.leave(bound)
        return self.add(
            "let" if isinstance(node, tree.Let) else "each", node, value, following, number=bound.first_variable
        )

    def finish(self, root: int) -> bytes:
        """Assemble the bytes of the program, whose top node has the index `root`."""
        words = [self.text(name) for name in self.fields]
        offsets_and_sizes = []
        pool = bytearray()
        for text in self.texts:
            encoded = text.encode("utf-8", "surrogatepass")
            offsets_and_sizes += [len(pool), len(encoded)]
            pool += encoded
        header = HEADER.pack(
            b"PXP1", len(self.nodes), len(words) + len(self.words), len(self.texts), len(pool), self.variables,
            len(self.fields), root,
        )  # fmt: skip
        nodes = b"".join(_moved(node, len(words)) for node in self.nodes)
        words += self.words
        lists = struct.pack(f"<{len(words)}I", *words)
        return b"".join((header, nodes, lists, struct.pack(f"<{len(offsets_and_sizes)}I", *offsets_and_sizes), pool))


def _moved(node: bytes, words: int) -> bytes:
    """Return a packed node with the start of its list, if it has one, shifted by `words`."""
    operation, flags, number, a, b, c, position = NODE.unpack(node)
    if operation not in _LISTED:
        return node
    return NODE.pack(operation, flags, number, a + words, b, c, position)


_LISTED = {OPERATIONS[name][0] for name in ("record", "array", "call", "output", "block", "invoke")}
_PLAIN: dict[type, str] = {
    tree.Index: "index",
    tree.Metadata: "metadata",
    tree.DocumentId: "id",
    tree.Not: "not",
    tree.Negate: "negate",
    tree.And: "and",
    tree.Or: "or",
    tree.Conditional: "conditional",
    tree.Coalesce: "coalesce",
    tree.Repeat: "repeat",
}

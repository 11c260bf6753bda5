"""Turns the chain of LINQ methods that makes up a map or a reduce into stages of `pynori.expr`.

A *stage* is one step of a pipeline that handles items one at a time: Let, Filter, Each, or the final Output. Each
method of the chain adds stages, and yields the *current item*, which the next method's lambda receives.

The current item is an expression or a known object (see scope.py). A known object is never built at run time: its
computed members become variables. So a chain of `Select`s through anonymous objects costs nothing. A method that needs
all items at once, such as GroupBy, cannot be a stage, and works on a list instead.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice

from pynori_core.expressions import Program

from pynori.expr import tree
from pynori.expr.compile import compile
from pynori.expr.tree import Expression, Literal, Member, Stage, Variable
from pynori.limits import LINQ_NODES_MAX
from pynori.linq import ast, functions
from pynori.linq.clauses import as_methods
from pynori.linq.helpers import HelperLowering
from pynori.linq.scope import Closure, Known, Option, Value
from pynori.linq.shapes import shapes_of


@dataclass(frozen=True, slots=True)
class Step:
    """One method of a chain."""

    method: str
    arguments: Sequence[Value]
    place: ast.Place

    @property
    def is_stage(self) -> bool:
        """Whether it takes the items one by one."""
        match self.method, self.arguments:
            case ("Select" | "Where" | "SelectMany", (Closure(node),)) | ("SelectMany", (Closure(node), _)):
                return len(node.parameters) == 1
        return self.method == "Boost"

    @property
    def result_place(self) -> ast.Place:
        last = self.arguments[-1] if self.arguments else None
        return last.node.body.place if isinstance(last, Closure) else self.place


class ChainLowering(HelperLowering):
    """Adds chains of methods to the lowering. Each item of `stages` builds a stage, given the one that follows it."""

    def __init__(self, text: str, property_name: str, assemblies: Collection[str], sources: Mapping[str, str]) -> None:
        super().__init__(text, property_name, assemblies, sources)
        self.stages: list[Callable[[Stage], Stage]] = []

    def chain(self, node: ast.Expression) -> tuple[ast.Expression, list[Step]]:
        """Split a definition into the expression that it begins with, such as `docs.Orders`, and
        its methods in order.
        """
        steps: list[Step] = []
        while True:
            match node:
                case ast.Query():
                    node = as_methods(node)
                case ast.CastTo():
                    node = node.operand
                case ast.Invocation(ast.Access(target, method), arguments, place):
                    if isinstance(target, ast.Name) and target.name in functions.EXTENSION_CLASSES and arguments:
                        target, arguments = arguments[0], arguments[1:]
                    if method not in functions.SAME:
                        steps.append(Step(method, self.arguments(arguments, {}), place))
                    node = target
                case _:
                    return node, steps[::-1]

    def over_list(self, items: Expression, steps: Sequence[Step]) -> Expression:
        """Apply the methods to a whole list, and return the expression for the resulting list."""
        for step in steps:
            items = self.force(self.method(step.method, items, step.arguments, step.place))
        return items

    def over_item(self, current: Value, steps: Sequence[Step]) -> Value:
        """Add the stages of methods that take items one by one; returns the last current item."""
        for step in steps:
            current = self.stage(step, self.let("item", current))
        return current

    def stage(self, step: Step, current: Value) -> Value:
        """Add the stages of one Select, Where, SelectMany or Boost, and return the new current item."""
        if step.method == "Boost":
            return self.method("Boost", current, step.arguments, step.place)
        lambda_result = self.apply(step.arguments[0], step.place, current)
        if step.method == "Select":
            return lambda_result
        if step.method == "Where":
            self.filter(self.force(lambda_result), step.place)
            return current
        item = self.add_each_stage("item", self.force(lambda_result), step.place)
        return self.apply(step.arguments[1], step.place, current, item) if step.arguments[1:] else item

    def let(self, name: str, value: Value) -> Value:
        """Add a Let stage that computes a value once, and return its variable.

        A known object gets one for each member.
        """
        if isinstance(value, Known):
            self.count_node(value.place)
            return Known({member: self.let(member, inner) for member, inner in value.members.items()}, value.place)
        if isinstance(value, Variable | Option):
            return value
        variable_name = self.unique_name(name)
        computed = self.force(value)
        if self.is_string(computed):
            self.strings.add(variable_name)
        self.stages.append(lambda following: tree.Let(variable_name, computed, following, computed.position))
        return Variable(variable_name, computed.position)

    def filter(self, condition: Expression, place: ast.Place) -> None:
        self.stages.append(lambda following: tree.Filter(condition, following, place.position))

    def add_each_stage(self, name: str, source: Expression, place: ast.Place) -> Variable:
        """Add an Each stage, which runs the following stages for every item of `source`. Return the item's variable."""
        variable_name = self.unique_name(name)
        self.stages.append(lambda following: tree.Each(variable_name, source, following, "", place.position))
        return Variable(variable_name, place.position)

    def finish(self, value: Value, place: ast.Place) -> tuple[tuple[str, ...], Stage]:
        """End the stages with the output of `value` as an entry.

        Return the names of its fields, and the first stage.
        """
        if not isinstance(value, Known):
            entry = self.force(self.let("entry", value))
            self.filter(tree.Compare("!=", entry, Literal(None)), place)
            value = Known({name: Member(entry, name) for name in self.fields_of(entry, place)}, place)
        if not value.members:
            self.fail("an index must have at least one field, got an empty 'new { }'", place)
        output = tuple((name, self.force(inner)) for name, inner in value.members.items())
        return tuple(value.members), self.link_stages(tree.Output(output, place.position), place)

    def fields_of(self, entry: Expression, place: ast.Place) -> tuple[str, ...]:
        """Return the field names of an entry, from the `new { }` expressions that may have created it."""
        shapes = shapes_of(entry, self.link_stages(tree.Output((("", entry),)), place))
        object_shapes = sorted(shape for shape in shapes if shape)
        if not object_shapes or len(object_shapes) < len(shapes):
            self.fail("a map or reduce must end with 'new { }', which lists the fields of the index", place)
        if len({frozenset(shape) for shape in object_shapes}) > 1:
            self.fail("all entries of an index must have the same fields", place)
        return object_shapes[0]

    def link_stages(self, stage: Stage, place: ast.Place) -> Stage:
        """Link the stages so far into a pipeline that ends with this one, and return its first stage."""
        for wrap in reversed(self.stages):
            stage = wrap(stage)
        self.check_size(stage, place)
        return stage

    def check_size(self, node: tree.Node, place: ast.Place) -> None:
        """Raise CompilationError if a tree has more than LINQ_NODES_MAX nodes."""
        if any(islice(tree.walk(node), LINQ_NODES_MAX, None)):
            self.too_large(place)

    def compile(self, stages: tree.Node, place: ast.Place) -> Program:
        try:
            return compile(stages)
        except ValueError as error:
            self.fail(str(error), place)

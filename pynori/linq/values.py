"""Lowers C# expressions to those of `pynori.expr`: it resolves names, and translates operators and calls.

`ValueLowering.lower` dispatches on the type of the node, by the table `_LOWER` at the end of this file. Most methods of
the class therefore handle one kind of node, and are named after it.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Final, cast

from pynori.expr import regex, tree
from pynori.expr.tree import Expression, Literal, Variable
from pynori.limits import EXPRESSION_DEPTH_MAX, LINQ_DEPTH_MAX
from pynori.linq import ast, functions, library
from pynori.linq.calls import (
    COUNT_FIELD,
    FIELD_OPTIONS,
    CallLowering,
    compare_exchange_value,
    in_library,
    is_document_path,
)
from pynori.linq.clauses import as_methods
from pynori.linq.scope import Closure, Environment, Known, Option, Value

__all__ = ["COUNT_FIELD", "Environment", "Known", "Value", "ValueLowering", "compare_exchange_value"]

# The parameters of CreateField, whose arguments may have names, by their positions.
FIELD_PARAMETERS: Final = {"name": 0, "value": 1, "stored": 2, "options": 2, "analyzed": 3}


def method_as_lambda(method: ast.Access) -> Closure:
    """Wrap a method that is passed as a value, like `int.Parse` in `Select(int.Parse)`, in a lambda."""
    call = ast.Invocation(method, (ast.Name("$x", method.place),), method.place)
    return Closure(ast.Lambda(("$x",), call, method.place), {})


class ValueLowering(CallLowering):
    """Adds operators, names, casts and `new` to the lowering."""

    def __init__(self, text: str, property_name: str, assemblies: Collection[str]) -> None:
        super().__init__(text, property_name)
        self.assemblies = assemblies
        self.depth = 0
        self.strings: set[str] = set()  # variables that C# knows to be strings

    def is_typed(self, environment: Environment) -> bool:
        """Whether this is the code of a helper method."""
        return False

    def is_string(self, value: Value) -> bool:
        """Return whether a value would be statically a string in C#.

        Such a string is compared by culture, while the dynamic value of a document is compared by its bytes.
        """
        match value:
            case Literal(str()) | tree.Cast("string") | tree.Call() | tree.Arithmetic("+"):
                return True
        return isinstance(value, Variable) and value.name in self.strings

    def lower(self, node: ast.Expression, environment: Environment) -> Value:
        self.count_node(node.place)
        self.depth += 1
        if self.depth > EXPRESSION_DEPTH_MAX:
            self.fail(f"the expression is nested deeper than {EXPRESSION_DEPTH_MAX} levels", node.place)
        lowered: Value = getattr(self, _LOWER[type(node)])(node, environment)
        self.depth -= 1
        return lowered

    def name(self, node: ast.Name, environment: Environment) -> Value:
        binding = environment.get(node.name)
        if binding is None and node.name == "docs":
            self.fail("a map reads one document at a time; use LoadDocument to reach another", node.place)
        if binding is None:
            self.fail(f"the name '{node.name}' does not exist here", node.place)
        return Variable(binding.name, node.place.position) if isinstance(binding, Variable) else binding

    def constant(self, node: ast.Constant, environment: Environment) -> Value:
        return Literal(node.value, node.place.position)

    def access(self, node: ast.Access, environment: Environment) -> Value:
        """Lower `a.b`: a property of a value, or an option, constant or method of a class."""
        class_ = class_of(node.target, environment)
        if class_ is None:
            return self.property_of(self.lower(node.target, environment), node.name, node.place)
        path = f"{class_}.{node.name}"
        if path in functions.OPTIONS:
            return Option(*functions.OPTIONS[path])
        if node.name in ("Now", "UtcNow", "Today"):
            self.fail(f"Cannot use {path} during a map or reduce phase: entries depend on documents alone", node.place)
        if path not in functions.CONSTANTS and (path in library.NAMES or path in functions.STATIC):
            return method_as_lambda(node)
        if path not in functions.CONSTANTS:
            self.fail(f"'{path}' is not supported", node.place)
        if class_ == "TimeZoneInfo":
            self.made_classes.add(class_)
        return functions.CONSTANTS[path]

    def item(self, node: ast.Item, environment: Environment) -> Value:
        target = self.value(node.target, environment)
        key = self.value(node.key, environment)
        return tree.Index(target, key, node.place.position)

    def unary(self, node: ast.Unary, environment: Environment) -> Value:
        operand = self.value(node.operand, environment)
        if node.operator == "+":
            return operand
        if node.operator == "~":
            return tree.Arithmetic("^", operand, Literal(-1), node.place.position)
        if node.operator == "-" and operand == Literal(1 << 63):
            return functions.CONSTANTS["Int64.MinValue"]
        return (tree.Not if node.operator == "!" else tree.Negate)(operand, node.place.position)

    def binary(self, node: ast.Binary, environment: Environment) -> Value:
        sides = self.lower(node.left, environment), self.lower(node.right, environment)
        match sides:
            case Option(kind, int(flags)), Option(other, int(more)) if node.operator == "|" and kind == other:
                return Option(kind, flags | more)
        left, right = map(self.force, sides)
        position = node.place.position
        is_typed = self.is_typed(environment)
        if node.operator in tree.ARITHMETIC:
            if node.operator in ("/", "%") and isinstance(left, Literal) and type(left.value) is int:
                # Dividing an integer literal by a missing value has to fail, as in C#, which converts that value to the
                # int 0.
                right = tree.Coalesce(right, Literal(0), position)
            # As in RavenDB, `Price - Discount` is the price where a document has no discount.
            missing_is_zero = node.operator in "+-*" and isinstance(right, tree.Member) and not in_library(environment)
            return tree.Arithmetic(node.operator, left, right, position, missing_is_zero and not is_typed, is_typed)
        if node.operator in tree.COMPARISONS:
            return tree.Compare(node.operator, left, right, position=position, is_typed=is_typed)
        node_classes: dict[str, type[tree.And] | type[tree.Or] | type[tree.Coalesce]]
        node_classes = {"&&": tree.And, "||": tree.Or, "??": tree.Coalesce}
        return node_classes[node.operator](left, right, position)

    def ternary(self, node: ast.Ternary, environment: Environment) -> Value:
        cases = []
        rest = cast("ast.Expression", node)
        while isinstance(rest, ast.Ternary):
            cases.append((self.value(rest.test, environment), self.value(rest.yes, environment)))
            rest = rest.no
        return self.choice(cases, self.value(rest, environment), node.place, LINQ_DEPTH_MAX)

    def choice(
        self,
        cases: Sequence[tuple[Expression, Expression]],
        otherwise: Expression,
        place: ast.Place,
        nested_max: int = 4,
    ) -> Expression:
        """Return the expression for the value of the first case whose condition holds.

        More than `nested_max` cases become a flat block with jumps, to keep the tree shallow.
        """
        if len(cases) > nested_max:
            label = self.unique_name("$chosen")
            tests = (tree.Conditional(test, tree.Jump(label, value), Literal(None)) for test, value in cases)
            return tree.Label(label, tree.Block((*tests, otherwise)), place.position)
        for test, value in reversed(cases):
            otherwise = tree.Conditional(test, value, otherwise, place.position)
        return otherwise

    def cast(self, node: ast.CastTo, environment: Environment) -> Value:
        type_ = functions.CASTS.get(node.type)
        if type_ is None:
            return self.lower(node.operand, environment)
        operand = self.value(node.operand, environment)
        if isinstance(operand, Literal) and (type_, type(operand.value)) in (("integer", int), ("string", str)):
            return operand
        if not (node.is_nullable or type_ in ("string", "double") or in_library(environment)):
            operand = tree.Coalesce(operand, functions.DEFAULTS[node.type])
        return tree.Cast(type_, operand, node.place.position)

    def default(self, node: ast.Default, environment: Environment) -> Value:
        return functions.DEFAULTS.get(node.type, Literal(None))

    def new_object(self, node: ast.NewObject, environment: Environment) -> Value:
        return Known({name: self.lower(value, environment) for name, value in node.members}, node.place)

    def new_array(self, node: ast.NewArray, environment: Environment) -> Value:
        return tree.Array(tuple(self.value(item, environment) for item in node.items), node.place.position)

    def new_instance(self, node: ast.NewInstance, environment: Environment) -> Value:
        name = functions.short_name(node.type)
        arguments = self.arguments(node.arguments, environment)
        if name in functions.COLLECTIONS and len(arguments) <= 1 and not isinstance(node.initializer, ast.NewObject):
            values = self.plain_arguments(f"new {name}", arguments, node.place)
            items: Expression = self.value(node.initializer, environment) if node.initializer else tree.Array(())
            # The argument is the initial items, unless it is an integer. That is a capacity, which is ignored.
            if values and not (isinstance(values[0], Literal) and isinstance(values[0].value, int)):
                items = tree.Call("concat", (values[0], items), position=node.place.position)
            return self.method(functions.COLLECTIONS[name], items, (), node.place)
        if name == "CreateFieldOptions" and not arguments:
            members = node.initializer.members if isinstance(node.initializer, ast.NewObject) else ()
            if not {member for member, _ in members} <= FIELD_OPTIONS:
                self.fail(f"CreateFieldOptions has only the members {', '.join(sorted(FIELD_OPTIONS))}", node.place)
            return self.lower(ast.NewObject(members, node.place), environment)
        if node.initializer is not None:
            self.fail(f"'new {node.type} {{ }}' is not supported; use 'new {{ }}'", node.initializer.place)
        if name == "Regex":
            return self.regex(arguments, node.place)
        if name == "MatchEvaluator" and len(arguments) == 1:
            return arguments[0]
        if name == "CultureInfo":
            return self.culture(arguments, node.place)
        if name.endswith("?") and len(arguments) <= 1:
            return arguments[0] if arguments else Literal(None)
        if name in functions.DEFAULTS and not arguments:
            return functions.DEFAULTS[name]
        expanded = self.from_library(f"new {functions.CLASSES.get(name, name)}", arguments, node.place)
        if expanded is None:
            self.fail(f"'new {node.type}' with {len(arguments)} arguments is not supported", node.place)
        return expanded

    def type_of(self, node: ast.TypeOf, environment: Environment) -> Value:
        namespace, _, name = node.type.rpartition(".")
        if not any(namespace == assembly or namespace.startswith(assembly + ".") for assembly in self.assemblies):
            self.fail(f"the type '{node.type}' is unknown: AdditionalAssemblies lacks its namespace", node.place)
        names = {"Name": Literal(name), "FullName": Literal(node.type)}
        return Known(dict(names), node.place)

    def lambda_(self, node: ast.Lambda, environment: Environment) -> Value:
        return Closure(node, environment)

    def named(self, node: ast.Named, environment: Environment) -> Value:
        self.fail(f"the named argument '{node.name}' is not supported; pass it by position", node.place)

    def query(self, node: ast.Query, environment: Environment) -> Value:
        return self.lower(as_methods(node), environment)

    # ---- calls

    def arguments(self, nodes: tuple[ast.Expression, ...], environment: Environment) -> list[Value]:
        """Lower the arguments of a call, and drop those that have no effect, such as the invariant culture."""
        values = [self.lower(node, environment) for node in nodes]
        return [value for value in values if not (isinstance(value, Option) and value.kind == functions.IGNORED)]

    def invocation(self, node: ast.Invocation, environment: Environment) -> Value:
        """Lower a call, which is of a function, of a static method, or of a method of a value."""
        function = node.function
        assert isinstance(function, ast.Name | ast.Access), "the parser lets nothing else be called"
        if isinstance(function, ast.Name) or path_of(function.target) == ["this"]:
            return self.function_call(function.name, node, environment)
        class_ = class_of(function.target, environment)
        if (class_, function.name) == ("String", "Compare") and node.arguments[2:]:
            comparison = self.lower(node.arguments[-1], environment)
            if isinstance(comparison, Option) and str(comparison.value).startswith("Ordinal"):
                function = replace(function, name="CompareOrdinal")
        if class_ is not None:
            return self.static_method(class_, function.name, self.arguments(node.arguments, environment), node.place)
        target = self.lower(function.target, environment)
        if function.name == "GetValueOrDefault" and node.type_argument:
            self.fail("'GetValueOrDefault' of a dictionary is not supported; use [key] ?? value", node.place)
        return self.method_call(function, target, self.arguments(node.arguments, environment), environment)

    def method_call(
        self, function: ast.Access, target: Value, arguments: Sequence[Value], environment: Environment
    ) -> Value:
        """A method of a value, with the meaning that the type of the value gives to its name."""
        name, place = function.name, function.place
        if in_library(environment):
            return self.method(name, target, arguments, place)
        may_be_version = "Version" in self.instance_classes and not is_document_path(target)
        is_plain_to_string = name == "ToString" and not any(map(_is_format, arguments))
        if may_be_version and is_plain_to_string:
            as_version = self.from_library("version ToString", [target, *arguments], place)
            return as_version or self.method(name, target, arguments, place)
        if name == "CompareTo" and self.is_string(target) and len(arguments) == 1:
            return self.static_method("String", "Compare", [target, *arguments], place)
        return self.of_regex(name, target, arguments, place) or self.method(name, target, arguments, place)

    def of_regex(self, name: str, target: Value, arguments: Sequence[Value], place: ast.Place) -> Value | None:
        """Lower a method of a Regex or a Match, or return None if the call cannot be one.

        Strings also have Replace and Split, so for those the target is tested at run time.
        """
        if not self.has_regex or not isinstance(target, tree.NODES):
            return None
        is_code = isinstance(target, Literal) and str(target.value).endswith(regex.END)
        if is_code or name not in ("Replace", "Split") or any(isinstance(operand, Closure) for operand in arguments):
            return self.from_library(f"regex {name}", [target, *arguments], place)
        expected_count = 2 if name == "Replace" else 1
        if len(arguments) != expected_count or not all(isinstance(operand, tree.NODES) for operand in arguments):
            return None
        computed = {self.unique_name("given"): self.force(operand) for operand in (target, *arguments)}
        receiver, *rest = map(Variable, computed)
        is_regex = tree.Call("ends_with", (receiver, Literal(regex.END)), terms=True)
        as_regex = self.force(self.from_library(f"regex {name}", [receiver, *rest], place) or Literal(None))
        otherwise = self.from_library(f"helper {name}", [receiver, *rest], place) or self.method(
            name, receiver, rest, place
        )
        return self.with_bindings(computed, tree.Conditional(is_regex, as_regex, self.force(otherwise)), place)

    def function_call(self, name: str, node: ast.Invocation, environment: Environment) -> Value:
        """Lower a call without a class: `nameof`, a lambda in a variable, or an index function."""
        nodes = _by_position(node) if name == "CreateField" else node.arguments
        if name == "nameof" and len(nodes) == 1 and isinstance(nodes[0], ast.Name | ast.Access):
            return Literal(nodes[0].name, node.place.position)
        arguments = self.arguments(nodes, environment)
        if isinstance(environment.get(name), Closure):
            return self.apply(environment[name], node.place, *arguments)
        return self.index_function(name, arguments, node.type_argument, node.place)


def _is_format(argument: Value) -> bool:
    """Whether an argument of ToString is anything but a number of parts, as a Version takes it."""
    return not (isinstance(argument, Literal) and type(argument.value) is int)


def _by_position(call: ast.Invocation) -> tuple[ast.Expression, ...]:
    """Return the arguments of CreateField in the order of its parameters, with null for any that is skipped."""
    by_position: dict[int, ast.Expression] = {}
    for position, argument in enumerate(call.arguments):
        if isinstance(argument, ast.Named) and argument.name in FIELD_PARAMETERS:
            by_position[FIELD_PARAMETERS[argument.name]] = argument.value
        else:
            by_position[position] = argument
    if len(by_position) < len(call.arguments):
        return call.arguments
    return tuple(
        by_position.get(position, ast.Constant(None, call.place))
        for position in range(max(by_position, default=-1) + 1)
    )


def path_of(node: ast.Expression) -> list[str]:
    """Return ["a", "b", "c"] for the expression `a.b.c`, and [] for any other kind of expression."""
    names: list[str] = []
    while isinstance(node, ast.Access):
        names.append(node.name)
        node = node.target
    return [node.name, *reversed(names)] if isinstance(node, ast.Name) else []


def class_of(node: ast.Expression, environment: Environment) -> str | None:
    """The class that an expression names, with its name space or without. Variables hide classes."""
    path = path_of(node)
    if not path or path[0] in environment:
        return None
    if path[-1] == "Calendar" and ".".join(path[-3:-1]) in functions.OPTIONS:
        return "Calendar"
    if len(path) == 1 or path[:-1] == ["this"]:
        return functions.CLASSES.get(path[-1])
    is_in_namespace = path[0] in functions.NAMESPACE_ROOTS and functions.CLASSES.keys().isdisjoint(path[:-1])
    return path[-1] if is_in_namespace else None


# The method for each kind of node; those of statements are in bodies.py.
_LOWER: Final[dict[type, str]] = {
    ast.Name: "name",
    ast.Constant: "constant",
    ast.Access: "access",
    ast.Item: "item",
    ast.Invocation: "invocation",
    ast.Lambda: "lambda_",
    ast.NewObject: "new_object",
    ast.NewArray: "new_array",
    ast.NewInstance: "new_instance",
    ast.Unary: "unary",
    ast.Binary: "binary",
    ast.Ternary: "ternary",
    ast.CastTo: "cast",
    ast.Default: "default",
    ast.Named: "named",
    ast.TypeOf: "type_of",
    ast.Query: "query",
    ast.Block: "block",
    ast.Body: "body",
    ast.Discard: "discard",
    ast.Declaration: "declaration",
    ast.Assignment: "assignment",
    ast.Out: "out",
    ast.If: "if_",
    ast.Switch: "switch",
    ast.Loop: "loop_",
    ast.ForEach: "for_each",
    ast.Leave: "leave",
}

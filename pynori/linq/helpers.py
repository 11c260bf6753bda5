"""Lowers the uses of *helper* code: the static methods and fields in the AdditionalSources of an index.

Each member that a definition uses becomes one routine of `pynori.expr`. Built-in names take precedence, apart from the
OVERRIDABLE ones in functions.py, so adding sources does not change a definition that does not need them.

Code within a helper is closer to real C# than a map is: its collections can be modified, and strings are ordered by the
invariant culture. `is_typed` tells which kind of code is being lowered.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from typing import Final, cast

from pynori.errors import CompilationError
from pynori.expr import tree
from pynori.expr.fold import fold
from pynori.expr.tree import Assign, Block, Call, Expression, Literal, Variable
from pynori.linq import ast, functions, library
from pynori.linq.bodies import BodyLowering, Frame
from pynori.linq.calls import in_library
from pynori.linq.scope import Closure, Environment, Option, Value
from pynori.linq.sources import Member, Sources
from pynori.linq.statements import item_type, plain_type
from pynori.linq.values import class_of, method_as_lambda, path_of

FIELD: Final = "a field"  # the kind of Option that stands for a field of the helper's own class
# The classes that can be changed, and their MutableKind in the engine.
MUTABLE: Final = {"List": 0, "Collection": 0, "ArrayList": 0, "HashSet": 1, "Dictionary": 2, "StringBuilder": 3}


class HelperLowering(BodyLowering):
    """Adds the members of the additional sources to the lowering."""

    def __init__(self, text: str, property_name: str, assemblies: Collection[str], sources: Mapping[str, str]) -> None:
        super().__init__(text, property_name, assemblies)
        self.types = {}
        self.sources = Sources(sources)
        self.has_regex |= self.sources.mention("Regex")
        for source in sources.values():
            self.note_instances(source)
        self.routines: dict[Member, tree.Routine] = {}
        self.constants: dict[Member, Value] = {}
        self.waiting: list[Member] = []  # The methods that are called, but whose bodies have not been lowered yet.
        self.discarded: ast.Expression | None = None  # the expression that is a whole statement

    def is_typed(self, environment: Environment) -> bool:
        return self.frame is not None and not in_library(environment)

    # ---- routines

    @contextmanager
    def inside(self, member: Member) -> Iterator[dict[str, Value]]:
        """Switch to a member's source, so that errors refer to it, and yield an environment with its class's fields."""
        outer = self.text, self.property_name, self.origin, self.frame, self.depth
        self.text = member.parser.text
        self.property_name = "AdditionalSources"
        self.origin = member.parser.origin
        try:
            fields = (sibling.name for sibling in self.sources.of_class(member.class_) if not sibling.is_method)
            yield {name: Option(FIELD, member.class_) for name in fields}
        finally:
            self.text, self.property_name, self.origin, self.frame, self.depth = outer

    def lower_member(self, member: Member) -> None:
        """Lower the body of a method, or the initial value of a field, into the member's routine."""
        routine = self.routines[member]
        with self.inside(member) as environment:
            body, assigned = member.body()
            self.frame = Frame(routine, member.class_, assigned)
            self.depth = 0
            for parameter in member.parameters:
                self.declare(parameter.name, parameter.type, environment)
            if member.is_field:
                value = self.lower(body, environment)
                if not isinstance(value, Option):
                    routine.body = value = self.converted(cast("Expression", fold(self.force(value))), member.type)
                # A constant is inlined where it is used. Any other value is computed by the routine.
                self.constants[member] = value if isinstance(value, Literal | Option) else tree.Invoke(routine, ())
                return
            routine.body = self.lower_function_body(body, member.type, environment)
            if items := self.frame.yields:  # A method with `yield return` collects the items in a list, and returns it.
                empty = Call("mutable", (Literal(None), Literal(MUTABLE["List"])))
                routine.body = Block((Assign(items.name, empty), routine.body, items))

    def invoke(self, member: Member, arguments: tuple[Expression, ...], place: ast.Place) -> Value:
        """Return the expression that calls a method or reads a field, creating its routine on first use.

        A method that another helper calls is queued in `waiting`, and lowered when the outermost call is reached again.
        This keeps the lowering's recursion shallow.
        """
        if member not in self.routines:
            self.routines[member] = tree.Routine(f"{member.class_}.{member.name}", is_constant=member.is_field)
            if member.is_field:
                self.sources.check_no_constructor(member.class_)
                self.lower_member(member)
            else:
                self.waiting.append(member)
        while self.frame is None and self.waiting:
            self.lower_member(self.waiting.pop())
        return self.constants.get(member) or tree.Invoke(self.routines[member], arguments, place.position)

    def call(self, candidates: Sequence[Member], arguments: Sequence[Value], place: ast.Place) -> Value:
        """Choose the overload that takes this number of arguments, and lower the call to it."""
        name = f"{candidates[0].class_}.{candidates[0].name}"
        fitting = [overload for overload in candidates if overload.takes(len(arguments))]
        fitting = [overload for overload in fitting if len(overload.parameters) == len(arguments)] or fitting
        if not fitting:
            self.fail(f"'{name}' does not take {len(arguments)} arguments", place)
        if len(fitting) > 1:
            self.fail(f"several methods '{name}' take {len(arguments)} arguments; give them different names", place)
        (member,) = fitting
        argument_values = self.plain_arguments(name, arguments, place)
        passed = []
        for number, parameter in enumerate(member.parameters):
            if parameter.modifier == "params":
                value = self.flat_array(argument_values[number:], place)
            elif number < len(argument_values):
                value = argument_values[number]
            else:
                with self.inside(member) as environment:
                    value = self.value(cast("ast.Expression", parameter.default), environment)
            passed.append(self.convert_argument(value, parameter.type, place))
        return self.invoke(member, tuple(passed), place)

    def flat_array(self, given: tuple[Expression, ...], place: ast.Place) -> Expression:
        """Return the array for a `params` parameter. A single argument that is an array is passed as it is."""
        array = tree.Array(given, place.position)
        return Call("flat", (array,), position=place.position) if len(given) == 1 else array

    def convert_argument(self, value: Expression, type_: str, place: ast.Place) -> Expression:
        """Convert an argument to its parameter's type.

        The items of a list of doubles or decimals are converted too, since a document may store them as integers.
        """
        type_of_items = item_type(type_)
        is_fractional = functions.CASTS.get(type_of_items.removesuffix("?")) in ("double", "decimal")
        if self.frame is None and is_fractional and "," not in type_:
            collection, item = Variable(self.unique_name("items")), Variable(self.unique_name("item"))
            converted_items = tree.Sequence(
                "select", collection, (item.name, "", ""), self.converted(item, type_of_items)
            )
            converted_or_null = tree.Conditional(
                tree.Compare("==", collection, Literal(None)), collection, converted_items
            )
            return self.force(self.with_bindings({collection.name: value}, converted_or_null, place))
        return self.converted(value, type_)

    # ---- names

    def helper_class(self, node: ast.Expression, environment: Environment) -> str | None:
        """The class of the sources that an expression names."""
        path = path_of(node)
        if not path or path[0] in environment or in_library(environment):
            return None
        if path[-1] in functions.CLASSES and path[-1] not in functions.OVERRIDABLE_CLASSES:
            return None
        return path[-1] if path != ["this"] and self.sources.has_class(path[-1]) else None

    def members(self, name: str, class_: str | None, *, are_methods: bool) -> list[Member]:
        """Return the methods or the fields with this name in a class.

        If `class_` is None, prefer those of the current class, and otherwise search all, as after `using static`.
        """
        in_any_class = [member for member in self.sources.named(name) if member.is_method == are_methods]
        in_class = [
            member for member in in_any_class if member.class_ == (class_ or (self.frame and self.frame.class_))
        ]
        return in_class if in_class or class_ else in_any_class

    def member_value(self, name: str, class_: str | None, place: ast.Place) -> Value | None:
        """Return the value of a field, or a lambda that calls a method, or None if there is no such member."""
        if fields := self.members(name, class_, are_methods=False):
            if len(fields) > 1:
                self.fail(f"several classes have a member '{name}'; name the class", place)
            return self.invoke(fields[0], (), place)
        if methods := self.members(name, class_, are_methods=True):
            return method_as_lambda(ast.Access(ast.Name(methods[0].class_, place), name, place))
        return None

    def name(self, node: ast.Name, environment: Environment) -> Value:
        value = environment.get(node.name)
        if value is None or (isinstance(value, Option) and value.kind == FIELD):
            value = self.member_value(node.name, str(value.value) if value else None, node.place)
            if value is not None:
                return value
        return super().name(node, environment)

    def access(self, node: ast.Access, environment: Environment) -> Value:
        if (class_ := self.helper_class(node.target, environment)) is None:
            return super().access(node, environment)
        value = self.member_value(node.name, class_, node.place)
        if value is None:
            self.fail(f"the class '{class_}' has no static member '{node.name}'", node.place)
        return value

    def type_of_value(self, node: ast.Expression, environment: Environment) -> str:
        binding = environment.get(node.name) if isinstance(node, ast.Name) else None
        if isinstance(node, ast.Name) and isinstance(binding, Option) and binding.kind == FIELD:
            return self.members(node.name, str(binding.value), are_methods=False)[0].type
        return super().type_of_value(node, environment)

    # ---- calls

    def function_call(self, name: str, node: ast.Invocation, environment: Environment) -> Value:
        """Lower a call without a class. In a map, built-in functions win. In a helper, only helpers can be called."""
        must_be_helper = self.is_typed(environment) and name != "nameof"
        is_built_in = name in functions.INDEX_FUNCTIONS or f"this.{name}" in library.NAMES or name in environment
        if not must_be_helper and (is_built_in or in_library(environment)):
            return super().function_call(name, node, environment)
        if methods := self.members(name, None, are_methods=True):
            return self.call(methods, self.arguments(node.arguments, environment), node.place)
        if must_be_helper:
            self.fail(f"the additional sources have no static method '{name}'", node.place)
        return super().function_call(name, node, environment)

    def discard(self, node: ast.Discard, environment: Environment) -> Value:
        self.discarded = node.value
        return super().discard(node, environment)

    def invocation(self, node: ast.Invocation, environment: Environment) -> Value:
        function = node.function
        if not isinstance(function, ast.Access):
            return super().invocation(node, environment)
        if (class_ := self.helper_class(function.target, environment)) is not None:
            if not (methods := self.members(function.name, class_, are_methods=True)):
                self.fail(f"the class '{class_}' has no static method '{function.name}'", node.place)
            return self.call(methods, self.arguments(node.arguments, environment), node.place)
        if node.arguments and isinstance(out := node.arguments[-1], ast.Out):
            return self.try_method(function, self.arguments(node.arguments[:-1], environment), out, environment)
        if node is self.discarded and function.name in ("Sort", "Reverse"):
            is_static = class_of(function.target, environment) == "Array"
            argument_nodes = node.arguments if is_static else (function.target, *node.arguments)
            lowered = self.from_library(
                f"in place {function.name}", self.arguments(argument_nodes, environment), node.place
            )
            return lowered or self.require_supported("", function.name, node.place)
        return super().invocation(node, environment)

    def method_call(
        self, function: ast.Access, target: Value, arguments: Sequence[Value], environment: Environment
    ) -> Value:
        """Lower a method of a value, which may be an extension method of the sources.

        An extension is tried first if its name is an overridable one, and otherwise only if the built-in method fails.
        """
        depth = self.depth
        is_built_in = isinstance(target, Literal) or any(
            isinstance(argument, Option | Closure) for argument in arguments
        )
        may_be_overridden = function.name in functions.OVERRIDABLE_METHODS and not is_built_in
        extensions = self.extensions(function.name, environment) if may_be_overridden else []
        if any(extension.takes(1 + len(arguments)) for extension in extensions):
            return self.call(extensions, [target, *arguments], function.place)
        try:
            lowered = (
                self.typed_method(function, target, arguments, environment) if self.is_typed(environment) else None
            )
            return lowered or super().method_call(function, target, arguments, environment)
        except CompilationError:
            if not (extensions := self.extensions(function.name, environment)):
                raise
        self.depth = depth
        return self.call(extensions, [target, *arguments], function.place)

    def extensions(self, name: str, environment: Environment) -> list[Member]:
        return [] if in_library(environment) else [member for member in self.sources.named(name) if member.is_extension]

    def typed_method(
        self, function: ast.Access, target: Value, arguments: Sequence[Value], environment: Environment
    ) -> Value | None:
        """Lower a method whose meaning in a helper differs from that in a map. Return None for any other."""
        name, place = function.name, function.place
        type_ = self.type_of_value(function.target, environment)
        type_of_items = item_type(type_)
        if name in ("Add", "TryAdd", "Insert") and arguments and type_of_items:
            arguments = [*arguments[:-1], self.converted(self.force(arguments[-1]), type_of_items)]
        if name == "GetValueOrDefault" and len(arguments) == 1 and plain_type(type_).endswith("Dictionary"):
            arguments = [*arguments, functions.DEFAULTS.get(type_of_items, Literal(None))]
        if name in ("OrderBy", "OrderByDescending", "ThenBy", "ThenByDescending") and len(arguments) == 1:
            key = self.closure(arguments[0], (1,), place)
            body = ast.Invocation(ast.Access(key.node.body, "$CultureKey", place), (), place)
            return self.method(name, target, [replace(key, node=replace(key.node, body=body))], place)
        regex_call = self.of_regex(name, target, arguments, place)
        return regex_call or self.from_library(f"helper {name}", [self.force(target), *arguments], place)

    def try_method(self, function: ast.Access, given: Sequence[Value], out: ast.Out, environment: Environment) -> Value:
        """Lower a call whose last argument is `out`: TryParse, Uri.TryCreate or TryGetValue. Any other is an error."""
        place = function.place
        class_ = class_of(function.target, environment)
        values = self.plain_arguments(function.name, given, place)
        if function.name == "TryParse" and class_ in functions.CASTS and len(values) == 1:
            parsed = self.from_library(f"try {class_}", values, place)
            type_ = Literal(tree.CASTS[functions.CASTS[class_]])
            return self.assign_out_argument(
                self.force(parsed or Call("try_cast", (*values, type_))), None, out, class_, environment
            )
        if (class_, function.name) in (("Uri", "TryCreate"), ("Version", "TryParse")) and len(values) == 1:
            parsed = self.from_library(f"try {class_}", values, place)
            return self.assign_out_argument(self.force(parsed or Literal(None)), None, out, "", environment)
        if function.name != "TryGetValue" or len(values) != 1:
            return self.out(out, environment)
        owner, key = Variable(self.unique_name("owner")), Variable(self.unique_name("key"))
        computed = {owner.name: self.value(function.target, environment), key.name: values[0]}
        holds = Call("contains_key", (owner, key), position=place.position)
        type_name = item_type(self.type_of_value(function.target, environment))
        value = self.assign_out_argument(tree.Index(owner, key, place.position), holds, out, type_name, environment)
        return self.with_bindings(computed, value, place)

    def new_instance(self, node: ast.NewInstance, environment: Environment) -> Value:
        """Lower `new`. In a helper, a collection or a StringBuilder becomes a value that can be modified."""
        name = functions.short_name(node.type)
        if not self.is_typed(environment) or name not in MUTABLE or isinstance(node.initializer, ast.NewObject):
            return super().new_instance(node, environment)
        arguments = self.arguments(node.arguments, environment)
        plain = [
            argument for argument in arguments if not (isinstance(argument, Option) and argument.kind == "IgnoreCase")
        ]
        initial_items = (*self.plain_arguments(f"new {name}", plain, node.place), Literal(None))[0]
        if node.initializer is not None:
            items = self.value(node.initializer, environment)
            initial_items = items if isinstance(initial_items, Literal) else Call("concat", (initial_items, items))
        ignores_case = len(plain) < len(arguments)
        return Call("mutable", (initial_items, Literal(MUTABLE[name])), ignores_case, position=node.place.position)

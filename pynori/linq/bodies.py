"""Lowers the statements of helper methods to routines of `pynori.expr`.

A *routine* is a function of the expression engine. All variables of a method, including temporary ones, are declared on
its routine. Control flow becomes Label and Jump nodes.

Each block has an *environment*, a dictionary from C# names to their values. It also holds the labels to which `break`,
`continue` and `return` jump, under names such as `$break` that C# cannot spell.

Values carry no static type at run time. So a conversion is inserted wherever C# would convert implicitly: when a value
is assigned, passed or returned.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Final, cast

from pynori.expr import tree
from pynori.expr.fold import fold
from pynori.expr.tree import Assign, Block, Call, Expression, Jump, Label, Literal, Variable
from pynori.linq import ast, functions
from pynori.linq.scope import Environment, Option, Value
from pynori.linq.statements import SUBJECT, item_type, plain_type
from pynori.linq.values import ValueLowering

NOTHING: Final = Literal(None)
# Integers that wrap around: their bits, and whether they have a sign.
_WRAPPING: Final = {
    "int": (32, True), "Int32": (32, True), "uint": (32, False), "UInt32": (32, False), "short": (16, True),
    "ushort": (16, False), "byte": (8, False),
}  # fmt: skip


@dataclass(slots=True)
class Frame:
    """The state of the method that is being lowered.

    assigned: the names that the method assigns to after their declaration.
    yields: the list that collects the values of `yield return`, if the method has any.
    """

    routine: tree.Routine
    class_: str
    assigned: set[str]
    yields: Variable | None = None


class BodyLowering(ValueLowering):
    """Adds statements to the lowering. `_LOWER` in values.py maps each kind of statement to its method here."""

    frame: Frame | None = None
    types: dict[str, str]  # The declared type of each variable of a routine, as the source spells it.

    def local(self, name: str, type_: str = "") -> Variable:
        """Declare a variable with a unique name in the current routine, and return it."""
        assert self.frame is not None, "only a helper method has statements"
        variable_name = self.unique_name(name)
        self.frame.routine.variables.append(variable_name)
        self.types[variable_name] = type_
        return Variable(variable_name)

    def with_bindings(self, computed: dict[str, Expression], body: Value, place: ast.Place) -> Value:
        """In a helper, bind the values to variables of the routine, which is simpler than the way of a map."""
        if self.frame is None or not computed:
            return super().with_bindings(computed, body, place)
        self.frame.routine.variables += computed
        return Block((*(Assign(name, value) for name, value in computed.items()), self.force(body)), place.position)

    def type_of_value(self, node: ast.Expression, environment: Environment) -> str:
        """Return the declared type of an expression that is simply a variable, or "" for anything else."""
        binding = environment.get(node.name) if isinstance(node, ast.Name) else None
        return self.types.get(binding.name, "") if isinstance(binding, Variable) else ""

    def converted(self, value: Expression, type_: str) -> Expression:
        """Return the value with the implicit conversion to a declared type, if one is needed."""
        name = plain_type(type_)
        kind = functions.CASTS.get(name.removesuffix("?"))
        if kind in (None, "string", "weekday") or (kind == "bool" and isinstance(value, tree.Compare | Literal)):
            return value
        if kind == "integer" and isinstance(value, Literal) and type(value.value) is int:
            return value
        if kind == "double" and isinstance(value, Literal) and isinstance(value.value, int | float):
            return Literal(float(value.value), value.position)
        operand = value if name.endswith("?") else tree.Coalesce(value, functions.DEFAULTS[name])
        converted: Expression = tree.Cast(str(kind), operand, value.position)
        return _with_wraparound(converted, name) if isinstance(value, tree.Arithmetic) else converted

    def cast(self, node: ast.CastTo, environment: Environment) -> Value:
        lowered = super().cast(node, environment)
        return (
            _with_wraparound(lowered, node.type)
            if self.is_typed(environment) and isinstance(lowered, tree.Cast)
            else lowered
        )

    def declare(self, name: str, type_: str, environment: Environment) -> Variable:
        """Declare a C# variable: create it in the routine, and add it to the environment."""
        variable = self.local(name, type_)
        cast("dict[str, Value]", environment)[name] = variable
        return variable

    def with_labels(self, environment: Environment, *kinds: str) -> tuple[dict[str, Value], list[str]]:
        """Return a nested environment that has a new label for each of these kinds of jump, and those labels."""
        labels = [self.unique_name(f"${kind}") for kind in kinds]
        options = {f"${kind}": Option("a label", label) for kind, label in zip(kinds, labels, strict=True)}
        return {**environment, **options}, labels

    def lower_function_body(self, body: ast.Expression, type_: str, environment: Environment) -> Expression:
        """Lower the body of a method or lambda, a block or an expression, to an expression for its return value."""
        inner, (label,) = self.with_labels(environment, "return")
        inner["$returns"] = Option("a type", type_)
        if isinstance(body, ast.Block):
            return Label(label, Block((self.value(body, inner), NOTHING)), body.place.position)
        result = self.value(ast.Discard(body, body.place) if type_ == "void" else body, inner)
        return self.converted(result, type_)

    # ---- statements

    def block(self, node: ast.Block, environment: Environment) -> Value:
        inner = dict(environment)
        return Block(tuple(self.value(statement, inner) for statement in node.statements), node.place.position)

    def body(self, node: ast.Body, environment: Environment) -> Value:
        return self.lower_function_body(node.block, "", environment)

    def discard(self, node: ast.Discard, environment: Environment) -> Value:
        return self.value(node.value, environment)

    def declaration(self, node: ast.Declaration, environment: Environment) -> Value:
        assert self.frame is not None
        assignments = []
        for name, initializer in node.variables:
            value = NOTHING if initializer is None else self.lower(initializer, environment)
            type_ = _infer_type(initializer) if node.type == "var" else node.type
            if not isinstance(value, Option):
                value = self.converted(cast("Expression", fold(self.force(value))), type_)
            if isinstance(value, Literal | Option) and initializer and name not in self.frame.assigned:
                cast("dict[str, Value]", environment)[name] = value  # so it can be a pattern or a format
            else:
                assignments.append(Assign(self.declare(name, type_, environment).name, self.force(value)))
        return Block(tuple(assignments), node.place.position)

    def if_(self, node: ast.If, environment: Environment) -> Value:
        cases = [(self.value(test, environment), self.value(body, environment)) for test, body in node.branches]
        return self.choice(cases, self.value(node.otherwise, environment), node.place)

    def switch(self, node: ast.Switch, environment: Environment) -> Value:
        subject = self.local("subject")
        assign_subject = Assign(subject.name, self.value(node.subject, environment))
        jumps = ["break"] if node.is_statement else []
        inner, labels = self.with_labels(environment, *jumps)
        inner[SUBJECT] = subject
        cases = [(self.value(test, inner), self.section(body, inner)) for test, body in node.cases]
        chosen = self.choice(cases, self.section(node.otherwise, inner), node.place)
        return Block((assign_subject, Label(labels[0], chosen) if labels else chosen), node.place.position)

    def section(self, node: ast.Expression, environment: Environment) -> Expression:
        """Lower one section of a switch.

        It gets no environment of its own, since all sections share their variables.
        """
        if isinstance(node, ast.Block):
            return Block(tuple(self.value(statement, environment) for statement in node.statements))
        return self.value(node, environment)

    def loop_(self, node: ast.Loop, environment: Environment) -> Value:
        inner, (break_label, continue_label) = self.with_labels(environment, "break", "continue")
        initializers = [self.value(statement, inner) for statement in node.first]
        test = tree.Conditional(self.value(node.condition, inner), NOTHING, Jump(break_label, NOTHING))
        body = Label(continue_label, self.value(node.body, inner))
        steps = (
            (test, body, *(self.value(statement, inner) for statement in node.steps))
            if node.tests_first
            else (body, test)
        )
        return Block(
            (*initializers, Label(break_label, tree.Repeat(Block(steps, node.place.position)))), node.place.position
        )

    def for_each(self, node: ast.ForEach, environment: Environment) -> Value:
        """Lower `foreach` as a loop that counts the items, for the effect of its body. The count is not used."""
        source = self.value(node.source, environment)
        inner, (break_label, continue_label) = self.with_labels(environment, "break", "continue")
        item = Variable(self.unique_name("item"), node.place.position)
        assign_item = Assign(self.declare(node.name, node.type, inner).name, self.converted(item, node.type))
        body = Block((assign_item, Label(continue_label, self.value(node.body, inner))))
        return Label(
            break_label, tree.Sequence("count", source, (item.name, "", ""), body, position=node.place.position)
        )

    def leave(self, node: ast.Leave, environment: Environment) -> Value:
        """Lower `return`, `break`, `continue`, `throw` or `yield return`."""
        value = NOTHING if node.value is None else self.value(node.value, environment)
        if node.kind == "throw":
            return Call("fail", (value,), position=node.place.position)
        label = environment.get(f"${node.kind}")
        return_type = cast("Option", environment["$returns"]).value
        if node.kind == "yield":
            assert self.frame is not None
            self.frame.yields = self.frame.yields or self.local("yielded")
            return Call("add", (self.frame.yields, self.converted(value, item_type(str(return_type)))))
        if not isinstance(label, Option):
            self.fail(f"'{node.kind}' must be inside a loop", node.place)
        value = self.converted(value, str(return_type)) if node.value else value
        return Jump(str(label.value), value, node.place.position)

    # ---- assignments

    def assignment(self, node: ast.Assignment, environment: Environment) -> Value:
        """Lower an assignment to a variable, to an item or to `Length`. The target's parts are evaluated once."""
        target, position = node.target, node.place.position
        if isinstance(target, ast.Name):
            if target.name == "_" and "_" not in environment:
                return self.value(node.value, environment)
            variable = self.assignable(target.name, environment, target.place)
            before, value, result = self.lower_right_side(node, variable, self.types[variable.name], environment)
            return Block((*before, Assign(variable.name, value, position), *result), position)
        if not isinstance(target, ast.Item) and not (isinstance(target, ast.Access) and target.name == "Length"):
            self.fail("only local variables, parameters and the items of collections can be assigned to", node.place)
        owner, key, new = self.local("owner"), self.local("key"), self.local("new")
        setup: list[Expression] = [Assign(owner.name, self.value(target.target, environment))]
        if isinstance(target, ast.Item):
            setup.append(Assign(key.name, self.value(target.key, environment)))
            old: Expression = tree.Index(owner, key, position)
            type_ = item_type(self.type_of_value(target.target, environment))
            store: Expression = Call("set_item", (owner, key, new), position=position)
        else:
            # Assigning to the Length of a StringBuilder truncates it.
            old = tree.Member(owner, "Length")
            type_ = "int"
            store = Call("refill", (owner, Call("substring", (owner, Literal(0), new), position=position)))
        before, value, result = self.lower_right_side(node, old, type_, environment)
        return Block((*setup, *before, Assign(new.name, value), store, *(result or [new])), position)

    def assignable(self, name: str, environment: Environment, place: ast.Place) -> Variable:
        binding = environment.get(name)
        if not (isinstance(binding, Variable) and binding.name in self.types):
            self.fail(f"only local variables and parameters can be assigned to, and '{name}' is neither", place)
        return binding

    def lower_right_side(
        self, node: ast.Assignment, old: Expression, type_: str, environment: Environment
    ) -> tuple[Sequence[Expression], Expression, Sequence[Expression]]:
        """Lower the right side of an assignment, where `old` reads the target.

        Return the statements to run first, the new value, and the expression's result if that is not the new value. The
        first and the last are empty except for a postfix `++` or `--`.
        """
        old_copies = [self.local("old")] if node.gives_old else []
        value = node.value
        if node.operator:
            value = ast.Binary(node.operator, ast.Name("$old", node.place), value, node.place)
            environment = {**environment, "$old": old}
        save_old = [Assign(copy.name, old) for copy in old_copies]
        return save_old, self.converted(self.value(value, environment), type_), old_copies

    def out(self, node: ast.Out, environment: Environment) -> Value:
        self.fail("'out' is supported only in TryGetValue, TryParse and Uri.TryCreate", node.place)

    def assign_out_argument(
        self, value: Expression, holds: Expression | None, out: ast.Out, type_: str, within: Environment
    ) -> Value:
        """Lower a method such as TryParse, which assigns `value` to its `out` argument, or the default if it is null.

        `holds` is the method's result. If it is None, the result is whether `value` is not null.
        """
        candidate = self.local("found")
        if out.type or out.name == "_":
            variable = self.declare(out.name, type_ if out.type in ("", "var") else out.type, within)
        else:
            variable = self.assignable(out.name, within, out.place)
        result = holds or tree.Compare("!=", candidate, NOTHING)
        assigned = Assign(variable.name, self.converted(candidate, self.types[variable.name] or type_))
        return Block((Assign(candidate.name, value), assigned, result), out.place.position)


def _with_wraparound(value: Expression, type_: str) -> Expression:
    """Make an integer wrap around at the width of its type, as hash functions written in C# expect."""
    if type_ not in _WRAPPING:
        return value
    bits, is_signed = _WRAPPING[type_]
    # `((value ^ half) & mask) - half` keeps the low bits, and extends the sign if there is one.
    half = Literal(1 << (bits - 1) if is_signed else 0)
    return tree.Arithmetic("-", tree.Arithmetic("&", tree.Arithmetic("^", value, half), Literal((1 << bits) - 1)), half)


def _infer_type(value: ast.Expression | None) -> str:
    """Return the type of a `var` if its initial value makes that obvious, or else ""."""
    match value:
        case ast.Constant(int(number)) if not isinstance(number, bool):
            return "int" if abs(number) < 1 << 31 else "long"
        case ast.Constant(float()):
            return "double"
        case ast.Constant(Decimal()):
            return "decimal"
        case ast.CastTo(type_, _, _, is_nullable):
            return type_ + "?" if is_nullable else type_
        case ast.Unary("-", operand):
            return _infer_type(operand)
    return ""

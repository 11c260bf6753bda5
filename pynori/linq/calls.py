"""Lowers calls: methods of values, static methods, and index functions such as LoadDocument.

The arguments have been lowered already. A call is first looked up in `library.py`, whose methods are written in C# and
are expanded inline. Otherwise the tables of `functions.py` map it to a function of the engine.

Definitions have no static types, and a Uri or a TimeZoneInfo is just a string at run time. So if a definition can
create instances of such a class anywhere, the code that uses their members tests the value at run time.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from typing import Final, cast

from pynori_core.base import ExpressionError
from pynori_core.encoding import Document

from pynori.expr import regex, tree
from pynori.expr.compile import compile
from pynori.expr.fold import fold
from pynori.expr.tree import Expression, Literal, Member, Variable
from pynori.linq import functions, host, library
from pynori.linq.ast import Place
from pynori.linq.parser import parse_at
from pynori.linq.scope import Closure, Environment, Known, Option, Scope, Value
from pynori.vectors.values import CREATED

COUNT_FIELD: Final = "@count"  # The field of a partial reduce result that says how many mapped rows it stands for.
NATIVE: Final = Option("Native", "")  # the class of the engine's functions, which only the library can name
ENGLISH: Final = Option("the culture en-US", "en-US")
FIELD_OPTIONS: Final = frozenset(("Storage", "Indexing", "TermVector"))  # members of CreateFieldOptions
# The ways in which a text may get an instance of one of these classes.
MAKES_INSTANCE: Final = re.compile(
    r"\bnew\s+(?:System\.)?(Uri|Version)\b|\b(Uri|Version|TimeZoneInfo)\.(?:TryCreate|TryParse|Parse|Find\w+|Utc)\b"
)
# The methods of the library that make one.
CLASS_MADE_BY: Final = {
    "new Uri": "Uri", "try Uri": "Uri", "new Version": "Version", "try Version": "Version", "Version.Parse": "Version",
    "TimeZoneInfo.FindSystemTimeZoneById": "TimeZoneInfo",
}  # fmt: skip
# The arguments `stored` and `analyzed` of CreateField as its options.
FIELD_FLAGS: Final = library.Method(
    ("stored", "analyzed"),
    """new {
    Storage = stored ? "Yes" : null, Indexing = analyzed == null ? null : analyzed ? "Search" : "Exact" }""",
)


class CallLowering(Scope):
    """Adds calls to the lowering.

    loaded: the collections that LoadDocument names.
    group: in a reduce that runs in parts (see reduces.py), the variable of the group.
    count: the expression that counts the rows of that group, once the reduce has asked for the count.
    """

    def __init__(self, text: str, property_name: str) -> None:
        super().__init__(text, property_name)
        self.loaded: dict[str, None] = {}
        self.group: Variable | None = None
        self.count: Expression | None = None
        self.has_regex = "Regex" in text  # If so, any value may be a Regex.
        self.later_keys: set[str] = set()  # the parameters of ThenBy
        # The classes of MAKES_INSTANCE that the texts mention. Any value may be an instance of them.
        self.instance_classes: set[str] = set()
        self.made_classes: set[str] = set()  # The classes that the lowered code really instantiates.
        self.note_instances(text)

    def note_instances(self, text: str) -> None:
        """Record the classes of which this C# text may create instances."""
        self.instance_classes |= {match[1] or match[2] for match in MAKES_INSTANCE.finditer(text)}

    def property_of(self, target: Value, name: str, place: Place) -> Value:
        """Lower `target.name`. If the target may be a Uri or a time zone, which are strings, test that at run time."""
        may_be_hosted = any(name in host.STRING_MEMBERS.get(class_, ()) for class_ in self.instance_classes)
        if not may_be_hosted or isinstance(target, Known) or is_document_path(target):
            return self.member(target, name, place)
        owner = Variable(self.unique_name("owner"))
        is_string = tree.Call("starts_with", (owner, Literal("")), terms=True)
        hosted = tree.Call("host", (Literal("string_member"), owner, Literal(name)), position=place.position)
        either = tree.Conditional(is_string, hosted, Member(owner, name, position=place.position))
        return self.with_bindings({owner.name: self.force(target)}, either, place)

    # ---- the library

    def from_library(self, name: str, arguments: Sequence[Value], place: Place) -> Value | None:
        """Expand the method of `library.py` that has this name and these kinds of arguments, or return None."""
        key = (name, *map(_kind, arguments))
        method = library.METHODS.get(key) or library.INNER_METHODS.get(key)
        if method is None:
            return None
        if name in CLASS_MADE_BY:
            self.made_classes.add(CLASS_MADE_BY[name])
        return self.expand(method, arguments, place)

    def expand(self, method: library.Method, arguments: Sequence[Value], place: Place) -> Value:
        """Inline a library method. An argument that its body reads several times is first stored in a variable."""
        environment: dict[str, Value] = {"Native": NATIVE}
        computed: dict[str, Expression] = {}
        for parameter, argument in zip(method.parameters, arguments, strict=True):
            if isinstance(argument, Closure | Option):
                environment[parameter] = argument
            elif isinstance(argument, Literal | Variable) or method.reads_once(parameter):
                environment[parameter] = self.force(argument)
            else:
                name = self.unique_name(parameter)
                environment[parameter] = Variable(name)
                computed[name] = self.force(argument)
        return self.with_bindings(computed, self.lower(parse_at(method.body, place), environment), place)

    def with_bindings(self, computed: dict[str, Expression], body: Value, place: Place) -> Value:
        """Return `body` wrapped so that each value of `computed` is evaluated once, and bound to its name.

        Expressions have no `let`, so this is written as `new[] { value }.Select(name => body)[0]`.
        """
        wrapped = body
        for name, value in computed.items():
            selection = tree.Sequence(
                "select", tree.Array((value,)), (name, "", ""), self.force(wrapped), None, place.position
            )
            wrapped = tree.Index(selection, Literal(0), place.position)
        return wrapped

    def plain_arguments(self, name: str, arguments: Sequence[Value], place: Place) -> tuple[Expression, ...]:
        """Convert the arguments of the method `name` to expressions. A lambda or an option is an error."""
        for argument in arguments:
            if isinstance(argument, Closure | Option):
                what = "a lambda" if isinstance(argument, Closure) else argument.kind
                self.fail(f"'{name}' with {what} is not supported", place)
        return tuple(map(self.force, arguments))

    def require_supported(self, result: Expression | str, name: str, place: Place) -> Expression:
        """Return the result of a look-up in `functions`. A string means that it failed, and is raised as an error."""
        if isinstance(result, str):
            how = " with these arguments" if name in library.NAMES else ""
            self.fail(result or f"the method '{name}' is not supported{how}", place)
        return result

    # ---- methods

    def static_method(self, class_: str, name: str, arguments: Sequence[Value], place: Place) -> Value:
        """Lower `Class.name(arguments)`. `Enumerable.Select(items, f)` and the like become `items.Select(f)`."""
        is_extension = class_ in functions.EXTENSION_CLASSES
        path = f"{'Enumerable' if is_extension else class_}.{name}"
        if path in ("CultureInfo.GetCultureInfo", "CultureInfo.CreateSpecificCulture"):
            return self.culture(arguments, place)
        if name in ("Parse", "ParseExact") and arguments[1:] and arguments[-1] in (ENGLISH, Literal(None)):
            arguments = arguments[:-1]
        if class_ == "Regex":
            return self.regex_method(name, arguments, place)
        if expanded := self.from_library(path, arguments, place):
            return expanded
        if is_extension and arguments and path not in functions.STATIC:
            return self.method(name, arguments[0], arguments[1:], place)
        values = self.plain_arguments(path, arguments, place)
        match path, values:
            case "NoTracking.LoadDocument", (id, *collection):
                return tree.Load(id, collection[0] if collection else None, place.position, is_followed=False)
            case "Guid.NewGuid", ():
                return tree.Call("guid", (Variable(tree.INPUT),), position=place.position)
            case "DateTime.ParseExact", (_, Literal(str(pattern))):
                parser = library.exact_parser(pattern)
                if parser is None:
                    self.fail(
                        "the format of ParseExact must be o, s, or yyyy MM dd HH mm ss fff with separators", place
                    )
                return self.expand(parser, values, place)
        return self.require_supported(functions.static_call(path, values, place.position), path, place)

    def method(self, name: str, target: Value, arguments: Sequence[Value], place: Place) -> Value:
        """Lower `target.name(arguments)`: as a method of the library, a loop, or a function of the engine."""
        if target is NATIVE:
            values = tuple(self.force(argument) for argument in arguments if _kind(argument) != "IgnoreCase")
            ignores_case = len(values) < len(arguments)
            return tree.Call(name, values, ignores_case, position=place.position)
        if name == "Boost" and isinstance(target, Known) and len(arguments) == 1:
            return self.boosted(target, self.force(arguments[0]), place)
        match name, arguments:
            case "ToString", (Literal(str(text)), used) if used == ENGLISH and text[1:] and text[0] not in "Pp":
                arguments = arguments[:1]  # such a format is written as in the invariant culture
        source = self.force(target)
        if source == self.group and name in ("Count", "LongCount") and not arguments:
            return self.count_of_group(place.position)
        if lowered := self.from_library(name, (source, *arguments), place) or self.loop(name, source, arguments, place):
            return lowered
        values = self.plain_arguments(name, arguments, place)
        if name == "ToString" and values and isinstance(values[0], Literal) and not _is_format(values[0]):
            self.fail(f"the format '{values[0].value}' is not supported", place)
        return self.require_supported(functions.plain_call(name, source, values, place.position), name, place)

    # ---- regular expressions

    def regex(self, arguments: Sequence[Value], place: Place) -> Expression:
        """Lower the arguments of a Regex to its compiled code: a pattern, and optionally options and a timeout.

        The timeout is ignored, because the engine's limit on steps applies instead.
        """
        if not arguments:
            self.fail("a Regex needs a pattern", place)
        pattern = cast("Expression", fold(self.force(arguments[0])))
        options = arguments[1] if arguments[1:] else Option("RegexOptions", 0)
        if not (isinstance(pattern, Literal) and isinstance(pattern.value, str) and _kind(options) == "RegexOptions"):
            if isinstance(pattern, Literal) and not isinstance(pattern.value, str):
                self.fail("the pattern of a Regex must be a string", place)
            return tree.Call("host", (Literal("regex_code"), pattern, self.force(options)), position=place.position)
        try:
            return Literal(regex.regex_code(pattern.value, int(cast("Option", options).value)), place.position)
        except ValueError as error:
            self.fail(str(error), place)

    def regex_method(self, name: str, arguments: Sequence[Value], place: Place) -> Value:
        """Lower a static method of Regex. It takes the input, the pattern, for Replace a replacement, then options."""
        if name == "Escape" and len(arguments) == 1:
            text = fold(self.force(arguments[0]))
            if isinstance(text, Literal) and isinstance(text.value, str):
                return Literal(regex.escaped(text.value), place.position)
            return tree.Call("host", (Literal("escaped"), self.force(arguments[0])), position=place.position)
        required_count = 3 if name == "Replace" else 2
        expanded = None
        if len(arguments) >= required_count:
            code = self.regex([arguments[1], *arguments[required_count:]], place)
            expanded = self.from_library(f"regex {name}", [code, arguments[0], *arguments[2:required_count]], place)
        return expanded or self.require_supported("", f"Regex.{name}", place)

    def culture(self, arguments: Sequence[Value], place: Place) -> Option:
        if list(arguments) not in ([Literal("en-US")], [Literal("en")]):
            self.fail("the culture must be CultureInfo.InvariantCulture or en-US", place)
        return ENGLISH

    def boosted(self, target: Known, factor: Expression, place: Place) -> Known:
        """Return an index entry with the boost `factor` applied to each of its fields."""
        members = {
            name: tree.Mark("boost", self.force(value), factor, place.position)
            for name, value in target.members.items()
        }
        return Known(members, place)

    def count_of_group(self, position: int) -> Expression:
        """Return the number of mapped rows in the group. A partial result counts as its COUNT_FIELD, and a row as 1."""
        assert self.group is not None
        name = self.unique_name("row")
        rows = tree.Coalesce(Member(Variable(name), COUNT_FIELD), Literal(1))
        self.count = tree.Sequence("sum", self.group, (name, "", ""), rows, position=position)
        return self.count

    # ---- methods with lambdas

    def loop(self, name: str, source: Expression, arguments: Sequence[Value], place: Place) -> Expression | None:
        """Lower a method that the engine runs as a loop, such as Where or Sum. Return None for any other."""
        match name, arguments:
            case _, () if name in functions.LAMBDAS:
                function, needs_lambda = functions.LAMBDAS[name]
                if needs_lambda:
                    self.fail(f"'{name}' requires a lambda", place)
                return tree.Sequence(function, source, position=place.position)
            case _, (body,) if name in functions.LAMBDAS:
                return self.sequence(functions.LAMBDAS[name][0], source, body, place)
            case "ThenBy" | "ThenByDescending", (key,):
                return self.then_by(functions.LAMBDAS[name.replace("Then", "Order")][0], source, key, place)
            case "SelectMany" | "GroupBy", (body,):
                return self.sequence("group" if name == "GroupBy" else "select_many", source, body, place)
            case "GroupBy", (key, Closure() as part):
                loop = self.sequence("group", source, key, place)
                item = Variable(loop.parameters[0])
                element = self.force(self.apply(part, place, item))
                return loop if element == item else replace(loop, second=element)
            case "SelectMany", (body, result):
                loop = self.sequence("select_many", source, body, place)
                inner = self.unique_name("inner")
                second = self.force(self.apply(result, place, Variable(loop.parameters[0]), Variable(inner)))
                return replace(loop, parameters=(*loop.parameters[:2], inner), second=second)
            case "Aggregate", (step,) | (_, step):
                item_name, so_far = self.unique_name("item"), self.unique_name("so_far")
                next_value = self.force(self.apply(step, place, Variable(so_far), Variable(item_name)))
                seed = self.force(arguments[0]) if len(arguments) == 2 else None
                return tree.Sequence("fold", source, (item_name, "", so_far), next_value, seed, place.position)
        return None

    def sequence(self, function: str, source: Expression, body: Value, place: Place) -> tree.Sequence:
        """Return the loop `function` over `source`. `body` is a lambda that takes the item, and perhaps its index."""
        names = [self.unique_name(name) for name in self.closure(body, (1, 2), place).node.parameters]
        lowered_body = self.force(self.apply(body, place, *map(Variable, names)))
        return tree.Sequence(
            function, source, (names[0], "".join(names[1:]), ""), lowered_body, position=place.position
        )

    def then_by(self, function: str, ordered: Expression, key: Value, place: Place) -> Expression:
        """Lower ThenBy by inserting its sort before the preceding ones.

        Sorting is stable, so the last key goes first.
        """
        if not (isinstance(ordered, tree.Sequence) and ordered.function.startswith("order")):
            self.fail("'ThenBy' must follow 'OrderBy' directly", place)
        inner = ordered.source
        if isinstance(inner, tree.Sequence) and inner.parameters[0] in self.later_keys:
            return replace(ordered, source=self.then_by(function, inner, key, place))
        sort = self.sequence(function, inner, key, place)
        self.later_keys.add(sort.parameters[0])
        return replace(ordered, source=sort)

    # ---- functions of the base class of indexes

    def index_function(self, name: str, arguments: Sequence[Value], type_argument: str, place: Place) -> Value:
        """Lower a function of RavenDB's base class for indexes, such as Id, LoadDocument or CreateSpatialField."""
        if expanded := self.from_library(f"this.{name}", arguments, place):
            return expanded
        if name == "Recurse" and len(arguments) == 2:
            step = self.closure(arguments[1], (1,), place)
            return self.sequence("recurse", tree.Array((self.force(arguments[0]),)), step, place)
        position = place.position
        match name, self.plain_arguments(name, arguments, place):
            case "Id", (document,):
                return tree.DocumentId(document, position)
            case "MetadataFor", (document,):
                return tree.Metadata(document, position)
            case "LoadDocument", (id,):
                return tree.Load(id, None, position)
            case "LoadDocument", (id, collection):
                if isinstance(collection, Literal) and isinstance(collection.value, str):
                    self.loaded[collection.value] = None
                return tree.Load(id, collection, position)
            case "LoadCompareExchangeValue", (key,):
                listed_key = Variable(self.unique_name("key"))
                values = tree.Sequence(
                    "select", key, (listed_key.name, "", ""), compare_exchange_value(listed_key, position)
                )
                is_list = tree.Compare("==", tree.Call("terms", (key,)), key)
                return tree.Conditional(is_list, values, compare_exchange_value(key, position), position)
            case "CreateSpatialField" | "SpatialGenerate", (shape,):
                return tree.Mark("shape", shape, None, position)
            case "CreateSpatialField" | "SpatialGenerate", (latitude, longitude):
                return tree.Mark("point", latitude, longitude, position)
            case "CreateVector", (value,):
                return tree.Record(((CREATED, value),), position)
            case "CreateField", (field, value, *options) if len(options) <= 2:
                return self.with_options(tree.Mark("field", value, field, position), options, place)
            case "TryConvert", (value,) if type_argument in functions.CASTS:
                type_ = Literal(tree.CASTS[functions.CASTS[type_argument]])
                return tree.Call("try_cast", (value, type_), position=position)
        raise self.error(f"the function '{name}' is unknown or does not take {len(arguments)} arguments", place)

    def with_options(self, field: tree.Mark, options: Sequence[Expression], place: Place) -> tree.Mark:
        """Attach the optional arguments of CreateField to a field.

        There may be none, or `stored` and `analyzed`, or a single one that is `stored` or a CreateFieldOptions.
        """
        if not options:
            return field
        options_value = options[0] if len(options) == 1 else self.force(self.expand(FIELD_FLAGS, options, place))
        return tree.Mark("options", field, options_value, place.position)


def compare_exchange_value(key: Expression, position: int) -> Expression:
    """Return the expression that reads the compare-exchange value of a key.

    The value is passed to the program as a parameter named like the key. If it is absent, a Load with a special
    collection requests it. The result of that Load is discarded, since a document may happen to have the key as its id.
    """
    null = Literal(None)
    request = tree.Compare("==", tree.Load(key, Literal(tree.COMPARE_EXCHANGE), position), null)
    return tree.Coalesce(
        tree.Index(Variable(tree.PARAMETERS), key, position), tree.Conditional(request, null, null), position
    )


def in_library(environment: Environment) -> bool:
    """Return whether this is the environment of a library method's body, as opposed to the user's code."""
    return environment.get("Native") is NATIVE


def _kind(argument: Value) -> str:
    """Return the kind of an argument as the declarations of `library.py` spell it, or "" for an ordinary value."""
    if isinstance(argument, Closure):
        return f"Func{len(argument.node.parameters)}"
    return argument.kind if isinstance(argument, Option) else ""


def _is_format(pattern: Literal) -> bool:
    """Return whether the engine supports a format string, by trying it on a number, a date and a duration.

    A format with placeholders for digits is tried only on a number.
    """
    is_numeric = re.fullmatch(r"[A-Za-z]\d+|[^dhHmMsy]*[0#][^dhHmMsy]*", str(pattern.value)[:256]) is not None
    for type_ in ("int",) if is_numeric else ("int", "DateTime", "TimeSpan"):
        with suppress(ExpressionError, ValueError):
            compile(tree.Call("to_string", (functions.DEFAULTS[type_], pattern))).value(Document.from_python({}))
            return True
    return False


def is_document_path(value: Value) -> bool:
    """Return whether a value is a document or a part of one, and so no instance of a class."""
    while isinstance(value, Member | tree.Index):
        value = value.source
    return isinstance(value, tree.Load) or value == Variable(tree.INPUT)

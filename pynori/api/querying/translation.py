"""Rewrites an RQL query so that it means what it would mean on the objects of a class, rather than on their documents.

There are four adjustments:

- The name of an attribute is replaced by the name under which it is stored.
- A name that the class lacks causes a warning.
- A test in `where` also finds its field under a former name. Other clauses cannot (`former_names_probe`).
- A test of `@class` in `where` finds all marks of a class (`rql_marks.py`).
- A document that lacks a field matches as if it had the field's default, since that is what the program would read.

For the last one, each comparison of a field with a default is recorded as a `Gap`. When the query runs, the comparison
is evaluated on the default in Python, with the actual parameters. If the database would decide otherwise for a document
without the field, the comparison gets an `or` or an `and not` for those documents.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterator, Mapping
from copy import copy
from dataclasses import replace
from functools import lru_cache, reduce
from typing import Any, NamedTuple

import msgspec

from pynori.api.mapping import codec, dumpers, shapes
from pynori.api.mapping.contents import stored_options, with_item_kinds
from pynori.api.mapping.former_names import report_missed_name
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.api.models import Model, no_such_field
from pynori.api.names import NAMES_CACHED, folded
from pynori.api.querying.rql_marks import is_mark_test, with_former_marks
from pynori.api.querying.rql_spellings import Rename, has_former_name, tested_path, under_each_name
from pynori.api.values import moment_of, to_json
from pynori.errors import InvalidQuery, UnknownFieldWarning
from pynori.rql import ast, format_query, parse
from pynori.rql.ast import And, Between, Call, Comparison, Expression, In, Literal, Not, Or, Parameter, Path
from pynori.rql.functions import REPORT_AGGREGATES
from pynori.rql.reports import is_report
from pynori.runtime.reporting.callers import warn_caller

ORDERS = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_WRAPPERS = ("exact", "verbatim", "boost", "unaccented")  # the functions that take any condition


class Gap(NamedTuple):
    """A comparison of a field that has a default.

    `missing` is a condition that finds the documents without the field. `is_exact` says that the comparison is
    case-sensitive.
    """

    test: Expression
    is_exact: bool
    missing: Expression
    default: Any


class Translated(NamedTuple):
    """The part of a translation that does not depend on the parameters. `unknown` has the warnings for unknown
    names.
    """

    query: ast.Query | None  # None if the text does not parse. The database will report the error.
    text: str
    gaps: list[Gap]
    unknown: list[str]
    tests_renamed: bool = False  # `where` tests a field that has former names.
    probe: str = ""  # the result of `former_names_probe`
    disputed: str = ""  # A path in `where` whose former names the classes read differently.
    tests_marks: bool = False  # `where` compares `@class`.


def translated(model: Model[Any], text: str, parameters: Mapping[str, Any]) -> str:
    """Return the text of a query, adapted to the model's class and to these parameters."""
    if not model.shapes:
        return text
    translation = _translated(model, text)
    for message in translation.unknown:
        warn_caller(message, UnknownFieldWarning)
    if translation.disputed:
        report_missed_name(
            model.kind,
            f"RQL cannot follow the former names of '{translation.disputed}', because the classes of the collection "
            "read them differently. Use field expressions.",
        )
    adapted = translation.text
    if translation.gaps or translation.tests_renamed:
        adapted = _with_defaults(model, text, tuple(_holds(gap, parameters) for gap in translation.gaps))
    return with_former_marks(model.kind, adapted, parameters) if translation.tests_marks else adapted


def former_names_probe(model: Model[Any], text: str) -> str:
    """Return a query for the documents in which a query would miss a value under a former name, or "" for none."""
    return _translated(model, text).probe


@lru_cache(4 * NAMES_CACHED)
def _translated(model: Model[Any], text: str) -> Translated:
    try:
        query = parse(text)
    except InvalidQuery:
        return Translated(None, text, [], [])
    names = _Names(model, query)
    renamed = names.renamed()
    tests_groups = renamed.group_by and not is_report(renamed)
    tests = [] if renamed.where is None or tests_groups else list(_tests_in(renamed.where, is_exact=False))
    gaps = [Gap(test, is_exact, *gap) for test, is_exact, path in tests for gap in names.gaps(path)]
    nodes = [] if query.where is None or tests_groups else list(ast.walk(query.where))
    paths = [path for path in map(tested_path, nodes) if path is not None]
    tested = [path for path in paths if names.renames(path)]
    disputed = next((path.text for path in paths if path not in tested and names.history(path)), "")
    missed = [
        condition
        for original, path in names.paths
        if not any(original is tested_one for tested_one in tested)
        for condition in has_former_name(path, names.history(path))
    ]
    probe = format_query(ast.Query(query.source, where=reduce(lambda *pair: Or(pair), missed))) if missed else ""
    renamed_text = text if renamed == query else format_query(renamed)
    tests_marks = any(map(is_mark_test, nodes))
    return Translated(renamed, renamed_text, gaps, names.unknown, bool(tested), probe, disputed, tests_marks)


@lru_cache(4 * NAMES_CACHED)
def _with_defaults(model: Model[Any], text: str, holding: tuple[bool | None, ...]) -> str:
    """Return the query's text with its comparisons corrected for documents that lack a field or its current name.

    `holding` says for each gap whether its comparison is true for the default, or has None if that is unknown.
    """
    translation = _translated(model, text)
    assert translation.query is not None and translation.query.where is not None
    names = _Names(model, translation.query)

    def completed(node: Expression) -> Expression:
        node_gaps = [(gap, holds) for gap, holds in zip(translation.gaps, holding, strict=True) if gap.test is node]
        if (path := tested_path(node)) is None:
            return ast.with_children(node, completed)
        # Of all comparisons, only `!=` matches a document that lacks the field.
        finds_missing = isinstance(node, Comparison) and node.operator == "!="
        for gap, holds in node_gaps:
            if holds is not None and holds != finds_missing:
                node = Or((node, gap.missing)) if holds else And((node, Not(gap.missing)))
        return under_each_name(node, path, names.renames(path))

    where = completed(translation.query.where)
    return (
        translation.text if where == translation.query.where else format_query(replace(translation.query, where=where))
    )


class _Names:
    """Resolves the paths in one query against the fields of a class."""

    def __init__(self, model: Model[Any], query: ast.Query) -> None:
        self.unknown: list[str] = []
        self.paths: list[tuple[Path, Path]] = []  # each that `renamed` has met, as written and with stored names
        self._kind = model.kind
        self._query = query
        self._is_report = is_report(query)
        selected = query.select.fields if query.select else ()
        # The names that the query itself defines. They are not fields of the class.
        self._document_aliases = {query.source.alias, *(clause.alias for clause in query.loads)}
        self._key_aliases = {clause.alias for clause in query.group_by}
        self._query_aliases = self._document_aliases | self._key_aliases
        self._query_aliases |= {clause.alias for clause in selected if query.group_by}

    def _knowing_only(self, aliases: set[str | None]) -> _Names:
        """Return the names for a part of a report that cannot refer to results, as in `max(price) as price`."""
        if not self._is_report:
            return self
        names = copy(self)
        names._query_aliases = aliases
        return names

    def renamed(self) -> ast.Query:
        """Return the query with stored names in place of attribute names."""
        query, select = self._query, self._query.select
        in_keys = self._knowing_only(self._document_aliases)
        in_select = self._knowing_only(self._document_aliases | self._key_aliases)
        if select is not None:
            select = replace(select, fields=tuple(map(in_select._rename_selected, select.fields)))
        return replace(
            query,
            select=select,
            where=query.where and self._rename_paths(query.where),
            filter=query.filter and self._rename_paths(query.filter),
            includes=tuple(self._rename_paths(clause) for clause in query.includes),
            order_by=tuple(
                replace(clause, expression=self._rename_paths(clause.expression)) for clause in query.order_by
            ),
            group_by=tuple(
                replace(clause, expression=in_keys._rename_paths(clause.expression)) for clause in query.group_by
            ),
        )

    def _rename_selected(self, field: ast.SelectField) -> ast.SelectField:
        """Rename a field of `select`. It gets its original name as an alias, so that the results keep that name."""
        original, renamed = field.expression, self._rename_paths(field.expression)
        keeps_name = renamed != original and isinstance(original, Path) and field.alias is None
        alias = (
            original.without(self._query.source.alias).text
            if keeps_name and isinstance(original, Path)
            else field.alias
        )
        return replace(field, expression=renamed, alias=alias)

    def _rename_paths(self, node: Any) -> Any:
        """Return an expression with all paths in it renamed."""
        if isinstance(node, Path):
            return self._path(node)
        if isinstance(node, Comparison):
            right = self._rename_paths(node.right) if self._is_report else node.right
            return replace(node, left=self._rename_paths(node.left), right=right)
        if not isinstance(node, Call):
            return ast.with_children(node, self._rename_paths)
        if node.name in ("counter", "counters", "timeseries", "id", "getMetadata"):
            return node
        if self._is_report:
            names = self._knowing_only(self._document_aliases) if node.name.lower() in REPORT_AGGREGATES else self
            return ast.with_children(node, names._rename_paths)
        # Only a function's first argument is a field. Later names are options.
        arguments = [
            self._rename_paths(argument) if index == 0 or not isinstance(argument, Path) else argument
            for index, argument in enumerate(node.arguments)
        ]
        return replace(
            node,
            arguments=tuple(map(self._rename_paths, node.arguments) if node.name == "spatial.point" else arguments),
        )

    def _path(self, path: Path) -> Path:
        """Return a path with stored names in place of attribute names, and note a warning for each unknown name."""
        parts = list(path.parts)
        for index, declared, field in self._fields_along(path):
            name, bracket, rest = parts[index].partition("[")
            if field is not None:
                parts[index] = field.name + bracket + rest
            elif not name.startswith("@") and getattr(declared[0].of, "model_config", {}).get("extra") != "allow":
                self.unknown.append(no_such_field(declared[0].of.__name__, name, declared[0].by_attribute))
        stored_path = replace(path, parts=tuple(parts))
        self.paths.append((path, stored_path))
        return stored_path

    def history(self, path: Path) -> list[Rename]:
        """Return the names under which any class reads the parts of a path, if one of them has former names."""
        readers = [(index, field) for index, fields, _ in self._readers_along(path) for field in fields]
        if not any(field.has_history for _, field in readers):
            return []
        return list(dict.fromkeys((index, field.read_names) for index, field in readers if field.read_names[1:]))

    def renames(self, path: Path) -> list[Rename]:
        """Return the parts of a path that documents may have under several names, unless the classes disagree."""
        renames = []
        for index, fields, family in self._readers_along(path):
            names = max((field.read_names for field in fields), key=len)
            if not names[1:]:
                continue
            others = (field for shape in family if fields[0].name not in shape.by_name for field in shape.fields)
            is_taken = any(name in names for field in others for name in (field.name, *field.other_names))
            if is_taken or any(field.read_names != names for field in fields):
                return []
            renames.append((index, names))
        return renames

    def _readers_along(self, path: Path) -> Iterator[tuple[int, list[FieldShape], list[Shape]]]:
        """For each part of a path, yield its position, its field in each class, and all classes that may be there."""
        first = len(path.parts) - len(path.without(self._query.source.alias).parts)
        if not first and path.parts[0] in self._query_aliases:
            return
        kinds = [self._kind]
        for index in range(first, len(path.parts)):
            name = path.parts[index].partition("[")[0]
            options = [option for kind in kinds for option in stored_options(kind)]
            family = [shape for base in filter(None, map(shapes.shape_of, options)) for shape in base.family()]
            fields = [shape.by_name[name] for shape in family if name in shape.by_name]
            fields = fields or [shape.by_attribute[name] for shape in family if name in shape.by_attribute]
            if fields:
                yield index, fields, family
            kinds = [*(field.kind for field in fields), *map(shapes.item_of, filter(shapes.is_mapping, options))]
            if "[" in path.parts[index]:
                kinds = with_item_kinds(kinds)

    def _fields_along(self, path: Path) -> Iterator[tuple[int, list[Shape], FieldShape | None]]:
        """Walk a path for as far as classes describe it.

        For each part, yield its position, the classes of the value that it is looked up in, and their field of that
        name or None.
        """
        first = len(path.parts) - len(path.without(self._query.source.alias).parts)
        kind = self._kind
        if not first and path.parts[0] in self._query_aliases:
            return
        for index in range(first, len(path.parts)):
            name = path.parts[index].partition("[")[0]
            if not (declared := list(filter(None, map(shapes.shape_of, shapes.options_of(kind))))):
                return
            family = [shape for base in declared for shape in base.family()]
            candidates = [shape.by_name.get(name) for shape in family] + [
                shape.by_attribute.get(name) for shape in family
            ]
            field = next(filter(None, candidates), None)
            yield index, declared, field
            if field is None:
                return
            kind = shapes.item_of(shapes.sole(field.kind)) if "[" in path.parts[index] else field.kind

    def gaps(self, path: Path) -> Iterator[tuple[Expression, Any]]:
        """For each field on a path that has a default, yield a condition for the documents that lack it, and the value
        that the whole path then has.
        """
        if any("[" in part for part in path.parts):
            return
        for depth, (index, declared, field) in enumerate(self._fields_along(path)):
            if field is None or len(declared) > 1 or field.name not in declared[0].by_name:
                return
            if field.attribute in ("id", "Id") and not depth:
                return
            value = dumpers.default_of(declared[0], field)
            for name in path.parts[index + 1 :]:
                value = value.get(name, msgspec.UNSET) if isinstance(value, dict) else msgspec.UNSET
            if value is not msgspec.UNSET:
                missing: Expression = Not(Call("exists", (Path(path.parts[: index + 1]),)))
                if shapes.is_sequence(shapes.sole(field.kind)):  # an empty array gives an index no value
                    missing = And((missing, Comparison("!=", Path((*path.parts[: index + 1], "Count")), Literal(0))))
                if depth:
                    parent = Path(path.parts[:index])
                    missing = And((Call("exists", (parent,)), Comparison("!=", parent, Literal(None)), missing))
                yield missing, value


def _tests_in(node: Expression, is_exact: bool) -> Iterator[tuple[Expression, bool, Path]]:
    """Yield each comparison of a field in a condition, with whether it is case-sensitive and with the field's path."""
    is_text_test = isinstance(node, Call) and node.name in ("startsWith", "endsWith") and len(node.arguments) == 2
    if isinstance(node, Comparison | Between | In) or is_text_test:
        if (path := ast.as_path(ast.children(node)[0])) is not None:
            yield node, is_exact, path
    elif isinstance(node, And | Or | Not) or (isinstance(node, Call) and node.name in _WRAPPERS):
        for child in ast.children(node):
            yield from _tests_in(child, is_exact or (isinstance(node, Call) and node.name in ("exact", "verbatim")))


def _holds(gap: Gap, parameters: Mapping[str, Any]) -> bool | None:
    """Return whether the gap's comparison would be true for a document that stored the default, or None if unknown."""
    operand_values: list[Any] = []
    for operand in ast.children(gap.test)[1:]:
        if isinstance(operand, Parameter):
            try:
                value = parameters[operand.name]
                operand_values.append(
                    value if type(value) in (str, int, float, bool) else msgspec.json.decode(to_json(value))
                )
            except (KeyError, *codec.MISFITS):
                return None
        elif isinstance(operand, Literal) or (isinstance(operand, Path) and operand.quoted):
            operand_values.append(operand.value if isinstance(operand, Literal) else operand.text)
        else:
            return None

    def keys(values: list[Any]) -> list[tuple[str, Any]]:
        items = (item for value in values for item in (value if isinstance(value, list) else [value]))
        return [_key(item, gap.is_exact) for item in items]

    return _matches(gap.test, keys([gap.default]), keys(operand_values))


def _key(value: Any, is_exact: bool) -> tuple[str, Any]:
    """Return a value as an index sees it: its type, and the form in which it is compared with others of that type."""
    if isinstance(value, str):
        moment = moment_of(value)
        return ("string", value if is_exact else folded(value)) if moment is None else ("time", moment)
    return ("number", value) if type(value) in (int, float) else ("other", repr(value))


def _matches(test: Expression, held: list[tuple[str, Any]], wanted: list[tuple[str, Any]]) -> bool:
    """Evaluate a comparison as an index would. `held` has the field's values, and `wanted` the comparison's
    operands.
    """

    def some(*tests: Callable[[Any, Any], bool]) -> bool:
        """Return whether one value passes all tests, each against its own operand, which must be of its type."""
        return len(tests) == len(wanted) and any(
            all(
                kind == bound_kind != "other" and holds(value, bound)
                for holds, (bound_kind, bound) in zip(tests, wanted, strict=True)
            )
            for kind, value in held
        )

    if isinstance(test, Between):
        return some(operator.ge, operator.le)
    if isinstance(test, Call):
        method = str.startswith if test.name == "startsWith" else str.endswith
        return some(lambda value, part: isinstance(value, str) and method(value, part))
    if isinstance(test, Comparison) and test.operator in ORDERS:
        return some(ORDERS[test.operator])
    is_found = (all if isinstance(test, In) and test.every else any)(operand in held for operand in wanted)
    return is_found != (isinstance(test, Comparison) and test.operator == "!=")

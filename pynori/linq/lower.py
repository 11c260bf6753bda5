"""The entry points of the C# compiler: `parse_map` and `parse_reduce` turn a definition's text into programs.

This module also lowers what is particular to a map: its source, such as `docs.Orders`, and the methods allowed on it.

To *lower* is to translate the C# syntax tree into a tree of `pynori.expr` (see scope.py). For example,
`docs.Orders.Where(o => o.Total > 5).Select(o => new { o.Company })` has the source `docs.Orders` and two steps. They
become a Filter stage and an Output stage with the field Company.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import Final

from pynori_core.expressions import Program

from pynori.expr import tree
from pynori.expr.tree import Literal, Stage
from pynori.limits import EXPRESSION_DEPTH_MAX
from pynori.linq import ast, functions
from pynori.linq.calls import CallLowering
from pynori.linq.chains import ChainLowering, Step
from pynori.linq.parser import parse
from pynori.linq.reduces import INPUT, Aggregate, ReduceDefinition, ReduceLowering
from pynori.linq.tokens import failure

__all__ = ["Aggregate", "MapDefinition", "MapSource", "ReduceDefinition", "is_linq", "parse_map", "parse_reduce"]


# What a map may do with its documents. It sees one document at a time, so it cannot order or count them.
STEPS: Final = frozenset(("Select", "SelectMany", "Where", "Boost", "GroupBy", "Distinct", "DefaultIfEmpty", "Join"))

# How LINQ begins, behind comments: a query, or a root that is not followed by `.map(`.
_LINQ: Final = re.compile(
    r"(?:\s|//[^\n]*|/\*.*?\*/)*(?:from\s+@?\w+\s+in\b|(?:docs|results|(?:Dynamic)?Enumerable)\s*[.\[]"
    r"|(?:counters|timeseries)\s*\.(?!\s*map\s*\())",
    re.DOTALL | re.IGNORECASE,
)


class MapSource(Enum):
    """What a map runs over."""

    DOCUMENTS = "Documents"
    COUNTERS = "Counters"
    TIME_SERIES = "TimeSeries"


ROOTS: Final = {"docs": MapSource.DOCUMENTS, "counters": MapSource.COUNTERS, "timeseries": MapSource.TIME_SERIES}


@dataclass(frozen=True, slots=True)
class MapDefinition:
    """One compiled map.

    collection: as the definition spells it, to be compared case-insensitively. None means all collections.
    name: the name of the counter or time series that is mapped. None means all.
    fields: the names of an entry's fields, in order.
    stages: the tree for `pynori.expr.compile`. Its INPUT is the document, or for time series and counters an object
    with DocumentId, Name and the rest.
    program: the compiled stages.
    loaded_collections: the collections that LoadDocument names.
    more_collections: those that WhereEntityIs names after the first.
    """

    kind: MapSource
    collection: str | None
    name: str | None
    fields: tuple[str, ...]
    stages: Stage
    program: Program
    loaded_collections: tuple[str, ...]
    more_collections: tuple[str, ...] = ()


def parse_map(
    text: str,
    property_name: str = "Maps",
    *,
    assemblies: Collection[str] = (),
    sources: Mapping[str, str] | None = None,
) -> MapDefinition:
    """Compile a map. Raises CompilationError, with the position and the line, for anything outside the subset.

    assemblies: the names of the index's AdditionalAssemblies. `typeof` may name the types in their namespaces.
    sources: the index's AdditionalSources, by name.
    """
    with _reporting_deep_nesting(text, property_name):
        define = partial(_MapLowering.definition, node=parse(text, property_name))
        return _lower(partial(_MapLowering, text, property_name, assemblies, sources or {}), define)


def parse_reduce(
    text: str,
    property_name: str = "Reduce",
    *,
    assemblies: Collection[str] = (),
    sources: Mapping[str, str] | None = None,
    nested: Collection[str] = (),
) -> ReduceDefinition:
    """Compile a reduce. `nested` names the fields whose nested lists are not flattened. Raises: CompilationError."""
    with _reporting_deep_nesting(text, property_name):
        define = partial(ReduceLowering.definition, node=parse(text, property_name), nested=nested)
        return _lower(partial(ReduceLowering, text, property_name, assemblies, sources or {}), define)


def _lower[Lowering: CallLowering, Definition](
    new_lowering: Callable[[], Lowering], define: Callable[[Lowering], Definition]
) -> Definition:
    """Lower a definition, so that only the code that it reaches decides which classes its values may have.

    The first pass assumes every class that the texts mention. If some of those are never made, a second one follows.
    """
    first = new_lowering()
    definition = define(first)
    if first.instance_classes <= first.made_classes:
        return definition
    second = new_lowering()
    second.instance_classes &= first.made_classes
    return define(second)


def is_linq(text: str) -> bool:
    """Whether a map's text is LINQ and not JavaScript, by how it begins."""
    return _LINQ.match(text) is not None


@contextmanager
def _reporting_deep_nesting(text: str, property_name: str) -> Iterator[None]:
    """Report a RecursionError as a CompilationError.

    A long chain of methods gives a deep tree, which may exhaust Python's stack before its depth is checked.
    """
    try:
        yield
    except RecursionError:
        message = f"the expression is nested deeper than {EXPRESSION_DEPTH_MAX} levels"
        raise failure(text, 0, message, property_name) from None


class _MapLowering(ChainLowering):
    """Lowers one map."""

    def definition(self, node: ast.Expression) -> MapDefinition:
        root, steps = self.chain(node)
        kind, names = self.source(root)
        collections = names[:1]
        if steps and steps[0].method == "WhereEntityIs" and kind is MapSource.DOCUMENTS and not names:
            collections = self.collections(steps.pop(0))
        for step in steps:
            if step.method not in STEPS:
                self.fail(f"'{step.method}' cannot be used on the documents of a map", step.place)
        # A step such as GroupBy needs a whole list. The steps up to the last such one work on a list that holds the one
        # document, and the rest take the items of the result one by one.
        list_step_count = max((number for number, step in enumerate(steps, 1) if not step.is_stage), default=0)
        item = INPUT
        if list_step_count:
            items = self.over_list(tree.Array((INPUT,)), steps[:list_step_count])
            item = self.add_each_stage("item", items, node.place)
        entry = self.over_item(item, steps[list_step_count:])
        fields, stages = self.finish(entry, steps[-1].result_place if steps else node.place)
        return MapDefinition(
            kind,
            collection=collections[0] if collections else None,
            name=names[1] if len(names) > 1 else None,
            fields=fields,
            stages=stages,
            program=self.compile(stages, node.place),
            loaded_collections=tuple(self.loaded),
            more_collections=tuple(collections[1:]),
        )

    def collections(self, step: Step) -> list[str]:
        """Return the collection names that are the arguments of a WhereEntityIs."""
        arguments = functions.spread(tuple(map(self.force, step.arguments)))
        names = [
            argument.value
            for argument in arguments
            if isinstance(argument, Literal) and isinstance(argument.value, str)
        ]
        if not names or len(names) < len(arguments):
            self.fail("'WhereEntityIs' requires collection names in quotes", step.place)
        return names

    def source(self, node: ast.Expression) -> tuple[MapSource, list[str]]:
        """Parse the start of a map, such as `docs.Orders`. Return what it runs over, and the names after the first."""
        names: list[str] = []
        current = node
        while not isinstance(current, ast.Name):
            if isinstance(current, ast.Access):
                names.append(current.name)
                current = current.target
            elif (
                isinstance(current, ast.Item)
                and isinstance(current.key, ast.Constant)
                and isinstance(current.key.value, str)
            ):
                names.append(current.key.value)
                current = current.target
            else:
                self.fail("a map must begin with docs, counters or timeSeries", current.place)
        # `docs` is case-sensitive, and the other roots are not.
        kind = ROOTS.get(current.name) or (ROOTS.get(current.name.lower()) if current.name.lower() != "docs" else None)
        if kind is None:
            self.fail(f"a map must begin with docs, counters or timeSeries, got '{current.name}'", current.place)
        names.reverse()
        if len(names) > (1 if kind is MapSource.DOCUMENTS else 2):
            self.fail(f"the source of the map has too many parts: remove '{names[-1]}'", node.place)
        return kind, names

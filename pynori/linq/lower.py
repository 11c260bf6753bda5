"""The entry points of the C# compiler: `parse_map` and `parse_reduce` turn a definition's text into programs.

This module also lowers what is particular to a map: its source, such as `docs.Orders`, and the methods allowed on it.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from enum import Enum
from functools import partial
from typing import Final, TypeVar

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

Lowering = TypeVar("Lowering", bound=CallLowering)
Definition = TypeVar("Definition")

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
    with _bounded(text, property_name):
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
    with _bounded(text, property_name):
        define = partial(ReduceLowering.definition, node=parse(text, property_name), nested=nested)
        return _lower(partial(ReduceLowering, text, property_name, assemblies, sources or {}), define)


def _lower(new_lowering: Callable[[], Lowering], define: Callable[[Lowering], Definition]) -> Definition:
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
def _bounded(text: str, property_name: str) -> Iterator[None]:
    """Report a RecursionError as a CompilationError.

    A long chain of methods gives a deep tree, which may exhaust Python's stack before its depth is checked.
    """
    try:
        yield
    except RecursionError:
        message = f"the expression is nested deeper than {EXPRESSION_DEPTH_MAX} levels"
        raise failure(text, 0, message, property_name) from None


class _MapLowering(ChainLowering):
    """One map."""

    def definition(self, node: ast.Expression) -> MapDefinition:
        root, steps = self.chain(node)
        kind, names = self.source(root)
        collections = names[:1]
        if steps and steps[0].method == "WhereEntityIs" and kind is MapSource.DOCUMENTS and not names:
            collections = self.collections(steps.pop(0))
        for step in steps:
            if step.method not in STEPS:
                self.fail(f"'{step.method}' cannot be used on the documents of a map", step.place)
        listed = max((number for number, step in enumerate(steps, 1) if not step.is_stage), default=0)
        item = self.each("item", self.over_list(tree.Array((INPUT,)), steps[:listed]), node.place) if listed else INPUT
        entry = self.over_item(item, steps[listed:])
        fields, stages = self.finish(entry, steps[-1].result_place if steps else node.place)
        return MapDefinition(
            kind, collections[0] if collections else None, names[1] if names[1:] else None, fields, stages,
            self.compile(stages, node.place), tuple(self.loaded), tuple(collections[1:]),
        )  # fmt: skip

    def collections(self, step: Step) -> list[str]:
        given = functions.spread(tuple(map(self.force, step.arguments)))
        names = [each.value for each in given if isinstance(each, Literal) and isinstance(each.value, str)]
        if not names or len(names) < len(given):
            self.fail("'WhereEntityIs' requires collection names in quotes", step.place)
        return names

    def source(self, node: ast.Expression) -> tuple[MapSource, list[str]]:
        """Parse the start of a map, such as `docs.Orders`. Return what it runs over, and the names after the first."""
        names: list[str] = []
        here = node
        while not isinstance(here, ast.Name):
            if isinstance(here, ast.Access):
                names.append(here.name)
                here = here.target
            elif isinstance(here, ast.Item) and isinstance(here.key, ast.Constant) and isinstance(here.key.value, str):
                names.append(here.key.value)
                here = here.target
            else:
                self.fail("a map must begin with docs, counters or timeSeries", here.place)
        kind = ROOTS.get(here.name) or (ROOTS.get(here.name.lower()) if here.name.lower() != "docs" else None)
        if kind is None:
            self.fail(f"a map must begin with docs, counters or timeSeries, got '{here.name}'", here.place)
        names.reverse()
        if len(names) > (1 if kind is MapSource.DOCUMENTS else 2):
            self.fail(f"the source of the map has too many parts: remove '{names[-1]}'", node.place)
        return kind, names

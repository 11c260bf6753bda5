"""The `filter` clause: a condition that is evaluated over each matching document, without an index.

pynori/rql/lower.py says what the condition means. It runs as a native program over the stored document.
Documents that it loads come from the query's own snapshot. If another shard holds one, the row's loaded documents are
given to a second program, as parameters.
"""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING, Any, Final

from pynori_core.base import ForeignId
from pynori_core.encoding import Document
from pynori_core.plans import DocumentFilter

from pynori.expr import tree
from pynori.expr.compile import compile
from pynori.queries.json_text import METADATA, encode
from pynori.queries.match.loads import load_documents
from pynori.queries.values import Scalar, Values, check_scalar
from pynori.rql.ast import Between, Call, Comparison, Expression, In, Load, Parameter, Path, Query, as_path, is_id, walk
from pynori.rql.lower import Lowering

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from pynori_core.documents import DocumentSnapshot
    from pynori_core.expressions import Program
    from pynori_core.plans import BoundScript

    from pynori.queries.match.rows import Row

LOADED: Final = "load "  # Followed by an alias, the name of the parameter that holds a loaded document.


class _LoweringWithGivenLoads(Lowering):
    """Compiles a filter so that it takes its loaded documents as parameters, instead of loading them."""

    def _loaded(self, load: Load) -> tree.Expression:
        return tree.Member(tree.Variable(tree.PARAMETERS), LOADED + load.alias)

    def field(self, node: Expression) -> tree.Expression:
        """A document that is a parameter has its id only in its metadata."""
        path = as_path(node.arguments[0]) if is_id(node) and node.arguments else None
        if path is not None and path.parts[0] in self._loads:
            return tree.Member(tree.Member(self._root(path), METADATA), "@id")
        return super().field(node)


class CompiledFilter:
    """The `filter` of a query as a program that does not depend on parameters. Any thread may use it.

    The program holds the values of calls such as `now()`, which are taken from `values`. The constructor raises
    InvalidQuery for what a filter cannot test.
    """

    def __init__(self, query: Query, values: Values) -> None:
        assert query.filter is not None
        nodes = [*walk(query.filter), *(load.path for load in query.loads)]
        for node in nodes:
            _check_values(node, values)
        self.query = query
        self._values = values
        self.program = self._compile(Lowering)
        self.reads_metadata = any(isinstance(node, Path) and METADATA in node.text for node in nodes)
        self._parameters = [node for node in nodes if isinstance(node, Parameter)]
        self._comparisons = [node for node in nodes if isinstance(node, Comparison | Between | In)]

    @cached_property
    def program_with_given_loads(self) -> Program:
        return self._compile(_LoweringWithGivenLoads)

    def _compile(self, lowering_class: type[Lowering]) -> Program:
        def constant(call: Call) -> Scalar:
            return check_scalar(self._values.of(call))

        query = self.query
        assert query.filter is not None
        lowering = lowering_class(query.source.alias, query.loads, constant, is_grouped=bool(query.group_by))
        return compile(lowering.condition(query.filter))

    def bind(self, values: Values) -> Condition:
        """Return the condition for the parameters of a request. Raise InvalidQuery if one is missing or unsuitable."""
        parameters = {}
        has_arrays = False
        for parameter in self._parameters:
            value = values.of(parameter)
            if isinstance(value, list):
                has_arrays = True
                if len(value) == 1:  # An array of one item stands for that item.
                    value = value[0]
            parameters[parameter.name] = value
        if has_arrays:
            for comparison in self._comparisons:
                _check_values(comparison, values)
        return Condition(self, parameters, values)


class Condition:
    """A filter with the parameters of one request. `native` tests matches before they have rows."""

    __slots__ = ("_compiled", "_parameter_values", "_parameters", "_values", "native")

    def __init__(self, compiled: CompiledFilter, parameters: dict[str, Any], values: Values) -> None:
        self._compiled = compiled
        self._parameter_values = parameters
        self._parameters = Document.from_python(parameters)
        self._values = values
        self.native = DocumentFilter(compiled.program, self._parameters, compiled.reads_metadata)

    def with_script(self, script: BoundScript, inner: Sequence[Condition]) -> DocumentFilter:
        """Return a filter whose matches also have to pass a script, which gets the outcomes of `inner`."""
        compiled = self._compiled
        inner_filters = tuple(condition.native for condition in inner)
        return DocumentFilter(compiled.program, self._parameters, compiled.reads_metadata, script, inner_filters)

    def with_batches(
        self, open_batches: Callable[[DocumentSnapshot], Callable[[bytes], bytes]], inner: Sequence[Condition]
    ) -> DocumentFilter:
        """Do the same as `with_script`, for a script that needs the JavaScript engine and so runs in batches."""
        compiled = self._compiled
        inner_filters = tuple(condition.native for condition in inner)
        return DocumentFilter(
            compiled.program, self._parameters, compiled.reads_metadata, inner=inner_filters, open_batches=open_batches
        )

    def holds(self, row: Row) -> bool:
        """Return whether the condition holds for the document or the group of a row."""
        stored = None if row.is_group or self._compiled.reads_metadata else row.stored
        source = Document.from_json(row.json or b"{}") if stored is None else stored.body
        try:
            return self._compiled.program.test(source, id=row.id, parameters=self._parameters, snapshot=row.snapshot)
        except ForeignId:  # a loaded document is on another shard
            if not row.loaded:
                load_documents([row], self._compiled.query, self._values)
        loaded = {LOADED + alias: document for alias, document in row.loaded.items()}
        parameters = Document.from_json(encode(self._parameter_values | loaded))
        return self._compiled.program_with_given_loads.test(source, id=row.id, parameters=parameters)


def _check_values(node: Expression, values: Values) -> None:
    """Refuse arrays and objects where one value is compared."""
    if isinstance(node, Comparison) and isinstance(node.right, Parameter):
        values.scalar(node.right)
    elif isinstance(node, Between):
        values.scalar(node.low)
        values.scalar(node.high)
    elif isinstance(node, In):
        values.scalars(node.options)

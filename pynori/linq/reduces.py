"""Lowers the reduce of a map-reduce index, in one of two ways.

A *row* is an entry that a map has produced. The index splits the rows of a group into parts, and stores a partial
result for each, so that a changed document requires only a few rows to be reduced again.

Most reduces give one result for a group, and the same result when they are fed partial results instead of rows. A sum
is an example. Such a reduce runs *in parts*. Any other, such as an average, *keeps its rows*: a partial result is just
the list of its rows, and the definition runs once over all rows of the group.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from typing import Final

from pynori_core.expressions import Program

from pynori.expr import tree
from pynori.expr.tree import Expression, Literal, Member, Stage, Variable
from pynori.linq import ast
from pynori.linq.calls import COUNT_FIELD
from pynori.linq.chains import ChainLowering, Step
from pynori.linq.marks import mark_as_object
from pynori.linq.scope import Known, Value

INPUT: Final = Variable(tree.INPUT)
ROWS_FIELD: Final = "@rows"  # of a partial result that keeps its rows
RESULTS_FIELD: Final = "@results"  # the one field of what such a reduce gives for a group
# Methods before the grouping that leave each row as it is.
SELECTIONS: Final = frozenset(("Where", "OrderBy", "OrderByDescending", "ThenBy", "ThenByDescending", "Distinct"))
ONE_TO_ONE: Final = frozenset(("Select", "Boost"))
# Each item that they yield stands for one row.
ROW_BY_ROW: Final = frozenset(("select", "where", "order", "order_descending"))


@dataclass(frozen=True, slots=True)
class Aggregate:
    """One field of a reduce.

    kind: `key` for the key or a part of it, `sum` for the sum of `source`, a field of the results, or `other` for what
    needs all results of the group.
    """

    name: str
    kind: str
    source: str = ""


@dataclass(frozen=True, slots=True)
class ReduceDefinition:
    """One compiled reduce, which combines the rows that have equal keys.

    key: computes the key of one row, which is its INPUT. It is a record if the key has several parts.
    key_fields: the fields of a row that make up the key. It is empty if the key is made of anything else.
    stages: the reduce as a tree, whose INPUT is a list of rows.
    aggregates: what each field is computed from, for callers that update results one row at a time.
    program, key_program: `stages` and `key`, compiled.
    partial: computes a partial result, which can be reduced again. That has the fields, and COUNT_FIELD if the reduce
    counts.
    keeps_rows: if true, `partial` outputs only ROWS_FIELD, and `program` only RESULTS_FIELD.
    has_marks: if true, results have to be decoded with `marks.with_marks`.
    """

    key: Expression
    key_fields: tuple[str, ...]
    fields: tuple[str, ...]
    stages: Stage
    aggregates: tuple[Aggregate, ...]
    program: Program
    partial: Program
    key_program: Program
    keeps_rows: bool = False
    has_marks: bool = False

    @property
    def keeps_key(self) -> bool:
        """Whether a result is known to have the same key as its rows, because the reduce copies the key's fields."""
        names = [name for name, _ in self.key.fields] if isinstance(self.key, tree.Record) else [""]
        copies = (Aggregate(field, "key", name) for field, name in zip(self.key_fields, names, strict=False))
        return bool(self.key_fields) and all(copy in self.aggregates for copy in copies)


class ReduceLowering(ChainLowering):
    """Lowers one reduce."""

    def definition(self, node: ast.Expression, nested: Collection[str]) -> ReduceDefinition:
        root, steps = self.chain(node)
        if not (isinstance(root, ast.Name) and root.name == "results"):
            self.fail("a reduce must begin with results: 'from result in results', or results.GroupBy", root.place)
        key = self.key_of(steps, node.place)
        in_parts = self.in_parts(steps)
        names, stages, partial = in_parts or self.keeping_rows(steps)
        with_encoded_marks = tree.rewrite(stages, mark_as_object)
        program = self.compile(self.flattened(with_encoded_marks, names, nested), node.place)
        if program.loads:
            self.fail("a reduce cannot load documents", node.place)
        return ReduceDefinition(
            key=key,
            key_fields=_key_fields(key),
            fields=names,
            stages=stages,
            aggregates=_aggregates(stages),
            program=program,
            partial=self.compile(partial, node.place),
            key_program=self.compile(key, node.place),
            keeps_rows=in_parts is None,
            has_marks=with_encoded_marks != stages,
        )

    def flattened(self, stages: tree.Node, names: Sequence[str], nested: Collection[str]) -> tree.Node:
        """Rewrite the output so that nested lists are flattened, as in RavenDB, except in the fields `nested`."""

        def flat(name: str, value: Expression) -> tuple[str, Expression]:
            is_number = isinstance(value, tree.Sequence) and value.function in ("sum", "count", "average")
            return name, value if is_number or name in nested else tree.Call("flat", (value,), position=value.position)

        def change(node: tree.Node) -> tree.Node:
            if not isinstance(node, tree.Output):
                return node
            first_name, first_value = node.fields[0]
            if first_name != RESULTS_FIELD:
                return replace(node, fields=tuple(flat(*field) for field in node.fields))
            # A reduce that keeps its rows outputs a list of results. Flatten the fields of each.
            result = Variable(self.unique_name("result"))
            record = tree.Record(tuple(flat(name, Member(result, name)) for name in names))
            record_or_null = tree.Conditional(tree.Compare("==", result, Literal(None)), result, record)
            results = tree.Sequence("select", first_value, (result.name, "", ""), record_or_null)
            return replace(node, fields=((RESULTS_FIELD, results),))

        return tree.rewrite(stages, change)

    def key_of(self, steps: Sequence[Step], place: ast.Place) -> Expression:
        """The key of the first grouping for one row, which is INPUT."""
        row: Value = INPUT
        for step in steps:
            if step.method in SELECTIONS:
                continue
            if step.method not in ("Select", "GroupBy") or not step.arguments:
                self.fail(f"'{step.method}' cannot be used before a reduce groups its results", step.place)
            row = self.apply(step.arguments[0], step.place, row)
            if step.method == "GroupBy":
                key = self.force(row)
                self.check_size(key, place)
                return key
        raise self.error("a reduce must group its input: 'group r by ... into g', or results.GroupBy(r => ...)", place)

    def in_parts(self, steps: Sequence[Step]) -> tuple[tuple[str, ...], Stage, Stage] | None:
        """Lower a reduce that can run in parts, or return None if it has to keep its rows.

        Return the names of the fields, the stages for the final result, and those for a partial result.
        """
        if steps[0].method != "GroupBy" or not all(step.is_stage and step.method in ONE_TO_ONE for step in steps[1:]):
            return None
        groups = self.over_list(INPUT, steps[:1])
        if not (isinstance(groups, tree.Sequence) and groups.function == "group"):
            return None
        self.group = self.add_each_stage("g", groups, steps[0].place)
        entry = self.over_item(self.group, steps[1:])
        names, stages = self.finish(entry, steps[-1].result_place)
        if not isinstance(entry, Known) or _needs_all_rows(stages, self.group) or (self.count and groups.second):
            return None
        return names, stages, self.partial(stages)

    def partial(self, stages: Stage) -> Stage:
        """The stages, with the number of mapped rows as one more field."""
        if self.count is None:
            return stages
        if isinstance(stages, tree.Output):
            return replace(stages, fields=(*stages.fields, (COUNT_FIELD, self.count)))
        return replace(stages, next=self.partial(stages.next))

    def keeping_rows(self, steps: Sequence[Step]) -> tuple[tuple[str, ...], Stage, Stage]:
        """Lower a reduce that keeps its rows. The result has the same form as that of `in_parts`."""
        self.stages = []  # Discard what the attempt of `in_parts` has left.
        self.group = None
        part = Variable(self.unique_name("part"))
        # An input is either a partial result with its list of rows, or a single row.
        rows_of_part = tree.Coalesce(Member(part, ROWS_FIELD), tree.Array((part,)))
        rows = tree.Sequence("select_many", INPUT, (part.name, "", ""), rows_of_part)
        results = self.over_list(rows, steps)
        names = self.fields_of(tree.Index(results, Literal(0)), steps[-1].result_place)
        return names, tree.Output(((RESULTS_FIELD, results),)), tree.Output(((ROWS_FIELD, rows),))


def _needs_all_rows(stages: Stage, group: Variable) -> bool:
    """Return whether the stages count, average or test the group's items, which would be wrong for partial results."""
    outputs = [field for node in tree.walk(stages) if isinstance(node, tree.Output) for field in node.fields]
    for node in tree.walk(stages):
        match node:
            case tree.Sequence("count" | "average", source) | Member(source, "Count" | "Length"):
                if _rows_of(source) == group:
                    return True
            case tree.Invoke(_, arguments) if group in map(_rows_of, arguments):
                return True
            case tree.Sequence("any" | "all", source, (item, _, _), body) if source == group:
                # `Done = g.All(x => x.Done)` holds for partial results as it does for rows.
                if not (isinstance(body, Member) and body.source == Variable(item) and (body.name, node) in outputs):
                    return True
    return False


def _rows_of(source: Expression) -> Expression:
    """Look through projections, filters and sorts, and return the sequence whose items they work on."""
    while isinstance(source, tree.Sequence) and source.function in ROW_BY_ROW:
        source = source.source
    return source


def _key_fields(key: Expression) -> tuple[str, ...]:
    """The fields of a result that make the key; () when the key is anything else."""
    parts = [value for _, value in key.fields] if isinstance(key, tree.Record) else [key]
    names = [part.name for part in parts if isinstance(part, Member) and part.source == INPUT]
    return tuple(names) if len(names) == len(parts) else ()


def _aggregates(stages: Stage) -> tuple[Aggregate, ...]:
    """What each field is computed from; empty when stages stand between the groups and the output."""
    if not (isinstance(stages, tree.Each) and isinstance(stages.next, tree.Output)):
        return ()
    if isinstance(stages.source, tree.Sequence) and stages.source.second is not None:
        return ()
    group = Variable(stages.name)
    return tuple(_aggregate(name, value, group) for name, value in stages.next.fields)


def _aggregate(name: str, value: Expression, group: Variable) -> Aggregate:
    """Classify one output field as the group's key or a part of it, the sum of one field, or anything else."""
    key = Member(group, "Key")
    if value == key:
        return Aggregate(name, "key")
    if isinstance(value, Member) and value.source == key:
        return Aggregate(name, "key", value.name)
    if isinstance(value, tree.Sequence) and value.function == "sum" and value.source == group:
        body = value.body
        if isinstance(body, Member) and body.source == Variable(value.parameters[0]):
            return Aggregate(name, "sum", body.name)
    return Aggregate(name, "other")

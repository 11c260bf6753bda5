"""Determines the name that each expression of `select` has in a result.

Without `as`, a field is named by its path, minus the alias of the source or of a loaded document. A call is named by
its function, or by the counter or the field that it reads. The names must differ, since a client would see only one of
two equal ones.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from pynori.errors import InvalidQuery
from pynori.indexes.auto import COUNT_FIELD
from pynori.queries.json_text import encode, split_part
from pynori.queries.plan.grouping import AGGREGATIONS, aggregation_of, grouped_path, is_whole_key
from pynori.rql.ast import Call, Literal, Parameter, Path, Query, SelectField, as_path, declared_functions, is_id


def names_of(fields: Sequence[SelectField], query: Query) -> list[str]:
    """The name of each selected expression. Raises InvalidQuery when there is none, or when two have the same."""
    names: list[str] = []
    for field in fields:
        name = _name(field, query)
        if name in names:
            raise InvalidQuery(
                f"Duplicate alias '{name}' detected: two expressions of select have this name in the result. "
                "Rename one of them with `as`."
            )
        names.append(name)
    return names


def _name(selected: SelectField, query: Query) -> str:
    if selected.alias is not None:
        return selected.alias
    expression = selected.expression
    if isinstance(expression, Path):
        path = expression.without(query.source.alias)
        alias, _ = split_part(path.parts[0])
        has_source_alias = path is not expression
        if has_source_alias or path.quoted or alias not in [load.alias for load in query.loads]:
            return path.text
        return path.without(path.parts[0]).text if len(path.parts) > 1 else alias
    if isinstance(expression, Call):
        if query.group_by:
            return _group_name(expression, query)
        if expression.name in ("counter", "counterRaw") and expression.name not in declared_functions(query):
            return _name(SelectField(expression.arguments[-1]), query)
        return "id()" if is_id(expression) else expression.name
    if isinstance(expression, Literal):
        return expression.value if isinstance(expression.value, str) else encode(expression.value).decode()
    if isinstance(expression, Parameter):
        return expression.name
    raise InvalidQuery("this expression of select needs a name. Add `as name` after it.")


def _group_name(call: Call, query: Query) -> str:
    """The name of a key or an aggregation: the field that it is about."""
    if is_whole_key(call, query):
        return "Key"
    if call.name in AGGREGATIONS:
        return aggregation_of(call, query).path or COUNT_FIELD
    path = grouped_path(call, query)
    return call.name if path is None else path.text


def stored_names(path: Path) -> tuple[str, str]:
    """The names under which an index may store the field at a path."""
    return path.text, path.text.replace("[]", "").replace(".", "_")


def omits_missing(query: Query, stores: Callable[[str], bool]) -> bool:
    """Return whether a projection from a static index leaves out fields that a document lacks, instead of giving null.

    As in RavenDB, it does so if it also selects something that the index holds: the id, or a field that it `stores`.
    """
    selected = [] if query.select is None else [field.expression for field in query.select.fields]
    paths = [path.without(query.source.alias) for path in map(as_path, selected) if path is not None]
    return any(map(is_id, selected)) or any(stores(name) for path in paths for name in stored_names(path))

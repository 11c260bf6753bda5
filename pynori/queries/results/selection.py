"""Describes the fields of a `select` for the engine, which cuts them out of documents faster than projection.py.

The engine compares JSON text, so each name is given as a *key*: the bytes `"name":`. A field is described by a
`Selected` tuple with four parts: its key in the result, the keys under which the index may store it, the keys of its
path in the document, and whether to leave it out, instead of writing null, if it is missing. For example, `select
o.Ship.City as Town` has the result key `"Town":` and the path `"Ship":`, `"City":`.

Fields that are more than plain paths raise `NotNative`. The caller then uses projection.py.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pynori_core.plans import NotNative, Selection

from pynori.queries.json_text import METADATA, encode, quoted, split_part
from pynori.queries.match.loads import plain_id_path
from pynori.queries.match.native import require
from pynori.queries.plan.grouping import grouped_path
from pynori.queries.results.names import names_of, omits_missing, stored_names
from pynori.rql.ast import Expression, Path, Query, is_call, is_id
from pynori.rql.members import computed_name

if TYPE_CHECKING:
    from collections.abc import Sequence

    from pynori_core.plans import Selected

    from pynori.queries.match.open_index import OpenIndex
    from pynori.queries.match.rows import Row
    from pynori.queries.results.projection import Fields


class CutFields:
    """A projector for many rows. The engine projects each document that it can, and `fields` the others."""

    def __init__(self, query: Query, index: OpenIndex | None, reads_stored: bool, fields: Fields) -> None:
        require(not (query.loads or query.declarations or (index is not None and index.is_reduced)))
        self._selection = Selection(selected_fields(query, index, reads_stored))
        self._fields = fields

    def render(self, rows: Sequence[Row]) -> list[bytes | None]:
        return [self._project(row) for row in rows]

    def _project(self, row: Row) -> bytes | None:
        json = row.json
        result = None if json is None else self._selection.project(json, row.kept or b"")
        if result is None:
            return self._fields.render([row])[0]
        if row.score is None:
            return result
        # The result ends with the closing braces of its metadata and of itself. The score goes before them.
        return b'%b,"@index-score":%b}}' % (result[:-2], encode(row.score))


def selected_fields(query: Query, index: OpenIndex | None, reads_stored: bool) -> tuple[Selected, ...]:
    """Describe the fields of `select` for the engine. With `reads_stored`, values that the index stores come first."""
    select = query.select
    assert select is not None
    is_reduced = index is not None and index.is_reduced
    may_be_stored = reads_stored and index is not None and not index.is_auto
    omits_all_missing = index is not None and may_be_stored and omits_missing(query, index.stores)
    selected: list[Selected] = []
    for name, field in zip(names_of(select.fields, query), select.fields, strict=True):
        (result_name,) = json_keys(name)
        group_path = grouped_path(field.expression, query) if query.group_by else None
        expression = group_path or _metadata_path(field.expression, query) or field.expression
        if (loaded_path := _loaded_path(expression, query)) is not None:
            require(len(loaded_path) > 1 or len(select.fields) > 1)  # a loaded document alone is the whole result
            selected.append((result_name, (), loaded_path, True))
            continue
        if is_id(expression) and not is_reduced:  # a group has no id
            selected.append((result_name, (), json_keys(METADATA, "@id"), False))
            continue
        if not isinstance(expression, Path) or expression.parts == (query.source.alias,):
            raise NotNative
        path = expression.without(query.source.alias)
        if query.group_by:  # a group's properties are named by whole paths, and the index stores the group
            selected.append((result_name, json_keys(path.text), (), False))
            continue
        require(path.names == path.parts and not any(map(computed_name, path.parts[1:])))
        stored_keys = json_keys(*stored_names(path)) if may_be_stored and not is_reduced else ()
        has_alias = path is not expression
        selected.append((result_name, stored_keys, _path_keys(path.parts), omits_all_missing or has_alias))
    return tuple(selected)


def loaded_documents(query: Query) -> tuple[tuple[bytes, tuple[bytes, ...]], ...]:
    """Describe the `load` clauses for the engine: each has the key of its document, and the path of its id."""
    require(len({load.alias for load in query.loads}) == len(query.loads))
    loads = []
    for load in query.loads:
        id_path = plain_id_path(load, query)
        if id_path is None:
            raise NotNative
        earlier_alias, names = id_path
        require(earlier_alias is None)
        loads.append((_loaded_key(load.alias), tuple(name.encode() for name in names)))
    return tuple(loads)


def _metadata_path(expression: Expression, query: Query) -> Path | None:
    """Return the path that `getMetadata()` of the source's alias stands for, or None for any other field."""
    if not is_call(expression, "getMetadata") or query.group_by or query.declarations:
        return None
    argument = expression.arguments[0]
    if not isinstance(argument, Path) or argument.parts != (query.source.alias,):
        return None
    return Path((*argument.parts, METADATA))


def _loaded_path(expression: Expression, query: Query) -> tuple[bytes, ...] | None:
    """Return the keys of a field of a loaded document, or None for any other field."""
    aliases = [load.alias for load in query.loads]
    if is_call(expression, "id") and expression.arguments:
        argument = expression.arguments[0]
        if isinstance(argument, Path) and argument.parts[0] in aliases:
            return _loaded_key(argument.parts[0]), *json_keys(METADATA, "@id")
    if not isinstance(expression, Path) or expression.quoted or split_part(expression.parts[0])[0] not in aliases:
        return None
    alias, *names = expression.parts
    require(not any("[" in part for part in expression.parts) and not any(map(computed_name, names)))
    return _loaded_key(alias), *json_keys(*names)


def _loaded_key(alias: str) -> bytes:
    """Return the key that stands for a loaded document.

    It begins with an escaped slash, which the engine never writes, so no real property can have it.
    """
    (key,) = json_keys(alias)
    return b'"\\/' + key[1:]


def _path_keys(parts: tuple[str, ...]) -> tuple[bytes, ...]:
    """Return the keys of a path. Only its first part may enter an array, which the key `[]` after it stands for."""
    first_name = parts[0].removesuffix("[]") if len(parts) > 1 else parts[0]
    require(not any("[" in name for name in (first_name, *parts[1:])))
    if first_name == parts[0]:
        return json_keys(*parts)
    require(first_name and first_name != METADATA)
    return json_keys(first_name, "[]", *parts[1:])


def json_keys(*names: str) -> tuple[bytes, ...]:
    """Return each name as `"name":`. The engine compares bytes, so names that JSON would escape are declined."""
    require(all(name.isprintable() and b"\\" not in quoted(name) for name in names))
    return tuple(quoted(name) + b":" for name in names)

"""Refuses the migration of a field while an index, a subscription, a task or a schema uses its old name.

None of them can follow by itself. A subscription on the old name would skip the renamed documents for good, and a
schema would no longer validate the field.

**Invariant:** each occurrence of the old name as a word stops the migration, unless it is known to be harmless. That is
known of a part of the new path, of a field in a schema or in a clause of RQL that has the new name too, and of the
words of RQL that name a collection, a function or a result.

A caller can thus test a definition for a word. So only what every reader may list can be a dependant, as the scripts of
tasks are.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import msgspec

from pynori.documents.classes import FieldRename
from pynori.documents.unique_rules import Path
from pynori.errors import MissedRename
from pynori.parts import schemas
from pynori.parts.collections.dependants import Dependant, Language
from pynori.rql import ast
from pynori.rql.parser import parse
from pynori.text.filters import lower

_NAMING_KEYWORDS: Final = ("properties", "required", "dependentRequired", "dependentSchemas", "dependencies")
_NESTING_KEYWORDS: Final = ("properties", "$defs", "definitions")


def list_schemas(record: Mapping[str, Any]) -> Iterator[Dependant]:
    """Yield the schemas in a database's record. Disabled ones count too, since they can be enabled again."""
    for collection, validator in ((record.get(schemas.FIELD) or {}).get(schemas.VALIDATORS) or {}).items():
        title = f"the schema of '{collection}'"
        yield Dependant(title, [collection], source=validator["Schema"], language=Language.SCHEMA)


def refuse_missed_rename(rename: FieldRename, dependants: Iterable[Dependant]) -> None:
    """Raise MissedRename, which lists all that stands in the way of a rename."""
    users = (dependant for dependant in dependants if _may_use(dependant, rename.collection))
    titles = [dependant.title for dependant in users if _would_miss(dependant, rename)]
    if titles:
        old_path = ".".join(rename.old)
        new_path = ".".join(rename.new)
        listed = " and ".join(dict.fromkeys(titles))
        raise MissedRename(
            f"'{old_path}' of '{rename.collection}' cannot be renamed to '{new_path}', because {listed} would still "
            f"use the old name. First change each to '{new_path}', or delete it until the migration is done."
        )


def _may_use(dependant: Dependant, collection: str) -> bool:
    return dependant.may_meet_any or lower(collection) in map(lower, (*dependant.reads, *dependant.writes))


def _would_miss(dependant: Dependant, rename: FieldRename) -> bool:
    match dependant.language:
        case Language.SCHEMA:
            return _schema_would_miss(msgspec.json.decode(dependant.source), rename)
        case Language.RQL:
            query = parse(dependant.source)
            return _query_would_miss(query, rename) or _workers_would_miss(dependant.tested_paths, rename)
        case _:
            return _count_old_names(_without_new_path(dependant.source, rename), rename) > 0


def _workers_would_miss(tested_paths: Sequence[Path], rename: FieldRename) -> bool:
    """A name with dots may be a key, or a path in a dict."""
    dotted = (_without_brackets(".".join(path).split(".")) for path in tested_paths)
    paths = {*tested_paths, *dotted}
    return any(rename.path_after(path) not in paths for path in paths)


def _count_old_names(text: str, rename: FieldRename) -> int:
    """Return how often a text has the last name of the old path as a word, or 0 if it lacks any name of that path."""
    counts = [len(re.findall(rf"(?<!\w){re.escape(name)}(?!\w)", text)) for name in rename.old]
    return counts[-1] if all(counts) else 0


def _without_new_path(script: str, rename: FieldRename) -> str:
    """The new path may end with the old name, as after a move from `city` to `address.city`."""
    if len(rename.new) <= len(rename.old):
        return script
    return re.sub(r"(?<!\w)" + r"\??\.".join(map(re.escape, rename.new)) + r"(?!\w)", "", script)


def _schema_would_miss(schema: object, rename: FieldRename) -> bool:
    paths = set(_paths_in_schema(schema, ()))
    if rename.old[:-1] == rename.new[:-1]:
        return any(path[-1] == rename.old[-1] and (*path[:-1], rename.new[-1]) not in paths for path in paths)
    names = {path[-1] for path in paths}
    return names.issuperset(rename.old) and not names.issuperset(rename.new)


def _paths_in_schema(schema: object, path: Path) -> Iterator[Path]:
    """Yield the paths of the properties that a schema names. One in a definition begins with the name of that."""
    if isinstance(schema, list):
        for item in schema:
            yield from _paths_in_schema(item, path)
    elif isinstance(schema, dict):
        for keyword, value in schema.items():
            if keyword in _NAMING_KEYWORDS and isinstance(value, dict | list):
                yield from ((*path, name) for name in value if isinstance(name, str))
            if keyword in _NESTING_KEYWORDS and isinstance(value, dict):
                for name, inner in value.items():
                    yield from _paths_in_schema(inner, (*path, name))
            else:
                yield from _paths_in_schema(value, path)
            if keyword == "patternProperties" and isinstance(value, dict):
                yield from ((*path, word) for pattern in value for word in re.findall(r"\w+", pattern))


def _query_would_miss(query: ast.Query, rename: FieldRename) -> bool:
    fields = (query.select or ast.Select()).fields
    clauses: list[list[ast.Expression]] = [
        [query.where] if query.where else [],
        [query.filter] if query.filter else [],
        [field.expression for field in fields],
        [*query.includes, *(load.path for load in query.loads)],
    ]
    harmless_count = sum(_count_harmless(clause, rename) for clause in clauses)
    name = rename.old[-1]
    harmless_count += [query.source.name, *(field.alias for field in fields)].count(name)
    harmless_count += len(re.findall(rf"(?<![\w.]){re.escape(name)}\(", query.text))  # as a function
    harmless_count += name == "from" and query.text.lstrip().startswith("from")
    return _count_old_names(query.text, rename) > harmless_count


def _count_harmless(clause: list[ast.Expression], rename: FieldRename) -> int:
    """Count the old paths in a clause that it also reads as the new one, or that end the new one.

    The names before such a path may be an alias.
    """
    nodes = [node for expression in clause for node in ast.walk(expression)]
    arguments = (ast.as_path(call.arguments[0]) for call in nodes if isinstance(call, ast.Call) and call.arguments)
    quoted = (path for path in arguments if path is not None and not any(path is node for node in nodes))
    paths = [_names_of(node) for node in (*nodes, *quoted) if isinstance(node, ast.Path)]
    count = 0
    for path in paths:
        for start in range(len(path)):
            end = start + len(rename.old)
            is_new = path[:end][-len(rename.new) :] == rename.new and len(rename.new) > len(rename.old)
            has_new = path[:start] + rename.new + path[end:] in paths
            count += path[start:end] == rename.old and (is_new or has_new)
    return count


def _names_of(path: ast.Path) -> Path:
    return _without_brackets(path.written or path.parts)


def _without_brackets(names: Iterable[str]) -> Path:
    return tuple(re.sub(r"(\[\d*\])+$", "", name) for name in names)

"""Refuses the migration of a field while an index, a subscription, a task or a schema uses its old name.

None of them can follow by itself. A subscription on the old name would skip the renamed documents for good, and a
schema would no longer validate the field.

A schema and a clause of RQL are parsed, and pass if they have the new name too. A script cannot be analysed, so any
occurrence of the old name as a word stops the migration, even that of another object's field.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

import msgspec

from pynori.documents.classes import FieldRename
from pynori.documents.unique_rules import Path
from pynori.errors import MissedRename
from pynori.parts import schemas
from pynori.parts.collections.dependants import ALL_DOCUMENTS, Dependant, Language
from pynori.rql import ast
from pynori.rql.parser import parse
from pynori.text.filters import lower

_LOAD: Final = re.compile(r"\bload(Path|Document)?\b", re.IGNORECASE)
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
    """What loads documents by their ids may meet those of any collection."""
    names = set(map(lower, (*dependant.reads, *dependant.writes)))
    may_load = dependant.language is not Language.SCHEMA and _LOAD.search(dependant.source) is not None
    return may_load or lower(collection) in names or ALL_DOCUMENTS in names


def _would_miss(dependant: Dependant, rename: FieldRename) -> bool:
    match dependant.language:
        case Language.SCHEMA:
            return _schema_would_miss(msgspec.json.decode(dependant.source), rename)
        case Language.RQL:
            return _query_would_miss(parse(dependant.source), rename)
        case _:
            return _has_words(dependant.source, rename.old)


def _has_words(script: str, words: Path) -> bool:
    return all(re.search(rf"(?<!\w){re.escape(word)}(?!\w)", script) for word in words)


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


def _query_would_miss(query: ast.Query, rename: FieldRename) -> bool:
    select = query.select or ast.Select()
    scripts = [declared.body for declared in query.declarations if isinstance(declared, ast.FunctionDeclaration)]
    scripts += [select.script.text] if select.script else []
    clauses: list[list[ast.Expression]] = [
        [query.where] if query.where else [],
        [query.filter] if query.filter else [],
        [field.expression for field in select.fields],
        [*query.includes, *(load.path for load in query.loads)],
    ]
    return any(_clause_would_miss(clause, rename) for clause in clauses) or _has_words("\n".join(scripts), rename.old)


def _clause_would_miss(clause: list[ast.Expression], rename: FieldRename) -> bool:
    """The old path counts after any other names, since those may be an alias."""
    nodes = (node for expression in clause for node in ast.walk(expression))
    paths = {_names_of(node) for node in nodes if isinstance(node, ast.Path)}
    for path in paths:
        for start in range(len(path)):
            end = start + len(rename.old)
            if path[start:end] == rename.old and path[:start] + rename.new + path[end:] not in paths:
                return True
    return False


def _names_of(path: ast.Path) -> Path:
    return tuple(re.sub(r"(\[\d*\])+$", "", name) for name in path.written or path.parts)

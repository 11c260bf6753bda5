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

_NAMING_KEYWORDS: Final = ("properties", "required", "dependentRequired", "dependentSchemas", "dependencies")


def list_schemas(record: Mapping[str, Any]) -> Iterator[Dependant]:
    """Yield the schemas in a database's record. Disabled ones count too, since they can be enabled again."""
    for collection, validator in ((record.get(schemas.FIELD) or {}).get(schemas.VALIDATORS) or {}).items():
        title = f"the schema of '{collection}'"
        yield Dependant(title, [collection], source=validator["Schema"], language=Language.SCHEMA)


def refuse_missed_rename(rename: FieldRename, dependants: Iterable[Dependant]) -> None:
    """Raise MissedRename, which lists all that stands in the way of a rename."""
    names = {lower(rename.collection), ALL_DOCUMENTS}
    titles = [
        dependant.title
        for dependant in dependants
        if names.intersection(map(lower, (*dependant.reads, *dependant.writes))) and _would_miss(dependant, rename)
    ]
    if titles:
        old_path = ".".join(rename.old)
        new_path = ".".join(rename.new)
        listed = " and ".join(dict.fromkeys(titles))
        raise MissedRename(
            f"'{old_path}' of '{rename.collection}' cannot be renamed to '{new_path}', because {listed} would still "
            f"use the old name. First change each to '{new_path}', or delete it until the migration is done."
        )


def _would_miss(dependant: Dependant, rename: FieldRename) -> bool:
    match dependant.language:
        case Language.SCHEMA:
            names = set(_names_in_schema(msgspec.json.decode(dependant.source)))
            return names.issuperset(rename.old) and not names.issuperset(rename.new)
        case Language.RQL:
            return _query_would_miss(parse(dependant.source), rename)
        case _:
            return _has_words(dependant.source, rename.old)


def _has_words(script: str, words: Path) -> bool:
    return all(re.search(rf"(?<!\w){re.escape(word)}(?!\w)", script) for word in words)


def _names_in_schema(schema: object) -> Iterator[str]:
    """Yield the names of the properties that a schema mentions at any depth."""
    if isinstance(schema, list):
        for item in schema:
            yield from _names_in_schema(item)
    elif isinstance(schema, dict):
        for keyword, value in schema.items():
            if keyword in _NAMING_KEYWORDS and isinstance(value, dict | list):
                yield from (name for name in value if isinstance(name, str))
            has_names_as_keys = keyword in _NAMING_KEYWORDS and isinstance(value, dict)
            yield from _names_in_schema(list(value.values()) if has_names_as_keys else value)


def _query_would_miss(query: ast.Query, rename: FieldRename) -> bool:
    select = query.select or ast.Select()
    scripts = [declared.body for declared in query.declarations if isinstance(declared, ast.FunctionDeclaration)]
    scripts += [select.script.text] if select.script else []
    clauses: list[list[ast.Expression]] = [
        [query.where] if query.where else [],
        [field.expression for field in select.fields],
        [*query.includes, *(load.path for load in query.loads)],
    ]
    for clause in clauses:
        paths = [node for expression in clause for node in ast.walk(expression) if isinstance(node, ast.Path)]
        read_paths = [_names_of(path, query.source.alias) for path in paths]
        has_old = any(path[: len(rename.old)] == rename.old for path in read_paths)
        if has_old and not any(path[: len(rename.new)] == rename.new for path in read_paths):
            return True
    return _has_words("\n".join(scripts), rename.old)


def _names_of(path: ast.Path, alias: str | None) -> Path:
    """Return the names that lead from the document to a field of a query."""
    names = tuple(re.sub(r"(\[\d*\])+$", "", name) for name in path.written or path.parts)
    return names[1:] if names[0] == alias else names

"""Finds the aliases that pydantic gives to the fields of dataclasses and TypedDicts.

They may come from a field, from its class, or from the alias generator of a model around that. pydantic has combined
all of these in the *core schema* of the outermost class, which consists of nested dicts.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress
from dataclasses import is_dataclass
from typing import Any, NamedTuple


class Aliases(NamedTuple):
    """The name under which pydantic writes a field, and the names and alias paths that it reads, in order."""

    written: str
    choices: list[str | list[str | int]]


def aliases_within(owner: Any) -> dict[type, dict[str, Aliases]]:
    """Return the aliases in a pydantic model or dataclass, by class and attribute. Nested models are left out."""
    schema = vars(owner).get("__pydantic_core_schema__")
    if schema is not None and is_dataclass(owner):
        with suppress(TypeError, RuntimeError):  # A placeholder builds the schema when it is read, or raises.
            schema = dict(schema)
    if not isinstance(schema, dict):  # The class has nothing to do with pydantic, or is not fully defined.
        return {}
    aliases: dict[type, dict[str, Aliases]] = {}
    for node in _nodes_of(schema, owner):
        if node.get("type") not in ("dataclass", "typed-dict") or not isinstance(node.get("cls"), type):
            continue
        aliases[node["cls"]] = {
            attribute: _aliases_of(attribute, field, node.get("config", {}))
            for attribute, field in _fields_of(node).items()
            if field.get("validation_alias") or field.get("serialization_alias")
        }
    return aliases


def refuse_nested_aliases(model: type, former_aliases: Callable[[type], Iterable[tuple[str, str]]]) -> None:
    """Raise TypeError if a model gives an alias to a field of a dataclass or a TypedDict within it.

    pydantic would use the alias. Updates, tables, indexes and the codec use the attribute, and would miss the value.
    `former_aliases` yields the attributes of a class, each with an alias that the model gives to a former name.
    """
    for owner, fields in aliases_within(model).items():
        names = ((attribute, name) for attribute, (written, choices) in fields.items() for name in (written, *choices))
        for attribute, alias in (*names, *former_aliases(owner)):
            if alias != attribute:
                raise TypeError(
                    f"{owner.__name__}.{attribute} has the alias {alias!r} within {model.__name__}, which only a "
                    f"pydantic model may have there. Make {owner.__name__} a model with the same aliases and "
                    "populate_by_name=True, which reads all stored documents. If a serializer turns it into a number "
                    "or a string, declare that return type."
                )


def _nodes_of(schema: dict[str, Any], owner: type) -> Iterator[dict[str, Any]]:
    definitions = {definition["ref"]: definition for definition in schema.get("definitions", ())}
    pending: list[Any] = [schema["schema"] if definitions else schema]
    visited_ids = set()
    while pending:
        node = pending.pop()
        if not isinstance(node, dict | list | tuple) or id(node) in visited_ids:
            continue
        visited_ids.add(id(node))
        if not isinstance(node, dict):
            pending += node
        elif node.get("cls") is not owner and not _has_own_fields(node):
            continue
        elif node.get("type") == "definition-ref":
            pending.append(definitions.get(node.get("schema_ref")))
        else:
            yield node
            pending += (part for key, part in node.items() if key != "computed_fields")


def _has_own_fields(node: dict[str, Any]) -> bool:
    """Return False for a nested model, and for a value that is not stored or that a function turns into a scalar."""
    serialization = node.get("serialization")
    is_plain = isinstance(serialization, dict) and serialization.get("type") == "function-plain"
    is_replaced = is_plain and node["serialization"].get("return_schema", {}).get("type") in ("int", "float", "str")
    return node.get("type") != "model" and node.get("serialization_exclude") is not True and not is_replaced


def _fields_of(node: dict[str, Any]) -> dict[str, Any]:
    if node["type"] == "typed-dict":
        return dict(node["fields"])
    while node["type"] != "dataclass-args" and "schema" in node:  # Validators wrap the arguments.
        node = node["schema"]
    return {field["name"]: field for field in node.get("fields", ())}


def _aliases_of(attribute: str, field: dict[str, Any], config: dict[str, Any]) -> Aliases:
    alias = field.get("validation_alias") if config.get("validate_by_alias", True) else None
    if not isinstance(alias, list):
        alias = [alias or attribute]
    paths = alias if isinstance(alias[0], list) else [alias]
    choices = [path[0] if len(path) == 1 else path for path in paths]
    if config.get("validate_by_name"):
        choices.append(attribute)
    return Aliases(field.get("serialization_alias") or attribute, choices)

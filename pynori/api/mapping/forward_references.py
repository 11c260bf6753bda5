"""Resolves the forward references of pydantic models, which hide the classes and former names in their fields.

Pydantic resolves them at a model's first use. For a model within another, it does so in the schema of the outer one,
and leaves the fields of the inner one as they were. So both are done here, before the fields are read.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, get_args


def is_complete(kind: Any) -> bool:
    """Return False for a pydantic model with a reference that is not resolved yet."""
    return bool(getattr(kind, "__pydantic_complete__", True))


def try_to_complete(model: Any) -> bool:
    """Resolve the references of a model if their names are defined by now, and return whether it is complete."""
    if not is_complete(model):
        model.model_rebuild(raise_errors=False)
    return is_complete(model)


def complete_inner_models(model: Any) -> None:
    """Resolve the models in the fields of a complete model, with the classes that its schema has for local names."""
    annotations = [info.annotation for info in model.model_fields.values()]
    for annotation in annotations:
        annotations += get_args(annotation)
    if all(try_to_complete(kind) for kind in annotations if isinstance(kind, type)):
        return
    classes = {kind.__name__: kind for kind in _classes_in(model.__pydantic_core_schema__)}
    for kind in classes.values():
        if not is_complete(kind):
            kind.model_rebuild(raise_errors=False, _types_namespace=classes)


def _classes_in(schema: Any) -> Iterator[Any]:
    """Yield the classes that a core schema validates."""
    parts = [schema]
    for part in parts:
        if isinstance(part, list | tuple):
            parts += part
        elif isinstance(part, dict):
            is_default = part.get("type") == "default"  # Its value is data of the program.
            parts += [part["schema"]] if is_default else part.values()
            if isinstance(part.get("cls"), type):
                yield part["cls"]

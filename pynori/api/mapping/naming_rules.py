"""Applies the rule by which a class derives stored names, such as camel case, to the former names of its fields."""

from __future__ import annotations

import gc
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

import msgspec


def with_derived_names(model: Any, former_names: Sequence[str]) -> tuple[str, ...]:
    """Return former names, each after the names under which the class would store an attribute of that name."""
    return tuple(dict.fromkeys(stored for name in former_names for stored in (*_derive_names(model, name), name)))


def _derive_names(model: Any, attribute: str) -> list[str]:
    if issubclass(model, msgspec.Struct):
        return _encode_names([attribute], _rename_option_of(model)) if attribute.isidentifier() else []
    config = getattr(model, "model_config", None) or getattr(model, "__pydantic_config__", {})
    generator = config.get("alias_generator")
    if generator is None:
        return []
    try:
        aliases = [generator(attribute)] if callable(generator) else reversed(generator.generate_aliases(attribute))
    except LookupError:  # The generator has a table of the current attributes.
        return []
    return [alias for alias in aliases if isinstance(alias, str)]


def _encode_names(attributes: Sequence[str], rename: Any) -> list[str]:
    struct = msgspec.defstruct("Named", attributes, rename=rename)
    return [field.encode_name for field in msgspec.structs.fields(struct)]


def _rename_option_of(struct: Any) -> Any:
    """Return the `rename` of a struct, which is the object among its referents that gives a field its stored name.

    msgspec has no attribute for it. A subclass would inherit it, but the program would see that subclass.
    """
    fields = msgspec.structs.fields(struct)
    for option in reversed(gc.get_referents(struct)):
        if not (isinstance(option, str | Mapping) or callable(option)):
            continue
        is_namespace = isinstance(option, Mapping) and "__doc__" in option
        if is_namespace or isinstance(option, type) or option is getattr(struct, "__post_init__", None):
            continue
        with suppress(TypeError, ValueError):  # msgspec refuses what is not a rule.
            names = _encode_names([field.name for field in fields], option)
            if any(name == field.encode_name for name, field in zip(names, fields, strict=True)):
                return option
    return None

"""Replaces type variables and the names of types with what they stand for, on behalf of `shapes.py`."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from types import NoneType, SimpleNamespace, UnionType
from typing import Any, ForwardRef, TypeVar, Union, get_args, get_origin, get_type_hints

from pynori.api.mapping.inspection import annotations_of

Bindings = dict[Any, Any]  # the annotation for each type variable
_ALIASES_CACHED = 1_024
_JSON_TYPES = (str, int, float, bool, None, NoneType, list, dict, Sequence, Mapping, Union, UnionType, Any)


def is_alias(kind: Any) -> bool:
    return type(kind).__name__ == "TypeAliasType"


def expand(kind: Any) -> Any:
    """Return the definition of a `NewType` or an alias, and any other annotation as it is.

    An alias of plain JSON that contains itself counts as Any.
    """
    if hasattr(kind, "__supertype__"):
        return kind.__supertype__
    if is_alias(kind):
        cycle = _parts_of_cycle(kind)
        return Any if cycle and all(map(_is_json_type, cycle)) else kind.__value__
    origin: Any = get_origin(kind)
    if origin and is_alias(origin) and not _has_alias(origin.__value__):  # A recursive one would have no end.
        return bind(origin.__value__, dict(zip(origin.__type_params__, get_args(kind), strict=False)))
    return kind


def refuse_endless_alias(kind: Any) -> None:
    """Raise TypeError for an alias that contains itself, unless it describes plain JSON."""
    if not is_alias(kind):
        return
    for part in _parts_of_cycle(kind):
        if not _is_json_type(part):
            raise TypeError(
                f"the alias {kind} contains itself, so it must consist of JSON's types, got {part}. "
                "Use a class that contains itself."
            )


@lru_cache(_ALIASES_CACHED)
def _parts_of_cycle(alias: Any) -> tuple[Any, ...]:
    """Return all annotations within an alias that contains itself, and none for any other alias."""
    parts = [alias.__value__]
    for part in parts:  # The list grows.
        with suppress(NameError):  # Whoever needs that part reports it.
            inner = (part.__value__,) if is_alias(part) else get_args(part)
            parts += [kind for kind in inner if not any(kind is known for known in parts)]
    return tuple(parts) if any(part is alias for part in parts) else ()


def _is_json_type(kind: Any) -> bool:
    """Return whether the outermost level of an annotation is read from JSON without a conversion."""
    if get_origin(kind) in (dict, Mapping):
        return get_args(kind)[:1] == (str,)
    return is_alias(kind) or (get_origin(kind) or kind) in _JSON_TYPES


def _has_alias(kind: Any) -> bool:
    """Return whether an annotation contains an alias, or a string that may name one."""
    is_string = isinstance(kind, str | ForwardRef)
    return is_string or is_alias(get_origin(kind) or kind) or any(map(_has_alias, get_args(kind)))


def bind(kind: Any, bindings: Bindings, is_pydantic: bool = False) -> Any:
    """Replace all type variables in an annotation. One without a binding becomes what its library reads for it."""
    if isinstance(kind, TypeVar):
        return bindings[kind] if kind in bindings else _fallback_of(kind, is_pydantic)
    variables = getattr(kind, "__parameters__", ()) if get_args(kind) else ()
    if not variables or not all(isinstance(variable, TypeVar) for variable in variables):
        return kind
    return kind[tuple(bind(variable, bindings, is_pydantic) for variable in variables)]


def _fallback_of(variable: Any, is_pydantic: bool) -> Any:
    """Return the bound of a type variable, or Any if that describes no data. pydantic prefers two other sources."""
    kind = variable.__bound__ or Any
    if is_pydantic and hasattr(variable, "has_default") and variable.has_default():
        kind = variable.__default__
    elif is_pydantic and variable.__constraints__:
        kind = Union[variable.__constraints__]  # noqa: UP007
    names = getattr(sys.modules.get(variable.__module__), "__dict__", {})
    try:
        kind = get_type_hints(SimpleNamespace(__annotations__={"": kind}), names, include_extras=True)[""]
    except NameError:
        return Any
    is_library_base = getattr(kind, "__name__", "") in ("BaseModel", "SQLModel", "Struct")
    is_interface = getattr(kind, "_is_protocol", False) or (get_origin(kind) or kind).__module__ == "collections.abc"
    return Any if is_library_base or (is_interface and not get_args(kind)) else kind


def bind_field(owner: Any, attribute: str, kind: Any) -> Any:
    """Replace the type variables in a field's annotation, through the arguments and the bases of its class."""
    model = get_origin(owner) or owner
    bindings = dict(zip(getattr(model, "__parameters__", ()), get_args(owner), strict=False))
    if not hasattr(model, "__orig_bases__"):
        return bind(kind, bindings)
    declarer = _declarer_of(model, attribute)
    for base in bases_of(model):
        if declarer is not None and _declarer_of(get_origin(base) or base, attribute) is declarer:
            return bind_field(bind(base, bindings), attribute, kind)
    return bind(kind, bindings)


def bases_of(model: type) -> list[Any]:
    """Return the base classes with their type arguments."""
    bases = vars(model).get("__orig_bases__", model.__bases__)
    return [base for base in bases if isinstance(get_origin(base) or base, type)]


def _declarer_of(model: Any, attribute: str) -> Any:
    """Return the class or the base whose annotation of a field counts, or None."""
    if hasattr(model, "__required_keys__"):  # A TypedDict copies the annotations of its bases, and has none in its MRO.
        for base in (get_origin(base) or base for base in bases_of(model)):
            inherited = annotations_of(base)
            if attribute in inherited and inherited[attribute] == model.__annotations__[attribute]:
                return _declarer_of(base, attribute)
    return next((base for base in model.__mro__ if attribute in annotations_of(base)), None)


def bind_subclass(subclass: Any, base: Any) -> Any:
    """Give a direct subclass the type arguments of its base: `Crate(Box[T])` is a `Crate[int]` within `Box[int]`."""
    variables = getattr(subclass, "__parameters__", ()) if get_args(base) else ()
    if not variables or not all(isinstance(variable, TypeVar) for variable in variables):
        return subclass
    declared = next((other for other in bases_of(subclass) if get_origin(other) is get_origin(base)), None)
    pairs = zip(get_args(declared), get_args(base), strict=False)
    return bind(subclass[variables], {variable: kind for variable, kind in pairs if variable in variables})

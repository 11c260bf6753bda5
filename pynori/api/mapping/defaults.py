"""Gives a dataclass that msgspec has read the defaults that its constructor would have set.

msgspec leaves a constant default to the attribute of the class, and writes only the attributes of the instance.
"""

from __future__ import annotations

import inspect
from contextlib import suppress
from functools import lru_cache
from typing import Any

import msgspec

from pynori.api.mapping.codec import MISFITS
from pynori.api.mapping.dumpers import field_text
from pynori.api.mapping.instances import SCALARS, SEQUENCES, find_shape
from pynori.api.mapping.loaders import loader_of
from pynori.api.mapping.shapes import CLASSES_CACHED, Shape, types_within


def set_defaults(value: Any) -> None:
    """Set the missing attributes of each dataclass in a value that was just read."""
    parts = [value]
    entered: set[int] = set()  # `__post_init__` may have closed a cycle.
    for part in parts:
        if type(part) in SCALARS or id(part) in entered:
            continue
        entered.add(id(part))
        if isinstance(part, (dict, *SEQUENCES)):
            parts += part.values() if isinstance(part, dict) else part
        elif (shape := find_shape(part)) is not None and shape.library != "pydantic":
            parts += [shape.value_of(part, field) for field in shape.fields]
            for attribute, default in _storable_defaults(shape).items():
                vars(part).setdefault(attribute, default)


@lru_cache(CLASSES_CACHED)
def _storable_defaults(shape: Shape) -> dict[str, Any]:
    """Return the defaults among the attributes of a class that are read back equal, unlike `name: str = None`."""
    defaults = {}
    for field in shape.fields:
        default = inspect.getattr_static(shape.of, field.attribute, msgspec.UNSET)
        # The type of a generic field depends on where the class is used. A descriptor keeps its own value.
        is_generic = bool(getattr(shape.of, "__parameters__", ())) and Any in types_within(field.kind)
        if default is msgspec.UNSET or is_generic or hasattr(default, "__get__") or not shape.of.__dictoffset__:
            continue
        with suppress(*MISFITS, NameError):
            if loader_of(field.kind)(field_text(shape, field, default)) == default:
                defaults[field.attribute] = default
    return defaults

"""Gives a dataclass that msgspec has read the defaults that its constructor would have set.

msgspec leaves a constant default to the attribute of the class, and writes only the attributes of the instance.
"""

from __future__ import annotations

from typing import Any

import msgspec

from pynori.api.mapping.instances import SCALARS, SEQUENCES, find_shape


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
            for field in shape.fields:
                held = getattr(part, field.attribute, msgspec.UNSET)
                parts.append(held)
                is_inherited = held is not msgspec.UNSET and held is getattr(shape.of, field.attribute, msgspec.UNSET)
                if is_inherited and hasattr(part, "__dict__"):
                    vars(part).setdefault(field.attribute, held)

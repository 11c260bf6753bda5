"""Describes how a class reads a unique field, so that the writer can compare values as the class would."""

from __future__ import annotations

import sys
from contextlib import suppress
from datetime import time, timedelta
from decimal import Decimal
from functools import lru_cache
from types import SimpleNamespace
from typing import Annotated, Any, Final, NamedTuple
from uuid import UUID

from msgspec.structs import replace

from pynori.api.mapping import codec, dumpers, shapes
from pynori.api.mapping.relatives import ancestors_of
from pynori.api.mapping.shapes import FieldShape, Shape
from pynori.api.names import NAMES_CACHED
from pynori.api.querying.paths import FieldPath, Form, Reading, Unforeseen
from pynori.api.values import adapted_value, to_json
from pynori.documents.unique_rules import FieldReading, FieldType, Path
from pynori.errors import InvalidArgument, UnknownField
from pynori.letters import to_lower, to_upper
from pynori.runtime.time.builtin import Builtin

_TYPES: Final[dict[Any, FieldType]] = {
    str: FieldType.STRING,
    bool: FieldType.INTEGER,
    int: FieldType.INTEGER,
    float: FieldType.FLOAT,
    Decimal: FieldType.DECIMAL,
    Builtin.DATE: FieldType.DATE,
    Builtin.DATETIME: FieldType.DATETIME,
    UUID: FieldType.UUID,
    time: FieldType.TIME_OF_DAY,
    timedelta: FieldType.DURATION,
}
_MIXED_CASE_SAMPLES: Final = ("AdaByron", "Ada@Example.com")


class ClassField(NamedTuple):
    """What a class says about one field of a rule."""

    reading: FieldReading
    may_be_time: bool
    is_interpreted: bool  # The reading may not be all that the class does with a stored document.


def names_of(path: FieldPath) -> Path:
    return tuple(step.name for step in path.steps)


def describe_field(root: FieldPath, path: FieldPath) -> ClassField:
    """Raises InvalidArgument if the class leaves a value out of its documents that no rule can supply."""
    default = ""
    is_interpreted = path.reading is not Reading.PLAIN or path.form is Form.OTHER
    holder = root
    for position, step in enumerate(path.steps, 1):
        bases = list(filter(None, map(shapes.shape_of, shapes.options_of(holder.kind))))
        holder = holder.child(step.attribute)
        if position == len(path.steps) and not path.receives_key:
            default = _common_default(bases, step.attribute)
        for shape in (shape for base in bases for shape in base.family() if step.attribute in shape.by_attribute):
            field = shape.by_attribute[step.attribute]
            own_default = _default_text(shape, field)
            if own_default and own_default != default and _omits_defaults(shape):
                raise InvalidArgument(
                    f"'{path.title}' cannot be unique, because {shape.of.__name__} omits the default of "
                    f"'{step.attribute}', which a rule cannot supply for it. Remove omit_defaults, or that default."
                )
            is_renewed = own_default is None and Unforeseen.RENEWED in holder.fallbacks
            is_interpreted |= field.converter is not None or (own_default != default and not is_renewed)
    is_interpreted |= Unforeseen.DERIVED in path.fallbacks
    other_paths = tuple(names for names in map(names_of, path.spellings) if names != names_of(path))
    reading = FieldReading(_type_of(path), default, other_paths)
    return ClassField(reading, _may_be_time(path.kind), is_interpreted and not (path.is_id or path.receives_key))


def reading_at(kind: Any, names: Path) -> FieldReading:
    """Return how a class reads what documents have under some names. It is empty if that is none of its fields."""
    root = FieldPath(kind, "", kind)
    path = root
    try:
        for name in names:
            holders = filter(None, map(shapes.shape_of, shapes.options_of(path.kind)))
            fields = (field for base in holders for shape in base.family() for field in shape.fields)
            path = path.child(next((field.attribute for field in fields if field.name == name), name))
        reading = describe_field(root, path).reading if names_of(path) == names else FieldReading()
    except InvalidArgument, UnknownField:
        return FieldReading()
    # In a document of a relative, such a name has the value of another field.
    bases = filter(None, map(shapes.shape_of, shapes.options_of(kind)))
    other_fields = {name for base in bases for shape in base.family() for name in shape.by_name} - {names[0]}
    own_paths = tuple(other for other in reading.other_paths if other[0] not in other_fields)
    reading = replace(reading, other_paths=own_paths)
    return replace(reading, default="") if _overrides_default(kind, path.steps[0].attribute) else reading


def _overrides_default(kind: Any, attribute: str) -> bool:
    """Return whether a class has another default than a superclass, from which the rule may then have its own."""
    bases = list(filter(None, map(shapes.shape_of, shapes.options_of(kind))))
    ancestors = ancestors_of([base for base in bases if base.library != "typed dict"])
    owners = [shape for shape in (*bases, *ancestors) if attribute in shape.by_attribute]
    return len({_default_text(shape, shape.by_attribute[attribute]) for shape in owners} - {""}) > 1


def _type_of(path: FieldPath) -> FieldType:
    if path.reading is Reading.UNKNOWN or path.is_list or len(path.stored_types) != 1:
        return FieldType.ANY
    (stored_type,) = path.stored_types
    if stored_type in (bytes, bytearray) and _reads_base64(path):
        return FieldType.BASE64
    return _TYPES.get(stored_type, FieldType.ANY)


def _reads_base64(path: FieldPath) -> bool:
    """Return whether bytes are stored in Base64. Unless its model says so, pydantic stores them as a string."""
    if path.writer is None:
        return not path.is_lax
    return bool(path.writer.of.model_config.get("val_json_bytes") == "base64")


def _may_be_time(kind: Any) -> bool:
    options = map(shapes.origin_of, shapes.options_of(shapes.bare(kind)))
    return any(option is Any or shapes.is_a(shapes.stands_for(option), Builtin.DATETIME) for option in options)


def _omits_defaults(shape: Shape) -> bool:
    return shape.library == "msgspec" and shape.of.__struct_config__.omit_defaults


# ---- code that changes case


def changes_case(root: FieldPath, names: Path) -> bool:
    """Return whether a class turns a string under these stored names into lower or upper case when it reads it.

    Only running its code can tell that, so this tries some samples. False may also mean that it has refused them.
    """
    holders = list(filter(None, map(shapes.shape_of, shapes.options_of(root.kind))))
    fields: list[tuple[Shape, FieldShape]] = []
    for name in names:
        fields = [(shape, shape.by_name[name]) for base in holders for shape in base.family() if name in shape.by_name]
        holders = [
            shape for _, field in fields for shape in map(shapes.shape_of, shapes.options_of(field.kind)) if shape
        ]
    results = [(sample, _read_sample(*field, sample)) for field in fields for sample in _MIXED_CASE_SAMPLES]
    changes = [result in (to_lower(sample), to_upper(sample)) for sample, result in results if isinstance(result, str)]
    return bool(changes) and all(changes)


def _read_sample(shape: Shape, field: FieldShape, sample: str) -> Any:
    """Return what the code of a class makes of a value in one field, on an object that lacks the others."""
    holder: Any = SimpleNamespace(**{field.attribute: sample})
    with suppress(Exception):  # The code may fail in any way, also after it has changed the value.
        if shape.library == "pydantic":
            holder = shape.of.model_construct()
            shape.of.__pydantic_validator__.validate_assignment(holder, field.attribute, sample)
        elif field.converter is not None:
            setattr(holder, field.attribute, field.converter(sample))
        for hook in ("__post_init__", "__attrs_post_init__"):
            if hasattr(shape.of, hook):
                getattr(shape.of, hook)(holder)
    return vars(holder).get(field.attribute)


# ---- defaults


def _common_default(bases: list[Shape], attribute: str) -> str:
    """Return the JSON of the scalar that all classes give to a missing field, or else an empty string."""
    if not bases or not all(attribute in shape.by_attribute for shape in bases):
        return ""
    text, *others = (_default_text(shape, shape.by_attribute[attribute]) for shape in bases)
    return text if text and text[0] not in "[{" and all(other == text for other in others) else ""


def _default_text(shape: Shape, field: FieldShape) -> str | None:
    """Return the JSON that a class stores for a default. It is empty for no default or None, and None if computed."""
    if shape.factory_of(field) is not None:
        return None
    if field.default is None or not field.is_stored or field.default() is None:
        return ""
    try:
        if shape.library == "pydantic":
            text = _pydantic_default(shape, field.attribute)
        else:
            text = dumpers.field_text(shape, field, field.default())
    except (InvalidArgument, *codec.MISFITS):
        return None
    return None if text is None else "" if text == b"null" else text.decode()


@lru_cache(NAMES_CACHED)
def _pydantic_default(shape: Shape, attribute: str) -> bytes | None:
    info = shape.of.model_fields[attribute]
    config = shape.of.model_config
    is_validated = config.get("validate_default") if info.validate_default is None else info.validate_default
    code = shape.of.__pydantic_decorators__
    if code.model_serializers or _has_method(code.field_serializers, attribute):
        return None
    if is_validated and _has_method(code.field_validators | code.validators, attribute):
        return None
    kind: Any = Annotated[info.annotation, *info.metadata] if info.metadata else info.annotation
    default = info.get_default()
    try:
        adapter = sys.modules["pydantic"].TypeAdapter(kind, config=config)
        return to_json(adapted_value(adapter, adapter.validate_python(default) if is_validated else default))
    except Exception:  # A validator may fail in any way without the other fields.
        return None


def _has_method(decorators: dict[str, Any], attribute: str) -> bool:
    return any({attribute, "*"}.intersection(decorator.info.fields) for decorator in decorators.values())

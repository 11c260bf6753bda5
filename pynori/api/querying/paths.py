"""`FieldPath`, which describes a field at any depth of a collection's documents, such as `address.city`.

A path is a series of `Step`s, and is extended with `child` and `item`. It serves two purposes:

- `values_of` reads the field from an object, so that a condition can be tested in Python.
- Its other attributes say how the stored JSON relates to that value: its RQL name, its `Form`, its defaults and
  aliases, and whether the class may change the value when it reads it (`Reading`). From these, `bounds.py` and
  `ordering.py` decide how far an index can be trusted.

A `kind` is a type annotation, and a `record` is the object of a document. A *holder* is the object, dict or list in
which a step is looked up. A path is *fanned out* if it leads through a list, and so has one value for each item.
"""

from __future__ import annotations

import inspect
import re
import sys
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import date
from decimal import Decimal
from enum import Enum, IntEnum, auto
from functools import cached_property
from itertools import product
from pathlib import PurePath
from typing import Annotated, Any, Literal, NamedTuple, Union, get_args, get_origin
from uuid import UUID

import msgspec

from pynori.api.document import METADATA, Document
from pynori.api.mapping import codec, dumpers, shapes
from pynori.api.mapping.id_fields import ID_FIELDS, optional_key_type
from pynori.api.mapping.origins import Origin, Source, item_sources
from pynori.api.mapping.shapes import FieldShape, Shape, shape_of
from pynori.api.mapping.type_variables import expand
from pynori.api.models import no_such_field
from pynori.api.querying.rql import escaped, name_in_rql, name_of_items
from pynori.api.values import registered, to_json
from pynori.errors import UnknownField
from pynori.runtime.time.builtin import Builtin

LISTS = (list, tuple, set, frozenset, deque)
SIZE_NAMES = ("Count", "Length")  # by which RQL knows the size of a list
_BRACKETS = re.compile(r"(.+)\[([0-9]{0,9})\]")
_NORMALIZING_OPTIONS = ("str_to_lower", "str_to_upper", "str_strip_whitespace", "coerce_numbers_to_str")


class Reading(IntEnum):
    """What a class does with a stored value."""

    PLAIN = auto()  # it only converts the value to the type of the field
    NORMALIZING = auto()  # its code may change the value, but not one that the class itself has stored
    UNKNOWN = auto()  # the stored form tells nothing


class Form(Enum):
    """How the values of a field are stored."""

    TEXT = auto()
    NUMBER = auto()
    BOOLEAN = auto()
    TIME = auto()
    UUID = auto()
    MIXED = auto()  # as any JSON value
    OTHER = auto()  # in a form that does not keep their order


class Unforeseen(Enum):
    """Stands for the value that an object has when its document lacks the field, if that is not a known constant."""

    RENEWED = auto()  # it differs at each read, so it equals no value that a program could know
    DERIVED = auto()


class Step(NamedTuple):
    """One part of a path. `attribute` is its name in Python."""

    attribute: str
    name: str  # Its name in documents.
    rql: str  # ends with [] if the path goes on in the items of a list
    key_kind: Any = None  # the type of the keys, if it is a key of a mapping whose keys need not be strings
    is_key: bool = False  # It is the key of a dict, and not a field that a class declares.
    read_names: tuple[str, ...] = ()  # All its names in documents, the one that counts first, if it has several.
    has_history: bool = False  # as in `FieldShape`


@dataclass(frozen=True, eq=False)
class FieldPath:
    """A field at any depth. A path without steps stands for the object itself."""

    root: Any  # the class of the documents
    prefix: str  # The prefix of their ids.
    kind: Any
    steps: tuple[Step, ...] = ()
    # Inside `any()`: the steps before this index lead to a list, and the path is read from one of its items.
    start: int = 0
    writer: Shape | None = None  # the pydantic model that writes the value
    reading: Reading = Reading.PLAIN
    is_lax: bool = False  # pydantic reads it, and accepts other types too, such as a string for a number.
    is_fanned_out: bool = False  # it leads through a list, so an object has any number of values
    is_ambiguous: bool = False  # the index also has values under this path that the object does not show
    is_id: bool = False
    receives_key: bool = False  # It is read with the document's key if it is missing or null.
    has_enum_values: bool = False  # objects have the values of an enumeration, as pydantic's use_enum_values says
    other_names: tuple[str, ...] = ()  # paths in RQL from which the class may take the value instead
    # The values that an object may have at this path if its document lacks it.
    fallbacks: tuple[list[Any] | Unforeseen, ...] = ()

    @cached_property
    def title(self) -> str:
        """The path as the program spells it."""
        return ".".join(step.attribute for step in self.steps)

    @cached_property
    def rql(self) -> str:
        return ".".join(step.rql for step in self.steps)

    @cached_property
    def text(self) -> str:
        """The RQL path, escaped for use in the text of a `Clause`."""
        return escaped(self.rql)

    @cached_property
    def spellings(self) -> list[FieldPath]:
        """A path for each combination of names under which documents may have the field, the one that counts first."""
        if not self.is_renamed:
            return [self]
        return [replace(self, steps=steps, other_names=()) for steps in product(*map(_spellings_of, self.steps))]

    @cached_property
    def is_renamed(self) -> bool:
        """Whether the field, or one on the way to it, has aliases or former names."""
        return any(step.read_names for step in self.steps)

    @cached_property
    def has_history(self) -> bool:
        """Whether an earlier class may have stored the field under another path."""
        return any(step.has_history for step in self.steps)

    @cached_property
    def is_list(self) -> bool:
        return shapes.is_sequence(shapes.sole(self.kind))

    @cached_property
    def is_untyped(self) -> bool:
        return Any in self.types

    @cached_property
    def types(self) -> frozenset[Any]:
        """The types of its values, or of the items if it is a list."""
        return frozenset(_types_of(shapes.item_of(shapes.sole(self.kind)) if self.is_list else self.kind))

    @cached_property
    def stored_types(self) -> frozenset[Any]:
        """As `types`, but with each enumeration replaced by the types of its values."""
        return frozenset(stored for kind in self.types for stored in _stored_types_of(kind))

    @cached_property
    def form(self) -> Form:
        types = self.stored_types
        for form, allowed in (
            (Form.TEXT, {str}),
            (Form.NUMBER, {int, float, Decimal}),
            (Form.BOOLEAN, {bool}),
            (Form.TIME, {Builtin.DATE, Builtin.DATETIME}),
            (Form.UUID, {UUID}),
            (Form.MIXED, {str, int, float, bool, Any}),
        ):
            if types <= allowed:
                return form
        return Form.OTHER

    @cached_property
    def may_be_missing(self) -> bool:
        """Whether a valid object can lack it, as it can a key of a mapping."""
        return any(value is None for values in self.fallbacks if isinstance(values, list) for value in values)

    @cached_property
    def is_address(self) -> bool:
        """Whether its values are URLs or IP addresses, for which a condition may give their strings."""
        return any(kind is not str and shapes.stands_for(kind) is str for kind in self.types)

    @cached_property
    def has_one_spelling(self) -> bool:
        """Whether equal values of a type that the index does not know are stored alike."""
        if self.is_lax and self.writer is None:  # a value in a dict of a pydantic model
            return False
        if self.writer is not None and any(field.is_custom for field in self.writer.fields):
            return False
        if "Serializer" in repr(self.kind) or getattr(self.writer and self.writer.of, "model_config", {}).get(
            "json_encoders"
        ):
            return False
        return (
            len(self.types) == 1
            and all(registered(kind) or shapes.is_a(kind, (bytes, str, int, PurePath)) for kind in self.types)
            and not any(shapes.is_a(kind, Enum) for kind in self.types)
        )

    @cached_property
    def is_ordered_as_stored(self) -> bool:
        """Whether stored values sort as the objects' do. Addresses do not, nor does an enumeration with its own
        order.
        """
        return self.form is not Form.OTHER and not any(
            has_own_order(kind)
            for kind in self.types
            if shapes.is_a(kind, Enum) or (shapes.stands_for(kind) is str and kind is not str)
        )

    @cached_property
    def _attribute(self) -> str | None:
        """The attribute's name if this is a top-level field of a class, and otherwise None."""
        is_top_level = len(self.steps) == 1 and not self.start
        return self.steps[0].attribute if is_top_level and not shapes.is_a(self.root, (dict, *LISTS)) else None

    @cached_property
    def may_be_size(self) -> bool:
        """Whether the path ends with a key such as `Count`, which RQL takes for the size of a holder that lacks that
        key.
        """
        if self.start or not self.steps or not self.steps[-1].is_key:
            return False
        holder, _, name = self.title.rpartition(".")
        return bool(holder) and name.capitalize() in SIZE_NAMES

    # ---- values

    def values_of(self, record: Any) -> list[Any]:
        """Return the values at this path in an object: one, or one for each item of the lists on the way.

        A missing value is None.
        """
        if self.is_id and isinstance(record, Document):
            return [record.get("id", record.id)]
        if self._attribute is not None and type(record) is self.root:
            value = getattr(record, self._attribute, None)
            return [None if value is msgspec.UNSET else value]
        if type(record) is Document and self._attribute is not None and self._attribute in record:
            return [record[self._attribute]]
        values = [record]
        for step in self.steps[self.start :]:
            values = _members(values, step)
        return values

    def column_of(self, records: Sequence[Any]) -> list[Any] | None:
        """Return the value of a top-level field in each object, or None if some object needs `values_of`."""
        name = self._attribute
        if name is None or self.is_id:
            return None
        root = self.root
        unset = msgspec.UNSET
        values = []
        for record in records:
            if type(record) is Document:
                value = record.get(name, unset)
            else:
                value = getattr(record, name, None) if type(record) is root else unset
            if value is unset:
                return None
            values.append(value)
        return values

    def as_held(self, value: Any) -> Any:
        """Return an enumeration's member as its value if the class stores values, so that both forms compare equal.

        Objects may have either, since pydantic does not convert a default.
        """
        return value.value if self.has_enum_values and isinstance(value, Enum) else value

    def value_of(self, record: Any) -> Any:
        """As `values_of`, but return a single value, which is a list if the path leads through one."""
        values = self.values_of(record)
        return values[0] if len(values) == 1 and not self.is_fanned_out else values

    def stored_value_in(self, data: dict[str, Any], record: Any) -> Any:
        """As `value_of`, but take the value from `data`, the decoded JSON that the class shows for the object."""
        value = self.value_of(record)
        if value is None or self.is_id:
            return value
        values = [data.get(stored_name(record, self.steps[0]))]
        for step in self.steps[1:]:
            values = _members(values, step._replace(attribute=step.name))
        if values.count(None) > sum(item is None for item in self.values_of(record)):  # A subclass renames it.
            return value
        return values[0] if len(values) == 1 and not self.is_fanned_out else values

    def source_in(self, record: Any, root: Origin) -> Source:
        """Return where the result of `value_of` is in the object's stored JSON."""
        sources = _sources(record, root, self.steps)
        return sources[0] if len(sources) == 1 and not self.is_fanned_out else sources

    # ---- longer paths

    def item(self) -> FieldPath:
        """Return the path for one item of this list. Its values are read from such an item, not from the whole
        object.
        """
        kind = shapes.item_of(shapes.sole(self.kind)) if self.is_list else Any
        return replace(self._entered(), kind=kind, start=len(self.steps), fallbacks=self._item_fallbacks())

    def _item_fallbacks(self) -> tuple[list[Any] | Unforeseen, ...]:
        return tuple(values if isinstance(values, Unforeseen) else list(items_of(values)) for values in self.fallbacks)

    def _entered(self) -> FieldPath:
        """Return this path marked as continuing inside the items of its list."""
        last = self.steps[-1]
        if self.is_list and not last.rql.endswith(("[]'", "[]")):
            last = last._replace(rql=name_of_items(last.rql))
        return replace(self, steps=(*self.steps[:-1], last), is_fanned_out=True)

    def child(self, name: str) -> FieldPath:
        """Return the path of a field of this value, or of its items if it is a list. Raises UnknownField."""
        parent = self._entered() if self.is_list else self
        kind = shapes.item_of(shapes.sole(self.kind)) if self.is_list else self.kind
        declared = list(filter(None, map(shape_of, shapes.options_of(kind))))
        family = [shape for base in declared for shape in base.family()]
        owners = [shape for shape in family if name in shape.by_attribute and shape.by_attribute[name].is_stored]
        if owners:
            return parent._field(name, kind, owners, len(owners) < len(family))
        if declared:
            known = [field.attribute for field in declared[0].fields if field.is_stored]
            raise UnknownField(no_such_field(declared[0].of.__name__, name, known))
        if shapes.sole(kind) is not Any and not shapes.is_mapping(shapes.sole(kind)):
            raise UnknownField(f"the field '{self.title}' has no field '{name}'")
        return parent._key(name, shapes.sole(kind))

    def _key(self, name: str, container: Any) -> FieldPath:
        """Return the path of a key in this value, which is a mapping or has no declared type."""
        key_kind = None if get_args(container)[:1] in ((), (str,), (Any,)) else get_args(container)[0]
        path = self._longer(
            Step(name, name, name_in_rql(name), key_kind, is_key=True), shapes.item_of(container), [[None]]
        )
        is_nested = container is Any and bool(self.steps)
        if self._has_size_under(name):
            is_nested = True
            path = replace(path, other_names=(*path.other_names, f"{name_of_items(self.rql)}.{name}"))
        if name == METADATA or (name in SIZE_NAMES and self.steps):
            path = replace(path, reading=Reading.UNKNOWN)
        return replace(path, is_id=not self.steps and name == "id", is_ambiguous=path.is_ambiguous or is_nested)

    def _has_size_under(self, name: str) -> bool:
        """Whether an index has the size of this list or object under a name, unless a property has that name."""
        return name.lower() in ("count", "length") and bool(self.steps) and not self.rql.endswith(("[]'", "[]"))

    def _field(self, attribute: str, container: Any, owners: list[Shape], is_partial: bool) -> FieldPath:
        """Return the path of a field that the classes `owners` declare.

        `is_partial` says that the value may also be of a class that lacks the field.
        """
        fields = [shape.by_attribute[attribute] for shape in owners]
        field, is_pydantic = fields[0], owners[0].library == "pydantic"
        fallbacks = [fallback for shape in owners for fallback in _fallbacks_of(shape, attribute)]
        if is_partial or type(None) in get_args(shapes.bare(container)):
            fallbacks.append([None])
        aliases = sorted({alias for declared in fields for alias in declared.other_names})
        read_names = tuple(dict.fromkeys([*field.read_names, field.name, *aliases])) if aliases else ()
        has_history = any(declared.has_history for declared in fields)
        step = Step(attribute, field.name, name_in_rql(field.name), read_names=read_names, has_history=has_history)
        id_attribute = next((name for name in ID_FIELDS if name in owners[0].by_attribute), None)
        is_id_field = not self.steps and attribute == id_attribute
        receives_key = is_id_field and optional_key_type(field) is not None
        if receives_key:
            fallbacks = [Unforeseen.DERIVED]
        path = self._longer(step, _common_kind(fields), fallbacks)
        readings = [_reading_of(shape, attribute) for shape in owners]
        is_tag = all(get_origin(other.kind) is Literal for other in fields)
        if any(other.name != field.name or (other.kind != field.kind and not is_tag) for other in fields):
            readings.append(Reading.UNKNOWN)
        if any(registered(shape.of) for shape in owners) or (self._has_size_under(field.name) and field.default):
            readings.append(Reading.UNKNOWN)
        if not all(_can_be_named(alias) and "." not in alias for alias in aliases):
            readings.append(Reading.UNKNOWN)
        takes_text = any(shapes.bare(option) in (str, Any) for option in shapes.options_of(field.kind))
        return replace(
            path,
            writer=owners[0] if is_pydantic else None,
            reading=max(self.reading, *readings),
            has_enum_values=any(map(_uses_enum_values, owners)) if is_pydantic else self.has_enum_values,
            is_lax=self.is_lax or is_pydantic,
            is_ambiguous=path.is_ambiguous or is_partial,
            is_id=is_id_field and takes_text,
            receives_key=receives_key,
            other_names=(
                *self.other_names,
                *(f"{self.rql}.{name_in_rql(alias)}".lstrip(".") for alias in aliases),
            ),
        )

    def _longer(self, step: Step, kind: Any, fallbacks: Sequence[list[Any] | Unforeseen]) -> FieldPath:
        inherited = (values if isinstance(values, Unforeseen) else _members(values, step) for values in self.fallbacks)
        return replace(
            self,
            kind=kind,
            steps=(*self.steps, step),
            writer=None,
            is_id=False,
            receives_key=False,
            is_ambiguous=self.is_ambiguous or "." in step.name,
            reading=self.reading if _can_be_named(step.name) else Reading.UNKNOWN,
            fallbacks=(*inherited, *fallbacks),
        )

    def under(self, root: FieldPath) -> FieldPath:
        """Return the path of the same stored field in the documents of another class or collection. Raises
        UnknownField.
        """
        if self.root is root.root and self.prefix == root.prefix:
            return self
        path = root
        for count, step in enumerate(self.steps, 1):
            kind = shapes.item_of(shapes.sole(path.kind)) if path.is_list else path.kind
            declared = filter(None, map(shape_of, shapes.options_of(kind)))
            field = next(filter(None, (shape.by_name.get(step.name) for shape in declared)), None)
            path = path.child(step.name if field is None else field.attribute)
            path = path.item() if count == self.start else path
        return path


def _spellings_of(step: Step) -> Iterable[Step]:
    for name in step.read_names or [step.name]:
        rql = name_of_items(name_in_rql(name)) if step.rql.endswith(("[]'", "[]")) else name_in_rql(name)
        yield step._replace(
            name=name,
            rql=step.rql if name == step.name else rql,
            read_names=(),
            has_history=False,
        )


def _uses_enum_values(shape: Shape) -> bool:
    return bool(getattr(shape.of, "model_config", {}).get("use_enum_values"))


def _can_be_named(name: str) -> bool:
    """Return False for the name of a property that RQL takes for something else, even in quotes."""
    return bool(name) and "[" not in name and not name.endswith("()")


def has_own_order(kind: Any) -> bool:
    """Return whether a class defines its own `<`, instead of inheriting that of a string or a number."""
    return not any(kind.__lt__ is vars(plain)["__lt__"] for plain in (object, int, float, str))


def items_of(values: Iterable[Any]) -> Iterable[Any]:
    """Yield the values, with each list replaced by its items."""
    for value in values:
        if isinstance(value, LISTS):
            yield from value
        else:
            yield value


def _members(holders: Iterable[Any], step: Step) -> list[Any]:
    """Take one step from each holder, and return all values that this leads to.

    A holder may be a dict where the class declares an object: that of a TypedDict, or of a document that does not fit.
    """
    members = []
    for holder in holders:
        if isinstance(holder, dict):
            members += [holder[step.attribute]] if step.attribute in holder else _without_key(holder, step)
        elif isinstance(holder, LISTS):
            members += [len(holder)] if is_size_of(holder, step) else _members(holder, step)
        elif holder is None:
            members.append(None)
        elif isinstance(holder, str | int | float):
            members.append(_property_of(holder, step.name) if step.is_key else None)
        else:
            member = getattr(holder, step.attribute, None)
            members.append(None if member is msgspec.UNSET else member)
    return members


def _property_of(value: str | float, name: str) -> Any:
    """Return a property of a string or a number, such as `Year` or `Length`, or None.

    Such a value has no keys, so the name can only mean what it means in RQL.
    """
    if name == "Value":
        return value
    if not name[:1].isupper():
        return None
    from pynori.rql.members import computed_name, computed_value  # few programs need it, and it is slow to import

    known_name = computed_name(name)
    return None if known_name is None else computed_value(to_json(value), known_name)


def _key_step(name: str) -> Step:
    return Step(name, name, name, is_key=True)


def _may_have(item: Any, step: Step) -> bool:
    return step.name in item if isinstance(item, dict) else shape_of(type(item)) is not None


def _without_key(holder: dict[Any, Any], step: Step) -> list[Any]:
    """Return the values for a step whose name is not literally a key of the dict.

    Some names have a special meaning in RQL, and get the same here: `@metadata`, `id()` and dotted paths.
    """
    if step.key_kind is not None or not step.is_key:
        return [_keyed(holder, step)]
    if isinstance(holder, Document) and step.name in (METADATA, "id()"):
        return [holder.id if step.name == "id()" else _whole_metadata(holder)]
    if "." not in step.name:
        return [None]
    values = [holder]
    for part in step.name.split("."):
        values = _follow_part(values, part)
    return values


def _follow_part(holders: list[Any], part: str) -> list[Any]:
    """Take one part of a dotted path. Unless it is a key, `lines[]` gives the items of a list, and `lines[0]` one."""
    if (brackets := _BRACKETS.fullmatch(part)) is None:
        return _members(holders, _key_step(part))
    name, position = brackets.groups()
    members = []
    for holder in items_of(holders):
        if isinstance(holder, dict) and part in holder:
            members.append(holder[part])
            continue
        for value in _follow_part([holder], name):
            items = list(value) if isinstance(value, LISTS) else [None]
            if not position:
                members += items
            else:
                members.append(items[int(position)] if int(position) < len(items) else None)
    return members


def _whole_metadata(document: Document) -> dict[str, Any]:
    """Return a document's metadata, including the entries that `Document` keeps as attributes."""
    return document.metadata | {
        "@id": document.id,
        "@collection": document.collection,
        "@change-vector": document.change_vector,
        "@last-modified": document.last_modified,
    }


def _sources(holder: Any, source: Source, steps: Sequence[Step]) -> list[Source]:
    if not steps:
        return [source]
    if isinstance(holder, LISTS):
        pairs = zip(holder, item_sources(source, len(holder)), strict=True)
        return [inner for item, item_source in pairs for inner in _sources(item, item_source, steps)]
    member = source.members.get(stored_name(holder, steps[0])) if isinstance(source, Origin) else None
    return _sources(member_of(holder, steps[0]), member, steps[1:])


def stored_name(holder: Any, step: Step) -> str:
    """Return the name that a step has in documents, which depends on the class of its holder."""
    shape = shape_of(type(holder))
    field = None if shape is None else shape.by_attribute.get(step.attribute)
    return step.name if field is None else field.name


def member_of(holder: Any, step: Step) -> Any:
    """Return the value of a step in a holder that is not a list. A dotted name may lead to a list of values."""
    values = _members([holder], step)
    return values[0] if len(values) == 1 else values


def is_size_of(holder: Any, step: Step) -> bool:
    """Whether a step from a list gives its size, and not a field of its items."""
    return step.is_key and step.name in SIZE_NAMES and not any(_may_have(item, step) for item in holder)


def _keyed(holder: Mapping[Any, Any], step: Step) -> Any:
    if step.key_kind is None:
        return holder.get(step.name)
    return next((value for key, value in holder.items() if str(getattr(key, "value", key)) == step.name), None)


def key_in(holder: Mapping[Any, Any], step: Step) -> Any:
    """Return the key that a step stands for in a mapping, converted to the type of its keys. It need not exist yet."""
    if step.key_kind is None or step.attribute in holder:
        return step.attribute
    try:
        return msgspec.convert(step.name, step.key_kind, strict=False)
    except codec.MISFITS:  # Whether the key fits is left to the class.
        return step.name


def _common_kind(fields: Sequence[FieldShape]) -> Any:
    """Return the type of a field that several classes declare: the union of their types.

    If one is a list, the first type is used instead, because a union has no type for its items.
    """
    kinds = tuple(field.kind for field in fields)
    if all(kind == kinds[0] for kind in kinds) or any(shapes.is_sequence(shapes.sole(kind)) for kind in kinds):
        return kinds[0]
    return Union[kinds]  # noqa: UP007


def _types_of(kind: Any) -> Iterable[Any]:
    for option in shapes.options_of(shapes.bare(kind)):
        if get_origin(shapes.bare(option)) is Literal:
            yield from (type(value) for value in get_args(shapes.bare(option)) if value is not None)
        elif option is not msgspec.UnsetType:
            yield shapes.origin_of(option)


def _stored_types_of(kind: Any) -> Iterable[Any]:
    if registered(kind):
        return [object]
    if shapes.is_a(kind, Enum):
        is_lenient = kind._missing_.__func__ is not Enum._missing_.__func__  # type: ignore[attr-defined]
        types = {type(member.value) for member in kind}
        return types if types <= {str, int} and not is_lenient else [object]
    plain = shapes.stands_for(kind)
    return [Builtin.DATE if plain is Builtin.DATETIME and kind.__name__.endswith("Date") else plain]


def _fallbacks_of(shape: Shape, attribute: str) -> list[list[Any] | Unforeseen]:
    """Return the values that an object may have for a field that its document lacks.

    The result is empty if the field is required, so that such a document does not fit the class.
    """
    field = shape.by_attribute[attribute]
    if shape.library == "typed dict":
        return [] if attribute in shape.of.__required_keys__ else [[None]]
    if shape.library == "pydantic":
        validators = shape.of.__pydantic_decorators__
        if validators.root_validators or any(v.info.mode != "after" for v in validators.model_validators.values()):
            return [Unforeseen.DERIVED]
        if shape.of.model_fields[attribute].is_required():
            return []
    if field.default is None:
        return [Unforeseen.DERIVED] if _may_be_absent(shape, field) else []
    first, second = field.default(), field.default()
    if shapes.is_array(type(first)) or first != second:
        return [Unforeseen.RENEWED]
    is_derived = isinstance(first, date) or _has_object_code(shape) or _validates_default(shape, attribute)
    return [Unforeseen.DERIVED] if is_derived else [[first]]


def _may_be_absent(shape: Shape, field: FieldShape) -> bool:
    """Whether a field without a known default gets a value nonetheless."""
    if shape.library == "attrs":
        return hasattr(getattr(shape.of.__attrs_attrs__, field.attribute).default, "factory")
    return shape.library == "pydantic" or msgspec.UnsetType in shapes.options_of(field.kind)


def _validates_default(shape: Shape, attribute: str) -> bool:
    if shape.library != "pydantic":
        return False
    return bool(shape.of.model_fields[attribute].validate_default or shape.of.model_config.get("validate_default"))


def _has_object_code(shape: Shape) -> bool:
    """Whether the class runs code that may set any field."""
    model = shape.of
    if shape.library != "pydantic":
        return hasattr(model, "__post_init__") or hasattr(model, "__attrs_post_init__")
    code = model.__pydantic_decorators__
    has_own_hook = getattr(model.model_post_init, "__module__", "").partition(".")[0] != "pydantic"
    return bool(code.model_validators or code.root_validators or has_own_hook or model.__pydantic_custom_init__)


def _has_descriptor(shape: Shape, attribute: str) -> bool:
    """Whether a property or another descriptor of the program sets a field. A slot only stores its value."""
    descriptor = inspect.getattr_static(shape.of, attribute, None)
    return inspect.isdatadescriptor(descriptor) and not inspect.ismemberdescriptor(descriptor)


def _text_of(kind: Any) -> str:
    """Return the `repr` of an annotation, and that of what each alias or `NewType` in it stands for."""
    parts = [kind]
    for part in parts:
        arguments = get_args(part)[:1] if get_origin(part) is Annotated else get_args(part)
        parts += [inner for inner in (expand(part), get_origin(part), *arguments) if inner not in parts]
    return repr(parts)


def _reading_of(shape: Shape, attribute: str) -> Reading:
    """Return whether a class may change a field's stored value when it reads it, judging by its validators and
    options.
    """
    field = shape.by_attribute[attribute]
    annotations = _text_of(field.kind)
    has_code = _has_object_code(shape) or _has_descriptor(shape, attribute)
    is_respelt = field.is_custom
    if shape.library == "msgspec" and shape.of.__struct_config__.array_like:
        return Reading.UNKNOWN
    if shape.library == "pydantic":
        info, config, code = shape.of.model_fields[attribute], shape.of.model_config, shape.of.__pydantic_decorators__
        choices = getattr(info.validation_alias, "choices", [info.validation_alias or attribute])
        is_read_by_name = field.name == attribute and (config.get("populate_by_name") or config.get("validate_by_name"))
        if any(not isinstance(choice, str) for choice in choices) or not (field.name in choices or is_read_by_name):
            return Reading.UNKNOWN
        if _respells_nested_classes(config, field):
            return Reading.UNKNOWN
        validators = [*code.field_validators.values(), *code.validators.values()]
        annotations += repr(info.metadata)
        has_code = has_code or any({attribute, "*"} & set(validator.info.fields) for validator in validators)
        has_code = has_code or any(config.get(option) for option in _NORMALIZING_OPTIONS)
        is_respelt = is_respelt or bool(config.get("json_encoders"))
    signs = ("Validator", "to_lower=True", "to_upper=True", "strip_whitespace=True", "to_str=True", "pydantic.networks")
    if not has_code and not any(sign in annotations for sign in signs):
        return Reading.PLAIN
    return Reading.UNKNOWN if is_respelt or "Serializer" in annotations else Reading.NORMALIZING


def _respells_nested_classes(config: Mapping[str, Any], field: FieldShape) -> bool:
    """Whether pydantic may apply aliases or validators to a dataclass or a TypedDict within the field of a model."""
    for shape in filter(None, map(shape_of, shapes.types_within(field.kind))):
        has_settings = hasattr(shape.of, "__pydantic_fields__") or hasattr(shape.of, "__pydantic_config__")
        declarations = repr([(inner.kind, getattr(shape.of, inner.attribute, None)) for inner in shape.fields])
        if shape.library != "pydantic" and (config.get("alias_generator") or has_settings or "alias=" in declarations):
            return True
    return False


def stored_form(path: FieldPath, value: Any) -> Any:
    """Return a value of the field, or an item if it is a list, as the JSON data that `put` stores. Raises MISFITS."""
    if path.writer is not None and not isinstance(value, bytes) and not registered(type(value)):
        return sys.modules["pydantic_core"].to_jsonable_python(value)
    kind = shapes.item_of(shapes.sole(path.kind)) if path.is_list else path.kind
    dumper = dumpers.dumper_of(kind, path.writer)
    return msgspec.json.decode(to_json(value if dumper is None else dumper(value)))

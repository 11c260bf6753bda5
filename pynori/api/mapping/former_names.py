"""Brings stored JSON into its *current form*, in which each field, at any depth, has only its current name.

Whatever takes the JSON of an object apart begins with this form, and so needs to know no other names. Values keep their
exact text. JSON that does not fit its annotation stays as it is, for the class to refuse.

**Invariant:** no class returns the object of a document in which one name of a field hides a different value under
another, even by a null. Such a document does not fit its class, so the hidden value stays until someone chooses. The
writer refuses most writes that would hide one, but only the class knows all places of its fields.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator
from contextlib import suppress
from copy import copy
from decimal import Decimal
from functools import lru_cache, partial
from typing import Any, get_args

import msgspec

from pynori.api.document import Members, decode, members_of
from pynori.api.mapping import shapes
from pynori.api.mapping.contents import content_of, shapes_within
from pynori.api.mapping.core_schemas import refuse_nested_aliases
from pynori.api.mapping.history import split_annotation
from pynori.api.mapping.marks import CLASS, marks_in_root, shape_marked
from pynori.api.mapping.naming_rules import with_derived_names
from pynori.api.mapping.origins import is_list, is_object, texts_of_items
from pynori.api.mapping.relatives import tag_of
from pynori.api.mapping.shapes import FieldShape, Shape, shape_of
from pynori.api.mapping.unions import AmbiguousObject, choose_member
from pynori.api.values import registered, to_json
from pynori.errors import InvalidQuery
from pynori.runtime.reporting.callers import warn_caller

_NULL = msgspec.Raw(b"null")
_MARK_SIGN = to_json(CLASS)
_PLAIN_NAME = re.compile(r"[\w .:$@-]+", re.ASCII)
_decode_exactly = msgspec.json.Decoder(float_hook=Decimal).decode


class TwoValues(ValueError):
    """A field has different values under two names. The message is for a value that the program has given."""

    def __init__(self, title: str, source: str, hidden_name: str) -> None:
        conflict = f"{title} has different values in '{source}' and in its other name '{hidden_name}'"
        super().__init__(f"{conflict}. Give only one of them.")
        self.message_for_stored = (
            f"{conflict}. To choose one, assign the top-level field in an update, or migrate with "
            f"Rename({hidden_name!r}, {source!r}, keep='old') or keep='new', with the whole paths if the field is "
            "nested. To keep both, give the class a field for each."
        )


class CurrentForm:
    """Converts the JSON of one annotation. Each method returns its very argument if that has the current form.

    `fits` says whether an annotation can read some JSON, which decides among the members of a union.
    """

    def __init__(self, kind: Any, fits: Callable[[Any, bytes], bool]) -> None:
        self._kind = kind
        self._fits = fits
        classes = list(shapes_within(kind))
        for shape in classes:
            _validate(shape)
        self.is_needed_to_read = any(map(_is_converted_for_reads, classes))
        renamed = [field for shape in classes for field in shape.with_several_names]
        self.has_several_names = bool(renamed)
        names = {name for field in renamed for name in field.other_names}
        self._signs = list(map(_sign_of, names))
        self._find_other_name = re.compile(b"|".join(map(re.escape, sorted(self._signs))) or b"(?!)").search
        self._sign_groups = [list(map(_sign_of, (field.name, *field.other_names))) for field in renamed]
        self._refuses_hidden = False
        self._family_finding: tuple[object, bool] = (None, True)  # `shapes.generation`, and `_may_be_renamed` for it
        self._signs.append(_MARK_SIGN)  # A subclass may have former names of its own.

    def of_text(self, text: bytes) -> bytes:
        if not self._may_differ(text):
            return text
        stored = msgspec.Raw(text)
        current = self._convert_value(self._kind, stored)
        return text if current is stored else bytes(current)

    def check(self, text: bytes) -> None:
        """Raise TwoValues if one name of a field hides a different value under another."""
        has_both_names = self._find_other_name(text) is not None and any(
            sum(sign in text for sign in signs) > 1 for signs in self._sign_groups
        )
        if has_both_names or (_MARK_SIGN in text and self._may_be_renamed()):
            strict = copy(self)
            strict._refuses_hidden = True
            strict.of_text(text)

    def _may_be_renamed(self) -> bool:
        """Return whether a value may have a field with several names, also in a subclass that is defined by now."""
        generation, result = self._family_finding
        if generation is not shapes.generation:
            generation = shapes.generation
            result = _reaches_several_names(self._kind)
            self._family_finding = generation, result
        return result

    def of_members(self, members: Members) -> Members:
        text = to_json(members)
        current = self.of_text(text)
        return members if current is text else members_of(current)

    def rewrite(self, stored: Members, change: Callable[[Members], Members], assigned: Collection[str]) -> Members:
        """Apply a change to the current form of a document, and return the properties to store.

        A field that is neither changed nor `assigned` keeps its stored names, by which an older program may use it.
        """
        current = self.of_members(stored)
        changed = change(current)
        if current is stored or changed.get(CLASS) != current.get(CLASS):
            return changed
        shape = shape_of(self._option_for(self._kind, msgspec.Raw(to_json(stored))))
        assert shape is not None
        result = dict(changed)
        for field in shape.fields:
            if field.name in assigned or field.name not in current or changed.get(field.name) != current[field.name]:
                continue
            names = field.read_names if field in shape.renamed else (field.name,)
            source = _source_of(field, stored) if field in shape.renamed else field.name
            if field.name not in stored:
                del result[field.name]
            if source != field.name:
                _move(result, field.name + CLASS, source + CLASS)
            result |= {name: stored[name] for name in names if name in stored}
        return result

    def _may_differ(self, text: bytes) -> bool:
        # The signs lack the names of the classes that only a subclass holds, and a check must not miss those.
        return (self._refuses_hidden and b"{" in text) or max(map(text.find, self._signs)) >= 0

    def _convert_value(self, kind: Any, text: msgspec.Raw) -> msgspec.Raw:
        if not (is_object(text) or is_list(text)) or not self._may_differ(bytes(text)):
            return text
        kind = self._option_for(kind, text)
        if registered(shapes.origin_of(kind)):
            return text
        if (content := content_of(kind)) is not None:
            return self._convert_value(content, text)
        stored: Any = texts_of_items(text) if is_list(text) else members_of(text)
        current = stored
        if is_list(text):
            if shapes.is_sequence(kind):
                current = [self._convert_value(shapes.item_of(kind, index), item) for index, item in enumerate(stored)]
        elif (shape := shape_of(kind)) is not None:
            current = self._convert_record(shape, stored)
        elif shapes.is_mapping(kind):
            current = {key: self._convert_value(shapes.item_of(kind), item) for key, item in stored.items()}
        return text if current == stored else msgspec.Raw(to_json(current))

    def _convert_record(self, shape: Shape, stored: Members) -> Members:
        if self._refuses_hidden:
            for field in shape.with_several_names:
                _refuse_hidden_value(shape, field, stored)
        members = dict(stored)
        for field in shape.renamed:
            source = _source_of(field, stored)
            if source != field.name:
                _move(members, source, field.name)
                _move(members, source + CLASS, field.name + CLASS)
            for name in field.other_names:
                members.pop(name, None)
        for field in shape.fields:
            if field.name in members and _may_hold_classes(shape, field.attribute):
                members[field.name] = self._convert_value(field.kind, members[field.name])
        return members

    def _option_for(self, kind: Any, text: msgspec.Raw) -> Any:
        """Return the member of a union, or the subclass, that reads an object or a list. It is Any if none does."""
        options = shapes.options_of(kind)
        records = list(filter(None, map(shape_of, options)))
        members = members_of(text) if records and is_object(text) else {}
        if (
            CLASS in members
            and CLASS not in records[0].by_name
            and not _is_sole_root(records)
            and str(decode(members[CLASS])) not in marks_in_root(records)
        ):
            with suppress(ValueError):
                return shapes.shape_as_declared(records, shape_marked(records, decode(members[CLASS]), members)).kind
        if len(options) == 1:
            return options[0]
        for shape in records:
            if (tag := tag_of(shape)) and tag[0] in members and decode(members[tag[0]]) == tag[1]:
                return shape.kind
        fitting = (option for option in options if self._fits(option, bytes(text)))
        candidates = [next(fitting, Any)]
        if shape_of(candidates[0]) is None:
            return candidates[0]
        with suppress(Exception):  # The code of a class may refuse the object of another in any way.
            candidates.extend(filter(shape_of, fitting))
        classes = list(filter(None, map(shape_of, candidates)))
        try:
            return candidates[classes.index(choose_member(classes, members))]
        except AmbiguousObject:
            return Any


def report_missed_name(kind: Any, message: str) -> None:
    """Report a query that misses a value under another name, by raising InvalidQuery if the class uses `Formerly`.

    A class that has only aliases gets a warning, since its documents need not have the other names.
    """
    family = (shape for base in shapes_within(kind) for shape in base.family())
    if any(field.former_names for shape in family for field in shape.fields):
        raise InvalidQuery(message)
    warn_caller(message)


def _reaches_several_names(kind: Any) -> bool:
    """Return whether a field has several names in the classes within an annotation, or within their subclasses."""
    visited: set[Shape] = set()
    pending = [kind]
    try:
        while pending:
            family = {shape for base in shapes_within(pending.pop()) for shape in base.family()} - visited
            if any(shape.with_several_names for shape in family):
                return True
            visited |= family
            pending += [shape.kind for shape in family]
    except Exception:  # A subclass that no document uses may be invalid in any way.
        return True
    return False


@lru_cache(16 * shapes.CLASSES_CACHED)
def _may_hold_classes(shape: Shape, attribute: str) -> bool:
    """Return whether the annotation of a field names a class with fields. Other values have nothing to convert."""
    return shape.is_provisional or any(shapes_within(shape.by_attribute[attribute].kind))


def _is_converted_for_reads(shape: Shape) -> bool:
    """Return whether the library of a class needs the current form. Only a pydantic model reads its own aliases.

    One that allows extra fields would keep a second name as such a field, whose value would conflict with a change.
    """
    if shape.library != "pydantic" or shape.of.model_config.get("extra") == "allow":
        return bool(shape.renamed)
    return any(field.former_names for field in shape.fields)


def _is_sole_root(records: list[Shape]) -> bool:
    """Return whether only one root model can read a value, whatever its mark. That may be a key of its mapping."""
    return records[0].root is not None and sum(1 for base in records for _ in base.family()) == 1


def _sign_of(name: str) -> bytes:
    """Return what JSON with a name contains. It has several spellings for unusual characters, so any string may do."""
    return to_json(name) if _PLAIN_NAME.fullmatch(name) else b'"'


def _source_of(field: FieldShape, stored: Members) -> str:
    """Return the name from which a field is read, or its current name if an object has none of them."""
    return next((name for name in field.read_names if name in stored), field.name)


def _differ(first: msgspec.Raw, second: msgspec.Raw) -> bool:
    return first != second and _decode_exactly(first) != _decode_exactly(second)


def _refuse_hidden_value(shape: Shape, field: FieldShape, stored: Members) -> None:
    """A name that another field reads too is only a default, and is never dropped."""
    source = _source_of(field, stored)
    for name in field.read_names:
        value = stored.get(name, _NULL)
        if name not in shape.shared_names and value != _NULL and _differ(value, stored[source]):
            raise TwoValues(f"{shape.of.__name__}.{field.attribute}", source, name)


def _has_formerly(kind: Any) -> bool:
    """Return whether any part of an annotation declares former names, also behind an alias."""
    parts = [kind]
    for part in parts:
        parts += [inner for inner in get_args(shapes.bare(part)) if inner not in parts]
    return any(split_annotation(part)[1] for part in parts)


def _move(members: Members, source: str, target: str) -> None:
    if source in members:
        members[target] = members.pop(source)


def _former_aliases(model: type, nested: type) -> Iterator[tuple[str, str]]:
    """Yield each attribute of a class with the names that a model around it has given to its former attributes."""
    shape = shape_of(nested)
    for field in () if shape is None else shape.fields:
        names = with_derived_names(model, field.former_names)
        yield from ((field.attribute, name) for name in names if name not in field.former_names)


@lru_cache(shapes.CLASSES_CACHED)
def _validate(shape: Shape) -> None:
    """Raise TypeError if the names of a class do not say which field a property belongs to."""
    if shape.library == "pydantic":
        refuse_nested_aliases(shape.of, partial(_former_aliases, shape.of))
    for field in shape.fields:
        title = f"{shape.of.__name__}.{field.attribute}"
        if _has_formerly(field.kind):
            raise TypeError(f"Formerly() must annotate the whole field {title}, as in Annotated[list[int], ...]")
        if not field.former_names or field in shape.renamed:
            continue
        if shared := shape.shared_names.intersection(field.other_names):
            raise TypeError(
                f"the former name '{min(shared)}' of {title} also names another field. Migrate the documents, and "
                "remove Formerly() before you use the name again."
            )
        raise TypeError(f"Formerly() needs {title} to be stored, to be read as '{field.name}' and to have no AliasPath")

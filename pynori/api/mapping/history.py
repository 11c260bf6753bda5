"""`Formerly` and `marked`, with which a class declares the names that it and its fields have had."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from itertools import islice, product
from types import UnionType
from typing import Annotated, Any, Final, NotRequired, Required, TypeVar, Union, get_args, get_origin

from pynori.api.mapping.type_variables import expand
from pynori.errors import InvalidArgument
from pynori.runtime.threadsafe.weak_set import SharedWeakSet

Class = TypeVar("Class", bound=type)
_MARKS: Final = "__pynori_marks__"
_GENERIC_MARKS_MAX = 1_024  # The marks of the arguments of a generic class multiply.
marked_classes: SharedWeakSet[type] = SharedWeakSet()
has_marked_classes = False  # It is only ever set. Writes of dicts look for instances from then on.


class Formerly:
    """The former names of a field: `hits: Annotated[int, pynori.Formerly("visits")]`.

    If a document lacks the field's current name, the field is read from the first of these that the document has.

    Args:
        names: The stored names or the names of the attribute, the most recent first.
    """

    def __init__(self, *names: str) -> None:
        if not names or not all(isinstance(name, str) and name[:1] not in ("", "@") for name in names):
            raise InvalidArgument(f"Formerly() expects names that do not begin with '@', got {names!r:.60}")
        if any("." in name for name in names):
            raise InvalidArgument(
                f"Formerly() expects names without '.', got {names!r:.60}. Move the value with a migration."
            )
        self._names = names

    def __repr__(self) -> str:
        return f"Formerly({', '.join(map(repr, self._names))})"


def marked(mark: str, *, formerly: Iterable[str] = ()) -> Callable[[Class], Class]:
    """Return a class decorator that sets what documents store in `@class`, in place of the name of the class.

    Example: `@pynori.marked("user-created", formerly=["Created"])`. Subclasses do not inherit the mark.
    The mark is stored wherever an annotation names the class, even outside a union, and in plain dicts and lists.

    Args:
        mark: The mark to store.
        formerly: Further marks that are read as this class, such as its name before it had a mark.
    """
    marks = (mark, formerly) if isinstance(formerly, str) else (mark, *formerly)
    if not all(isinstance(name, str) and name for name in marks):
        raise InvalidArgument(f'marked() expects strings, as in @pynori.marked("name"), got {marks!r:.60}')

    def decorate(kind: Class) -> Class:
        global has_marked_classes
        has_marked_classes = True
        setattr(kind, _MARKS, marks)
        marked_classes.add(kind)
        return kind

    return decorate


def marks_of(kind: type) -> tuple[str, ...]:
    """Return the mark that a class stores, followed by its former marks."""
    return vars(kind).get(_MARKS) or (_marks_of_generic(kind) if "[" in kind.__name__ else (kind.__name__,))


@lru_cache
def _marks_of_generic(kind: type) -> tuple[str, ...]:
    """Return the name of a class such as pydantic's `Box[Card]`, with marks in place of the names in it."""
    marks = {part.__name__: marks_of(part) for part in _parts_of(kind) if has_declared_mark(part)}
    choices = [(*marks.get(word.rpartition(".")[2], ()), word) for word in re.split(r"([][, |])", kind.__name__)]
    spellings = islice(map("".join, product(*choices)), _GENERIC_MARKS_MAX)
    return tuple(dict.fromkeys((*spellings, kind.__name__)))


def _parts_of(kind: Any) -> Iterator[type]:
    """Yield the classes that an annotation names."""
    generic = getattr(kind, "__pydantic_generic_metadata__", {})
    if isinstance(kind, type):
        yield generic.get("origin") or kind
    for argument in get_args(kind) or generic.get("args", ()):
        yield from _parts_of(argument)


def has_declared_mark(kind: type) -> bool:
    return _MARKS in vars(kind)


def refuse_as_default(default: object) -> None:
    """Raise TypeError if `Formerly` stands in the place of a field's default, where it would have no effect."""
    if isinstance(default, Formerly):
        raise TypeError(f"{default!r} must be in the field's annotation, as in Annotated[int, {default!r}]")


def split_notes(notes: Iterable[Any]) -> tuple[list[Any], tuple[str, ...]]:
    """Divide the extra arguments of `Annotated` into all others and the former names."""
    others = []
    names: tuple[str, ...] = ()
    for note in notes:
        if note is Formerly:
            raise TypeError('Formerly needs the former name, as in Annotated[int, Formerly("visits")]')
        if isinstance(note, Formerly):
            names += note._names
        else:
            others.append(note)
    return others, names


def split_annotation(kind: Any) -> tuple[Any, tuple[str, ...]]:
    """Return the annotation of a field without `Formerly`, and the former names."""
    origin: Any = Union if get_origin(kind) is UnionType else get_origin(kind)
    if (definition := expand(kind)) is not kind:
        inner, names = split_annotation(definition)
        return inner if names else kind, names
    if origin is Annotated:
        inner, inner_names = split_annotation(get_args(kind)[0])
        notes, names = split_notes(get_args(kind)[1:])
        if names or inner_names:
            return origin[inner, *notes] if notes else inner, names + inner_names
    elif origin in (Union, Required, NotRequired, Final):
        members, names_by_member = zip(*map(split_annotation, get_args(kind)), strict=True)
        if any(names_by_member):
            return origin[members if origin is Union else members[0]], sum(names_by_member, ())
    return kind, ()

"""Classes and regular expressions that are compiled on first use, so that a process starts quickly.

A program uses few of those that it imports. Once compiled, they are as fast as ordinary ones. Threads that race for
the first use each compile the same thing, so no lock is needed.
"""

from __future__ import annotations

import gc
import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, AnyStr, TypeVar, cast, dataclass_transform

T = TypeVar("T")

_NO_METHODS = {"init": False, "repr": False, "eq": False}
# Methods that are generated together, with the options of `dataclass` that generate them.
_METHODS = {
    ("__init__", "__setattr__", "__delattr__", "__getstate__", "__setstate__"): {
        "init": True, "frozen": True, "slots": True,
    },
    ("__eq__", "__hash__"): {"eq": True, "unsafe_hash": True},
    ("__repr__",): {"repr": True},
}  # fmt: skip
_NOT_COPIED = {"__dict__", "__weakref__", "__hash__"}


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def frozen(declared: type[T]) -> type[T]:
    """Like `@dataclass(frozen=True, slots=True)`, for an internal class that has no base class and no subclasses."""
    declared.__doc__ = declared.__doc__ or declared.__name__  # or `dataclass` would derive one from the signature
    body = dict(vars(declared))
    made: type[T] = dataclass(slots=True, **_NO_METHODS)(declared)

    def stand_in(name: str, missing: list[str], options: dict[str, bool]) -> Callable[..., Any]:
        def first_call(self: T, /, *arguments: Any, **keywords: Any) -> Any:
            twin = type(made.__name__, (), {key: each for key, each in body.items() if key not in _NOT_COPIED})
            twin = dataclass(**_NO_METHODS | options)(twin)
            for each in missing:
                setattr(made, each, getattr(twin, each))
            return getattr(made, name)(self, *arguments, **keywords)

        return first_call

    for names, options in _METHODS.items():
        missing = [name for name in names if body.get(name) is None]
        for name in missing:
            setattr(made, name, stand_in(name, missing, options))
    return made


@contextmanager
def many_imports() -> Iterator[None]:
    """Postpone garbage collection, which would look through each new module several times and free nothing."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


class _Pattern:
    def __init__(self, source: str | bytes, flags: int) -> None:
        self._source, self._flags = source, flags

    def __getattr__(self, name: str) -> Any:
        found = vars(self)[name] = getattr(re.compile(self._source, self._flags), name)
        return found


def regex(source: AnyStr, flags: int = 0) -> re.Pattern[AnyStr]:
    """Like `re.compile`. Call the methods of the result: the functions of `re` do not accept it."""
    return cast("re.Pattern[AnyStr]", _Pattern(source, flags))

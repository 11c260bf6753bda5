"""Keeps a migration's function from remembering anything in its own variables.

**Invariant:** no step is committed whose calls have changed a variable that the function consults (`usage.py`), or
have begun with what such calls left in it. A variable is neither rolled back with a step nor restored after a crash.

The variables are those that the function reaches through the program's own code: closures, globals, defaults, bound
arguments and attributes. The objects of libraries, such as loggers and connections, are not entered.
"""

from __future__ import annotations

import inspect
import sys
from collections import defaultdict, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from decimal import Decimal
from functools import cache, cached_property, partial
from itertools import chain, count, islice
from operator import length_hint
from types import FunctionType, GeneratorType, MemberDescriptorType, MethodType, ModuleType, SimpleNamespace
from typing import Any, Final, NamedTuple

from pynori.api.mapping.inspection import signature_of
from pynori.api.migrations.fingerprints import SCALARS
from pynori.api.migrations.usage import changed_results, consulted_names, global_names, makes_container, mentioned_names
from pynori.errors import InvalidArgument
from pynori.runtime.threadsafe.cache import LruCache

_VALUES_MAX: Final = 2_000  # of one variable. Beyond them only sizes count, so that a lookup table slows no step down.
_OBJECTS_MAX: Final = 32  # that are entered among the values of one variable
_IMPLICIT_METHODS: Final = ("__call__", "__contains__", "__getitem__", "__setitem__", "__next__")
_CACHED_FUNCTION: Final[type] = type(cache(len))
_CONTAINERS: Final = (dict, list, tuple, set, deque, bytearray)

Variable = tuple[str, Any, object]  # its name, its value, and the object that has it


class _Reading(NamedTuple):
    name: str
    identity: int  # of a mutable container, or else of the object that has the variable
    digest: int


# A filled set of seen values would pass the next run, in which it no longer changes.
_left_by_discarded_calls = LruCache[_Reading, bool](10_000)


@contextmanager
def forbid_memory(function: Callable[..., object]) -> Iterator[None]:
    """Surround calls of a function, and raise InvalidArgument if their results may depend on earlier calls."""
    survey = _Survey(function)
    before = survey.read()
    _refuse(survey.find_changed_caches())
    _refuse({reading.name for reading in before if _left_by_discarded_calls.get(reading)})
    try:
        yield
    finally:
        after = _Survey(function).read()
        # What has only become reachable, such as an object in a cache, has not changed.
        changed_names = {reading.name for reading in before - after}
        changed = {reading for reading in after - before if reading.name in changed_names}
        for reading in changed:
            _left_by_discarded_calls.put(reading, True)
    _refuse({reading.name for reading in changed})


def _refuse(names: set[str]) -> None:
    if names:
        raise InvalidArgument(
            f"a migration's function reads and changes the variable '{min(names)}', which would be wrong after "
            "a dry run, a repeated step or a crash. Use step.state or step.is_first(), where step is the function's "
            "second parameter. For results that nothing changes, use functools.cache."
        )


class _Survey:
    """One look at the variables of a function."""

    def __init__(self, function: Callable[..., object]) -> None:
        self._pending: list[Variable] = [("", function, None)]
        self._entered: dict[int, object] = {}  # by `id()`
        self._owners: list[tuple[object, set[str]]] = []  # the program's objects, with the attributes looked up so far
        self._mentioned: set[str] = set(_IMPLICIT_METHODS)
        self._consulted: set[str] = set()
        self._caches: set[str] = set()  # the names of the functions with `functools.cache`
        self._changed_results: set[str] = set()
        inner = inspect.unwrap(function.func if isinstance(function, partial) else function)
        self._package = str(getattr(inner, "__module__", "")).partition(".")[0]

    def read(self) -> set[_Reading]:
        """Return the present state of each variable that the function consults."""
        readings = []
        while self._pending or self._add_attributes():
            name, value, owner = self._pending.pop()
            if type(value) is _CACHED_FUNCTION:
                self._note_cache(name, value)
            is_shared = issubclass(type(value), _CONTAINERS) and type(value) is not tuple
            identity = id(value if is_shared else owner)
            readings.append(_Reading(name, identity, self._digest(value)))
        return {reading for reading in readings if reading.name in self._consulted}

    def _note_cache(self, name: str, cached: Any) -> None:
        function = inspect.unwrap(cached)
        self._caches.add(name)
        if type(function) is FunctionType and makes_container(function.__code__):
            self._changed_results.add(name)

    def find_changed_caches(self) -> set[str]:
        """Return the names of the cached functions, among those that `read` has met, whose results are changed."""
        return self._caches & self._changed_results

    def _digest(self, root: object) -> int:
        """Return a hash of a value, and note the variables to which it leads."""
        values: list[Any] = [root]
        summary: list[object] = []
        entered_max = len(self._entered) + _OBJECTS_MAX
        for value in values:
            kind = type(value)  # `isinstance` would wake a lazy proxy.
            if issubclass(kind, SCALARS) or kind is count:
                summary.append(value if kind in (str, bytes) else repr(value))
                continue
            if kind is defaultdict and _is_constant(value.default_factory):
                default = value.default_factory()  # A lookup adds it, which changes no later lookup.
                values.append({key: item for key, item in value.items() if not _is_default(item, default)})
            elif issubclass(kind, _CONTAINERS):
                summary.append(len(value))
                items = chain.from_iterable(dict.items(value)) if issubclass(kind, dict) else value
                values += islice(items, max(0, _VALUES_MAX - len(values)))
            elif kind is GeneratorType and value.gi_frame is not None:
                summary.append(value.gi_frame.f_lasti)
                values += islice(value.gi_frame.f_locals.values(), max(0, _VALUES_MAX - len(values)))
            elif issubclass(kind, Iterator):
                summary.append(length_hint(value))
            elif callable(value) and kind.__module__ == "builtins" and hasattr(value, "__self__"):
                values.append(value.__self__)
            if kind not in _CONTAINERS and id(value) not in self._entered and len(self._entered) < entered_max:
                self._entered[id(value)] = value
                self._enter(value)
        return hash(tuple(summary))

    def _enter(self, value: Any) -> None:
        kind = type(value)
        if kind is FunctionType and self._is_own(value.__globals__.get("__name__")):
            self._mentioned |= mentioned_names(value.__code__)
            self._consulted |= consulted_names(value.__code__)
            self._changed_results |= changed_results(value.__code__)
            self._pending += _variables_of(value)
            self._owners.append((value, set()))
        elif kind is partial:
            self._pending.append(("", value.func, value))
            with suppress(TypeError, ValueError):  # a built-in function without a signature
                bound = signature_of(value.func).bind_partial(*value.args)
                arguments = bound.arguments | value.keywords
                self._pending += [(name, argument, value) for name, argument in arguments.items()]
        elif kind in (MethodType, staticmethod, classmethod):
            self._pending.append(("", value.__func__, value))
        elif kind is property:
            self._pending.append(("", value.fget, value))
        elif kind is SimpleNamespace or (kind is not FunctionType and self._is_own(_module_of(value))):
            self._owners.append((value, set()))
        elif callable(value):
            self._pending.append(("", inspect.getattr_static(value, "__wrapped__", None), value))

    def _add_attributes(self) -> bool:
        """Note the attributes whose names the code has mentioned so far, and return whether there are new ones."""
        for owner, done_names in self._owners:
            for name in self._mentioned - done_names:
                if isinstance(getattr(type(owner), name, None), cached_property):
                    continue
                value = inspect.getattr_static(owner, name, None)  # One that is missing may be assigned later.
                is_slot = type(value) is MemberDescriptorType
                self._pending.append((name, getattr(owner, name, None) if is_slot else value, owner))
            done_names.update(self._mentioned)
        return bool(self._pending)

    def _is_own(self, module_name: str | None) -> bool:
        """Return whether a module belongs to the program. The package of the function does, even if it is installed."""
        package = str(module_name).partition(".")[0]
        if package in sys.stdlib_module_names or package in ("pynori", "pynori_core"):
            return False
        path = getattr(sys.modules.get(str(module_name)), "__file__", None) or ""
        return package == self._package or "-packages/" not in path


def _is_constant(factory: object) -> bool:
    """Return whether the factory of a defaultdict certainly has no effects, and always gives an equal value."""
    if type(factory) is not FunctionType:
        return factory in (bool, int, float, str, list, tuple, set, dict, Decimal)
    constants = {
        name
        for name, value, _ in _variables_of(factory)
        if value is Decimal or isinstance(value, str | int | float | Decimal)
    }
    return mentioned_names(factory.__code__) <= constants and factory.__name__ == "<lambda>"


def _is_default(item: object, default: object) -> bool:
    return type(item) is type(default) and item == default


def _module_of(value: Any) -> str:
    if type(value) is ModuleType:
        return value.__name__
    return str((value if issubclass(type(value), type) else type(value)).__module__)


def _variables_of(function: FunctionType) -> Iterator[Variable]:
    code = function.__code__
    for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
        with suppress(ValueError):  # a variable that is not assigned yet
            yield name, cell.cell_contents, cell
    for name in global_names(code):
        yield name, function.__globals__.get(name), function.__globals__
    defaults = zip(reversed(code.co_varnames[: code.co_argcount]), reversed(function.__defaults__ or ()), strict=False)
    for name, value in chain(defaults, (function.__kwdefaults__ or {}).items()):
        yield name, value, function

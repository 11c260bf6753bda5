"""Python's own classes `date` and `datetime`, whatever a test has put in their place.

freezegun replaces both with subclasses in the globals of every module, including those of Pynori. `isinstance` still
works then. Code that compares classes by identity, or needs an object of the exact class, takes them from `Builtin`,
because the attributes of a class are not replaced.
"""

from __future__ import annotations

import importlib
import sys
from contextlib import suppress
from datetime import date, datetime
from typing import Any, Final


def _builtin_base(kind: type) -> Any:
    return next(base for base in kind.__mro__ if base.__module__ == "datetime")


class Builtin:
    DATE: Final[type[date]] = _builtin_base(date)
    DATETIME: Final[type[datetime]] = _builtin_base(datetime)


def unfrozen(kind: Any) -> Any:
    """Return the built-in class for one of freezegun's substitutes, and any other annotation as it is."""
    return _builtin_base(kind) if getattr(kind, "__module__", "") == "freezegun.api" else kind


def import_unfrozen(*names: str) -> None:
    """While freezegun is active, import some packages, if they are installed, with the built-in classes.

    The compiled modules of pandas derive from `datetime`, and crash the process if they get freezegun's substitute.
    """
    module = vars(sys.modules["datetime"])
    if module["datetime"] is Builtin.DATETIME or all(name in sys.modules for name in names):
        return
    substitutes = {"date": module["date"], "datetime": module["datetime"]}
    module.update(date=Builtin.DATE, datetime=Builtin.DATETIME)
    try:
        for name in names:
            with suppress(ImportError):
                importlib.import_module(name)
    finally:
        module.update(substitutes)


def builtin_time(value: date) -> date:
    """Convert an object of a subclass of `date` or `datetime` to that class itself."""
    if isinstance(value, Builtin.DATETIME):
        return Builtin.DATETIME.combine(value.date(), value.timetz())
    return Builtin.DATE(value.year, value.month, value.day)

"""Lets FastAPI, Flask and Django serialize results as JSON arrays.

Results cannot be a `list`, since pyarrow and Polars would then not read them as a table. So each framework that the
program has imported is told about them, through the hook that it has for types it does not know.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from pynori.api.values import plain

_taught: dict[type, int] = {}  # by class: how many modules were loaded when it was last taught
_extended: set[type] = set()


def teach(kind: type[Iterable[Any]]) -> None:
    """Call it whenever an object of the class is made. It is quick unless a module was imported since."""
    if _taught.get(kind) == len(sys.modules):
        return
    _taught[kind] = len(sys.modules)
    if hasattr(fastapi := sys.modules.get("fastapi.encoders"), "jsonable_encoder"):
        encoders: Any = fastapi
        arrays = {sys.modules["numpy"].ndarray: plain} if hasattr(sys.modules.get("numpy"), "ndarray") else {}
        encoders.ENCODERS_BY_TYPE[kind] = lambda rows: encoders.jsonable_encoder(list(rows), custom_encoder=arrays)
    flask = getattr(sys.modules.get("flask.json.provider"), "DefaultJSONProvider", None)
    if flask is not None and flask not in _extended:
        _extended.add(flask)
        flask.default = staticmethod(_before(flask.default))
    django = getattr(sys.modules.get("django.core.serializers.json"), "DjangoJSONEncoder", None)
    if django is not None and django not in _extended:
        _extended.add(django)
        django.default = _before(django.default)


def _before(default: Callable[..., Any]) -> Callable[..., Any]:
    def extended(*arguments: Any, **keywords: Any) -> Any:
        if arguments and type(arguments[-1]) in _taught:
            return msgspec.to_builtins(list(arguments[-1]), enc_hook=plain, str_keys=True)
        return default(*arguments, **keywords)

    return extended

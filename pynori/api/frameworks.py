"""Lets `json.dumps`, FastAPI, Flask and Django serialize our results and collections as JSON arrays.

`Results` cannot be a subclass of `list`, because pyarrow and Polars would then not read it as a table. But JSON
encoders do not accept other sequences, so `teach` patches them:

- FastAPI has a table of encoders by type, to which the class is added.
- The module `json` calls `JSONEncoder.default` for an unknown type, which raises TypeError. Django's encoder ends by
  calling that method too, and Flask has one of its own. Both methods are wrapped, in a way that affects only our
  classes.
"""

from __future__ import annotations

import json
import sys
import threading
from collections.abc import Callable, Iterable
from typing import Any

import msgspec

from pynori.api.values import plain

_lock = threading.RLock()  # guards the changes of the next two
_taught: dict[type, int] = {}  # by class: how many modules were loaded when it was last taught
_extended: set[type] = set()


def teach(kind: type[Iterable[Any]]) -> None:
    """Make the encoders that are loaded accept a class.

    Call it whenever an object of the class is created, since a framework may have been imported meanwhile. It is fast
    unless some module has been.
    """
    if _taught.get(kind) == len(sys.modules):
        return
    with _lock:
        module_count = len(sys.modules)
        _teach_encoders(kind)
        _taught[kind] = module_count  # last, because other threads rely on the encoders as soon as they see it


def _teach_encoders(kind: type[Iterable[Any]]) -> None:
    if hasattr(fastapi := sys.modules.get("fastapi.encoders"), "jsonable_encoder"):
        encoders: Any = fastapi
        arrays = {sys.modules["numpy"].ndarray: plain} if hasattr(sys.modules.get("numpy"), "ndarray") else {}
        encoders.ENCODERS_BY_TYPE[kind] = lambda rows: encoders.jsonable_encoder(list(rows), custom_encoder=arrays)
    _extend(json.JSONEncoder, lambda method: method)
    _extend(getattr(sys.modules.get("flask.json.provider"), "DefaultJSONProvider", None), staticmethod)


def _extend(encoder: Any, bind: Callable[[Callable[..., Any]], object]) -> None:
    """Wrap the method `default` of an encoder class, once. `bind` turns the wrapper into the right kind of method."""
    if encoder is None or encoder in _extended:
        return
    _extended.add(encoder)
    default = encoder.default

    def extended(*arguments: Any, **keywords: Any) -> Any:
        if arguments and type(arguments[-1]) in _taught:
            return msgspec.to_builtins(list(arguments[-1]), enc_hook=plain, str_keys=True)
        return default(*arguments, **keywords)

    encoder.default = bind(extended)

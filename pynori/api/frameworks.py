"""Tells FastAPI how to encode results, and not to encode collections and selections.

`Results` cannot be a subclass of `list`, because pyarrow and Polars would then not read it as a table. FastAPI would
call `dict` on such an object, which turns rows with two fields into wrong pairs. So Pynori's own classes get entries in
its table of encoders by type. Nothing changes for any other class.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable
from typing import Any, NoReturn

from pynori.api.values import plain


def encode_as_list(kind: type[Iterable[Any]]) -> None:
    """Have FastAPI encode the objects of a class as arrays. Call it for each, as FastAPI may be imported later."""
    _register(kind, _to_list)


def refuse_to_encode(kind: type) -> None:
    """As `encode_as_list`, for a class whose objects only stand for documents, and must not end up in a response."""
    _register(kind, _refuse)


def _register(kind: type, encoder: Callable[[Any], object]) -> None:
    if (encoders := getattr(sys.modules.get("fastapi.encoders"), "ENCODERS_BY_TYPE", None)) is not None:
        encoders.setdefault(kind, encoder)


def _to_list(rows: Iterable[Any]) -> object:
    arrays = {sys.modules["numpy"].ndarray: plain} if hasattr(sys.modules.get("numpy"), "ndarray") else {}
    return sys.modules["fastapi.encoders"].jsonable_encoder(list(rows), custom_encoder=arrays)


def _refuse(value: object) -> NoReturn:
    raise TypeError(f"a {type(value).__name__} is not serialized. Pass results, such as those of `where(...).all()`.")

"""Applies a JSON Patch (RFC 6902) to one document: add, remove, replace, move, copy and test, all or nothing.

The document stays in the engine's immutable binary form. Only the objects and arrays on the path of an operation are
*opened* into Python dicts and lists, so the number of Python objects does not grow with the document.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec
from pynori_core.base import EngineError
from pynori_core.encoding import Document, Items, parse_json

from pynori.errors import InvalidArgument, LimitExceeded, from_engine
from pynori.limits import JSON_PATCH_COPIED_SIZE_BYTES_MAX, JSON_PATCH_OPERATIONS_MAX, STREAM_CHUNK_SIZE_BYTES


class PatchOperation(msgspec.Struct, frozen=True):
    """One operation, with its JSON pointers split into their parts."""

    kind: str
    path: tuple[str, ...]
    source: tuple[str, ...] = ()  # of move and copy
    value: Any = None  # of add, replace and test


class JsonPatch:
    """The operations of one patch, checked."""

    __slots__ = ("is_long", "operations")

    def __init__(self, operations: Sequence[PatchOperation], size_bytes: int = 0) -> None:
        """`size_bytes` is the size of the patch's text."""
        self.operations = operations
        # Whether applying it may take long enough to belong in a thread.
        self.is_long = size_bytes > STREAM_CHUNK_SIZE_BYTES or any(operation.kind == "copy" for operation in operations)

    @property
    def reads_metadata(self) -> bool:
        """Whether an operation tests, copies or moves the metadata, a part of it, or the whole document."""
        tested = [operation.path for operation in self.operations if operation.kind == "test"]
        sources = [operation.source for operation in self.operations if operation.kind in ("copy", "move")]
        return any(not path or path[0] == "@metadata" for path in tested + sources)

    @classmethod
    def parse(cls, text: bytes) -> JsonPatch:
        """Parse `{"Operations": [...]}`. Raise InvalidJson or InvalidArgument if it is malformed."""
        try:
            body = parse_json(text)
        except EngineError as error:
            raise from_engine(error) from error
        listed = body.get("Operations") if isinstance(body, Document) else None
        if isinstance(listed, Items) and len(listed) > JSON_PATCH_OPERATIONS_MAX:
            raise LimitExceeded(
                f"the patch has more operations than JSON_PATCH_OPERATIONS_MAX ({JSON_PATCH_OPERATIONS_MAX})"
            )
        if not isinstance(listed, Items) or not all(isinstance(item, Document) for item in listed):
            raise InvalidArgument("a JSON patch must contain 'Operations', a list of objects")
        return cls([parse_operation(item) for item in listed], len(text))

    def apply(self, document: bytes) -> bytes:
        """Return the document's JSON after the operations. Raises InvalidArgument if one fails, or LimitExceeded."""
        copied_bytes = 0
        try:
            value = opened(Document.from_json(document))
            for operation in self.operations:
                if operation.kind == "copy":
                    copied_bytes += len(closed(resolve(value, operation.source)).to_json())
                if copied_bytes > JSON_PATCH_COPIED_SIZE_BYTES_MAX:
                    limit = f"JSON_PATCH_COPIED_SIZE_BYTES_MAX ({JSON_PATCH_COPIED_SIZE_BYTES_MAX})"
                    raise LimitExceeded(f"the JSON patch copies more than {limit}")
                value = opened(apply_operation(value, operation))
            if not isinstance(value, dict):
                raise InvalidArgument("a JSON patch must leave an object as the document")
            return Document.from_python(value).to_json()
        except EngineError as error:
            raise from_engine(error) from error


def parse_operation(given: Document | Mapping[str, Any]) -> PatchOperation:
    kind = given.get("op")
    if not isinstance(kind, str) or kind not in APPLY:
        raise InvalidArgument(f"the JSON patch operation '{str(kind)[:40]}' is unknown")
    if kind in ("add", "replace", "test") and "value" not in given:
        raise InvalidArgument(f"the JSON patch operation '{kind}' has no 'value'")
    source = parse_pointer(given.get("from"), "from") if kind in ("move", "copy") else ()
    return PatchOperation(kind, parse_pointer(given.get("path"), "path"), source, opened(given).get("value"))


def parse_pointer(text: Any, name: str) -> tuple[str, ...]:
    """`/a/b~1c/0` as its parts; "" is the whole document."""
    if not isinstance(text, str) or (text and not text.startswith("/")):
        raise InvalidArgument(f"'{name}' of a JSON patch operation must be a JSON pointer, such as /a/0")
    return tuple(part.replace("~1", "/").replace("~0", "~") for part in text.split("/")[1:])


def apply_operation(document: Any, operation: PatchOperation) -> Any:
    """The document after one operation; it may be changed in place."""
    return APPLY[operation.kind](document, operation)


def apply_add(document: Any, operation: PatchOperation) -> Any:
    return add(document, operation.path, fixed(operation.value))


def apply_remove(document: Any, operation: PatchOperation) -> Any:
    holder, key = locate(document, operation.path)
    del holder[key]
    return document


def apply_replace(document: Any, operation: PatchOperation) -> Any:
    if not operation.path:
        return fixed(operation.value)
    holder, key = locate(document, operation.path)
    holder[key] = fixed(operation.value)
    return document


def apply_move(document: Any, operation: PatchOperation) -> Any:
    if operation.path[: len(operation.source)] == operation.source and operation.path != operation.source:
        raise InvalidArgument("a JSON patch cannot move a value into itself")
    holder, key = locate(document, operation.source)
    value = holder[key]
    del holder[key]
    return add(document, operation.path, value)


def apply_copy(document: Any, operation: PatchOperation) -> Any:
    return add(document, operation.path, fixed(resolve(document, operation.source)))


def apply_test(document: Any, operation: PatchOperation) -> Any:
    actual, wanted = (closed(value).to_python()[""] for value in (resolve(document, operation.path), operation.value))
    # True equals 1 in Python, not in JSON.
    if actual != wanted or isinstance(actual, bool) != isinstance(wanted, bool):
        raise InvalidArgument(
            f"the JSON patch test of '{spelt(operation.path)}' failed: the document has a different value"
        )
    return document


APPLY = {
    "add": apply_add, "remove": apply_remove, "replace": apply_replace, "move": apply_move, "copy": apply_copy,
    "test": apply_test,
}  # fmt: skip


def opened(value: Any) -> Any:
    """Convert an engine's object or array to a mutable dict or list, one level deep.

    Return other values as they are.
    """
    return value.opened() if isinstance(value, Document | Items) else value


def closed(value: Any) -> Document:
    """Return a copy of a value in the engine's form, as the property "" of a document."""
    return Document.from_python({"": value})


def fixed(value: Any) -> Any:
    """Return an immutable copy of a value, so that later operations cannot change it through a second reference."""
    return closed(value)[""] if isinstance(value, dict | list) else value


def add(document: Any, path: tuple[str, ...], value: Any) -> Any:
    """Put a value at a path: a property gets it, or an array gets a new item."""
    if not path:
        return value
    holder = document
    if len(path) > 1:
        above, key = locate(document, path[:-1])
        holder = above[key] = opened(above[key])
    if isinstance(holder, list):
        holder.insert(len(holder) if path[-1] == "-" else position(path, len(holder) + 1), value)
    elif isinstance(holder, dict):
        holder[path[-1]] = value
    else:
        raise missing(path)
    return document


def resolve(document: Any, path: tuple[str, ...]) -> Any:
    """The value at a path. Raises InvalidArgument when there is none."""
    if not path:
        return document
    holder, key = locate(document, path)
    return holder[key]


def locate(document: Any, path: tuple[str, ...]) -> tuple[Any, Any]:
    """The object or array that holds the value at a path, and its key there. Raises InvalidArgument if missing."""
    if not path:
        raise InvalidArgument("this JSON patch operation cannot be applied to the whole document")
    holder = document
    for depth in range(len(path)):
        key: Any = path[depth]
        if isinstance(holder, list):
            key = position(path[: depth + 1], len(holder))
        elif not isinstance(holder, dict) or key not in holder:
            raise missing(path)
        if depth == len(path) - 1:
            return holder, key
        holder[key] = opened(holder[key])
        holder = holder[key]
    raise AssertionError("unreachable")


def position(path: tuple[str, ...], end: int) -> int:
    """Parse the last part of a path as an array index below `end`. Raises InvalidArgument."""
    text = path[-1]
    if text.isascii() and text.isdigit() and (text == "0" or text[0] != "0") and len(text) < 10 and int(text) < end:
        return int(text)
    raise InvalidArgument(f"the array has no position '{spelt(path)}', which a JSON patch names")


def missing(path: tuple[str, ...]) -> InvalidArgument:
    return InvalidArgument(f"the document has no value at '{spelt(path)}', which a JSON patch names")


def spelt(path: tuple[str, ...]) -> str:
    """Return a path as a JSON pointer."""
    return "".join("/" + part.replace("~", "~0").replace("/", "~1") for part in path)

"""Evaluates the C# properties that LINQ puts into paths, such as `Tags.Count`, `At.Year` and `Took.TotalHours`.

They are not stored in the document, but computed from the value before the dot. The expression evaluator does that, so
they mean the same in a query as in an index.
"""

from __future__ import annotations

import functools
from typing import Any, Final

from pynori_core.encoding import Document
from pynori_core.expressions import PROPERTIES, Program

LENGTH: Final = "Length"
_NAMES: Final = {
    **{name: name for name in PROPERTIES if name not in ("Id", "Key", "Value", "HasValue")},
    **dict.fromkeys(("Count", "count", "length"), LENGTH),
}


def computed_name(part: str) -> str | None:
    """Return the computed property that a part of a path may stand for, or None if it can only be a stored one."""
    return _NAMES.get(part)


def computed_value(json: bytes, name: str) -> Any:
    """Compute a property of a JSON value, or return None if it has none. `name` is a result of `computed_name`."""
    return _program(name).value(Document.from_json(b'{"value":%b}' % json))


@functools.cache
def _program(name: str) -> Program:
    from pynori.expr import tree
    from pynori.expr.compile import compile

    return compile(tree.Member(tree.Member(tree.Variable(tree.INPUT), "value"), name))

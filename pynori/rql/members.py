"""Names in a path that C# gives to a value, as LINQ writes them: `Tags.Count`, `At.Year`, `Took.TotalHours`.

The evaluator of expressions computes them, so they mean the same as in an index.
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
    """The property that a part of a path may mean; None when it can only name what is stored."""
    return _NAMES.get(part)


def computed_value(json: bytes, name: str) -> Any:
    """A property, as `computed_name` calls it, of the value with this JSON; None when the value has none."""
    return _program(name).value(Document.from_json(b'{"value":%b}' % json))


@functools.cache
def _program(name: str) -> Program:
    from pynori.expr import tree
    from pynori.expr.compile import compile

    return compile(tree.Member(tree.Member(tree.Variable(tree.INPUT), "value"), name))

"""Carries *marks* through the result of a reduce.

A mark is a value that the index treats specially: a boosted value, a geospatial point or shape, or a field made by
CreateField. A reduce's result is stored as a document, which cannot hold such values. So each mark is encoded as
`{"@mark": [kind, value, second]}`, and decoded again when the result is indexed.
"""

from __future__ import annotations

from typing import Any

import msgspec
from pynori_core.expressions import Boosted, DynamicField, Point, Shape, WithOptions

from pynori.expr import tree
from pynori.expr.tree import Literal, Node


def mark_as_object(node: Node) -> Node:
    """Replace a Mark node with the record that encodes it. This is a callback for `tree.rewrite`."""
    if not isinstance(node, tree.Mark):
        return node
    parts = tree.Array((Literal(node.kind), node.value, node.second or Literal(None)))
    return tree.Record((("@mark", parts),), node.position)


def with_marks(fields: dict[str, Any], json: bytes) -> tuple[dict[str, Any], bytes]:
    """Decode the marks in a result. Raises: ValueError.

    Return its fields for the index, and its JSON without boosts, geospatial values and created fields.
    """
    marked = {name: _decode_marks(value) for name, value in fields.items()}
    texts = msgspec.json.decode(json, type=dict[str, msgspec.Raw])
    shown = {
        name: texts[name] if value == fields[name] else _without_boosts(value)
        for name, value in marked.items()
        if _is_shown(_without_boosts(value))
    }
    return marked, msgspec.json.encode(shown)


def _decode_marks(value: Any) -> Any:
    """Replace each encoded mark within a value by the engine's object for it."""
    match value:
        case list():
            return [_decode_marks(item) for item in value]
        case {"@mark": ["boost", inner, int(factor) | float(factor)]}:
            return Boosted(_decode_marks(inner), float(factor))
        case {"@mark": ["point", latitude, longitude]}:
            return Point(latitude, longitude)
        case {"@mark": ["shape", wkt, _]}:
            return Shape(wkt)
        case {"@mark": ["field", inner, str(name)]} if name:
            return DynamicField(name, _decode_marks(inner))
        case {"@mark": ["options", {"@mark": ["field", _, _]} as inner, options]}:
            return WithOptions(_decode_marks(inner), options)
        case {"@mark": ["boost" | "field", _, _]}:
            raise ValueError("Boost requires a number, and CreateField requires a field name")
    return value


def _without_boosts(value: Any) -> Any:
    if isinstance(value, list):
        return [_without_boosts(item) for item in value]
    return _without_boosts(value.value) if isinstance(value, Boosted) else value


def _is_shown(value: Any) -> bool:
    """Return whether a value belongs in the result's JSON. Geospatial values and created fields do not."""
    if isinstance(value, list):
        return all(map(_is_shown, value))
    return not isinstance(value, Point | Shape | DynamicField | WithOptions)

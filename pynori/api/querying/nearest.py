"""Finds the nearest neighbours of a vector or a string among the matches of a condition.

A `vector.search` runs within the condition's upper bound (`bounds.py`), and its results are then tested like any
candidates. If too few of them match, the search is repeated for more. The condition only filters, and adds nothing to a
score.
"""

from __future__ import annotations

import struct
from binascii import a2b_base64
from typing import Any

from pynori.api.mapping import shapes
from pynori.api.mapping.former_names import report_missed_name
from pynori.api.mapping.vector import vector_text
from pynori.api.querying.lookups import EVERYTHING
from pynori.api.querying.matching import Matching
from pynori.api.querying.paths import FieldPath
from pynori.api.querying.rows import Row
from pynori.api.querying.rql import Clause, all_of, negated
from pynori.api.querying.spellings import read_from_former_name
from pynori.errors import InvalidArgument

_SAMPLE_SIZE = 16  # This many documents are read to find out whether an untyped field holds words or vectors.
_GROWTH = 4


def vector_paths(root: FieldPath) -> list[FieldPath]:
    """Return the paths of a class's `Vector` fields."""
    declared = filter(None, map(shapes.shape_of, shapes.options_of(root.kind)))
    fields = (field for shape in declared for field in shape.fields)
    names = {field.attribute for field in fields if shapes.is_vector(shapes.sole(field.kind))}
    return list(map(root.child, names))


def sole_path(paths: list[FieldPath], method: str, keyword: str) -> FieldPath:
    """Return the only field that a call could compare by similarity. Raises InvalidArgument."""
    if len(paths) != 1:
        raise InvalidArgument(f"{method}() needs {keyword}= unless the class has one Vector field, got {len(paths)}")
    return paths[0]


def nearest_rows[T](matching: Matching[T], path: FieldPath, to: Any, k: int) -> list[Row[T]]:
    """Return the `k` matches that are nearest to `to`, best first."""
    require_current_name(matching, path, "a search by similarity")
    text, search_value = _search_of(matching, path, to)
    within = unscored_upper(matching)
    count = k
    while True:
        rows = matching.rows_in(all_of(within, Clause(text, (search_value, count))), take=count)
        matches = matching.matches_among(rows)
        if len(matches) >= k or matching.answer.total_results < count or count == EVERYTHING:
            return matches[:k]
        count = min(count * _GROWTH, EVERYTHING)


def require_current_name(matching: Matching[Any], path: FieldPath, operation: str) -> None:
    """Raise InvalidQuery, or warn, if a search that reads only the current name of a field would miss a value."""
    if not path.has_history:
        return
    if rows := matching.rows_in(all_of(matching.upper, read_from_former_name(path)), take=1):
        report_missed_name(
            matching.documents.model.kind,
            f"{operation} needs '{path.title}' under its current name, but document '{rows[0].stored.id}' has a former "
            "one. Migrate the collection.",
        )


def unscored_upper(matching: Matching[Any]) -> Clause:
    """Return the upper bound as a mere filter. A full-text search inside a negation adds no score."""
    return negated(negated(matching.upper)) if matching.condition._rql_parts() else matching.upper


def _search_of(matching: Matching[Any], path: FieldPath, to: Any) -> tuple[str, str]:
    """Return the text of the `vector.search` clause, and the string or encoded vector to search for.

    The text has two placeholders: one for that value, and one for the number of results.
    """
    embed = matching.documents.database.options.embed
    kind = shapes.sole(path.kind)
    field = path.text
    argument = "{}"
    if shapes.is_a(kind, str) or (kind is Any and isinstance(to, str) and _holds_words(matching, path)):
        field = f"embedding.text({field})"
        argument = "{}" if isinstance(to, str) else "embedding.Raw({})"
    elif isinstance(to, str) and embed is None:
        argument = "embedding.text({})"
    elif isinstance(to, str) and embed is not None:
        to = list(next(iter(embed([to]))))
    try:
        search_value = to if isinstance(to, str) else vector_text(to, getattr(kind, "dimensions", None))
    except ValueError as error:
        raise InvalidArgument(str(error)) from error
    return f"vector.search({field}, {argument}, null, {{}})", search_value


def _holds_words(matching: Matching[Any], path: FieldPath) -> bool:
    """Return whether a sample of an untyped field has ordinary strings, rather than encoded vectors."""
    having = Clause(f"(exists({path.text}) and {path.text} != null)")
    rows = matching.rows_in(all_of(matching.upper, having), take=_SAMPLE_SIZE)
    values = (value for row in rows for value in path.values_of(row.record))
    return any(isinstance(value, str) and not _is_vector(value) for value in values)


def _is_vector(text: str) -> bool:
    """Whether a string is the Base64 of floats. Letters that happen to be Base64 give floats of absurd sizes."""
    try:
        numbers = [abs(number) for (number,) in struct.iter_unpack("<f", a2b_base64(text, strict_mode=True))]
    except ValueError, struct.error:
        return False
    return bool(numbers) and all(number < 1e6 for number in numbers) and max(numbers) > 1e-6

"""The filter `pynori.holds(plan)`, which tests a field expression of the Python API with its meaning in Python.

Its argument is the JSON of a `FilterPlan` (`documents/edits.py`), as a string. It must be the whole `filter` clause.
The total of such a query counts only the matches that have passed, so the others cannot outdate a transaction's guard.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from pynori_core.base import EngineError
from pynori_core.conditions import passes
from pynori_core.encoding import Document
from pynori_core.plans import DocumentFilter

from pynori.documents.edits import PLAN_SIZE_BYTES_MAX
from pynori.errors import InvalidQuery

if TYPE_CHECKING:
    from pynori.queries.match.rows import Row
    from pynori.queries.values import Values
    from pynori.rql.ast import Expression


class FieldFilter:
    """The filter of one request. Raises InvalidQuery."""

    def __init__(self, argument: Expression, values: Values) -> None:
        text = values.text(argument, "the plan of a filter")
        if len(text) > PLAN_SIZE_BYTES_MAX:
            raise InvalidQuery(f"the plan of a filter must have at most {PLAN_SIZE_BYTES_MAX} characters")
        try:
            self._plan = Document.from_json(text)
        except (EngineError, TypeError, UnicodeError) as error:
            raise InvalidQuery(f"the plan of a filter must be a JSON object: {error}") from None
        self.native = DocumentFilter(None, self._plan, False)

    def holds(self, row: Row) -> bool:
        stored = None if row.is_group else row.stored
        return passes(self._plan, row.id, Document.from_json(row.json or b"{}") if stored is None else stored.body)

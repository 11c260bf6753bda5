"""`include revisions(...)`: each argument is a moment, or the path of change vectors in the results."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from pynori.documents.revisions import included_revisions, moment_ticks
from pynori.errors import InvalidQuery
from pynori.queries.match.rows import Row
from pynori.queries.values import Values
from pynori.rql.ast import Path, Query, included, split_path

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

DATE = re.compile(r"\d{4}-\d\d-\d\d")


class RevisionIncludes:
    """The revisions that the results of one query include."""

    def __init__(self, query: Query, values: Values) -> None:
        self._paths: list[str] = []
        self._before: int | None = None
        self._ids: dict[str, None] = {}
        self._change_vectors: dict[str, None] = {}
        for given in (each for call in included(query, "revisions") for each in call.arguments):
            text = given.text if isinstance(given, Path) else values.text(given, "an argument of revisions()")
            if not DATE.match(text):
                self._paths.append(Path(split_path(text)).without(query.source.alias).text)
            elif self._before is None:
                self._before = moment_ticks(text, "the moment of revisions()")
            else:
                raise InvalidQuery("a query includes the revisions of one moment at most")

    def add(self, row: Row) -> None:
        self._ids[row.id] = None
        found = (each for path in self._paths for each in row.values_at(path))
        self._change_vectors.update(dict.fromkeys(each for each in found if isinstance(each, str)))

    def members(self, snapshot: DocumentSnapshot) -> dict[str, Any]:
        return included_revisions(snapshot, self._change_vectors, self._ids, self._before)

"""Projects the documents or groups of a prepared query by a script, without the rows of the general path.

This serves the scripts that do not compile to native steps (simple_scripts.py), and the documents that such steps
cannot handle.

The engine writes one document or group on each line, in a worker if the event loop is busy. A line is empty if its
document was deleted after it was indexed. Only the usual case is handled here: each call of the script gives an object
and does nothing else. Otherwise the projection returns None, and the next requests of the shape are left to rows.py.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from pynori.js.scripts import ScriptWouldBlock
from pynori.limits import QUERY_ROWS_BATCH
from pynori.queries.match.loads import load_documents
from pynori.queries.match.native import require
from pynori.queries.match.rows import Row
from pynori.queries.prepared.deadline import run_within_deadline
from pynori.queries.prepared.parameters import exact_parameters
from pynori.queries.results.projection import metadata_end, projected_parameters
from pynori.queries.scripts import QueryScripts

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.queries.values import Values
    from pynori.rql.ast import Query

METADATA_KEY: Final = b'"@metadata":'
GROUP_ENDING: Final = b',"@metadata":{"@projection":true}}'

# Makes the results from the lines, their projections and their scores. It returns None where it cannot.
Join = Callable[[list[bytes], list[bytes], list[float] | None], bytes | None]


class ScriptProjection:
    """Projects by any script, which may call declared functions and load documents. Any thread may call it."""

    def __init__(self, query: Query, script: str, database: Database, join: Join) -> None:
        """`script` is the expression that gives a result."""
        self._query = query
        self._script = script
        self._database = database
        self._join = join
        self._parameter_names = projected_parameters(query)

    def __call__(
        self, lines: bytes, scores: list[float] | None, snapshot: DocumentSnapshot, values: Values, body: bytes
    ) -> bytes | None:
        """Return the results with commas between them, or None if a document needs the general projection."""
        parameters = exact_parameters(self._parameter_names, values.parameters, body)
        documents = lines.split(b"\n")
        rows = [Row(snapshot, "", json=document) for document in documents if document]
        require(len(rows) <= QUERY_ROWS_BATCH)
        try:
            results = iter(run_within_deadline(partial(self._run_script, rows, snapshot, values, parameters)))
        except ScriptWouldBlock:
            return None
        projections = [next(results) if document else b"" for document in documents]
        return self._join(documents, projections, scores)

    def _run_script(
        self, rows: list[Row], snapshot: DocumentSnapshot, values: Values, parameters: dict[str, Any]
    ) -> list[bytes]:
        database = self._database
        load_documents(rows, self._query, values)
        scripts = QueryScripts(self._query, parameters, snapshot, database.scripts, {}, database.value_of, database.id)
        return scripts.runner(self._script).run_plain(rows)


def join_groups(groups: list[bytes], projections: list[bytes], scores: list[float] | None) -> bytes | None:
    """Mark each projection as one, without a score. Return None unless all groups and projections lack metadata."""
    results = []
    for group, projection in zip(groups, projections, strict=True):
        if not group:
            continue
        if projection[:2] != b'{"' or METADATA_KEY in group or METADATA_KEY in projection:
            return None
        results.append(projection[:-1] + GROUP_ENDING)
    return b",".join(results)


def join_documents(
    default_score: float | None, documents: list[bytes], projections: list[bytes], scores: list[float] | None
) -> bytes | None:
    """Give each projection the metadata of its document. Return None unless all are objects without metadata."""
    ending = metadata_end(default_score)
    results = []
    for position, (document, projection) in enumerate(zip(documents, projections, strict=True)):
        if not document:
            continue
        properties, metadata_key, metadata = document.rpartition(METADATA_KEY)
        if projection[:2] != b'{"' or metadata_key in properties or metadata_key in projection:
            return None
        if scores is not None:
            ending = metadata_end(scores[position])
        # Append the document's last member, its metadata, to the projection. The slices cut off closing braces.
        results.append(b"%b,%b%b%b}" % (projection[:-1], metadata_key, metadata[:-2], ending))
    return b",".join(results)

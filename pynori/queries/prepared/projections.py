"""Projects the documents or groups of a prepared query by a script, without the rows of the general path.

The engine writes one of them on each line, in a worker if the event loop is busy. A line is empty if its document was
deleted after it was indexed. Only the usual case is handled here: each call of the script gives an object and does
nothing else. Otherwise the projection returns None, and later requests of the shape are left to rows.py.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from pynori_core.plans import NotNative

from pynori.js.engine import Program
from pynori.js.scripts import ScriptWouldBlock
from pynori.js.simple import steps_of
from pynori.limits import QUERY_ROWS_BATCH
from pynori.queries.json_text import decode
from pynori.queries.match.loads import load_documents
from pynori.queries.match.native import require
from pynori.queries.match.rows import Row
from pynori.queries.prepared.deadline import run_within_deadline
from pynori.queries.results.projection import metadata_end, projected_parameters
from pynori.queries.scripts import UNNAMED, QueryScripts

if TYPE_CHECKING:
    from pynori_core.documents import DocumentSnapshot

    from pynori.documents.database import Database
    from pynori.queries.values import Values
    from pynori.rql.ast import Query

METADATA_KEY: Final = b'"@metadata":'
GROUP_ENDING: Final = b',"@metadata":{"@projection":true}}'

# Makes the results from the lines, their projections and their scores. It returns None where it cannot.
Join = Callable[[list[bytes], list[bytes], list[float] | None], bytes | None]


class SimpleProjection:
    """Projects by a `select { ... }` script that is simple enough to run without a JavaScript engine."""

    def __init__(self, query: Query, script: str, join: Join) -> None:
        steps = steps_of(Program("project", (script,), (query.source.alias or UNNAMED,)))
        if steps is None or re.search(r"\bargs\b", script):
            raise NotNative
        self._run_script = steps.run
        self._join = join
        self._parameter_names = re.findall(r"\$(\w+)", script)

    def __call__(self, lines: bytes, scores: list[float] | None, parameters_json: bytes) -> bytes | None:
        """Return the results with commas between them, or None if a document needs the general projection."""
        if self._parameter_names:
            self._require_exact_parameters(decode(parameters_json))
        else:
            parameters_json = b"{}"
        projections = self._run_script(lines, parameters_json).split(b"\n")
        return self._join(lines.split(b"\n"), projections, scores)

    def _require_exact_parameters(self, parameters: dict[str, Any]) -> None:
        """Decline if a parameter is missing or may hold a float, which may have lost digits when it was decoded."""
        for name in self._parameter_names:
            require(name in parameters)
            require(not isinstance(parameters[name], float | list | dict))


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
        self, lines: bytes, scores: list[float] | None, snapshot: DocumentSnapshot, values: Values
    ) -> bytes | None:
        """Return the results with commas between them, or None if a document needs the general projection."""
        for name in self._parameter_names:
            require(not isinstance(values.parameters.get(name), float | list | dict))  # a float may have lost digits
            require("$" + name not in values.parameters)  # only the general path takes this spelling
        documents = lines.split(b"\n")
        rows = [Row(snapshot, "", json=document) for document in documents if document]
        require(len(rows) <= QUERY_ROWS_BATCH)
        try:
            results = iter(run_within_deadline(partial(self._run_script, rows, snapshot, values)))
        except ScriptWouldBlock:
            return None
        projections = [document and next(results) for document in documents]
        return self._join(documents, projections, scores)

    def _run_script(self, rows: list[Row], snapshot: DocumentSnapshot, values: Values) -> list[bytes]:
        database = self._database
        load_documents(rows, self._query, values)
        parameters = {name: value for name, value in values.parameters.items() if name in self._parameter_names}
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
        properties, key, metadata = document.rpartition(METADATA_KEY)
        if projection[:2] != b'{"' or key in properties or key in projection:
            return None
        if scores is not None:
            ending = metadata_end(scores[position])
        # Both lose their closing braces, so that more can follow.
        results.append(b"%b,%b%b%b}" % (projection[:-1], key, metadata[:-2], ending))
    return b",".join(results)

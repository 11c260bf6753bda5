"""Builds the messages of a subscription's batch in Python, for the cases that the engine cannot write by itself.

Those are queries with scripts, projections, revisions or includes, and deletions. Each result becomes one `Data`
message, and the includes follow at the end of the batch. PROTOCOL.md has the formats.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import Any, NamedTuple

import msgspec
from pynori_core.base import ExpressionError
from pynori_core.documents import DocumentSnapshot, StoredDocument, StreamItem
from pynori_core.encoding import Document

from pynori.documents.database import Database
from pynori.documents.stream.readers import Departure
from pynori.errors import InvalidQuery, JavaScriptError, JavaScriptParseError
from pynori.js.engine import Program
from pynori.queries.json_text import METADATA, decode, encode, fields_of
from pynori.queries.match.loads import load_documents
from pynori.queries.match.rows import Row
from pynori.queries.results.filtering import Filter
from pynori.queries.results.includes import IncludeClause, Includes
from pynori.queries.results.projection import Sources, WholeDocuments, projector_of
from pynori.queries.scripts import UNNAMED, QueryScripts
from pynori.queries.values import Values
from pynori.rql.ast import Query

# The errors that fail only one document, not the subscription.
FAILURES = (JavaScriptError, ExpressionError, InvalidQuery)
_PROJECTED = b'"@projection":true}}'
_BARE_METADATA = b'"@metadata":{' + _PROJECTED
# The metadata that a projection keeps. The class name is left out, or a client would try to build that class from it.
_IDENTITY = ("@id", "@change-vector", "@flags", "@last-modified")
_BEYOND_ASCII = re.compile(r"[^\x00-\x7f]+")


class RevisionPair(NamedTuple):
    """A revision and its predecessor, as `{"Previous": ..., "Current": ...}`. It stands in for a stored document."""

    etag: int
    id: str
    change_vector: str
    json: bytes

    @property
    def size_bytes(self) -> int:
        return len(self.json)

    @property
    def body(self) -> Document:
        return Document.from_json(self.json)


Version = StoredDocument | RevisionPair
Selected = Version | StreamItem | Departure  # the last two are deletions


class Renderer:
    """Filters and projects the documents of one batch. Blocks, so it belongs in a thread. Raises: InvalidQuery."""

    def __init__(self, query: Query, database: Database, snapshot: DocumentSnapshot, now: datetime) -> None:
        def compare_exchange(key: str) -> dict[str, Any] | None:
            text = database.value_of(key)
            return None if text is None else {"Key": key, "Value": {"Object": decode(text)}}

        self._query = query
        self._database = database
        self._snapshot = snapshot
        self._values = values = Values({}, now, compare_exchange)
        self._scripts = scripts = QueryScripts(
            query, {}, snapshot, database.scripts, {}, database.value_of, database.id
        )
        self._filter = None if query.filter is None else Filter(query, values, scripts, accepts_truthy=True)
        self._projector = projector_of(query, Sources(values, scripts.runner, bare_metadata=True))
        self._are_whole = isinstance(self._projector, WholeDocuments)
        are_documents = self._are_whole and not query.source.revisions
        self._includes = Includes(IncludeClause(query), values, scripts.included, are_whole=are_documents)

    def check_scripts(self) -> None:
        """Raise InvalidQuery if the query's JavaScript does not compile."""
        query = self._query
        script = query.select.script if query.select is not None else None
        if script is not None or query.declarations:
            sources = (
                "null" if script is None else script.text,
                *(declaration.script for declaration in query.declarations),
            )
            try:
                self._database.scripts.define(Program("project", sources, (UNNAMED,), self._database.id))
            except JavaScriptParseError as error:
                raise InvalidQuery(f"the query contains an invalid script: {error}") from error

    def messages(self, versions: Sequence[Version]) -> list[bytes]:
        """Return for each version its concatenated messages, or b"" if it is filtered out. Raises: one of FAILURES."""
        snapshot, includes = self._snapshot, self._includes
        rows = passed = [Row(snapshot, version.id, stored=version) for version in versions]
        if self._filter is not None:
            passed = self._filter.passing(rows)
        if self._query.loads:
            load_documents([row for row in passed if not row.loaded], self._query, self._values)
        by_row: dict[Row, bytes] = {}
        has_includes = includes.wanted
        for row, result in zip(passed, self._projector.render(passed), strict=True):
            if isinstance(result, bytes) and (self._are_whole or result.endswith(_BARE_METADATA)):
                by_row[row] = b'{"Type":"Data","Data":%b}' % (
                    result if self._are_whole else _with_identity(result, row)
                )
                if has_includes:
                    includes.add(row, result)
            elif result:
                by_row[row] = b"".join(self._completed(row, result if isinstance(result, list) else [result]))
        return [by_row.get(row, b"") for row in rows]

    def _completed(self, row: Row, results: list[bytes]) -> Iterator[bytes]:
        """Yield a message for each result, adding the document's id and change vector, which a worker always needs."""
        for result in results:
            if result == b"false":
                continue
            if not result.startswith(b"{"):
                raise InvalidQuery(f"the projection must return an object, got {result[:40].decode(errors='replace')}")
            self._includes.add(row, result)
            fields = fields_of(result)
            own_metadata = decode(fields.get(METADATA, b"null"))
            other_metadata = {}
            if isinstance(own_metadata, dict):
                other_metadata = {name: value for name, value in own_metadata.items() if name not in _IDENTITY}
            identity = {name: value for name, value in row.metadata().items() if name in _IDENTITY}
            data = {**fields, METADATA: other_metadata | identity | {"@projection": True}}
            yield encode({"Type": "Data", "Data": data})

    def included(self) -> bytes:
        """Return the messages with the includes, which follow the documents. Raises: LimitExceeded."""
        text = b""
        includes = self._includes
        if includes.paths or self._scripts.included:
            text = b'{"Type":"Includes","Includes":{%b}}' % b"".join(includes.write(self._snapshot))
        members = includes.extension_members(self._snapshot)
        for kind, extra_names in (("CounterIncludes", ("IncludedCounterNames",)), ("TimeSeriesIncludes", ())):
            if kind in members:
                text += encode({"Type": kind, **{name: members[name] for name in (kind, *extra_names)}})
        return text


def _with_identity(result: bytes, row: Row) -> bytes:
    """Add the _IDENTITY of a document, with which its JSON ends, to a projection that ends with _BARE_METADATA."""
    text = row.json or b""
    return b"%b%b,%b" % (result[: -len(_PROJECTED)], text[text.rfind(b'"@id":') : -2], _PROJECTED)


def failure_message(version: Selected, reason: object) -> bytes:
    data = {METADATA: {"@id": version.id, "@change-vector": version.change_vector}}
    return encode({"Type": "Data", "Data": data, "Exception": failure_text(version, reason)})


def failure_text(version: Selected, reason: object) -> str:
    return f"the subscription's query failed on document '{version.id}': {reason}"


def deletion_message(deletion: StreamItem | Departure) -> bytes:
    metadata = {"@id": deletion.id, "@collection": deletion.collection, "@change-vector": deletion.change_vector}
    return encode({"Type": "Data", "Data": {METADATA: metadata | {"@deleted": True}}})


def pair_of(previous: bytes | None, current: bytes | None, head: StreamItem) -> RevisionPair:
    metadata = {
        "@collection": head.collection, "@id": head.id, "@change-vector": head.change_vector, "@flags": head.flags,
        "@last-modified": head.last_modified,
    }  # fmt: skip
    pair = {"Previous": msgspec.Raw(previous or b"null"), "Current": msgspec.Raw(current or b"null")}
    return RevisionPair(head.etag, head.id, head.change_vector, encode({**pair, METADATA: metadata}))


def in_ascii(text: bytes) -> bytes:
    """Escape all non-ASCII characters in JSON.

    RavenDB's Python client decodes each packet on its own, so it would fail on a character that is split between two.
    """
    if text.isascii():
        return text
    return _BEYOND_ASCII.sub(lambda match: json.dumps(match[0])[1:-1], text.decode(errors="surrogatepass")).encode()

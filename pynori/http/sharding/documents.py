"""The routes of a sharded database that read documents and their extensions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from pynori_core.http import id_in_query

from pynori.http.core.response import Reply
from pynori.http.handlers.documents import posted_ids
from pynori.http.sharding import attachments, listings, loads, operations, revisions
from pynori.http.sharding.orchestrator import Orchestrator, Rule
from pynori.http.sharding.rules import Rules, by_id, each, own, summed
from pynori.http.sharding.writes import to_first_document
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.parts import collection_operations
from pynori.server.server import Server
from pynori.text.filters import lower


def get(orchestrator: Orchestrator) -> Reply:
    ids = orchestrator.request.query.get("id")
    return listings.documents(orchestrator) if ids is None else loads.load(orchestrator, ids)


def post(orchestrator: Orchestrator) -> Reply:
    return loads.load(orchestrator, posted_ids(orchestrator.request))


def conflicts(orchestrator: Orchestrator) -> Reply:
    id = orchestrator.request.text("docid")
    return orchestrator.forward(orchestrator.map.shard_of(id)) if id else listings.conflicts(orchestrator)


def collection_statistics(parts: Sequence[Any]) -> Any:
    """Add up the collections. Shards may spell a name in different case, and the spelling of the first one is shown."""
    spellings: dict[str, str] = {}
    for part in parts:
        named = part["Collections"].items()
        part["Collections"] = {spellings.setdefault(lower(name), name): value for name, value in named}
    return summed(parts)


def _on_first_shard(orchestrator: Orchestrator) -> Reply:
    """Forward a request to the shard that runs the renames and drops of the whole database."""
    return orchestrator.forward(next(shard for shard in orchestrator.map.shards if shard.is_first))


def _serve_contents(opened: OpenDatabase, *arguments: Any) -> Any:
    return opened.collection_operations.contents.serve(*arguments)


def register(server: Server) -> None:
    server.sharding.calls.register(collection_operations.CALL, _serve_contents, settles=True)
    operations.register(server)
    server.sharding.calls.register(listings.CALL, listings.serve)
    server.sharding.calls.register(listings.CONFLICTS_CALL, listings.check_conflicts)
    server.sharding.calls.register(revisions.REVERT_CALL, revisions.serve_revert)
    server.sharding.calls.register(revisions.PLAN_CALL, revisions.serve_plan)


RULES: Rules = {
    "DELETE /admin/revisions": own(revisions.delete, "by id"),
    "POST /admin/revisions/config/enforce": own(operations.enforce, "each shard"),
    "GET /attachments": by_id("id"),
    "POST /attachments": by_id("id"),
    "POST /attachments/bulk": own(attachments.get_many, "by id"),
    "GET /collections/docs": own(listings.collection, "each shard"),
    "GET /collections/operations": own(_on_first_shard, "first shard"),
    "GET /collections/operations/unfinished": own(_on_first_shard, "first shard"),
    "POST /collections/operations": own(_on_first_shard, "first shard"),
    "GET /collections/preview": own(listings.preview, "each shard"),
    "GET /collections/stats": each(collection_statistics, counts_documents=True),
    "GET /collections/stats/detailed": each(collection_statistics, counts_documents=True),
    "GET /counters": by_id("docid"),
    "POST /counters": own(to_first_document, "any shard"),
    "GET /docs": Rule(get, "by id, or each shard", forwarded_id=id_in_query),
    "HEAD /docs": by_id("id"),
    "POST /docs": own(post, "by id"),
    "GET /docs/size": by_id("id"),
    "DELETE /replication/conflicts": by_id("docid"),
    "GET /replication/conflicts": own(conflicts, "by id, or each shard"),
    "PUT /replication/conflicts": by_id("docid"),
    "GET /revisions": own(revisions.get, "by id, or each shard"),
    "GET /revisions/bin": own(listings.revisions_bin, "each shard"),
    "GET /revisions/count": by_id("id"),
    "GET /revisions/resolved": own(listings.resolved_revisions, "each shard"),
    "POST /revisions/revert": own(operations.revert, "each shard"),
    "POST /revisions/revert/docs": own(revisions.revert_documents, "by id"),
    "POST /schema-validation/validate": own(operations.validate, "each shard"),
    "GET /streams/docs": own(listings.stream, "each shard"),
    "GET /streams/timeseries": by_id("docid"),
    "GET /timeseries": by_id("docid"),
    "GET /timeseries/ranges": by_id("docid"),
    "GET /timeseries/stats": by_id("docid"),
}

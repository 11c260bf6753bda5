"""The routes of a sharded database that are about indexes."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import msgspec

from pynori.cluster.model.records import find_name
from pynori.cluster.model.sharding import Shard
from pynori.errors import IndexDoesNotExist, PynoriError
from pynori.http.core.response import Answer, Response, json_response
from pynori.http.sharding import aggregates, index_reports, index_terms
from pynori.http.sharding.orchestrator import Orchestrator, Rule
from pynori.http.sharding.rules import ANY_SHARD, DEFINITION, Rules, change_definition, own, until_followed
from pynori.indexes.definition import REPLACEMENT_PREFIX
from pynori.server.parts.sharding.indexes import ATTEMPTS, HAS_BUILT, UNUSED_MS
from pynori.server.server import Server
from pynori.sharding.shards import together

EMPTY_REPLACED: Final = "empty indexes replaced"


async def _from_each(orchestrator: Orchestrator, is_about_replacement: bool = False) -> dict[int, Response]:
    """Send the request to all shards, and return their responses by shard number.

    A *replacement* is a new version of an index that is built beside the old one. If the request is about a
    replacement, shards that have already swapped it in no longer know it, and are left out.
    """
    names = orchestrator.request.texts("name")
    may_be_missing = is_about_replacement or any(map(_is_replacement, names))
    missing: list[IndexDoesNotExist] = []

    async def ask(shard: Shard) -> Response | None:
        try:
            return await orchestrator.whole(shard)
        except IndexDoesNotExist as error:
            if not may_be_missing:
                raise
            missing.append(error)
            return None

    shards = orchestrator.map.all_shards()
    responses = await together(map(ask, shards))
    if len(missing) == len(shards):
        raise missing[0]
    return {shard.number: response for shard, response in zip(shards, responses, strict=True) if response is not None}


def _is_replacement(name: str) -> bool:
    return name.lower().startswith(REPLACEMENT_PREFIX.lower())


def _report(merge: Callable[[index_reports.Reports], Any]) -> Rule:
    async def handler(orchestrator: Orchestrator) -> Response:
        responses = await _from_each(orchestrator)
        return json_response(merge({number: msgspec.json.decode(reply.body) for number, reply in responses.items()}))

    return own(handler, "each shard")


async def _command(orchestrator: Orchestrator) -> Response:
    """Let each shard carry out a command that changes no definition."""
    return next(iter((await _from_each(orchestrator)).values()))


async def _replace(orchestrator: Orchestrator) -> Response:
    return next(iter((await _from_each(orchestrator, is_about_replacement=True)).values()))


async def _put(orchestrator: Orchestrator) -> Answer:
    """Deploy definitions, and wait until the shards have swapped in the new version of each index that was empty."""
    answer = await change_definition(orchestrator)
    names = [definition["Name"] for definition in orchestrator.request.json_object()["Indexes"]]
    with suppress(PynoriError):  # a shard that is down follows the record later
        await orchestrator.shards.call_each(orchestrator.map.shards, EMPTY_REPLACED, names)
    return answer


async def _delete(orchestrator: Orchestrator) -> Answer:
    """Delete an index. After a side-by-side reset, each shard has a replacement that the record does not know."""
    answer = await change_definition(orchestrator)
    if _is_replacement(orchestrator.request.text("name")):
        for shard in orchestrator.map.all_shards():
            await orchestrator.whole(shard)
        await until_followed(orchestrator)
    return answer


async def _rolling(orchestrator: Orchestrator) -> Response:
    """Return the progress of rolling deployments. The shard that has deployed an index keeps it, for its nodes."""
    static, _ = orchestrator.request.server.state.definitions.index_tables(orchestrator.map.record_name)
    latest: dict[str, Any] = {}
    for response in await orchestrator.from_each():
        for name, deployment in msgspec.json.decode(response.body)["RollingIndexes"].items():
            is_later = name not in latest or deployment["RaftIndexChange"] > latest[name]["RaftIndexChange"]
            if is_later and find_name(static, name) is not None:
                latest[name] = deployment
    return json_response({"RollingIndexes": latest})


async def _try(orchestrator: Orchestrator) -> Response:
    """Try a definition on the first documents of each shard. Groups come from one shard, and are marked incomplete."""
    from pynori.indexes.trial import SHOWN_MAX  # it loads the compilers, which a server starts without

    shards, id = orchestrator.map.all_shards(), orchestrator.request.text("id")
    first = orchestrator.map.shard_of(id) if id else shards[0]
    trial = msgspec.json.decode((await orchestrator.whole(first)).body, type=dict[str, msgspec.Raw])
    if bytes(trial["Groups"]) != b"null":
        return json_response(trial if len(shards) == 1 else {**trial, "IsComplete": False})
    others = await together(orchestrator.whole(shard) for shard in shards[1:]) if not id else []
    parts = [trial, *(msgspec.json.decode(response.body, type=dict[str, msgspec.Raw]) for response in others)]

    def first_items(name: str) -> list[msgspec.Raw]:
        return [item for part in parts for item in msgspec.json.decode(part[name], type=list[msgspec.Raw])][:SHOWN_MAX]

    with_entries = [part for part in parts if bytes(part["Entries"]) != b"[]"]
    empty_fields = [set(msgspec.json.decode(part["EmptyFields"])) for part in with_entries]
    return json_response(
        {
            "Documents": sum(msgspec.json.decode(part["Documents"]) for part in parts),
            "IsComplete": all(msgspec.json.decode(part["IsComplete"]) for part in parts),
            "Entries": first_items("Entries"),
            "Groups": None,
            "Errors": first_items("Errors"),
            "EmptyFields": sorted(set.intersection(*empty_fields)) if empty_fields else [],
        }
    )


def register(server: Server) -> None:
    """Add the calls that these routes make on the shards, and those that the shards' indexes make on each other."""
    server.sharding.calls.register(HAS_BUILT, lambda opened, name, digest: opened.indexes.has_built(name, digest))
    server.sharding.calls.register(ATTEMPTS, lambda opened, name, digest: opened.indexes.attempts_of(name, digest))
    server.sharding.calls.register(UNUSED_MS, lambda opened, name: opened.indexes.unused_ms(name))
    server.sharding.calls.register(EMPTY_REPLACED, lambda opened, names: opened.indexes.until_empty_replaced(names))
    aggregates.register(server)
    index_terms.register(server)


_COMMAND = own(_command, "each shard")

RULES: Rules = {
    "PUT /admin/indexes": own(_put, "definition"),
    "POST /admin/indexes/disable": DEFINITION,
    "POST /admin/indexes/enable": DEFINITION,
    "POST /admin/indexes/start": _COMMAND,
    "POST /admin/indexes/stop": _COMMAND,
    "DELETE /indexes": own(_delete, "definition"),
    "GET /indexes": ANY_SHARD,
    "PUT /indexes": own(_put, "definition"),
    "RESET /indexes": _COMMAND,
    "GET /indexes/c-sharp-index-definition": ANY_SHARD,
    "DELETE /indexes/errors": _COMMAND,
    "GET /indexes/errors": _report(index_reports.errors),
    "GET /indexes/fields": _report(index_reports.fields),
    "POST /indexes/has-changed": ANY_SHARD,
    "GET /indexes/history": ANY_SHARD,
    "GET /indexes/performance": _report(index_reports.performance),
    "GET /indexes/progress": _report(index_reports.progress),
    "GET /indexes/reduce-tree": own(_try, "a sample of one shard"),
    "POST /indexes/replace": own(_replace, "each shard"),
    "GET /indexes/rolling": own(_rolling, "each shard"),
    "POST /indexes/set-lock": DEFINITION,
    "POST /indexes/set-priority": DEFINITION,
    "GET /indexes/staleness": _report(index_reports.staleness),
    "GET /indexes/stats": _report(index_reports.stats),
    "GET /indexes/status": _report(index_reports.status),
    "GET /indexes/terms": own(index_terms.terms, "each shard"),
    "POST /indexes/try": own(_try, "each shard; groups from one"),
}

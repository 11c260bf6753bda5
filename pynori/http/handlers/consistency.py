"""The routes that show and change the consistency of a database."""

from __future__ import annotations

from pynori.cluster.model import strong
from pynori.cluster.model.records import Record, instances
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.handlers.databases import named_record
from pynori.server.parts.unique_rules import refuse_multi_master


async def get(request: Request) -> Response:
    """Return the consistency of database `name`, its conversion, its leader and witness, and each member's lag."""
    name = request.named_database()
    server = request.server
    if (shard_map := server.state.sharded.get(name)) is None:
        return json_response(await server.consistency.describe(named_record(request, name)["DatabaseName"]))
    return json_response(await server.consistency.describe_shards(shard_map))


async def put(request: Request) -> Response:
    """Start converting database `name` to the `mode` `strong` or `eventual`. Its present mode cancels a conversion."""
    state = request.server.state
    name = state.sharded.record_name(request.named_database())
    mode = strong.normalize_setting({strong.SETTING: request.required("mode")})[strong.SETTING]
    request.note(mode=mode)
    named_record(request, name)
    was_wanted = False

    def change(record: Record) -> None:
        nonlocal was_wanted
        was_wanted = strong.wanted_mode_of(record) == mode
        record["Settings"] = strong.with_setting(record["Settings"], mode)
        if strong.is_strong(record):
            refuse_multi_master(record, len(instances(record)))

    raft_index = await state.records.update(name, change)
    return json_response({"RaftCommandIndex": raft_index, "WasWanted": was_wanted})

"""Decides a batch of a sharded database that holds only if some compare-exchange values can be changed.

Anybody may ask, any number of times. A shard is the home of one such batch at a time, so the state keeps the last
decision of each shard. A question names the decision before it, so that a late one cannot be decided a second time.
"""

from __future__ import annotations

from typing import Any, Final

from pynori.cluster.commands import pending_commits, requests
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import Record, group_id
from pynori.cluster.model.sharding import LAST_CONDITION, is_shard
from pynori.letters import to_lower

NO_DECISION: Final = {"id": "", "index": 0}


def decide(view: View, fields: Fields, index: int) -> dict[str, Any] | None:
    """Change the values of a batch once, and return the decision. Return None if it will never be decided from now on.

    fields: name and group, of the home; id, of the batch; after, the raft index of the home's previous decision or 0;
    changes, as for `transact`; request, the client's id of the batch or "".
    """
    record = view.get("records", to_lower(fields["name"]))
    if record is None or group_id(record) != fields["group"]:
        return None
    key = LAST_CONDITION + fields["group"]
    last: dict[str, Any] = view.get("cluster", key) or NO_DECISION
    if last["id"] == fields["id"]:
        return last
    if last["index"] != fields["after"] or not is_shard(record):
        return None
    decision = {"id": fields["id"], "index": index, "is_void": False, "message": "", "violations": []}
    if fields["request"] and requests.recall(view, fields["request"]) is not None:
        decision["is_void"] = True
    else:
        decision |= pending_commits.change_values(view, fields["name"], fields, index)
    view.put("cluster", key, decision)
    return decision


def forget_decisions(view: View, record: Record, index: int) -> None:
    """Begin a database's time as a shard. No batch from an earlier one is decided from now on."""
    view.put("cluster", LAST_CONDITION + group_id(record), NO_DECISION | {"index": index})


def has_decisions(view: View, group: str) -> bool:
    """Return whether the cluster has decided a batch of a shard, whose documents may not be written yet."""
    return bool((view.get("cluster", LAST_CONDITION + group) or NO_DECISION)["id"])

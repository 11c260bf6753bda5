"""Decides a batch of a sharded database that holds only if some compare-exchange values can be changed.

Anybody may ask, any number of times. A shard is the home of one such batch at a time, so the state keeps the last
decision of each shard. A question names the decision before it, so that a late one cannot be decided a second time.
"""

from __future__ import annotations

from typing import Any, Final

from pynori.cluster.commands import pending_commits, requests
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import group_id
from pynori.cluster.model.sharding import LAST_CONDITION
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
    if last["index"] != fields["after"]:
        return None
    decision = {"id": fields["id"], "index": index, "is_void": False, "message": "", "violations": []}
    if fields["request"] and requests.recall(view, fields["request"]) is not None:
        decision["is_void"] = True
    else:
        decision |= pending_commits.change_values(view, fields["name"], fields, index)
    view.put("cluster", key, decision)
    return decision

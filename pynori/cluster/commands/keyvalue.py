"""Commands of the key-value service: its nodes, the first use of shards, plans, moves and snapshot schedules.

The *plan* says on which nodes each shard should be. At its first use a shard is *founded*: `start` records its first
voters, once, so that two nodes never give it different ones.

A shard moves in numbered *steps*. `move` sets a *goal*, the voters that it should have. The shard's leader changes its
Raft group accordingly, and `moved` records that. Until then, every node that the steps have named stays among the
*holders*, because it may still be a voter.

Commands that many nodes send at once skip what is outdated instead of failing.
"""

from __future__ import annotations

from typing import Any

from pynori import limits
from pynori.cluster.commands.backups import SERVER_WIDE
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import topology
from pynori.cluster.model.keyvalue import (
    ALIVE,
    LAYOUT,
    LEAST_TERM,
    NODES,
    PLAN,
    SCHEDULES,
    SERVER_WIDE_STATUSES,
    Value,
    is_stranded,
    members,
    planned,
    shard_key,
    zones_of,
)
from pynori.errors import InvalidArgument, LimitExceeded, OperationFailed, RaftConcurrency


def register(view: View, fields: Fields, index: int) -> None:
    """Record a node's settings. fields: id, name, address ("" if it no longer runs the service), zone."""
    nodes = _members(view)
    if fields["name"] and any(node["name"] == fields["name"] for id, node in nodes.items() if id != fields["id"]):
        raise OperationFailed(f"another node of the cluster has the name '{fields['name']}' (NodeId)")
    earlier = nodes.get(fields["id"], {"state": ALIVE, "leaving": False})
    nodes[fields["id"]] = earlier | {name: fields[name] for name in ("name", "address", "zone")}
    _put_members(view, nodes, index)


def set_states(view: View, fields: Fields, index: int) -> None:
    """Record which nodes are alive, suspect, failed or lost.

    fields: states, a list of [raft id, state]; term, in which the proposer led the cluster.
    """
    _check_term(view, fields)
    nodes = _members(view)
    for node_id, state in fields["states"]:
        if node_id in nodes:
            nodes[node_id]["state"] = state
    _put_members(view, nodes, index)


def leave(view: View, fields: Fields, index: int) -> None:
    """Mark a node as one that is to be drained and removed, or take that mark off. fields: id, leaving."""
    nodes = _members(view)
    if fields["id"] not in nodes:
        return
    nodes[fields["id"]]["leaving"] = fields["leaving"]
    if view.get("cluster", LAYOUT) is not None and all(node["leaving"] for node in nodes.values()):
        raise OperationFailed("no other node runs the key-value service, so the shards of this one cannot move")
    _put_members(view, nodes, index)


def start(view: View, fields: Fields, index: int) -> None:
    """Found shards on the nodes that the plan gives them.

    fields: shards; layout and plan, which are stored only at the very first use of the service.
    """
    if view.get("cluster", LAYOUT) is None:
        view.put("cluster", LAYOUT, {**fields["layout"], "etag": index})
        view.put("cluster", PLAN, {**fields["plan"], "etag": index})
    plan, nodes = view.get("cluster", PLAN), _members(view)
    for shard in fields["shards"]:
        if shard < len(plan["shards"]) and view.get("cluster", shard_key(shard)) is None:
            founders = [
                node_id for node_id in planned(plan, shard) if node_id in nodes and not nodes[node_id]["leaving"]
            ]
            if founders:  # else the plan is about to be replaced
                view.put("cluster", shard_key(shard), _founded(founders, nodes, index))


def _founded(founders: list[int], nodes: dict[int, Value], index: int) -> Value:
    """Return the entry of a shard that starts on `founders`. A live one, if any, comes first and is the leader."""
    founders = sorted(founders, key=lambda node_id: nodes[node_id]["state"] != ALIVE)
    return {
        "founders": founders, "replicas": founders, "holders": founders, "goal": None,
        "step": 0, "leader": founders[0], "term": 0, "etag": index,
    }  # fmt: skip


def raise_terms(view: View, fields: Fields, index: int) -> None:
    """Let the shards that are founded from now on begin at a term. fields: least_term."""
    view.put("cluster", LEAST_TERM, max(view.get("cluster", LEAST_TERM) or 0, fields["least_term"]))


def revive(view: View, fields: Fields, index: int) -> None:
    """Found *stranded* shards again, which have lost their majority to forced removals. fields: shards; least_term.

    Each is founded on its last holder, or else empty on another node. Replicas with a term below `least_term` belong to
    the old group, and `keyvalue/reforming.py` converts or deletes them.
    """
    plan, nodes = view.get("cluster", PLAN), _members(view)
    for shard in fields["shards"]:
        stored = view.get("cluster", shard_key(shard))
        candidates = [node_id for node_id in (*stored["holders"], *planned(plan, shard)) if node_id in nodes]
        if is_stranded(stored, nodes) and candidates:
            # The whole gap, even past the clock: a replica whose term is not below the result would count as new.
            known_term = max(stored["term"], stored.get("least_term", 0), view.get("cluster", LEAST_TERM) or 0)
            term = max(known_term + limits.REFORM_TERM_GAP, fields.get("least_term", 0))
            changed = {"step": stored["step"] + 1, "term": term, "least_term": term}
            view.put("cluster", shard_key(shard), _founded(candidates[:1], nodes, index) | changed)


def note_loss(view: View, fields: Fields, index: int) -> None:
    """Begin a new history of shards that go on although they may have lost writes. fields: shards."""
    for shard in fields["shards"]:
        stored = view.get("cluster", shard_key(shard))
        view.put("cluster", shard_key(shard), stored | {"lost_at": index, "etag": index})


def put_plan(view: View, fields: Fields, index: int) -> None:
    """Replace the plan, unless it has changed since it was read. fields: plan; etag, that of the plan that was read."""
    if view.get("cluster", PLAN)["etag"] != fields["etag"]:
        raise RaftConcurrency("the placement of the shards has changed meanwhile")
    view.put("cluster", PLAN, {**fields["plan"], "etag": index})


def place(view: View, fields: Fields, index: int) -> None:
    """Change the plan of one shard. fields: shard, replicas with the preferred leader first."""
    plan = view.get("cluster", PLAN)
    positions = list(zones_of(plan))
    if not all(node_id in positions for node_id in fields["replicas"]):
        raise OperationFailed("a shard cannot move to a node that is leaving or lost, or has only just joined")
    shards = list(plan["shards"])
    shards[fields["shard"]] = [positions.index(node_id) for node_id in fields["replicas"]]
    view.put("cluster", PLAN, {**plan, "shards": shards, "etag": index})


def move(view: View, fields: Fields, index: int) -> None:
    """Give shards their next step. fields: moves, a list of [shard, its last step, goal]; term, as for `set_states`."""
    _check_term(view, fields)
    nodes = _members(view)
    for shard, step, goal in fields["moves"]:
        stored = view.get("cluster", shard_key(shard))
        new_holders = [node_id for node_id in goal if node_id not in stored["holders"]]
        if stored["step"] == step and all(
            node_id in nodes and not nodes[node_id]["leaving"] for node_id in new_holders
        ):
            changed = {"goal": goal, "holders": stored["holders"] + new_holders, "step": step + 1, "etag": index}
            view.put("cluster", shard_key(shard), stored | changed)


def moved(view: View, fields: Fields, index: int) -> None:
    """Record that a shard's voters are the goal of its step, and that it has no learners. fields: shard, step."""
    stored = view.get("cluster", shard_key(fields["shard"]))
    goal = stored["goal"]
    if stored["step"] == fields["step"] and goal is not None:
        changed = {"replicas": goal, "holders": goal, "goal": None, "etag": index}
        view.put("cluster", shard_key(fields["shard"]), stored | changed)


def lead(view: View, fields: Fields, index: int) -> None:
    """Record a node as the leader of shards, unless a later term is known. fields: id; shards, as [shard, term]."""
    for shard, term in fields["shards"]:
        stored = view.get("cluster", shard_key(shard))
        if term > stored["term"]:
            view.put("cluster", shard_key(shard), stored | {"leader": fields["id"], "term": term, "etag": index})


def put_schedule(view: View, fields: Fields, index: int) -> bool:
    """Add, replace or delete a snapshot schedule, and return whether it existed.

    fields: name; task, or None to delete it. A replaced schedule keeps its id and status.
    """
    schedules = dict(view.get("cluster", SCHEDULES) or {})
    earlier = schedules.pop(fields["name"], None)
    if fields["task"] is not None:
        if len(schedules) >= limits.BACKUP_TASKS_MAX:
            raise LimitExceeded(f"at most {limits.BACKUP_TASKS_MAX} snapshot schedules are allowed (BACKUP_TASKS_MAX)")
        schedules[fields["name"]] = {**(earlier or {"id": index, "status": {}}), "task": fields["task"]}
    if schedules:
        view.put("cluster", SCHEDULES, schedules)
    else:
        view.delete("cluster", SCHEDULES)
    return earlier is not None


def put_status(view: View, fields: Fields, index: int) -> None:
    """Update the status of a snapshot schedule. fields: name and id of the schedule; status, the changed fields."""
    schedules = view.get("cluster", SCHEDULES) or {}
    schedule = schedules.get(fields["name"])
    task_ids = {str(task["TaskId"]) for task in view.get("cluster", SERVER_WIDE) or ()}
    if (id := str(fields["id"])) in task_ids:
        statuses = view.get("cluster", SERVER_WIDE_STATUSES) or {}
        kept = {task_id: status for task_id, status in statuses.items() if task_id in task_ids}
        view.put("cluster", SERVER_WIDE_STATUSES, kept | {id: kept.get(id, {}) | fields["status"]})
        return
    if schedule is None or schedule["id"] != fields["id"]:
        raise InvalidArgument(f"there is no snapshot schedule '{fields['name']}'")
    changed = schedule | {"status": schedule["status"] | fields["status"]}
    view.put("cluster", SCHEDULES, {**schedules, fields["name"]: changed})


def _check_term(view: View, fields: Fields) -> None:
    """Raise RaftConcurrency if a command was decided by the leader of another term."""
    if fields["term"] != view.term:
        raise RaftConcurrency("the cluster has another leader than the one that decided this")


def _members(view: View) -> dict[int, Value]:
    """Return copies of the entries of the service's nodes, by raft id. The caller may change them."""
    table: dict[str, Any] = {topology.KEY[1]: view.get(*topology.KEY), NODES: view.get("cluster", NODES) or {}}
    return members(table)


def _put_members(view: View, nodes: dict[int, Value], index: int) -> None:
    stored = {str(id): {name: value for name, value in node.items() if name != "tag"} for id, node in nodes.items()}
    view.put("cluster", NODES, {"nodes": stored, "etag": index})

"""The *level* that releases 0.3.0 and 0.4.0 kept in the cluster's state, for the entries that they have logged.

Their nodes could run side by side, so the state recorded the highest level that an entry had needed: 4 for the features
of 0.3.0, and 5 for those of 0.4.0. Two commands and the addition of a node acted on that number. A node that lagged at
the upgrade applies such entries later than the others, and must reach the same state, so the number is still kept for
them. Entries with a protocol number neither read nor change it.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from pynori.cluster.commands import kept_files, subscriptions
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model import strong, timeline
from pynori.cluster.model.shardable import CORRECTIONS
from pynori.cluster.raft.membership import MembershipChange
from pynori.errors import OperationFailed

KEY: Final = "level"  # in the table `cluster`
OF_0_3: Final = 4
OF_0_4: Final = 5

# The commands that always needed a level, by name and version.
_FIXED_LEVELS: Final = {
    ("compare_exchange.transact", 4): OF_0_4,
    ("compare_exchange.void", 1): OF_0_4,
    ("database.create", 3): OF_0_4,
    ("database.delete", 3): OF_0_3,
    ("database.remove_instance", 1): OF_0_3,
    ("sharding.begin", 1): OF_0_3,
    ("sharding.create", 1): OF_0_3,
    ("shards.note_loss", 1): OF_0_3,
    ("shards.raise_terms", 1): OF_0_3,
    ("shards.upgrade", 1): OF_0_3,
    ("strong.stage", 1): OF_0_4,
    ("token.create", 1): OF_0_3,
}


class _Context(msgspec.Struct):
    """The fields of a membership change that concern levels."""

    protocol: int = 0
    guard: Any = None
    level: int | None = None  # of the node that joins


def level_of(view: View) -> int:
    return int(view.get("cluster", KEY) or 0)


def note_level(view: View, level: int) -> None:
    """Raise the level of the state to at least `level`."""
    if level_of(view) < level:
        view.put("cluster", KEY, level)


def note_command(view: View, name: str, version: int, fields: Fields, index: int) -> None:
    """Note the level that a command needed. It has just been applied, and `view` holds its changes."""
    note_level(view, _FIXED_LEVELS.get((name, version), 0))
    if name == "shards.revive" and "least_term" in fields:
        note_level(view, OF_0_3)
    if name == "supervisor.change" and fields["topology"].get("Silent"):
        note_level(view, OF_0_3)
    for (table, key), value in list(view.changes.items()):
        if value is not None and _is_value_of_0_4(name, fields, index, table, key, value):
            note_level(view, OF_0_4)


def _is_value_of_0_4(name: str, fields: Fields, index: int, table: str, key: str, value: Any) -> bool:
    """Return whether a value that the command with this raft index has put makes use of a feature of 0.4.0."""
    if table == "cluster":
        return key.startswith(kept_files.PREFIX) and index in value.values()
    if table == subscriptions.TABLE:
        return name in ("subscription.create", "subscription.update") and bool(fields["group"]) and "Consumers" in value
    if table == "records":
        sequence = value.get(strong.FIELD)
        begins_sequence = isinstance(sequence, dict) and sequence.get("Epoch") == index
        return begins_sequence or (name == "index.put" and CORRECTIONS in fields)
    return False


def check_newcomer(view: View, change: MembershipChange) -> None:
    """Raise OperationFailed if a change adds a node whose level was too low for the cluster."""
    level = _context_of(change).level
    if level is not None and level < level_of(view):
        raise OperationFailed("the node that was to join ran an older version than this cluster")


def note_change(view: View, change: MembershipChange) -> None:
    """Note the level that a membership change needed, once it has been applied.

    Those releases also recorded a milestone only in a cluster that had had a strong database.
    """
    context = _context_of(change)
    if not context.protocol and context.guard is not None:
        note_level(view, OF_0_3)
    if not context.protocol and view.get("cluster", strong.GROUP_COUNT) is None:
        view.changes.pop(("cluster", timeline.KEY), None)


def _context_of(change: MembershipChange) -> _Context:
    return msgspec.json.decode(change.context, type=_Context) if change.context else _Context()

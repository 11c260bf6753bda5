"""The command that records the PostgreSQL replication slots which CDC sinks have created.

An entry outlives its task, until the slot has been dropped.
"""

from __future__ import annotations

from pynori.cluster.commands.view import Fields, View

KEY = "cdc_slots"  # in the table `cluster`


def put(view: View, fields: Fields, index: int) -> None:
    """Add, replace or remove the entry of a slot. fields: key; entry, or None to remove it."""
    entries = {**(view.get("cluster", KEY) or {}), fields["key"]: fields["entry"]}
    view.put("cluster", KEY, {key: entry for key, entry in entries.items() if entry is not None})

"""The list of the replication slots that CDC sinks have made. An entry outlives its task, until its slot is dropped."""

from __future__ import annotations

from pynori.cluster.commands.view import Fields, View

KEY = "cdc_slots"  # in the table `cluster`


def put(view: View, fields: Fields, index: int) -> None:
    """fields: key, entry (None: remove it)."""
    entries = {**(view.get("cluster", KEY) or {}), fields["key"]: fields["entry"]}
    view.put("cluster", KEY, {key: entry for key, entry in entries.items() if entry is not None})

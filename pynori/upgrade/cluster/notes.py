"""Reads the first forms of the notes about files that nodes have yet to create or remove."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.commands import instance_files, kept_files
from pynori.cluster.commands.view import View
from pynori.cluster.model import sharding, topology
from pynori.cluster.model.records import instances
from pynori.letters import to_lower


def convert_notes(tables: Mapping[str, dict[str, Any]]) -> None:
    """Bring the notes in freshly loaded tables to their present form. The store keeps the old one until they change.

    A note in `creating` was True for all instances. One in `deleting` listed its nodes without their raft indexes.
    """
    for key, note in tables.get("creating", {}).items():
        if note is True:
            tables["creating"][key] = {"nodes": instances(tables["records"][key])}
    for note in tables.get("deleting", {}).values():
        if not isinstance(note.get("nodes"), dict):
            note["nodes"] = dict.fromkeys(note.get("nodes", ()), 0)


def holds_in_notes(view: View) -> dict[str, dict[str, int]]:
    """Return the held names of a state that has not stored any, since releases up to 0.4.0 did not.

    Each node with files of a deleted instance may have missed the deletion, unless that needed a majority to serve.
    Kept shards do not say where all their instances were, so every node counts.
    """
    holds: dict[str, dict[str, int]] = {}
    for key in view.keys("cluster", sharding.KEPT_SHARDS):
        holds[key.removeprefix(sharding.KEPT_SHARDS)] = dict.fromkeys(topology.nodes(view.get(*topology.KEY)), 0)
    for key in sorted(view.keys("cluster", kept_files.PREFIX)):
        holds.setdefault(to_lower(key.removeprefix(kept_files.PREFIX)), {}).update(view.get("cluster", key))
    for key in view.keys("deleting"):
        note = view.get("deleting", key)
        for tag, deletion in instance_files.unremoved(note).items():
            if deletion != note.get("strong"):
                holds.setdefault(key, {})[tag] = deletion
    return dict(sorted(holds.items()))

"""Reads the first forms of the notes about files that nodes have yet to create or remove."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pynori.cluster.model.records import instances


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

"""What a node has learnt of its peers and needs after a restart, when they cannot tell it again.

The notes are a file beside the cluster's state. They belong to one raft id, so they end when the node leaves its
cluster. A file that is missing or damaged says nothing. All functions block.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from pynori.security.sealed_files import replace_file

_FILE_NAME = "peers.json"


class PeerNotes(msgspec.Struct, frozen=True):
    """The notes of one node. Peers are named by their raft ids."""

    node_id: int
    rivals: frozenset[int] = frozenset()  # see `removal_notices.py`
    levels: dict[int, int] = {}  # as each peer has last told it


def read_notes(folder: Path, node_id: int) -> PeerNotes:
    """Return what the node with this raft id has stored in the folder."""
    try:
        notes = msgspec.json.decode((folder / _FILE_NAME).read_bytes(), type=PeerNotes)
    except (OSError, ValueError):
        return PeerNotes(node_id)
    return notes if notes.node_id == node_id else PeerNotes(node_id)


def write_notes(folder: Path, notes: PeerNotes) -> None:
    """Replace the stored notes. Raises: OSError."""
    replace_file(folder / _FILE_NAME, msgspec.json.encode(notes), None)

"""Follows the *forwardings* that renames leave under the old names of collections (`migrations/FORMAT.md`)."""

from __future__ import annotations

from pynori.api.backend import Backend
from pynori.api.document import decode
from pynori.api.names import folded
from pynori.documents.collection_names import forwarding_id


def later_names(backend: Backend, collection: str) -> list[str]:
    """Return the names that the documents of a collection have got by renames, the present one last."""
    names = [collection]
    while (forwarding := backend.read_latest(forwarding_id(names[-1]))) is not None:
        name = decode(forwarding.json)["To"]
        if folded(name) in map(folded, names):
            break
        names.append(name)
    return names[1:]

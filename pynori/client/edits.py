"""Sends edits (`documents/edits.py`) to a database that has one writer.

Only its request id can tell what became of an edit whose response is lost. With several instances, the client keeps
reading and writing whole documents, because those writes can go on at another node while the first is down.
"""

from __future__ import annotations

import msgspec

from pynori.api.backend import Edited
from pynori.api.records import ReceivedDocument, ReceivedResult
from pynori.client import writes
from pynori.client.node import Node, Reply
from pynori.client.router import Router
from pynori.documents.edits import Edit, EditResponse
from pynori.errors import NotSupportedInSharding, RouteNotFound

_decode = msgspec.json.Decoder(EditResponse).decode


class ServerEdits:
    """The edits of one client. Any thread may use it."""

    def __init__(self, router: Router, database: str) -> None:
        self._router = router
        self._database = database
        self._are_refused = router.options.has_strong_writes  # also by shards, and by a server of version 0.3.0

    @property
    def are_possible(self) -> bool:
        nodes = self._router.nodes
        return not self._are_refused and len(nodes) == 1 and nodes[0].ticket != "" and not self._router.is_sharded

    def send(self, edit: Edit) -> Edited | None:
        """Implement `Backend.edit`."""
        try:
            body = msgspec.json.encode(edit)
        except UnicodeError:
            return None
        wait_ms = self._router.options.timeout_ms * (bool(edit.query) + bool(edit.doubts))
        try:
            response = writes.post(self._router, self._database, "/bulk_docs/edit", body, wait_ms, _read)
        except (RouteNotFound, NotSupportedInSharding):
            self._are_refused = True
            return None
        if response.is_declined:
            return None
        if len(response.document) <= len(b"null"):
            return Edited(response.match_count, stale_index=response.stale_index)
        new = ReceivedDocument.of(response.document)
        written = ReceivedResult("PUT", new.id, new.change_vector, new.collection, new.last_modified, new.flags)
        return Edited(response.match_count, written, new.json)


def _read(router: Router, node: Node, reply: Reply) -> EditResponse:
    if reply.status != 200:
        raise RouteNotFound("a proxy does not pass edits") if reply.status == 404 else reply.error()
    response = _decode(reply.body)
    router.note_written(node, [response.change_vector])
    return response

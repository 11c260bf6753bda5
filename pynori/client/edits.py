"""Sends edits (`documents/edits.py`) and upserts (`documents/upserting.py`) to a database that has one writer.

Only its request id can tell what became of an edit whose response is lost. With several instances, the client keeps
reading and writing whole documents, because those writes can go on at another node while the first is down. A
strong database counts as one writer, and any of its members knows the outcome.
"""

from __future__ import annotations

import msgspec

from pynori.api.backend import Edited
from pynori.api.records import ReceivedDocument, ReceivedResult
from pynori.client import writes
from pynori.client.node import Node, Reply
from pynori.client.router import Router
from pynori.documents.edits import Edit, EditResponse
from pynori.documents.unique_rules import UPSERT_SIZE_BYTES_MAX, Upserted, UpsertRequest
from pynori.errors import NotSupportedInSharding, RouteNotFound

_decode = msgspec.json.Decoder(EditResponse).decode


class ServerEdits:
    """The edits of one client. Any thread may use it."""

    def __init__(self, router: Router, database: str) -> None:
        self._router = router
        self._database = database
        self._are_refused = False  # by a proxy, or by shards that this client did not know of

    @property
    def are_possible(self) -> bool:
        router = self._router
        if self._are_refused or router.is_sharded:
            return False
        nodes = router.nodes
        return router.is_strong or (len(nodes) == 1 and nodes[0].ticket != "" and not router.options.wait_for_replicas)

    def send(self, edit: Edit) -> Edited | None:
        """Implement `Backend.edit`."""
        try:
            body = msgspec.json.encode(edit)
        except UnicodeError:
            return None
        wait_ms = self._router.options.timeout_ms * bool(edit.find)
        try:
            response = writes.post(self._router, self._database, "/bulk_docs/edit", body, wait_ms, _read)
        except writes.NotStrong:
            return None
        except RouteNotFound, NotSupportedInSharding:
            self._are_refused = True
            return None
        if response.is_declined:
            return None
        if len(response.document) <= len(b"null"):
            return Edited(response.match_count)
        new = ReceivedDocument.of(response.document)
        written = ReceivedResult("PUT", new.id, new.change_vector, new.collection, new.last_modified, new.flags)
        return Edited(response.match_count, written, new.json)

    def send_upsert(self, request: UpsertRequest) -> Upserted | None:
        """Implement `Backend.upsert`."""
        body = msgspec.json.encode(request)
        if len(body) > UPSERT_SIZE_BYTES_MAX:
            return None
        try:
            upserted = writes.post(self._router, self._database, "/bulk_docs/upsert", body, 0, _read_upserted)
        except writes.NotStrong:
            return None
        except RouteNotFound, NotSupportedInSharding:
            self._are_refused = True
            return None
        return upserted if upserted.id else None


def _read_upserted(router: Router, node: Node, reply: Reply) -> Upserted:
    if reply.status != 200:
        raise RouteNotFound("a proxy does not pass upserts") if reply.status == 404 else reply.error()
    upserted = msgspec.json.decode(reply.body, type=Upserted)
    router.note_written(node, [upserted.change_vector])
    return upserted


def _read(router: Router, node: Node, reply: Reply) -> EditResponse:
    if reply.status != 200:
        raise RouteNotFound("a proxy does not pass edits") if reply.status == 404 else reply.error()
    response = _decode(reply.body)
    router.note_written(node, [response.change_vector])
    return response

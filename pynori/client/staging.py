"""Encodes a transaction of `put_many`, and sends it to a node before its turn (`http/batch/staging.py`).

Staging only saves time. Whenever it fails, the request that writes the transaction carries the body.
"""

from __future__ import annotations

from operator import attrgetter, not_

import msgspec

from pynori import limits
from pynori.api.backend import Transaction
from pynori.client.http import database_path
from pynori.client.node import Call, NoAnswer
from pynori.client.router import Router
from pynori.client.writes import BulkBody, check_commands
from pynori.errors import PayloadTooLarge, PynoriError


class _Put(msgspec.Struct, rename="pascal", tag_field="Type", tag="PUT", omit_defaults=True, gc=False):
    id: str
    change_vector: str | None
    document: msgspec.Raw
    same_spelling: bool = False  # A generated id does without, since its put expects that there is no document.


class _Staged(msgspec.Struct, rename="pascal"):
    id: str


def encode_puts(transaction: Transaction) -> BulkBody:
    """Return the body for a transaction that has only checks and puts."""
    commands = transaction.commands
    documents = map(msgspec.Raw, map(attrgetter("body"), commands))
    are_chosen = map(not_, map(attrgetter("is_generated"), commands))
    puts = map(_Put, map(attrgetter("id"), commands), map(attrgetter("expected"), commands), documents, are_chosen)
    return BulkBody(msgspec.json.encode({"Commands": [*check_commands(transaction.checks, None), *puts]}))


class Stager:
    """Stages the transactions of one client. Any thread may use it."""

    def __init__(self, router: Router, database: str) -> None:
        self._router = router
        self._path = database_path(database, "/bulk_docs/stage")
        self._is_refused = False  # by a proxy

    def stage(self, transaction: Transaction) -> BulkBody:
        """Encode a transaction, and stage it unless it is too short to be worth a request."""
        body = encode_puts(transaction)
        if self._is_refused or len(body.json) <= limits.LOOP_BODY_SIZE_BYTES_MAX:
            return body
        document_id = transaction.commands[0].id
        try:
            return self._send(body.json, document_id)
        except PayloadTooLarge, msgspec.DecodeError:
            self._is_refused = True
            return body
        except PynoriError, NoAnswer:
            return body

    def _send(self, json: bytes, document_id: str) -> BulkBody:
        call = Call("POST", self._path, json, document_id=document_id, is_optional=True)
        reply, node = self._router.send(call, is_once=True)
        staged_id = msgspec.json.decode(reply.body, type=_Staged).id
        return BulkBody(json, node if staged_id else None, staged_id)

"""Reconstructs the outcome of a write whose response was lost, by comparing its commands with the stored documents.

Both the client of servers (`client/writes.py`) and the processes that share a folder (`embed/holder.py`) use this.
"""

from __future__ import annotations

from typing import Any

import msgspec

from pynori.api.backend import Command
from pynori.api.document import METADATA, WRITE_ID, decode
from pynori.api.keys import is_same_id
from pynori.api.names import folded
from pynori.api.records import ReceivedResult, Stored
from pynori.errors import OutcomeNotKnown, PynoriError, TimeoutExpired, UnknownOutcome
from pynori.runtime.system.rand import SystemRand, guid


def is_refusal(error: PynoriError) -> bool:
    """Return whether the error of a write means that it is not stored."""
    return not isinstance(error, OutcomeNotKnown | TimeoutExpired | UnknownOutcome)


def shows(command: Command, stored: Stored | None) -> bool:
    """Return whether a document is as the command would have left it. `stored` is None if it does not exist."""
    if command.body is None or stored is None:
        return command.body is None and stored is None
    has_other_spelling = folded(command.id) == folded(stored.id) and not is_same_id(command.id, stored)
    return not has_other_spelling and _content(command.body) == _content(stored.json)


def _content(text: bytes) -> bytes:
    """Return a canonical form of a document's JSON, without the metadata that the database sets."""
    document = decode(text)
    metadata: dict[str, Any] = document.get(METADATA) or {}
    set_by_client = (WRITE_ID, "@expires", "@refresh")
    document[METADATA] = {
        name: value for name, value in metadata.items() if name in set_by_client or not name.startswith("@")
    }
    return msgspec.json.encode(document, order="sorted", enc_hook=str)


def result_of(command: Command, stored: Stored | None, deleted: bool) -> ReceivedResult:
    """Return the result of a command that is known to be written. It lacks a change vector if the document has changed
    since.
    """
    if command.body is None:
        return ReceivedResult("DELETE", command.id, deleted=deleted)
    if stored is None or not shows(command, stored):
        return ReceivedResult("PUT", command.id)
    return ReceivedResult(
        "PUT", stored.id, stored.change_vector, stored.collection, stored.last_modified, stored.flags, etag=stored.etag
    )


def with_whole_id(command: Command) -> Command:
    """Give a put with an empty id a GUID, as the database would, so that the caller can find its document again."""
    return command if command.id or command.body is None else msgspec.structs.replace(command, id=guid(SystemRand()))

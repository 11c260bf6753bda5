"""What the documents tell of a write whose answer was lost."""

from __future__ import annotations

from typing import Any

import msgspec

from pynori.api.backend import Command
from pynori.api.document import METADATA, WRITE_ID, decode
from pynori.api.records import ReceivedResult, Stored
from pynori.runtime.system.rand import SystemRand, guid


def shows(command: Command, stored: Stored | None) -> bool:
    """Whether a document is as the command would have left it."""
    if command.body is None or stored is None:
        return command.body is None and stored is None
    return _content(command.body) == _content(stored.json)


def _content(text: bytes) -> bytes:
    """The properties and the metadata that a caller decides, in one spelling."""
    document = decode(text)
    metadata: dict[str, Any] = document.get(METADATA) or {}
    given = (WRITE_ID, "@expires", "@refresh")
    document[METADATA] = {name: each for name, each in metadata.items() if name in given or not name.startswith("@")}
    return msgspec.json.encode(document, order="sorted", enc_hook=str)


def result_of(command: Command, stored: Stored | None, deleted: bool) -> ReceivedResult:
    """The result of a command that was written. It has no change vector when the document has changed since."""
    if command.body is None:
        return ReceivedResult("DELETE", command.id, deleted=deleted)
    if stored is None or not shows(command, stored):
        return ReceivedResult("PUT", command.id)
    return ReceivedResult(
        "PUT", stored.id, stored.change_vector, stored.collection, stored.last_modified, stored.flags, etag=stored.etag
    )


def with_whole_id(command: Command) -> Command:
    """The command with the GUID that the database would choose for an empty id, so that it can be found again."""
    return command if command.id or command.body is None else msgspec.structs.replace(command, id=guid(SystemRand()))

"""Attachments are named files that belong to a document. This module reads their rows and builds their commands.

An attachment's row has its name and content type, and refers to its *content* by hash and size. `contents.py` stores
the bytes. The commands are run by the engine's writer (`writer/attachments.pyx`). EXTENSIONS.md has the formats.
"""

from __future__ import annotations

import struct
from enum import IntEnum
from typing import Any, NamedTuple

import msgspec
from pynori_core.bulk import read_attachment
from pynori_core.documents import CommandResult, DocumentSnapshot

from pynori.documents.contents import Content
from pynori.documents.kinds import ExtensionCommand, Kind
from pynori.documents.names import checked_name
from pynori.documents.uploads import Upload
from pynori.errors import LimitExceeded
from pynori.limits import NAME_SIZE_BYTES_MAX
from pynori.text.filters import lower

_HEADER = struct.Struct("<32sQH")  # Begins a row: the digest, the content's size and the name's size.
# Begins a command: the action, whether a change vector is expected, and the sizes of the four strings that follow.
_ORDER = struct.Struct("<B?IIII")


class _Action(IntEnum):
    """The numbers are those of `writer/attachments.pyx`."""

    PUT = 1
    DELETE = 2
    COPY = 3
    COPY_IF_THERE = 4


class Attachment(NamedTuple):
    """One attachment of a document or of a revision."""

    name: str
    content_type: str
    content: Content
    change_vector: str

    @classmethod
    def of(cls, body: bytes, change_vector: str) -> Attachment:
        """Parse the body of an attachment's row."""
        digest, size_bytes, name_size = _HEADER.unpack_from(body)
        texts = body[_HEADER.size :]
        return cls(texts[:name_size].decode(), texts[name_size:].decode(), Content(digest, size_bytes), change_vector)

    @classmethod
    def written(cls, result: CommandResult) -> Attachment:
        """Return the attachment that a put or a copy has created, from that command's result."""
        change_vector, _, body = result.payload.partition(b"\0")
        return cls.of(body, change_vector.decode("ascii"))

    def detail(self) -> dict[str, Any]:
        """The attachment as clients read it."""
        return {
            "Name": self.name,
            "ChangeVector": self.change_vector,
            "Hash": self.content.hash,
            "ContentType": self.content_type,
            "Size": self.content.size_bytes,
        }


def find_attachment(snapshot: DocumentSnapshot, id: str, name: str) -> Attachment | None:
    row = read_attachment(snapshot, id, name)
    if row is None:
        return None
    spelt_name, content_type, digest, size_bytes, change_vector = row
    return Attachment(spelt_name, content_type, Content(digest, size_bytes), change_vector)


class _Listed(msgspec.Struct, rename="pascal"):
    name: str
    content_type: str
    hash: bytes  # base64 in JSON
    size: int

    def as_attachment(self, change_vector: str) -> Attachment:
        return Attachment(self.name, self.content_type, Content(self.hash, self.size), change_vector)


class _Metadata(msgspec.Struct):
    attachments: list[_Listed] = msgspec.field(default_factory=list, name="@attachments")


class _Revision(msgspec.Struct):
    metadata: _Metadata = msgspec.field(default_factory=_Metadata, name="@metadata")


_decode_revision = msgspec.json.Decoder(_Revision).decode


def listed_attachments(json: bytes, change_vector: str) -> list[Attachment]:
    """Return the attachments that the metadata in some JSON lists. A revision has only this list, and no rows."""
    return [listed.as_attachment(change_vector) for listed in _decode_revision(json).metadata.attachments]


def find_in_revision(snapshot: DocumentSnapshot, id: str, name: str, change_vector: str) -> Attachment | None:
    revision = snapshot.revision(change_vector, metadata_only=True)
    if revision is None or revision.deleted or not _is_same_name(revision.id, id):
        return None
    for listed in _decode_revision(revision.json).metadata.attachments:
        if _is_same_name(listed.name, name):
            return listed.as_attachment(revision.change_vector)
    return None


def _is_same_name(left: str, right: str) -> bool:
    return left == right or lower(left) == lower(right)


# ---------------------------------------------------------------- commands
# expected: the change vector that the attachment must have; "": there must be none; None: any.


def check_texts(id: str, name: str, content_type: str) -> None:
    """Validate the name and content type of a put before its content is read.

    Raises: InvalidArgument, LimitExceeded.
    """
    checked_name(name, "an attachment", id)
    if len(content_type.encode()) > NAME_SIZE_BYTES_MAX:
        limit = f"NAME_SIZE_BYTES_MAX ({NAME_SIZE_BYTES_MAX})"
        raise LimitExceeded(f"the content type of attachment '{name}' of document '{id}' exceeds {limit}")


def put_attachment(
    id: str, name: str, content_type: str, upload: Upload, expected: str | None = None
) -> ExtensionCommand:
    check_texts(id, name, content_type)
    row = _HEADER.pack(*upload.content, len(name.encode())) + (name + content_type).encode()
    return _command(_Action.PUT, id, name, expected, row, upload.inline)


def delete_attachment(id: str, name: str, expected: str | None = None) -> ExtensionCommand:
    return _command(_Action.DELETE, id, name, expected)


def copy_attachment(
    source_id: str, source_name: str, id: str, name: str, expected: str | None = None, if_there: bool = False
) -> ExtensionCommand:
    """Return the command that copies an attachment. The target must not exist yet.

    `expected` is the change vector that the source must have. With `if_there`, a missing source is not an error.
    """
    source = checked_name(source_name, "an attachment", source_id)
    return _command(_Action.COPY_IF_THERE if if_there else _Action.COPY, id, name, expected, source_id.encode(), source)


def _command(
    action: _Action, id: str, name: str, expected: str | None, first: bytes = b"", second: bytes = b""
) -> ExtensionCommand:
    texts = (checked_name(name, "an attachment", id), (expected or "").encode(), first, second)
    payload = b"".join((_ORDER.pack(action, expected is not None, *map(len, texts)), *texts))
    return ExtensionCommand(Kind.ATTACHMENT, id, payload, grows=action is not _Action.DELETE)


def stored_content(payload: bytes) -> Content | None:
    """Return the content that has to be stored before the command with this payload runs, if there is one."""
    action, _, name_size, expected_size, _, inline_size = _ORDER.unpack_from(payload)
    if action != _Action.PUT or inline_size:
        return None
    digest, size_bytes, _ = _HEADER.unpack_from(payload, _ORDER.size + name_size + expected_size)
    return Content(digest, size_bytes) if size_bytes else None


def source_ids(payload: bytes) -> list[str]:
    """Return the id of the document from which the command with this payload copies, if it does."""
    action, _, name_size, expected_size, id_size, _ = _ORDER.unpack_from(payload)
    start = _ORDER.size + name_size + expected_size
    return [payload[start : start + id_size].decode()] if action in (_Action.COPY, _Action.COPY_IF_THERE) else []

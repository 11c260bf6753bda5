"""The commands of a batch that put, delete, copy and move attachments. Their `ChangeVector` is the attachment's."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, ClassVar

from pynori.documents.attachments import Attachment, check_texts, copy_attachment, delete_attachment, put_attachment
from pynori.documents.database import Batch, CommandResult
from pynori.documents.kinds import ExtensionCommand
from pynori.documents.patch import PatchResult
from pynori.documents.uploads import Upload
from pynori.documents.view import key
from pynori.errors import InvalidArgument
from pynori.http.batch.batch_command import BatchCommand, Extending
from pynori.server.base.bodies import not_supported


def with_final_vectors(shapes: Iterable[dict[str, Any]], results: Sequence[Any]) -> Iterator[dict[str, Any]]:
    """Yield the response's entries, with each `DocumentChangeVector` set to its value at the end of the batch.

    A session keeps that vector for its next save, and a later command of the batch may have replaced it.
    """
    final: dict[bytes, str] = {}
    for shape in shapes:
        if shape.get("DocumentChangeVector"):
            written = (each for each in results if isinstance(each, CommandResult | PatchResult) and each.change_vector)
            final = final or {key(each.id): each.change_vector for each in written}
            for field, id in (("", shape.get("Id") or shape.get("@id")), ("Destination", shape.get("DestinationId"))):
                if id and key(id) in final:
                    shape[f"{field}DocumentChangeVector"] = final[key(id)]
        yield shape


class AttachmentCommand(Extending):
    """The base class of the attachment commands."""

    tally: ClassVar[str] = "AttachmentsProcessed"

    name: str = ""

    def written(self, id: str | None, result: CommandResult) -> dict[str, Any]:
        """The answer about an attachment that was made under this id."""
        detail = Attachment.written(result).detail()
        return {"Id": id, "Type": self.kind, **detail, "DocumentChangeVector": result.change_vector}


class PutAttachment(AttachmentCommand, tag="AttachmentPUT", dict=True):
    """Store an attachment. Its content is a part of the batch's body, or follows the command in a bulk insert."""

    content_type: str | None = None
    content_length: int | None = None  # in a bulk insert
    remote_parameters: dict[str, Any] | None = None

    def check(self) -> None:
        """Refuse a wrong command before its content is read. Raises: BadRequest."""
        check_texts(self.needed_id(), self.name, self.content_type or "")
        if self.remote_parameters is not None:
            raise not_supported("RemoteParameters", "attachments in remote storage")

    def take(self, upload: Upload) -> None:
        """Attach the uploaded content. It is kept outside the struct's fields, so that no client can set it in JSON."""
        vars(self)["upload"] = upload

    def extension(self) -> ExtensionCommand:
        upload = vars(self).get("upload")
        if upload is None:
            raise InvalidArgument(
                f"attachment '{self.name}' of document '{self.id}' has no content: the body must be multipart, "
                "with the commands first and then one part for each AttachmentPUT"
            )
        return put_attachment(self.needed_id(), self.name, self.content_type or "", upload, self.change_vector)

    def answer(self, result: CommandResult) -> dict[str, Any]:
        return self.written(self.id, result)


class DeleteAttachment(AttachmentCommand, tag="AttachmentDELETE"):
    """Delete an attachment, if it is there."""

    def extension(self) -> ExtensionCommand:
        return delete_attachment(self.needed_id(), self.name, self.change_vector)

    def answer(self, result: CommandResult) -> dict[str, Any]:
        shape = {"Type": self.kind, "@id": self.id, "Name": self.name}
        return shape | {"DocumentChangeVector": result.change_vector} if result.change_vector else shape


class Copying(AttachmentCommand):
    """What a copy and a move have in common."""

    destination_id: str = ""
    destination_name: str = ""

    def extension(self) -> ExtensionCommand:
        if not self.destination_id:
            raise InvalidArgument(f"the {self.kind} command for '{self.id}' must have 'DestinationId'")
        source = self.needed_id(), self.name
        return copy_attachment(*source, self.destination_id, self.destination_name, self.change_vector)


class CopyAttachment(Copying, tag="AttachmentCOPY"):
    """Copy an attachment to a name that is not in use yet."""

    def answer(self, result: CommandResult) -> dict[str, Any]:
        return self.written(self.destination_id, result)


class MoveAttachment(Copying, tag="AttachmentMOVE"):
    """Copy an attachment and delete the original. Within one document that renames it."""

    is_prepared: ClassVar[bool] = True  # only a prepared command may have two steps

    def add(self, batch: Batch) -> None:
        """Refuse the command, because a bulk insert accepts only commands of one step."""
        BatchCommand.add(self, batch)

    def steps(self) -> Sequence[ExtensionCommand]:
        return self.extension(), delete_attachment(self.needed_id(), self.name)

    def answer(self, result: Sequence[CommandResult]) -> dict[str, Any]:
        """Return the command's entry in the response. `result` has the results of the copy and of the deletion."""
        copied, deleted = result
        return self.written(self.id, copied) | {
            "Name": self.name,
            "DestinationId": self.destination_id,
            "DestinationName": self.destination_name,
            "DocumentChangeVector": deleted.change_vector,
            "DestinationDocumentChangeVector": copied.change_vector,
        }

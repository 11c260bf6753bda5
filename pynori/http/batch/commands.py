"""The table of the commands that a batch may contain, with one class for each value of the JSON field `Type`.

`batch_command.py` explains the methods. To add a command, write its class and list it in `AnyCommand`.

Documents stay raw JSON here and go to the engine's parser unchanged, so that two parsers cannot disagree about them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, ClassVar, get_args

import msgspec
from pynori_core.base import bytes_of

from pynori.documents.database import Batch, CommandResult
from pynori.documents.guards import GUARDS_COMMAND, Guards
from pynori.documents.json_patch import JsonPatch
from pynori.documents.patch import CheckCommand, DeleteCommand, PatchCommand, PatchResult, PatchScript, PutCommand
from pynori.documents.requests import check_deletion
from pynori.documents.revisions import changed_count, force_revision
from pynori.errors import BadRequest, InvalidArgument, UnknownCommand
from pynori.http.batch.attachment_commands import CopyAttachment, DeleteAttachment, MoveAttachment, PutAttachment
from pynori.http.batch.batch_command import IDENTITY_SUFFIX, ScriptBody, raw
from pynori.http.batch.batch_command import BatchCommand as BatchCommand
from pynori.http.batch.batch_command import Step as Step
from pynori.http.batch.counter_commands import ChangeCounters
from pynori.http.batch.proposal import Proposal
from pynori.http.batch.series_commands import AppendArrays, ChangeSeries, CopySeries, IncrementSeries, InsertSeries
from pynori.server.base.bodies import value_of


class Put(BatchCommand, tag="PUT"):
    """Write a document."""

    document: msgspec.Raw = msgspec.Raw()
    original_change_vector: str | None = None
    force_revision_creation_strategy: str | None = None
    same_spelling: bool | None = None  # It is refused if a document has the id in another case.

    @property
    def forces_revision(self) -> bool:
        """Whether the version that it replaces is to be kept."""
        return self.force_revision_creation_strategy == "Before"

    @property
    def needs_identity(self) -> bool:
        """Whether the id ends with `|`, in whose place the cluster puts a number."""
        return self.id is not None and self.id.endswith(IDENTITY_SUFFIX)

    def body(self) -> bytes:
        """The document as it was sent."""
        document = bytes_of(self.document)
        if not document:
            raise InvalidArgument(f"the PUT command for '{self.id}' must have 'Document'")
        return document

    def add(self, batch: Batch) -> None:
        batch.put(self.id or "", self.body(), self.change_vector, same_spelling=bool(self.same_spelling))

    def steps(self) -> Sequence[Step]:
        put = PutCommand(self.id or "", self.body(), self.change_vector)
        return (force_revision(self.needed_id(), keeps_vector=True), put) if self.forces_revision else (put,)

    def propose(self, proposal: Proposal) -> None:
        body = self.body()
        proposal.put(self.id or "", body, (self.change_vector, self.original_change_vector, loaded_vector(body)))

    def answer(self, result: CommandResult) -> dict[str, Any]:
        shape = {
            "Type": "PUT",
            "@id": result.id,
            "@collection": result.collection,
            "@change-vector": result.change_vector,
            "@last-modified": result.last_modified,
        }
        if result.flags:
            shape["@flags"] = result.flags
        return shape


class Delete(BatchCommand, tag="DELETE"):
    """Delete a document, or with `IdPrefixed` all whose ids begin so."""

    id_prefixed: bool | None = None
    only_collection: str | None = None  # A document of another collection is spared.
    same_spelling: bool | None = None  # So is one that has the id in another case.
    original_change_vector: str | None = None

    def add(self, batch: Batch) -> None:
        check_deletion(self.single_id(), self.change_vector)
        batch.delete(
            self.single_id(),
            self.change_vector,
            collection=self.only_collection,
            same_spelling=bool(self.same_spelling),
        )

    def steps(self) -> Sequence[DeleteCommand]:
        return (DeleteCommand(self.single_id(), self.change_vector),)

    def single_id(self) -> str:
        """Return the id of the document to delete. Raises BadRequest for a deletion by prefix."""
        if self.id_prefixed:
            raise BadRequest("a DELETE command with 'IdPrefixed' is not allowed in this request")
        return self.needed_id()

    def propose(self, proposal: Proposal) -> None:
        proposal.delete(self.single_id(), (self.change_vector, self.original_change_vector))

    def answer(self, result: CommandResult) -> dict[str, Any]:
        return {
            "Id": result.id,
            "Type": "DELETE",
            "Deleted": result.deleted,
            "ChangeVector": result.change_vector or None,
        }

    def answer_prefix(self, result: CommandResult) -> dict[str, Any]:
        return {"Id": self.id, "Type": "DELETE", "Deleted": result.deleted}


class Patching(BatchCommand):
    """What all patches have in common."""

    is_prepared: ClassVar[bool] = True

    return_document: bool | None = None

    def answer(self, result: PatchResult) -> dict[str, Any]:
        shape: dict[str, Any] = {
            "Id": result.id,
            "ChangeVector": result.change_vector or None,
            "LastModified": result.last_modified or None,
            "Type": self.kind,
            "PatchStatus": result.status,
            "Debug": None,
        }
        if self.return_document:
            shape["ModifiedDocument"] = raw(result.modified_document())
        return shape


class Scripted(Patching):
    """What patches by a script have in common."""

    patch: ScriptBody | None = None
    patch_if_missing: ScriptBody | None = None

    def scripts(self) -> tuple[PatchScript, PatchScript | None]:
        """The script, and the one for a document that does not exist."""
        if self.patch is None:
            raise InvalidArgument(f"the {self.kind} command for '{self.id}' must have 'Patch'")
        return self.patch.as_script(), None if self.patch_if_missing is None else self.patch_if_missing.as_script()


class Patch(Scripted, tag="PATCH"):
    """Change a document by a script."""

    create_if_missing: msgspec.Raw = msgspec.Raw()

    def steps(self) -> Sequence[PatchCommand]:
        create = bytes_of(self.create_if_missing)
        created = None if create in (b"", b"null") else create
        return (PatchCommand(self.needed_id(), *self.scripts(), created, self.change_vector),)


class PatchedId(msgspec.Struct, rename="pascal"):
    """One document of a BatchPATCH."""

    id: str
    change_vector: str | None = None


class PatchMany(Scripted, tag="BatchPATCH"):
    """Change several documents by one script."""

    ids: list[PatchedId] = msgspec.field(default_factory=list)

    def steps(self) -> Sequence[PatchCommand]:
        scripts = self.scripts()
        return [PatchCommand(target.id, *scripts, expected_change_vector=target.change_vector) for target in self.ids]


class PatchByJson(Patching, tag="JsonPatch"):
    """Change a document by the operations of a JSON Patch."""

    json_patch: msgspec.Raw = msgspec.Raw()

    def steps(self) -> Sequence[PatchCommand]:
        id, patch = self.needed_id(), JsonPatch.parse(bytes_of(self.json_patch))
        return (PatchCommand(id, patch, expected_change_vector=self.change_vector),)


class CheckReads(BatchCommand, tag="BatchTrackChanges"):
    """Refuse the batch if a document that the session has read has changed since."""

    is_prepared: ClassVar[bool] = True

    # Change vectors by id; "": there was none; None: any will do.
    tracked_entities: dict[str, str | None] = msgspec.field(default_factory=dict)

    def steps(self) -> Sequence[CheckCommand]:
        return [CheckCommand(id, vector) for id, vector in self.tracked_entities.items() if vector is not None]

    def answer(self, result: Sequence[CommandResult]) -> dict[str, Any]:
        """Return the command's entry in the response. `result` has the results of all its checks."""
        return {"Type": self.kind, "Result": len(result)}


class GuardReads(BatchCommand, tag=GUARDS_COMMAND):
    """Refuse the batch if a query of its transaction has another result now. It comes first, and has no result."""

    guards: Guards = Guards()

    def answer(self, result: object) -> dict[str, Any]:
        raise AssertionError("`classify` takes it out of its batch, or the batch is refused")


class ForceRevision(BatchCommand, tag="ForceRevisionCreation"):
    """Keep the present version of a document as a revision, unless it is one."""

    is_prepared: ClassVar[bool] = True

    def steps(self) -> Sequence[Step]:
        return (force_revision(self.needed_id()),)

    def answer(self, result: CommandResult) -> dict[str, Any]:
        created = changed_count(result) > 0
        return {**(Put().answer(result) if created else {}), "Type": self.kind, "RevisionCreated": created}


class ValueCommand(BatchCommand):
    """The base class of the commands that change a compare-exchange value if its index is still `Index`."""

    index: int | None = None

    def answer(self, result: int) -> dict[str, Any]:
        """Return the command's entry in the response. `result` is the raft index of the change."""
        return {"Type": self.kind, "Key": self.id, "Index": result}


class PutValue(ValueCommand, tag="CompareExchangePUT"):
    """Write a compare-exchange value."""

    document: msgspec.Raw = msgspec.Raw()

    def propose(self, proposal: Proposal) -> None:
        proposal.put_value(self.needed_id(), self.index or 0, *value_of(bytes(self.document)))


class DeleteValue(ValueCommand, tag="CompareExchangeDELETE"):
    """Remove a compare-exchange value."""

    def propose(self, proposal: Proposal) -> None:
        proposal.delete_value(self.needed_id(), self.index or 0)


class HeartBeat(BatchCommand, tag="HeartBeat"):
    """Say that a bulk insert is still alive."""

    def add(self, batch: Batch) -> None:
        """There is nothing to write."""


AnyCommand = (
    Put | Delete | Patch | PatchMany | PatchByJson | CheckReads | PutValue | DeleteValue | ForceRevision
    | PutAttachment | DeleteAttachment | CopyAttachment | MoveAttachment | ChangeCounters
    | ChangeSeries | IncrementSeries | CopySeries | InsertSeries | AppendArrays | GuardReads
)  # fmt: skip
BulkCommand = AnyCommand | HeartBeat
KINDS = frozenset(str(each.__struct_config__.tag) for each in get_args(BulkCommand))


class Named(msgspec.Struct):
    """A command of any kind, of which only `Type` is decoded."""

    kind: Any = msgspec.field(default=None, name="Type")


def check_kinds(commands: Sequence[Named]) -> None:
    """Raise UnknownCommand or BadRequest for the first command whose `Type` is unknown or missing."""
    for command in commands:
        if command.kind is None:
            raise BadRequest("a command must have a 'Type'")
        if str(command.kind) not in KINDS:
            raise UnknownCommand(f"unknown command type '{str(command.kind)[:40]}'")


class Metadata(msgspec.Struct):
    """What a document says of the version that a client has loaded."""

    change_vector: str | None = msgspec.field(default=None, name="@change-vector")


class Loaded(msgspec.Struct):
    """A document of which only the metadata is decoded."""

    metadata: Metadata = msgspec.field(default_factory=Metadata, name="@metadata")


def loaded_vector(document: bytes) -> str | None:
    """The change vector in a document's metadata: some clients send it there and not beside the document."""
    try:
        return msgspec.json.decode(document, type=Loaded).metadata.change_vector
    except msgspec.ValidationError:
        return None  # it has no metadata that could say so


class _CollectionMetadata(msgspec.Struct):
    collection: str | None = msgspec.field(default=None, name="@collection")


class _InCollection(msgspec.Struct):
    metadata: _CollectionMetadata = msgspec.field(default_factory=_CollectionMetadata, name="@metadata")


def named_collection(document: bytes) -> str | None:
    """Return the collection that a document's metadata names, if that is a string."""
    try:
        return msgspec.json.decode(document, type=_InCollection).metadata.collection
    except msgspec.ValidationError:
        return None

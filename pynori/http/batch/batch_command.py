"""The base classes of the commands in a batch. `commands.py` has the table of commands.

A command is a msgspec struct that is decoded from the request's JSON. It can be executed in three ways, and its class
overrides the method of each way that it supports. The base methods refuse the command.

- `add` appends it to a batch of the engine's writer. Simple batches and bulk inserts use this.
- `steps` returns commands for `Database.prepare`, where each sees the effects of the earlier ones. A batch with patches
  uses this.
- `propose` adds it to a cluster-wide transaction.

A command's `answer` method builds its entry in the response.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from typing import ClassVar

import msgspec
from pynori_core.base import EngineError, bytes_of
from pynori_core.encoding import Document, parse_json

from pynori.documents.database import Batch
from pynori.documents.kinds import ExtensionCommand
from pynori.documents.patch import PatchScript
from pynori.documents.requests import Command
from pynori.errors import BadRequest, InvalidArgument, from_engine
from pynori.http.batch.proposal import Proposal
from pynori.limits import SCRIPT_SHORT_INPUT_SIZE_MAX

Step = Command  # what a database prepares
IDENTITY_SUFFIX = "|"  # of an id that the cluster completes with its next number
RAW_NAMES = (b"Document", b"CreateIfMissing", b"Values", b"JsonPatch")  # of the fields that may hold large objects
NULL = msgspec.Raw(b"null")


class ScriptBody(msgspec.Struct):
    """A script as clients send it."""

    Script: str | None = None
    Values: msgspec.Raw = NULL

    def as_script(self) -> PatchScript:
        """Validate the script and its arguments, and return them. Raises: InvalidArgument, InvalidJson."""
        if not self.Script or self.Script.isspace():
            raise InvalidArgument("a patch must have a 'Script'")
        values = bytes_of(self.Values)
        if values == b"null":
            return PatchScript(self.Script)
        try:
            is_object = isinstance(parse_json(values), Document)
        except EngineError as error:
            raise from_engine(error) from error
        if not is_object:
            raise InvalidArgument("'Values' of a patch must be an object")
        if len(values) <= SCRIPT_SHORT_INPUT_SIZE_MAX:
            values = msgspec.json.format(values, indent=-1)  # native steps take no whitespace
        return PatchScript(self.Script, values)


def raw(document: bytes | None) -> msgspec.Raw:
    return NULL if document is None else msgspec.Raw(document)


class BatchCommand(msgspec.Struct, tag_field="Type", rename="pascal"):
    """The base class of all commands. JSON fields that a command does not declare are ignored."""

    is_prepared: ClassVar[bool] = False  # true if its writes depend on what is stored, so that it needs `steps`

    id: str | None = None
    change_vector: str | None = None  # that the document must have; "": it must not exist

    @property
    def kind(self) -> str:
        """The name in `Type`."""
        return str(self.__struct_config__.tag)

    def needed_id(self) -> str:
        if not self.id:
            raise InvalidArgument(f"a {self.kind} command must have an 'Id'")
        return self.id

    def add(self, batch: Batch) -> None:
        """Add the command to a batch as it is. Raises: BadRequest."""
        raise BadRequest(f"a command of type '{self.kind}' is not allowed in this request")

    def steps(self) -> Sequence[Step]:
        """The commands that the database prepares for this one. Raises: BadRequest."""
        raise BadRequest(f"a command of type '{self.kind}' is not allowed in this request")

    def propose(self, proposal: Proposal) -> None:
        """Add the command to what the cluster has to agree on. Raises: BadRequest."""
        raise BadRequest(f"The command type '{self.kind}' is not supported in a cluster transaction")


class Extending(BatchCommand):
    """A command that changes a document's attachments, counters or time series, as one command of the writer."""

    tally: ClassVar[str]  # the number in the progress of a bulk insert that counts it

    @abstractmethod
    def extension(self) -> ExtensionCommand:
        """Return the command for the writer. Raises: BadRequest."""

    def tally_count(self) -> int:
        return 1

    def add(self, batch: Batch) -> None:
        self.extension().add(batch)

    def steps(self) -> Sequence[ExtensionCommand]:
        return (self.extension(),)

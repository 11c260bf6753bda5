"""The interface that all targets of ETL tasks implement.

A target writes batches of *entries*. An entry is a change together with the objects that the script has loaded for it.
Writing can go wrong in two ways. `Refused` blames a document, which is recorded as failed while the task goes on. Any
other error is an *outage*, after which the batch is tried again.

Most targets refuse a batch without saying which document is at fault. `HalvingTarget` finds that document by splitting
the batch in halves repeatedly.
"""

from __future__ import annotations

import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, ClassVar, Final, NamedTuple

import msgspec
from pynori_core.documents import DocumentSnapshot, key_of

from pynori import limits
from pynori.documents.database import Database
from pynori.documents.kinds import Kind
from pynori.documents.stream.readers import Departure
from pynori.etl.binding import Sighting
from pynori.etl.definitions import Definition, Transform
from pynori.etl.folders import Folders
from pynori.etl.ownership import Owned
from pynori.etl.script import LOAD, Entry, Failed, Script
from pynori.etl.source import Change, is_possible_id
from pynori.runtime.net.sockets import ClientTls
from pynori.runtime.scheduling import jobs

METADATA: Final = "@metadata"
HELD_DELETION: Final = "the deletion would cascade to rows that the task has yet to bring up to date"
# These describe a document where it is stored, and mean nothing at a target.
_STORED = frozenset(("@id", "@change-vector", "@last-modified", "@flags"))
encode = msgspec.json.Encoder(decimal_format="number").encode


class Refused(Exception):
    """The target does not take some document of a batch. Any other error is an outage.

    step: whether the failure is listed as one of the transformation or of the load.
    """

    def __init__(self, reason: str, step: str = LOAD) -> None:
        super().__init__(reason)
        self.step = step


class Blocked(Refused):
    """The target refuses a document because of what it has, or still lacks, of other documents."""


class Doubtful(Refused):
    """The error does not tell whether a document or the target has caused it."""


class Unsent(NamedTuple):
    """What a script of the task has not sent yet.

    An entry of the present batch is early for that script if the script has not caught up with the entry's etag.
    """

    tables: frozenset[str]  # to which it loads, in lower case
    early_ids: frozenset[str]  # of the entries that are early for it
    failed_ids: tuple[str, ...]  # of its failed documents
    held_ids: tuple[str, ...]  # of the documents whose own deletions wait


class Neighbour(NamedTuple):
    """Another script that writes to the same target database."""

    reads: Callable[[str], bool]  # whether it reads a collection
    loaded_names: frozenset[str]  # the tables or collections to which it loads, in lower case
    id_postfix: str


@dataclass(frozen=True, slots=True)
class Setting:
    """Everything that is needed to create a target.

    string: the definition of the connection string.
    identity: a string that is unique to the script, and changes each time the script is reset.
    url: the URL of the first node.
    database_id: the id that all nodes and shards of the database share.
    read_owned: returns what the task owns at present, or None if that is everything. Any thread may call it.
    """

    database: Database
    task: Definition
    transform: Transform
    string: Definition
    folders: Folders
    tls: ClientTls | None = None
    identity: str = ""
    url: str = ""
    node_urls: tuple[str, ...] = ()  # of all nodes of the cluster
    read_owned: Callable[[], Owned | None] = lambda: None
    database_id: str = ""

    @property
    def database_name(self) -> str:
        """The name that clients know: `shop` also for the shard `shop$0`."""
        return self.database.name.partition("$")[0]


class Target(ABC):
    """The destination of one ETL script, which writes batches of entries: changes with what was loaded for them.

    Creating one opens nothing. Its methods block, and one thread at a time may call them.

    In the class methods, `task` is the definition of the task, and `string` that of its connection string.
    """

    needs_script: ClassVar[bool] = True
    is_raw: ClassVar[bool] = True  # Whether the target takes the fields of loaded objects as undecoded JSON.
    replaces_data: ClassVar[bool] = False  # it overwrites and deletes, so the task has to own what it writes to
    has_cascades: ClassVar[bool] = False  # a deletion can reach what another script has loaded
    takes_deletions = True
    batch_items: ClassVar[tuple[int, int]] = limits.ETL_FIRST_BATCH_ITEMS, limits.ETL_BATCH_ITEMS  # at first, at most
    batch_size_bytes: ClassVar[int] = limits.ETL_BATCH_SIZE_BYTES

    def __init__(self, setting: Setting) -> None:
        self.setting = setting
        self.extensions: Sequence[Kind] = ()  # the kinds of extensions whose changes the target wants
        # State of the target that is stored with the position. Replace the dictionary, never change it in place.
        self.memory: dict[str, Any] = {}
        self.sequence = 0  # how many changes the stored batches have loaded
        self.processed: list[Change] = []  # documents of the last batch that are to be deleted from the source
        self.read_unsent: Callable[[], list[Unsent]] = list  # Set for each batch, if `has_cascades` is true.
        self.neighbours: Sequence[Neighbour] = ()  # is set for each batch
        # Set for each batch: the schema and name of the tables from which the documents of the script come.
        self.source_tables: Collection[tuple[str, str]] = ()
        # Set for each batch: the lower-case ids of other writers' documents that a repair may replace and delete.
        self.surrendered: frozenset[str] = frozenset()
        self.postponed = 0  # entries at the end of the last batch for which the target had no room yet

    # ---- definitions

    @classmethod
    def checked(cls, task: dict[str, Any]) -> dict[str, Any]:
        """Validate a task's definition, and return it with the fields of this kind. Raises: InvalidArgument."""
        return task

    @classmethod
    @abstractmethod
    def admit(cls, task: Definition, string: Definition) -> None:
        """Raise BadRequest if this kind of target cannot run the task, for example because a driver is missing."""

    @classmethod
    def paths(cls, task: Definition, string: Definition) -> list[str]:
        """Return the local files and folders that the target would use. `open` checks them again."""
        return []

    @classmethod
    @abstractmethod
    def address(cls, string: Definition) -> str:
        """Return the target's address for display, without passwords. It never raises."""

    @classmethod
    def is_same_target(cls, first: Definition, second: Definition) -> bool:
        """Return whether two connection strings lead to the same data, perhaps with another login."""
        first_address, second_address = (re.sub(r"^\w+://([^/]*@)?", "", cls.address(s)) for s in (first, second))
        return first_address == second_address

    @classmethod
    def shape(cls, string: Definition) -> dict[str, Any]:
        """Return the fields about the destination that RavenDB shows for a task of this kind."""
        return {}

    @classmethod
    @abstractmethod
    def is_encrypted(cls, string: Definition) -> bool:
        """Return whether the connection string sends the data over TLS, to a server whose certificate is verified."""

    @classmethod
    @abstractmethod
    def flavour(cls, task: Definition) -> str:
        """Return the name by which etl.js knows this kind of target."""

    # ---- work

    def script(self) -> Script:
        """Create the runner of the task's script for this kind of target."""
        setting = self.setting
        program = setting.transform.program(self.flavour(setting.task), setting.database.id)
        arguments = {"customPartitionValue": value} if (value := setting.task.get("CustomPartitionValue")) else {}
        return Script(setting.database, program if setting.transform.loaded() else None, arguments, self.is_raw)

    @abstractmethod
    def open(self) -> None:
        """Connect, unless it is connected. Raises: PynoriError."""

    def claims(self, entries: Sequence[Entry]) -> Owned:
        """Return what the task has to record as its own before it writes these entries (see `ownership.py`).

        Raises: Conflict if the target has other data there; PynoriError.
        """
        return {}

    def inspect(self) -> dict[str, Sighting]:
        """Return what each part of the target shows now (see `binding.py`). A queue has none. Raises: PynoriError."""
        return {}

    def filled_parts(self, entry: Entry) -> Iterable[str]:
        """Return the names of the parts that have data of an entry once it is written."""
        return ()

    @abstractmethod
    def load(self, entries: Sequence[Entry], failures_max: int) -> list[Failed]:
        """Write the entries, and return those that failed, in their order. Raises: PynoriError.

        A target may write an entry after later ones, as when it has to wait for a unique value. At most `failures_max`
        failures are returned. If there are that many, the entries after the last one may or may not have been written.
        """

    @abstractmethod
    def preview(self, entry: Entry, options: Definition) -> dict[str, Any]:
        """Return what would be written for an entry, as RavenDB's test of a script shows it. Raises: Refused."""

    def names_taken_over(self, snapshot: DocumentSnapshot, deletion: Departure) -> set[str]:
        """Return the tables or collections, in lower case, in which a deletion must leave the data of its id alone.

        The id may have moved to a collection that another script reads. That script replaces the data of the id
        wherever it loads, and may have done so already.
        """
        document = snapshot.get(deletion.id) if self.neighbours and is_possible_id(deletion.id) else None
        if document is None or key_of(document.collection) == key_of(deletion.collection):
            return set()
        readers = (neighbour for neighbour in self.neighbours if neighbour.reads(document.collection))
        alike = (neighbour for neighbour in readers if neighbour.id_postfix == self.setting.transform.id_postfix)
        return {name for neighbour in alike for name in neighbour.loaded_names}

    def obstacle(self) -> str:
        """Return why the target takes nothing at present, if it has said so. Any thread may ask, also during `load`."""
        return ""

    def rest_ms(self, now: datetime, idle_ms: float) -> float:
        """Return how long a change waits for further ones once the script has caught up.

        idle_ms: the time since the last batch.
        """
        return 0

    def close(self) -> None:  # noqa: B027
        """Disconnect. It may be opened again."""


class HalvingTarget(Target):
    """A target that refuses a batch as a whole, without telling which document is to blame.

    A refused batch is written again in halves, until each faulty document stands alone.
    """

    def load(self, entries: Sequence[Entry], failures_max: int) -> list[Failed]:
        self.open()
        failed: list[Failed] = []
        for entry, refusal in self.refusals(entries):
            failed.append(failure_of(entry, refusal))
            if len(failed) == failures_max:
                break
        return failed

    def refusals(self, entries: Sequence[Entry]) -> Iterator[tuple[Entry, Refused]]:
        """Write the entries, and yield each that is refused on its own before going on."""
        waiting = list(self.parts(entries))[::-1]
        while waiting:
            jobs.check()
            part = waiting.pop()
            try:
                self.write(part)
            except Refused as refusal:
                if len(part) == 1:
                    yield part[0], refusal
                else:
                    waiting += (part[len(part) // 2 :], part[: len(part) // 2])

    def parts(self, entries: Sequence[Entry]) -> Iterable[Sequence[Entry]]:
        """Split the entries into the runs that are each passed to one call of `write`."""
        return [entries]

    @abstractmethod
    def write(self, entries: Sequence[Entry]) -> None:
        """Write the entries together. Raises: Refused, PynoriError.

        After Refused, writing any of the entries again must be harmless.
        """


def failure_of(entry: Entry, refusal: Refused) -> Failed:
    return Failed(entry[0], refusal.step, str(refusal), isinstance(refusal, Blocked))


def own_metadata(metadata: Any) -> dict[str, Any]:
    """Return the metadata of a loaded object without what the database has added. metadata: a value, or its JSON."""
    if isinstance(metadata, msgspec.Raw):
        metadata = _decode_fields(metadata) if bytes(metadata).startswith(b"{") else None
    return (
        {name: value for name, value in metadata.items() if name not in _STORED}
        if isinstance(metadata, Mapping)
        else {}
    )


_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode

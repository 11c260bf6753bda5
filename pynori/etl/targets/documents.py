"""The ETL target for another document database, either Pynori or RavenDB.

`commands.py` turns each change into batch commands, and this module posts them over HTTP. Much of it makes sure that a
deletion or a generated id does not harm a document that another source document, or another script, has put into the
target. `pynori/etl/DESIGN.md` has those rules under "What a deletion may reach". `marks.py` protects the documents
of other writers.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, suppress
from typing import Any, Final, NamedTuple, TypeVar

import msgspec
from pynori_core.documents import DocumentSnapshot, StoredDocument, key_of

from pynori import limits
from pynori.client.http import HttpClient, RequestFailed, ServerNotReachable, database_path, with_query
from pynori.documents.contents import read_chunk
from pynori.documents.handovers import Handovers
from pynori.documents.marks import ETL_MARK
from pynori.documents.stream.readers import Departure
from pynori.errors import (
    Conflict,
    DatabaseDoesNotExist,
    InvalidArgument,
    JavaScriptError,
    ShardUnavailable,
    Unavailable,
    with_our_errors,
)
from pynori.etl.binding import Sighting
from pynori.etl.definitions import UNENCRYPTED, Definition, Transform
from pynori.etl.ownership import MARK, Owned, other_data, unclaimed
from pynori.etl.script import TRANSFORMATION, Entry, Failed
from pynori.etl.source import Change, Extension, Source, is_possible_id
from pynori.etl.targets.base import METADATA, Blocked, Doubtful, HalvingTarget, Refused, Setting, encode, failure_of
from pynori.etl.targets.commands import Command, Commands, delete_command
from pynori.etl.targets.marks import Guard, Head, Marks
from pynori.etl.targets.return_tasks import find_harmful_return_task, is_own_cluster
from pynori.letters import to_lower
from pynori.runtime.net.address import is_secure, without_users
from pynori.runtime.scheduling import jobs
from pynori.runtime.system.rand import SystemRand
from pynori.text.filters import lower

_NO_RESPONSE: Final = (RequestFailed, ServerNotReachable, msgspec.DecodeError, KeyError, TypeError)
_COLLECTION_MISMATCH: Final = "DocumentCollectionMismatchException"
_CHANGED_MEANWHILE: Final = "ConcurrencyException"
_MISSING_DOCUMENT: Final = "DocumentDoesNotExistException"
# Errors for which a document is to blame, whatever their status. RavenDB gives most of them 500.
_FAULTS: Final = (
    _MISSING_DOCUMENT, _COLLECTION_MISMATCH, _CHANGED_MEANWHILE, "SchemaValidationException", "ArgumentException",
    "ArgumentOutOfRangeException", "InvalidDataException", "CounterOverflowException",
)  # fmt: skip
_NO_DOCUMENT: Final = "@no-document"
_DATABASE: Final = ""  # the name of the only part of the target
Shape = TypeVar("Shape")
LISTED_IDS: Final = 1_024  # in one response
# If so many documents fail with an unknown error and none is accepted, the target is taken to have an outage.
DOUBTFUL_DOCUMENTS_MAX: Final = 8
_RACES_MAX: Final = 3  # how often a request is tried while other writers change its documents
_COMMAND_SIZE_BYTES: Final = 100  # about what the JSON of a command has beside its id and its objects


class _ValueTaken(Blocked):
    """The document `owner_id` of the target has a unique value that an entry needs."""

    def __init__(self, reason: str, owner_id: str) -> None:
        super().__init__(reason)
        self.owner_id = owner_id


class _LostRace(Blocked):
    """A document of the target has changed since its head was read."""


class _Committed(msgspec.Struct, rename="pascal"):
    """The response to a batch."""

    results: msgspec.Raw


class _Pending(NamedTuple):
    """A command that waits for its request, and the change from which it was made."""

    change: Change
    command: Command


class _ListedDocument(msgspec.Struct):
    metadata: Head = msgspec.field(name=METADATA)


class _Listing(msgspec.Struct, rename="pascal"):
    results: list[_ListedDocument]


class _InnerListing(msgspec.Struct, rename="pascal"):
    status_code: int
    result: msgspec.Raw


class _Listings(msgspec.Struct, rename="pascal"):
    """The response to a multi-get."""

    results: list[_InnerListing]


class _Statistics(msgspec.Struct, rename="pascal"):
    collections: dict[str, int]  # the number of documents in each


class _DatabaseInfo(msgspec.Struct, rename="pascal"):
    is_encrypted: bool


class _Identity(msgspec.Struct, rename="pascal"):
    """The part of a topology that tells a database from others of its name. RavenDB has none."""

    database_identity: str = ""


class _Lookup(msgspec.Struct, rename="pascal"):
    results: list[_ListedDocument | None]


_decode_listing = msgspec.json.Decoder(_Listing).decode


class DocumentTarget(HalvingTarget):
    """Sends the commands of a script to another database's `/bulk_docs`.

    `write` gets the commands from `Commands`, passes them through `_commands_to_send`, which keeps them from harming
    what other documents have loaded, and hands them to `_send`, which keeps them from harming what others have written.
    A copy is a document of the target that has the id and the collection of its original in the source.
    """

    needs_script = False
    replaces_data = True

    def __init__(self, setting: Setting) -> None:
        super().__init__(setting)
        self._commands = Commands(setting.database, setting.transform)
        self.extensions = self._commands.extensions
        self._name = str(setting.string.get("Database"))
        self._urls = [without_users(url) for url in setting.string.get("TopologyDiscoveryUrls") or ()]
        self._source = Source(setting.database, setting.transform.collections)
        self._copied_collections = {key_of(name) for name in setting.transform.loaded() if self._source.has(name)}
        self._client: HttpClient | None = None
        self._accepted: Sequence[Entry] = ()  # the last entry of this batch that has put a document

    @classmethod
    def admit(cls, task: Definition, string: Definition) -> None:
        if not string.get("Database") or not string.get("TopologyDiscoveryUrls"):
            raise InvalidArgument("the connection string must have 'Database' and 'TopologyDiscoveryUrls'")
        for transform in (Transform.of(script) for script in task["Transforms"] if not script["Disabled"]):
            transform.refuse_uncalled_behaviors()

    @classmethod
    def address(cls, string: Definition) -> str:
        return f"{without_users(next(iter(string.get('TopologyDiscoveryUrls') or ()), ''))}/{string.get('Database')}"

    @classmethod
    def shape(cls, string: Definition) -> dict[str, Any]:
        urls = string.get("TopologyDiscoveryUrls") or []
        first = next(iter(urls), None)
        return {"DestinationDatabase": string.get("Database"), "DestinationUrl": first, "TopologyDiscoveryUrls": urls}

    @classmethod
    def is_same_target(cls, first: Definition, second: Definition) -> bool:
        """Return whether two connection strings name the same database, and share a node of its cluster."""
        old_urls, new_urls = (set(map(without_users, s.get("TopologyDiscoveryUrls") or ())) for s in (first, second))
        is_same_name = to_lower(str(first.get("Database"))) == to_lower(str(second.get("Database")))
        return is_same_name and bool(old_urls & new_urls)

    @classmethod
    def is_encrypted(cls, string: Definition) -> bool:
        return all(map(is_secure, string.get("TopologyDiscoveryUrls") or ()))

    @classmethod
    def flavour(cls, task: Definition) -> str:
        return "raven"

    def open(self) -> None:
        """Connect to the first node that serves the database. Raises: Unavailable, InvalidArgument, Conflict.

        The URLs of the connection string are tried first, and then those that the nodes' topologies name.
        """
        if self._client is not None:
            return
        reasons = []
        missing_count = 0  # of the nodes that have no such database
        for url in self._urls:  # which grows meanwhile
            jobs.check()
            try:
                with HttpClient(url, limits.CHANNEL_OPEN_MS, self.setting.tls) as client:
                    with suppress(RequestFailed):
                        nodes = client.get_json(with_query("/topology", name=self._name))["Nodes"]
                        others = (node["Url"] for node in nodes if is_secure(node["Url"]) or not is_secure(url))
                        self._urls += [node for node in others if node not in self._urls]
                    instance = client.get_json(database_path(self._name, "/stats"))["DatabaseId"]
                    self._refuse_loop(instance)
                    self._refuse_return_task(client)
            except _NO_RESPONSE as error:
                reasons.append(str(error).partition("\n")[0])
                missing_count += isinstance(error, RequestFailed) and error.wire_name == DatabaseDoesNotExist.wire_name
                continue
            self._client = HttpClient(url, limits.ETL_TIMEOUT_MS, self.setting.tls)
            return
        if reasons and missing_count == len(reasons):
            raise DatabaseDoesNotExist(self._name, f"cannot reach {self.address(self.setting.string)}")
        raise Unavailable(f"cannot reach {self.address(self.setting.string)}: {next(iter(reasons), 'it has no URL')}")

    def close(self) -> None:
        if self._client is not None:
            self._client.close()
        self._client = None

    def claims(self, entries: Sequence[Entry]) -> Owned:
        """Claim the collections that the script writes to. One that reads all claims each when it first meets it."""
        if self.setting.read_owned() is not None:
            self.open()
            self._refuse_plaintext()
        transform = self.setting.transform
        names = transform.loaded() or list(transform.collections) or [change.collection for change, _ in entries]
        if not names:
            names = [name for name in self.setting.database.collection_etags() if self._source.has(name)]
        new_names = {to_lower(name) for name in unclaimed(self.setting.read_owned(), names)}
        if not new_names:
            return {}
        counts = self._read(_Statistics, "/collections/stats", {}).collections
        for name, count in counts.items():
            if count and to_lower(name) in new_names:
                listing = self._read(
                    _Listing, "/collections/docs", {"name": name, "pageSize": 1, "metadataOnly": "true"}
                )
                for document in listing.results:
                    address = self.address(self.setting.string)
                    raise other_data(address, f"{count:,} documents in '{name}'", document.metadata.id)
        return dict.fromkeys(new_names, ())

    def inspect(self) -> dict[str, Sighting]:
        """Return the identity that all nodes and shards of the database share.

        The database never counts as empty, since the node that responds may be behind the one that was written to.
        """
        identity = self._request(_Identity, with_query("/topology", name=self._name, identity="true"))
        return {_DATABASE: Sighting(f"the database {self.address(self.setting.string)}", identity.database_identity)}

    def filled_parts(self, entry: Entry) -> Iterable[str]:
        return [_DATABASE]

    def load(self, entries: Sequence[Entry], failures_max: int) -> list[Failed]:
        """Write the entries, and return those that failed.

        An unknown error fails a document only if the target takes another one afterwards.
        """
        self.open()
        self._accepted = ()
        failed: list[Failed] = []
        doubtful: list[Failed] = []
        postponed: dict[bytes, list[Entry]] = {}
        for entry, refusal in self.refusals(entries):
            if isinstance(refusal, _ValueTaken):
                postponed.setdefault(key_of(entry[0].id), []).append(entry)
                continue
            failed.append(failure_of(entry, refusal))
            if isinstance(refusal, Doubtful):
                doubtful.append(failed[-1])
            if len(failed) == failures_max or (len(doubtful) == DOUBTFUL_DOCUMENTS_MAX and not self._accepted):
                break
        if doubtful and not self._accepts_again():
            change, _, reason, _ = doubtful[0]
            raise Unavailable(f"cannot write '{change.id}' to {self.address(self.setting.string)}: {reason}")
        if not postponed:
            return failed
        failed += self._write_postponed(postponed)
        return sorted(failed, key=lambda failure: failure.change.etag)[:failures_max]

    def _write_postponed(self, postponed: dict[bytes, list[Entry]]) -> Iterator[Failed]:
        """Write the entries whose unique values were taken, and yield those that still fail.

        These wait for later batches. All waiting documents are retried together, and so come here again.
        """
        handovers = Handovers(postponed)  # `write` divides a group that is too large for one request.
        for group in handovers:
            jobs.check()
            entries = list(itertools.chain.from_iterable(group))
            try:
                self.write(entries)
            except Refused as refusal:
                owner_id = refusal.owner_id if isinstance(refusal, _ValueTaken) else ""
                while owner_id and key_of(owner_id) not in postponed:  # A generated id begins with that of its source.
                    owner_id = owner_id.rpartition("/")[0]
                if not handovers.will_retry(owner_id):
                    yield from (failure_of(entry, refusal) for entry in entries)

    def parts(self, entries: Sequence[Entry]) -> Iterable[Sequence[Entry]]:
        """Split the entries into requests. If the script adds extensions, keep one change of them per document."""
        if self._commands.adds:
            last = {change.id: change for change, _ in entries if isinstance(change, Extension) and change.is_alone}
            entries = [
                entry for entry in entries if not isinstance(entry[0], Extension) or last.get(entry[0].id) is entry[0]
            ]
        count = limits.ETL_REQUEST_DOCUMENTS
        return (entries[start : start + count] for start in range(0, len(entries), count))

    @with_our_errors
    def write(self, entries: Sequence[Entry]) -> None:
        """Send the commands of the entries, in several requests if they are large.

        A request ends between two documents, unless one of them alone is too large for it.
        """
        marks = Marks(self.setting)
        refusals: list[Refused | None] = []
        with closing(self.setting.database.wide_snapshot()) as snapshot:
            pending: list[_Pending] = []
            size_bytes = 0
            for entry in entries:
                if size_bytes > limits.ETL_BATCH_SIZE_BYTES // 2:
                    refusals.append(self._send(snapshot, marks, pending, entries))
                    pending = []
                    size_bytes = 0
                for command in self._commands_to_send(snapshot, entry):
                    if size_bytes > 4 * limits.ETL_BATCH_SIZE_BYTES or len(pending) == limits.BATCH_COMMANDS_MAX // 2:
                        refusals.append(self._send(snapshot, marks, pending, entries))
                        pending = []
                        size_bytes = 0
                    if marks.are_used and command["Type"] == "PUT":
                        command["Document"][METADATA][ETL_MARK] = marks.of(command["Id"])
                    size_bytes += _encode_objects(command)
                    pending.append(_Pending(entry[0], command))
            refusals.append(self._send(snapshot, marks, pending, entries))
        for refusal in filter(None, refusals):
            raise refusal
        if isinstance(entries[-1][0], StoredDocument) and (entries[-1][1] or not self.setting.transform.loaded()):
            self._accepted = entries[-1:]

    @with_our_errors
    def preview(self, entry: Entry, options: Definition) -> dict[str, Any]:
        with closing(self.setting.database.wide_snapshot()) as snapshot:
            commands = list(itertools.islice(self._commands_of(snapshot, entry, is_test=True), limits.ETL_BATCH_ITEMS))
        for command in commands:
            if (content := command.pop("content", None)) is not None:
                command |= {"FromEtl": True, "RemoteParameters": None, "Hash": content.hash}
                command["SizeInBytes"] = content.size_bytes
        return {"Commands": commands, "DebugOutput": self._commands.script.output}

    def deleted_among(self, snapshot: DocumentSnapshot, prefix: str, ids: Sequence[str]) -> Sequence[str]:
        """Return those ids of the target below a prefix that the task removes when it deletes by that prefix."""
        return self._loaded_among(snapshot, prefix, ids) if self._reads_below(snapshot, prefix) else ids

    def head_pages(self, prefix: str, page_size: int = LISTED_IDS) -> Iterator[list[Head]]:
        """Yield the head of each document of the target with this prefix. Raises: Unavailable."""
        query = _listing_query(prefix, page_size)
        while True:
            jobs.check()
            heads = [listed.metadata for listed in self._read(_Listing, "/docs", query).results]
            if not heads:
                return
            query["startAfter"] = heads[-1].id
            yield heads

    def _read(self, shape: type[Shape], path: str, query: dict[str, object], body: object = None) -> Shape:
        """Return a response of the target database. With a body, the request is a POST. Raises: Unavailable."""
        return self._request(shape, database_path(self._name, path, query), body)

    def _request(self, shape: type[Shape], path: str, body: object = None) -> Shape:
        """Return a response of the target's server, as `_read` does."""
        self.open()
        assert self._client is not None
        try:
            if body is None:
                response = self._client.request("GET", path)
            else:
                response = self._client.request("POST", path, encode(body))
            return msgspec.json.decode(response, type=shape)
        except _NO_RESPONSE as error:
            reason = str(error).partition("\n")[0]
            if isinstance(error, RequestFailed) and error.wire_name.endswith("DocumentConflictException"):
                raise Blocked(reason) from None
            raise Unavailable(f"cannot read from {self.address(self.setting.string)}: {reason}") from None

    def _heads_of(self, ids: Sequence[str]) -> Iterator[Head]:
        """Yield the heads of those of the ids that the target has. Raises: Unavailable, Blocked."""
        for start in range(0, len(ids), LISTED_IDS):
            body = {"Ids": [*ids[start : start + LISTED_IDS], _NO_DOCUMENT]}  # A single missing id would give 404.
            lookup = self._read(_Lookup, "/docs", {"metadataOnly": "true"}, body)
            yield from (document.metadata for document in lookup.results if document is not None)

    def _heads_below(self, prefixes: Sequence[str]) -> Iterator[tuple[str, list[Head]]]:
        """Yield each prefix with the heads of the target's documents below it. Raises: Unavailable."""
        url = f"/databases/{self._name}/docs"
        for start in range(0, len(prefixes), limits.MULTI_GET_REQUESTS_MAX):
            part = prefixes[start : start + limits.MULTI_GET_REQUESTS_MAX]
            requests = [{"Url": url, "Query": with_query("", **_listing_query(prefix, LISTED_IDS))} for prefix in part]
            listings = self._read(_Listings, "/multi_get", {}, {"Requests": requests})
            for prefix, inner in zip(part, listings.results, strict=True):
                documents = _decode_listing(inner.result).results if inner.status_code == 200 else None
                if documents is not None and len(documents) < LISTED_IDS:
                    yield prefix, [document.metadata for document in documents]
                else:  # A listing of its own has further pages, and reports an error.
                    yield prefix, list(itertools.chain.from_iterable(self.head_pages(prefix)))

    def _guard_for(self, marks: Marks, pending: Sequence[_Pending]) -> Guard:
        """Read the heads of all documents that the commands reach, and return the guard for their request."""
        commands = [command for _, command in pending if is_possible_id(command["Id"])]
        prefixes = {command["Id"]: None for command in commands if command.get("IdPrefixed")}
        listed = set(map(lower, prefixes))
        keys = {lower(command["Id"]): command["Id"] for command in commands if not command.get("IdPrefixed")}
        ids = [id for key, id in keys.items() if key[: key.rfind("/") + 1] not in listed]
        return Guard(marks, self._heads_of(ids), dict(self._heads_below(list(prefixes))), self.surrendered)

    def _commands_to_send(self, snapshot: DocumentSnapshot, entry: Entry) -> Iterator[Command]:
        """Yield the commands of an entry, changed so that they leave alone what other source documents have loaded."""
        change, _ = entry
        for command in self._commands_of(snapshot, entry, is_test=False):
            id = command["Id"]
            if command.get("IdPrefixed"):
                yield from self._deletions_by_prefix(snapshot, change, command)
            elif command["Type"] == "DELETE" and isinstance(change, Departure) and self._has_moved(snapshot, change):
                yield from self._deletion_of_moved(change)
            elif command["Type"] == "PUT" and id != change.id and self._is_copied(snapshot, id):
                raise Refused(
                    f"a loaded object would overwrite the copy of the document '{id}'. "
                    "Give the script a 'DocumentIdPostfix'."
                )
            else:
                yield command

    def _deletions_by_prefix(self, snapshot: DocumentSnapshot, change: Change, command: Command) -> Iterator[Command]:
        """Yield a deletion by prefix, or deletions by id if it could reach more than what this document has loaded.

        The objects that `customers/1` loads to Orders have the same prefix as the document `customers/1/orders/7`.
        """
        prefix = command["Id"]
        if isinstance(change, Departure) and self._is_prefix_taken_over(snapshot, change, prefix):
            return
        # A postfix keeps generated ids apart from those of source documents.
        may_have_kept_copies = (
            self._commands.has_delete_behavior
            and not self.setting.transform.id_postfix
            and bool(self._copied_collections - {key_of(change.collection)})
        )
        # The script of its new collection may generate ids further below, under a postfix.
        has_moved = isinstance(change, Departure) and self._has_moved(snapshot, change)
        if not may_have_kept_copies and not has_moved and not self._reads_below(snapshot, prefix):
            yield command
            return
        for heads in self.head_pages(prefix):
            ids = [head.id for head in heads if not (may_have_kept_copies and self._may_be_kept_copy(snapshot, head))]
            yield from map(delete_command, self._loaded_among(snapshot, prefix, ids))

    def _is_prefix_taken_over(self, snapshot: DocumentSnapshot, deletion: Departure, prefix: str) -> bool:
        """Return whether the id has moved to the collection of another script, which generates the same prefix."""
        names = self.names_taken_over(snapshot, deletion)
        document = snapshot.head(deletion.id) if names else None
        if document is None:
            return False
        names.discard(to_lower(document.collection))  # there the other script uses the document's own id
        return to_lower(prefix).startswith(tuple(f"{to_lower(deletion.id)}/{name}/" for name in names))

    def _may_be_kept_copy(self, snapshot: DocumentSnapshot, head: Head) -> bool:
        """Return whether the script would have kept this document of the target after its original was deleted."""
        if key_of(head.collection) not in self._copied_collections:
            return False
        try:
            return not self._commands.may_delete(snapshot, Departure(0, head.id, head.collection, ""), is_deleted=True)
        except JavaScriptError as error:
            raise Refused(str(error), TRANSFORMATION) from None

    def _has_moved(self, snapshot: DocumentSnapshot, deletion: Departure) -> bool:
        """Return whether the id of a deleted document is now in a collection that only other scripts can read."""
        document = snapshot.get(deletion.id) if is_possible_id(deletion.id) else None
        return document is not None and not self._source.has(document.collection)

    def _deletion_of_moved(self, deletion: Departure) -> Iterator[Command]:
        """Yield the deletion of the old copy, unless another script has already replaced it with the new document."""
        first_page = next(self.head_pages(deletion.id, page_size=1), [])
        for head in first_page:
            if key_of(head.id) == key_of(deletion.id) and key_of(head.collection) == key_of(deletion.collection):
                yield delete_command(deletion.id) | {"ChangeVector": head.change_vector}

    def _reads_below(self, snapshot: DocumentSnapshot, prefix: str) -> bool:
        """Return whether the script reads some document whose id has this prefix."""
        if not is_possible_id(prefix):
            return False
        at_prefix = snapshot.head(prefix.removesuffix("/"))  # as `users/1/settings` is for `users/1/settings/`
        if at_prefix is not None and self._source.has(at_prefix.collection):
            return True
        reads = self.setting.database.blocking_reads()
        # The database is sharded, and ids with this prefix may be in any shard. A needless True is harmless, because
        # the caller then checks each id.
        if reads is not None:
            return reads.has_prefix(prefix)
        return any(self._source.has(document.collection) for document in snapshot.by_prefix(prefix))

    def _loaded_among(self, snapshot: DocumentSnapshot, prefix: str, ids: Sequence[str]) -> list[str]:
        """Return those of the target's ids that the script may have generated with this prefix.

        Ids that have further slashes, and those of copies of source documents, are left out.
        """
        directly_below = (id for id in ids if id.count("/") == prefix.count("/"))
        return [id for id in directly_below if not self._has_own_copy(snapshot, id)]

    def _is_copied(self, snapshot: DocumentSnapshot, id: str) -> bool:
        """Run the script on the source document with this id, and return whether it is loaded under its own id."""
        document = snapshot.get(id) if self._has_own_copy(snapshot, id) else None
        if document is None:
            return False
        entries, _ = self.script().run(snapshot, [document])
        return any(key_of(load.name) == key_of(document.collection) for _, loads in entries for load in loads)

    def _has_own_copy(self, snapshot: DocumentSnapshot, id: str) -> bool:
        """Return whether an id is that of a source document which the script may copy under the same id."""
        document = snapshot.get(id) if self._copied_collections and is_possible_id(id) else None
        return document is not None and key_of(document.collection) in self._copied_collections

    def _accepts_again(self) -> bool:
        """Return whether the target still takes a document that it has accepted earlier in this batch."""
        if not self._accepted:
            return False
        try:
            self.write(self._accepted)
        except Refused:
            return False
        return True

    def _commands_of(self, snapshot: DocumentSnapshot, entry: Entry, is_test: bool) -> Iterator[Command]:
        change, loads = entry
        if len(loads) > 1 and self.setting.task.get(MARK):
            own_count = sum(key_of(load.name) == key_of(change.collection) for load in loads)
            if own_count > 1:
                raise Refused(
                    f"the script loads {own_count} objects to the document's own collection '{change.collection}', "
                    "which would all get its id. Load them to another collection.",
                    TRANSFORMATION,
                )
        try:
            yield from self._commands.of(snapshot, *entry, is_test=is_test)
        except (JavaScriptError, InvalidArgument) as error:
            raise Refused(str(error), TRANSFORMATION) from None

    def _send(
        self, snapshot: DocumentSnapshot, marks: Marks, pending: Sequence[_Pending], entries: Sequence[Entry]
    ) -> Refused | None:
        """Send commands in one request, without changing a foreign document. Raises: Refused, Unavailable.

        If a deletion has spared what may be a copy, return the refusal to raise once all of the only entry is sent.
        """
        if not marks.are_used:
            self._post(snapshot, [command for _, command in pending], entries)
            return None
        races_left = _RACES_MAX
        while True:
            guard = self._guard_for(marks, pending)
            commands = guard.rewrite(pending)
            if guard.spared is not None and len(entries) > 1:
                raise guard.spared
            try:
                self._post(snapshot, commands, entries)
            except _LostRace:
                races_left -= 1
                if not races_left:
                    raise
            else:
                return guard.spared

    def _post(self, snapshot: DocumentSnapshot, commands: list[Command], entries: Sequence[Entry]) -> None:
        """Post the commands as one batch, with the contents of their attachments."""
        if not commands:
            return
        attached = [command for command in commands if "content" in command]
        if attached:
            commands = [{name: value for name, value in command.items() if name != "content"} for command in commands]
        assert self._client is not None
        jobs.check()
        path, body = database_path(self._name, "/bulk_docs"), encode({"Commands": commands})
        try:
            if attached:
                boundary = SystemRand().random_bytes(16).hex()
                parts = _multipart(snapshot, boundary.encode(), body, attached)
                response = self._client.request("POST", path, parts, f"multipart/mixed; boundary={boundary}")
            else:
                response = self._client.request("POST", path, body)
            msgspec.json.decode(response, type=_Committed)
        except msgspec.DecodeError:  # a proxy may redirect the request, or respond with a page of its own
            address = self.address(self.setting.string)
            raise Unavailable(f"cannot write to {address}: the response is not that of a database") from None
        except (RequestFailed, ServerNotReachable) as error:
            reason = str(error).partition("\n")[0]
            if isinstance(error, RequestFailed) and _is_doubtful(error):
                raise Doubtful(reason) from None
            if not isinstance(error, RequestFailed) or not _is_fault(error):
                raise Unavailable(f"cannot write to {self.address(self.setting.string)}: {reason}") from None
            if "UniqueFields" in error.body and is_possible_id(owner_id := str(error.body.get("Id"))):
                raise _ValueTaken(reason, owner_id) from None
            if error.wire_name.endswith(_CHANGED_MEANWHILE):
                raise _LostRace(reason) from None
            if error.wire_name.endswith(_COLLECTION_MISMATCH):  # another script may be about to delete the old copy
                raise Blocked(reason) from None
            # A counter may change before its document has reached the target. That error is ignored, because the
            # counter will be sent with the document.
            is_early = len(entries) == 1 and isinstance(entries[0][0], Extension)
            if not (is_early and error.wire_name.endswith(_MISSING_DOCUMENT)):
                raise Refused(reason) from None

    def _refuse_plaintext(self) -> None:
        """Raise Conflict if this database is encrypted and the target is not, unless the task allows that.

        Each batch asks again, because another database may have taken the target's name.
        """
        if self.setting.database.options.key is None or self.setting.task.get(UNENCRYPTED):
            return
        if not self._request(_DatabaseInfo, with_query("/databases", name=self._name)).is_encrypted:
            raise Conflict(
                f"the database is encrypted, but {self.address(self.setting.string)} is not. Choose an encrypted "
                f"target, or add --allow-unencrypted to `pynori etl create` or `update` ('{UNENCRYPTED}' over HTTP)."
            )

    def _refuse_return_task(self, client: HttpClient) -> None:
        """Raise InvalidArgument if this script and one of the target would delete each other's originals."""
        try:
            tasks = client.get_json(database_path(self._name, "/tasks"))["OngoingTasks"]
        except RequestFailed, msgspec.DecodeError, KeyError:  # the certificate need not be allowed to list tasks
            return
        name = find_harmful_return_task(tasks or (), self.setting)
        if name is not None:
            raise InvalidArgument(
                f"the task '{name}' of the target sends the same collection back, so a document that either script "
                "filters out would be deleted where it came from. Use replication, or add "
                "`function deleteDocumentsBehavior() { return false }` to both scripts."
            )

    def _refuse_loop(self, instance: str) -> None:
        """Raise Conflict if the target is this database and the script would read what it writes.

        instance: the database id that the target has reported.
        """
        database, transform = self.setting.database, self.setting.transform
        is_own = instance == database.id or (
            to_lower(self._name) == to_lower(database.name) and instance in database.change_vector
        )
        is_own = is_own or self._is_own_sharded_database()
        read, written = ({to_lower(name) for name in names} for names in (transform.collections, transform.loaded()))
        if is_own and (not read or not written or read & written):
            raise Conflict("the target is the database itself, and the script would read what it writes")

    def _is_own_sharded_database(self) -> bool:
        """Each shard has another id, so the target is recognized by its name and its address."""
        database = self.setting.database
        has_same_name = database.neighbours is not None and to_lower(self._name) == to_lower(self.setting.database_name)
        return has_same_name and is_own_cluster(self._urls, self.setting)


def _listing_query(prefix: str, page_size: int) -> dict[str, object]:
    return {"startsWith": prefix, "metadataOnly": "true", "pageSize": page_size}


def _encode_objects(command: Command) -> int:
    """Replace the objects in a command by their JSON, and return about how many bytes the whole command has."""
    size_bytes = _COMMAND_SIZE_BYTES + len(command["Id"])
    for name in ("Document", "Counters", "TimeSeries"):
        if command.get(name) is not None:
            command[name] = msgspec.Raw(encode(command[name]))
            size_bytes += len(command[name])
    return size_bytes


def _is_doubtful(error: RequestFailed) -> bool:
    """Return whether an error is unknown, so that either a document or the target may have caused it.

    An unavailable shard also fails only some documents, but it is known to be an outage.
    """
    return error.status == 500 and error.wire_name != ShardUnavailable.wire_name and not _is_fault(error)


def _is_fault(error: RequestFailed) -> bool:
    """Return whether a document, and not the target, is to blame for an error."""
    return error.status in (400, 409, 413, 422) or error.wire_name.endswith(_FAULTS)


def _multipart(snapshot: DocumentSnapshot, boundary: bytes, body: bytes, attached: list[Command]) -> Iterator[bytes]:
    """Yield the pieces of a multipart request: the commands in `body`, and then the content of each attachment."""
    yield b"--%b\r\nContent-Type: application/json; charset=utf-8\r\n\r\n%b" % (boundary, body)
    for command in attached:
        yield b"\r\n--%b\r\nCommand-Type: AttachmentStream\r\n\r\n" % boundary
        for number in range(command["content"].chunk_count):
            jobs.check()
            yield read_chunk(snapshot, command["content"], number)
    yield b"\r\n--%b--\r\n" % boundary

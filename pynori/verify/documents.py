"""Compares the documents of an ETL script with those of another database.

The commands that the task would send say what the target must have, and what it must not have. The *owner* of a
target's document is the source document from which it is made. A *stray* is an id that the target has, although the
script reads no document with that id. `outgoing.py` describes the methods of a comparison.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any, Final

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.client.http import RequestFailed, ServerNotReachable, database_path
from pynori.documents.marks import ETL_MARK
from pynori.documents.stream.readers import Departure
from pynori.errors import Unavailable
from pynori.etl.script import Entry
from pynori.etl.source import Change, is_possible_id
from pynori.etl.targets.base import METADATA, Refused, encode, own_metadata
from pynori.etl.targets.commands import Command
from pynori.etl.targets.documents import DocumentTarget
from pynori.etl.targets.marks import Head, Marks
from pynori.letters import to_lower
from pynori.runtime.scheduling import jobs
from pynori.text.filters import lower
from pynori.verify.outgoing import OutgoingComparison, Sides
from pynori.verify.report import Finding, Kind, combined
from pynori.verify.values import ABSENT, is_same_value
from pynori.verify.verification import Findings
from pynori.verify.versions import find_newest

Fields = dict[str, msgspec.Raw]

_REQUEST_IDS: Final = 1_024  # how many ids are loaded in one request
# These are compared by other rules.
_MAINTAINED: Final = ("@collection", "@attachments", "@counters", "@timeseries", ETL_MARK)
_FOREIGN: Final = "the task has not written the target's document. See --unknown, or `pynori etl update --replace`."


class _Loaded(msgspec.Struct, rename="pascal"):
    results: list[Fields | None]


class _BareMetadata(msgspec.Struct, forbid_unknown_fields=True):
    """Metadata that has only what every stored document has, and perhaps the mark of a task."""

    collection: msgspec.Raw = msgspec.field(name="@collection")
    id: msgspec.Raw = msgspec.field(name="@id")
    change_vector: msgspec.Raw = msgspec.field(name="@change-vector")
    last_modified: msgspec.Raw = msgspec.field(name="@last-modified")
    mark: msgspec.Raw = msgspec.field(name=ETL_MARK, default=msgspec.Raw())


_decode_bare = msgspec.json.Decoder(_BareMetadata).decode
_decode_head = msgspec.json.Decoder(Head).decode


@dataclass(slots=True)
class _Copy:
    """A document that the target must have."""

    owner: str
    fields: dict[str, Any]
    attachments: dict[str, str] = field(default_factory=dict)  # their hashes, by lower-case name
    # The names of its counters and time series, such as "counter views".
    extensions: set[str] = field(default_factory=set)


class _ReadTarget(DocumentTarget):
    """Gives access to the commands and the connection of the task's target, for reading only."""

    def commands(self, snapshot: DocumentSnapshot, entry: Entry) -> Iterator[Command]:
        """Yield the commands that the task would send for an entry. Raises: Refused."""
        return self._commands_of(snapshot, entry, is_test=False)

    def read(self, query: dict[str, object], ids: Sequence[str] = ()) -> bytes:
        """Return a response of `/docs`. Raises: Unavailable; Refused if it is too large."""
        self.open()
        assert self._client is not None
        path = database_path(self._name, "/docs", query)
        try:
            return (
                self._client.request("POST", path, encode({"Ids": ids})) if ids else self._client.request("GET", path)
            )
        except (RequestFailed, ServerNotReachable) as error:
            reason = str(error).partition("\n")[0]
            if isinstance(error, RequestFailed) and error.status == 404 and len(ids) == 1 and not error.wire_name:
                return b'{"Results":[null]}'
            if isinstance(error, RequestFailed) and error.status == 200 and len(ids) > 1:
                raise Refused(reason) from None
            raise Unavailable(f"cannot read from {self.address(self.setting.string)}: {reason}") from None


class DocumentComparison(OutgoingComparison):
    """Compares what a script would write with the documents of the target database.

    `compare_entries` starts from source documents, and finds copies that are missing, different or filtered out.
    `compare_strays` starts from the target's ids, and finds documents that nothing in the source accounts for.
    """

    def __init__(self, sides: Sides) -> None:
        self._target = _ReadTarget(sides.setting)
        super().__init__(sides, self._target)
        self._loaded = {lower(name) for name in self.transform.loaded()}
        self._marks = Marks(sides.setting)
        self._takes_foreign = sides.options.unknown == "delete"
        self._has_extensions = False
        names = "|".join(re.escape(name) for name in self.transform.loaded())
        postfix = re.escape(self.transform.id_postfix.rstrip("/") + "/") if self.transform.id_postfix else ""
        # Matches the id that the script gives to an object for another collection. Its first group is the owner.
        self._derived = re.compile(rf"(.+)/({names})/{postfix}(?:\d+-)?\d+", re.IGNORECASE | re.DOTALL)

    def close(self) -> None:
        self._target.close()

    def compare_entries(self, entries: Sequence[Entry]) -> Findings:
        copies: dict[str, _Copy] = {}
        filtered: dict[str, str] = {}  # the collections of the documents that must have no copy under their own id
        with closing(self.database.wide_snapshot()) as snapshot:
            for entry in entries:
                change = entry[0]
                for command in self._target.commands(snapshot, entry):
                    if command["Type"] == "PUT":
                        copies[command["Id"]] = _Copy(change.id, command["Document"])
                    elif command["Type"] != "DELETE":
                        self._add_extension(copies[command["Id"]], command)
                    elif not command.get("IdPrefixed"):
                        filtered[change.id] = change.collection
        findings_by_id: dict[str, list[Finding]] = defaultdict(list)
        obstructed: set[str] = set()  # the owners whose copies would replace a foreign document
        for id, stored in self._load(list(copies), metadata_only=False):
            copy = copies[id]
            if stored is None:
                findings_by_id[copy.owner].append(Finding(Kind.MISSING, f"document {id}"))
            elif self._marks.are_used and self._marks.is_foreign(_decode_head(stored[METADATA])):
                findings_by_id[copy.owner].append(Finding(Kind.DIFFERENT, f"document {id} (not written by the task)"))
                obstructed.add(copy.owner)
            elif not _is_plainly_same(copy, stored) and (names := self._differing_names(copy, stored)):
                findings_by_id[copy.owner].append(Finding(Kind.DIFFERENT, f"document {id} ({', '.join(names)})"))
        for id, head in self._heads_of([id for id in filtered if id not in copies]).items():
            if lower(head.collection) == lower(filtered[id]):
                is_unknown = self._marks.is_foreign(head)
                if is_unknown and self._sides.options.unknown == "ignore":
                    continue
                findings_by_id[id].append(Finding(Kind.EXTRA, f"document {id}"))
                if is_unknown:
                    obstructed.add(id)
        return {
            id: combined(findings)._replace(obstacle=_FOREIGN if id in obstructed and not self._takes_foreign else "")
            for id, findings in findings_by_id.items()
        }

    def stray_pages(self) -> Iterator[list[str]]:
        for heads in self._target.head_pages(""):
            yield self.strays_among([head.id for head in heads if self._is_written(head.collection)])

    def compare_strays(self, ids: Sequence[str]) -> Findings:
        """Return the strays that are extra: those that the task would delete and not write again."""
        with closing(self.database.wide_snapshot()) as snapshot:
            owners = {id: self.owner_of(snapshot, id) for id in ids}
            documents = filter(None, (snapshot.get(owner) for owner in set(owners.values())))
            entries, _ = self.expected(snapshot, [stored for stored in documents if self.source.has(stored.collection)])
            commands = {lower(entry[0].id): self._deletions_and_puts(snapshot, entry) for entry in entries}
        written = {
            lower(put["Id"]) for owner_commands in commands.values() for put in owner_commands if put["Type"] == "PUT"
        }
        findings: Findings = {}
        heads = self._heads_of([id for id in ids if lower(id) not in written])
        with closing(self.database.wide_snapshot()) as snapshot:
            for id, head in heads.items():
                collection = head.collection
                item = find_newest(self.database, snapshot, owners[id])
                is_of_this_script = item is not None and self.source.has(item.collection)
                if self.is_exempt(item):
                    continue
                if item is not None and is_of_this_script and item.kind == "DOCUMENT":
                    planned_commands = commands.get(lower(item.id), [])
                elif departure := self._departure(snapshot, id, collection):
                    planned_commands = self._deletions_and_puts(snapshot, (departure, ()))
                else:
                    continue
                if self._is_written(collection) and any(_deletes(command, id) for command in planned_commands):
                    obstacle = "" if is_of_this_script else self.other_claim(snapshot, _possible_owners(id))
                    is_unknown = not is_of_this_script or self._marks.is_foreign(head)
                    findings[id] = Finding(Kind.EXTRA, f"document {id}", obstacle, is_unknown)
        return findings

    def unlisted_deletions(self, entries: Sequence[Entry]) -> dict[str, str]:
        """Return a reason for each entry whose repair would delete a document that is not a finding.

        The task deletes by id and by prefix all that is not foreign, whatever collection a document is in.
        """
        reasons: dict[str, str] = {}
        for entry in entries:
            jobs.check()
            with closing(self.database.wide_snapshot()) as snapshot:
                commands = self._deletions_and_puts(snapshot, entry)
            if (id := next(self._unlisted_ids(entry[0], commands), None)) is not None:
                reasons[entry[0].id] = f"the task would also delete the document {id}"
        return reasons

    def surrendered(self, ids: Sequence[str], entries: Sequence[Entry]) -> frozenset[str]:
        """With `--unknown delete`, give up the documents that have been reported: the findings and their copies."""
        if not self._takes_foreign:
            return frozenset()
        keys = set(map(lower, ids))
        with closing(self.database.wide_snapshot()) as snapshot:
            reported = (entry for entry in entries if lower(entry[0].id) in keys)
            commands = [command for entry in reported for command in self._deletions_and_puts(snapshot, entry)]
        return frozenset(keys).union(lower(command["Id"]) for command in commands if command["Type"] == "PUT")

    def changes_for_stray(self, snapshot: DocumentSnapshot, id: str) -> list[Change]:
        document = snapshot.get(self.owner_of(snapshot, id))
        if document is not None and self.source.has(document.collection):
            return [document]
        departures = (self._departure(snapshot, id, head.collection) for head in self._heads_of([id]).values())
        return [departure for departure in departures if departure is not None]

    def is_responsible(self, snapshot: DocumentSnapshot, id: str) -> bool:
        """Ask another shard about an id only if this one holds one of its possible owners."""
        if self.database.neighbours is None:
            return True
        match = self._derived.fullmatch(id) if is_possible_id(id) else None
        is_foreign = match is not None and not any(map(self.database.holds, (id, match[1])))
        return not is_foreign and super().is_responsible(snapshot, id)

    def owner_of(self, snapshot: DocumentSnapshot, id: str) -> str:
        """Return the id of the source document from which the script would make the target's document with this id."""
        match = self._derived.fullmatch(id) if self._loaded else None
        if match is None or not is_possible_id(id):
            return id
        item = find_newest(self.database, snapshot, id)
        return id if item is not None and self.source.has(item.collection) else match[1]

    def notes(self) -> list[str]:
        note = "Counters and time series are compared by name, not by their values."
        return super().notes() + ([note] if self._has_extensions else [])

    def _unlisted_ids(self, change: Change, commands: Sequence[Command]) -> Iterator[str]:
        """Yield the ids in the target that the commands would delete, and that are not removable findings."""
        written = {lower(command["Id"]) for command in commands if command["Type"] == "PUT"}
        for command in commands:
            if command["Type"] != "DELETE":
                continue
            if not command.get("IdPrefixed"):
                named = self._heads_of([] if lower(change.id) in written else [change.id]).values()
                deleted = (head for head in named if not self._marks.is_foreign(head))
                yield from (change.id for head in deleted if lower(head.collection) != lower(change.collection))
                continue
            for heads in self._target.head_pages(command["Id"]):
                ids = [head.id for head in heads if lower(head.id) not in written and not self._marks.is_foreign(head)]
                with closing(self.database.wide_snapshot()) as snapshot:
                    ids = list(self._target.deleted_among(snapshot, command["Id"], ids))
                findings = self.compare_strays(self.strays_among(ids)) if ids else {}
                yield from (id for id in ids if id not in findings or findings[id].obstacle)

    def _is_written(self, collection: str) -> bool:
        """Return whether the script writes to this collection of the target."""
        return lower(collection) in self._loaded if self._loaded else self.source.has(collection)

    def _departure(self, snapshot: DocumentSnapshot, id: str, collection: str) -> Departure | None:
        """Return the deletion that would remove a document of the target, or None if the script cannot have made it.

        A copy under the owner's own id must be in the owner's collection, and an object with a derived id in another
        one. If the source does not know the owner, a collection that fits this rule is assumed for it.
        """
        owner = self.owner_of(snapshot, id)
        item = find_newest(self.database, snapshot, owner)
        if item is not None and self.source.has(item.collection):
            is_fitting = (owner == id) == (lower(item.collection) == lower(collection))
            return Departure(0, owner, item.collection, "") if is_fitting else None
        if owner == id:
            return Departure(0, id, collection, "") if self.source.has(collection) else None
        other_collections = (
            name for name in self.transform.collections or ("@empty",) if lower(name) != lower(collection)
        )
        return next((Departure(0, owner, name, "") for name in other_collections), None)

    def _deletions_and_puts(self, snapshot: DocumentSnapshot, entry: Entry) -> list[Command]:
        """Return the DELETE and PUT commands that the task would send for an entry, or none if it fails."""
        try:
            return [
                command for command in self._target.commands(snapshot, entry) if command["Type"] in ("DELETE", "PUT")
            ]
        except Refused:  # the task would change nothing
            return []

    def _add_extension(self, copy: _Copy, command: Command) -> None:
        """Add the attachment, counters or time series of a command to what a copy must have."""
        if command["Type"] == "AttachmentPUT":
            copy.attachments[to_lower(command["Name"])] = command["content"].hash
            return
        self._has_extensions = True
        if command["Type"] == "Counters":
            operations = command["Counters"]["Operations"]
            copy.extensions.update(f"counter {to_lower(operation['CounterName'])}" for operation in operations)
        else:
            copy.extensions.add(f"time series {to_lower(command['TimeSeries']['Name'])}")

    def _differing_names(self, copy: _Copy, stored: Fields) -> list[str]:
        """Return the names of the fields and extensions in which the target's document differs from the copy."""
        expected = copy.fields
        names = [name for name in expected | stored if expected.get(name) != stored.get(name) and name != METADATA]
        names = [name for name in names if not is_same_value(expected.get(name, ABSENT), stored.get(name, ABSENT))]
        wanted, present = expected[METADATA], own_metadata(stored[METADATA])
        collection = _value_of(wanted.get("@collection", "@empty"))
        if to_lower(str(collection)) != to_lower(str(_value_of(present.get("@collection", "@empty")))):
            names.append("@collection")
        for name in sorted((wanted.keys() | present.keys()).difference(_MAINTAINED)):
            if not is_same_value(wanted.get(name, ABSENT), present.get(name, ABSENT)):
                names.append(METADATA)
        if copy.attachments or copy.extensions:
            names += _lacking_extensions(copy, present)
        return [name for name in dict.fromkeys(names) if not self.is_ignored(copy.owner, str(collection), name)]

    def _load(self, ids: Sequence[str], metadata_only: bool) -> Iterator[tuple[str, Fields | None]]:
        """Read documents from the target, and yield each id with its fields, or with None if it is missing."""
        for start in range(0, len(ids), _REQUEST_IDS):
            part = ids[start : start + _REQUEST_IDS]
            response = self._target.read({"metadataOnly": to_lower(str(metadata_only))}, part)
            yield from zip(part, msgspec.json.decode(response, type=_Loaded).results, strict=True)

    def _heads_of(self, ids: Sequence[str]) -> dict[str, Head]:
        """Return the head of each id that the target has."""
        loaded = self._load([id for id in ids if is_possible_id(id)], metadata_only=True)
        return {id: _decode_head(stored[METADATA]) for id, stored in loaded if stored}


def _is_plainly_same(copy: _Copy, stored: Fields) -> bool:
    """Return whether a document without extensions and metadata of its own has the very same JSON."""
    try:
        collection = _decode_bare(stored[METADATA]).collection
    except msgspec.ValidationError:
        return False
    metadata = copy.fields[METADATA]
    is_bare = len(metadata) == 1 and not copy.attachments and not copy.extensions
    is_same_collection = is_bare and encode(metadata.get("@collection")) == bytes(collection)
    return is_same_collection and copy.fields == stored | {METADATA: metadata}


def _possible_owners(id: str) -> list[str]:
    """Return the ids from which some script could make an id: itself, and its beginnings up to a slash."""
    return [id, *(id[:index] for index, character in enumerate(id) if character == "/")]


def _deletes(command: Command, id: str) -> bool:
    """Return whether a command deletes the document with this id, by id or by prefix."""
    if command["Type"] != "DELETE":
        return False
    key = lower(command["Id"])
    return lower(id).startswith(key) if command.get("IdPrefixed") else lower(id) == key


def _value_of(value: Any) -> Any:
    return msgspec.json.decode(value) if isinstance(value, msgspec.Raw) else value


def _lacking_extensions(copy: _Copy, metadata: dict[str, Any]) -> list[str]:
    """Return the extensions of a copy that the stored metadata lacks, and attachments with another hash."""
    hashes = {
        to_lower(attachment["Name"]): attachment["Hash"] for attachment in _value_of(metadata.get("@attachments", ()))
    }
    present = {f"counter {to_lower(name)}" for name in _value_of(metadata.get("@counters", ()))}
    present |= {f"time series {to_lower(name)}" for name in _value_of(metadata.get("@timeseries", ()))}
    attachments = [f"attachment {name}" for name, hash in copy.attachments.items() if hashes.get(name) != hash]
    return attachments + sorted(copy.extensions - present)

"""Turns a change into the batch commands for another document database, by RavenDB's rules for ETL scripts.

An object that the script loads to the document's own collection keeps the document's id. An object for another
collection gets a generated id, such as `orders/1/lines/2`. Before such objects are put, all documents with their prefix
(`orders/1/lines/`) are deleted, which removes the objects of the previous version.

Attachments, counters and time series are read at the time they are sent, so they are never older than the change.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Any, Final

import msgspec
from pynori_core.documents import DocumentSnapshot, StoredDocument, key_of

from pynori.documents.attachments import Attachment, find_attachment
from pynori.documents.counters import counters_of, find_counter
from pynori.documents.database import Database
from pynori.documents.kinds import Kind
from pynori.documents.series.commands import ROLLUP_SEPARATOR, is_incremental
from pynori.documents.series.reads import Series, series_of
from pynori.documents.series.rows import Header, RowName
from pynori.documents.series.times import TIME_MAX, time_of, time_text
from pynori.documents.stream.readers import Departure
from pynori.errors import InvalidArgument
from pynori.etl.definitions import Transform
from pynori.etl.script import Load, Script
from pynori.etl.source import Change, Extension
from pynori.etl.targets.base import METADATA, own_metadata
from pynori.letters import to_lower

Command = dict[str, Any]  # "content" is the Content of an attachment, and is not sent as a field
_DELETION: Final = 1  # the operation code that marks a deletion in the name of a SERIES row, where `start` holds it
_decode_fields = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class Commands:
    """Turns the changes that one script reads into batch commands.

    Behavior functions are those by which a script vetoes deletions and chooses counters and time series.
    """

    def __init__(self, database: Database, transform: Transform) -> None:
        self._transform = transform
        # The collections to which the script loads. If there are none, as without a script or with only behavior
        # functions, documents are copied as they are.
        self._loaded = {key_of(name): name for name in transform.loaded()}
        self._behaviors = {to_lower(name): name for name in transform.behaviors()}
        self.has_delete_behavior = any(name.startswith("deletedocuments") for name in self._behaviors)
        # Whether the script adds extensions itself. Then a change of one sends the whole document again.
        self.adds = transform.mentions("addAttachment", "addCounter", "addTimeSeries")
        self.script = Script(database, transform.program("raven", database.id), {}, is_raw=True)  # for the behaviors
        self.extensions = [Kind.ATTACHMENT] if not self._loaded else []
        for prefix, adder, kinds in (
            ("loadcountersof", "addCounter", [Kind.COUNTER]),
            ("loadtimeseriesof", "addTimeSeries", [Kind.SERIES, Kind.SEGMENT]),
        ):
            if (
                not self._loaded
                or transform.mentions(adder)
                or any(behavior.startswith(prefix) for behavior in self._behaviors)
            ):
                self.extensions += kinds

    def of(
        self, snapshot: DocumentSnapshot, change: Change, loads: Sequence[Load[msgspec.Raw]], is_test: bool
    ) -> Iterator[Command]:
        """Yield the commands for a change, given the objects that the script has loaded for it.

        A Departure is a document that has left the script's collections. An Extension is a changed attachment, counter
        or series, which `is_alone` if its document has not changed later.

        is_test: new ids are shown by their prefix.
        Raises: JavaScriptError, InvalidArgument.
        """
        self.script.output = []
        if isinstance(change, Departure):
            if self.may_delete(snapshot, change, is_deleted=True):
                yield from self._deletions(change, keeps_own=False)
        elif not isinstance(change, Extension):
            yield from self._document(snapshot, change, loads, is_test)
        elif self.adds:
            if change.is_alone:
                yield from self._document(snapshot, change.document, loads, is_test)
        elif not self._loaded or any(_is_own_collection(change, load.name) for load in loads):
            yield from (self._series_deletion if change.row.kind == "SERIES" else self._extension)(snapshot, change)

    # ---- documents

    def _document(
        self, snapshot: DocumentSnapshot, document: StoredDocument, loads: Sequence[Load[msgspec.Raw]], is_test: bool
    ) -> Iterator[Command]:
        """Yield the commands for a stored document: a plain copy, or the replacement of what it has loaded before."""
        if not self._loaded:
            yield _put(document.id, _decode_fields(document.json), None)
            if "HasAttachments" in document.flags:
                for row in snapshot.extensions(Kind.ATTACHMENT, document.id):
                    yield _attachment(document.id, Attachment.of(row.body, ""))
            yield from self._counters_and_series(snapshot, document)
            return
        loads_to_own_collection = any(_is_own_collection(document, loaded.name) for loaded in loads)
        deletions = list(self._deletions(document, keeps_own=loads_to_own_collection and not self.adds))
        replaces = bool(deletions) and self.may_delete(snapshot, document, is_deleted=False)
        if replaces:
            yield from deletions
        # If the objects of earlier versions are not deleted, the version's timestamp keeps the new ids distinct from
        # theirs. Repeating the batch produces the same ids.
        version = "" if replaces else re.sub(r"\D", "", document.last_modified) + "-"
        counts = dict.fromkeys(self._loaded, 0)
        for load in loads:
            if key_of(load.name) not in counts:
                raise InvalidArgument(f"loadTo must be given its collection as a literal, got '{load.name[:60]}'")
            counts[key_of(load.name)] += 1
            suffix = "" if is_test else f"{version}{counts[key_of(load.name)]}"
            id = document.id if _is_own_collection(document, load.name) else self._prefix(document, load.name) + suffix
            yield _put(id, load.fields, load.name)
            yield from self._added(snapshot, document.id, id, load.options or ())
        if loads_to_own_collection:
            yield from self._counters_and_series(snapshot, document)

    def _deletions(self, change: Change, keeps_own: bool) -> Iterator[Command]:
        """Yield the commands that delete what a document has loaded. keeps_own: except the copy with its own id."""
        for name in self._loaded.values() or [change.collection]:
            if not _is_own_collection(change, name):
                yield {**delete_command(self._prefix(change, name)), "IdPrefixed": True}
            elif not keeps_own:
                yield delete_command(change.id)

    def _prefix(self, change: Change, name: str) -> str:
        """Return the prefix of the ids of the objects that a document loads to another collection.

        As in RavenDB, the collection's name is put in lower case unless it has several capitals.
        """
        name = self._loaded[key_of(name)]
        postfix = self._transform.id_postfix
        shown = to_lower(name) if sum(map(str.isupper, name)) <= 1 else name
        return f"{change.id}/{shown}/{postfix.rstrip('/') + '/' if postfix else ''}"

    def may_delete(self, snapshot: DocumentSnapshot, change: Change, is_deleted: bool) -> bool:
        """Ask the script's behavior function whether to delete at the target. is_deleted: the document is gone."""
        if name := self._behaviors.get(f"deletedocumentsof{to_lower(change.collection)}behavior"):
            return self.script.ask(snapshot, change.id, [(name, change.id, is_deleted)])[0] is True
        if name := self._behaviors.get("deletedocumentsbehavior"):
            return self.script.ask(snapshot, change.id, [(name, change.id, change.collection, is_deleted)])[0] is True
        return True

    # ---- attachments, counters and time series

    def _added(self, snapshot: DocumentSnapshot, source_id: str, id: str, added: Sequence[Any]) -> Iterator[Command]:
        """Yield the commands for the extensions that the script has added by `addAttachment` and the like.

        added: for each one its kind and name, and then the new name of an attachment or the time range of a series.
        """
        for kind, name, *more in added:
            if kind == "attachment" and (attachment := find_attachment(snapshot, source_id, name)):
                yield _attachment(id, attachment._replace(name=more[0]) if more else attachment)
            elif kind == "counter" and (counter := find_counter(snapshot, source_id, name)):
                yield _counters(id, [{"Type": "Put", "CounterName": counter.name, "Delta": counter.value}])
            elif kind == "series" and _can_be_sent(name):
                yield from _appends(id, Series(snapshot, source_id, name), *_range(*more[:2]))

    def _counters_and_series(self, snapshot: DocumentSnapshot, document: StoredDocument) -> Iterator[Command]:
        """Yield the commands for all counters and time series that are sent with a document."""
        if Kind.COUNTER in self.extensions and "HasCounters" in document.flags:
            counters = counters_of(snapshot, document.id)
            wanted = self._wanted(snapshot, document, "counters", [counter.name for counter in counters])
            puts = [{"Type": "Put", "CounterName": counter.name, "Delta": counter.value} for counter in counters]
            if operations := [put for put, is_wanted in zip(puts, wanted, strict=True) if is_wanted]:
                yield _counters(document.id, operations)
        if Kind.SERIES in self.extensions and "HasTimeSeries" in document.flags:
            for series in series_of(snapshot, document.id):
                yield from _appends(document.id, series, *self._wanted_range(snapshot, document, series.name))

    def _extension(self, snapshot: DocumentSnapshot, change: Extension) -> Iterator[Command]:
        """Yield the commands for one changed attachment, counter or segment of a time series.

        If the document has changed later, it brings all its extensions along, so only a deletion has to be sent.
        """
        row, id = change.row, change.id
        name = row.name.decode(errors="replace")
        if row.kind == "ATTACHMENT" and find_attachment(snapshot, id, name) is None:
            yield delete_attachment_command(id, name)
        elif row.kind == "ATTACHMENT" and change.is_alone and (attachment := find_attachment(snapshot, id, name)):
            yield _attachment(id, attachment)
        elif row.kind == "COUNTER" and (counter := find_counter(snapshot, id, name)) is None:
            if self._wanted(snapshot, change, "counters", [name])[0]:
                yield delete_counter_command(id, name)
        elif row.kind == "COUNTER" and counter and change.is_alone:
            if self._wanted(snapshot, change, "counters", [counter.name])[0]:
                yield _counters(id, [{"Type": "Put", "CounterName": counter.name, "Delta": counter.value}])
        elif row.kind == "SEGMENT" and not row.deleted and change.is_alone:
            header = Header.of(row.body)
            low, high = self._wanted_range(snapshot, change, header.series)
            yield from _appends(id, Series(snapshot, id, header.series), max(low, header.first), min(high, header.last))

    def _series_deletion(self, snapshot: DocumentSnapshot, change: Extension) -> Iterator[Command]:
        """Yield commands that replace a whole series after a deletion, as the stream has only the last of several."""
        row, name = change.row, RowName.of(change.row.name)
        if name.start != _DELETION and not row.deleted:
            return
        series = Series(snapshot, change.id, name.series if row.deleted else Header.of(row.body).series)
        low, high = self._wanted_range(snapshot, change, series.name)
        low = max(low, series.expired_until())
        if low <= high:
            yield delete_series_command(change.id, series.name, low, high)
            yield from _appends(change.id, series, low, high)

    def _wanted(self, snapshot: DocumentSnapshot, change: Change, what: str, names: Sequence[str]) -> list[Any]:
        """Return what the collection's behavior function says of each name. what: "counters" or "timeseries".

        Without such a function, all are wanted if documents are copied as they are, and otherwise none.
        """
        behavior = self._behaviors.get(f"load{what}of{to_lower(change.collection)}behavior")
        if behavior is None:
            return [not self._loaded] * len(names)
        return self.script.ask(snapshot, change.id, [(behavior, change.id, name) for name in names])

    def _wanted_range(self, snapshot: DocumentSnapshot, change: Change, name: str) -> tuple[int, int]:
        """Return the first and last timestamp of a series to send. The first is greater if the series is not sent."""
        result = _can_be_sent(name) and self._wanted(snapshot, change, "timeseries", [name])[0]
        if isinstance(result, dict):
            bounds = {to_lower(field): value for field, value in result.items()}
            return _range(bounds.get("from"), bounds.get("to"))
        return (0, TIME_MAX) if result else (1, 0)


def _is_own_collection(change: Change, collection: str) -> bool:
    """Return whether a collection is that of the changed document itself."""
    return key_of(change.collection) == key_of(collection)


def _can_be_sent(series: str) -> bool:
    """Return whether a series can be sent. A target makes its own rollups, and takes no appends to incremental ones."""
    return ROLLUP_SEPARATOR not in series and not is_incremental(series)


def _range(low: object, high: object) -> tuple[int, int]:
    return 0 if low is None else time_of(low), TIME_MAX if high is None else time_of(high)


def _put(id: str, fields: dict[str, Any], collection: str | None) -> Command:
    """Return the command that puts a document. collection: None for a document that is copied as it is."""
    metadata = own_metadata(fields.get(METADATA))
    if collection is not None:
        metadata = {name: value for name, value in metadata.items() if name not in ("@attachments", "@counters")}
        metadata |= {} if collection == "@empty" else {"@collection": collection}
    return {"Id": id, "ChangeVector": None, "Document": fields | {METADATA: metadata}, "Type": "PUT"}


def delete_command(id: str) -> Command:
    return {"Id": id, "ChangeVector": None, "Type": "DELETE", "Document": None}


def delete_attachment_command(id: str, name: str) -> Command:
    return {"Id": id, "Name": name, "ChangeVector": None, "Type": "AttachmentDELETE"}


def delete_counter_command(id: str, name: str) -> Command:
    return _counters(id, [{"Type": "Delete", "CounterName": name}])


def delete_series_command(id: str, name: str, low: int = 0, high: int = TIME_MAX) -> Command:
    return _series(id, name, None, [{"From": time_text(low), "To": time_text(high)}])


def _attachment(id: str, attachment: Attachment) -> Command:
    described = {"Name": attachment.name, "ContentType": attachment.content_type, "ChangeVector": None}
    return {"Id": id, **described, "Type": "AttachmentPUT", "content": attachment.content}


def _counters(id: str, operations: list[dict[str, Any]]) -> Command:
    return {"Id": id, "Counters": {"DocumentId": id, "Operations": operations}, "Type": "Counters", "FromEtl": True}


def _series(id: str, name: str, appends: list[Any] | None, deletes: list[Any] | None) -> Command:
    operation = {"Name": name, "Appends": appends, "Deletes": deletes, "Increments": None}
    return {"Id": id, "TimeSeries": operation, "Type": "TimeSeries", "FromEtl": True}


def _appends(id: str, series: Series, low: int, high: int) -> Iterator[Command]:
    """Yield the commands that append the entries of a series between two timestamps to a document of the target."""
    for chunk in series.chunks(low, high):
        entries = zip(map(time_text, chunk.times), chunk.values(), chunk.tags, strict=True)
        appends = [{"Timestamp": at, "Values": values} | ({"Tag": tag} if tag else {}) for at, values, tag in entries]
        yield _series(id, series.name, appends, None)

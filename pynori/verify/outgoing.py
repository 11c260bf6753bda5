"""The part of verifying an ETL script that does not depend on the kind of target.

`OutgoingComparison` reads the source's documents and runs the script on them, which gives what the target should have.
Its subclasses in `tables.py` and `documents.py` compare that with the target. They also list the target's *strays*: ids
that the target has, although the script reads no document with that id.

Fields that depend on the clock or on random numbers are *volatile*, and are not compared. See `volatile.py`.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from typing import Final, NamedTuple, Protocol

from pynori_core.documents import DocumentSnapshot, StoredDocument, StreamItem

from pynori import limits
from pynori.documents.foreign_rows import ForeignRow
from pynori.etl.script import Entry, Failed
from pynori.etl.source import Change, Position, Source, etag_of, is_possible_id
from pynori.etl.targets.base import Refused, Setting, Target
from pynori.letters import to_lower
from pynori.runtime.scheduling import jobs
from pynori.text.filters import lower
from pynori.verify.report import IN_CONFLICT, Finding, Kind, Options
from pynori.verify.verification import Comparison, Findings, Page, WatchedTask
from pynori.verify.versions import find_newest
from pynori.verify.volatile import variants_of

PAGE_ITEMS: Final = 4_096
_FIRST_PAGE_ITEMS: Final = 64  # later pages grow while what the script makes of them fits
_SCAN_PASSES: Final = 2  # the second one reads what has changed during the first


class SendingTask(WatchedTask, Protocol):
    def position(self) -> Position:
        """Return up to where the target has the changes."""

    def resend(self, entries: list[Entry], etags: dict[str, int], surrendered: frozenset[str]) -> list[Failed]:
        """Write the entries whose ids still have these etags, and return the refused ones. Raises: Unavailable.

        surrendered: the lower-case ids of other writers' documents that the entries may replace and delete.
        """


class Sides(NamedTuple):
    """Everything that is needed to create the comparison for one script."""

    setting: Setting
    task: SendingTask
    neighbours: Sequence[Source]  # of the other scripts that load to the same tables or collections
    others: Sequence[Source]  # of all other scripts with this kind of target, since addresses have many spellings
    options: Options
    # By script, a reason once an id column turns out to store ids in another form. Then no row is surely a stray.
    respellings: dict[str, str]


class OutgoingComparison(Comparison):
    """The base class of the comparisons for ETL. A subclass implements the abstract methods for its target."""

    def __init__(self, sides: Sides, target: Target) -> None:
        setting = sides.setting
        super().__init__(setting.transform.name, sides.task)
        self.database = setting.database
        self.transform = setting.transform
        self.source = Source(self.database, self.transform.collections)
        self._sides = sides
        self._followed = Source(self.database, self.transform.collections, target.extensions)
        self._script = target.script()
        variants = variants_of(self.transform)
        self._variants = [type(target)(replace(setting, transform=variant)).script() for variant in variants]
        self._ignored = {to_lower(name) for name in sides.options.ignore}
        self._volatile: dict[str, set[str]] = {}  # the names of fields, by the lower-case name of their loadTo
        # The same for each document of the last `expected` that has some, by its id.
        self.volatile_by_id: dict[str, dict[str, set[str]]] = {}
        self._count = _FIRST_PAGE_ITEMS

    # ---- for the kinds of targets

    @abstractmethod
    def compare_entries(self, entries: Sequence[Entry]) -> Findings:
        """Compare what the script has made of documents with the target. Raises: Refused for any of them."""

    @abstractmethod
    def stray_pages(self) -> Iterator[list[str]]:
        """Return the strays in the target's tables or collections, each once."""

    @abstractmethod
    def compare_strays(self, ids: Sequence[str]) -> Findings:
        """Return a finding for each of these strays that the target should not have."""

    @abstractmethod
    def changes_for_stray(self, snapshot: DocumentSnapshot, id: str) -> list[Change]:
        """Return the changes with which the task removes a stray."""

    def owner_of(self, snapshot: DocumentSnapshot, id: str) -> str:
        """Return the id of the document from which the target's id would be made."""
        return id

    def unlisted_deletions(self, entries: Sequence[Entry]) -> dict[str, str]:
        """Return a reason, by id, for each entry that would delete something that is not a finding."""
        return {}

    def surrendered(self, ids: Sequence[str], entries: Sequence[Entry]) -> frozenset[str]:
        """Return the lower-case ids of other writers' documents that the repair of some findings may change."""
        return frozenset()

    def strays_among(self, ids: Sequence[str]) -> list[str]:
        with closing(self.database.wide_snapshot()) as snapshot:
            return [id for id in ids if self.is_responsible(snapshot, id) and not self._is_document(snapshot, id)]

    def is_responsible(self, snapshot: DocumentSnapshot, id: str) -> bool:
        """Return whether this shard verifies an id of the target. Exactly one does, also for an impossible id."""
        return self.database.holds(self.owner_of(snapshot, id) if is_possible_id(id) else "any")

    def is_ignored(self, id: str, load_name: str, field: str) -> bool:
        return to_lower(field) in self._ignored or field in self.volatile_by_id.get(id, {}).get(to_lower(load_name), ())

    def is_neighbours(self, collection: str) -> bool:
        """Return whether a collection is read by another script that loads to the same tables or collections."""
        return any(neighbour.has(collection) for neighbour in self._sides.neighbours)

    def is_exempt(self, item: StreamItem | ForeignRow | None) -> bool:
        """Return whether an id is not to be checked in the target. `item` is its newest item in the source.

        That is so if the document is in conflict, or if another script is responsible for its data.
        """
        if item is None:
            return False
        is_own_deletion = item.kind != "DOCUMENT" and self.source.has(item.collection)
        return item.kind == "CONFLICT" or (self.is_neighbours(item.collection) and not is_own_deletion)

    def other_claim(self, snapshot: DocumentSnapshot, ids: Sequence[str]) -> str:
        """Return why another script may have written what is made from one of these ids, or ""."""
        if not self._sides.others:
            return ""
        for id in ids:
            item = find_newest(self.database, snapshot, id)
            if item is not None and any(other.has(item.collection) for other in self._sides.others):
                return f"another script may have written it, since it reads {item.id} in {item.collection}"
        return ""

    def expected(self, snapshot: DocumentSnapshot, changes: Sequence[Change]) -> tuple[list[Entry], Findings]:
        """Run the script, and return the entries that the target should have.

        Also return a finding for each document whose entry is unknown, because the script fails on it or loads it
        depending on the time or on chance. As a side effect, this adapts the page size and notes the volatile fields.
        """
        script = self._variants[0]
        self.volatile_by_id = {}
        entries, failed = script.run(snapshot, changes)
        fitting_count = len(changes) * limits.ETL_BATCH_SIZE_BYTES // (script.size_bytes + 1) + 1
        if changes:
            self._count = min(2 * self._count, fitting_count, PAGE_ITEMS)
        findings = {change.id: Finding(Kind.FAILED, f"the script fails: {reason}") for change, _, reason, _ in failed}
        if len(self._variants) == 1:
            return entries, findings
        # The second variant has another clock and other random numbers. Whatever it loads differently is volatile.
        other_entries, _ = self._variants[1].run(snapshot, changes)
        other_loads = {change.id: loads for change, loads in other_entries}
        for change, loads in entries:
            loads_of_variant = other_loads.get(change.id)
            if loads_of_variant is None or [load.name for load in loads] != [load.name for load in loads_of_variant]:
                reason = "whether the script loads it depends on the time or on random numbers"
                findings[change.id] = Finding(Kind.UNVERIFIED, "not compared", reason)
                continue
            for load, other in zip(loads, loads_of_variant, strict=True):
                names = load.fields.keys() | other.fields.keys()
                if volatile := {name for name in names if load.fields.get(name) != other.fields.get(name)}:
                    self._volatile.setdefault(to_lower(load.name), set()).update(volatile)
                    self.volatile_by_id.setdefault(change.id, {}).setdefault(to_lower(load.name), set()).update(
                        volatile
                    )
        return [entry for entry in entries if entry[0].id not in findings], findings

    # ---- the comparison

    def scan(self) -> Iterator[Page]:
        position = Position(0, "")
        for _ in range(_SCAN_PASSES):
            last_etag = self.database.last_etag
            while position.etag < last_etag:
                with closing(self.database.wide_snapshot()) as snapshot:
                    changes, etag = self.source.read(snapshot, position, self._count, limits.ETL_BATCH_SIZE_BYTES)
                    documents = [change for change in changes if isinstance(change, StoredDocument)]
                    entries, findings = self.expected(snapshot, documents)
                position = Position(etag, "")
                yield Page(len(documents), [*findings, *self._compare_in_halves(entries)])
        for strays in self.stray_pages():
            while strays:
                with closing(self.database.wide_snapshot()) as snapshot:
                    part, _, _ = self._read(snapshot, strays)
                yield Page(0, list(self.compare_strays(part)))
                strays = strays[len(part) :]
        yield from self._conflicts()
        self.has_skipped = self._has_changes(self.source, position, self.database.last_etag)

    def compare(self, ids: Sequence[str]) -> Findings:
        findings: Findings = {}
        start = 0
        while start < len(ids):
            jobs.check()
            with closing(self.database.wide_snapshot()) as snapshot:
                part, documents, strays = self._read(snapshot, ids[start : start + self._count])
                versions_before = {id: self._version(snapshot, id) for id in part}
                entries, differing = self.expected(snapshot, documents)
                differing |= {id: IN_CONFLICT for id in strays if self._is_in_conflict(snapshot, id)}
            differing |= self._compare_in_halves(entries)
            differing |= self.compare_strays(strays) if strays else {}
            shared = {document.id for document in documents if self.is_neighbours(document.collection)}
            with closing(self.database.wide_snapshot()) as snapshot:
                for id, finding in differing.items():
                    obstacle = "another script writes the same id there" if id in shared else finding.obstacle
                    findings[id] = finding._replace(
                        obstacle=obstacle, version=(versions_before[id], self._version(snapshot, id))
                    )
            start += len(part)
        return findings

    def barrier(self) -> Callable[[], bool]:
        last_etag = self.database.last_etag
        return lambda: not self._has_changes(self._followed, self._sides.task.position(), last_etag)

    def repair(self, findings: Findings) -> dict[str, str]:
        ids = list(findings)
        start = 0
        refusals: dict[str, str] = {}
        while start < len(ids):
            with closing(self.database.wide_snapshot()) as snapshot:
                part, _, _ = self._read(snapshot, ids[start : start + self._count])
                changes: dict[str, Change] = {}
                for id in part:
                    version = self._version(snapshot, id)
                    # Repair only what has not changed during or since the comparison.
                    if findings[id].version == (version, version):
                        changes |= {change.id: change for change in self._changes_for(snapshot, id)}
                etags = {id: etag_of(snapshot, id) for id in changes}
                entries, _ = self._script.run(snapshot, list(changes.values()))
                owners = {id: lower(self.owner_of(snapshot, id)) for id in part}
            withheld = {lower(id): reason for id, reason in self.unlisted_deletions(entries).items()}
            refusals |= {id: withheld[owner] for id, owner in owners.items() if owner in withheld}
            entries = [entry for entry in entries if lower(entry[0].id) not in withheld]
            refused = self._sides.task.resend(entries, etags, self.surrendered(part, entries))
            refusals |= {change.id: reason for change, _, reason, _ in refused}
            start += len(part)
        return refusals

    def notes(self) -> list[str]:
        notes = []
        if names := sorted(f"{load}.{name}" for load, fields in self._volatile.items() for name in fields):
            notes.append(f"Not compared, because they depend on the time or on random numbers: {', '.join(names)}.")
        if self.transform.mentions("load", "cmpxchg"):
            notes.append(
                f"The script '{self.name}' reads other documents or values. "
                "The task does not follow their changes, so these show as differences."
            )
        return notes

    def _read(
        self, snapshot: DocumentSnapshot, ids: Sequence[str]
    ) -> tuple[Sequence[str], list[StoredDocument], list[str]]:
        """Return as many of the ids as fit into a page with their owners, the documents among them, and the strays."""
        documents: list[StoredDocument] = []
        strays: list[str] = []
        owners: set[str] = set()
        size_bytes = 0
        for id in ids:
            owner = self.owner_of(snapshot, id)
            is_needed = is_possible_id(id) and (owner == id or owner not in owners)
            document = snapshot.get(owner) if is_needed else None
            owners.add(owner)
            size_bytes += document.size_bytes if document else 0
            if document is not None and self._is_document(snapshot, id):
                documents.append(document)
            else:
                strays.append(id)
            if size_bytes > limits.ETL_BATCH_SIZE_BYTES:
                break
        return ids[: len(documents) + len(strays)], documents, strays

    def _is_document(self, snapshot: DocumentSnapshot, id: str) -> bool:
        """Return whether the script reads a document that has exactly this id, in the same case."""
        head = snapshot.head(id) if is_possible_id(id) else None
        return head is not None and head.id == id and self.source.has(head.collection)

    def _changes_for(self, snapshot: DocumentSnapshot, id: str) -> list[Change]:
        document = snapshot.get(id) if self._is_document(snapshot, id) else None
        return self.changes_for_stray(snapshot, id) if document is None else [document]

    def _version(self, snapshot: DocumentSnapshot, id: str) -> tuple[int, int]:
        """Return a value that changes whenever the source document behind an id does.

        It is the etag together with a hash of the metadata, which lists the attachments, counters and time series.
        """
        owner = self.owner_of(snapshot, id)
        return etag_of(snapshot, owner), hash(snapshot.json(owner, True)) if is_possible_id(owner) else 0

    def _compare_in_halves(self, entries: Sequence[Entry]) -> Findings:
        """Compare entries with the target. If it refuses them, halve them until the faulty one stands alone."""
        jobs.check()
        try:
            return self.compare_entries(entries) if entries else {}
        except Refused as refusal:
            if len(entries) == 1:
                change, _ = entries[0]
                return {change.id: Finding(Kind.FAILED, str(refusal))}
        middle = len(entries) // 2
        return self._compare_in_halves(entries[:middle]) | self._compare_in_halves(entries[middle:])

    def _conflicts(self) -> Iterator[Page]:
        """Yield the ids in conflict as suspects. The task sends such a document only when the conflict is resolved."""
        after = ""
        while ids := self.database.conflicted(after, PAGE_ITEMS):
            after = ids[-1]
            yield Page(0, ids)

    def _is_in_conflict(self, snapshot: DocumentSnapshot, id: str) -> bool:
        item = find_newest(self.database, snapshot, id)
        return item is not None and item.kind == "CONFLICT" and self.source.has(item.collection)

    def _has_changes(self, source: Source, position: Position, last_etag: int) -> bool:
        """Return whether there is a change for the script after a position, up to an etag."""
        while position.etag < last_etag:
            with closing(self.database.wide_snapshot()) as snapshot:
                changes, etag = source.read(snapshot, position, 1, 1)
            if changes:
                # A change beyond the etag may have replaced one before it, but its document has another version then.
                return changes[0].etag <= last_etag
            position = position._replace(etag=etag)
        return False

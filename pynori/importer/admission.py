"""Decides what an import may write. It turns rows into the steps of a plan, and writes nothing itself.

A row's document is admitted if its id is free, or if the stored document is equal. Only `--replace` and `--merge`
change a document whose id comes from the file. A document whose id the import has generated for the very same row is
rewritten if nobody has changed it, because its column may have another type now. Anything else is an *obstacle*, and
one obstacle stops the whole import. Each step records the version that was seen, and its write fails on any other.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from pynori import limits
from pynori.documents.export.numbers import highest_number
from pynori.documents.export.versions import is_archived
from pynori.documents.numbers import ID_PREFIX, id_prefix
from pynori.documents.prefixes import are_same_ids, twin_of
from pynori.importer.contents import collection_of, content_digest, is_same_document, merged, with_ttl
from pynori.importer.documents import DocumentMaker, Rejected
from pynori.importer.extensions import as_line, conflict_version, extension_kind, owner_of
from pynori.importer.ledger import Ledger, fingerprint
from pynori.importer.options import ImportOptions
from pynori.importer.plan import Step
from pynori.importer.receipts import Receipts
from pynori.importer.rejected import TableRow
from pynori.importer.rows import Row, excerpt
from pynori.importer.scratch import IdSet
from pynori.importer.target import Stored, Target
from pynori.text.filters import lower

_REPLACING_EXTENSIONS = (b"Attachment", b"Counter", b"TimeSeries")


class Obstacle(Enum):
    """What stands in the way of a row. Each value words it, for a number of rows and an example."""

    REPEATED = (
        "{rows} would get the id of an earlier row, such as {example}; ids are case-insensitive. "
        "Remove those rows, or use another --id-field or --new-ids."
    )
    SPELLING = (
        "{rows} would get another spelling of a stored id, such as {example}; ids are case-insensitive. "
        "Correct those ids, or use another --id-field or --new-ids."
    )
    TWIN = (
        "{rows} would get the key of a stored document with another id, such as {example}. "
        "Delete those stored documents, give the rows their ids, or use --new-ids."
    )
    COLLECTION = "{rows} would get the id of a document of another collection, such as {example}. Use --new-ids."
    FOREIGN = (
        "{rows} would keep the id prefix of another collection, such as {example}, so that no key finds the document. "
        "Use --id-field or --new-ids or, if your programs use only full ids, --full-ids."
    )
    CONFLICT = "{rows} would overwrite a version that cannot be merged, such as {example}. Use --replace."
    DIFFERENT = (
        "{rows} would overwrite a stored document that differs, such as {example}. "
        "Use --replace to replace it, --merge to keep the fields that the file lacks, or --new-ids to add the rows."
    )
    EXTENSION = (
        "{rows} would overwrite an attachment, a counter or a time series that differs, such as one of {example}. "
        "Use --replace or --merge."
    )
    MENDED = (
        "{rows} without an id may be stored already, such as {example}, because the rejected rows of this file were "
        "imported. Continue with the file of rejected rows. If this is another file, use --start-over."
    )


@dataclass(frozen=True, slots=True)
class EarlierRuns:
    """What earlier runs of the same import have left behind."""

    ledger: Ledger
    receipts: Receipts
    confirmed_count: int = 0  # the first rows, which need not be sent again
    count_without_ledger: int = 0  # the first rows, whose ids the ledger lacks
    is_mended: bool = False  # whether rows without ids were stored from the file of its rejected rows


class Admission:
    """Plans the rows of one import. Without a target, it finds only the obstacles within the file."""

    def __init__(self, options: ImportOptions, target: Target | None, earlier: EarlierRuns, ids: IdSet) -> None:
        self.maker = DocumentMaker(options)
        self.replacing_count = 0  # rows whose stored document differs
        self._options = options
        self._target = target
        self._earlier = earlier
        self._ids = ids
        self._row_count = 0
        self._bare_ids: dict[int, str] = {}  # of the rows that are being planned, by their indexes
        self._keyless: set[int] = set()  # the indexes of those that would lose their keys
        self._counts: Counter[Obstacle] = Counter()
        self._examples: dict[Obstacle, str] = {}
        # For each id that the file has in conflict and the database without: whether one of the versions is equal.
        self._has_equal_version: dict[str, bool] = {}
        # Examples by the lower-case ids of the stored twins of new documents. A file that has both may bring both.
        self._twins: dict[str, str] = {}

    def plan(self, rows: Sequence[Row]) -> list[Step]:
        """Return a step for each of the next rows."""
        self._bare_ids.clear()
        self._keyless.clear()
        steps = [self._step_of(index, row) for index, row in enumerate(rows, self._row_count)]
        named = [step for step in steps if step.id and not step.reason]
        if self._target is not None and self._bare_ids:
            self._take_bare_ids(self._target, [step for step in named if step.index in self._bare_ids])
        is_repeated = self._ids.add([step.id for step in named])
        for step, is_taken in zip(named, is_repeated, strict=True):
            if is_taken:
                self._refuse_repeated(step, rows[step.index - self._row_count])
        self._row_count += len(rows)
        if self._target is not None:
            unique = [step for step, is_taken in zip(named, is_repeated, strict=True) if not is_taken]
            new_steps = []
            for step, stored in zip(unique, self._target.stored([step.id for step in unique]), strict=True):
                if stored is None:
                    new_steps.append(step)
                else:
                    self._keyless.discard(step.index)  # Its document has no other key to lose.
                    self._compare(step, rows[step.index - steps[0].index], stored)
            self._find_twins(self._target, [step for step in new_steps if step.index not in self._bare_ids])
            self._compare_extensions(self._target, [step for step in steps if step.extension and not step.reason])
        for step in named:
            if self._twins:
                self._twins.pop(lower(step.id), None)
            if step.index in self._keyless:
                self._note(Obstacle.FOREIGN, step, excerpt(step.id))
        return steps

    def refusal(self) -> str:
        """Return why the import must not begin, by the rows planned so far, or "" if it may."""
        counts, examples = self._counts.copy(), dict(self._examples)
        for id, has_equal_version in self._has_equal_version.items():
            if not has_equal_version:
                counts[Obstacle.CONFLICT] += 1
                examples.setdefault(Obstacle.CONFLICT, excerpt(id))
        for example in self._twins.values():
            counts[Obstacle.TWIN] += 1
            examples.setdefault(Obstacle.TWIN, example)
        return " ".join(
            obstacle.value.format(rows=f"{count} row{'s' * (count > 1)}", example=examples[obstacle])
            for obstacle, count in counts.items()
        )

    def _step_of(self, index: int, row: Row) -> Step:
        step = Step(index, row.line, row.source or row.text, row.member_name)
        if type(row) is TableRow:
            step.table = row.table
        step.extension = extension_kind(row.text)
        if step.extension:
            if self._options.new_ids or self._options.id_field is not None:
                step.reason = "it refers to a document by id, but this import assigns new ids"
            return step
        try:
            step.id, step.body = self.maker.make(row)
        except Rejected as error:
            step.reason = str(error)
            return step
        if self.maker.bare_id:
            self._bare_ids[index] = self.maker.bare_id
        if self.maker.loses_key and not self._options.full_ids:
            self._keyless.add(index)
        step.is_done = index < self._earlier.confirmed_count
        if not step.id and index >= self._earlier.count_without_ledger:
            step.mark = fingerprint(row)
            step.id = self._earlier.ledger.claim(step.mark)
            if self._earlier.is_mended and not step.id:
                self._note(Obstacle.MENDED, step, excerpt(step.source.decode(errors="replace")))
        return step

    def _take_bare_ids(self, target: Target, steps: list[Step]) -> None:
        """Give a row its id without the prefix if its collection has that document, as `pynori.open` does for a key."""
        bare_ids = [self._bare_ids[step.index] for step in steps]
        for step, bare_id, stored in zip(steps, bare_ids, target.stored(bare_ids), strict=True):
            if stored is not None and lower(stored.collection) == collection_of(step.body):
                step.id = bare_id

    def _find_twins(self, target: Target, steps: list[Step]) -> None:
        """Note the stored documents that have the key of a new one in its collection (`pynori/api/keys.py`)."""
        candidates = []
        for step in steps:
            collection = collection_of(step.body)
            twin_id = twin_of(id_prefix(collection), step.id)
            if not collection.startswith("@") and 0 < len(twin_id.encode()) <= limits.ID_SIZE_BYTES_MAX:
                candidates.append((step, collection, twin_id))
        versions = target.stored([twin_id for _, _, twin_id in candidates]) if candidates else []
        examples = {}
        for (step, collection, twin_id), stored in zip(candidates, versions, strict=True):
            is_in_collection = stored is not None and lower(stored.collection) == collection
            if stored is not None and is_in_collection and are_same_ids(collection, twin_id, stored.id):
                examples[lower(stored.id)] = f"{excerpt(step.id)} for {excerpt(stored.id)} (line {step.line})"
        for id in self._ids.others(list(examples)):
            self._twins[id] = examples[id]

    def _refuse_repeated(self, step: Step, row: Row) -> None:
        if row.key:  # The rows of a SQL table have different keys, and nobody could give them others.
            step.reason = (
                f"an earlier row has the id {excerpt(step.id)} too, and ids are case-insensitive. "
                "Use --id-field or --new-ids."
            )
        else:
            self._note(Obstacle.REPEATED, step, excerpt(step.id))

    def _compare(self, step: Step, row: Row, stored: Stored) -> None:
        """Decide what becomes of a document whose id is taken."""
        options = self._options
        is_chosen = options.replace or options.merge
        if stored.json is not None and lower(stored.collection) != collection_of(step.body):
            step.reason = f"the id {excerpt(step.id)} belongs to a document of the collection '{stored.collection}'"
            if not is_chosen:
                self._note(Obstacle.COLLECTION, step, f"{excerpt(step.id)} of {excerpt(stored.collection)}")
        elif step.is_done:
            return
        elif stored.json is not None and step.id.startswith(ID_PREFIX) and collection_of(step.body) == "@hilo":
            step.id = stored.id  # A tag is case-insensitive, and the higher number wins.
            step.expected = stored.change_vector
            step.is_done = highest_number(stored.json) >= highest_number(step.body)
        elif stored.id != step.id:
            self._note(Obstacle.SPELLING, step, f"{excerpt(step.id)} for {excerpt(stored.id)}")
        elif stored.json is None:
            step.expected = None
            self.replacing_count += 1
            if not options.replace:
                self._note(Obstacle.CONFLICT, step, excerpt(step.id))
        else:
            step.expected = stored.change_vector
            self._compare_contents(step, row, stored.json)

    def _compare_contents(self, step: Step, row: Row, stored: bytes) -> None:
        options, receipts = self._options, self._earlier.receipts
        is_chosen = options.replace or options.merge
        if options.merge:
            step.unmerged_digest = content_digest(step.body)
            step.body = merged(stored, step.body, row.blank_names)
        if is_same_document(stored, step.body):
            step.is_done = is_archived(stored) or not is_archived(step.body)
        elif not is_chosen and is_same_document(with_ttl(stored), step.body):
            step.is_done = True  # The export has marked this very document.
        elif not is_chosen and receipts.has_stored(step.id, content_digest(step.body)):
            step.is_done = True  # The row is imported, and its document was edited afterwards.
        else:
            self.replacing_count += 1
            is_generated = bool(step.mark) and receipts.has_sent(step.id, content_digest(stored))
            if not is_chosen and not is_generated:
                self._note(Obstacle.DIFFERENT, step, excerpt(step.id))

    def _compare_extensions(self, target: Target, steps: list[Step]) -> None:
        """Find the attachments, counters, time series and versions in conflict that would overwrite something."""
        if self._options.replace:
            return
        versions = list(
            filter(None, (conflict_version(step.source) for step in steps if step.extension == b"Conflict"))
        )
        for (id, json), stored in zip(versions, target.stored([id for id, _ in versions]), strict=True):
            if stored is not None and stored.json is not None:
                is_equal = json != b"null" and is_same_document(stored.json, json)
                self._has_equal_version[id] = self._has_equal_version.get(id, False) or is_equal
        replacing = [step for step in steps if step.extension in _REPLACING_EXTENSIONS]
        if replacing and not self._options.merge:
            for position in target.differing_extensions([as_line(step.source) for step in replacing]):
                self._note(Obstacle.EXTENSION, replacing[position], excerpt(owner_of(replacing[position].source)))

    def _note(self, obstacle: Obstacle, step: Step, example: str) -> None:
        self._counts[obstacle] += 1
        self._examples.setdefault(obstacle, f"{example} (line {step.line})")

"""Collects the rules that the rows of an export carry (`documents/export/rules.py`), and gives them to the target.

The target is asked twice. Before anything is written, it refuses rules that it could not take. After the last row it
stores them, as it does those of a dump, so that a schema does not reject a document that is older than it.

The *history* in the same member says what has happened to the documents. It binds no write, so `--no-rules` does not
leave it out. Its migrations are stored before the first row, to cover an interrupted import, and its numbers last.
Before all that, the target refuses documents whose history does not fit its own (`documents/export/arrivals.py`).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from functools import reduce

from pynori.documents.catalog import Catalog, CatalogEntry, PastMigrations
from pynori.documents.collection_names import MIGRATIONS
from pynori.documents.export.arrivals import Arrival
from pynori.documents.export.migrations import RecordedMigrations, with_recorded
from pynori.documents.export.numbers import highest_number, highest_numbers, is_valid
from pynori.documents.export.rules import MEMBER, CarriedRules, RulesOrder
from pynori.documents.numbers import ID_PREFIX
from pynori.errors import BadRequest, InvalidArgument, LimitExceeded
from pynori.importer.contents import collection_of
from pynori.importer.cover import Cover
from pynori.importer.duplicates import find_duplicate
from pynori.importer.options import ImportOptions
from pynori.importer.plan import Plan, Step
from pynori.importer.rows import BrokenFile, excerpt
from pynori.importer.target import Refused, Target
from pynori.letters import to_lower
from pynori.text.filters import lower

WITHOUT_RULES = "To import only the documents, use --no-rules."
_HILO = "@hilo"
_SOURCES_MAX = 10_000  # collections that are remembered; a file with more cannot be moved into one with its rules


class _Histories:
    """Finds the collections whose rows come with several histories. A *part* is one of some concatenated exports."""

    def __init__(self) -> None:
        self._by_source: dict[str, set[PastMigrations]] = {}  # of the parts that have ended
        self._names: Catalog | None = None  # from the member of the present part
        self.records = RecordedMigrations()  # of the present part, as is the next
        self.sources: set[str] = set()

    def begin_part(self, names: Catalog) -> None:
        """Rows before the first member, as in a sorted file, belong to its part."""
        if self._names is not None:
            self._end_part()
        self._names = names

    def _end_part(self) -> None:
        catalog = with_recorded(self._names or Catalog(), self.records.to_catalog())
        for source in self.sources:
            self._by_source.setdefault(source, set()).add(catalog.entry(source).migrations)
        self.records = RecordedMigrations()
        self.sources = set()

    def find_mixed(self) -> str | None:
        """Return such a collection, once all rows are read."""
        self._end_part()
        return next((source for source, histories in self._by_source.items() if len(histories) > 1), None)


class FileRules:
    """The rules of one file. Any row may have some, because exports can be concatenated or sorted."""

    def __init__(self, options: ImportOptions) -> None:
        self._options = options
        self._carried = CarriedRules()
        self.has_history = False  # whether the file tells which migrations its documents have been through
        self.stored_records = RecordedMigrations()  # the rows of `@migrations` that stay documents
        self._skipped_records = RecordedMigrations()  # those of which only the names reach the target
        self._numbers: dict[str, int] = {}  # the highest that the source has generated, by tag
        self._migrations = Catalog()
        self.histories = _Histories()
        self._sources: set[str] = set()  # the collections that the rows name, in lower case

    def add(self, member: bytes, line: int) -> None:
        """Take the member of a row. Raises BrokenFile."""
        try:
            carried = CarriedRules.from_json(member)
            self._migrations = self._migrations.merged(carried.catalog.only_migrations())
            self.histories.begin_part(carried.catalog.only_migrations())
            self._numbers = highest_numbers([self._numbers, carried.numbers or {}])
            self.has_history = True
            if not self._options.no_rules:
                self._carried = self._carried.merged(carried.without_history())
        except (BadRequest, LimitExceeded) as error:
            if self._options.no_rules:
                return
            reason = str(error).rstrip(".")
            raise BrokenFile(f"{MEMBER} in line {line} cannot be imported: {reason}. {WITHOUT_RULES}") from None

    def take_record(self, collection: str, id: str, json: bytes) -> bool:
        """Note a row if it is one of the source's internal records, and return whether it must not be stored.

        Such a record has its meaning only in its own collection and under its own id.
        """
        if collection not in (MIGRATIONS, _HILO):
            return False
        is_skipped = self._options.changes_ids or to_lower(self._options.collection or collection) != collection
        if collection == MIGRATIONS:
            (self._skipped_records if is_skipped else self.stored_records).add(id, json)
            self.histories.records.add(id, json)
            self.has_history = True
        elif is_skipped and lower(id).startswith(lower(ID_PREFIX)):
            tag = lower(id[len(ID_PREFIX) :])
            if is_valid(tag, number := highest_number(json)):
                self._numbers[tag] = max(number, self._numbers.get(tag, 0))
        return is_skipped

    def note_source(self, collection: str) -> None:
        """Note the collection that a row names. The database's own ones have no rules."""
        if not collection.startswith("@") and len(self._sources) < _SOURCES_MAX:
            self._sources.add(to_lower(collection))
            self.histories.sources.add(to_lower(collection))

    @property
    def are_present(self) -> bool:
        return bool(self._carried)

    def migrations(self) -> Catalog:
        """Return a catalog with the past migrations of the rows, under the collections that they go to."""
        collection = self._options.collection
        by_source = with_recorded(self._migrations, self._skipped_records.to_catalog())
        if collection is None:
            return by_source
        of_sources = (by_source.entry(source).migrations for source in self._sources)
        entry = CatalogEntry(migrations=reduce(PastMigrations.merged, of_sources, PastMigrations()))
        return Catalog(collections={to_lower(collection): entry}).only_migrations()

    def numbers(self) -> dict[str, int]:
        """Return the highest numbers of the source by the tags that they have in the target."""
        options = self._options
        if options.new_ids:
            return {}
        if options.id_field is None or options.collection is None:
            return self._numbers
        # The field may hold the generated number, which then follows the prefix of the new collection.
        tag = lower(options.collection)
        number = max((self._numbers.get(lower(source), 0) for source in self._sources), default=0)
        return {tag: number} if is_valid(tag, number) else {}

    def chosen(self) -> CarriedRules:
        """Return the rules for the target, once all rows are read. Raises BrokenFile."""
        collection = self._options.collection
        if collection is None or not self._carried:
            return self._carried
        bound = sorted(source for source in self._sources if self._carried.only(source))
        if not bound:
            return CarriedRules()
        if len(self._sources) > 1:
            raise BrokenFile(
                f"--collection joins several collections, so the rules of {excerpt(bound[0])} would bind the others "
                f"too. Nothing was stored. {WITHOUT_RULES}"
            )
        try:
            return self._carried.moved(bound[0], collection)
        except InvalidArgument as error:
            raise BrokenFile(f"{error.message} Nothing was stored. {WITHOUT_RULES}") from None


def check_history(rules: FileRules, plan: Plan, target: Target) -> None:
    """Raise BrokenFile if the rows have been through other migrations than the collections that they would join."""
    if (mixed := rules.histories.find_mixed()) is not None:
        raise BrokenFile(
            f"the rows for {excerpt(mixed)} have been through different migrations, so a later run would skip some or "
            "change them twice. Nothing was stored. Export and import each part by itself."
        )
    if not rules.has_history or not target.facts().document_count:
        return
    written = set()
    known_counts = Counter[str]()
    for step in _documents(plan):
        collection = to_lower(collection_of(step.body))
        is_merged = step.unmerged_digest is not None  # It keeps fields that have the history of the target.
        known_counts[collection] += step.is_done or (step.expected != "" and not is_merged)
        if not step.is_done:
            written.add(collection)
    records = rules.stored_records.to_catalog()
    brought = with_recorded(rules.migrations(), records)
    arrivals = {
        collection: Arrival(
            brought.entry(collection).migrations,
            records.entry(collection).migrations.names,
            collection in written,
            known_counts[collection],
        )
        for collection in sorted({*written, *records.collections})
    }
    try:
        target.import_rules(RulesOrder(CarriedRules(), is_dry_run=True, arrivals=arrivals))
    except Refused as error:
        raise BrokenFile(str(error)) from None


def check_rules(rules: CarriedRules, options: ImportOptions, plan: Plan, target: Target, cover: Cover) -> None:
    """Raise BrokenFile if the target could not take the rules after the plan, or what it raises for lack of rights."""
    known_counts = Counter(collection_of(step.body) for step in _documents(plan) if step.is_done or step.expected != "")
    try:
        new_rules = target.import_rules(RulesOrder(rules, True, options.replace or options.merge, known_counts))
    except Refused as error:
        raise BrokenFile(str(error)) from None
    for rule in new_rules:
        collection = lower(rule.collection)
        rows = ((str(step.line), step.body) for step in _documents(plan) if collection_of(step.body) == collection)
        if lines := find_duplicate(rule, rows, cover):
            raise BrokenFile(
                f"lines {lines[0]} and {lines[1]} have the same value under the file's unique rule '{rule.name}'. "
                f"Nothing was stored. Change or remove one of them. {WITHOUT_RULES}"
            )


def store_migrations(rules: FileRules, options: ImportOptions, target: Target) -> None:
    """Have the target store the migrations of the rows. Raises BrokenFile if it has no catalog of its own."""
    if (migrations := rules.migrations()).collections:
        try:
            target.import_rules(RulesOrder(CarriedRules(catalog=migrations)))
        except Refused as error:
            if not options.no_rules:
                raise BrokenFile(str(error)) from None


def store_numbers(rules: FileRules, target: Target) -> None:
    """Have the target skip the numbers of the source. Call this after the rows, which may have HiLo documents."""
    for tag, number in rules.numbers().items():
        [stored] = target.stored([ID_PREFIX + tag])
        if stored is None or highest_number(stored.json or b"{}") < number:
            target.skip_numbers(tag, number)


def store_rules(rules: CarriedRules, options: ImportOptions, target: Target) -> None:
    """Have the target store the rules. Raises BrokenFile if it refuses one."""
    try:
        target.import_rules(RulesOrder(rules, replaces=options.replace or options.merge))
    except Refused as error:
        raise BrokenFile(str(error)) from None


def _documents(plan: Plan) -> Iterator[Step]:
    for segment in plan.segments():
        yield from (step for step in segment.steps if not step.reason and not step.extension)

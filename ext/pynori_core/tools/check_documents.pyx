"""Checks the tables of a document database against the invariants D1 to D13 of pynori/documents/TABLES.md.

The check reads one snapshot. It follows every index entry to its row, validates every body, and recomputes all counts
to compare them with the stored ones, which the code calls `told`. Each problem becomes a *finding*, a line of text that
names the invariant and the etag. The check continues after a finding, until there are FINDINGS_MAX of them.
"""

from libc.stddef cimport size_t
from libc.stdint cimport uint8_t, uint32_t, uint64_t
from libc.string cimport memcmp, memcpy

from pynori_core.base cimport E_NOT_FOUND, OK, ErrorDetail, error_exception, error_set
from pynori_core.documents cimport (
    CONFLICT_VERSIONS_MAX, COVER_DELETION, COVER_LISTS, COVER_REVISED, COVER_SIMPLE_VECTOR, COVER_SPELLING,
    ID_KEY_SIZE_MAX, ID_SIZE_MAX, INDEX_ID, ITEM_CONFLICT, ITEM_KEY_SIZE_MAX, ITEM_KINDS, ITEM_REVISION, KEY_OF_VECTOR,
    KINDS, REVISION_NAME_SIZE, SET_DELETIONS, VECTOR_CONFLICT, VECTOR_ENTRIES_MAX, VECTOR_KEY_SIZE, CollectionRecord,
    Cover, DatabaseState, Departure, DocumentTables, Item, VectorEntry, collection_read, conflict_read, conflict_seek,
    conflict_step, cover_flags, departure_find, departure_next, dictionary_read, extensions_alive, identifier_key,
    identifier_spelling, item_body_valid, item_decode, item_decode_head, item_dictionary, item_key, item_vector,
    kind_extends, kind_traits, known_read, old_keys_equal, revision_name, revision_vector_key, rows_counted, state_read,
    tables_home, tables_key, tables_open, tables_set, upgrade_state, vector_compare,
)
from pynori_core.storage cimport Transaction, Txn
from pynori_core.trees cimport (
    SET_ALL, Cursor, IndexEntry, RowScan, Tree, Value, cursor_first, cursor_init, cursor_next, cursor_seek,
    cursor_value, scan_next, scan_start, set_contains, set_count, table_find, table_row, tree_get64, tree_open,
)

from pynori_core.values import check_value_indexes


cdef class DocumentChecker:
    cdef Txn* txn
    cdef DocumentTables tables
    cdef DatabaseState state
    cdef list findings
    cdef dict counts                   # (collection, kind) -> live rows
    cdef set dictionary_ids            # that were checked
    cdef uint64_t live
    cdef uint64_t conflicts
    cdef uint64_t versions
    cdef uint64_t vector_keys          # second keys of revisions
    cdef uint64_t deletions[11]        # of extensions, by kind (ITEM_KINDS)

    cdef int finding(self, str text) except -1:
        self.findings.append(text)
        return 0

    cdef int entries(self) except -1:
        """Check D1 to D3 for every entry of the index of ids."""
        cdef Cursor cursor
        cdef Value value
        cdef IndexEntry entry
        cdef int code
        cursor_init(&cursor, &self.tables.items.indexes[INDEX_ID])
        code = cursor_first(&cursor)
        while code == OK and len(self.findings) < FINDINGS_MAX:
            code = cursor_value(&cursor, &value)
            if code != OK:
                break
            memcpy(&entry, value.data, sizeof(IndexEntry))
            if cursor.key[0] == KEY_OF_VECTOR:
                self.vector_keys += 1
            else:
                self.live += 1
                self.entry(cursor.key, cursor.key_size, &entry)
            if (<Cover*>entry.cover).kind == ITEM_CONFLICT:
                self.conflict(cursor.key, cursor.key_size, entry.row_id)
            code = cursor_next(&cursor)
        return self.ended(code)

    cdef int entry(self, const uint8_t* key, size_t key_size, IndexEntry* entry) except -1:
        cdef Cover* cover = <Cover*>entry.cover
        cdef Value row
        cdef Item item
        cdef uint8_t made[ITEM_KEY_SIZE_MAX]
        cdef size_t made_size
        cdef uint64_t spelling = 0
        cdef bint is_told
        place = f"etag {entry.row_id}"
        if table_row(&self.tables.items, entry.row_id, entry.page, 0, &row) != OK:
            return self.finding(f"D2: {place}: an index entry leads to no readable row")
        if item_decode(self.txn, entry.row_id, &row, &item) != OK:
            return self.finding(f"D2: {place}: {self.txn.error.text.decode()}")
        if entry.row_id > self.state.last_etag:
            self.finding(f"D1: {place}: beyond the last etag, {self.state.last_etag}")
        if item.header.kind != cover.kind or item.header.collection != cover.collection:
            self.finding(f"D2: {place}: kind or collection of the index entry and of the row differ")
        made_size = item_key(&item, made)
        if made_size and not kind_extends(item.header.kind):
            made_size = tables_key(&self.tables, item.id, item.header.id_size, made)
        if made_size != key_size or memcmp(made, key, key_size):
            return self.finding(f"D2: {place}: the row's id has another key")
        is_told = identifier_spelling(item.id, item.header.id_size, key, key_size, &spelling)
        if cover.flags & COVER_SPELLING and (not is_told or spelling != cover.spelling):
            self.finding(f"D2: {place}: the index entry spells the id in another way")
        if (item.header.vector_count == 0) != bool(cover.flags & COVER_SIMPLE_VECTOR):
            self.finding(f"D2: {place}: the index entry is wrong about the change vector")
        if cover.flags & (COVER_LISTS | COVER_REVISED) != cover_flags(item.header.flags):
            self.finding(f"D2: {place}: the index entry is wrong about the flags")
        self.body(&item)
        if kind_extends(item.header.kind):
            self.extension(key, key_size, cover, &item)
        return self.sets(entry.row_id, item.header.collection, item.header.kind)

    cdef int body(self, const Item* item) except -1:
        if not item_body_valid(item):
            self.finding(f"D2: etag {item.etag}: this is not the body of a {name_of(item.header.kind)}")
        return self.compressed_body(item) if item.compressed_size else 0

    cdef int compressed_body(self, const Item* item) except -1:
        """Check D13. A read may have used a cached dictionary, so both stored copies are looked up."""
        cdef uint32_t id = item_dictionary(item)
        cdef Value dictionary
        if id in self.dictionary_ids:
            return 0
        self.dictionary_ids.add(id)
        for tree in ("database", "collections"):
            if id and not dictionary_read(self.txn, tree == "collections", id, &dictionary):
                self.finding(f"D13: the copy of dictionary {id} in tree '{tree}' is missing or damaged")
        return 0

    cdef int extension(self, const uint8_t* key, size_t key_size, const Cover* cover, const Item* item) except -1:
        """Check D9 and D10 for one extension: its deletion flags, and for a revision its name and second key."""
        cdef uint8_t second[VECTOR_KEY_SIZE]
        cdef uint8_t name[REVISION_NAME_SIZE]
        cdef IndexEntry entry
        cdef bint deleted = item.body_size == 0
        self.deletions[item.header.kind] += deleted
        if deleted != (cover.flags & COVER_DELETION != 0) \
                or deleted != set_contains(&self.tables.items, SET_DELETIONS, item.etag):
            self.finding(f"D9: etag {item.etag}: row, index entry and set differ on whether it is a deletion")
        if item.etag > self.state.extension_etags[item.header.kind - ITEM_REVISION]:
            self.finding(f"D9: etag {item.etag}: beyond the last etag of its kind")
        if item.header.kind != ITEM_REVISION or deleted or item.name_size != REVISION_NAME_SIZE:
            return 0
        revision_name(item.header.last_modified, item.vector, item.header.vector_count, name)
        revision_vector_key(key, key_size, second)
        if memcmp(name, item.name, REVISION_NAME_SIZE) or table_find(
                &self.tables.items, INDEX_ID, second, VECTOR_KEY_SIZE, &entry) != OK or entry.row_id != item.etag:
            self.finding(f"D10: etag {item.etag}: the revision is not found by its time and its change vector")
        return 0

    cdef int extension_totals(self) except -1:
        cdef uint64_t total = 0
        cdef uint8_t kind
        for kind in range(ITEM_REVISION, ITEM_KINDS):
            total += self.deletions[kind]
            if self.deletions[kind] != self.state.extension_deletions[kind - ITEM_REVISION]:
                self.finding(f"D9: the count of deleted {name_of(kind)}s is not {self.deletions[kind]}")
        if set_count(&self.tables.items, SET_DELETIONS) != total:
            self.finding(f"D9: the set of deletions has another size than {total}")
        if self.vector_keys != extensions_alive(&self.state, ITEM_REVISION):
            self.finding(f"D10: {self.vector_keys} keys by change vector are not one for each revision")
        return 0

    cdef int conflict(self, const uint8_t* key, size_t key_size, uint64_t newest) except -1:
        """Check D7 for one id: its listed versions exist, and all their change vectors conflict with each other."""
        cdef uint64_t etags[CONFLICT_VERSIONS_MAX]
        cdef VectorEntry entries[VECTOR_ENTRIES_MAX]
        cdef VectorEntry others[VECTOR_ENTRIES_MAX]
        cdef Item item
        cdef Item other
        cdef int count = 0
        cdef int first
        cdef int second
        cdef int size
        place = f"the conflict of etag {newest}"
        self.conflicts += 1
        if conflict_read(&self.tables, key, key_size, etags, &count) != OK:
            return self.finding(f"D7: {place}: it has no list of versions")
        self.versions += count
        self.live += count - 1
        if etags[count - 1] != newest:
            self.finding(f"D7: {place}: its index entry does not lead to the newest version, {etags[count - 1]}")
        for first in range(count):
            if not self.version(key, key_size, etags[first], &item):
                self.finding(f"D7: {place}: the version {etags[first]} is not a readable row of this id")
                continue
            if first < count - 1:
                self.body(&item)
                self.sets(etags[first], item.header.collection, item.header.kind)
            size = item_vector(&self.tables, &item, entries)
            for second in range(first):
                if self.version(key, key_size, etags[second], &other) and vector_compare(
                        entries, size, others, item_vector(&self.tables, &other, others)) != VECTOR_CONFLICT:
                    self.finding(f"D7: {place}: of {etags[second]} and {etags[first]} one has seen the other")
        return 0

    cdef bint version(self, const uint8_t* key, size_t key_size, uint64_t etag, Item* item) noexcept:
        """Whether a row is one of the versions of an id."""
        cdef uint8_t made[ID_KEY_SIZE_MAX]
        cdef Value row
        if tree_get64(&self.tables.items.rows, etag, &row) != OK or item_decode(self.txn, etag, &row, item) != OK:
            return False
        return (item.header.kind == ITEM_CONFLICT and item.header.vector_count > 0
                and item.header.id_size <= ID_SIZE_MAX
                and old_keys_equal(made, identifier_key(item.id, item.header.id_size, made), key, key_size))

    cdef int sets(self, uint64_t etag, uint32_t collection, uint8_t kind) except -1:
        cdef uint8_t each
        if not set_contains(&self.tables.items, SET_ALL, etag) or not set_contains(
                &self.tables.items, tables_home(collection, kind), etag):
            self.finding(f"D3: etag {etag}: alive, and not in its sets")
        for each in range(1, ITEM_REVISION):
            if KINDS[each].listed and set_contains(&self.tables.items, tables_set(0, each), etag) != (each == kind):
                self.finding(f"D3: etag {etag}: wrong about the set of {name_of(each)}s")
        place = (collection if KINDS[kind].by_collection else 0, kind)
        self.counts[place] = self.counts.get(place, 0) + 1
        return 0

    cdef int totals(self) except -1:
        """D3 and D4: nothing else is in the sets, and the counts are right."""
        cdef CollectionRecord record
        cdef const uint8_t* name
        cdef size_t name_size
        cdef uint32_t number
        cdef uint8_t kind
        cdef uint64_t told
        sums = [0] * ITEM_KINDS
        for number in range(1, self.state.collections + 1):
            if collection_read(&self.tables, number, &record, &name, &name_size) != OK:
                self.finding(f"D4: collection {number} is missing")
                continue
            for kind in range(1, ITEM_KINDS):
                if KINDS[kind].by_collection:
                    told = rows_counted(&record, KINDS[kind].collection_count)
                    sums[kind] += told
                    self.total(number, kind, told)
        for kind in range(1, ITEM_KINDS):
            told = rows_counted(&self.state, KINDS[kind].state_count)
            if not KINDS[kind].by_collection:
                self.total(0, kind, told)
            elif sums[kind] != told:
                self.finding(f"D4: the database counts {told} {name_of(kind)}s, its collections {sums[kind]}")
            elif KINDS[kind].listed and set_count(&self.tables.items, tables_set(0, kind)) != told:
                self.finding(f"D3: the set of {name_of(kind)}s has another size than the collections' count")
        if self.counts:
            self.finding(f"D4: rows of collections that are missing: {sorted(self.counts)[:5]}")
        if set_count(&self.tables.items, SET_ALL) != self.live:
            self.finding(f"D3: {set_count(&self.tables.items, SET_ALL)} live rows, {self.live} index entries")
        return 0

    cdef int total(self, uint32_t collection, uint8_t kind, uint64_t told) except -1:
        """Check that the rows found, the stored count and the size of the set agree for one collection and kind."""
        counted = self.counts.pop((collection, kind), 0)
        members = set_count(&self.tables.items, tables_set(collection, kind))
        if counted != told or counted != members:
            self.finding(f"D4: collection {collection}, {name_of(kind)}s: {counted} rows, told {told}, set {members}")
        return 0

    cdef int others(self) except -1:
        """Check D7 and D8: the counts of conflicts, and the change vector of what other instances have sent."""
        cdef VectorEntry known[VECTOR_ENTRIES_MAX]
        cdef Cursor cursor
        cdef uint64_t lists = 0
        cdef uint64_t members = set_count(&self.tables.items, tables_set(0, ITEM_CONFLICT))
        cdef int count
        cdef int code = conflict_seek(&cursor, &self.tables, <const uint8_t*>b"", 0)
        while code == OK:
            lists += 1
            code = conflict_step(&cursor)
        self.ended(code)
        if not self.conflicts == lists == self.state.conflicts:
            self.finding(f"D7: {self.conflicts} ids in conflict, {lists} lists, told {self.state.conflicts}")
        if not self.versions == members == self.state.versions:
            self.finding(f"D7: {self.versions} versions in conflict, set {members}, told {self.state.versions}")
        count = known_read(&self.tables, known)
        if count < 0:
            self.finding("D8: the vector of other instances is invalid")
        return 0

    cdef int order(self) except -1:
        """D5: numbers of user transactions never fall along the etags."""
        cdef RowScan scan
        cdef Item item
        cdef uint64_t last = 0
        cdef int code = scan_start(&scan, &self.tables.items, SET_ALL, 0, False)
        while code == OK and len(self.findings) < FINDINGS_MAX:
            code = scan_next(&scan)
            if code == OK:
                code = item_decode_head(self.txn, scan.row_id, &scan.row, &item)
            if code == OK:
                if item.header.user_txn < last:
                    self.finding(f"D5: etag {scan.row_id}: user transaction {item.header.user_txn} after {last}")
                last = item.header.user_txn
        return self.ended(code)

    cdef int departures(self) except -1:
        """Check D6, and that each departure (documents/departures.pyx) can be found both by etag and by id."""
        cdef uint8_t key[ID_KEY_SIZE_MAX]
        cdef Departure departure
        cdef IndexEntry entry
        cdef Cursor cursor
        cdef size_t key_size
        cdef uint64_t etag = 0
        cdef uint64_t by_etag = 0
        cdef uint64_t by_key = 0
        cdef int code = departure_next(&self.tables, 0, 0, True, &departure)
        while code == OK and len(self.findings) < FINDINGS_MAX:
            by_etag += 1
            place = f"the departure of etag {departure.etag} from collection {departure.collection}"
            if not 0 < departure.collection <= self.state.collections or departure.etag > self.state.last_etag:
                self.finding(f"D6: {place}: of a collection or etag that was never given")
            key_size = tables_key(&self.tables, departure.id, departure.id_size, key)
            if departure_find(&self.tables, departure.collection, key, key_size, &etag) != OK \
                    or etag != departure.etag:
                self.finding(f"D6: {place}: not found by its id")
            if table_find(&self.tables.items, INDEX_ID, key, key_size, &entry) != OK or entry.row_id < departure.etag:
                self.finding(f"D6: {place}: its id has no row of that etag or a later one")
            code = departure_next(&self.tables, departure.collection, departure.etag + 1, True, &departure)
        self.ended(code)
        cursor_init(&cursor, &self.tables.collections)
        code = cursor_seek(&cursor, b"l", 1)
        while code == OK and cursor.key[0] == c"l":
            by_key += 1
            code = cursor_next(&cursor)
        self.ended(code)
        if by_key != by_etag:
            self.finding(f"D6: {by_etag} departures by etag, {by_key} by id")
        return 0

    cdef int ended(self, int code) except -1:
        cdef ErrorDetail error
        if code != OK and code != E_NOT_FOUND:
            error = self.txn.error
            error_set(&error, code, b"the walk through the tables failed")
            self.finding(f"D2: {error_exception(&error)}")
        return 0


cdef str name_of(uint8_t kind):
    return kind_traits(kind).name.decode()


def is_extended_database(Transaction owner not None):
    """Whether the transaction's environment holds a database whose documents may have extensions."""
    cdef DocumentTables tables
    cdef DatabaseState state
    if tables_open(owner.txn, 0, &tables) != OK or state_read(&tables, &state) != OK:
        return False
    upgrade_state(&state)
    return state.is_extended != 0


def check_documents(Transaction owner not None):
    """Findings about the database in the transaction's environment; none when it holds no database."""
    cdef DocumentChecker checker = DocumentChecker.__new__(DocumentChecker)
    cdef Tree tree
    checker.txn = owner.txn
    checker.findings = []
    checker.counts = {}
    checker.dictionary_ids = set()
    if tree_open(owner.txn, b"database", 8, &tree) == E_NOT_FOUND:
        return checker.findings
    if tables_open(owner.txn, 0, &checker.tables) != OK or state_read(&checker.tables, &checker.state) != OK:
        checker.ended(owner.txn.error.code)
        return checker.findings
    checker.entries()
    checker.totals()
    checker.extension_totals()
    checker.others()
    checker.order()
    checker.departures()
    return checker.findings + check_value_indexes(owner)

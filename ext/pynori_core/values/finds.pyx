"""Runs a find: it walks the routes of its branches or scans its collection, and judges each candidate.

A candidate that cannot belong to the page is only counted, and only as many of those as the plan allows. An entry whose
range is the whole condition is counted without its row.
"""

cimport cython
from libc.stdint cimport UINT64_MAX, uint8_t, uint16_t, uint32_t, uint64_t
from libc.string cimport memset

from pynori_core.base cimport (
    E_BUSY, E_INVALID, E_NOT_FOUND, OK, Output, arena_init, arena_release, output_clear, output_init, output_release,
)
from pynori_core.conditions cimport root_of
from pynori_core.documents cimport (
    FORM_FULL, ID_KEY_SIZE_MAX, ITEM_DOCUMENT, DocumentSnapshot, Item, Snapshot, Text, collection_find, identifier_key,
    item_decode_head, item_expand, snapshot_exception, snapshot_find, snapshot_view, stored_document, tables_set,
)
from pynori_core.encoding cimport BlittableValue, document_view
from pynori_core.storage cimport LeafEntry, PageHeader
from pynori_core.trees cimport Cursor, cursor_next, leaf_entry, leaf_key, leaf_value, scan_next, scan_start

cdef enum:
    STEP_CANDIDATES = 128              # between two looks at the deadline
    STEPS_WITHOUT_GIL = 16             # of a find that Python runs, between two chances to cancel it
    PLAN_MEMORY_BYTES_MAX = 67108864

cdef uint64_t UNCOUNTED_TOTAL = <uint64_t>1 << 40  # as in `pynori/documents/finds.py`
cdef uint64_t DOUBTED_TOTAL = <uint64_t>1 << 52    # the same


cdef int finder_begin(Finder* finder, Snapshot* view, Text collection_key, const BlittableValue* plan) noexcept nogil:
    memset(finder, 0, sizeof(Finder))
    finder.view = view
    arena_init(&finder.arena, PLAN_MEMORY_BYTES_MAX)
    page_init(&finder.page)
    output_init(&finder.start, 0)
    output_init(&finder.end, 0)
    output_init(&finder.tie, 0)
    output_init(&finder.seen, 0)
    output_init(&finder.values, 0)
    output_init(&finder.key, 0)
    cdef int code = plan_read(&finder.plan, plan, &finder.arena, &finder.values)
    if code != OK:
        return code
    finder.page.take = 0 if finder.plan.mode == FIND_COUNT else finder.plan.take
    finder.count_left = UINT64_MAX if finder.plan.mode == FIND_COUNT else finder.plan.count_max
    finder.is_counting = finder.count_left != 0
    code = collection_find(&view.tables, collection_key.data, collection_key.size, &finder.collection)
    if code == E_NOT_FOUND:
        finder.collection = 0
        return OK
    code = code or routes_choose(finder)
    if code != OK or not finder.scans:
        return code
    return scan_start(&finder.scan, &view.tables.items, tables_set(finder.collection, ITEM_DOCUMENT), 0, False)


cdef void finder_release(Finder* finder) noexcept nogil:
    arena_release(&finder.arena)
    page_release(&finder.page)
    output_release(&finder.start)
    output_release(&finder.end)
    output_release(&finder.tie)
    output_release(&finder.seen)
    output_release(&finder.values)
    output_release(&finder.key)


cdef int finder_step(Finder* finder) noexcept nogil:
    cdef int code = OK if finder.collection else E_NOT_FOUND
    for _ in range(STEP_CANDIDATES):
        code = code or (scan_advance(finder) if finder.scans else walk_advance(finder))
        if code != OK:
            return finder_finish(finder) if code == E_NOT_FOUND else code
    return E_BUSY


cdef int finder_finish(Finder* finder) noexcept nogil:
    cdef size_t uncertain_count = key_list_count(&finder.page.unsortable)
    cdef size_t position
    cdef int code = finder.values.failure or finder.key.failure or page_finish(&finder.page)
    for position in range(key_list_count(&finder.page.sorted)):
        uncertain_count += key_list_at(&finder.page.sorted, position).flags == UNCERTAIN_MATCH
    if finder.plan.mode == FIND_DOUBTS:
        page_keep_flagged(&finder.page, UNCERTAIN_MATCH)
    if finder.plan.mode != FIND_COUNT and finder.plan.count_max == 0:
        finder.total = finder_row_count(finder)
    elif finder.is_counting and uncertain_count == finder.uncertain_count:
        finder.total = finder.match_count
    else:
        finder.total = UNCOUNTED_TOTAL
    if finder.plan.mode == FIND_PAGE and uncertain_count:
        finder.total += DOUBTED_TOTAL
    return code


cdef size_t finder_row_count(const Finder* finder) noexcept nogil:
    return key_list_count(&finder.page.unsortable) + key_list_count(&finder.page.sorted)


cdef int finder_row(Finder* finder, size_t position, Item* item) noexcept nogil:
    cdef const Keyed* row = page_row(&finder.page, position)
    return snapshot_find(finder.view, row.key + row.key_size - row.id_size, row.id_size, item)


# ---- one candidate

cdef inline bint may_count_another(Finder* finder) noexcept nogil:
    """Return whether a candidate after the page is still counted."""
    finder.is_counting = finder.is_counting and finder.count_left != 0
    finder.count_left -= finder.is_counting
    return finder.is_counting


cdef int row_visit(Finder* finder, const Item* item, bint* is_sorted_match) noexcept nogil:
    """Judge a candidate, and give it to the page if it matches."""
    cdef Verdict verdict = plan_judge(&finder.plan, item, &finder.values)
    cdef Output* key = &finder.key
    is_sorted_match[0] = False
    if verdict == NO_MATCH:
        return finder.values.failure
    finder.match_count += 1
    if finder.plan.mode == FIND_COUNT and verdict == CERTAIN_MATCH:
        return OK
    output_clear(key)
    is_sorted_match[0] = (finder.plan.mode != FIND_COUNT
                          and sort_key_append(key, finder.plan.order, item, &finder.values))
    finder.uncertain_count += verdict == UNCERTAIN_MATCH or not is_sorted_match[0]
    if finder.values.failure != OK or key.failure != OK:
        return finder.values.failure or key.failure
    if is_sorted_match[0]:
        return page_add(&finder.page, output_text(key), id_key_size(item), verdict)
    output_clear(key)
    item_id_append(key, item)
    key_list_add(&finder.page.unsortable, output_text(key), 0, id_key_size(item), UNCERTAIN_MATCH)
    return key.failure or finder.page.unsortable.items.failure or finder.page.unsortable.keys.failure


cdef inline size_t id_key_size(const Item* item) noexcept nogil:
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    return identifier_key(item.id, item.header.id_size, key)


cdef inline bint is_sorted_by_id(const Finder* finder) noexcept nogil:
    """Return whether an id alone can show that its document is after the page."""
    return finder.plan.order.size == 0 and finder.page.last.size != 0


cdef int scan_advance(Finder* finder) noexcept nogil:
    cdef bint is_sorted_match
    cdef Item item
    cdef int code = scan_next(&finder.scan)
    code = code or item_decode_head(&finder.view.txn, finder.scan.row_id, &finder.scan.row, &item)
    if code == OK and is_sorted_by_id(finder):
        output_clear(&finder.key)
        item_id_append(&finder.key, &item)
        if is_after_page(&finder.page, output_text(&finder.key)) and not may_count_another(finder):
            return finder.key.failure
    return code or item_expand(&finder.view.txn, &item) or row_visit(finder, &item, &is_sorted_match)


# ---- walking routes

cdef int walk_advance(Finder* finder) noexcept nogil:
    """Visit the next entry, or go on to the next range."""
    cdef const Branch* branch = &finder.plan.branches[finder.branch_index]
    cdef int code
    if finder.branch_index == finder.plan.branch_count:
        return E_NOT_FOUND
    if finder.is_in_range:
        code = stay_in_range(finder, cursor_next(&finder.cursor))
    else:
        finder.range_match_count = 0
        finder.has_page = finder.page.take == 0
        output_clear(&finder.tie)
        code = range_enter(finder, &branch.route, finder.range_index)
    code = code or entry_visit(finder, branch)
    finder.is_in_range = code == OK
    if code != E_NOT_FOUND:
        return code
    finder.range_index += 1
    if finder.range_index == range_count(&branch.route):
        finder.range_index = 0
        finder.branch_index += 1
    return OK


cdef int entry_visit(Finder* finder, const Branch* branch) noexcept nogil:
    """Return E_NOT_FOUND if the rest of the range is of no use."""
    cdef Text key = Text(finder.cursor.key, finder.cursor.key_size)
    cdef bint is_new = True
    cdef bint is_sorted_match = False
    cdef EntryValue entry
    cdef Text id_key
    cdef Item item
    cdef int code = entry_value_read(&finder.cursor, &entry, &id_key)
    if code != OK or entry.flags & IS_CONVERTED:
        return code
    cdef bint is_past = finder.has_page and (finder.tie.size == 0 or compare_to_end(key, output_text(&finder.tie)) != 0)
    cdef Text sized_id = Text(id_key.data - sizeof(uint16_t), id_key.size + sizeof(uint16_t))
    if is_past or (is_sorted_by_id(finder) and is_after_page(&finder.page, sized_id)):
        if not may_count_another(finder):
            return E_NOT_FOUND if is_past else OK
        if entry.flags & ~LACKS_SCALAR == 0 and is_covered(&finder.plan, branch):
            finder.match_count += 1
            if is_past:
                leaf_count(finder)
            return OK
    code = snapshot_find(finder.view, id_key.data, id_key.size, &item)
    if code == E_NOT_FOUND or (code == OK and item.header.collection != finder.collection):
        return stray_entry_refuse(&finder.cursor)
    if code == OK and (finder.plan.branch_count > 1 or entry.flags & (IS_SHORTENED | IS_FANNED_OUT)):
        code = seen_add(finder, item.etag, &is_new)
    if code == OK and is_new:
        code = row_visit(finder, &item, &is_sorted_match)
    finder.range_match_count += is_sorted_match
    if code == OK and is_sorted_match and finder.range_match_count == finder.page.take and finder.range_index != 0:
        return tie_note(finder, &branch.route, &item)
    return code


cdef void leaf_count(Finder* finder) noexcept nogil:
    """Count the covered entries that follow in the same leaf, if all of it is within the range, and move past them."""
    cdef Cursor* cursor = &finder.cursor
    cdef uint32_t count = (<const PageHeader*>cursor.leaf).count
    cdef uint16_t* slot = &cursor.path.slots[cursor.path.depth - 1]
    cdef const LeafEntry* entry = leaf_entry(cursor.leaf, count - 1)
    if entry == NULL or compare_to_end(Text(leaf_key(entry), entry.key_size), output_text(&finder.end)) > (
            0 if finder.includes_end else -1):
        return
    while slot[0] + 1 < <int>count and finder.count_left:
        entry = leaf_entry(cursor.leaf, slot[0] + 1)
        if entry == NULL or entry.value_size != sizeof(EntryValue):
            return
        if (<const EntryValue*>leaf_value(entry)).flags & ~LACKS_SCALAR:
            return
        slot[0] += 1                       # Only `cursor_next` uses the cursor next, and it reads the entry there.
        finder.match_count += 1
        finder.count_left -= 1


cdef inline bint is_covered(const FindPlan* plan, const Branch* branch) noexcept nogil:
    """Return whether the ranges of a route are the whole condition."""
    cdef size_t index
    for index in range(branch.test_count):
        if branch.tests[index].list_rule == ONLY_ITEMS or not is_served(&branch.route, &branch.tests[index]):
            return False
    return plan.is_exact and plan.branch_count == 1


cdef int tie_note(Finder* finder, const Route* route, const Item* item) noexcept nogil:
    """Note which later entries of the range may precede the match that has filled the page."""
    cdef BlittableValue document = root_of(item.body, item.body_size)
    cdef Text id = Text(item.id, item.header.id_size)
    cdef const Column* column = route.order
    cdef int flags = 0
    finder.has_page = True
    key_append(&finder.tie, Text(finder.cursor.key, finder.points_size), False)
    for _ in range(route.order_count):
        output_clear(&finder.values)
        flags = column_read(&finder.values, column, &document, id, FORM_GROUP, LISTS_AND_SCALARS).flags
        if flags & IS_IRREGULAR:
            return finder.values.failure or stray_entry_refuse(&finder.cursor)
        key_append(&finder.tie, value_key_at(&finder.values, 0), column.is_descending)
        if flags & IS_SHORTENED:
            break
        column = column_after(column)
    cdef int code = finder.tie.failure
    if route.is_sorted and not flags & IS_SHORTENED:
        output_clear(&finder.tie)
    return code


@cython.final
cdef class Find:
    """One find on a snapshot that stays open while it is used. It belongs to one thread at a time."""

    cdef DocumentSnapshot snapshot
    cdef object plan                   # keeps the bytes alive that the finder points to
    cdef Snapshot view
    cdef Finder finder
    cdef bint is_begun
    cdef bint is_running
    cdef bint is_finished

    def __cinit__(self, DocumentSnapshot snapshot not None, bytes collection_key not None, plan not None):
        cdef BlittableValue root
        cdef int code
        document_view(plan, &root)
        self.snapshot = snapshot
        self.plan = plan
        snapshot.enter()
        try:
            snapshot_view(&snapshot.snapshot, &self.view)
            self.is_begun = True
            code = finder_begin(&self.finder, &self.view, Text(collection_key, len(collection_key)), &root)
            if code == E_INVALID:
                raise ValueError("it is malformed")
            if code != OK:
                raise snapshot_exception(&self.view, code)
        finally:
            snapshot.leave()
        self.is_running = True

    def __dealloc__(self):
        if self.is_begun:
            finder_release(&self.finder)

    @property
    def wanted_columns(self):
        return self.finder.wanted.data[:self.finder.wanted.size] if self.finder.wanted.size else b""

    @property
    def idle_number(self):
        return self.finder.idle_number

    def index_numbers(self):
        cdef size_t position
        if self.finder.scans or not self.finder.collection:
            return []
        self.snapshot.enter()              # The records of the indexes are in its pages.
        try:
            return [self.finder.plan.branches[position].route.index.number
                    for position in range(self.finder.plan.branch_count)]
        finally:
            self.snapshot.leave()

    @property
    def total(self):
        return self.finder.total

    def step(self):
        cdef int code = E_BUSY
        if not self.is_running:
            return False
        self.is_running = False
        self.snapshot.enter()
        try:
            code = finder_step(&self.finder)   # Most finds end here, and need not wait for the GIL again.
            if code == E_BUSY:
                with nogil:
                    for _ in range(STEPS_WITHOUT_GIL):
                        code = finder_step(&self.finder) if code == E_BUSY else code
            if code != OK and code != E_BUSY:
                raise snapshot_exception(&self.view, code)
        finally:
            self.snapshot.leave()
        self.is_running = code == E_BUSY
        self.is_finished = code == OK
        return self.is_running

    def ids(self):
        cdef list ids = []
        cdef size_t position
        cdef Item item
        cdef int code
        if not self.is_finished:
            raise ValueError("the find has not finished")
        self.snapshot.enter()
        try:
            for position in range(finder_row_count(&self.finder)):
                code = finder_row(&self.finder, position, &item)
                if code != OK:
                    raise snapshot_exception(&self.view, code)
                ids.append(item.id[:item.header.id_size].decode())
        finally:
            self.snapshot.leave()
        return ids

    def documents(self, size_t skip=0):
        cdef list documents = []
        cdef size_t position
        cdef Item item
        cdef int code
        if not self.is_finished:
            raise ValueError("the find has not finished")
        self.snapshot.enter()
        try:
            for position in range(skip, finder_row_count(&self.finder)):
                code = finder_row(&self.finder, position, &item)
                if code != OK:
                    raise snapshot_exception(&self.view, code)
                documents.append(stored_document(self.snapshot.store, &self.view, &item, FORM_FULL))
        finally:
            self.snapshot.leave()
        return documents

    @property
    def row_count(self):
        return finder_row_count(&self.finder)

    def sort_keys(self):
        cdef size_t unsortable_count = key_list_count(&self.finder.page.unsortable)
        cdef list keys = []
        cdef const Keyed* row
        cdef size_t position
        if not self.is_finished:
            raise ValueError("the find has not finished")
        for position in range(finder_row_count(&self.finder)):
            row = page_row(&self.finder.page, position)
            keys.append((b"\0" if position < unsortable_count else b"\1") + row.key[:row.key_size])
        return keys

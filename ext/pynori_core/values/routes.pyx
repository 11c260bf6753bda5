"""Chooses the index for each branch of a find, and says which index the find would like to have.

An index serves a branch by the *points* of its first columns, which are equalities, and then by a range or by its
order. The *narrow* route is the one with the most tests. The *sorted* route lets a walk end when the page is full.
A branch with both takes the narrow one if that has few entries.
"""

from libc.math cimport sqrt
from libc.stdint cimport INT32_MAX, uint8_t, uint64_t
from libc.string cimport memset

from pynori_core.base cimport E_NO_MEMORY, E_NOT_FOUND, OK, Output, output_append, output_clear
from pynori_core.documents cimport ID_KEY_SIZE_MAX, CollectionRecord, Text, collection_read
from pynori_core.trees cimport cursor_init, cursor_next, cursor_seek

cdef enum:
    RANGES_MAX = 4096                  # to which the operands of several columns may multiply
    UNIQUE_NARROWNESS = 100            # of a route that names a whole value of a unique rule


cdef const Test* test_for(const Branch* branch, const Column* column, bint has_points) noexcept nogil:
    cdef size_t index
    for index in range(branch.test_count):
        if branch.tests[index].has_points == has_points and have_same_field(branch.tests[index].column, column):
            return &branch.tests[index]
    return NULL


cdef bint is_among_points(const Route* route, const Column* column) noexcept nogil:
    cdef int position
    for position in range(route.point_count):
        if have_same_field(route.points[position].column, column):
            return True
    return False


cdef uint64_t point_range_count(const Route* route) noexcept nogil:
    cdef uint64_t count = 1
    cdef int position
    for position in range(route.point_count):
        count *= route.points[position].interval_count
    return count


cdef inline bint may_add(const Route* route, const Test* test) noexcept nogil:
    """Return whether there is a test, and the ranges of a route stay few with it."""
    if test == NULL:
        return False
    cdef uint64_t count = point_range_count(route)
    return count <= 1 or test.interval_count <= 1 or count * test.interval_count <= RANGES_MAX


cdef bint is_served(const Route* route, const Test* test) noexcept nogil:
    cdef int position
    for position in range(route.point_count):
        if route.points[position] == test:
            return True
    return route.range == test


cdef Route route_through(const FindPlan* plan, const Branch* branch, Text columns) noexcept nogil:
    """Return how an index with these columns would serve a branch."""
    cdef const Column* column = <const Column*>columns.data
    cdef const Column* wanted = <const Column*>plan.order.data
    cdef const Test* test
    cdef Route route
    memset(&route, 0, sizeof(Route))
    while is_column_of(column, columns):
        route.are_descending[route.point_count] = column.is_descending
        test = test_for(branch, column, True)
        if route.point_count == COLUMNS_MAX or is_among_points(&route, column) or not may_add(&route, test):
            test = test_for(branch, column, False)
            route.range = test if may_add(&route, test) else NULL
            break
        route.points[route.point_count] = test
        route.point_count += 1
        column = column_after(column)
    route.order = column
    while is_column_of(wanted, plan.order):
        if not is_among_points(&route, wanted):  # Those have one value within a range.
            if not (is_column_of(column, columns) and have_same_field(column, wanted)
                    and column.is_descending == wanted.is_descending):
                return route
            route.order_count += 1
            column = column_after(column)
        wanted = column_after(wanted)
    route.is_sorted = not is_column_of(column, columns)
    return route


cdef int narrowness_of(const Route* route) noexcept nogil:
    if route.index != NULL and route.index.rule_id and not is_column_of(route.order, columns_of(route.index)):
        if not has_null_point(route):
            return UNIQUE_NARROWNESS
    return 2 * route.point_count + (route.range != NULL)


cdef bint has_null_point(const Route* route) noexcept nogil:
    """Any number of documents may lack the value of a unique rule."""
    cdef int position
    for position in range(route.point_count):
        if route.points[position].interval_count and route.points[position].intervals[0].low.data[0] == TAG_NULL:
            return True
    return False


cdef inline int sortedness_of(const Route* route) noexcept nogil:
    """Return 0 if a walk cannot end early. Otherwise points count more than columns of the order."""
    if route.order_count == 0 and not route.is_sorted:
        return 0
    return 16 * route.point_count + 2 * route.order_count + route.is_sorted


# ---- the index that a branch would like to have

cdef const Test* next_point_test(const Branch* branch, const Route* route) noexcept nogil:
    """Return the next equality for a new index. Their order does not depend on how the condition was written."""
    cdef const Test* chosen = NULL
    cdef const Test* test
    cdef bint has_list = False
    cdef size_t index
    for index in range(<size_t>route.point_count):
        has_list |= route.points[index].column.fans_out
    for index in range(branch.test_count):
        test = &branch.tests[index]
        if not test.has_points or is_among_points(route, test.column) or (has_list and test.column.fans_out):
            continue
        if chosen == NULL or keys_compare(Text(<const uint8_t*>test.column, test.column.size),
                                          Text(<const uint8_t*>chosen.column, chosen.column.size)) < 0:
            chosen = test
    return chosen


cdef void wanted_columns_write(Output* columns, const FindPlan* plan, const Branch* branch,
                               bint is_for_order) noexcept nogil:
    """Write the columns of the best index for the narrow route of a branch, or for its sorted one."""
    cdef const Column* column = <const Column*>plan.order.data
    cdef const Test* test
    cdef Route route
    cdef size_t index
    memset(&route, 0, sizeof(Route))
    output_clear(columns)
    while route.point_count < COLUMNS_MAX - (is_for_order and plan.order.size != 0):
        test = next_point_test(branch, &route)
        if test == NULL:
            break
        route.points[route.point_count] = test
        route.point_count += 1
        output_append(columns, test.column, test.column.size)
    cdef int room = COLUMNS_MAX - route.point_count
    while is_for_order and room and is_column_of(column, plan.order):
        if not is_among_points(&route, column):
            output_append(columns, column, column.size)
            room -= 1
        column = column_after(column)
    for index in range(branch.test_count):
        test = &branch.tests[index]
        if room and not is_for_order and not test.has_points and not is_among_points(&route, test.column):
            output_append(columns, test.column, test.column.size)
            return


cdef int wish_note(Finder* finder, const Branch* branch, const Route* narrow, const Route* sorted) noexcept nogil:
    """Set `finder.wanted` if an index could serve a branch better than the best routes that there are."""
    cdef Output* columns = &finder.key
    cdef bint is_wanted = False
    cdef Route best
    if finder.wanted.size or narrowness_of(narrow) == UNIQUE_NARROWNESS:
        return OK
    if may_end_early(&finder.plan) and (finder.plan.order.size or not has_range(branch)):
        wanted_columns_write(columns, &finder.plan, branch, True)
        best = route_through(&finder.plan, branch, output_text(columns))
        is_wanted = columns.size != 0 and sortedness_of(sorted) < sortedness_of(&best)
    if not is_wanted:
        wanted_columns_write(columns, &finder.plan, branch, False)
        best = route_through(&finder.plan, branch, output_text(columns))
        is_wanted = narrowness_of(narrow) < narrowness_of(&best)
    if columns.failure != OK or not is_wanted:
        return columns.failure
    finder.wanted = text_keep(&finder.arena, output_text(columns))
    return E_NO_MEMORY if finder.wanted.data == NULL else OK


cdef inline bint may_end_early(const FindPlan* plan) noexcept nogil:
    return plan.mode != FIND_COUNT and plan.take < INT32_MAX


cdef bint has_range(const Branch* branch) noexcept nogil:
    cdef size_t index
    for index in range(branch.test_count):
        if not branch.tests[index].has_points:
            return True
    return False


# ---- walking the ranges of a route

cdef inline uint64_t range_count(const Route* route) noexcept nogil:
    """The first range is the section of irregular entries."""
    return 1 + point_range_count(route) * (1 if route.range == NULL else route.range.interval_count)


cdef int range_enter(Finder* finder, const Route* route, uint64_t number) noexcept nogil:
    """Put the cursor at the first entry of a range. E_NOT_FOUND: it has none."""
    cdef Interval interval = Interval(Text(NULL, 0), Text(NULL, 0), True, True)
    cdef bint is_descending = route.are_descending[route.point_count]
    cdef Output* start = &finder.start
    cdef const Test* test
    cdef int position
    output_clear(start)
    entry_prefix_append(start, route.index.number, SECTION_REGULAR if number else SECTION_IRREGULAR)
    if number:
        number -= 1
        for position in range(route.point_count):
            test = route.points[position]
            key_append(start, test.intervals[number % test.interval_count].low, route.are_descending[position])
            number //= test.interval_count
        if route.range != NULL:
            interval = route.range.intervals[number]
    if is_descending:
        interval = Interval(interval.high, interval.low, interval.includes_high, interval.includes_low)
    finder.points_size = start.size
    finder.includes_end = interval.includes_high
    output_clear(&finder.end)
    key_append(&finder.end, output_text(start), False)
    key_append(&finder.end, interval.high, is_descending)
    key_append(start, interval.low, is_descending)
    if start.failure != OK or finder.end.failure != OK:
        return start.failure or finder.end.failure
    if not interval.includes_low:
        while start.data[start.size - 1] == 0xFF:  # The tag of the value ends this.
            start.size -= 1
        start.data[start.size - 1] += 1
    cursor_init(&finder.cursor, &finder.tree)
    return stay_in_range(finder, cursor_seek(&finder.cursor, start.data, start.size))


cdef inline int stay_in_range(const Finder* finder, int code) noexcept nogil:
    if code != OK:
        return code
    cdef int order = compare_to_end(Text(finder.cursor.key, finder.cursor.key_size), output_text(&finder.end))
    return OK if order < 0 or (order == 0 and finder.includes_end) else E_NOT_FOUND


cdef int route_has_few_entries(Finder* finder, const Route* route, bint* has_few) noexcept nogil:
    """Find out whether reading all entries of a route costs less than finding a page of them in a sorted index.

    With m matches among n documents, such a walk reads about n / m rows for each one of the page.
    """
    cdef CollectionRecord collection
    cdef Text name
    cdef uint64_t number
    cdef int code = collection_read(&finder.view.tables, finder.collection, &collection, &name.data, &name.size)
    if code != OK:
        return code
    cdef uint64_t count_max = <uint64_t>sqrt(<double>collection.documents * <double>(finder.plan.take + 1))
    cdef uint64_t count = 0
    for number in range(range_count(route)):
        code = range_enter(finder, route, number)
        while code == OK and count <= count_max:
            count += 1
            code = stay_in_range(finder, cursor_next(&finder.cursor))
        if code != E_NOT_FOUND:
            break
    has_few[0] = count <= count_max
    return OK if code == E_NOT_FOUND else code


# ---- the choice

cdef int routes_choose(Finder* finder) noexcept nogil:
    """Give each branch its route. The find scans if one has none."""
    cdef uint8_t key[ID_KEY_SIZE_MAX]
    cdef Text collection_key = Text(&key[0], 0)
    cdef size_t index
    cdef int code = values_open(&finder.view.txn, &finder.tree)
    if code == OK:
        code = collection_key_read(&finder.view.tables, finder.collection, key, &collection_key.size)
    elif code == E_NOT_FOUND:
        code = OK
    for index in range(finder.plan.branch_count):
        code = code or route_choose(finder, &finder.plan.branches[index], collection_key)
        finder.scans |= code == OK and finder.plan.branches[index].route.index == NULL
    if finder.scans and finder.wanted.size and has_unbounded_branch(&finder.plan):
        finder.wanted.size = 0
    return code


cdef bint has_unbounded_branch(const FindPlan* plan) noexcept nogil:
    """Return whether no index could ever serve one of the branches."""
    cdef size_t index
    for index in range(plan.branch_count):
        if plan.branches[index].test_count == 0 and not (plan.order.size and may_end_early(plan)):
            return True
    return False


cdef int route_choose(Finder* finder, Branch* branch, Text collection_key) noexcept nogil:
    """An empty key says that the database has no index."""
    cdef Route narrow, sorted, route
    cdef RecordWalk walk
    cdef bint takes_narrow = True
    memset(&narrow, 0, sizeof(Route))
    memset(&sorted, 0, sizeof(Route))
    cdef int code = records_first(&walk, &finder.tree, collection_key) if collection_key.size else E_NOT_FOUND
    while code == OK:
        if walk.record.state == INDEX_BUILT:
            route = route_through(&finder.plan, branch, columns_of(walk.record))
            route.index = walk.record
            if narrowness_of(&route) > narrowness_of(&narrow):
                narrow = route
            if may_end_early(&finder.plan) and sortedness_of(&route) > sortedness_of(&sorted):
                sorted = route
        code = records_next(&walk, collection_key)
    code = wish_note(finder, branch, &narrow, &sorted) if code == E_NOT_FOUND else code
    if sorted.index != NULL and narrowness_of(&sorted) >= narrowness_of(&narrow):
        takes_narrow = False
    elif sorted.index != NULL and narrowness_of(&narrow) != UNIQUE_NARROWNESS:
        code = code or route_has_few_entries(finder, &narrow, &takes_narrow)
        use_note(finder, narrow.index)
        use_note(finder, sorted.index)
    branch.route = narrow if takes_narrow else sorted
    use_note(finder, branch.route.index)
    return code


cdef inline void use_note(Finder* finder, const IndexRecord* index) noexcept nogil:
    if index != NULL and index.rule_id == 0 and index.used_hour + 1 < present_hour():
        finder.idle_number = index.number

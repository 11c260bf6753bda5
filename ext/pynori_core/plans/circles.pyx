"""Finds the entries whose point lies within a circle on the sphere, if no entry has more than one point.

The index divides the world into nested *cells*. A cell's name is that of its parent plus a digit for its quarter, so
the entries of a cell are those whose term begins with its name. Starting from the whole world, a cell is quartered
as long as it holds many entries and crosses the circle's border. All entries of a cell inside the circle match. For
those of the remaining cells, the distance is computed. The matches equal those of pynori/queries/match/places.py.
"""

from libc.math cimport asin, cos, fabs, fmod, sin
from libc.stddef cimport size_t
from libc.stdint cimport UINT64_MAX, uint8_t, uint64_t

from pynori_core.base cimport OK, store64_be
from pynori_core.index cimport (
    TERM_NUMBER, TERM_STRING, Column, IndexTrees, TermTest, column_open, column_read, interval_prefix, search_count,
    term_double, test_begin, trees_step, values_numbers,
)
from pynori_core.spatial cimport (
    BORDER, CELL_LEVELS_MAX, INSIDE, OUTSIDE, Part, Square, distance_km, quarter, sphere_touch,
)

cdef enum:
    CELL_ENTRIES_MAX = 32              # so many are measured sooner than their cell is quartered
    MEASURED_MAX = 128                 # so many entries that other conditions leave are measured without cells

cdef double DEGREE_KM = distance_km(0, 0, 1, 0)
cdef double RADIANS = 3.14159265358979323846 / 180
cdef double COLUMN_ERROR_KM = 1e-3     # a column lacks the last byte of a coordinate, which counts most at antipodes

cdef struct Covering:
    IndexTrees* trees
    Part circle
    double reach_x                     # degrees from the middle beyond which nothing matches
    double reach_y
    uint8_t name[32]                   # of the current cell, as its terms begin
    TermTest test
    EntrySet* inside
    EntrySet border


cdef int circle_match(IndexTrees* trees, const Node* node, const EntrySet* within, EntrySet* out) noexcept nogil:
    """Put the entries of `within` (NULL: all) that lie in the circle into the empty set `out`, and finish it."""
    cdef Square world = Square(-180, -90, 180, 90)
    cdef Covering covering
    cdef int code = OK
    covering.trees, covering.inside = trees, out
    covering.circle = Part(True, True, node.middle.x, node.middle.y, node.radius_km, world)
    covering.reach_y = node.radius_km / DEGREE_KM * (1 + 1e-9) + 1e-9
    covering.reach_x = 360
    if fabs(node.middle.y) + covering.reach_y < 89.9:
        covering.reach_x = asin(sin(covering.reach_y * RADIANS) / cos(node.middle.y * RADIANS)) / RADIANS + 1e-6
    covering.name[0] = TERM_STRING
    test_begin(&covering.test, node.field)
    set_init(&covering.border, trees)
    if within != NULL and within.count <= MEASURED_MAX:
        set_add_all(&covering.border, within)
    else:
        code = cell_cover(&covering, &world, 0)
    code = code or within_finish(trees, within, &covering.border) or set_to_list(trees, &covering.border)
    code = code or border_add(&covering, &node.middle) or within_finish(trees, within, out)
    set_clear(&covering.border)
    return code


cdef int cell_cover(Covering* covering, const Square* cell, int level) noexcept nogil:
    cdef double half = (cell.x_high - cell.x_low) / 2
    cdef double turn = fabs(fmod(cell.x_low + half - covering.circle.x + 540, 360) - 180)
    cdef uint64_t count = 0
    cdef uint64_t budget_ns = UINT64_MAX
    cdef int touch = BORDER
    cdef int code = OK
    cdef int number
    cdef Square inner
    if (turn - half > covering.reach_x or cell.y_low - covering.circle.y > covering.reach_y
            or covering.circle.y - cell.y_high > covering.reach_y):
        return OK
    if half < 2 * covering.reach_x or level == CELL_LEVELS_MAX:
        interval_prefix(&covering.test.interval, covering.name, 1 + level)
        code = trees_step(covering.trees) or search_count(covering.trees, &covering.test, CELL_ENTRIES_MAX, &count)
        if count >= CELL_ENTRIES_MAX:
            touch = sphere_touch(&covering.circle, cell)
        if code != OK or count == 0 or touch == OUTSIDE:
            return code
        if touch == INSIDE or count < CELL_ENTRIES_MAX or level == CELL_LEVELS_MAX:
            return blocks_add(covering.trees, covering.test.field, &covering.test.interval, NULL, &budget_ns,
                              covering.inside if touch == INSIDE else &covering.border)
    for number in range(4):
        quarter(cell, number, &inner)
        covering.name[1 + level] = <uint8_t>(c"0" + number)
        code = code or cell_cover(covering, &inner, level + 1)
    return code


cdef int border_add(Covering* covering, const Point* middle) noexcept nogil:
    """Add the border's entries that lie in the circle. Read exact coordinates only where columns are too coarse."""
    cdef IndexTrees* trees = covering.trees
    cdef Column xs, ys
    cdef double x = 0, y = 0, away_km
    cdef uint64_t id
    cdef size_t index
    cdef int code = OK
    column_open(&xs, trees, middle.x_field)
    column_open(&ys, trees, middle.y_field)
    for index in range(covering.border.count):
        id = covering.border.list.ids[index]
        if not column_number(&ys, id, &y) or fabs(y - middle.y) > covering.reach_y or not column_number(&xs, id, &x):
            continue
        away_km = distance_km(middle.y, middle.x, y, x)
        code = trees_step(trees)
        if code == OK and fabs(away_km - covering.circle.radius) < COLUMN_ERROR_KM:
            code = entry_distance(trees, middle, id, &away_km)
        if code != OK:
            return code
        if away_km <= covering.circle.radius:
            set_add(covering.inside, id)
    return trees.txn.error.code


cdef inline bint column_number(Column* column, uint64_t id, double* number) noexcept nogil:
    cdef uint8_t term[9]
    store64_be(term, column_read(column, id))
    term[8] = 0 if term[1] & 0x80 else 0xFF        # towards zero
    number[0] = term_double(term)
    return term[0] == TERM_NUMBER


cdef int entry_distance(IndexTrees* trees, const Point* origin, uint64_t id, double* away_km) noexcept nogil:
    """Compute an entry's exact distance from `origin`, or NaN if it has no point."""
    cdef double x = 0, y = 0
    cdef int code = values_numbers(trees, origin.x_field, &id, 1, &x)
    code = code or values_numbers(trees, origin.y_field, &id, 1, &y)
    away_km[0] = distance_km(origin.y, origin.x, y, x)
    return code

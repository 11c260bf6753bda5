"""How the cells of a quadtree lie to circles and boxes."""

cdef enum Touch:
    OUTSIDE = 0
    BORDER = 1
    INSIDE = 2

cdef struct Square:
    double x_low
    double y_low
    double x_high
    double y_high

cdef struct Part:
    bint circle
    bint geographic                # of a circle
    double x
    double y
    double radius
    Square box

# OUTSIDE and INSIDE are certain. Some wide cells that lie inside count as lying on the border.
cdef int sphere_touch(const Part* circle, const Square* cell) noexcept nogil
cdef void quarter(const Square* square, int number, Square* out) noexcept nogil

"""Evaluates a tree of bound conditions to the set of entries that satisfy it.

`node_match` restricts its search to `within`, a set of candidates, or NULL for all entries. Each child of a NODE_ALL
searches within the result of the child before it. So `node_arrange` first estimates the matches of each child, and
puts the rarest first. nodes.pyx explains bonuses and followers.
"""

from libc.stdint cimport UINT64_MAX, uint64_t
from libc.string cimport memcmp

from pynori_core.base cimport E_BUSY, E_CORRUPT, E_NOT_FOUND, OK
from pynori_core.documents cimport Text
from pynori_core.index cimport (
    FIELD_ALL, IdList, IndexTrees, document_entries, entries_decode, rank_phrase, reach_count, trees_in_time,
    trees_step,
)
from pynori_core.trees cimport Cursor, Value, cursor_init, cursor_next, cursor_seek, cursor_value

cdef enum:
    COUNTED_MAX = 64                   # entries of a range that are counted to compare two conditions
    LISTED_ENTRIES = 16                # that each term of a list is taken to have


cdef int node_match(IndexTrees* trees, const Node* node, const EntrySet* within, EntrySet* out) noexcept nogil:
    """The entries of `within` (NULL: of all) that fulfil a node, into an empty set, which is finished."""
    cdef int code
    if within != NULL and within.count == 0:
        return OK
    if node.kind == NODE_ALL:
        code = all_match(trees, node.first, False, within, out)
    elif node.kind == NODE_ANY:
        code = any_match(trees, node.first, within, out)
    elif node.kind == NODE_NOT:
        code = not_match(trees, node.first, within, out)
    elif node.kind == NODE_EXISTS:
        code = presence_match(trees, node.field, within, out)
    elif node.kind == NODE_PHRASE:
        code = phrase_match(trees, node, within, out)
    elif node.kind == NODE_FUZZY:
        code = fuzzy_match(trees, <Fuzzy*>node.search, within, out)
    elif node.kind == NODE_NEIGHBOURS:
        code = nearest_match(trees, node, within, out)
    elif node.kind == NODE_CIRCLE:
        code = circle_match(trees, node, within, out)
    elif node.kind == NODE_PATTERN:
        code = pattern_add(trees, node, out) or within_finish(trees, within, out)
    elif node.kind == NODE_IDS:
        code = ids_add_named(trees, node, &out.list) or within_finish(trees, within, out)
    elif node.kind == NODE_ID_PREFIX:
        code = ids_add_beginning(trees, node.keys[0], &out.list) or within_finish(trees, within, out)
    else:
        code = terms_match(trees, node.test, within, out)
    if code == OK and node.bonus != NULL:
        set_add_all(node.bonus, out)
        code = set_finish(trees, node.bonus)
    if code == OK and node.follower != NULL:
        code = bonus_match(trees, node.follower, out)
    return code


cdef int bonus_match(IndexTrees* trees, const Node* node, const EntrySet* within) noexcept nogil:
    """Match a node only to fill its bonus."""
    cdef EntrySet found
    cdef int code
    set_init(&found, trees)
    code = node_match(trees, node, within, &found)
    set_clear(&found)
    return code


cdef int nearest_match(IndexTrees* trees, const Node* node, const EntrySet* within, EntrySet* out) noexcept nogil:
    cdef NeighbourSearch* search = <NeighbourSearch*>node.search
    cdef EntrySet candidates
    cdef int code
    if node.first == NULL and within == NULL:
        return neighbours_match(trees, search, NULL, out)
    set_init(&candidates, trees)
    code = all_match(trees, node.first, False, within, &candidates) or neighbours_match(trees, search, &candidates, out)
    set_clear(&candidates)
    return code


cdef int whole_match(IndexTrees* trees, const EntrySet* within, EntrySet* out) noexcept nogil:
    if within == NULL:
        return presence_match(trees, FIELD_ALL, NULL, out)
    set_add_all(out, within)
    return set_finish(trees, out)


cdef int all_match(IndexTrees* trees, const Node* child, bint values_only, const EntrySet* within,
                   EntrySet* out) noexcept nogil:
    """Match `child` and all its later siblings, each within the last. `values_only` skips all but NODE_VALUE."""
    cdef EntrySet found
    cdef int code = OK
    if child == NULL:
        return whole_match(trees, within, out)
    set_init(&found, trees)
    while child != NULL and code == OK:
        if child.kind == NODE_VALUE or not values_only:
            code = node_match(trees, child, within, &found) or trees_in_time(trees)
            set_move(out, &found)
            within = out
        child = child.next
    return code


cdef int any_match(IndexTrees* trees, const Node* child, const EntrySet* within, EntrySet* out) noexcept nogil:
    cdef EntrySet found
    cdef int code = OK
    set_init(&found, trees)
    while child != NULL and code == OK:
        code = node_match(trees, child, within, &found) or trees_in_time(trees)
        set_add_all(out, &found)
        set_clear(&found)
        child = child.next
    return code or set_finish(trees, out)


cdef int not_match(IndexTrees* trees, const Node* child, const EntrySet* within, EntrySet* out) noexcept nogil:
    cdef EntrySet refused
    cdef int code
    set_init(&refused, trees)
    code = node_match(trees, child, within, &refused) or whole_match(trees, within, out)
    if code == OK and refused.count:
        code = set_keep(trees, out, &refused, False)
    set_clear(&refused)
    return code


cdef int phrase_match(IndexTrees* trees, const Node* node, const EntrySet* within, EntrySet* out) noexcept nogil:
    cdef bint is_listed = within != NULL and within.words == NULL
    cdef const uint64_t* ids = within.list.ids if is_listed else NULL
    cdef size_t count = within.count if is_listed else 0
    cdef int code = rank_phrase(trees, node.field, node.tokens, node.token_count, node.slop, ids, count, &out.list)
    return code or within_finish(trees, within, out)


cdef int ids_add_named(IndexTrees* trees, const Node* node, IdList* out) noexcept nogil:
    cdef size_t index
    cdef int code
    for index in range(node.key_count):
        code = document_entries(trees, node.keys[index].data, node.keys[index].size, out)
        if code != OK and code != E_NOT_FOUND:
            return code
    return OK


cdef int ids_add_beginning(IndexTrees* trees, Text prefix, IdList* out) noexcept nogil:
    cdef Cursor cursor
    cdef Value value
    cdef int code
    cursor_init(&cursor, &trees.documents)
    code = cursor_seek(&cursor, prefix.data, prefix.size)
    while code == OK and begins_with(&cursor, prefix):
        code = trees_step(trees) or cursor_value(&cursor, &value) or entries_decode(&value, out) or cursor_next(&cursor)
    return OK if code == E_NOT_FOUND else E_BUSY if code == E_CORRUPT else code


cdef inline bint begins_with(const Cursor* cursor, Text prefix) noexcept nogil:
    return cursor.key_size >= prefix.size and memcmp(cursor.key, prefix.data, prefix.size) == 0


# ---- the order of conditions

cdef int node_arrange(IndexTrees* trees, Node* node, bint is_compared) noexcept nogil:
    """Put the rarest children of each NODE_ALL first. is_compared: the node's own estimate is needed."""
    cdef uint64_t entries = trees.state.entries
    cdef bint sorts = node.kind == NODE_ALL and node.first != NULL and node.first.next != NULL
    cdef Node* child = node.first
    cdef int code = OK
    node.estimate = 0 if node.kind == NODE_ANY else entries
    while child != NULL and code == OK:
        code = node_arrange(trees, child, node.kind != NODE_NOT and (is_compared or sorts))
        if node.kind == NODE_ANY:
            node.estimate += child.estimate
        elif node.kind == NODE_ALL:
            node.estimate = min(node.estimate, child.estimate)
        child = child.next
    if sorts and not node.keeps_order:
        children_sort(node)
    if node.kind == NODE_PHRASE or node.kind == NODE_FUZZY or node.kind == NODE_CIRCLE:
        node.estimate = entries // 64
    elif node.kind == NODE_IDS:
        node.estimate = node.key_count
    elif node.test != NULL and is_compared:
        code = terms_estimate(trees, node)
    return code


cdef int terms_estimate(IndexTrees* trees, Node* node) noexcept nogil:
    """Estimate the matches of a test of terms. The count is exact for one value, and rough for ranges and lists."""
    cdef uint64_t limit = UINT64_MAX if node.kind == NODE_VALUE else <uint64_t>COUNTED_MAX
    cdef int code
    node.estimate = node.test.term_count * LISTED_ENTRIES
    if node.test.terms != NULL:
        return OK
    code = reach_count(trees, node.test, limit, &node.estimate)
    if node.estimate >= limit:
        node.estimate = max(node.estimate, trees.state.entries // 2)
    return code


cdef void children_sort(Node* node) noexcept nogil:
    cdef Node* left = node.first
    cdef Node* child
    cdef Node** place
    node.first = NULL
    while left != NULL:
        child, left = left, left.next
        place = &node.first
        while place[0] != NULL and place[0].estimate <= child.estimate:
            place = &place[0].next
        child.next = place[0]
        place[0] = child

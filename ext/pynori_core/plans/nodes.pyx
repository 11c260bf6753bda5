"""A plan with its values bound: the tree of conditions, what scores its matches, the order and the page.

A `Finding` is the state of one execution of a plan, from its bound conditions to the page that it has found. Its
nodes are allocated in its arena.

The score of an entry has two parts. A `ScoredField` lists the searched tokens of a full-text field, which score by
relevance. A *bonus* is a fixed amount for every match of one node, whose matches are therefore collected in a set of
their own. A node's *follower* does not narrow the result, and is matched only to collect bonuses.
"""

from cpython.ref cimport Py_DECREF
from libc.stddef cimport size_t
from libc.stdint cimport uint32_t, uint64_t
from libc.stdlib cimport free

from pynori_core.base cimport Arena, Output, arena_init, arena_release, output_init, output_release
from pynori_core.documents cimport Text
from pynori_core.index cimport (
    REACH_OWN, IdList, IndexTrees, QueryToken, Search, SortKey, TermTest, ids_init, ids_release, tests_by_column,
)

cdef enum:
    NODES_BYTES_MAX = 4194304          # of one run: about 900 conditions
    SCORED_FIELDS_MAX = 8
    SCORED_TOKENS_MAX = 64             # of one field
    BONUSES_MAX = 32

cdef enum NodeKind:
    NODE_ALL                           # without children: every entry
    NODE_ANY                           # without children: no entry
    NODE_NOT
    NODE_VALUE                         # the test is for one value
    NODE_TERMS                         # for a range, a prefix or a list
    NODE_EXISTS
    NODE_PHRASE
    NODE_FUZZY
    NODE_NEIGHBOURS                    # the nearest vectors among the matches of its one child, or among all
    NODE_CIRCLE
    NODE_PATTERN
    NODE_IDS                           # the entries of some documents
    NODE_ID_PREFIX                     # of those whose ids begin alike

cdef struct Point:
    uint32_t x_field                   # where entries have their coordinates
    uint32_t y_field
    double x
    double y

cdef struct Node:
    NodeKind kind
    Node* first                        # child
    Node* next                         # sibling
    uint64_t estimate                  # about how many entries fulfil it; set for the children of NODE_ALL
    bint keeps_order                   # NODE_ALL: a score depends on what its earlier children leave
    EntrySet* bonus                    # gets its matches, which then all score alike; or NULL
    TermTest* test
    uint32_t field                     # of a phrase, a pattern, or the cells of a circle
    QueryToken* tokens                 # of a phrase
    size_t token_count
    uint32_t slop                      # of a phrase
    Node* follower                     # is matched within this node's matches, only to fill its bonuses; or NULL
    void* search                       # a Fuzzy (fuzzy.pyx) or a NeighbourSearch (neighbours.pyx)
    Point middle                       # of a circle
    double radius_km
    const void* automaton              # of a pattern (patterns.pyx)
    Text* keys                         # ids in lower case, or the one prefix
    size_t key_count

cdef struct ScoredField:
    uint32_t field
    QueryToken* tokens                 # SCORED_TOKENS_MAX, each once
    size_t count
    bint is_closed                     # the tokens are those of one condition, and no others may join them
    double average                     # tokens of an entry that is neither long nor short; 0: the field's own

cdef enum OrderKind:
    BY_KEYS                            # without keys: by id
    BY_SCORE                           # and then by at most one key
    BY_DISTANCE
    BY_CHANCE

cdef struct RunUse:
    Finding* finding
    const Node* conditions             # siblings: values and ranges
    size_t lists                       # of the run
    void* owner                        # the ColumnArray, with a reference of its own; NULL: there is no run yet
    const uint64_t* run
    EntrySet changed                   # entries for which the run may be wrong
    bint is_old                        # the run is that of an earlier commit

cdef struct Finding:
    IndexTrees* trees
    void* snapshot                     # the IndexSnapshot, which the caller keeps alive
    Arena arena
    Node* root                         # NULL: no condition
    const Search* search               # the text of a search that is the only condition, or NULL
    bint every_word                    # of that search
    ScoredField scored[8]              # SCORED_FIELDS_MAX
    size_t scored_count
    EntrySet bonuses[32]               # BONUSES_MAX
    double bonus_factors[32]
    bint bonus_weighs_rarity[32]       # its factor is multiplied by more, the fewer entries it has
    size_t bonus_count
    bint weighs_rarity                 # some bonus does
    bint has_neighbours                # the root is a NODE_NEIGHBOURS
    Output neighbours                  # of Neighbour: what that node has found
    int values_first                   # so many first children of the root are matched before bonuses that weigh rarity
    OrderKind order
    SortKey keys[16]                   # SORT_KEYS_MAX
    size_t key_count
    Point origin                       # of distances
    double unit                        # distances are kilometres times this
    bint is_farthest_first
    uint64_t seed                      # of a random order
    uint64_t skip
    uint64_t limit
    # What `page_prepare` leaves.
    bint is_prepared
    bint has_run                       # it is served by a run (runs.pyx), which may be yet to make
    RunUse run
    # What it has found.
    bint is_given                      # Python has found it, so there is nothing left for `page_find` to do
    uint64_t total
    IdList page
    double* scores                     # malloc'd, one for each entry of the page; NULL: nothing ranks them
    double* distances                  # likewise


cdef void finding_init(Finding* finding, uint64_t skip, uint64_t limit) noexcept nogil:
    arena_init(&finding.arena, NODES_BYTES_MAX)
    ids_init(&finding.page)
    finding.root, finding.search = NULL, NULL
    finding.scores = finding.distances = NULL
    finding.scored_count = finding.bonus_count = finding.key_count = finding.total = 0
    finding.skip, finding.limit = skip, limit
    finding.is_prepared = finding.has_run = False
    finding.is_given = False
    finding.weighs_rarity = False
    finding.has_neighbours = False
    output_init(&finding.neighbours, 0)
    finding.run.owner = NULL


cdef void finding_release(Finding* finding) noexcept:
    cdef size_t index
    if finding.run.owner != NULL:
        Py_DECREF(<object>finding.run.owner)
    if finding.has_run:
        set_clear(&finding.run.changed)
    for index in range(finding.bonus_count):
        set_clear(&finding.bonuses[index])
    output_release(&finding.neighbours)
    arena_release(&finding.arena)
    ids_release(&finding.page)
    free(finding.scores)
    free(finding.distances)


cdef void page_clear(Finding* finding) noexcept nogil:
    """Forget the page, so that a longer one can be found."""
    finding.page.count = 0
    free(finding.scores)
    free(finding.distances)
    finding.scores = NULL
    finding.distances = NULL


cdef inline void page_move(Finding* finding, size_t old_position, size_t new_position) noexcept nogil:
    """Copy an entry to another position of the page, with its score and its distance."""
    finding.page.ids[new_position] = finding.page.ids[old_position]
    if finding.scores != NULL:
        finding.scores[new_position] = finding.scores[old_position]
    if finding.distances != NULL:
        finding.distances[new_position] = finding.distances[old_position]


cdef inline uint64_t page_end(const Finding* finding) noexcept nogil:
    return finding.skip + min(finding.limit, ~finding.skip)


cdef inline bint is_plain_range(IndexTrees* trees, const Node* node) noexcept nogil:
    """Return whether the node is a simple range on a field in which no entry has several values."""
    return node.kind == NODE_TERMS and node.test.reach == REACH_OWN and tests_by_column(trees, node.test)

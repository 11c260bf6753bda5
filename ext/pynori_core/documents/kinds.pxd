"""The kinds of items, one table: what a row of each holds, which sets and counts it is in, who hears of it.

The kind is a number in a row, in the row's index entry and in the ids of its sets. Code that does one thing for some
kinds and another for the rest asks the table; a comparison with one kind stands only where that kind alone is meant. A
number that the table does not have is damage: item_decode refuses such a row, and code that reads no more than the
index entry asks kind_known.

The kinds from ITEM_REVISION on are extensions (extensions.pxd). A new one needs, beside its row in the table:
- its place in the arrays of DatabaseState, and so a new format (tables.pxd);
- its hooks (writer/extension_writes.pyx), and its test of names and bodies (EXTENSION_VALID);
- its line in pynori/documents/TABLES.md, and its section in EXTENSIONS.md.
"""

from libc.stdint cimport uint8_t, uint64_t

cdef extern from *:
    """
    enum ItemKind {                    /* part of the format */
        ITEM_DOCUMENT = 1,
        ITEM_TOMBSTONE = 2,
        ITEM_CONFLICT = 3,             /* one of several versions; without a body it is a deletion */
        ITEM_REVISION = 4,
        ITEM_ATTACHMENT = 5,
        ITEM_CONTENT = 6,
        ITEM_COUNTER = 7,
        ITEM_SERIES = 8,
        ITEM_SEGMENT = 9,
        ITEM_NOTE = 10,
        ITEM_KINDS                     /* what is below, and not 0, is a kind */
    };
    enum KindBody { BODY_NEVER, BODY_ALWAYS, BODY_MAYBE, BODY_BYTES };
    enum KindTravel { TRAVELS_NEVER, TRAVELS_ONCE, TRAVELS_AGAIN };

    struct pyn_kind {
        const char *name;
        const char *stream_name;
        uint8_t body;
        uint8_t by_collection;
        uint8_t listed;
        uint8_t collection_count;
        uint8_t state_count;
        uint8_t travels;
        uint8_t indexed;
        uint8_t owned;
    };

    static const struct pyn_kind PYN_KINDS[ITEM_KINDS] = {
        /* name, in streams, body; by collection, listed; counts; travels; indexed, owned */
        [0]               = {"unknown",     "UNKNOWN",    BODY_NEVER,  0, 0,  0, 0,   TRAVELS_NEVER, 0, 0},
        [ITEM_DOCUMENT]   = {"document",    "DOCUMENT",   BODY_ALWAYS, 1, 0,  0, 32,  TRAVELS_ONCE,  1, 0},
        [ITEM_TOMBSTONE]  = {"tombstone",   "TOMBSTONE",  BODY_NEVER,  1, 1,  8, 40,  TRAVELS_ONCE,  0, 0},
        [ITEM_CONFLICT]   = {"version",     "CONFLICT",   BODY_MAYBE,  0, 1,  0, 56,  TRAVELS_AGAIN, 0, 0},
        [ITEM_REVISION]   = {"revision",    "REVISION",   BODY_MAYBE,  0, 1,  0, 72,  TRAVELS_ONCE,  0, 1},
        [ITEM_ATTACHMENT] = {"attachment",  "ATTACHMENT", BODY_BYTES,  0, 1,  0, 80,  TRAVELS_ONCE,  0, 1},
        [ITEM_CONTENT]    = {"chunk",       "CONTENT",    BODY_BYTES,  0, 1,  0, 88,  TRAVELS_NEVER, 0, 0},
        [ITEM_COUNTER]    = {"counter",     "COUNTER",    BODY_BYTES,  0, 1,  0, 96,  TRAVELS_ONCE,  0, 1},
        [ITEM_SERIES]     = {"series_head", "SERIES",     BODY_BYTES,  0, 1,  0, 104, TRAVELS_ONCE,  0, 1},
        [ITEM_SEGMENT]    = {"segment",     "SEGMENT",    BODY_BYTES,  0, 1,  0, 112, TRAVELS_ONCE,  0, 1},
        [ITEM_NOTE]       = {"note",        "NOTE",       BODY_BYTES,  0, 1,  0, 120, TRAVELS_NEVER, 0, 0},
    };
    """
    cdef enum ItemKind:
        ITEM_DOCUMENT
        ITEM_TOMBSTONE
        ITEM_CONFLICT
        ITEM_REVISION
        ITEM_ATTACHMENT
        ITEM_CONTENT                   # a piece of the content of attachments
        ITEM_COUNTER
        ITEM_SERIES                    # of a time series as a whole
        ITEM_SEGMENT                   # some of its entries
        ITEM_NOTE                      # what an instance remembers for itself

    cdef enum:
        ITEM_KINDS

    cdef enum KindBody:
        BODY_NEVER
        BODY_ALWAYS                    # a blittable document
        BODY_MAYBE                     # a blittable document, or none
        BODY_BYTES                     # bytes in the kind's own format, or none

    cdef enum KindTravel:
        TRAVELS_NEVER                  # it stays in this instance
        TRAVELS_ONCE                   # to instances that have not seen it
        TRAVELS_AGAIN                  # also to those that have seen it

    cdef struct KindTraits "pyn_kind":
        const char* name               # for people; its plural has an s
        const char* stream_name        # StreamItem.kind
        uint8_t body                   # KindBody
        bint by_collection             # its rows are in a set of their collection, and counted there
        bint listed                    # its rows of all collections are in one set
        uint8_t collection_count       # by_collection: where CollectionRecord counts its live rows, in bytes
        uint8_t state_count            # where DatabaseState counts them, in bytes
        uint8_t travels                # KindTravel
        bint indexed                   # query indexes hold entries of it; of the others they drop those of the id
        bint owned                     # an extension whose id is that of a document

    const KindTraits KINDS "PYN_KINDS"[11]


cdef inline bint kind_known(uint8_t kind) noexcept nogil:
    return <uint8_t>(kind - 1) < ITEM_KINDS - 1


cdef inline bint kind_extends(uint8_t kind) noexcept nogil:
    return ITEM_REVISION <= kind < ITEM_KINDS


# The kind of a document's only version: without a body it is a deletion.
cdef inline uint8_t sole_kind(uint64_t body_size) noexcept nogil:
    return ITEM_DOCUMENT if body_size else ITEM_TOMBSTONE


# Of an unknown kind: the row 0, which belongs nowhere.
cdef inline const KindTraits* kind_traits(uint8_t kind) noexcept nogil:
    return &KINDS[kind if kind < ITEM_KINDS else 0]


cdef inline bint belongs_to_document(uint8_t kind) noexcept nogil:
    """Whether the id of a row of this kind is that of a document, and so decides which shard holds it."""
    return kind != ITEM_CONTENT and kind != ITEM_NOTE

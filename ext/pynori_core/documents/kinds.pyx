"""Exposes the table of item kinds to Python.

Every row has a kind, such as document, tombstone or revision. The table KINDS, which kinds.pxd declares, holds the
traits of each kind: what its rows contain, which sets they are in, and whether they are replicated.
"""


def item_kinds():
    """Return a dict from the number of each kind to its traits. Names in the traits are bytes."""
    return {kind: KINDS[kind] for kind in range(1, ITEM_KINDS)}


# StreamItem.kind by number.
cdef tuple STREAM_NAMES = (None, *(traits["stream_name"].decode() for traits in item_kinds().values()))


cdef uint8_t extension_kind(uint8_t kind) except 0:
    if not kind_extends(kind):
        raise ValueError(f"{kind} is not a kind of extension")
    return kind

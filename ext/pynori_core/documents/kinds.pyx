"""The table of kinds for Python."""


def item_kinds():
    """By number, what the table says of each kind; the names are bytes."""
    return {kind: KINDS[kind] for kind in range(1, ITEM_KINDS)}


# StreamItem.kind by number.
cdef tuple STREAM_NAMES = (None, *(traits["stream_name"].decode() for traits in item_kinds().values()))


cdef uint8_t extension_kind(uint8_t kind) except 0:
    if not kind_extends(kind):
        raise ValueError(f"{kind} is not a kind of extension")
    return kind

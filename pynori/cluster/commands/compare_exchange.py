"""Commands that put and delete compare-exchange values, and remove those that have expired.

`model/compare_exchange.py` explains these values. A *place* is a value's key in the table VALUES, which consists of its
database's id and its own key in lower case.
"""

from __future__ import annotations

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.compare_exchange import (
    EXPIRY,
    VALUES,
    ExchangeOutcome,
    StoredValue,
    expiring,
    expiry_place,
    group_of,
    read_stored,
    stored_bytes,
    value_place,
)
from pynori.errors import LimitExceeded


def put(view: View, fields: Fields, index: int) -> ExchangeOutcome:
    """Store a value if the present one has the expected raft index, or if that is 0 and there is none.

    fields: database; key; index, the expected one; value, as JSON text; expires, in ticks, or 0 for never.
    """
    place = value_place(view.record(fields["database"]), fields["key"])
    current = find(view, place)
    if (current.index if current else 0) != fields["index"]:
        return _refused(current)
    store(view, place, StoredValue(index, fields["key"], fields["value"].encode(), fields["expires"]))
    return ExchangeOutcome(index, fields["value"].encode(), True)


def delete(view: View, fields: Fields, index: int) -> ExchangeOutcome:
    """Delete a value if it has the expected raft index. A missing one is a success. fields: database, key, index."""
    place = value_place(view.record(fields["database"]), fields["key"])
    current = find(view, place)
    if current is None:
        return ExchangeOutcome(index, None, True)
    if current.index != fields["index"]:
        return _refused(current)
    remove(view, place)
    return ExchangeOutcome(index, current.value, True)


def _refused(current: StoredValue | None) -> ExchangeOutcome:
    """Return the outcome of a write that has expected another index: a failure, with the present value."""
    return ExchangeOutcome(current.index, current.value, False) if current else ExchangeOutcome(0, None, False)


def expire(view: View, fields: Fields, index: int) -> int:
    """Remove expired values, the oldest first, and return their number. fields: until (ticks), count_max."""
    count = 0
    for key in view.first_keys(EXPIRY, "", fields["count_max"]):
        expires, place = expiring(key)
        if expires > fields["until"]:
            break
        count += 1
        if view.get("purging", group_of(place)):
            view.delete(VALUES, place)  # its database is gone, and no values are counted any more
            view.delete(EXPIRY, key)
        else:
            remove(view, place)
    return count


# ---------------------------------------------------------------- for other commands


def find(view: View, place: str) -> StoredValue | None:
    """The value at a place."""
    data = view.get(VALUES, place)
    return None if data is None else read_stored(data)


def check_size(key: str, value: bytes) -> None:
    if len(value) > limits.COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX:
        raise LimitExceeded(
            f"the value of '{key}' must have at most "
            f"{limits.COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX} bytes (COMPARE_EXCHANGE_VALUE_SIZE_BYTES_MAX)"
        )


def store(view: View, place: str, value: StoredValue) -> None:
    """Add or replace the value at a place, and update the count and the expiry table. Raises: LimitExceeded."""
    check_size(value.key, value.value)
    if view.get(VALUES, place) is None:
        _count(view, place, 1)
    else:
        forget_expiry(view, place)
    view.put(VALUES, place, stored_bytes(value))
    if value.expires:
        view.put(EXPIRY, expiry_place(value.expires, place), b"1")


def remove(view: View, place: str) -> None:
    """Remove the value at a place, if there is one."""
    if view.get(VALUES, place) is not None:
        _count(view, place, -1)
        forget_expiry(view, place)
        view.delete(VALUES, place)


def forget_expiry(view: View, place: str) -> None:
    """Remove the expiry entry of the value at a place, which is about to be deleted or replaced."""
    current = find(view, place)
    if current is not None and current.expires:
        view.delete(EXPIRY, expiry_place(current.expires, place))


def _count(view: View, place: str, change: int) -> None:
    """Add `change` to the number of values of the database to which a place belongs."""
    group = group_of(place)
    view.put("compare_exchange_counts", group, (view.get("compare_exchange_counts", group) or 0) + change)

"""Keeps a migration apart from the renames and drops of its collection.

**Invariant:** a runner takes no step while the documents of its collection are on their way to or from another name.
Each side first stores its claim, and then looks for the other's. A rename stores its order, and is refused if a record
has a runner. A runner claims its record, and gives it back if there is an order. So at least one sees the other.
"""

from __future__ import annotations

from pynori.api.backend import Backend
from pynori.api.migrations.definitions import Migration
from pynori.api.migrations.former_names import check_collection
from pynori.api.migrations.lease import Lease
from pynori.api.names import folded
from pynori.api.renaming import wait_for_end
from pynori.documents.collection_names import record_id
from pynori.documents.collection_operations import Order
from pynori.documents.operation_marks import RENAMES
from pynori.errors import InvalidArgument


def acquire_alone(backend: Backend, lease: Lease, migration: Migration) -> bool:
    """Do what `Lease.acquire` does, at a time without a rename or a drop. The caller releases it after an error."""
    while True:
        wait_for_operations(backend, migration)  # A claim might make a rename fail that has begun first.
        if not lease.acquire():
            return False
        if not _orders_about(backend, migration):
            break
        lease.release()
    _refuse_stopped_rename(backend, migration)
    check_collection(backend, migration, warns=False)  # A rename may have ended since the caller's check.
    return True


def wait_for_operations(backend: Backend, migration: Migration) -> None:
    """Wait for the end of the rename or drop that the collection of a migration is in, if there is one."""
    for order in _orders_about(backend, migration):
        wait_for_end(backend, order)


def _orders_about(backend: Backend, migration: Migration) -> list[Order]:
    orders = backend.operations.unfinished_collection_orders()
    return [order for order in orders if folded(migration.collection) in map(folded, order.names)]


def _refuse_stopped_rename(backend: Backend, migration: Migration) -> None:
    """Raise InvalidArgument if a rename that has failed has left the documents under two names."""
    for mark in list(backend.scan(record_id(RENAMES, ""), None, "", 0, None, False)):
        if folded(migration.collection) in map(folded, mark["Names"]):
            old_name, new_name = mark["Names"]
            raise InvalidArgument(
                f"the migration '{migration.name}' would miss documents, because the rename of '{old_name}' to "
                f"'{new_name}' is half done. Call rename() again first."
            )

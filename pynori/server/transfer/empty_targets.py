"""Lets a copy take the place of a database that was created for it and has never been used.

The copy gets the number of copies, the consistency and the permissions of that database, which is deleted just before
the restore begins. No acknowledged write may be lost with it. So its other instances first hand over what they have,
and the last one refuses writes while it is examined.
"""

from __future__ import annotations

from dataclasses import replace

from pynori.backup.order import RestoreOrder
from pynori.cluster.model import strong
from pynori.cluster.model.hand_over import Terms
from pynori.cluster.model.records import DEFAULTS
from pynori.cluster.state.backed_up_records import backed_up
from pynori.errors import AlreadyExists, InvalidArgument
from pynori.server.databases.open_database import OpenDatabase
from pynori.server.server import Server

_WITHOUT_CONTENT = ("DatabaseName", "Settings", "AutoIndexes", "IndexesHistory", "SupportedFeatures")


async def order_for_target(server: Server, name: str, order: RestoreOrder) -> RestoreOrder:
    """Return the order for a copy into an existing database. Raises AlreadyExists unless that is unused."""
    records = server.state.records
    await _require_unused(server, name)
    if records.is_encrypted(name) and order.key is None:
        raise InvalidArgument(f"'{name}' is encrypted. Give its key as --target-key-file.")
    return replace(
        order,
        replication_factor=order.replication_factor or records.topology(name).replication_factor,
        consistency=order.consistency or strong.setting_of(records.shared(name)) or None,
    )


async def delete_unused(server: Server, name: str) -> None:
    """Delete a database, or raise AlreadyExists if it has been used."""
    state = server.state
    await _require_unused(server, name)
    others = [tag for tag in state.records.instances(name) if tag != state.node_tag]
    await server.databases.remove_instances(name, others, Terms())
    database = (await _require_unused(server, name)).database
    await database.admission.finish_waiting_batches()
    last_write = database.finish_writes()
    database.admission.refuse_writes(f"database '{name}' is being replaced by a copy")
    try:
        await last_write
        await state.driver.read_barrier()
        await _require_unused(server, name)
        await server.databases.delete_for_replacement(name)
    except BaseException:
        database.admission.accept_writes()
        raise


async def _require_unused(server: Server, name: str) -> OpenDatabase:
    """Return this node's instance of a database that has neither data nor definitions, or raise AlreadyExists."""
    state = server.state
    if state.sharded.get(name) is not None:
        raise AlreadyExists(f"'{name}' has shards. Copy to a new name, and then run `pynori database shard divide`.")
    await server.databases.until_made(name)
    await server.databases.loading.load(name)
    opened = server.databases.find(name)
    record = backed_up(state.records.shared(name))
    fields = (field for field in record if field not in _WITHOUT_CONTENT)
    if (
        opened.database.last_etag
        or any(record[field] and record[field] != DEFAULTS.get(field) for field in fields)
        or set(record["Settings"]) - {strong.SETTING}
        or state.identities.last(name)
        or state.compare_exchange.scan(name, "", 0, 1)
        or opened.subscriptions.store.all()
    ):
        raise AlreadyExists(f"'{name}' already has data or definitions, so nothing was copied. Copy to a new name.")
    return opened

"""Opens the files of an instance, which may have missed the end of its database's sequence of commits.

Such an instance is treated like an old copy: it gets a new id, and is incomplete until links have fed it.
"""

from __future__ import annotations

from pynori.cluster.model import strong
from pynori.cluster.model.records import Record, group_id
from pynori.documents.database import Database
from pynori.replication.lineage import Lineage
from pynori.runtime.reporting import log
from pynori.server.databases.files import DatabaseFiles
from pynori.server.parts.strong.marks import LEFT, Shortfall, position_batch, shortfall_of


async def open_instance(files: DatabaseFiles, record: Record, may_make: bool) -> Database:
    """Open files as `DatabaseFiles.open` does, and make them fit for links if their database was strong."""
    name = record["DatabaseName"]
    database = await files.open(name, may_make)
    end = strong.end_of(record)
    if end is None or (shortfall := shortfall_of(database, record)) is None:
        return database
    if shortfall is Shortfall.LACKS_COMMITS:
        files.copies.set_back_to[group_id(record)] = database.last_etag
        database = await files.copies.check(database, group_id(record), files.index_path(name), is_new=False)
    elif database.last_etag:
        await database.close()
        await files.remove_indexes(name)
        aside = await files.put_aside(name)
        log.warn("databases", f"the files of {name} were waiting for a copy, and are kept as {aside}", db=name)
        database = await files.open(name, may_make=True)
    try:
        await Lineage(database).begin_recovery()
        await database.submit_accepted(position_batch(LEFT, end.epoch))
    except BaseException:
        await database.close()
        raise
    return database

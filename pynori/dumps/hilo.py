"""Handles the HiLo documents of a dump.

Clients make new ids from ranges of numbers. For each prefix of ids, a server stores the highest number that it has
given out in the field `Max` of a document in the collection `@hilo`. Neither an import nor an export may lower that
number, or new documents would get the ids of existing ones.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from pynori_core.documents import DocumentSnapshot

from pynori.documents.database import Database
from pynori.documents.export.numbers import highest_number
from pynori.documents.numbers import ID_PREFIX, POSITION_PREFIX, id_prefix
from pynori.dumps.options import DumpOptions
from pynori.limits import COLLECTION_NAME_SIZE_MAX, ID_SIZE_BYTES_MAX
from pynori.text.filters import lower


def range_documents(
    database: Database, snapshot: DocumentSnapshot, options: DumpOptions, collections: Sequence[str]
) -> dict[str, bytes]:
    """Return the HiLo documents that an export adds, or writes in place of the stored ones, by their lower-case ids.

    There are two reasons for them. An embedded database counts its ids without such documents, so they have to be made
    up. And an export of only some collections must still have the HiLo documents of those.

    A shard is given the `collections` of all shards, and returns only the documents that belong to it.
    """
    names = (*collections, *(name for name, *_ in snapshot.collections()))
    tags = {id_prefix(name)[:-1] for name in names if options.has_collection(name)}
    neighbours = database.neighbours
    found = {}
    for tag in sorted(tags):
        id = ID_PREFIX + tag
        if len(id.encode()) > ID_SIZE_BYTES_MAX or len((POSITION_PREFIX + tag).encode()) > COLLECTION_NAME_SIZE_MAX:
            continue
        if neighbours is not None and not neighbours.holds(id):
            continue
        stored = snapshot.get(id)
        number = database.store.position(POSITION_PREFIX + tag)
        if number > (0 if stored is None else highest_number(stored.json)):
            found[lower(id)] = msgspec.json.encode({"Max": number, "@metadata": {"@collection": "@hilo", "@id": id}})
        elif stored is not None and options.collections:
            found[lower(id)] = stored.json
    return found

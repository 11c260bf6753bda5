"""Tells how far the files of an instance have come, in a form that can be compared with those of its siblings.

The change vectors of strong instances cannot be compared, because each has etags that no commit has carried. Such an
instance reports a vector of one entry instead, which counts its position under the name of its epoch. The supervisor
and the hand-overs thus need no second kind of comparison.
"""

from __future__ import annotations

from typing import Final

from pynori_core.writer import STRONG_COMMIT_ID, STRONG_POSITION

from pynori.cluster.model.database_topology import Topology
from pynori.cluster.model.strong import Sequence
from pynori.documents.database import Database
from pynori.strong.member import EPOCH_POSITION, adoption_batch

_ADDED: Final = "strong added"  # a position: the epoch during which kept files were given to an added instance


def has_sequence(database: Database) -> bool:
    """Return whether the files of an instance are, or have been, those of a strong database."""
    return database.position(EPOCH_POSITION) != 0


def is_of_sequence(database: Database, sequence: Sequence) -> bool:
    """Return whether the files of an instance are a prefix of a sequence."""
    return database.position(EPOCH_POSITION) == sequence.epoch


def comparable_vector(database: Database, sequence: Sequence | None, position: int | None = None) -> str:
    """Return the vector that an instance reports, or had at a `position`. Files of another epoch count as empty."""
    if sequence is None:
        return database.change_vector
    if not is_of_sequence(database, sequence):
        return ""
    if position is None:
        position = database.position(STRONG_POSITION)
    return f"S:{position + 1}-{sequence.epoch}"  # The files at position 0 count as one.


def source_name(database: Database) -> str:
    """Return the entry of `Sequence.sources` for these files. No image of them with other commits matches it."""
    return f"{_content_name(database)}@{database.last_etag}"


def _content_name(database: Database) -> str:
    last_commit = map(database.position, (EPOCH_POSITION, STRONG_POSITION, STRONG_COMMIT_ID))
    return ":".join([database.node_tag, *map(str, last_commit)])


def is_survivor(database: Database, sequence: Sequence) -> bool:
    """Return whether a recovery is about to begin a sequence on these files."""
    return any(source.startswith(f"{_content_name(database)}@") for source in sequence.sources)


def is_source(database: Database, sequence: Sequence, group: Topology) -> bool:
    """Return whether files that are not of a sequence yet are its start.

    Those of an instance that was added since never are. Empty or kept files would agree with a log that was set back.
    """
    if not sequence.sources:
        return not database.last_etag and database.node_tag not in (*group.added, *group.promotables)
    if database.position(_ADDED) == sequence.epoch:
        return False
    sources = (source.partition("@") for source in sequence.sources)
    names = (database.id, _content_name(database))  # A conversion names only the id, since it seals the files.
    return any(name in names and database.last_etag >= int(etag or 0) for name, _, etag in sources)


async def forget_sequence(database: Database) -> None:
    """Detach files from their sequence, because another database takes them over. Its epoch might be the same."""
    await database.submit_here(adoption_batch(0), is_accepted=True)


async def require_copy(database: Database, sequence: Sequence) -> None:
    """Have an added instance take a copy, although it has found a folder that was left over or copied in."""
    batch = adoption_batch(0)
    batch.set_position(_ADDED, sequence.epoch)
    await database.submit_here(batch, is_accepted=True)

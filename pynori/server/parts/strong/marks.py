"""What the files of an instance say about the conversions of its database."""

from __future__ import annotations

from enum import Enum, auto
from typing import Final

from pynori_core.writer import STRONG_POSITION

from pynori.cluster.model import strong
from pynori.cluster.model.records import Record
from pynori.documents.database import Batch, Database
from pynori.strong.member import EPOCH_POSITION

SEAL: Final = "strong seal"  # a position: the id of the conversion for which the files have stopped changing
LEFT: Final = "strong left"  # a position: the epoch of an ended sequence whose missing commits links are to bring


class Shortfall(Enum):
    """Why files cannot simply go on after the sequence of their database has ended."""

    LACKS_COMMITS = auto()  # They are a prefix of it. A missing commit may have used etags of this very instance.
    IS_FOREIGN = auto()  # They were waiting for a copy, and may have items that the database never had.


def position_batch(name: str, value: int) -> Batch:
    batch = Batch()
    batch.set_position(name, value)
    return batch


def has_seal_of(database: Database, sequence: strong.Sequence) -> bool:
    """Return False for files that are older than the comparison with which a sequence began."""
    return sequence.seal in (0, database.position(SEAL))


def shortfall_of(database: Database, record: Record) -> Shortfall | None:
    """Return what keeps the files of a formerly strong database from being served, if anything does."""
    end = strong.end_of(record)
    if end is None or database.position(LEFT) == end.epoch:
        return None
    if database.position(EPOCH_POSITION) == end.epoch:
        return Shortfall.LACKS_COMMITS if database.position(STRONG_POSITION) < end.last_number else None
    return Shortfall.IS_FOREIGN if database.node_tag in end.behind else None

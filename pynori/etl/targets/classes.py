"""The class of each kind of target."""

from __future__ import annotations

from typing import Final

from pynori.etl.targets.base import Target
from pynori.etl.targets.documents import DocumentTarget
from pynori.etl.targets.parquet import ParquetTarget
from pynori.etl.targets.queues import QueueTarget
from pynori.etl.targets.sql import SqlTarget

# By `EtlType`, which is also the type of the connection string.
TARGETS: Final[dict[str, type[Target]]] = {
    "Raven": DocumentTarget,
    "Sql": SqlTarget,
    "Olap": ParquetTarget,
    "Queue": QueueTarget,
}

"""A database inside a Python process, without a server: the same engine and the same files.

Programs call `pynori.open`. `docs/embedding.md` has the rules for lifetimes, threads and forks.
"""

from pynori.embed.startup import many_imports

with many_imports():
    from pynori_core.documents import CommandResult, StreamItem

    from pynori.api.document import Document
    from pynori.api.snapshot import Scan, Snapshot
    from pynori.documents.statistics import DatabaseStatistics
    from pynori.embed.database import EmbeddedBatch, EmbeddedDatabase, open_database

__all__ = [
    "CommandResult", "DatabaseStatistics", "Document", "EmbeddedBatch", "EmbeddedDatabase", "Scan", "Snapshot",
    "StreamItem", "open_database",
]  # fmt: skip

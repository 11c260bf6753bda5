"""Judges the state of a CDC sink that has version 1.0. `cdc/FORMAT.md` lists the versions."""

from __future__ import annotations

from pynori.cdc.assembly import orphans_prefix
from pynori.cdc.mapping import MappedTable
from pynori.cdc.writer import Writer


def why_stale_without_fingerprints(writer: Writer, table: MappedTable) -> str:
    """Return why a table that such a state describes has to be loaded again, or "".

    The release that wrote it read no inheriting tables. It also compared keys as they print.
    """
    if len(table.source.published_members) > 1:
        return "the rows of the tables that inherit from it are missing"
    has_orphans = table.has_free_scale and writer.holdings.count(orphans_prefix(table.root), 1)
    if table.casts or table.link_casts or has_orphans:
        return "its keys print differently from those that refer to them"
    return ""

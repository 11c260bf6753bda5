"""The command that changes the catalog in a database's record (`pynori/documents/CATALOG.md`).

It carries the entry of one collection, so that the log does not grow with the size of the catalog. The proposer
computes and validates that entry, because the state machine cannot use the modules that understand it.
"""

from __future__ import annotations

from pynori.cluster.commands.databases import read_unchanged_record
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.records import CATALOG


def put_entry(view: View, fields: Fields, index: int) -> None:
    """Replace the entry of one collection, or raise RaftConcurrency if the record has changed since it was read.

    fields: name and expected_index, as for `databases.update`; format, that of the catalog; key, the lower-case name of
    the collection; entry, or None to remove it.
    """
    record = read_unchanged_record(view, fields)
    entries = dict((record.get(CATALOG) or {}).get("Collections", {}))
    if fields["entry"] is None:
        entries.pop(fields["key"], None)
    else:
        entries[fields["key"]] = fields["entry"]
    catalog = {"Format": fields["format"], "Collections": {key: entries[key] for key in sorted(entries)}}
    view.put_record({**record, CATALOG: catalog}, index)

"""Keeps version 0.3.0 from starting on the files of a node whose cluster has had a strong database.

That version would take such a database for an eventually consistent one, and acknowledge writes that no other member
gets. It does not compare its level with the state's, so the mark is the format of the data directory.
"""

from __future__ import annotations

from pynori.cluster.consensus.store import Changed
from pynori.cluster.model import strong
from pynori.cluster.state import ClusterState
from pynori.runtime.reporting import log
from pynori.server.process.data_directory import DataDirectory


def guard_against_downgrade(state: ClusterState, directory: DataDirectory) -> None:
    """Mark a data directory as soon as a database is strong, or is being converted."""
    is_marked = False

    def mark_if_needed(changed: Changed) -> None:
        nonlocal is_marked
        if is_marked:
            return
        records = (state.tables["records"].get(key, ()) for table, key in changed if table == "records")
        if any(field in record for record in records for field in strong.OWN_FIELDS):
            try:
                directory.mark_strong_format()  # It blocks for one sync, so that no request comes before it.
                is_marked = True
            except OSError as error:  # The next change of that record, or the next start, tries again.
                log.error("databases", f"the format of {directory.path} cannot be updated: {error.strerror}")

    mark_if_needed({("records", key) for key in state.tables["records"]})
    state.listen(mark_if_needed)

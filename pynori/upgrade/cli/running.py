"""Runs the steps of a plan that need no server, by opening the files as their owner would."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import pynori
from pynori.api.database import Database
from pynori.embed.folder_files import NODE_TAG, PROBE
from pynori.embed.store import open_store
from pynori.errors import IndexDoesNotExist
from pynori.indexes.definition import REPLACEMENT_PREFIX
from pynori.runtime.files import filesystem
from pynori.runtime.files.replacement import finish_replacement
from pynori.runtime.reporting.progress import shown_progress
from pynori.runtime.scheduling import threads
from pynori.server.process.data_directory import DataDirectory
from pynori.upgrade.cli.plan import Plan
from pynori.upgrade.cli.survey import database_folders, is_being_repaired, key_if_encrypted
from pynori.upgrade.documents import open_upgraded
from pynori.upgrade.indexes import REBUILD_STEP

Report = Callable[[str], None]

_POLL_MS: Final = 50


def run_plan(plan: Plan, report: Report) -> None:
    """Run what can be run now. `report` gets a line for each piece of progress.

    Raises PynoriError, OSError and the errors of the engine. A later call continues the work.
    """
    if plan.is_data_directory:
        _upgrade_data_directory(plan, report)
        return
    key = key_if_encrypted(plan.path)
    report(f"Upgrading {plan.path}")
    open_store(plan.path, False, key).close()
    # Without the program's own embedding model, its indexes would get wrong vectors.
    has_own_model = filesystem.exists(plan.path / PROBE)
    if any(step.name == REBUILD_STEP for step in plan.steps) and not has_own_model:
        with pynori.open(plan.path, create=False, key=key) as db:
            for name in db.indexes():
                _wait_for_rebuild(db, name, report)


def _upgrade_data_directory(plan: Plan, report: Report) -> None:
    """Upgrade the directory and its databases. Indexes and shards belong to a running node, and are left to it."""
    directory = DataDirectory.acquire(plan.path)
    try:
        pending = {step.folder for step in plan.steps}
        pending.update(filter(is_being_repaired, plan.unread))
        folders = [folder for folder in database_folders(plan.path) if folder in pending]
        for number, folder in enumerate(folders, 1):
            report(f"Upgrading {folder} ({number} of {len(folders)})")
            finish_replacement(folder)
            open_upgraded(folder, NODE_TAG, key=key_if_encrypted(folder)).close()
    finally:
        directory.release()


def _wait_for_rebuild(db: Database, name: str, report: Report) -> None:
    """Return when an index has no replacement any more, or when that has stopped."""
    with shown_progress(" changes") as show_progress:
        while True:
            try:
                statistics = db.backend.operations.index_state(REPLACEMENT_PREFIX + name)
            except IndexDoesNotExist:
                return
            if statistics["Failure"] or statistics["Status"] != "Running":
                report(f"The index '{name}' cannot be rebuilt now: {statistics['Failure'] or 'it is disabled'}")
                return
            collections = statistics["Collections"].values()
            done = sum(collection["LastProcessedDocumentEtag"] for collection in collections)
            lag = sum(collection["DocumentLag"] for collection in collections)
            show_progress(f"Rebuilding the index '{name}'", done, done + lag)
            threads.sleep(_POLL_MS)

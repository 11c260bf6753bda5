"""`pynori check DIR`: verify every invariant of the files of a database, or of everything in a data directory."""

from __future__ import annotations

import sys
from contextlib import closing
from itertools import islice
from pathlib import Path

import click

from pynori.cli import exit_codes
from pynori.cli.files import DIRECTORY, environments, environments_within, using
from pynori.cli.keys import key_of, with_keys
from pynori.cli.terminal import say, show

FINDINGS_MAX = 100  # about the extensions of one database


@click.command
@DIRECTORY
@with_keys
def command(directory: Path) -> None:
    """Verify the files of a closed database, without writing to them.

    Only a compaction that a crash interrupted while it replaced the files is finished first.

    \b
    pynori check ./pynori-data                      the cluster's state, all databases, indexes and shards
    pynori check ./pynori-data/Databases/shop       one database

    \b
    Exit codes: 0 no problems, 7 problems, 1 the files cannot be read.
    """
    from pynori_core.tools import check

    problems = 0
    within = [each for name in ("Indexes", "Shards", "StrongLogs") for each in environments_within(directory / name)]
    for environment in dict.fromkeys([*environments(directory), *within]):
        with using(environment):
            findings = check(str(environment), key_of(environment))
            findings = findings or check_of_index(environment) or check_of_database(environment)
        problems += len(findings)
        for finding in findings:
            show(f"{environment}: {finding}")
        say(f"{environment}: {len(findings)} problems" if findings else f"{environment}: ok")
    sys.exit(exit_codes.PROBLEMS_FOUND if problems else exit_codes.DONE)


def check_of_index(environment: Path) -> list[str]:
    """Return the problems in an index's entries and vectors, which the check of its trees cannot see.

    The list is empty for an environment that is not an index.
    """
    from pynori_core.index import IndexStore
    from pynori_core.storage import Env
    from pynori_core.tools import check_index, is_index

    from pynori.vectors.check import check_vectors

    with Env.open(str(environment), read_only=True, key=key_of(environment)) as env, env.read() as txn:
        if not is_index(txn):
            return []
        if findings := check_index(txn):
            return findings
    with IndexStore.open(environment, read_only=True, key=key_of(environment)) as store, store.read() as index:
        return list(islice(check_vectors(index), FINDINGS_MAX))


def check_of_database(environment: Path) -> list[str]:
    """Return the problems in a database's tables or, if those are sound, in the extensions of its documents."""
    from pynori_core.documents import DocumentStore
    from pynori_core.storage import Env
    from pynori_core.tools import check_documents, is_extended_database

    with Env.open(str(environment), read_only=True, key=key_of(environment)) as env, env.read() as txn:
        findings = check_documents(txn)
        if findings or not is_extended_database(txn):
            return findings
    from pynori.documents.extension_check import check_extensions

    with closing(DocumentStore.open(str(environment), "A", read_only=True, key=key_of(environment))) as store:
        return list(check_extensions(store))[:FINDINGS_MAX]

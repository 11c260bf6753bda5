"""Pynori, a distributed document database. `pynori.open` opens a database in memory, in a folder or on a server.

Public names are imported on first use, so `import pynori` is cheap.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Literal, Unpack, overload

from pynori.runtime.system.imports import abandon_foreign_imports

if TYPE_CHECKING:
    from pynori import errors
    from pynori.api.aio import AsyncDatabase, Opening
    from pynori.api.aio_calls import AsyncWatch
    from pynori.api.aio_collection import AsyncBatch, AsyncCollection
    from pynori.api.aio_parts import AsyncAttachments, AsyncCounters, AsyncSelection, AsyncTimeSeries
    from pynori.api.aio_session import AsyncLazy, AsyncSession
    from pynori.api.batch import Batch
    from pynori.api.catalog import Declarations
    from pynori.api.collection import Collection
    from pynori.api.computed import Computed
    from pynori.api.conflicts import ConflictedDocument, ConflictVersion
    from pynori.api.database import Database
    from pynori.api.document import Document
    from pynori.api.extensions import Attachment, Attachments, Counters, Entries, IndexState, Revision, TimeSeries
    from pynori.api.hooks import DocumentEvent, Hooks, QueryEvent
    from pynori.api.mapping.history import Formerly, marked
    from pynori.api.mapping.vector import VectorArray as Vector
    from pynori.api.migrations.definitions import Migration, MigrationExample, MigrationReport, MigrationState
    from pynori.api.migrations.numbers import decimal_of
    from pynori.api.migrations.rename import Rename
    from pynori.api.migrations.step import MigrationStep
    from pynori.api.models import register_type
    from pynori.api.options import Keywords
    from pynori.api.querying.aggregates import Aggregate, Avg, Count, CountDistinct, Max, Min, Sum
    from pynori.api.querying.explanation import Explanation
    from pynori.api.querying.fields import Condition, Field, Fields
    from pynori.api.querying.functions import Day, Hour, Length, Month, Substring, Year
    from pynori.api.querying.selection import Match, Selection
    from pynori.api.records import WriteResult
    from pynori.api.results import Results
    from pynori.api.schemas import SchemaReport, schema_of
    from pynori.api.session import Lazy, Session
    from pynori.api.snapshot import Scan, Snapshot
    from pynori.api.subscriptions import (
        AsyncSubscription,
        AsyncSubscriptionBatch,
        Subscription,
        SubscriptionBatch,
        SubscriptionItem,
        SubscriptionState,
    )
    from pynori.api.unique import Duplicates, Unique
    from pynori.api.watch import Change, Watch
    from pynori.embed import EmbeddedDatabase

__version__ = "0.5.0"
# In the order of the reference.
__all__ = [  # noqa: RUF022
    "open", "aopen", "restore", "register_type", "marked", "schema_of", "decimal_of", "errors", "__version__",
    "Database", "Collection", "Results", "Document", "Batch", "WriteResult", "SchemaReport", "Unique", "Duplicates",
    "Declarations",
    "Selection", "Fields", "Field", "Condition", "Computed", "Vector", "Match", "Explanation", "Formerly",
    "Aggregate", "Count", "CountDistinct", "Sum", "Avg", "Min", "Max",
    "Year", "Month", "Day", "Hour", "Length", "Substring",
    "Session", "Lazy", "Hooks", "DocumentEvent", "QueryEvent", "Watch", "Change", "Scan", "Snapshot",
    "Subscription", "SubscriptionBatch", "SubscriptionItem", "SubscriptionState",
    "Attachments", "Attachment", "Counters", "TimeSeries", "Entries", "Revision", "IndexState",
    "ConflictedDocument", "ConflictVersion",
    "Migration", "Rename", "MigrationStep", "MigrationReport", "MigrationExample", "MigrationState",
    "AsyncDatabase", "AsyncCollection", "AsyncBatch", "AsyncSession", "AsyncLazy", "AsyncWatch",
    "AsyncSelection", "AsyncAttachments", "AsyncCounters", "AsyncTimeSeries",
    "AsyncSubscription", "AsyncSubscriptionBatch",
]  # fmt: skip
_MODULES = {
    "aio": "AsyncDatabase", "aio_calls": "AsyncWatch", "aio_collection": "AsyncBatch AsyncCollection",
    "aio_session": "AsyncLazy AsyncSession", "batch": "Batch", "collection": "Collection", "database": "Database",
    "document": "Document", "hooks": "DocumentEvent Hooks QueryEvent", "results": "Results", "session": "Lazy Session",
    "snapshot": "Scan Snapshot", "watch": "Change Watch", "records": "WriteResult", "models": "register_type",
    "aio_parts": "AsyncAttachments AsyncCounters AsyncSelection AsyncTimeSeries", "mapping.vector": "Vector",
    "mapping.history": "Formerly marked", "catalog": "Declarations",
    "extensions": "Attachment Attachments Counters Entries IndexState Revision TimeSeries",
    "schemas": "SchemaReport schema_of", "conflicts": "ConflictedDocument ConflictVersion",
    "querying.fields": "Condition Field Fields", "querying.selection": "Match Selection",
    "querying.explanation": "Explanation",
    "querying.aggregates": "Aggregate Avg Count CountDistinct Max Min Sum",
    "querying.functions": "Day Hour Length Month Substring Year", "computed": "Computed", "unique": "Duplicates Unique",
    "migrations.definitions": "Migration MigrationExample MigrationReport MigrationState",
    "migrations.numbers": "decimal_of", "migrations.rename": "Rename", "migrations.step": "MigrationStep",
    "subscriptions": "Subscription SubscriptionBatch SubscriptionItem SubscriptionState "
    "AsyncSubscription AsyncSubscriptionBatch",
}  # fmt: skip


@overload
def open(path: os.PathLike[str] | Literal["mem://"], **options: Unpack[Keywords]) -> EmbeddedDatabase: ...
@overload
def open(path: str | Sequence[str], *more: str, **options: Unpack[Keywords]) -> Database: ...
def open(path: os.PathLike[str] | str | Sequence[str], *more: str, **options: Unpack[Keywords]) -> Database:
    """Open a database, creating it if it does not exist.

    Args:
        path: A folder, `"mem://"` for a temporary in-memory database, or a URL such as
            `"http://127.0.0.1:8080/Shop"`. For a cluster, pass a list of URLs or separate them with commas.
        more: Further URLs of the same cluster.
        create: Create the database if it is missing. Default: `True`.
        timeout: Seconds to wait for an index, another process or a node. Default: 60. Maximum: 600.
        allow_stale: Return query results without waiting for the index to catch up. Default: `False`.
        allow_partial: Let queries, counts and scans leave out documents that are in conflict, or that a static index
            has failed to index. Default: `False`, which raises `IncompleteResult`.
        scan_first: Scan for the first two runs of a query, and only then build an automatic index. Default: `True`.
        embed: A function that turns a list of strings into vectors, for semantic search.
        join: Share the folder with other processes. With `False`, a second opener is refused. Default: `True`.
        read_only: Refuse every write with `ReadOnly`, and change no file of a folder. Default: `False`.
        key: The encryption key: 32 bytes, or their base64 form.
        read_balance: How reads are spread over a cluster: `"none"` (default), `"round_robin"` or `"fastest"`.
        cache: How server responses are cached: `"checked"` (default), `"aggressive"` or `"none"`.
        wait_for_replicas: On a cluster, return from a write only when this many other nodes have it, or a
            `"majority"` of all. Default: 0.
        cluster_wide: `True` means `consistency="strong"`. Default: `False`.
        consistency: `"strong"` refuses a database on several nodes unless it is strong, and creates a missing one as
            strong. A folder or a single instance passes. Default: `"any"`.
        topology_cache: The folder in which cluster addresses are remembered. `True` (default) uses
            `~/.cache/pynori`, and `False` disables it.
        certificate: The client certificate file (PEM or PFX) for an `https` URL.
        certificate_key: The private key file, if the certificate file does not contain the key.
        certificate_password: The password of the certificate or key.
        authority: The CA file used to verify the server. Default: the system's trust store.
        token: An API token for an `https` URL, in the place of a certificate. Default: `$PYNORI_CLIENT_TOKEN`,
            if `$PYNORI_URL` is one of the addresses.

    Raises:
        DatabaseDoesNotExist: The database is missing and `create` is `False`.
        DatabaseInUse: A server or a process that does not share it has the folder open.
        InvalidArgument: An option is invalid, or the folder contains something else.
        NodesNotReachable: No node responds.
    """
    places = [os.fspath(path), *more] if isinstance(path, str | os.PathLike) else [*path, *more]
    database: Database
    if len(places) == 1 and not _is_url(places[0]):
        from pynori.embed import open_database

        database = open_database(places[0], **options)
    else:
        from pynori.client.backend import connect

        database = connect(places, **options)
    if "ipykernel" in sys.modules:
        from pynori.api.notebook import announce

        announce(database)
    return database


def aopen(path: os.PathLike[str] | str | Sequence[str], *more: str, **options: Unpack[Keywords]) -> Opening:
    """Open a database for asyncio, with the arguments of `open`. Await the call, or use it in `async with`."""
    from pynori.api.aio import Opening

    place = os.fspath(path) if isinstance(path, os.PathLike) else path
    return Opening(lambda: open(place, *more, **options))


def restore(
    backups: os.PathLike[str] | str,
    target: os.PathLike[str] | str,
    *,
    allow_partial_restore: bool = False,
    **options: Unpack[Keywords],
) -> Database:
    """Create a new database from the latest backup in a folder, and open it.

    The CLI command `pynori restore` also restores earlier backups, and reads buckets.

    Args:
        backups: The folder that was passed to `Database.backup`, or one file in it. A server reads its own disk.
        target: The folder or URL of the new database.
        allow_partial_restore: Leave out identities and compare-exchange values, which a folder cannot store.
        options: As for `open`. An encrypted backup needs `key`.

    Raises:
        AlreadyExists: The target exists.
        BackupDoesNotExist: The folder contains no backup.
        InvalidArgument: The folder has backups of several databases, or the newest is in doubt. Name a file.
    """
    from pynori.api.options import Options

    folder, place = os.path.abspath(backups), os.fspath(target)
    if _is_url(place):
        from pynori.client.operations import restore_on_server

        restore_on_server(folder, place, Options(**options))
    else:
        from pynori.embed.operations import restore_in_folder

        restore_in_folder(folder, place, Options(**options), allow_partial_restore)
    return open(place, **options)


def _is_url(place: str) -> bool:
    return place.lstrip().lower().startswith(("http:", "https:"))


def _first_use(name: str) -> Any:
    from importlib import import_module

    if name == "errors":
        return import_module("pynori.errors")
    for module, names in _MODULES.items():
        if name in names.split():
            return getattr(import_module(f"pynori.api.{module}"), name)
    raise AttributeError(f"module 'pynori' has no attribute '{name}'")


def __dir__() -> list[str]:
    return list(__all__)


if not TYPE_CHECKING:  # or a type checker would take any misspelt name
    __getattr__ = _first_use

os.register_at_fork(after_in_child=abandon_foreign_imports)

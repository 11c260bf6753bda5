"""Pynori, a distributed document database. `pynori.open` reaches one in memory, in a folder or on servers.

Each name is imported at its first use: `import pynori` alone costs nothing.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Literal, Unpack, overload

if TYPE_CHECKING:
    from pynori import errors
    from pynori.api.aio import AsyncDatabase
    from pynori.api.aio_collection import AsyncBatch, AsyncCollection
    from pynori.api.aio_session import AsyncSession
    from pynori.api.batch import Batch
    from pynori.api.collection import Collection
    from pynori.api.database import Database
    from pynori.api.document import Document
    from pynori.api.options import Keywords
    from pynori.api.results import Results
    from pynori.api.session import Session
    from pynori.api.watch import Change
    from pynori.embed import EmbeddedDatabase

__version__ = "0.2.0"
__all__ = [
    "AsyncBatch", "AsyncCollection", "AsyncDatabase", "AsyncSession", "Batch", "Change", "Collection", "Database",
    "Document", "Results", "Session", "__version__", "aopen", "errors", "open",
]  # fmt: skip
_MODULES = {
    "AsyncBatch": "aio_collection", "AsyncCollection": "aio_collection", "AsyncDatabase": "aio",
    "AsyncSession": "aio_session", "Batch": "batch", "Change": "watch", "Collection": "collection",
    "Database": "database", "Document": "document", "Results": "results", "Session": "session",
}  # fmt: skip


@overload
def open(path: os.PathLike[str] | Literal["mem://"], **options: Unpack[Keywords]) -> EmbeddedDatabase: ...
@overload
def open(path: str | Sequence[str], *more: str, **options: Unpack[Keywords]) -> Database: ...
def open(path: os.PathLike[str] | str | Sequence[str], *more: str, **options: Unpack[Keywords]) -> Database:
    """Open a database, and make it if it is not there.

    path: a folder; "mem://", which is gone after close; or "http://host:8080/Name". The addresses of a cluster come as
    further arguments, as a list, or with commas between them.
    options: those of `pynori.api.options.Options`. `create=False` refuses to make a database.
    Raises: DatabaseDoesNotExist; DatabaseInUse, when a server has the folder open; InvalidArgument, when the folder
    holds something else; NodesNotReachable; StorageFailed.
    """
    places = [os.fspath(path), *more] if isinstance(path, str | os.PathLike) else [*path, *more]
    database: Database
    if len(places) == 1 and not places[0].lstrip().lower().startswith(("http:", "https:")):
        from pynori.embed import open_database

        database = open_database(places[0], **options)
    else:
        from pynori.client.backend import connect

        database = connect(places, **options)
    if "ipykernel" in sys.modules:
        from pynori.api.notebook import announce

        announce(database)
    return database


async def aopen(path: os.PathLike[str] | str | Sequence[str], *more: str, **options: Unpack[Keywords]) -> AsyncDatabase:
    """As `open`, for asyncio: `async with await pynori.aopen("shop") as db`."""
    import asyncio

    from pynori.api.aio import AsyncDatabase

    place = os.fspath(path) if isinstance(path, os.PathLike) else path
    return AsyncDatabase(await asyncio.to_thread(lambda: open(place, *more, **options)))


def _first_use(name: str) -> Any:
    from importlib import import_module

    if name == "errors":
        return import_module("pynori.errors")
    if name not in _MODULES:
        raise AttributeError(f"module 'pynori' has no attribute '{name}'")
    return getattr(import_module(f"pynori.api.{_MODULES[name]}"), name)


if not TYPE_CHECKING:  # or a type checker would take any misspelt name
    __getattr__ = _first_use

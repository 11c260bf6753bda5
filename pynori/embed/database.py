"""Opens an embedded database, in memory or in a folder. `pynori/api/database.py` has the methods that it offers.

A database in memory gets the backend `Held`, which calls the engine directly. For a folder, `joined.open_folder`
decides whether this process opens the files itself or joins a process that already has.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import Unpack

import msgspec
from pynori_core.documents import DocumentStore
from pynori_core.writer import DocumentWriter

from pynori.api.backend import Backend, Transaction
from pynori.api.batch import Batch
from pynori.api.database import Database
from pynori.api.options import Keywords, Options
from pynori.api.records import Written
from pynori.embed.folder_files import NODE_TAG, data_directory_of
from pynori.embed.held import Held
from pynori.embed.store import MEMORY, bind_folder, disk_errors, is_member_folder, make_store
from pynori.errors import InvalidArgument, with_our_errors
from pynori.runtime.files.bound_folder import BoundFolder
from pynori.runtime.scheduling import green

__all__ = ["MEMORY", "NODE_TAG", "EmbeddedBatch", "EmbeddedDatabase", "make_store", "open_database"]


def open_database(path: str | os.PathLike[str], **keywords: Unpack[Keywords]) -> EmbeddedDatabase:
    """Open a database in a folder or in memory. `pynori.open` describes the arguments."""
    text, options = os.fspath(path), Options(**keywords)
    if green.is_patched():
        from pynori.embed.under_gevent import prepare_process

        prepare_process()
    if text == MEMORY or (text == ":memory:" and not os.path.lexists(text)):
        if options.read_only:
            raise InvalidArgument(f"read_only needs a folder or a server, got {MEMORY}, which would stay empty")
        return EmbeddedDatabase(make_store(None), None, options)
    if "://" in text or (re.match(r"[\w.-]+:\d+(/|$)", text) and not os.path.lexists(text)):
        raise InvalidArgument(f"the address must be a folder, {MEMORY} or an http(s) URL, got '{text}'")
    from pynori.embed.joined import Joined, open_folder

    directory = Path(os.path.expanduser(text) if not os.path.lexists(text) else text)
    folder = bind_folder(directory, options.create and not options.read_only)
    with disk_errors(directory):
        # Looking first costs a second opening. Outside a data directory, `open_store` refuses a writer instead.
        is_served = data_directory_of(directory.resolve()) or data_directory_of(directory.absolute())
        is_member = is_served is not None and is_member_folder(directory, options.database_key)
        if is_member or options.read_only:
            from pynori.embed.reader import MemberReader, Reader

            options = msgspec.structs.replace(options, read_only=True)
            reader = MemberReader if is_member else Reader
            rejoin: type[Joined] = reader
            database = EmbeddedDatabase(reader.open(folder, options), directory, options)
        else:
            rejoin = Joined
            database = EmbeddedDatabase(open_folder(folder, options), directory, options)
    database.connected.closers.callback(folder.close)
    if options.join:
        database.connected.reopen = partial(rejoin, folder, options, None, database.id)
    if not options.read_only and isinstance(database.backend, Held):
        database.backend.finish_interrupted()
    return database


class EmbeddedBatch(Batch):
    """A batch of an embedded database, or one directly over a writer of the engine."""

    __slots__ = ()

    def __init__(self, writer: DocumentWriter | Callable[[Transaction], Sequence[Written]]) -> None:
        if isinstance(writer, DocumentWriter):
            execute = with_our_errors(writer.execute)
            super().__init__(lambda transaction: execute(transaction.native), is_native=True)
        else:
            super().__init__(writer, is_native=True)


class EmbeddedDatabase(Database):
    """A database without a server. `directory` is None if it is in memory."""

    def __init__(self, store: DocumentStore | Backend, directory: Path | None, options: Options | None = None) -> None:
        options = options or Options()
        if not isinstance(store, Backend):
            store = Held(store, None if directory is None else BoundFolder(directory), options)
        super().__init__(store, options)
        self.directory = directory

    def __repr__(self) -> str:
        return f"EmbeddedDatabase({str(self.directory or MEMORY)!r})"

    def batch(self) -> EmbeddedBatch:
        return EmbeddedBatch(self._write)

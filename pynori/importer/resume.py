"""Keeps the files by which a later run of an import knows what this one has done. FORMAT.md describes them.

The *ledger* (`ledger.py`) prevents duplicates, and the *receipts* (`receipts.py`) tell which rows are stored
already. The *state* only saves work: it says how many rows need not be sent again. It is valid only while the file, the
options and the database are the same. In any doubt, all rows are compared with the database.
"""

from __future__ import annotations

import fcntl
import io
import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from hashlib import blake2b
from pathlib import Path
from typing import IO

import msgspec

from pynori.importer.admission import EarlierRuns
from pynori.importer.cover import NO_COVER, Cover
from pynori.importer.ledger import Ledger
from pynori.importer.options import ImportOptions
from pynori.importer.receipts import Receipts
from pynori.importer.rows import BrokenFile, readable
from pynori.importer.state import STATE_VERSION, State
from pynori.importer.target import DatabaseFacts, Target
from pynori.letters import to_lower
from pynori.runtime.files import filesystem
from pynori.runtime.files.folders import sync_directory
from pynori.upgrade.importer import reserved_ids, upgrade_state


@dataclass(frozen=True, slots=True)
class Place:
    """Where an import keeps its files, and the facts by which it recognizes that its input is unchanged."""

    stem: Path  # the files are named by adding to it
    file_size_bytes: int = -1  # -1 if the input cannot be recognized, as with a pipe
    file_modified_ns: int = 0
    cover: Cover = NO_COVER
    file_identity: str = ""  # inode and ctime: another file can have the same size and modification time

    @property
    def name(self) -> str:
        """What the rejected rows call this import."""
        return readable(self.stem.name)

    def path(self, suffix: str) -> Path:
        return self.stem.with_name(self.stem.name + suffix)


def digest(*parts: object) -> str:
    """A short name for some values, fit for a file."""
    return blake2b(ascii(parts).encode(), digest_size=8).hexdigest()


def open_private(path: Path, mode: str) -> IO[bytes]:
    """Open a file that only its owner can read if it is new."""
    return open(path, mode, opener=lambda name, flags: os.open(name, flags, 0o600))


def _record_paths(place: Place, options: ImportOptions, database_ids: list[str]) -> tuple[Path, Path]:
    """Return the paths of the ledger and the receipts: those that exist for one of the ids, or those of the first."""
    names = [digest(id, to_lower(options.collection or "")) for id in database_ids]
    pairs = [(place.path(f".import-ids-{name}"), place.path(f".import-receipts-{name}")) for name in names]
    return next((pair for pair in pairs if any(map(filesystem.exists, pair))), pairs[0])


def _mended_paths(folder: Path, origin: str, options: ImportOptions, database_ids: list[str]) -> list[Path]:
    """Return, for each id, the path of the file that says that an import's rejected rows were imported."""
    collection = to_lower(options.collection or "")
    return [folder / f".import-mended-{digest(origin, id, collection)}" for id in database_ids]


@contextmanager
def earlier_runs_at(place: Place | None, options: ImportOptions, database_ids: list[str]) -> Iterator[EarlierRuns]:
    """Read what earlier runs have left at a place, without a lock and without changing it."""
    with ExitStack() as stack:
        files: list[IO[bytes]] = [io.BytesIO(), io.BytesIO()]
        is_mended = False
        if place is not None and not options.start_over:
            is_mended = any(map(filesystem.exists, _mended_paths(place.stem.parent, place.name, options, database_ids)))
            for position, path in enumerate(_record_paths(place, options, database_ids)):
                with suppress(FileNotFoundError):
                    files[position] = stack.enter_context(path.open("rb"))
        cover = NO_COVER if place is None else place.cover
        ledger = stack.enter_context(closing(Ledger(files[0], cover)))
        yield EarlierRuns(ledger, stack.enter_context(closing(Receipts(files[1], cover))), is_mended=is_mended)


class Resume:
    """The state, the ledger and the receipts of one import into one database, locked against other runs."""

    def __init__(self, place: Place, options: ImportOptions, target: Target, facts: DatabaseFacts) -> None:
        """Lock and open the ledger, and adopt an earlier run's state if it is valid. Raises: BrokenFile, OSError."""
        self._place = place
        self.name = place.name
        self.cover = place.cover
        self._options = options
        self._database_ids = facts.ids
        self._mended_paths = _mended_paths(place.stem.parent, place.name, options, facts.ids)
        self._state_path = place.path(".import-state.json")
        self.note = ""  # for the user, about an earlier run
        self.state = State(
            f"{facts.name} {options.collection or ''} {options.id_field or ''}", place.file_size_bytes,
            place.file_modified_ns, version=STATE_VERSION, address=facts.address, database_id=facts.ids[0],
            options=digest(replace(options, start_over=False)), file_identity=place.file_identity,
        )  # fmt: skip
        self._ledger_path, self._receipts_path = _record_paths(place, options, facts.ids)
        with ExitStack() as stack:
            file = stack.enter_context(open_private(self._ledger_path, "a+b"))
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise BrokenFile("another process is importing the same file into this collection") from None
            if options.start_over:
                self._state_path.unlink(missing_ok=True)
                self._receipts_path.unlink(missing_ok=True)
                file.truncate(0)
                for path in self._mended_paths:
                    path.unlink(missing_ok=True)
            sync_directory(self._ledger_path.parent)
            self.ledger = Ledger(file, place.cover)
            stack.callback(self.ledger.close)
            self.receipts = Receipts(stack.enter_context(open_private(self._receipts_path, "a+b")), place.cover)
            stack.callback(self.receipts.close)
            self._continue_earlier_run(target, facts)
            self._open = stack.pop_all()

    def earlier_runs(self) -> EarlierRuns:
        is_mended = any(map(filesystem.exists, self._mended_paths))
        return EarlierRuns(self.ledger, self.receipts, self.state.rows, self.state.rows_without_ledger, is_mended)

    def mark_mended(self, origins: Sequence[str]) -> None:
        """Record that rejected rows of other imports get new ids, which the ledgers of those imports do not know."""
        folder = self._place.stem.parent
        paths = [_mended_paths(folder, origin, self._options, self._database_ids)[0] for origin in origins]
        for path in paths:
            if path not in self._mended_paths:  # An upload may have the name of the file that it comes from.
                open_private(path, "wb").close()
        if paths:
            sync_directory(folder)

    def save(self) -> None:
        temporary = self._ledger_path.with_name(self._ledger_path.name + ".new")  # the lock makes this name ours
        with open_private(temporary, "wb") as file:
            file.write(self.cover.hide(msgspec.json.encode(self.state)))
        temporary.replace(self._state_path)

    def finish(self, *, keep_ledger: bool) -> None:
        """Delete the files after a complete import. `keep_ledger` lets the user import a corrected file again."""
        self._state_path.unlink(missing_ok=True)
        if not keep_ledger:
            self._receipts_path.unlink(missing_ok=True)
            self._ledger_path.unlink(missing_ok=True)
            for path in self._mended_paths:
                path.unlink(missing_ok=True)

    def close(self) -> None:
        with self._open:
            if self.receipts.is_empty:
                self._receipts_path.unlink(missing_ok=True)
            if self.ledger.is_empty:
                self._ledger_path.unlink(missing_ok=True)

    def reserved_ids(self, prefix: str, count: int) -> list[str]:
        """Return the ids under which an earlier run may have sent rows, although the ledger has none."""
        return reserved_ids(self.state, prefix, count) if self.ledger.is_empty else []

    def _continue_earlier_run(self, target: Target, facts: DatabaseFacts) -> None:
        """Take over the stored state if it is of the same import."""
        fresh = self.state
        try:
            stored = msgspec.json.decode(self.cover.show(self._state_path.read_bytes()), type=State)
        except FileNotFoundError, msgspec.DecodeError, UnicodeDecodeError:
            return
        found = upgrade_state(stored, fresh, facts.document_count)
        if found is None:
            return
        if found.database_id not in facts.ids:
            self.note = (
                "The interrupted import of this file went into another database; this one starts at the first row."
            )
            if _agree(found, fresh, "target", "address"):  # that database was deleted
                for path in _record_paths(self._place, self._options, [found.database_id]):
                    path.unlink(missing_ok=True)
            return
        is_same_import = _agree(found, fresh, "version", "target", "database_id", "options")
        is_same_file = _agree(found, fresh, "file_size_bytes", "file_modified_ns", "file_identity")
        if not is_same_import or not is_same_file or fresh.file_size_bytes < 0:
            return
        if not found.last_id or target.stored([found.last_id]) != [None]:
            self.state = found
        if self.state.rows:
            self.note = f"Resuming after row {self.state.rows}"


def _agree(one: State, other: State, *fields: str) -> bool:
    return all(getattr(one, name) == getattr(other, name) for name in fields)

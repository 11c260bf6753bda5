"""The output of `pynori import`: how it interprets the file, its progress, and the rows that it has rejected."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import BinaryIO

import msgspec

from pynori import limits
from pynori.cli.outputs import open_output
from pynori.cli.terminal import say, show
from pynori.importer.plan import Position
from pynori.importer.preview import Description, Preview, describe
from pynori.importer.reader import Reader
from pynori.importer.rejected import Rejection
from pynori.importer.rows import BrokenFile
from pynori.importer.run import Counts
from pynori.runtime.reporting.log import one_line
from pynori.runtime.reporting.progress import shown_progress
from pynori.security.keys import Key

_CLEAR_LINE = "\r\x1b[K"
_SHOWN_LENGTH_MAX = 400  # characters of a document, or of a list of columns


def show_preview(found: Preview) -> None:
    """Print the answer of a dry run. Raises: BrokenFile when the import would end within the rows read."""
    show(_in_words(found.file), *found.notes, "", "Columns:")
    show(*(f"  {name}: {kind}" for name, kind in found.file.columns.items()), "", "First rows:")
    for row in found.rows:
        show(f"  line {row.line}: {row.id or '(new id)'} {_shortened(bytes(row.document).decode())}")
    scope = "all" if found.is_whole_file else "the first"
    show("", f"Of {scope} {found.rows_read} rows, {len(found.rejected_rows)} will be rejected. Nothing was stored.")
    show(*_reasons([(entry.line, entry.reason) for entry in found.rejected_rows]))
    if not found.is_whole_file and found.file.heading_line is not None:
        show("The import checks all rows first: a later value can turn its column into text.")
    if problem := found.error or found.refusal:
        raise BrokenFile(problem)


class Report:
    """The observer of an import at the command line."""

    def __init__(self) -> None:
        self.counts = Counts()
        self._first_reasons: list[tuple[int, str]] = []

    @contextmanager
    def watching(self, reader: Reader, rejected_path: Path, key: Key | None) -> Iterator[None]:
        """Show progress during the block.

        The rejected rows are encrypted with `key`. If the import ends early, summarize what was stored until then.
        """
        self._reader = reader
        self._rejected_path = rejected_path
        self._key = key
        self._rejected: BinaryIO | None = None
        broken = None
        with ExitStack() as self._open:
            self._show = self._open.enter_context(shown_progress())
            try:
                yield
            except BrokenFile as error:
                broken = error  # The file of rejected rows is kept only if no error passes through it.
        if broken is not None:
            if self.counts.rows:
                self.summarize()
            raise broken

    def begun(self) -> None:
        self._rejected_path.unlink(missing_ok=True)
        found = describe(self._reader)
        self.note(_in_words(found))
        if found.columns:
            self.note("Columns: " + _shortened(", ".join(f"{name} ({kind})" for name, kind in found.columns.items())))

    def note(self, text: str) -> None:
        if sys.stderr.isatty():
            sys.stderr.write(_CLEAR_LINE)  # the bar may stand there
        say(one_line(text))

    def progress(self, counts: Counts | None, position: Position) -> None:
        done = "checking the rows" if counts is None else f"{counts.rows} rows, {counts.rejected} rejected"
        self._show(done, *position)

    def reject(self, entry: Rejection) -> None:
        self._rejected = self._rejected or self._open.enter_context(open_output(self._rejected_path, self._key))
        self._rejected.write(msgspec.json.encode(entry) + b"\n")
        if len(self._first_reasons) <= limits.IMPORT_REJECTED_SHOWN_MAX:
            self._first_reasons.append((entry.line, entry.reason))

    def summarize(self) -> None:
        counts = self.counts
        details = {
            "empty rows skipped": counts.empty,
            "documents were there already": counts.unchanged,
            "documents replaced": counts.replaced,
        }
        told = "".join(f", {count} {words}" for words, count in details.items() if count)
        say(f"{counts.stored} documents stored, {counts.rejected} rows rejected{told}")
        for line in _reasons(self._first_reasons):
            self.note(line)
        if counts.rejected:
            self.note(f"All rejected rows are in {self._rejected_path}")
            say("Either fix them there and import that file, or fix the original and run the same command again.")


def _in_words(found: Description) -> str:
    heading = {None: "", 0: "no header"}.get(found.heading_line, f"header in line {found.heading_line}")
    named = {"separator": found.separator, "sheet": found.sheet, "rows at": found.rows_at}
    parts = [found.kind, found.compression, found.encoding, *(f"{what} {it}" for what, it in named.items() if it)]
    return "Reading " + ", ".join(filter(None, [*parts, heading]))


def _reasons(reasons: Sequence[tuple[int, str]]) -> list[str]:
    lines = [f"line {line}: {reason}" for line, reason in reasons[: limits.IMPORT_REJECTED_SHOWN_MAX]]
    return lines + ["..."] * (len(reasons) > len(lines))


def _shortened(text: str) -> str:
    return text if len(text) <= _SHOWN_LENGTH_MAX else text[:_SHOWN_LENGTH_MAX] + "..."

"""What every reader yields: rows with their lines, or the error that ends the reading."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from pynori import limits

EMPTY = "the row is empty"  # a row with this reason is skipped, not rejected
UNDECODABLE = "the row has bytes that are invalid in the file's encoding. Fix them, or set --encoding."
_EXCERPT_LENGTH = 40


@dataclass(slots=True, unsafe_hash=True)
class Row:
    """One row. `text` is JSON, unless `reason` says why not."""

    line: int  # from 1
    text: bytes
    reason: str = ""
    source: bytes = field(default=b"", compare=False)  # the row as the file has it, where that is not `text`
    cells: Sequence[str] = field(default=(), compare=False, kw_only=True)  # of a row of a table
    names: Sequence[str] = field(default=(), compare=False, kw_only=True)  # of the columns of `cells`
    key: str | None = field(default=None, compare=False, kw_only=True)  # of a SQL row: what follows its id's prefix
    member_name: str | None = field(default=None, compare=False, kw_only=True)  # in an object of rows by id

    @property
    def blank_names(self) -> list[str]:
        """The fields that the row has only because a table has a cell for each column."""
        return [name for name, cell in zip(self.names, self.cells, strict=False) if not cell.strip()]


class BrokenFile(Exception):
    """The rest of the file cannot be read, or not without an option. The message names the line and the remedy."""


class DumpFile(BrokenFile):
    """The file is a dump of a database, which has more than rows."""


def text_row(line: int, text: str, reason: str = "") -> Row:
    """The row of decoded text, in which a lone surrogate stands for a byte that could not be decoded."""
    try:
        return Row(line, text.encode(), reason)
    except UnicodeEncodeError:
        return Row(line, readable(text).encode(), UNDECODABLE)


def readable(text: str) -> str:
    """The text with U+FFFD for each byte that could not be decoded."""
    return text.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def excerpt(text: str) -> str:
    """The beginning of a user's text, in quotes and on one line, for a message."""
    return repr(readable(text[:_EXCERPT_LENGTH]) + ("..." if len(text) > _EXCERPT_LENGTH else ""))


def too_long() -> str:
    return f"longer than IMPORT_ROW_SIZE_BYTES_MAX = {limits.IMPORT_ROW_SIZE_BYTES_MAX} bytes"


def batches[Item](
    items: Iterable[Item], size_of: Callable[[Item], int], count_max: int, size_max: int
) -> Iterator[list[Item]]:
    """Yield the items in lists of bounded count and size."""
    batch: list[Item] = []
    size = 0
    for item in items:
        batch.append(item)
        size += size_of(item)
        if len(batch) >= count_max or size >= size_max:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch

from array import array
from collections.abc import Callable, Iterable
from typing import Any, Protocol, final

from pynori_core.documents import DocumentSnapshot

class _Period(Protocol):
    @property
    def milliseconds(self) -> int: ...
    @property
    def months(self) -> int: ...
    def frame(self, time: int) -> tuple[int, int]: ...

def order_cells(left_column: array[Any], right_column: array[Any]) -> bytes:
    """Return a byte for each pair of cells.

    It is 0, 1 or 2 if the left cell is less, equal or greater, and 3, 4 or 5 if the left, the right or both are NaN.
    """

def select_cells(column: array[Any], mask: bytes) -> bytes:
    """Return the bytes of the cells that a mask selects."""

def select_tags(tags: list[str | None], mask: bytes) -> list[str | None]:
    """Return the tags that a mask selects."""

def map_tags[Result](tags: list[str | None], function: Callable[[str | None], Result]) -> list[Result]:
    """Return what a function gives for each tag. It is called once for each distinct tag, in their order."""

def scale_cells(column: array[float], factor: float) -> bytearray:
    """Return the bytes of the cells, each multiplied by a factor."""

def write_entries(
    times: array[int], columns: list[array[float]], tags: list[str | None], is_rollup: bool, offset_ms: int | None
) -> bytes:
    """Return entries as the items of a JSON array. With an offset from UTC, their times are local ones."""

def write_range(
    snapshot: DocumentSnapshot,
    id: str,
    name: str,
    low: int,
    high: int,
    count_max: int,
    is_rollup: bool,
    offset_ms: int | None,
    increment_tags: tuple[str, str] | None,
) -> tuple[bytes, int, int, int | None]:
    """Write the first entries of a range as `write_entries` does: at most `count_max`, and about 256 KB.

    Return their JSON, their number, the time of the last of them (0 without any), and the time of the next entry in
    the range, or None if there is none.

    `increment_tags` replace the stored tags: the second one where an entry's first value is negative.
    """

def parse_ticks(timestamp: str) -> int | None:
    """Return the ticks of a timestamp like 2026-12-31T23:59:59.9990000Z, with or without the Z, and otherwise None."""

@final
class Fold:
    """What is known of one value over at least one entry."""

    @property
    def first(self) -> float: ...
    @property
    def last(self) -> float: ...
    @property
    def least(self) -> float: ...
    @property
    def greatest(self) -> float: ...
    @property
    def total(self) -> float: ...
    @property
    def count(self) -> float: ...

@final
class Frame:
    """The entries from `start` to before `end`."""

    @property
    def start(self) -> int: ...
    @property
    def end(self) -> int: ...
    @property
    def groups(self) -> dict[bytes | None, list[Fold]]:
        """For each key, a fold for each value of its entries."""

@final
class Folder:
    """Folds successive chunks into frames. Without a period there is one frame. With `keeps`, percentiles work."""

    def __init__(self, period: _Period | None, offset_ms: int, keeps: bool) -> None: ...
    @property
    def most_groups(self) -> int:
        """The largest number of groups in one frame so far."""
    @property
    def most_kept(self) -> int:
        """The largest number of values so far that a fold has kept of several chunks."""
    def add(
        self,
        times: array[int],
        columns: list[array[float]],
        keys: list[bytes] | None,
        is_rollup: bool,
        covered_period: _Period | None,
    ) -> list[Frame]:
        """Add a chunk, and return the frames that are now complete. `keys` has the JSON of each entry's key."""
    def finish(self) -> list[Frame]:
        """Return the last frame, if there were any entries."""

@final
class GroupWriter:
    """Writes the groups of one query. It calls `check` now and then, which may end the work by raising."""

    def __init__(
        self,
        *,
        members: Iterable[str],
        percent: float,
        period: _Period | None,
        offset_ms: int | None,
        range_members: bytes,
        interpolation: str | None,
        groups_max: int,
        check: Callable[[], None],
    ) -> None: ...
    @property
    def group_count(self) -> int: ...
    @property
    def entry_count(self) -> int:
        """The sum of the first counts of all groups."""
    def write(self, frames: Iterable[Frame]) -> bytes | None:
        """Return the groups as the items of a JSON array, or None if there are more than `groups_max`."""

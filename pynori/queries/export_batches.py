"""Reads the batches of an export in several threads, and returns them in etag order."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Executor
from typing import TYPE_CHECKING, Final, NamedTuple

from pynori.documents.column_batches import frame_of
from pynori.limits import MIB
from pynori.runtime.files.zstd import zstd

if TYPE_CHECKING:
    from pynori_core.reports import ColumnScan

BATCH_SIZE_BYTES_MAX: Final = 4 * MIB  # A range is cut short there.
_FIRST_RANGE_ETAGS: Final = 1_024  # small, since the size of the rows is not known yet
_RANGE_ETAGS_MAX: Final = 2**30  # keeps the end of a range far from an overflow
_ZSTD_LEVEL: Final = 1


class _Range(NamedTuple):
    frame: bytes  # empty without rows
    next_etag: int | None


class BatchReader:
    """Each step gives adjacent ranges of etags to its threads. Their width adapts to the size of the rows."""

    def __init__(self, new_scan: Callable[[], ColumnScan], further_threads: Executor) -> None:
        self._new_scan = new_scan
        self._further_threads = further_threads
        self._scans: list[ColumnScan] = []
        self._range_etags = _FIRST_RANGE_ETAGS
        self._next_etag = 1
        self.has_ended = False

    def step(self, thread_count: int) -> list[bytes]:
        """Return the frames of the next ranges, up to the first that was cut short. Later ones are read again."""
        self._scans += [self._new_scan() for _ in range(thread_count - len(self._scans))]
        first_etags = [self._next_etag + number * self._range_etags for number in range(thread_count)]
        others = self._further_threads.map(self._read, self._scans[1:], first_etags[1:])
        ranges = [self._read(self._scans[0], first_etags[0]), *others]
        frames = []
        for first_etag, (frame, next_etag) in zip(first_etags, ranges, strict=True):
            if frame:
                frames.append(frame)
            if next_etag is None:
                self.has_ended = True
                return frames
            self._next_etag = next_etag
            if next_etag < first_etag + self._range_etags:
                self._range_etags = max((next_etag - first_etag) // 2, 1)
                return frames
        if max(scan.size_bytes for scan in self._scans[:thread_count]) < BATCH_SIZE_BYTES_MAX // 4:
            self._range_etags = min(2 * self._range_etags, _RANGE_ETAGS_MAX)
        return frames

    def _read(self, scan: ColumnScan, first_etag: int) -> _Range:
        buffers, next_etag = scan.read_batch(first_etag, first_etag + self._range_etags, BATCH_SIZE_BYTES_MAX)
        if not buffers:
            return _Range(b"", next_etag)
        metadata, version_steps, *cells = buffers
        compressed = [zstd.compress(metadata, _ZSTD_LEVEL), zstd.compress(version_steps, _ZSTD_LEVEL)]
        return _Range(frame_of(compressed + cells), next_etag)

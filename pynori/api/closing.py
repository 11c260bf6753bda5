"""The base class of the objects that a `with` block closes, such as databases, snapshots and scans."""

from __future__ import annotations

from abc import ABC, abstractmethod
from types import TracebackType
from typing import Self


class Closing(ABC):
    """A context manager that returns itself, and calls `close` at the end of the block."""

    __slots__ = ()

    @abstractmethod
    def close(self) -> None:
        """Release what the object holds. Closing twice is harmless."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self.close()

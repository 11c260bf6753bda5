"""`UnmarkedModel`, the model in one collection of a class that cannot have a mark, such as a TypedDict.

The catalog records only the former names of such a class (`hidden_values.py`).
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from pynori.api.document import Members
from pynori.api.models import ClassModel, model_of
from pynori.api.records import Stored


class UnmarkedModel[T](ClassModel[T]):
    """Any thread may use it. Threads that make its first calls at the same time each call `record_names`."""

    def __init__(self, plain: ClassModel[T], record_names: Callable[[], object]) -> None:
        vars(self).update(vars(plain))
        self._plain = plain
        self._record_names = record_names
        self._is_prepared = False
        self._reads_whole = None  # This keeps it from its fast paths until it is prepared.

    def __reduce__(self) -> tuple[Any, ...]:
        return model_of, (self.kind,)

    def for_migration(self) -> ClassModel[T]:
        """Return the model that checks the results of a migration."""
        return self._plain

    def prepare(self, writes: bool = False) -> None:
        if not self._is_prepared:
            self._record_names()
            self._reads_whole = self._plain._reads_whole
            self._is_prepared = True

    @property
    def is_prepared(self) -> bool:
        return self._is_prepared

    def _read_members(self, stored: Stored) -> T:
        self.prepare()
        return super()._read_members(stored)

    def members(self, value: Any) -> Members:
        self.prepare()
        return super().members(value)

    def usual_texts(self, values: Sequence[Any]) -> list[bytes] | None:
        self.prepare()
        return super().usual_texts(values)

    def usual_bodies(self, values: Sequence[Any], collection: str) -> list[bytes] | None:
        self.prepare()
        return super().usual_bodies(values, collection)

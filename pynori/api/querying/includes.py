"""The related documents of a selection.

The database follows the ids that are stored. The objects may have others: defaults, and short keys. Those are loaded
afterwards, so that each id has either its document or the knowledge that there is none.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple
from uuid import UUID

import msgspec

from pynori import limits
from pynori.api.backend import Load
from pynori.api.documents import Documents
from pynori.api.names import folded
from pynori.api.querying.matching import Matching, Row
from pynori.api.querying.paths import FieldPath, items_of
from pynori.api.results import read_answer, received

_MISSING = msgspec.Raw(b"null")


class Include(NamedTuple):
    path: FieldPath
    prefix: str  # for short keys; "": it is not known

    def ids_in(self, record: Any) -> Iterator[str]:
        for key in items_of(self.path.values_of(record)):
            if isinstance(key, str | int | UUID) and 0 < len(str(key).encode()) <= limits.ID_SIZE_BYTES_MAX:
                yield str(key)
                if self.prefix and "/" not in str(key):
                    yield f"{self.prefix}{key}"


def included_for(
    matching: Matching[Any], rows: Iterable[Row[Any]], includes: Sequence[Include]
) -> dict[str, msgspec.Raw]:
    """By id, the documents that some rows refer to. One that does not exist is null."""
    documents = matching.documents
    wanted = {folded(id): id for row in rows for include in includes for id in include.ids_in(row.record)}
    texts = {folded(id): text for id, text in matching.included.items()}
    if others := [id for key, id in wanted.items() if key not in texts]:
        answer = read_answer(documents.database.backend.ask([Load(tuple(others))])[0])
        texts |= {folded(stored.id): text for text in answer.results if (stored := received(text)) is not None}
    return {id: texts.get(key, _MISSING) for key, id in wanted.items()}


def without_expired(documents: Documents[Any], included: Mapping[str, msgspec.Raw]) -> dict[str, msgspec.Raw]:
    return {
        id: _MISSING if (stored := received(text)) is None or documents.has_expired(stored) else text
        for id, text in included.items()
    }

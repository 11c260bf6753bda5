"""Loads the related documents that `Selection.include` asks for.

The query already includes the documents whose ids are stored in the named fields. But an object may refer to further
ids: the default of a missing field, or a key that needs its collection's prefix. Those are loaded with a second
request. In the end, every id has either its document or a null, which says that there is none.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, NamedTuple
from uuid import UUID

import msgspec

from pynori import limits
from pynori.api.keys import ids_for
from pynori.api.names import folded
from pynori.api.querying.matching import Matching
from pynori.api.querying.paths import FieldPath, items_of
from pynori.api.querying.rows import Row
from pynori.api.results import received

_MISSING = msgspec.Raw(b"null")


class Include(NamedTuple):
    path: FieldPath
    kind: type[Any] | None  # the class whose collection completes a key, if it is known

    def ids_in(self, record: Any, prefix: str) -> Iterator[str]:
        """Yield the ids that an object refers to. A key gives all ids that it may name."""
        for key in items_of(self.path.values_of(record)):
            if isinstance(key, str | int | UUID) and 0 < len(str(key).encode()) <= limits.ID_SIZE_BYTES_MAX:
                yield from ids_for(prefix, key) if prefix else [str(key)]


def included_for(
    matching: Matching[Any], rows: Iterable[Row[Any]], includes: Sequence[Include]
) -> dict[str, msgspec.Raw]:
    """Return the JSON of the documents that some rows refer to, by id. It is null for one that does not exist."""
    homes = matching.documents.database.classes.homes
    prefixed = [(include, "" if include.kind is None else homes.prefix_of(include.kind)) for include in includes]
    wanted = {
        folded(id): id for row in rows for include, prefix in prefixed for id in include.ids_in(row.record, prefix)
    }
    texts = {folded(id): text for id, text in matching.included.items()}
    if ids_to_load := [id for key, id in wanted.items() if key not in texts]:
        answer = matching.documents_by_id(ids_to_load)
        texts |= {folded(stored.id): text for text in answer.results if (stored := received(text)) is not None}
    return {id: texts.get(key, _MISSING) for key, id in wanted.items()}

"""Documents as the columns of a table: one for the ids, and one for each property that any document has."""

from __future__ import annotations

from collections.abc import Sequence
from operator import attrgetter
from typing import Any

import msgspec

from pynori import limits
from pynori.api.document import METADATA, decode, members_of
from pynori.errors import LimitExceeded

ID = "id"
ID_BESIDE_OWN = "@id"  # when the documents have an `id` that says something else
SAMPLE_ROWS = 32


class _Identity(msgspec.Struct, gc=False, frozen=True):
    id: str | None = msgspec.field(name="@id", default=None)


def columns_of(documents: Sequence[msgspec.Raw], names: Sequence[str] = ()) -> dict[str, list[Any]]:
    """names: the columns of a table without rows. Raises: LimitExceeded."""
    if not documents:
        return {name: [] for name in (ID, *names)}
    ids, columns = _properties_of(documents)
    return with_ids(ids, columns) if any(ids) else columns


def with_ids(ids: Any, columns: dict[str, Any]) -> dict[str, Any]:
    """The columns behind that of the ids. Each is a list, or an array of Arrow."""
    return {ID if columns.get(ID, ids) == ids else ID_BESIDE_OWN: ids} | columns


def _properties_of(documents: Sequence[msgspec.Raw]) -> tuple[list[Any], dict[str, list[Any]]]:
    """The ids, and the values of each property; None where a document lacks it."""
    try:
        return _by_structs(documents, _names_in(documents[:SAMPLE_ROWS]))
    except (ValueError, msgspec.ValidationError):  # a later document has more, or a struct cannot have such a name
        rows = [decode(bytes(each)) for each in documents]
    ids = [row.get(METADATA, {}).get("@id") for row in rows]
    return ids, {name: [row.get(name) for row in rows] for name in _names_in(documents)}


def _names_in(documents: Sequence[msgspec.Raw]) -> list[str]:
    names: dict[str, Any] = {}
    for each in documents:
        names |= members_of(each)
    names.pop(METADATA, None)
    if len(names) > limits.TABLE_COLUMNS_MAX:
        raise LimitExceeded(
            f"a table must have at most {limits.TABLE_COLUMNS_MAX} columns (TABLE_COLUMNS_MAX), got {len(names)}. "
            "Select the fields that you need."
        )
    return list(names)


def _by_structs(documents: Sequence[msgspec.Raw], names: list[str]) -> tuple[list[Any], dict[str, list[Any]]]:
    """A struct takes half the time of a dict, and skips the metadata."""
    attributes = {f"field{index}": name for index, name in enumerate(names)}
    fields: list[Any] = [("metadata", _Identity, _Identity()), *((each, Any, None) for each in attributes)]
    rename = {"metadata": METADATA, **attributes}
    row = msgspec.defstruct("Row", fields, rename=rename, forbid_unknown_fields=True, gc=False)
    rows = list(map(msgspec.json.Decoder(row).decode, documents))
    columns = {name: list(map(attrgetter(each), rows)) for each, name in attributes.items()}
    return list(map(attrgetter("metadata.id"), rows)), columns


def cell_text(value: Any) -> str:
    """A value as a table shows it: text as it is, nothing for null, anything else as JSON."""
    return value if isinstance(value, str) else "" if value is None else json_text(value)


def json_text(value: Any) -> str:
    return msgspec.json.encode(value, enc_hook=str).decode()


def shortened(text: str) -> str:
    return text if len(text) <= limits.TABLE_CELL_SHOWN_MAX else text[: limits.TABLE_CELL_SHOWN_MAX - 3] + "..."

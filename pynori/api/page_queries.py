"""The requests of the Studio's data explorer, for a database without a server.

The responses are those of pynori/http/handlers/exploring.py. Queries go through the backend, because another process
may hold the database.
"""

from __future__ import annotations

from typing import Any, Final

import msgspec

from pynori.api.backend import Backend
from pynori.documents.frequencies import Frequencies
from pynori.documents.shortening import shortened
from pynori.errors import IndexDoesNotExist
from pynori.limits import FREQUENT_VALUES_DOCUMENTS_MAX

NEEDS_INDEX: Final = {"NeedsIndex": True}
COUNTED_PAGE_SIZE: Final = 100_000  # results that are in memory while their values are counted


class _Response(msgspec.Struct, rename="pascal"):
    results: list[msgspec.Raw]
    total_results: int
    is_stale: bool


_decode_response = msgspec.json.Decoder(_Response).decode


def page(backend: Backend, body: bytes) -> dict[str, Any]:
    """Return a page of the query in the body, with large documents shortened. No index is created for it."""
    try:
        response = _decode_response(_ask(backend, body, DisableAutoIndexCreation=True))
    except IndexDoesNotExist:
        return NEEDS_INDEX
    results = [shortened(bytes(result)) for result in response.results]
    return {"Results": results, "TotalResults": response.total_results, "IsStale": response.is_stale}


def values(backend: Backend, body: bytes) -> Any:
    """Count the values that the query in the body selects as `Value`. No index is created for it."""
    frequencies = Frequencies()
    for start in range(0, FREQUENT_VALUES_DOCUMENTS_MAX, COUNTED_PAGE_SIZE):
        try:
            response = _ask(backend, body, Start=start, PageSize=COUNTED_PAGE_SIZE, DisableAutoIndexCreation=True)
        except IndexDoesNotExist:
            return NEEDS_INDEX
        if frequencies.add_response(response) < COUNTED_PAGE_SIZE:
            break
    return msgspec.Raw(frequencies.to_json())


def export_query(backend: Backend, body: bytes, form: str) -> bytes:
    """Return the results of the query in the body as a file."""
    results = _decode_response(_ask(backend, body)).results
    return backend.format_file([bytes(result) for result in results], form)


def export_collection(backend: Backend, name: str | None, count: int, form: str) -> bytes:
    """Return the newest documents of a collection, or of the database, as a file."""
    documents = list(backend.scan(None, name, "", 0, count, True).of(lambda document: document.json))
    return backend.format_file(documents, form)


def _ask(backend: Backend, body: bytes, **changes: object) -> bytes:
    members = msgspec.json.decode(body, type=dict[str, msgspec.Raw])
    return backend.ask_json(msgspec.json.encode({**members, **changes}))

"""The documents that count HiLo ids. Neither an import nor an export may set a range back."""

from __future__ import annotations

import msgspec
from pynori_core.documents import DocumentSnapshot, DocumentStore

from pynori.documents.numbers import ID_PREFIX, id_prefix
from pynori.documents.revisions import members_of
from pynori.documents.transfer import given_numbers
from pynori.dumps.options import DumpOptions
from pynori.limits import ID_SIZE_BYTES_MAX
from pynori.text.filters import lower


def highest_number(document: bytes) -> int:
    text = bytes(members_of(document).get("Max", b""))
    return int(text) if text.isdigit() and len(text) < 20 else 0


def range_documents(store: DocumentStore, snapshot: DocumentSnapshot, options: DumpOptions) -> dict[str, bytes]:
    """By their id in lower case: those that an export adds, or writes in the place of the stored ones.

    A folder counts its ids without such documents, and an export of some collections needs theirs.
    """
    tags = {id_prefix(name)[:-1] for name, *_ in snapshot.collections() if options.has_collection(name)}
    found = {}
    for tag, number in sorted(given_numbers(store).items()):
        id = ID_PREFIX + tag
        if tag not in tags or len(id.encode()) > ID_SIZE_BYTES_MAX:
            continue
        stored = snapshot.get(id)
        if number > (0 if stored is None else highest_number(stored.json)):
            found[lower(id)] = msgspec.json.encode({"Max": number, "@metadata": {"@collection": "@hilo", "@id": id}})
        elif stored is not None and options.collections:
            found[lower(id)] = stored.json
    return found

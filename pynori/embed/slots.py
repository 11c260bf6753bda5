"""Records which writes of joined processes are stored, so that the next holder does not repeat them.

Each write names a *slot*, which no other running write has, and a random *number*. The holder stores the number under
the slot in the same transaction as the write. Holders of earlier versions read and write the same records.
"""

from __future__ import annotations

import contextlib

from pynori_core.documents import Batch, DocumentStore

from pynori.api.backend import Command
from pynori.embed.channel import Channel
from pynori.errors import ConcurrencyError

# It expects a version from a database whose id is all zeros, so the writer always refuses it.
_IMPOSSIBLE_PUT = Command("joined/probe", b"{}", "A:1-AAAAAAAAAAAAAAAAAAAAAA")


def record_number(store: DocumentStore, batch: Batch, slot: int, number: int) -> Batch:
    """Add to a batch the commands that record the write's number, and the last etag before it, under its slot."""
    batch.set_position(f"joined/{slot}", number)
    batch.set_position(f"joined/{slot}/etag", store.last_etag)
    return batch


def etag_before(store: DocumentStore, slot: int) -> int:
    """Return the last etag before the latest write of a slot."""
    return store.position(f"joined/{slot}/etag")


def is_done(store: DocumentStore, slot: int, number: int) -> bool:
    """Whether an earlier holder has made the write with this number."""
    return store.position(f"joined/{slot}") == number


def ask_if_done(channel: Channel, slot: int, number: int) -> bool:
    """Get the result of `is_done` from a holder of version 0.3.0 or older, which has no call for it.

    A holder that finds the number reports success without writing. So a write that cannot succeed tells the two cases
    apart, and changes nothing in either.
    """
    with contextlib.suppress(ConcurrencyError):
        channel.call("write", [_IMPOSSIBLE_PUT], slot, number)
        return True
    return False

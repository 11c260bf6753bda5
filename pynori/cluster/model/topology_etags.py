"""The etag of a database's topology, which clients send with each request.

It is a raft index until the cluster gets its first strong database. From then on it also says whether the database is
strong, and so is a fencing token: a node that has forgotten a conversion or its fellow voters learns that
from the client.
"""

from __future__ import annotations

from typing import Final

_FIRST_WITH_MODE: Final = 10**15  # above any raft index, and still exact in JavaScript
_GROWN_OFFSET: Final = 10**14  # An image of the first node commits alone, and must not overtake its cluster.
DIGITS_WITH_MODE: Final = len(str(_FIRST_WITH_MODE))


def with_mode(raft_index: int, is_strong: bool, has_had_second_node: bool) -> int:
    offset = _GROWN_OFFSET if has_had_second_node else 0
    return _FIRST_WITH_MODE + offset + 2 * raft_index + is_strong


def parse_strong(text: str) -> int:
    """Return the etag that a client has sent if it is that of a strong database, and 0 for any other text."""
    if len(text) != DIGITS_WITH_MODE or not text.isdecimal():
        return 0
    etag = int(text)
    return etag if etag > _FIRST_WITH_MODE and etag % 2 else 0

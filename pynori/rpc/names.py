"""Rules that the client and the server of the key-value service share: names of namespaces, and fencing tokens."""

from __future__ import annotations

import re
from functools import lru_cache

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.letters import to_lower

# A shard that is restored on another cluster takes the Unix time in seconds as its term, and its indexes begin again.
RESTORED_TERM_MIN = 1_000_000_000
TOKENS_PER_RESTORED_TERM = 1_000_000  # more than a shard writes in a second; tokens stay exact in JSON

_NAMESPACE = re.compile(rf"[A-Za-z0-9_.-]{{1,{limits.KV_NAMESPACE_SIZE_MAX}}}")


@lru_cache(1_024)
def parse_namespace(name: str) -> bytes:
    """Return the name of a namespace in lower case, as it is hashed and stored. Raise InvalidArgument for a bad one."""
    if not _NAMESPACE.fullmatch(name):
        raise InvalidArgument(
            f"a namespace must have 1 to {limits.KV_NAMESPACE_SIZE_MAX} ASCII letters, digits, '_', '-' or '.',"
            f" got {name[:100]!r}"
        )
    return to_lower(name).encode("ascii")


def fencing_token(term: int, index: int) -> int:
    """Return a number that rises with the versions of a key, also from a cluster to one that was restored from it."""
    return index if term < RESTORED_TERM_MIN else term * TOKENS_PER_RESTORED_TERM + index

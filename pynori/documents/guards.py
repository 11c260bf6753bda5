"""What a transaction tells the database about its reads, in the form that both the client and the database use.

`queries/serializable.py` states the invariant. This module does not import the engine.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from hashlib import sha256
from typing import Annotated, Final, Protocol

import msgspec

GUARDS_COMMAND: Final = "Guards"  # the `Type` of the first command of a batch that has `Guards`
# This stands between the instance and the etag in a stamp, only if the database can guard the query.
GUARDABLE: Final = "@"
ANY_CHANGE: Final = ""  # in place of a digest: every change of the query's collection counts as another result
SCRIPT_FAILS: Final = "script fails"  # in place of a digest: a script of the query has raised an error
Milliseconds = Annotated[int, msgspec.Meta(ge=0)]


class QueryGuard(msgspec.Struct, frozen=True, rename="pascal"):
    """A query that a transaction has run, with the result that it must still have at the commit."""

    query: str  # the JSON body of `POST /queries`
    stamp: str  # of the documents that it has read, or "" if that is not known
    digest: str  # from `result_digest`, or ANY_CHANGE or SCRIPT_FAILS
    total: int | None = None  # the number of all matches, if the transaction has used it


class Guards(msgspec.Struct, frozen=True, rename="pascal", omit_defaults=True):
    """The conditions of a commit, apart from the change vectors in its batch."""

    queries: list[QueryGuard] = []
    ids: list[str] = []  # the documents that were read, if they are too many to be checked in the batch
    versions: str = ""  # from `versions_digest`, for the change vectors of `ids`
    precedence: str = ""  # the id of the transaction's precedence, which the commit ends
    is_of_one_shard: bool = False  # The queries were sent to a single shard by its name, as the commit is.


class PrecedenceRequest(msgspec.Struct, frozen=True, rename="pascal"):
    """What the next attempt of a transaction is expected to read and write, and for how long."""

    duration_ms: Milliseconds
    wait_ms: Milliseconds  # for transactions that have asked earlier
    reads_everything: bool = False
    queries: list[str] = []  # as in `QueryGuard`
    read_ids: list[str] = []
    writes: dict[str, str] = {}  # the collection of each written id, or "" if it is not known


class QueryResult(Protocol):
    """The parts of a query's response that a transaction can act on."""

    @property
    def results(self) -> Sequence[msgspec.Raw]: ...
    @property
    def includes(self) -> Mapping[str, msgspec.Raw]: ...
    @property
    def total_results(self) -> int: ...


def etags_in(stamps: str) -> dict[str, int]:
    """Return the etags in some stamps, which have spaces between them, by the ids of their instances."""
    etags = {}
    for stamp in stamps.split():
        instance_id, _, digits = stamp.partition(GUARDABLE)
        if digits.isdecimal() and len(digits) <= len(str(2**64)):
            etags[instance_id] = int(digits)
    return etags


def result_digest(result: QueryResult) -> str:
    """Return a hash of a query's page, its included documents, and whether there are other matches."""
    has_more = result.total_results > len(result.results)
    digest = sha256(b"%d %d" % (has_more, len(result.results)))
    for text in result.results:
        digest.update(text)
    for id in sorted(result.includes):
        digest.update(msgspec.json.encode(id))
        digest.update(result.includes[id])
    return digest.hexdigest()


def versions_digest(change_vectors: Iterable[str]) -> str:
    """Return a hash of some change vectors. That of a missing document is ""."""
    digest = sha256()
    for change_vector in change_vectors:
        digest.update(f"{change_vector}\n".encode())
    return digest.hexdigest()

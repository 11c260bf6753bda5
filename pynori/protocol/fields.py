"""How the protocol number travels in the header fields of HTTP and the metadata of gRPC.

A client's connection may lead to another server at any time, after a restart or through a proxy. So each request of
Pynori's clients is its own hello: it has the number in `HELLO_FIELD`, and a server with another number refuses it.
Other programs send no such field, and are served.

A cluster's id, as clients compare it, changes when the cluster is re-formed: it is the id of its *origin*, which the
nodes use among each other, with a random mark of the last re-formation.

A client of a database names what it has opened by an *identity*: the id of the cluster, a slash, and the id of the
database. A client of the key-value service puts the protocol number after the slash. A server that compares no numbers
takes either for the id of another cluster, and so refuses the request too.
"""

from __future__ import annotations

from functools import lru_cache
from typing import Final

from pynori.protocol.hello import PROTOCOL, RELEASE, require_same_protocol

HELLO_FIELD: Final = "Pynori-Protocol"
HELLO_KEY: Final = HELLO_FIELD.lower()
HELLO: Final = f"{PROTOCOL} {RELEASE}"  # the value of the field
CLUSTER_SUFFIX: Final = f"/{PROTOCOL}"
LOOKUP_PATHS: Final = ("/topology", "/databases")  # They describe the database in their query key `name`.
_ADMINISTRATION_PREFIXES: Final = ("/admin/databases", "/admin/resharding/", "/sharding/status")
_DIGITS_MAX: Final = 9
_BEFORE_MARK: Final = "+"
_IDENTITIES_MAX: Final = 256  # that are kept in their split form, because each request has one


def require_same_hello(hello: str, *, peer: str, this: str) -> None:
    """Raise ProtocolMismatch unless a value of `HELLO_FIELD` has our number."""
    number, _, release = hello.partition(" ")
    is_number = number.isdecimal() and len(number) <= _DIGITS_MAX
    require_same_protocol(int(number) if is_number else number, release, peer=peer, this=this)


def cluster_id_in(value: bytes) -> bytes:
    """Return the id in the value of the field that names a cluster."""
    return value.partition(b"/")[0]


def join_identity(cluster_id: str, database_id: str) -> str:
    """Return the identity of a database, or "" if its server has not told the id of its cluster."""
    return f"{cluster_id}/{database_id}" if cluster_id else ""


@lru_cache(maxsize=_IDENTITIES_MAX)
def split_identity(identity: bytes) -> tuple[str, str]:
    """Return the ids of the cluster and of the database in an identity. The second is "" if any database will do."""
    cluster_id, _, database_id = identity.decode("latin-1").partition("/")
    return cluster_id, database_id


def is_bound_by_name(method: str, path: str) -> bool:
    """Return whether the identity in a request applies to the database in its query key `name`."""
    is_creation = method == "PUT" and path == "/admin/databases"
    return path in LOOKUP_PATHS or (path.startswith(_ADMINISTRATION_PREFIXES) and not is_creation)


def reformed_id(origin: str, mark: str) -> str:
    """Return the id that a re-formation gives to a cluster."""
    return origin + _BEFORE_MARK + mark


def origin_of(cluster_id: str) -> str:
    """Return the id that a cluster had before any re-formation."""
    return cluster_id.partition(_BEFORE_MARK)[0]


def explain_reformation(wanted_id: str, own_id: str, step: str) -> str | None:
    """Say why a node refuses a client of another cluster, if a re-formation has separated the two.

    `step` is what the program does to go on with this node's cluster.
    """
    if origin_of(wanted_id) != origin_of(own_id):
        return None
    if _BEFORE_MARK not in own_id:
        return (
            "this node has old data, because the client's cluster was re-formed without it. Stop it, and start the "
            "re-formed node."
        )
    return (
        "this node's cluster was re-formed, so it is another cluster than the client has used, and may lack writes "
        f"that the client has seen. To go on with it, {step}."
    )

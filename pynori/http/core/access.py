"""What callers may do: permissions, and the callers who hold them.

Each row of `routes.py` states the permission that it needs, and `Route.call` asks the caller for it. A handler asks
with `Request.require` where the content of a request needs more.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum

from pynori.cluster.model.sharding import plain_name
from pynori.letters import to_lower


class Permission(IntEnum):
    """The permission levels in rising order. Each level includes all lower ones."""

    NONE = 0
    READ = 1
    WRITE = 2
    DATABASE_ADMIN = 3
    OPERATOR = 4
    CLUSTER_ADMIN = 5

    @property
    def text(self) -> str:
        """The name as lists of routes show it, such as `database admin`."""
        return to_lower(self.name).replace("_", " ")


@dataclass(frozen=True, slots=True)
class Caller:
    """The permissions of whoever is at the other end of a connection, or has sent a request with a token."""

    # The permission for requests whose path names no database. Every known caller has at least READ. From OPERATOR
    # upwards it applies to all databases too.
    server: Permission
    databases: Mapping[str, Permission] = field(default_factory=dict)  # by the database's name in lower case
    id: str = ""  # owns the operations that the caller begins; a renewed certificate keeps it
    name: str = ""  # of the token, or under which the certificate is registered
    thumbprint: str = ""  # of the certificate; "": the caller has shown none
    certificate: bytes = field(default=b"", repr=False)  # DER
    address: str = ""  # host and port, where an audit log wants them
    token_id: str = ""  # the public part of the token; "": the caller has sent none
    is_proxied: bool = False  # The request has come through a declared proxy.

    @property
    def title(self) -> str:
        """The caller as an error message names it."""
        if not self.name:
            return "the caller"
        return f"the {'token' if self.token_id else 'certificate'} '{self.name}'"

    def held(self, database_name: str) -> Permission:
        """Return the caller's highest permission for a database, or for the server if the name is empty."""
        if database_name and self.server < OPERATOR:
            return self.databases.get(_holder_name(database_name), Permission.NONE)
        return self.server

    def holds(self, permission: Permission, database_name: str) -> bool:
        """Return whether the caller has this permission for a database, or for the server if the name is empty."""
        return self.held(database_name) >= permission

    def may_follow(self, database_name: str, owner: str) -> bool:
        """Return whether the caller may see and cancel an operation.

        `owner` is the id of the caller who started the operation, or "" if the server started it.
        """
        if self.server >= OPERATOR:
            return True
        return owner == self.id if owner else self.holds(Permission.DATABASE_ADMIN, database_name)


def _holder_name(name: str) -> str:
    """Return the name under which a permission is held. A shard has its database's; a namespace may contain `$`."""
    return to_lower(name) if name.startswith(KEYS) else to_lower(plain_name(name))


OPERATOR = Permission.OPERATOR  # looked up with every request
KEYS = "@kv"  # stands for the key-value service among the databases of a certificate; no database can have this name
NAMESPACE_PREFIX = KEYS + "/"  # before the name of one of its namespaces
# RavenDB's names for permissions. A clearance applies to the server, and an access to one database.
CLEARANCES = {
    "ValidUser": Permission.READ,
    "Operator": Permission.OPERATOR,
    "ClusterAdmin": Permission.CLUSTER_ADMIN,
    "ClusterNode": Permission.CLUSTER_ADMIN,
}
ACCESSES = {"Read": Permission.READ, "ReadWrite": Permission.WRITE, "Admin": Permission.DATABASE_ADMIN}
# Every caller of a server that asks for no certificates and keeps no audit log. Its requests pass unchecked.
ANYBODY = Caller(Permission.CLUSTER_ADMIN)
# The caller of a connection without a certificate. Its requests get their own callers from their tokens.
NOBODY = Caller(Permission.NONE)

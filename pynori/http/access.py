"""What callers may do: permissions, and the callers who hold them.

Each row of `routes.py` states the permission that it needs, and `Route.call` asks the caller for it. A handler asks
with `Request.require` where the content of a request needs more.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import IntEnum


class Permission(IntEnum):
    """What a route needs, from nothing to the whole cluster. Who holds one holds those before it."""

    NONE = 0
    READ = 1
    WRITE = 2
    DATABASE_ADMIN = 3
    OPERATOR = 4
    CLUSTER_ADMIN = 5

    @property
    def text(self) -> str:
        """As lists of routes show it: `database admin`."""
        return self.name.lower().replace("_", " ")


@dataclass(frozen=True, slots=True)
class Caller:
    """The permissions of whoever is at the other end of a connection."""

    # For requests whose path names no database: READ for whoever is known. An operator needs no other permission.
    server: Permission
    databases: Mapping[str, Permission] = field(default_factory=dict)  # by the database's name in lower case
    id: str = ""  # owns the operations that the caller begins; a renewed certificate keeps it
    name: str = ""  # under which the certificate is registered
    thumbprint: str = ""  # of the certificate; "": the server asks for none

    def holds(self, permission: Permission, database_name: str) -> bool:
        """Whether the caller has this permission for a database; "": for the server."""
        held = self.server
        if database_name and held < OPERATOR:
            held = self.databases.get(database_name.lower(), Permission.NONE)
        return held >= permission


OPERATOR = Permission.OPERATOR  # looked up with every request
# Every caller of a server that asks for no certificates.
ANYBODY = Caller(Permission.CLUSTER_ADMIN)

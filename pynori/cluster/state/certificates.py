"""The client certificates that the cluster knows, and what each of them may do."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import msgspec

from pynori.cluster.commands.certificates import PREFIX
from pynori.cluster.state.replica import Replica


class Rights(msgspec.Struct, frozen=True):
    """The name and the permissions that an administrator has given a certificate, in the terms of RavenDB's clients."""

    name: str
    clearance: str  # ValidUser, Operator, ClusterAdmin or ClusterNode
    permissions: dict[str, str] = {}  # Read, ReadWrite or Admin, by the name of a database
    disabled: bool = False


class Registration(msgspec.Struct, frozen=True):
    """A certificate with its rights."""

    identity: str  # a hash of the public key and of the issuer's name, which a renewal keeps
    thumbprint: str
    certificate: bytes  # DER
    rights: Rights
    issuer: bytes | None = None  # DER of the certificate that signed it, if that was known
    renewals: tuple[str, ...] = ()  # thumbprints of other certificates with this identity, the last seen first

    def is_named_by(self, thumbprint: str) -> bool:
        return thumbprint == self.thumbprint or thumbprint in self.renewals


class Certificates:
    """The registered certificates. Changing a cluster admin's raises Forbidden unless `by_cluster_admin` is set."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica

    def get(self, identity: str) -> Registration | None:
        stored = self._replica.tables["cluster"].get(PREFIX + identity)
        return None if stored is None else msgspec.convert(stored, Registration)

    def all(self) -> Iterator[Registration]:
        table = self._replica.tables["cluster"]
        return (msgspec.convert(stored, Registration) for key, stored in table.items() if key.startswith(PREFIX))

    async def put(self, registration: Registration, by_cluster_admin: bool) -> None:
        """Register a certificate, replacing any with the same identity. Raises LimitExceeded if there are too many."""
        await self._replica.found()
        await self._propose("certificate.put", by_cluster_admin, registration=registration)

    async def note_renewal(self, identity: str, thumbprint: str) -> None:
        await self._replica.driver.propose("certificate.renewed", {"identity": identity, "thumbprint": thumbprint})

    async def edit(self, thumbprint: str, rights: Rights, by_cluster_admin: bool) -> None:
        """Change the rights of a certificate. Raises InvalidArgument if it is not registered."""
        await self._propose("certificate.edit", by_cluster_admin, thumbprint=thumbprint, rights=rights)

    async def delete(self, thumbprint: str, by_cluster_admin: bool) -> None:
        await self._propose("certificate.delete", by_cluster_admin, thumbprint=thumbprint)

    async def _propose(self, command: str, by_cluster_admin: bool, **fields: Any) -> None:
        plain = msgspec.to_builtins(fields)
        await self._replica.driver.propose(command, {**plain, "by_cluster_admin": by_cluster_admin})

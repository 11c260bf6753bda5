"""Lists, generates, registers, edits and deletes the cluster's client certificates on behalf of one request."""

from __future__ import annotations

import asyncio
from datetime import datetime
from typing import Any

from pynori.cluster.state.certificates import Registration, Rights
from pynori.errors import InvalidArgument
from pynori.http.authentication.callers import NODE, fixed_rights, own_issuers, rights_of
from pynori.http.authentication.certificate_bodies import shape
from pynori.http.core.access import CLEARANCES, Permission
from pynori.http.core.request import Request
from pynori.letters import to_lower
from pynori.security.certificates import Certificate, read_certificates
from pynori.security.clients import archive_of, client_certificate, file_stem, identity_of
from pynori.security.credentials import Credential
from pynori.security.issuing import issue, rsa_key

FIXED = (
    "the certificate belongs to a node or is in Security.WellKnownCertificates.Admin, so it is a cluster "
    "admin and cannot be registered"
)


class Registry:
    """The registered certificates, as one request's caller may use them.

    A change raises InvalidArgument if it is invalid, and Forbidden if an operator tries it on a cluster admin.
    """

    def __init__(self, request: Request) -> None:
        assert request.server.tls is not None
        self._request = request
        self._server = request.server
        self._credential = request.server.tls.credential
        self._stored = request.server.state.certificates
        self._by_cluster_admin = request.may(Permission.CLUSTER_ADMIN)

    def all(self) -> list[Registration]:
        """The server's certificate, then the registered ones by name."""
        server_certificate = self._credential.certificate
        others = [each for each in self._stored.all() if each.certificate != server_certificate.der]
        others.sort(key=lambda each: (to_lower(each.rights.name), each.thumbprint))
        return [
            Registration(identity_of(server_certificate), server_certificate.thumbprint, server_certificate.der, NODE),
            *others,
        ]

    @staticmethod
    def describe(registration: Registration, metadata_only: bool) -> dict[str, Any]:
        described = shape(client_certificate(registration.certificate), registration.rights, metadata_only)
        return {**described, "CollectionSecondaryKeys": registration.renewals}

    def describe_caller(self) -> dict[str, Any]:
        certificate = client_certificate(self._request.caller.certificate)
        return shape(certificate, rights_of(self._server, certificate))

    async def generate(self, rights: Rights, end: datetime | None, password: str | None) -> tuple[str, bytes]:
        """Register a new certificate; returns the name and the bytes of its archive. The server keeps no key."""
        stem = file_stem(rights.name)

        def make() -> tuple[Certificate, bytes]:
            issued = issue(rights.name, self._credential, not_after=end, key=rsa_key())
            try:
                return issued.certificate, archive_of(Credential(issued.certificate, issued.key), stem, password)
            except ValueError as error:
                raise InvalidArgument(f"'Password' cannot be used: {error}") from None

        if password and not password.isprintable():
            raise InvalidArgument("'Password' must have only printable characters")
        certificate, archive = await asyncio.to_thread(make)
        await self._put(rights, certificate, [self._credential.certificate])
        return stem, archive

    async def upload(self, rights: Rights, text: str, password: str | None) -> None:
        """Register the certificate of a file, which may also hold its issuers."""
        try:
            leaf, *chain = await asyncio.to_thread(read_certificates, text.encode(), password)
        except InvalidArgument as error:
            raise InvalidArgument(f"Unable to load the provided certificate: {error}") from None
        # In a chain, each further certificate is the issuer of another one.
        unrelated = {link.subject for link in chain if link != leaf} - {link.issuer for link in (leaf, *chain)}
        if unrelated:
            raise InvalidArgument(
                "'Certificate' must be one certificate or a chain, got unrelated ones. Register each separately."
            )
        if not leaf.serves_clients:
            raise InvalidArgument("the certificate lacks the extended key usage 'client authentication'")
        if leaf.not_after < (now := self._server.clock.now()):
            raise InvalidArgument(f"the certificate {leaf.lapse(now)}")
        await self._put(rights, client_certificate(leaf.der), [leaf, *chain, *own_issuers(self._server)])

    async def edit(self, thumbprint: str, rights: Rights) -> None:
        await self._check_registered(thumbprint, rights)
        await self._stored.edit(thumbprint, rights, self._by_cluster_admin)

    async def delete(self, thumbprint: str) -> None:
        await self._check_registered(thumbprint, None)
        await self._stored.delete(thumbprint, self._by_cluster_admin)

    async def _put(self, rights: Rights, certificate: Certificate, issuers: list[Certificate]) -> None:
        self._check(certificate, rights)
        identity = identity_of(certificate)
        if (earlier := self._stored.get(identity)) and earlier.issuer:
            issuers.append(client_certificate(earlier.issuer))
        issuer = next(
            (client_certificate(candidate.der).der for candidate in issuers if certificate.is_signed_by(candidate)),
            None,
        )
        registration = Registration(identity, certificate.thumbprint, certificate.der, rights, issuer)
        await self._stored.put(registration, self._by_cluster_admin)

    async def _check_registered(self, thumbprint: str, rights: Rights | None) -> None:
        await self._server.databases.catch_up("")
        registration = next((entry for entry in self.all() if entry.is_named_by(thumbprint)), None)
        if registration is not None:
            self._check(client_certificate(registration.certificate), rights)
        elif thumbprint in (self._server.settings.admin_thumbprints or ()):
            raise InvalidArgument(FIXED)
        else:
            self._request.note(thumbprint=thumbprint, registered=False)

    def _check(self, certificate: Certificate, rights: Rights | None) -> None:
        """Refuse a change that would have no effect, or would lock the caller out. `rights` is None for a deletion."""
        self._request.note(thumbprint=certificate.thumbprint, rights=rights)
        new_permission = Permission.NONE if rights is None or rights.disabled else CLEARANCES[rights.clearance]
        if new_permission < Permission.CLUSTER_ADMIN and fixed_rights(self._server, certificate):
            raise InvalidArgument(FIXED)
        caller = self._request.caller
        if new_permission < caller.server and identity_of(certificate) == caller.id:
            raise InvalidArgument("a certificate cannot delete, disable or demote itself. Use another certificate.")

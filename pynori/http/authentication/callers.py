"""Finds the caller and the permissions that belong to a client certificate.

The first of these that matches decides: a node's certificate, a well-known one that the settings name, a registered
one, or a renewal of a registered one. A renewal is another certificate with the same key and the same issuer.
"""

from __future__ import annotations

from pynori.cluster.state.certificates import Registration, Rights
from pynori.errors import Forbidden, InvalidArgument
from pynori.http.core.access import ACCESSES, CLEARANCES, Caller
from pynori.letters import to_lower
from pynori.security.certificates import Certificate
from pynori.security.clients import client_certificate, identity_of, is_renewal
from pynori.server.server import Server

NODE = Rights("Server Certificate", "ClusterNode")
WELL_KNOWN = Rights("Well Known Admin Certificate", "ClusterAdmin")
NO_CERTIFICATE = (
    "This server requires client certificate for authentication, but the client sent none. Give the client a "
    "registered certificate. For a browser, import its .pfx file, then open a new private window"
)
UNKNOWN = (
    "is unknown to the server. An operator can register it with PUT /admin/certificates, or name its thumbprint in "
    "the setting Security.WellKnownCertificates.Admin"
)
UNPROVEN = (
    "has the key of a registered certificate, but the server cannot verify that both have the same issuer. "
    "An operator can register it with PUT /admin/certificates"
)
SELF_SIGNED = (
    "is a self-signed renewal, so its dates cannot be trusted. An operator can register it with PUT /admin/certificates"
)


def identify(server: Server, der: bytes | None) -> Caller:
    """The caller who has proven to hold the key of this certificate. Raises: Forbidden, with the reason."""
    if der is None:
        raise Forbidden(NO_CERTIFICATE)
    try:
        certificate = client_certificate(der)
    except InvalidArgument as error:
        raise Forbidden(f"the client certificate cannot be used: {error}") from None
    rights = rights_of(server, certificate)
    databases = {to_lower(name): ACCESSES[access] for name, access in rights.permissions.items()}
    return Caller(
        CLEARANCES[rights.clearance], databases, identity_of(certificate), rights.name, certificate.thumbprint, der
    )


def rights_of(server: Server, certificate: Certificate) -> Rights:
    """What a certificate may do now. Raises: Forbidden."""
    rights = fixed_rights(server, certificate)
    if rights is NODE:
        return rights
    if lapse := certificate.lapse(server.clock.now()):
        raise _refusal(certificate, lapse)
    if rights is not None:  # it may be another server's, and public authorities give those no client usage
        return rights
    if not certificate.serves_clients:
        raise _refusal(certificate, "lacks the extended key usage 'client authentication'")
    found = server.state.certificates.get(identity_of(certificate))
    if found is None:
        raise _refusal(certificate, UNKNOWN)
    if found.certificate != certificate.der:
        _check_renewal(server, certificate, found)
    if found.rights.disabled:
        raise _refusal(certificate, "is disabled")
    return found.rights


def fixed_rights(server: Server, certificate: Certificate) -> Rights | None:
    """The rights of a certificate that needs no registration."""
    assert server.tls is not None
    if server.tls.is_node(certificate.der):
        return NODE
    return WELL_KNOWN if server.tls.is_well_known(certificate) else None


def own_issuers(server: Server) -> tuple[Certificate, ...]:
    """The server's certificate, which signs those that the server makes, and the authorities in its file."""
    assert server.tls is not None
    return (server.tls.credential.certificate, *server.tls.credential.chain)


def _check_renewal(server: Server, certificate: Certificate, registration: Registration) -> None:
    registered = client_certificate(registration.certificate)
    issuers = (client_certificate(registration.issuer),) if registration.issuer else own_issuers(server)
    if not is_renewal(certificate, registered, issuers):
        raise _refusal(certificate, UNPROVEN)
    # The one that was registered before still works, so that programs can change over one by one.
    is_earlier = registration.is_named_by(certificate.thumbprint) and certificate.not_after <= registered.not_after
    if not is_earlier and any(each.pinning_hash == certificate.pinning_hash for each in issuers):
        raise _refusal(certificate, SELF_SIGNED)


def _refusal(certificate: Certificate, reason: str) -> Forbidden:
    return Forbidden(f"the client certificate with the thumbprint {certificate.thumbprint} {reason}")

"""Makes certificates for authorities, servers and clients. They pass OpenSSL's strict checks, as Python asks."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Sequence
from datetime import datetime, timedelta

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pynori.errors import InvalidArgument
from pynori.runtime.time.clock import SystemClock
from pynori.security.certificates import Certificate
from pynori.security.credentials import Credential, Key

LIFE = timedelta(days=820)  # Apple's systems refuse a server's certificate that lives longer than 825 days
AUTHORITY_LIFE = timedelta(days=3_650)
_BACKDATED = timedelta(days=1)  # for machines whose clocks are behind
_NAME_SIZE_BYTES = 64  # the longest common name of RFC 5280
_HOST = re.compile(r"(\*\.)?[\w-]+(\.[\w-]+)*", re.ASCII)


def rsa_key(bits: int = 2_048) -> Key:
    """A new RSA key. Making one takes up to seconds."""
    return rsa.generate_private_key(65_537, bits)


def make_authority(name: str, issuer: Credential | None = None) -> Credential:
    """A credential that issues others."""
    now = SystemClock().now()
    builder = x509.CertificateBuilder().not_valid_before(now - _BACKDATED).not_valid_after(now + AUTHORITY_LIFE)
    return _signed(builder, name, None, issuer, is_authority=True)


def issue(
    name: str, issuer: Credential | None, *, hosts: Sequence[str] = (), not_before: datetime | None = None,
    not_after: datetime | None = None, key: Key | None = None, for_clients: bool = True,
) -> Credential:  # fmt: skip
    """A credential for a client, and with `hosts` also for a server. Raises: InvalidArgument.

    issuer: None makes one that signs itself. key: None makes a new one on the curve P-256.
    """
    now = SystemClock().now()
    not_after = not_after or max(now, not_before or now) + LIFE
    not_before = not_before or min(now, not_after) - _BACKDATED
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH] if for_clients else []
    if hosts or not for_clients:
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
    try:
        builder = x509.CertificateBuilder().not_valid_before(not_before).not_valid_after(not_after)
        builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        if hosts:
            builder = builder.add_extension(x509.SubjectAlternativeName(map(_host_name, hosts)), critical=False)
        return _signed(builder, name, key, issuer, is_authority=False)
    except ValueError as error:
        raise InvalidArgument(f"the certificate cannot be created: {error}") from None


def _host_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        name = host if host.isascii() else host.encode("idna").decode("ascii")
    if not _HOST.fullmatch(name):
        raise ValueError(f"'{host}' is neither a host name nor an IP address")
    return x509.DNSName(name)


def _signed(
    builder: x509.CertificateBuilder, name: str, key: Key | None, issuer: Credential | None, is_authority: bool
) -> Credential:
    """Complete a certificate with its subject, key and extensions, and sign it: by `issuer`, or else by itself."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    signer = issuer.key if issuer else key
    short_name = name.encode()[:_NAME_SIZE_BYTES].decode(errors="ignore")
    subject = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, short_name)])
    usage = x509.KeyUsage(
        digital_signature=True, key_encipherment=isinstance(key, rsa.RSAPrivateKey), key_cert_sign=is_authority,
        crl_sign=is_authority, content_commitment=False, data_encipherment=False, key_agreement=False,
        encipher_only=False, decipher_only=False,
    )  # fmt: skip
    certificate = (
        builder.subject_name(subject)
        .issuer_name(issuer.certificate.x509.subject if issuer else subject)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()), critical=False)
        .sign(signer, hashes.SHA256() if isinstance(signer, rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey) else None)
    )
    chain = (issuer.certificate, *issuer.chain) if issuer else ()
    return Credential(Certificate(certificate.public_bytes(Encoding.DER)), key, chain)

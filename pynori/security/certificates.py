"""Parses X.509 certificates from PEM, DER and PFX files. The last two may be encoded as base64.

A `Certificate` reads all its fields when it is created, so a malformed one fails there and never later. It has three
hashes. The *thumbprint* (SHA-1) is the name that people use. The *fingerprint* (SHA-256) identifies it. The *pinning
hash* covers only its public key.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import ipaddress
import re
import warnings
from collections.abc import Iterator
from datetime import datetime
from pathlib import Path

from cryptography import x509
from cryptography.exceptions import InternalError, InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat, pkcs12
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from pynori.errors import InvalidArgument
from pynori.letters import to_lower
from pynori.security.files import pem_blocks, read_file, unwrapped

# What cryptography raises for bytes that it cannot use.
UNREADABLE = (
    ValueError, TypeError, KeyError, InternalError, UnsupportedAlgorithm, x509.InvalidVersion, x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)  # fmt: skip
_PFX = re.compile(rb"\x30(\x80|\x81.|\x82..|\x83...)\x02\x01\x03", re.DOTALL)  # a sequence that begins with version 3


class Certificate:
    """An X.509 certificate. Nothing about it is verified. Raises: InvalidArgument."""

    def __init__(self, der: bytes) -> None:
        self.der = der
        self.thumbprint = hashlib.sha1(der, usedforsecurity=False).hexdigest().upper()  # its name for people
        self.fingerprint = fingerprint(der)  # its identity
        try:
            with _without_warnings():
                self.x509 = parsed = x509.load_der_x509_certificate(der)
                self.subject = parsed.subject.rfc4514_string()
                self.issuer = parsed.issuer.rfc4514_string()
                common_names = parsed.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
                self.not_before = parsed.not_valid_before_utc
                self.not_after = parsed.not_valid_after_utc
                self.pinning_hash = _pinning_hash(parsed)
                extensions = {type(extension.value): extension.value for extension in parsed.extensions}
        except UNREADABLE as error:
            raise InvalidArgument(f"the certificate is malformed: {error}") from None
        self.name = str(common_names[0].value) if common_names else self.subject
        usages = extensions.get(x509.ExtendedKeyUsage)
        serves_all = usages is None or ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE in usages
        self.serves_clients = serves_all or ExtendedKeyUsageOID.CLIENT_AUTH in (usages or ())
        self.serves_servers = serves_all or ExtendedKeyUsageOID.SERVER_AUTH in (usages or ())
        alternative_names = extensions.get(x509.SubjectAlternativeName, ())
        hosts = [str(entry.value) for entry in alternative_names if isinstance(entry, x509.DNSName | x509.IPAddress)]
        self.hosts = tuple(to_lower(host) for host in hosts or [self.name])

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Certificate) and self.der == other.der

    def __hash__(self) -> int:
        return hash(self.der)

    def __repr__(self) -> str:
        return f"<Certificate {self.name!r} {self.thumbprint}>"

    @property
    def pem(self) -> bytes:
        return self.x509.public_bytes(Encoding.PEM)

    @property
    def base64(self) -> str:
        return base64.b64encode(self.der).decode("ascii")

    def is_signed_by(self, issuer: Certificate) -> bool:
        """Whether this one names `issuer`, and bears a signature of its key."""
        try:
            self.x509.verify_directly_issued_by(issuer.x509)
        except (InvalidSignature, *UNREADABLE):
            return False
        return True

    def covers(self, host: str) -> bool:
        """Return whether the certificate is for a host name or IP address. This is only for messages.

        OpenSSL does the check for connections.
        """
        try:
            return str(ipaddress.ip_address(host)) in self.hosts
        except ValueError:
            name = to_lower(host.rstrip("."))
        with contextlib.suppress(UnicodeError):
            name = name.encode("idna").decode("ascii")
        return name in self.hosts or f"*.{name.partition('.')[2]}" in self.hosts

    def lapse(self, now: datetime) -> str:
        """Return why the certificate is not valid at this time, as the end of a sentence, or "" if it is valid."""
        if now > self.not_after:
            return f"expired on {self.not_after:%Y-%m-%d %H:%M} UTC"
        return f"is not valid before {self.not_before:%Y-%m-%d %H:%M} UTC" if now < self.not_before else ""

    def fault_as_server(self, now: datetime) -> str:
        """Why clients would refuse it at any host, as the end of a sentence; "" when they would not."""
        return self.lapse(now) or (
            "" if self.serves_servers else "is not for servers: its extended key usage lacks serverAuth"
        )


def fingerprint(der: bytes) -> str:
    """The SHA-256 hash of a certificate, in upper-case hex."""
    return hashlib.sha256(der).hexdigest().upper()


def read_certificates(data: bytes, password: str | None = None) -> list[Certificate]:
    """The certificates of a file, at least one. Those that have issued others come last. Raises: InvalidArgument."""
    certificates, _ = read_contents(data, password)
    issuers = {issued.issuer for issued in certificates if issued.issuer != issued.subject}
    return sorted(certificates, key=lambda certificate: certificate.subject in issuers)


def load_certificates(path: Path, password: str | None = None) -> list[Certificate]:
    """`read_certificates` of a file. Raises: InvalidArgument, which names it."""
    data = read_file(path)
    try:
        return read_certificates(data, password)
    except InvalidArgument as error:
        raise InvalidArgument(f"{path} cannot be used: {error}") from None


def read_contents(data: bytes, password: str | None) -> tuple[list[Certificate], PrivateKeyTypes | None]:
    """The certificates of a file in their order, and the key if the file is a PFX. Raises: InvalidArgument."""
    data = unwrapped(data)
    key = None
    if _PFX.match(data):
        encoded, key = _read_pfx(data, password)
    elif data.startswith((b"\x30\x81", b"\x30\x82")):  # a DER sequence
        encoded = [data]
    elif blocks := pem_blocks(data):
        encoded = [block.der() for block in blocks if block.label == "CERTIFICATE"]
        if not encoded:
            raise InvalidArgument(f"it contains no certificate, only this: {blocks[0].label}")
    elif data.startswith(b"PK"):
        raise InvalidArgument("it is a zip archive; unpack it and use the .pfx file")
    else:
        raise InvalidArgument("it is neither a PFX nor a complete PEM file" if data.strip() else "it is empty")
    if not encoded:
        raise InvalidArgument("it contains no certificate")
    return [Certificate(der) for der in encoded], key


def _read_pfx(data: bytes, password: str | None) -> tuple[list[bytes], PrivateKeyTypes | None]:
    # A password that the file does not need does no harm.
    attempts = (password.encode(errors="replace"), None) if password and "\0" not in password else (None,)
    for attempt in attempts:
        with contextlib.suppress(*UNREADABLE), _without_warnings():
            key, leaf, others = pkcs12.load_key_and_certificates(data, attempt)
            return [
                certificate.public_bytes(Encoding.DER) for certificate in (leaf, *others) if certificate is not None
            ], key
    cause = "the password of the PFX is wrong" if password else "the PFX needs a password"
    raise InvalidArgument(f"{cause}, or the file is damaged")


def _pinning_hash(certificate: x509.Certificate) -> str:
    """The hash of the public key, as RFC 7469 has it."""
    public = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return base64.b64encode(hashlib.sha256(public).digest()).decode("ascii")


@contextlib.contextmanager
def _without_warnings() -> Iterator[None]:
    """cryptography warns of oddities that it reads all the same. Strangers must not fill the log with them."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        yield

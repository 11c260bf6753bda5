"""Identifies client certificates across renewals, and builds the zip archive in which a new one is handed out."""

from __future__ import annotations

import hashlib
import io
import re
import zipfile
from functools import lru_cache

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.security.certificates import Certificate
from pynori.security.credentials import Credential


@lru_cache(limits.CERTIFICATES_CACHED_MAX)
def client_certificate(der: bytes) -> Certificate:
    """Parse a client's certificate, with a cache. Raises InvalidArgument if it is malformed or too large."""
    if len(der) > limits.CERTIFICATE_SIZE_BYTES_MAX:
        limit = f"CERTIFICATE_SIZE_BYTES_MAX ({limits.CERTIFICATE_SIZE_BYTES_MAX})"
        raise InvalidArgument(f"the certificate is larger than {limit}")
    return Certificate(der)


def identity_of(certificate: Certificate) -> str:
    """Return a hash of the public key and the issuer's name, which stays the same when a certificate is renewed.

    Anybody can claim an issuer's name, so `is_renewal` has to check the signatures too.
    """
    return hashlib.sha256(f"{certificate.pinning_hash} {certificate.issuer}".encode()).hexdigest()


@lru_cache(limits.CERTIFICATES_CACHED_MAX)
def is_renewal(shown: Certificate, registered: Certificate, issuers: tuple[Certificate, ...]) -> bool:
    """Return whether two certificates have the same key, and one of `issuers` has signed both.

    The issuers must not come from the client, who could make up a key that fits the registered signature.
    """
    has_same_key = shown.pinning_hash == registered.pinning_hash
    return has_same_key and any(registered.is_signed_by(each) and shown.is_signed_by(each) for each in issuers)


def file_stem(name: str) -> str:
    """Return a certificate's name as a safe file name, with special characters replaced by underscores."""
    return re.sub(r"^\.|[^\w .@+-]", "_", name)


def archive_of(credential: Credential, stem: str, password: str | None) -> bytes:
    """A zip archive with the credential as PFX, and as two PEM files. The password protects both copies of the key."""
    files = {"pfx": credential.pfx(password), "crt": credential.certificate.pem, "key": credential.key_pem(password)}
    data = io.BytesIO()
    with zipfile.ZipFile(data, "w") as archive:
        for suffix, content in files.items():
            archive.writestr(f"{stem}.{suffix}", content)
    return data.getvalue()

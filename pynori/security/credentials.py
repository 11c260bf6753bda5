"""A credential: a certificate with its private key, and the certificates of those who have issued it."""

from __future__ import annotations

from dataclasses import dataclass, field
from pathlib import Path

from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed448, ed25519, rsa
from cryptography.hazmat.primitives.asymmetric.types import PrivateKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PrivateFormat, pkcs12

from pynori.errors import InvalidArgument
from pynori.security.certificates import UNREADABLE, Certificate, read_contents
from pynori.security.files import pem_blocks, read_file, unwrapped

Key = rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey | ed448.Ed448PrivateKey


@dataclass(frozen=True, slots=True)
class Credential:
    """What one side of a connection needs to prove who it is."""

    certificate: Certificate
    key: Key = field(repr=False, compare=False)
    chain: tuple[Certificate, ...] = ()  # its issuer first

    def pem(self, password: str | None = None) -> bytes:
        """Certificate, chain and key in one text."""
        return b"".join(certificate.pem for certificate in (self.certificate, *self.chain)) + self.key_pem(password)

    def key_pem(self, password: str | None = None) -> bytes:
        # The Node client finds only an "RSA PRIVATE KEY". That form protects poorly with a password.
        is_plain_rsa = isinstance(self.key, rsa.RSAPrivateKey) and not password
        form = PrivateFormat.TraditionalOpenSSL if is_plain_rsa else PrivateFormat.PKCS8
        return self.key.private_bytes(Encoding.PEM, form, _encryption(password))

    def pfx(self, password: str | None = None) -> bytes:
        chain = [issuer.x509 for issuer in self.chain]
        # Java skips a key that is not encrypted. The constructor refuses the empty password, which all readers try.
        encryption = serialization.BestAvailableEncryption(b"-")
        encryption.password = (password or "").encode()
        return pkcs12.serialize_key_and_certificates(None, self.key, self.certificate.x509, chain, encryption)


def read_credential(data: bytes, password: str | None = None, key_data: bytes | None = None) -> Credential:
    """The credential of a PFX or PEM file. key_data: a file with the key alone. Raises: InvalidArgument."""
    certificates, key = read_contents(data, password)
    if key is None:
        key = _read_key(data if key_data is None else key_data, password)
    if not isinstance(key, Key):
        raise InvalidArgument("TLS does not support its key type; use RSA or ECDSA")
    leaf = next((candidate for candidate in certificates if candidate.x509.public_key() == key.public_key()), None)
    if leaf is None:
        raise InvalidArgument(f"the private key does not belong to the certificate '{certificates[0].name}'")
    # Follow the issuers upwards, as far as the file has their certificates.
    chain = [leaf]
    rest = [candidate for candidate in certificates if candidate != leaf]
    while issuer := next((candidate for candidate in rest if candidate.subject == chain[-1].issuer), None):
        chain.append(issuer)
        rest.remove(issuer)
    return Credential(leaf, key, tuple(chain[1:]))


def load_credential(path: Path, password: str | None = None, key_path: Path | None = None) -> Credential:
    """`read_credential` of files. Raises: InvalidArgument, which names them."""
    data = read_file(path)
    key_data = None if key_path is None else read_file(key_path)
    try:
        return read_credential(data, password, key_data)
    except InvalidArgument as error:
        files = f"{path} with {key_path}" if key_path else f"{path}"
        raise InvalidArgument(f"{files} cannot be used: {error}") from None


def _read_key(data: bytes, password: str | None) -> PrivateKeyTypes:
    text = next((block.text for block in pem_blocks(unwrapped(data)) if block.label.endswith("PRIVATE KEY")), None)
    if text is None:
        raise InvalidArgument("the private key is missing; specify its PEM file too, or one file with both")
    is_encrypted = b"ENCRYPTED" in text[:80]
    if is_encrypted and not password:
        raise InvalidArgument("the private key needs a password")
    try:
        return serialization.load_pem_private_key(text, password.encode() if password and is_encrypted else None)
    except UNREADABLE:
        cause = "the password of the private key is wrong" if is_encrypted else "the private key is damaged"
        raise InvalidArgument(cause) from None


def _encryption(password: str | None) -> serialization.KeySerializationEncryption:
    return serialization.BestAvailableEncryption(password.encode()) if password else serialization.NoEncryption()

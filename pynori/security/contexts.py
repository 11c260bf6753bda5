"""Creates the TLS contexts of Python's `ssl` for clients and servers. It works without the extra `security`.

They allow only TLS 1.2 and 1.3, with forward secrecy and authenticated ciphers.
"""

from __future__ import annotations

import os
import ssl
from collections.abc import Iterable
from pathlib import Path

from pynori.errors import InvalidArgument
from pynori.security.files import pem_blocks, read_file, unwrapped

CIPHERS = "@SECLEVEL=2:ECDHE+AESGCM:ECDHE+CHACHA20"  # of TLS 1.2; all those of TLS 1.3 are such
_CAUSES = {
    "EE_KEY_TOO_SMALL": "its key is too short; RSA needs 2048 bits",
    "CA_KEY_TOO_SMALL": "the key of its issuer is too short; RSA needs 2048 bits",
    "CA_MD_TOO_WEAK": "it is signed with an insecure hash, such as SHA-1",
    "KEY_VALUES_MISMATCH": "the private key does not belong to the certificate",
}


def new_context(pem: bytes | None, password: str | None = None, *, is_server: bool = False) -> ssl.SSLContext:
    """A context that shows the certificate and key of `pem`, and trusts nobody yet. Raises: InvalidArgument."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.set_ciphers(CIPHERS)
    if pem is not None:
        # `ssl` reads keys only from files, so use a file in memory, which keeps the key off the disk.
        with open(_memory_file(), "wb", buffering=0) as file:
            file.write(pem)
            try:
                context.load_cert_chain(f"/proc/self/fd/{file.fileno()}", password=password or "")
            except ssl.SSLError as error:
                unknown = "its private key is missing, is damaged, or needs another password"
                raise InvalidArgument(_CAUSES.get(error.reason, unknown)) from None
    return context


def trust(context: ssl.SSLContext, authorities: Iterable[bytes]) -> None:
    """Trust the servers that have one of these certificates (DER), or one that it has issued."""
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    for der in authorities:
        context.load_verify_locations(cadata=der)


def read_authorities(path: Path) -> list[bytes]:
    """The certificates of a PEM or DER file, for `trust`. Raises: InvalidArgument."""
    data = unwrapped(read_file(path))
    try:
        found = [block.der() for block in pem_blocks(data) if block.label == "CERTIFICATE"] or [data]
        trust(new_context(None), found)
    except (InvalidArgument, ssl.SSLError, ValueError):
        raise InvalidArgument(
            f"{path} cannot be the authority: it contains no complete certificate in PEM or DER"
        ) from None
    return found


def _memory_file() -> int:
    if hasattr(os, "memfd_create"):  # not in a Python that was built for an old C library
        return os.memfd_create("credential")
    return os.open("/dev/shm", os.O_TMPFILE | os.O_WRONLY, 0o600)

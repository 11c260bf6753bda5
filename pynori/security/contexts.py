"""Creates the TLS contexts of Python's `ssl` for clients and servers. It works without the extra `security`.

They allow only TLS 1.2 and 1.3, with forward secrecy and authenticated ciphers.
"""

from __future__ import annotations

import errno
import ssl
from collections.abc import Iterable
from pathlib import Path

from pynori.errors import InvalidArgument
from pynori.runtime.system.host import paths_of_secret
from pynori.security.files import pem_blocks, read_file, unwrapped

CIPHERS = "@SECLEVEL=2:ECDHE+AESGCM:ECDHE+CHACHA20"  # of TLS 1.2; all those of TLS 1.3 are such
_CAUSES = {
    "EE_KEY_TOO_SMALL": "its key is too short; RSA needs 2048 bits",
    "CA_KEY_TOO_SMALL": "the key of its issuer is too short; RSA needs 2048 bits",
    "CA_MD_TOO_WEAK": "it is signed with an insecure hash, such as SHA-1",
    "KEY_VALUES_MISMATCH": "the private key does not belong to the certificate",
}
_UNKNOWN_CAUSE = "its private key is missing, is damaged, or needs another password"


def new_context(pem: bytes | None, password: str | None = None, *, is_server: bool = False) -> ssl.SSLContext:
    """A context that shows the certificate and key of `pem`, and trusts nobody yet. Raises: InvalidArgument."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    context.set_ciphers(CIPHERS)
    if pem is not None:
        with paths_of_secret(pem) as (certificate_path, key_path):  # `ssl` reads keys only from files.
            try:
                context.load_cert_chain(certificate_path, key_path, password=password or "")
            except ssl.SSLError as error:
                raise InvalidArgument(_CAUSES.get(error.reason, _UNKNOWN_CAUSE)) from None
            except OSError as error:
                if error.errno != errno.ESPIPE:  # After OpenSSL has read a pipe, this hides its own error.
                    raise
                raise InvalidArgument(_UNKNOWN_CAUSE) from None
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
    except InvalidArgument, ssl.SSLError, ValueError:
        raise InvalidArgument(
            f"{path} cannot be the authority: it contains no complete certificate in PEM or DER"
        ) from None
    return found

"""Creates the TLS contexts with which the server accepts connections.

The server asks for a client certificate, and the handshake accepts any whose key the client has. Authentication judges
the certificate afterwards, when it can tell the client why it is refused. Sessions are never resumed, so each
connection proves its key and leaves no state behind.

pyOpenSSL creates the context, and the native transport uses it through the functions of the OpenSSL in `cryptography`.
Python's own `ssl` cannot accept an unknown certificate, and many builds of it hide OpenSSL's functions.
"""

from __future__ import annotations

from typing import Any

from pynori_core.net import TlsContext

from pynori import limits
from pynori.errors import InvalidArgument
from pynori.runtime.system.borrowed import explain_unusable
from pynori.security.contexts import CIPHERS
from pynori.security.credentials import Credential

_PACKAGES = ["cryptography", "pyopenssl"]

try:
    from cryptography.hazmat.bindings._rust import _openssl
    from OpenSSL import SSL
except (ImportError, AttributeError) as error:  # pyOpenSSL looks up some functions while it is imported.
    raise InvalidArgument(explain_unusable(_PACKAGES, "TLS", error)) from None


def create_server_context(credential: Credential, protocol: str = "") -> TlsContext:
    """Return a context that shows a credential, and chooses `protocol` by ALPN if the client offers it.

    Raises: InvalidArgument.
    """
    try:
        context = _configure_context(credential)
        address = _address_of(context._context)
        return TlsContext(context, address, _find_function, protocol.encode("ascii"), limits.HANDSHAKE_SIZE_BYTES_MAX)
    except SSL.Error as error:
        raise InvalidArgument(f"OpenSSL refuses the certificate or its key: {error}") from None
    except AttributeError as error:
        raise InvalidArgument(explain_unusable(_PACKAGES, "TLS", error)) from None


def _configure_context(credential: Credential) -> SSL.Context:
    context = SSL.Context(SSL.TLS_SERVER_METHOD)
    context.set_min_proto_version(SSL.TLS1_2_VERSION)
    context.set_options(SSL.OP_NO_RENEGOTIATION | SSL.OP_NO_TICKET | SSL.OP_NO_COMPRESSION)
    context.set_options(SSL.OP_CIPHER_SERVER_PREFERENCE)
    context.set_mode(SSL.MODE_RELEASE_BUFFERS)
    context.set_session_cache_mode(SSL.SESS_CACHE_OFF)
    context.set_cipher_list(CIPHERS.encode("ascii"))
    context.set_verify_depth(0)  # A client's chain is not trusted, so it gets no time for its signatures either.
    context.use_certificate(credential.certificate.x509)
    for issuer in credential.chain:
        context.add_extra_chain_cert(issuer.x509)
    context.use_privatekey(credential.key)
    return context


def _find_function(name: str) -> int:
    return _address_of(_openssl.ffi.addressof(_openssl.lib, name))


def _address_of(pointer: Any) -> int:
    return int(_openssl.ffi.cast("uintptr_t", pointer))

"""The sessions of `sessions.py` by pyOpenSSL, for a Python that has OpenSSL linked in and hides its functions."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from functools import partial
from typing import Any

from OpenSSL import SSL, crypto

from pynori.runtime.net.tls import PIECE_SIZE_BYTES, Session
from pynori.security.contexts import CIPHERS
from pynori.security.credentials import Credential


def portable_session_maker(credential: Credential, protocol: str = "") -> Callable[[], Session]:
    context = SSL.Context(SSL.TLS_SERVER_METHOD)
    context.set_min_proto_version(SSL.TLS1_2_VERSION)
    context.set_options(SSL.OP_NO_RENEGOTIATION | SSL.OP_NO_TICKET | SSL.OP_NO_COMPRESSION)
    context.set_mode(SSL.MODE_RELEASE_BUFFERS)
    context.set_session_cache_mode(SSL.SESS_CACHE_OFF)
    context.set_cipher_list(CIPHERS.encode("ascii"))
    context.use_certificate(credential.certificate.x509)
    for issuer in credential.chain:
        context.add_extra_chain_cert(issuer.x509)
    context.use_privatekey(credential.key)
    context.set_verify(SSL.VERIFY_PEER, lambda *_: True)
    if name := protocol.encode("ascii"):
        context.set_alpn_select_callback(lambda _, offered: name if name in offered else SSL.NO_OVERLAPPING_PROTOCOLS)
    return partial(_session, context)


def _session(context: SSL.Context) -> Session:
    connection = SSL.Connection(context, None)
    connection.set_accept_state()

    def output() -> bytes:
        pieces: list[bytes] = []
        while not pieces or len(pieces[-1]) == PIECE_SIZE_BYTES:
            try:
                pieces.append(connection.bio_read(PIECE_SIZE_BYTES))
            except SSL.WantReadError:
                break
        return b"".join(pieces)

    def certificate() -> bytes | None:
        found = connection.get_peer_certificate()
        return None if found is None else crypto.dump_certificate(crypto.FILETYPE_ASN1, found)

    return Session(
        feed=connection.bio_write, has_input=lambda: True, output=output,
        shake_hands=partial(_call, connection.do_handshake), read=partial(_call, connection.recv),
        write=partial(_call, connection.sendall), end=partial(_call, connection.shutdown), certificate=certificate,
    )  # fmt: skip


def _call(function: Callable[..., Any], *arguments: object) -> Any:
    """Call pyOpenSSL, and raise what `ssl` would."""
    try:
        return function(*arguments)
    except SSL.WantReadError:
        raise ssl.SSLWantReadError from None
    except SSL.ZeroReturnError:
        raise ssl.SSLZeroReturnError from None
    except SSL.Error as error:
        raise ssl.SSLError(str(error)) from None

"""The server's side of handshakes: it asks for a client certificate, and takes whichever the client has the key of.

The door decides about the certificate, and can tell a stranger why it refuses. Python's `ssl` has no way to take an
unknown certificate, so this module sets that in OpenSSL itself. Where Python hides OpenSSL's functions, pyOpenSSL does
the work (`portable_sessions.py`). Sessions are never resumed: each connection proves its key and leaves nothing behind.
"""

from __future__ import annotations

import _ssl
import ctypes
import functools
import ssl
import sys
from collections.abc import Callable

from pynori.runtime.net.tls import Session
from pynori.security.contexts import new_context
from pynori.security.credentials import Credential

_SET_SESSION_CACHE_MODE = 44  # SSL_CTRL_SET_SESS_CACHE_MODE; the mode 0 is off
_TAKE_ANY = ctypes.CFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p)(lambda store, argument: 1)


def session_maker(for_clients: Credential, for_nodes: Credential) -> Callable[[bool], Session]:
    """What begins the session of each connection. It is told whether the caller has asked for NODE_PROTOCOL."""
    makers = client_session_maker(for_clients), client_session_maker(for_nodes)
    return lambda is_for_node: makers[is_for_node]()


def client_session_maker(credential: Credential, protocol: str = "") -> Callable[[], Session]:
    """What begins sessions with one credential. protocol: the one to choose by ALPN, if the caller offers it."""
    library = _openssl()
    if library is None:
        from pynori.security.portable_sessions import portable_session_maker

        return portable_session_maker(credential, protocol)
    context = _context(library, credential)
    if protocol:
        context.set_alpn_protocols([protocol])
    return functools.partial(_session, context)


@functools.cache
def _openssl() -> ctypes.CDLL | None:
    """The OpenSSL behind `ssl`, if its functions can be called and `_address` finds its contexts."""
    if sys.implementation.name != "cpython" or not hasattr(_ssl, "__file__"):
        return None
    try:
        library = ctypes.CDLL(_ssl.__file__)
        library.SSL_CTX_get_verify_mode.argtypes = [ctypes.c_void_p]
        library.SSL_CTX_set_cert_verify_callback.argtypes = [ctypes.c_void_p, type(_TAKE_ANY), ctypes.c_void_p]
        library.SSL_CTX_ctrl.argtypes = [ctypes.c_void_p, ctypes.c_int, ctypes.c_long, ctypes.c_void_p]
    except (OSError, AttributeError):
        return None
    probe = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    for mode, bits in ((ssl.CERT_NONE, 0), (ssl.CERT_OPTIONAL, 1), (ssl.CERT_REQUIRED, 3)):
        probe.verify_mode = mode
        if not _address(probe) or library.SSL_CTX_get_verify_mode(_address(probe)) != bits:
            return None
    return library


def _address(context: ssl.SSLContext) -> int | None:
    """The SSL_CTX of a context: the first field behind the head of the object."""
    return ctypes.c_void_p.from_address(id(context) + object.__basicsize__).value


def _context(library: ctypes.CDLL, credential: Credential) -> ssl.SSLContext:
    context = new_context(credential.pem(), is_server=True)
    context.verify_mode = ssl.CERT_OPTIONAL
    context.options |= ssl.OP_NO_TICKET
    context.num_tickets = 0
    library.SSL_CTX_set_cert_verify_callback(_address(context), _TAKE_ANY, None)
    library.SSL_CTX_ctrl(_address(context), _SET_SESSION_CACHE_MODE, 0, None)
    return context


def _session(context: ssl.SSLContext) -> Session:
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    connection = context.wrap_bio(incoming, outgoing, server_side=True)
    return Session(
        feed=incoming.write, has_input=functools.partial(getattr, incoming, "pending"), output=outgoing.read,
        shake_hands=connection.do_handshake, read=connection.read, write=connection.write, end=connection.unwrap,
        certificate=lambda: connection.getpeercert(binary_form=True),
    )  # fmt: skip

"""TLS for the gRPC address: the node's certificate, ALPN for HTTP/2, and the same authentication as for HTTP."""

from __future__ import annotations

from pynori_core.net import TlsContext

from pynori.errors import Forbidden
from pynori.http.connection.authentication import Arrival, Door
from pynori.http.keyvalue.callers import StrangerConnection
from pynori.security.credentials import Credential
from pynori.security.node import NodeTls
from pynori.security.server_contexts import create_server_context

HTTP_2 = "h2"


class Contexts:
    """Chooses the TLS context of each connection, with the certificate that the node has at that time."""

    def __init__(self, tls: NodeTls) -> None:
        self._tls = tls
        self._prepared: tuple[Credential, TlsContext] | None = None

    def choose(self, is_for_node: bool) -> TlsContext:
        if is_for_node:
            return self._tls.choose_context(True)
        if self._prepared is None or self._prepared[0] is not self._tls.credential:
            self._prepared = (self._tls.credential, create_server_context(self._tls.credential, HTTP_2))
        return self._prepared[1]


class RpcArrival(Arrival):
    """A gRPC connection that is being authenticated.

    gRPC's clients show a reason only as the status of a call. So a rejected client may still make calls, each of which
    fails with the reason, until its connection is cut.
    """

    def __init__(self, door: Door) -> None:
        super().__init__(door)
        self._stranger: StrangerConnection | None = None

    def _refuse(self, refusal: Forbidden) -> None:
        super()._refuse(refusal)
        self._stranger = StrangerConnection(refusal.message)
        self._stranger.connection_made(self._transport)

    def data_received(self, data: bytes) -> None:
        if self._stranger is None:
            super().data_received(data)
        else:
            self._stranger.data_received(data)

    def eof_received(self) -> bool:
        return self._stranger is None and super().eof_received()

    def pause_writing(self) -> None:
        """Abort the connection, because a refused client that does not read must not fill the write buffer."""
        self.cut()

    def connection_lost(self, failure: Exception | None) -> None:
        super().connection_lost(failure)
        if self._stranger is not None:
            self._stranger.close()

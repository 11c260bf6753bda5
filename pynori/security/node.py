"""The TLS of one node: the certificate that it shows, and those that it takes for other nodes'."""

from __future__ import annotations

from collections.abc import Callable

from pynori.config import Settings
from pynori.errors import CannotStart, InvalidArgument
from pynori.runtime.tls import Session
from pynori.security.credentials import load_credential
from pynori.security.sessions import session_maker


class NodeTls:
    """Raises: CannotStart, when the certificate of the settings cannot be used."""

    def __init__(self, settings: Settings) -> None:
        assert settings.certificate_path is not None
        try:
            self.credential = load_credential(
                settings.certificate_path, settings.certificate_password, settings.certificate_key_path
            )
            self._begin = session_maker(self.credential, self.credential)
        except InvalidArgument as error:
            raise CannotStart(f"Security.Certificate.Path: {error}") from None
        self._listeners: list[Callable[[], None]] = []

    def begin_session(self) -> Session:
        return self._begin()

    def is_node(self, der: bytes) -> bool:
        """Whether a certificate is that of a node of this cluster."""
        return der == self.credential.certificate.der

    def listen(self, listener: Callable[[], None]) -> None:
        """Have `listener` called when the credential or the certificates of the nodes have changed."""
        self._listeners.append(listener)

"""The TLS state of one node: the credentials that it presents, and the certificates that it accepts as those of nodes.

A node presents its newest credential (`serving`) to clients. To other nodes it presents the newest one that all of them
know (`known`), so a node that was down during a renewal can still join its cluster. Both are stored in the data
directory (`held.py`), because the file that the settings name may have neither.

`server/security/renewal.py` decides when they change, and pynori/cluster/PROTOCOL.md has the steps.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable

from pynori_core.net import TlsContext

from pynori.config import Settings
from pynori.errors import CannotStart, InvalidArgument
from pynori.runtime.net.sockets import ClientTls
from pynori.runtime.net.tls import NODE_PROTOCOL
from pynori.runtime.time.clock import Clock
from pynori.security.certificates import Certificate, fingerprint
from pynori.security.contexts import new_context, read_authorities, trust
from pynori.security.credentials import Credential, load_credential
from pynori.security.held import Held, HeldFile
from pynori.security.keys import Key
from pynori.security.server_contexts import create_server_context


class NodeTls:
    """A node's credentials and TLS contexts. Raises CannotStart if the files that the settings name are unusable."""

    def __init__(self, settings: Settings, clock: Clock) -> None:
        self._settings = settings
        self._clock = clock
        self._file: HeldFile | None = None  # None: the node runs in memory
        self._listeners: list[Callable[[], None]] = []
        self._peers = frozenset[str]()
        try:
            of_file = self.read_file()
            self.held = Held(of_file, of_file, of_file)
            self._server_contexts, context, unchecked = self._prepare(self.held)
        except InvalidArgument as error:
            raise CannotStart(f"Security.Certificate: {error}") from None
        self.client = ClientTls(context, unchecked, self._may_answer)  # for the connections that this node makes

    async def restore(self, key: Key | None) -> None:
        """Load the credentials from the data directory, and store later changes there. Raises: CannotStart.

        `key` is that of the cluster's state, if it is encrypted.
        """
        file = HeldFile(self._settings.data_dir, self._settings.certificate_password, key)
        try:
            await self.hold(file.read(self.held.of_file))
        except InvalidArgument as error:
            raise CannotStart(f"the certificate in {self._settings.data_dir} cannot be used: {error}") from None
        self._file = file

    @property
    def credential(self) -> Credential:
        return self.held.serving

    def choose_context(self, is_for_node: bool) -> TlsContext:
        """Return the context for an accepted connection, whose caller may have asked for NODE_PROTOCOL."""
        for_clients, for_nodes = self._server_contexts
        return for_nodes if is_for_node else for_clients

    def read_file(self) -> Credential:
        """The credential that the files of the settings hold now. Raises: InvalidArgument."""
        settings = self._settings
        assert settings.certificate_path is not None
        return load_credential(settings.certificate_path, settings.certificate_password, settings.certificate_key_path)

    # ---------------------------------------------------------------- who is a node

    @property
    def own_fingerprints(self) -> frozenset[str]:
        return frozenset((self.held.serving.certificate.fingerprint, self.held.known.certificate.fingerprint))

    def is_node(self, der: bytes) -> bool:
        """Whether a certificate is that of a node of this cluster, whatever its dates and usage."""
        presented = fingerprint(der)
        return presented in self._peers or presented in self.own_fingerprints or presented in self.held.introduced

    def is_well_known(self, certificate: Certificate) -> bool:
        """Whether the settings name a certificate as that of a cluster admin."""
        named = self._settings.admin_thumbprints or ()
        return certificate.thumbprint in named or certificate.fingerprint in named

    def _may_answer(self, der: bytes) -> bool:
        """Return whether a server with this certificate is accepted as a node. A well-known certificate counts too."""
        if self.is_node(der):
            return True
        try:
            certificate = Certificate(der)
        except InvalidArgument:
            return False
        return self.is_well_known(certificate) and not certificate.fault_as_server(self._clock.now())

    def set_peers(self, fingerprints: frozenset[str]) -> None:
        if fingerprints != self._peers:
            self._peers = fingerprints
            self._tell()

    def listen(self, listener: Callable[[], None]) -> None:
        """Have `listener` called when the credential or the certificates of the nodes have changed."""
        self._listeners.append(listener)

    def _tell(self) -> None:
        for listener in self._listeners:
            listener()

    # ---------------------------------------------------------------- changes

    async def hold(self, held: Held) -> None:
        """Store `held`, then use it for new connections. One call at a time.

        Raises: InvalidArgument, OperationFailed; nothing has changed then.
        """
        prepared = None
        if (held.serving, held.known) != (self.held.serving, self.held.known):
            prepared = await asyncio.to_thread(self._prepare, held)
        if self._file is not None:
            await asyncio.to_thread(self._file.write, held)
        if prepared is not None:
            self._server_contexts, self.client.context, self.client.unchecked = prepared
        self.held = held
        self._tell()

    def _prepare(self, held: Held) -> tuple[tuple[TlsContext, TlsContext], ssl.SSLContext, ssl.SSLContext]:
        """Build the TLS contexts for `held`: the server's pair, for clients and for nodes, and two for outgoing calls.

        The first of those verifies the server's chain and host name. The second verifies neither, and is for nodes,
        which are recognized by their fingerprints.
        """
        new_context(held.serving.pem())  # names the cause when OpenSSL finds it too weak
        context, unchecked = new_context(held.known.pem()), new_context(held.known.pem())
        unchecked.check_hostname = False
        unchecked.verify_mode = ssl.CERT_NONE
        unchecked.set_alpn_protocols([NODE_PROTOCOL])
        if self._settings.certificate_authority_path is None:
            context.load_default_certs()
        else:
            trust(context, read_authorities(self._settings.certificate_authority_path))
        trust(context, [certificate.der for certificate in (held.serving.certificate, *held.serving.chain)])
        return (create_server_context(held.serving), create_server_context(held.known)), context, unchecked

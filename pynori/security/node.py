"""The TLS of one node: the credentials that it shows, and the certificates that it takes for those of nodes.

A node shows clients its newest credential. It shows other nodes the newest one that all of them know, so a node that
was down during a renewal still finds its cluster. The data directory keeps both, since the file of the settings may
hold neither. `server/renewal.py` decides when they change; pynori/cluster/PROTOCOL.md has the steps.
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Callable
from dataclasses import dataclass, replace

import msgspec

from pynori.config import Settings
from pynori.errors import CannotStart, InvalidArgument, OperationFailed
from pynori.runtime import log
from pynori.runtime.sockets import ClientTls
from pynori.runtime.tls import Session
from pynori.security.certificates import fingerprint
from pynori.security.contexts import new_context, read_authorities, trust
from pynori.security.credentials import Credential, load_credential, read_credential
from pynori.security.files import replace_private
from pynori.security.sessions import session_maker

FILE_NAME = "certificates.json"
VERSION = 1


@dataclass(frozen=True, slots=True)
class Held:
    """What a node must not forget."""

    of_file: Credential  # what the file of the settings held last
    serving: Credential  # shown to clients
    known: Credential  # shown to nodes
    introduced: frozenset[str] = frozenset()  # fingerprints of the cluster that it joins, until it has the state
    has_peers: bool = False


class _Stored(msgspec.Struct):
    version: int
    of_file: str  # a fingerprint
    serving: str  # PEM, with the key under the password of the settings
    known: str
    introduced: frozenset[str]
    has_peers: bool


class NodeTls:
    """Raises: CannotStart, when the files of the settings cannot be used."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._path = None if settings.run_in_memory else settings.data_dir / FILE_NAME
        self._listeners: list[Callable[[], None]] = []
        self._peers = frozenset[str]()
        try:
            self.held = self._restored(self.read_file())
            self._begin, context, unchecked = self._prepare(self.held)
        except InvalidArgument as error:
            raise CannotStart(f"Security.Certificate: {error}") from None
        self.client = ClientTls(context, unchecked, self.is_node)  # for the connections that this node makes

    @property
    def credential(self) -> Credential:
        return self.held.serving

    def begin_session(self, is_for_node: bool) -> Session:
        return self._begin(is_for_node)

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
        found = fingerprint(der)
        return found in self._peers or found in self.own_fingerprints or found in self.held.introduced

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
        try:
            await asyncio.to_thread(self._store, held)
        except OSError as error:
            raise OperationFailed(f"{self._path} cannot be written: {error.strerror}") from None
        if prepared is not None:
            self._begin, self.client.context, self.client.unchecked = prepared
        self.held = held
        self._tell()

    def _prepare(self, held: Held) -> tuple[Callable[[bool], Session], ssl.SSLContext, ssl.SSLContext]:
        new_context(held.serving.pem())  # names the cause when OpenSSL finds it too weak
        context, unchecked = new_context(held.known.pem()), new_context(held.known.pem())
        unchecked.check_hostname = False
        unchecked.verify_mode = ssl.CERT_NONE
        if self._settings.certificate_authority_path is None:
            context.load_default_certs()
        else:
            trust(context, read_authorities(self._settings.certificate_authority_path))
        trust(context, [each.der for each in (held.serving.certificate, *held.serving.chain)])
        return session_maker(held.serving, held.known), context, unchecked

    def _store(self, held: Held) -> None:
        if self._path is None:
            return
        if held == Held(held.of_file, held.of_file, held.of_file):
            self._path.unlink(missing_ok=True)
            return
        serving, known = (each.pem(self._settings.certificate_password).decode() for each in (held.serving, held.known))
        stored = _Stored(VERSION, held.of_file.certificate.fingerprint, serving, known, held.introduced, held.has_peers)
        replace_private(self._path, msgspec.json.encode(stored))

    def _restored(self, of_file: Credential) -> Held:
        """What was stored. A file that has changed since then is the newest credential."""
        held = Held(of_file, of_file, of_file)
        if self._path is None:
            return held
        password = self._settings.certificate_password
        try:
            stored = msgspec.json.decode(self._path.read_bytes(), type=_Stored)
            if stored.version != VERSION:
                raise CannotStart(f"{self._path} has version {stored.version}, but this Pynori reads {VERSION}")
            serving, known = (read_credential(text.encode(), password) for text in (stored.serving, stored.known))
        except (FileNotFoundError, NotADirectoryError):
            return held
        except (OSError, ValueError, msgspec.DecodeError, InvalidArgument) as error:
            log.warn("tls", f"{self._path} is passed over, and the certificate of the settings is used: {error}")
            return held
        if stored.of_file == of_file.certificate.fingerprint and serving.certificate != of_file.certificate:
            held = replace(held, serving=serving)
        known = known if stored.has_peers else held.serving
        return replace(held, known=known, introduced=stored.introduced, has_peers=stored.has_peers)

"""Finds the caller that belongs to an API token, and limits the failed attempts of each client."""

from __future__ import annotations

import hmac
from collections.abc import Mapping
from dataclasses import dataclass

from pynori import limits
from pynori.cluster.state.tokens import StoredToken
from pynori.errors import TooManyFailures, Unauthenticated
from pynori.http.authentication.proxies import Source
from pynori.http.core.access import ACCESSES, CLEARANCES, Caller
from pynori.letters import to_lower
from pynori.runtime.threadsafe.cache import LruCache
from pynori.runtime.time.clock import wire_time
from pynori.security.tokens import hash_token, token_id
from pynori.server.server import Server

MISSING = (
    "this server requires a token or a client certificate, but the client sent neither. "
    "Send 'Authorization: Bearer TOKEN' over TLS."
)
INVALID = "the token is unknown to the server, or was revoked"
_FAILURE_WINDOW_MS = 60_000
_COUNTED_CLIENTS_MAX = 10_000  # beyond this, the one that has not failed for the longest time is forgotten


def bearer_token(fields: Mapping[bytes, bytes]) -> str | None:
    """Return the token in the header field Authorization. Other schemes may be meant for a proxy, and are ignored."""
    scheme, _, token = fields.get(b"authorization", b"").partition(b" ")
    return token.strip().decode("latin-1") if scheme.lower() == b"bearer" else None


@dataclass(slots=True)
class _Failures:
    """The failed attempts of one client in the window that ends at `until_ms`."""

    until_ms: float
    count: int = 0


class TokenCallers:
    """Checks tokens against this node's copy of the cluster's state."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._failures: LruCache[str, _Failures] = LruCache(_COUNTED_CLIENTS_MAX)

    def authenticate(self, token: str | None, source: Source, is_proxied: bool = False) -> Caller:
        """Return the caller of a new request, or count and log the failure and raise Unauthenticated."""
        try:
            return self.identify(token, source.address, is_proxied)
        except Unauthenticated as refusal:
            if token is not None:
                self._count_failure(source)
            self._log_refusal(source, refusal)
            raise

    def identify(self, token: str | None, address: str, is_proxied: bool = False) -> Caller:
        """Return the bearer of a token with its present permissions, or raise Unauthenticated."""
        if token is None:
            raise Unauthenticated(MISSING)
        stored = self._server.state.tokens.get(token_id(token))
        if stored is None or not hmac.compare_digest(stored.hash, hash_token(token)):
            raise Unauthenticated(INVALID)
        return self._caller_of(stored, address, is_proxied)

    def refresh(self, caller: Caller) -> Caller:
        """Return an authenticated caller with its present permissions, or raise Unauthenticated."""
        stored = self._server.state.tokens.get(caller.token_id)
        if stored is None:
            raise Unauthenticated(f"the token '{caller.name}' was revoked")
        return self._caller_of(stored, caller.address, caller.is_proxied)

    def _caller_of(self, stored: StoredToken, address: str, is_proxied: bool) -> Caller:
        rights = stored.rights
        if stored.not_after is not None and stored.is_expired(self._server.clock.now()):
            raise Unauthenticated(f"the token '{rights.name}' expired at {wire_time(stored.not_after)}")
        return Caller(
            CLEARANCES[rights.clearance],
            {to_lower(name): ACCESSES[access] for name, access in rights.permissions.items()},
            id=f"token/{stored.id}",
            name=rights.name,
            address=address,
            token_id=stored.id,
            is_proxied=is_proxied,
        )

    def _count_failure(self, source: Source) -> None:
        """Count a failed attempt, and raise TooManyFailures if it is above the limit of its client."""
        now_ms = self._server.clock.monotonic_ms()
        failures = self._failures.get(source.client)
        if failures is None or now_ms >= failures.until_ms:
            failures = _Failures(now_ms + _FAILURE_WINDOW_MS)
            self._failures.put(source.client, failures)
        failures.count += 1
        if failures.count <= limits.TOKEN_FAILURES_MAX:
            return
        refusal = TooManyFailures(
            f"this client sent more than TOKEN_FAILURES_MAX ({limits.TOKEN_FAILURES_MAX}) invalid tokens in a minute"
        )
        if failures.count == limits.TOKEN_FAILURES_MAX + 1:
            self._log_refusal(source, refusal)
        raise refusal from None

    def _log_refusal(self, source: Source, refusal: Unauthenticated) -> None:
        if (audit := self._server.audit) is not None:
            audit.write_frequent("connection", "", address=source.address, outcome="refused", reason=refusal.message)

"""The TLS context for connections to other systems, without the strict checks of certificates that Python adds."""

from __future__ import annotations

import ssl
from pathlib import Path


def create_client_context(authorities: Path | str | None = None) -> ssl.SSLContext:
    """Return a context that verifies a server's name and chain, by a file of authorities or else by the system's."""
    context = ssl.create_default_context(cafile=authorities)
    # This flag refuses what MySQL and a plain `openssl req -x509` generate.
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    return context

"""The certificate of benchmarks over TLS. Servers and clients show the same one, which makes a client an admin."""

from __future__ import annotations

from pathlib import Path

from pynori.security.contexts import new_context, trust
from pynori.security.issuing import issue, rsa_key


class SharedCertificate:
    """A new certificate with an RSA key of 2048 bits, and its files in a folder."""

    def __init__(self, folder: Path) -> None:
        credential = issue("localhost", None, hosts=["localhost", "127.0.0.1"], key=rsa_key())
        self.pem_path = folder / "shared.pem"
        self.pem_path.write_bytes(credential.pem())
        self.pfx_path = folder / "shared.pfx"
        self.pfx_path.write_bytes(credential.pfx())
        self.client_context = new_context(credential.pem())
        trust(self.client_context, [credential.certificate.der])

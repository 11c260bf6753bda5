"""Creates a folder with all that a secured cluster needs to start.

That is a certificate authority, a certificate for the servers, one for an administrator, and a settings file.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from pathlib import Path

from pynori.errors import AlreadyExists
from pynori.runtime.files import filesystem
from pynori.runtime.net.address import SERVER
from pynori.runtime.system.rand import SystemRand
from pynori.security.certificates import Certificate
from pynori.security.credentials import load_credential
from pynori.security.files import write_private
from pynori.security.issuing import issue, make_authority, rsa_key
from pynori.security.sealed_files import replace_file

LOOPBACK = ("localhost", "127.0.0.1", "::1")


class StarterSet:
    """The paths of the files. Its methods raise InvalidArgument and OSError."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.authority = folder / "authority.crt"
        self.authority_key = folder / "authority.key"
        self.server = folder / "server.pfx"
        self.admin = folder / "admin.pem"
        self.admin_pfx = folder / "admin.pfx"
        self.settings = folder / "settings.json"

    def create(self, hosts: Sequence[str] = ()) -> None:
        """Make the files, for servers at `hosts` and on loopback. Raises: AlreadyExists, before it writes any."""
        authority = make_authority(f"Pynori authority {SystemRand().random_bytes(4).hex()}")
        names = list(dict.fromkeys([*hosts, *LOOPBACK]))
        # RavenDB's Node client reads only RSA keys from PEM.
        admin = issue("admin", authority, not_after=authority.certificate.not_after, key=rsa_key())
        settings = {
            "ServerUrl": str(SERVER.secure()),
            "Security.Certificate.Path": str(self.server.absolute()),
            "Security.WellKnownCertificates.Admin": admin.certificate.thumbprint,
        }
        contents = {
            self.authority: authority.certificate.pem,
            self.authority_key: authority.key_pem(),
            self.server: issue(names[0], authority, hosts=names).pfx(),
            self.admin: admin.pem(),
            self.admin_pfx: admin.pfx(),
            self.settings: json.dumps(settings, indent=2).encode() + b"\n",
        }
        for path in contents:
            if filesystem.exists(path):
                raise AlreadyExists(
                    f"{path} already exists; choose another folder, or see: pynori certificate renew --help"
                )
        self.folder.mkdir(parents=True, exist_ok=True)
        for path, data in contents.items():
            write_private(path, data)
        for path in (self.authority, self.settings):
            path.chmod(0o644)

    def renew(self, hosts: Sequence[str] = ()) -> Certificate:
        """Replace the servers' certificate with a new one for its hosts, and for `hosts`."""
        authority = load_credential(self.authority, key_path=self.authority_key)
        old = load_credential(self.server).certificate
        new = issue(old.name, authority, hosts=list(dict.fromkeys([*old.hosts, *hosts])))
        replace_file(self.server, new.pfx(), None)
        return new.certificate

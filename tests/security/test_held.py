"""The file with a node's credentials: it is never passed over, and a master key protects it."""

import json
from pathlib import Path

import pytest
import uvloop

from pynori.errors import CannotStart
from pynori.security.credentials import Credential, read_credential
from pynori.security.held import PLAIN, SEALED, Held, HeldFile
from pynori.security.sealed_files import read_file
from tests.compat.make_certificates import GOLDEN
from tests.encrypted import KEY
from tests.secured import HOSTS, Certificates, secured_server


def test_the_golden_file_opens(tmp_path: Path) -> None:
    """Version 1, encrypted and plain."""
    content = read_file(GOLDEN / "1" / SEALED, KEY)
    (tmp_path / PLAIN).write_bytes(content)
    for file in (HeldFile(GOLDEN / "1", None, KEY), HeldFile(tmp_path, None, None)):
        held = file.read(read_credential(json.loads(content)["known"].encode()))
        assert all(getattr(held, name).certificate.name == name for name in ("serving", "known", "waiting"))
        assert held.introduced == {"AB"} and held.has_peers


def test_a_replaced_certificate_does_not_come_back(certificates: Certificates, tmp_path: Path) -> None:
    """Damage or another password stops the start. The password may change with a file of the certificate in use."""
    old, new = certificates.server, certificates.admin
    HeldFile(tmp_path, "first", None).write(Held(old, new, new, has_peers=True))
    file = HeldFile(tmp_path, "second", None)
    assert file.read(new) == Held(new, new, new, has_peers=True)
    whole = (tmp_path / PLAIN).read_bytes()
    for content, words in (
        (whole, "password of the private key is wrong"),
        (whole[:-9], "truncated"),
        (b'{"version":2}', "has version 2"),
    ):
        (tmp_path / PLAIN).write_bytes(content)
        with pytest.raises(CannotStart, match=words):
            file.read(old)


def test_a_master_key_leaves_no_private_key_in_the_clear(certificates: Certificates, tmp_path: Path) -> None:
    """The first start with one converts the file. A plain file that appears later does not count."""
    data, master = tmp_path / "data", tmp_path / "key"
    master.write_text(KEY.text())
    first, second = (certificates.client("node", hosts=HOSTS) for _ in range(2))

    async def start_and_replace(expected: Credential, new: Credential, key_path: Path | None) -> None:
        async with secured_server(certificates, data_dir=data, master_key_path=key_path) as node:
            assert node.server.tls.credential == expected
            await node.server.renewal.replace_everywhere(new, at_once=True)

    uvloop.run(start_and_replace(certificates.server, first, None))
    plain = (data / PLAIN).read_bytes()
    uvloop.run(start_and_replace(first, second, master))
    assert not [path for path in data.rglob("*") if path.is_file() and b"PRIVATE KEY" in path.read_bytes()]
    (data / PLAIN).write_bytes(plain)
    uvloop.run(start_and_replace(second, second, master))

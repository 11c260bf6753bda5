"""A server survives damage to `keys.sealed`, and says what to do when nothing is left of it."""

import asyncio
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest

from pynori.errors import CannotStart, Corrupt, WrongKey
from pynori.security.credentials import load_credential, read_credential
from pynori.security.key_ring import FILES, KEYS, KEYS_COPY, KeyRing
from tests.encrypted import KEY
from tests.secured import Certificates, secured_server
from tests.security.test_encrypted_server import MASTER, OTHER, create, ok, refused, settings  # noqa: F401  (a fixture)


def test_no_flipped_bit_loses_a_key(tmp_path: Path) -> None:
    path = tmp_path / KEYS
    KeyRing(path, MASTER).put("Vault", KEY)
    sound = path.read_bytes()
    for offset in range(len(sound)):
        path.write_bytes(sound[:offset] + bytes([sound[offset] ^ 1 << offset % 8]) + sound[offset + 1 :])
        assert KeyRing.read(path, MASTER).get("Vault") == KEY
    KeyRing.read(path, MASTER).repair()
    assert KeyRing.read(path, MASTER).source == KEYS and (tmp_path / f"{KEYS}.damaged").exists()


def test_the_earlier_master_key_opens_none_of_the_files(tmp_path: Path) -> None:
    KeyRing(tmp_path / KEYS, MASTER).change_master(OTHER)
    with pytest.raises(WrongKey, match=r"another master key.*pynori copy"):
        KeyRing.read(tmp_path / KEYS, MASTER)
    for name in FILES:
        (tmp_path / name).write_bytes(b"")
    with pytest.raises(Corrupt, match=r"restore keys\.sealed.*pynori copy"):
        KeyRing.read(tmp_path / KEYS, OTHER)


def test_a_server_without_its_key_files(certificates: Certificates, settings: dict[str, Any]) -> None:  # noqa: F811
    """The copy stands in for the file. Without both, plain databases are served, and a key can be posted again."""
    data, note = settings["data_dir"], "/databases/Vault/docs?id=notes/1"

    async def run() -> None:
        async with secured_server(certificates, **settings) as node:
            await create(node)
            await ok(node, "PUT", "/admin/databases?name=Plain", {})
        for name in (KEYS, KEYS_COPY, KEYS):
            (data / name).unlink()
            async with secured_server(certificates, **settings) as node:
                await ok(node, "GET", note)
        for name in (KEYS, KEYS_COPY):
            (data / name).unlink()
        async with secured_server(certificates, **settings) as node:
            await ok(node, "GET", "/databases/Plain/stats")
            await refused(node, "has no key", "GET", note)
            await ok(node, "POST", "/admin/secrets?name=Vault", KEY.text().encode())
            await ok(node, "GET", note)
        for name in FILES:
            (data / name).unlink()
        with pytest.raises(CannotStart, match="pynori copy"):
            async with secured_server(certificates, **settings):
                pass

    asyncio.run(run())


def test_the_key_in_a_pfx_without_a_password_is_shrouded(certificates: Certificates, tmp_path: Path) -> None:
    """Java skips any other. Its keytool is asked where it is installed."""
    credential = load_credential(certificates.server_path)
    pfx = credential.pfx()
    assert bytes.fromhex("2a864886f70d010c0a0102") in pfx  # pkcs8ShroudedKeyBag
    assert read_credential(pfx) == credential
    (tmp_path / "admin.pfx").write_bytes(pfx)
    if shutil.which("keytool"):
        command = ["keytool", "-list", "-keystore", tmp_path / "admin.pfx", "-storepass", ""]
        assert "PrivateKeyEntry" in subprocess.run(command, capture_output=True, text=True).stdout

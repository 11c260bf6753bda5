"""Files of certificates: each form that people have is read, and each mistake is named."""

import base64
import contextlib
import gc
import random
import subprocess
import textwrap
import warnings
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest
import uvloop
from hypothesis import HealthCheck, given, settings, strategies

from pynori.api.options import Options
from pynori.client.tls import client_tls
from pynori.config import Settings
from pynori.errors import BadRequest, CannotStart, InvalidArgument
from pynori.runtime.system import extras
from pynori.security.certificates import read_certificates
from pynori.security.credentials import read_credential
from pynori.security.issuing import issue, rsa_key
from pynori.server.server import Server
from tests.secured import HOSTS, Certificates
from tests.security.damage import damaged


def openssl(*words: str | Path) -> bytes:
    return subprocess.run(["openssl", *words], capture_output=True, check=True).stdout


def test_every_form_gives_the_same_credential(certificates: Certificates, tmp_path: Path) -> None:
    """From OpenSSL, old Windows, editors and stores of secrets; for servers and for clients."""
    own, path, password = certificates.server, certificates.server_path, "pä ss"
    pem, public = own.pem(), own.certificate.pem + certificates.authority.certificate.pem
    export = ("pkcs12", "-export", "-in", path, "-passout")
    forms = [
        pem, own.pem(password), own.pfx(), own.pfx(password), base64.encodebytes(own.pfx()), base64.b64encode(pem),
        pem.replace(b"\n", b"\r\n"), pem.replace(b"\n", b" "), pem.decode().encode("utf-16"),
        pem.decode().encode("utf-8-sig"), textwrap.indent(pem.decode(), "  ").encode(),
        own.key_pem() + certificates.authority.certificate.pem + own.certificate.pem,
        openssl(*export, "pass:"), openssl(*export, f"pass:{password}", "-legacy"),
        openssl("pkcs12", "-in", certificates.server_pfx_path, "-passin", "pass:", "-nodes"),
        public + openssl("ec", "-in", path, "-aes256", "-passout", f"pass:{password}"),
    ]  # fmt: skip
    for form in forms:
        assert read_credential(form, password) == own and read_certificates(form, password)[0] == own.certificate
        (tmp_path / "file").write_bytes(form)
        client_tls(Options(certificate=tmp_path / "file", certificate_password=password, authority=path), ())
    assert read_credential(public, None, own.key_pem()) == own


def test_openssl_agrees_with_what_is_made(certificates: Certificates) -> None:
    """It passes the strict check, and has the thumbprint that OpenSSL prints."""
    path = certificates.server_path
    openssl("verify", "-x509_strict", "-purpose", "sslserver", "-CAfile", certificates.authority_path, path)
    printed = openssl("x509", "-in", path, "-noout", "-fingerprint", "-sha1").decode().replace(":", "")
    assert certificates.server.certificate.thumbprint in printed
    made = issue("x", None, hosts=["*.example.org", "bücher.example", "::1"]).certificate
    assert all(map(made.covers, ["A.example.org", "bücher.example", "0::1"]))
    assert not any(map(made.covers, ["example.org", "a.b.example.org", "x", "a..b"]))


def test_a_server_names_what_is_wrong_with_its_certificate(certificates: Certificates, tmp_path: Path) -> None:
    """It does not start, and makes no data directory."""
    own, path = certificates.server, tmp_path / "server.pfx"
    wrong_password = {"certificate_password": "other"}
    for data, more, words in (
        (own.pfx("secret"), {}, "the PFX needs a password"),
        (own.pfx("secret"), wrong_password, "the password of the PFX is wrong"),
        (own.pem("secret"), wrong_password, "the password of the private key is wrong"),
        (own.certificate.pem, {}, "the private key is missing"),
        (own.key_pem(), {}, "contains no certificate"),
        (replace(own, key=certificates.admin.key).pem(), {}, "key does not belong to the certificate 'localhost'"),
        (own.pem()[:-40], {}, "truncated"),
        (b"", {}, "is empty"),
        (b"PK\3\4", {}, "zip archive"),
        (own.pem(), {"certificate_key_path": tmp_path / "none"}, "none cannot be read"),
        (own.pem(), {"certificate_authority_path": certificates.server_pfx_path}, "cannot be the authority"),
        (own.pem(), {"public_url": "https://db.example.org"}, "is for localhost, 127.0.0.1, and not for db.example"),
        (certificates.admin.pem(), {}, "not for servers"),
        (issue("x", None, hosts=HOSTS, key=rsa_key(1_024)).pem(), {}, "key is too short"),
        (issue("x", None, hosts=HOSTS, not_after=datetime(2020, 1, 2, tzinfo=UTC)).pem(), {}, "expired on 2020-01-02"),
        (issue("x", None, hosts=HOSTS, not_before=datetime(2200, 1, 1, tzinfo=UTC)).pem(), {}, "not valid before 2200"),
    ):
        path.write_bytes(data)
        with pytest.raises(CannotStart, match=words):
            uvloop.run(Server.start(Settings(data_dir=tmp_path / "data", certificate_path=path, **more)))
    assert not (tmp_path / "data").exists()


def test_only_a_client_with_pem_works_without_the_extra(certificates: Certificates, monkeypatch) -> None:
    """The others say what to install."""
    monkeypatch.setitem(extras.EXTRAS, "security", ("a_module_that_is_not_installed",))
    client_tls(Options(certificate=certificates.server_path, authority=certificates.authority_path), ())
    with pytest.raises(BadRequest, match=r"pynori\[security\]"):
        client_tls(Options(certificate=certificates.server_pfx_path), ())
    with pytest.raises(CannotStart, match=r"pynori\[security\]"):
        uvloop.run(Server.start(Settings(run_in_memory=True, **certificates.settings)))


@contextlib.contextmanager
def warnings_are_errors():
    """The garbage of earlier tests is collected first, since its unclosed files would warn in this one."""
    gc.collect()
    with warnings.catch_warnings(action="error"):
        yield


@settings(max_examples=3, deadline=None, suppress_health_check=[HealthCheck.too_slow], derandomize=True)
@given(seed=strategies.integers())
@warnings_are_errors()  # Only the body, because Hypothesis warns about itself at its first use in a process.
def test_malformed_certificates_are_refused(certificates: Certificates, seed: int) -> None:
    """Damage raises InvalidArgument and nothing else, and no changed certificate bears its issuer's signature."""
    rand, own = random.Random(seed), certificates.server
    for _ in range(1_500):
        with contextlib.suppress(InvalidArgument):
            (found,) = read_certificates(damaged(own.certificate.der, rand))
            if found.is_signed_by(certificates.authority.certificate):
                assert found.x509.tbs_certificate_bytes == own.certificate.x509.tbs_certificate_bytes
    for data in (own.pem(), own.pfx()) * 40:
        with contextlib.suppress(InvalidArgument):
            read_credential(damaged(data, rand))

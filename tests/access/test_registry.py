"""Client certificates are made, registered, changed, renewed and deleted."""

from __future__ import annotations

import base64
import io
import json
import zipfile
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from click.testing import CliRunner

from pynori import limits
from pynori.cli.main import cli
from pynori.config.options import OPTIONS
from pynori.security.credentials import read_credential
from pynori.security.issuing import issue, make_authority
from tests.access.conftest import CERTIFICATES, Client, Node, definition, started
from tests.waiting import wait_until

READ = "/databases/own/docs?id=a"
WHO = "/certificates/whoami"


def test_a_generated_certificate(node: Node) -> None:
    """The archive holds a protected key in two forms, under a name that is no path, and the key works at once."""
    asked = {
        "name": "../Zoë's app", "SecurityClearance": "validuser", "Permissions": {"own": "read"}, "Password": "pä ss",
        "NotAfter": "2099-01-02T03:04:05.0000000+01:00",
    }  # fmt: skip
    archive = zipfile.ZipFile(io.BytesIO(node.root.call("POST", CERTIFICATES, asked)))
    assert archive.namelist() == [f"_._Zoë_s app.{suffix}" for suffix in ("pfx", "crt", "key")]
    pfx, crt, key = map(archive.read, archive.namelist())
    assert b"ENCRYPTED" in key and read_credential(crt, "pä ss", key) == read_credential(pfx, "pä ss")
    client = Client(node, read_credential(pfx, "pä ss"))
    client.call("GET", READ)
    assert client.credential.certificate.x509.serial_number > 2**100
    own = client.call("GET", WHO)
    assert (own["Name"], own["Permissions"]) == (asked["name"], {"own": "Read"})
    assert own["NotAfter"] == "2099-01-02T02:04:05.0000000Z"
    assert node.root.call("GET", f"{CERTIFICATES}?thumbprint={client.thumbprint.lower()}")["Results"] == [own]


def test_uploads_keep_no_key(node: Node) -> None:
    """PEM and PFX register the certificate alone; the list is paged and searched."""
    credential = node.certificates.client("Uploaded")
    for text in (credential.pem().decode(), base64.encodebytes(credential.pfx("word")).decode()):
        node.root.call("PUT", CERTIFICATES, definition(credential) | {"Certificate": text, "Password": "word"}, 201)
        (found,) = node.root.call("GET", f"{CERTIFICATES}?name=uploaded")["Results"]
        assert found["Certificate"] == credential.certificate.base64
    (first,) = node.root.call("GET", f"{CERTIFICATES}?pageSize=1&metadataOnly=true")["Results"]
    assert first["SecurityClearance"] == "ClusterNode" and "Certificate" not in first


def test_permissions_as_the_dotnet_client_writes_them(node: Node) -> None:
    """It has commas in the place of colons."""
    client = node.user()
    start = b'{"Name":"a","Thumbprint":"%b","SecurityClearance":"ValidUser"' % client.thumbprint.encode()
    node.root.call("POST", f"{CERTIFICATES}/edit", start + b',"Permissions":{"own","Read","Admin","ReadWrite"}}', 201)
    assert client.call("GET", WHO)["Permissions"] == {"own": "Read", "Admin": "ReadWrite"}


def test_wrong_definitions(node: Node, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each is refused with its cause, and registers nothing."""
    make = node.certificates.client
    good = definition(make("wrong"))
    two = (make("one").certificate.pem + make("two").certificate.pem).decode()
    for change, cause in (
        ({"Name": " "}, "'Name' must"),
        ({"SecurityClearance": None}, "one of ValidUser"),
        ({"securityclearance": "ClusterAdmin"}, "only once"),
        ({"Permissions": {"own": "Read", "OWN": "Admin"}}, "only once"),
        ({"Permissions": {"own": "Write"}}, "one of Read, ReadWrite, Admin"),
        ({"Permissions": {"*": "Read"}}, "not permitted"),
        ({"Permissions": ["own"]}, "an object of strings"),
        ({"TwoFactorAuthenticationKey": "ABC"}, "a second factor"),
        ({"Certificate": "AAAA"}, "Unable to load"),
        ({"Certificate": two}, "got unrelated ones"),
        ({"Certificate": make("a", for_clients=False).certificate.base64}, "client authentication"),
        ({"Certificate": make("a", not_after=datetime(2020, 1, 1, tzinfo=UTC)).certificate.base64}, "expired on 2020"),
    ):
        assert cause in node.root.call("PUT", CERTIFICATES, good | change, 400)["Message"]
    repeated = json.dumps(good)[:-1].encode() + b', "\\u004eame": "wrong"}'
    assert "only once" in node.root.call("PUT", CERTIFICATES, repeated, 400)["Message"]
    for change in ({"NotAfter": "31.1.2090"}, {"NotAfter": "2020-01-01"}, {"Password": "a\0"}):
        assert next(iter(change)) in node.root.call("POST", CERTIFICATES, good | change, 400)["Message"]
    assert "no certificate" in node.root.call("POST", f"{CERTIFICATES}/edit", good, 400)["Message"]
    assert "40 hexadecimal" in node.root.call("DELETE", f"{CERTIFICATES}?thumbprint=AB", status=400)["Message"]
    monkeypatch.setattr(limits, "CERTIFICATES_MAX", 0)
    assert b"CERTIFICATES_MAX" in node.root.send("PUT", CERTIFICATES, good).read()
    assert node.root.call("GET", f"{CERTIFICATES}?name=wrong")["Results"] == []


def test_an_operator_stays_one(node: Node) -> None:
    """An operator manages tenants, but neither makes nor touches a cluster admin, and cannot lock itself out."""
    operator, admin, tenant = node.user("Operator"), node.user("ClusterAdmin"), node.user()
    operator.call("POST", f"{CERTIFICATES}/edit", definition(tenant.credential, own="Read"), 201)
    for wanted in (
        definition(operator.credential, "ClusterAdmin"), definition(tenant.credential, "ClusterNode"),
        definition(admin.credential),
    ):  # fmt: skip
        assert "only a cluster admin" in operator.refusal("PUT", CERTIFICATES, wanted)
        assert "only a cluster admin" in operator.refusal("POST", f"{CERTIFICATES}/edit", wanted)
    operator.refusal("POST", CERTIFICATES, {"Name": "new", "SecurityClearance": "ClusterAdmin"})
    operator.refusal("PUT", CERTIFICATES, definition(node.certificates.client("same key", key=admin.credential.key)))
    operator.refusal("DELETE", f"{CERTIFICATES}?thumbprint={admin.thumbprint}")
    for kept in (operator, node.root):
        operator.call("DELETE", f"{CERTIFICATES}?thumbprint={kept.thumbprint}", status=400)
    assert admin.call("GET", WHO)["SecurityClearance"] == "ClusterAdmin"


def test_renewal(node: Node) -> None:
    """The same key from the same issuer keeps its rights, and loses them with the registration."""
    first = node.user(own="Read")
    key, make = first.credential.key, node.certificates.client
    renewed = Client(node, make("user", key=key))
    renewed.call("GET", READ)
    namesake = make_authority(node.certificates.authority.certificate.name)
    for credential, cause in (
        (issue("user", namesake, key=key), "cannot verify"),
        (issue("user", None, key=key), "unknown"),
        (make("user"), "unknown"),
        (make("user", key=key, not_before=datetime(2099, 1, 1, tzinfo=UTC)), "not valid before"),
        (make("user", key=key, for_clients=False), "client authentication"),
    ):
        assert cause in Client(node, credential).refusal()
    wait_until(lambda: node.root.send("GET", f"{CERTIFICATES}?thumbprint={renewed.thumbprint}").read())
    node.delete(renewed)
    for each in (first, renewed):
        assert each.thumbprint in Client(node, each.credential).refusal()


def test_renewal_by_another_authority(node: Node) -> None:
    """The issuer counts when the operator has uploaded it, and not when only the client sends it."""
    authority = make_authority("Of a customer")
    first = node.user(credential=issue("user", authority), own="Read").credential
    renewed = Client(node, issue("user", authority, key=first.key))
    assert "cannot verify" in renewed.refusal()
    chain = (authority.certificate.pem + first.certificate.pem).decode()
    node.root.call("PUT", CERTIFICATES, definition(first, own="Read") | {"Certificate": chain}, 201)
    renewed.call("GET", READ)


def test_a_holder_cannot_extend_its_own_certificate(node: Node) -> None:
    """A self-signed renewal counts once an operator has registered it. The earlier one cannot outlast it."""
    first = node.user(credential=issue("self", None), own="Read").credential
    longer, shorter = (
        issue("self", None, key=first.key, not_after=first.certificate.not_after + timedelta(days)) for days in (9, -9)
    )
    for each in (longer, shorter):
        assert "self-signed renewal" in Client(node, each).refusal()
    node.user(credential=longer, own="Read").call("GET", READ)
    Client(node, first).call("GET", READ)
    node.user(credential=shorter, own="Read").call("GET", READ)
    Client(node, longer).refusal()


def test_the_command_knows_renewals_and_disabled_certificates(node: Node) -> None:
    """An operator removes a certificate by the thumbprint that the audit log shows."""
    first = node.user(own="Read")
    renewed = definition(node.certificates.client("paused", key=first.credential.key))
    node.root.call("PUT", CERTIFICATES, renewed | {"Disabled": True}, 201)
    options = ["--url", node.url, "--certificate", str(node.certificates.server_path)]
    options += ["--authority", str(node.certificates.authority_path)]
    assert "paused, disabled" in CliRunner().invoke(cli, ["certificate", "list", *options]).output
    assert CliRunner().invoke(cli, ["certificate", "remove", first.thumbprint, *options]).exit_code == 0
    assert "unknown" in first.refusal()


def test_permissions_end_with_their_database(certificates, tmp_path: Path) -> None:
    """They do not reach the next database of its name. Those given ahead outlast a creation that fails."""
    with started(certificates, data_dir=tmp_path) as node:
        tenant = node.user(SHOP="Admin", planned="Read")
        obstacle = node.server.databases.files.path("Shop")
        obstacle.parent.mkdir(exist_ok=True)
        obstacle.touch()
        assert b"Exception" in node.root.send("PUT", "/admin/databases?name=Shop", {}).read()
        obstacle.unlink(missing_ok=True)
        node.create("Shop")
        tenant.call("GET", "/databases/Shop/docs?id=a")
        node.root.call("DELETE", "/admin/databases", {"DatabaseNames": ["shop", "planned"], "HardDelete": True})
        node.create("Shop")
        tenant.refusal("GET", "/databases/Shop/docs?id=a")
        assert tenant.call("GET", WHO)["Permissions"] == {"planned": "Read"}


def test_lost_credentials(certificates, tmp_path: Path) -> None:
    """The server's own certificate, or a thumbprint in the settings, lets an admin in again. Registrations last."""
    with started(certificates, data_dir=tmp_path) as node:
        lost, kept = node.user("ClusterAdmin"), node.user("Operator")
    new, second = issue("new", None), issue("second", None)
    as_openssl = "sha256 Fingerprint=" + bytes.fromhex(new.certificate.fingerprint).hex(":")
    parse = next(each.kind.parse for each in OPTIONS if each.field == "admin_thumbprints")
    named = parse(f"{as_openssl}; \u200e{second.certificate.thumbprint};")
    assert parse(str(list(named))) == named
    with started(certificates, data_dir=tmp_path, admin_thumbprints=named) as node:
        for admin in (Client(node, new), Client(node, second)):
            admin.call("DELETE", f"{CERTIFICATES}?thumbprint={lost.thumbprint}", status=204)
        Client(node, lost.credential).refusal()
        Client(node, kept.credential).call("GET", "/metrics")
        node.root.call("DELETE", f"{CERTIFICATES}?thumbprint={admin.thumbprint}", status=400)

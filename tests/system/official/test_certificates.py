"""The official Python and Node clients manage client certificates, and work as tenants."""

import os
import subprocess
from pathlib import Path

import pytest
from ravendb import DocumentStore
from ravendb.exceptions.exceptions import AuthorizationException
from ravendb.serverwide.operations import certificates as api

from pynori.security.issuing import rsa_key
from tests.access.conftest import Node, node  # noqa: F401  (a fixture)
from tests.system.official.node import FOLDER, node_modules  # noqa: F401  (a fixture)


def test_python(node: Node, certificates) -> None:  # noqa: F811
    """A certificate is registered, may only read, then write, and is deleted."""

    def opened(path: Path) -> DocumentStore:
        store = DocumentStore(node.url, "own")
        store.certificate_pem_path, store.trust_store_path = str(path), str(certificates.authority_path)
        store.initialize()
        return store

    def write(store: DocumentStore) -> None:
        with store.open_session() as session:
            session.store({"copied": session.load("a", dict)["Place"]}, "by-python")
            session.save_changes()

    credential, user = certificates.client("python"), api.SecurityClearance.VALID_USER
    certificate = credential.certificate
    with opened(certificates.server_path) as admin:
        send = admin.maintenance.server.send
        send(api.PutClientCertificateOperation("app", certificate.base64, {"own": api.DatabaseAccess.READ}, user))
        with opened(certificates.path(credential)) as tenant:
            with pytest.raises(AuthorizationException):
                write(tenant)
            edit, more = api.EditClientCertificateOperation, {"own": api.DatabaseAccess.READ_WRITE}
            send(edit(edit.Parameters(certificate.thumbprint, more, "app", user)))
            write(tenant)
        assert send(api.GetCertificateOperation(certificate.thumbprint)).permissions == more
        send(api.DeleteCertificateOperation(certificate.thumbprint))
        assert send(api.GetCertificatesMetadataOperation("app")) == []


@pytest.mark.skipif(os.environ.get("PYNORI_SKIP_NODE") == "1", reason="PYNORI_SKIP_NODE=1")
def test_node(node: Node, certificates, node_modules: Path) -> None:  # noqa: F811
    """The Node client manages and uses a certificate in the same way, and also opens a WebSocket."""
    tenant = certificates.path(certificates.client("node", key=rsa_key()))
    files = (certificates.authority_path, certificates.server_pfx_path, tenant)
    subprocess.run(["node", FOLDER / "node_certificates.cjs", node_modules, node.url, *files], check=True, timeout=120)

"""Reports and exports work together with permissions and encryption."""

import pytest

import pynori
from pynori.documents.wire import OFFERS_COLUMNS
from pynori.security.files import write_private
from pynori.security.keys import Key
from tests.access.conftest import started
from tests.access.test_unique_and_edits import connect
from tests.api.exports import EXPORT, NAME, REPORT, check_report_and_export, fill, small_exports  # noqa: F401


@pytest.mark.parametrize(("name", "record"), [("whole", {}), ("split", {"Sharding": {"Shards": {"0": {}, "1": {}}}})])
def test_they_need_only_the_permission_to_read_their_database(node, name, record):
    node.create(name, **record)
    with connect(node, name, node.bearer(**{name: "ReadWrite"})) as db:
        fill(db)
    with connect(node, name, node.bearer(**{name: "Read"})) as db:
        check_report_and_export(db)
    stranger = node.bearer(other="Admin")
    for text in (REPORT, EXPORT):
        body = b'{"Query":"%b"' % text.encode() + OFFERS_COLUMNS
        stranger.refusal("POST", f"/databases/{name}/queries", body)


def test_encrypted_databases(certificates, tmp_path):
    key = Key.generate().text()
    with pynori.open(tmp_path / "folder", key=key) as db:
        fill(db)
    with pynori.open(tmp_path / "folder", key=key) as db:
        check_report_and_export(db)
    master = tmp_path / "master.key"
    write_private(master, Key.generate().text().encode())
    with started(certificates, data_dir=tmp_path / "data", master_key_path=master) as node:
        node.root.call("POST", "/admin/secrets?name=vault", key.encode(), 201)
        node.create("vault", Encrypted=True)
        with connect(node, "vault", node.bearer(vault="ReadWrite")) as db:
            fill(db)
            check_report_and_export(db)
    assert not any(NAME.encode() in path.read_bytes() for path in tmp_path.rglob("*") if path.is_file())

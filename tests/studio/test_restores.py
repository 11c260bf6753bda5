"""Restores a backup in a cluster, and exports and imports a dump."""

import base64
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.studio.administering import fill, main, row
from tests.studio.conftest import confirm, press, put_notes, visit
from tests.studio.operator_session import until
from tests.studio.test_cluster_pages import cluster  # noqa: F401  (a fixture)
from tests.system.scenarios.scenario import Scenario

pytestmark = pytest.mark.usefixtures("response_types")
KEY, WRONG_KEY = (base64.b64encode(bytes([filler]) * 32).decode() for filler in (1, 2))


def test_a_restore_is_refused_in_its_dialog_or_gets_all_copies(page: Page, cluster: Scenario, tmp_path: Path) -> None:  # noqa: F811
    cluster.create(1, "Stock", factor=3)
    put_notes(cluster, "Stock", [("notes/1", {"Text": "kept"})])
    encryption = {"EncryptionMode": "UseProvidedKey", "Key": KEY}
    backup = {"LocalSettings": {"FolderPath": str(tmp_path)}, "BackupEncryptionSettings": encryption}
    operation = cluster.ask(1, "POST", "/databases/Stock/admin/backup", backup)["OperationId"]
    until(lambda: cluster.ask(1, "GET", f"/databases/Stock/operations/state?id={operation}")["Status"] == "Completed")

    visit(page, cluster.url(2), "server", view="Restore", folder=str(tmp_path / "only-on-another-node"))
    expect(main(page).get_by_role("alert")).to_contain_text("there are no backup files")
    expect(main(page)).to_contain_text("The folder is read on node B")
    visit(page, cluster.url(2), "server", view="Restore", folder=str(tmp_path))
    press(row(page, "Stock"), "Restore")
    dialog = page.get_by_role("dialog")
    for name, key, reason in (("Stock", KEY, "existing database"), ("Copy", WRONG_KEY, "key")):
        fill(dialog, Name_of_the_new_database=name, Key_of_the_backup=key)
        press(dialog, "Restore")
        expect(dialog.get_by_role("alert")).to_contain_text(reason)
    fill(dialog, Key_of_the_backup=KEY)
    confirm(page, "Restore")
    expect(main(page)).to_contain_text("The database Copy was restored")
    until(lambda: sorted(cluster.group(1, "Copy")["Member"]) == ["A", "B", "C"])
    assert cluster.field(3, "Copy", "notes/1", "Text") == "kept"

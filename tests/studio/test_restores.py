"""Restores a backup in a cluster, and exports and imports a dump."""

import base64
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from tests.studio.administering import fill, main, row
from tests.studio.conftest import check_accessibility, confirm, press, put_notes, visit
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


def test_a_dump_has_no_passwords_and_replaces_nothing_unasked(
    page: Page, scenario: Scenario, db: str, tmp_path: Path
) -> None:
    put_notes(scenario, db, [("notes/1", {"Text": "exported"})])
    visit(page, scenario.url(1), "databases/export", database=db)
    fill(page, Encrypt_it_with_the_key=KEY)
    with page.expect_download() as download, page.expect_request("**/smuggler/export") as request:
        press(page, "Export a dump")
    assert request.value.post_data_json["IncludeSecrets"] is False
    download.value.save_as(dump := tmp_path / "notes.ravendbdump")
    put_notes(scenario, db, [("notes/1", {"Text": "edited"})])

    visit(page, scenario.url(1), "databases/import", database=db)
    page.get_by_label("Drop or choose a file").set_input_files(dump)
    page.get_by_label("Key, if the dump is encrypted").fill(KEY)
    press(page, "Import")
    expect(main(page).get_by_role("alert").filter(has_text="notes/1")).to_contain_text('Tick "Replace documents')
    expect(main(page)).not_to_contain_text("stays in the database")
    assert scenario.field(1, db, "notes/1", "Text") == "edited"
    check_accessibility(page, "dump-refused")
    page.get_by_label("Replace documents and definitions that differ").check()
    press(page, "Import")
    expect(main(page)).to_contain_text("Imported 1 document")
    assert scenario.field(1, db, "notes/1", "Text") == "exported"

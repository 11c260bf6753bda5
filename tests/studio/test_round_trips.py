"""Each file that the Studio exports goes through its import page, and gives the same documents."""

import json
from pathlib import Path

import pytest
from playwright.sync_api import Page, expect

from pynori.client.bulk_insert import bulk_insert
from pynori.client.http import HttpClient
from tests.importer import awkward
from tests.studio.administering import main
from tests.studio.conftest import press, run_query, visit
from tests.system.scenarios.scenario import Scenario


@pytest.fixture
def db(scenario: Scenario, where: str, form: str) -> str:
    scenario.create(1, name := f"exported_{where}_{form}")
    return name


@pytest.mark.parametrize("form", ["CSV", "JSON"])
@pytest.mark.parametrize("where", ["collection", "query"])
def test_an_export_comes_back(page: Page, scenario: Scenario, db: str, tmp_path: Path, where: str, form: str) -> None:
    url, copy = scenario.url(1), f"{db}-copy"
    with HttpClient(url) as client:
        bulk_insert(client, db, [(id, json.dumps(document).encode()) for id, document in awkward.documents(1).items()])
        client.call("PUT", "/admin/databases", {"DatabaseName": copy})
        if where == "query":
            visit(page, url, "databases/query", database=db)
            run_query(page, "from Things")
        else:
            visit(page, url, "databases/documents", database=db, collection="Things")
        with page.expect_download() as download:
            press(page, f"Export {form}")
        download.value.save_as(file := tmp_path / download.value.suggested_filename)
        visit(page, url, "databases/import", database=copy)
        page.get_by_label("Drop or choose a file").set_input_files(file)
        expect(main(page)).to_contain_text("43 rows. Nothing is stored yet")
        press(page, "Import")
        expect(main(page)).to_contain_text("Imported 43 documents")
        origin, imported = (client.request("GET", f"/databases/{name}/streams/docs") for name in (db, copy))
        assert awkward.comparable(imported) == awkward.comparable(origin)
        client.call("DELETE", "/admin/databases", {"DatabaseNames": [db, copy], "HardDelete": True})

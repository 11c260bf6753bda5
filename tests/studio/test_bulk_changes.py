"""A patch, a deletion or an import does what its preview says, and tells what it has done if it fails."""

import json
import re
import urllib.request

from playwright.sync_api import expect

from tests.studio.administering import fill, main
from tests.studio.conftest import confirm, press, put_notes, run_query, visit


def notes(*numbers):
    return [(f"notes/{number}", {"n": number}) for number in numbers]


def count(scenario, db, query):
    body = {"Query": query, "WaitForNonStaleResults": True, "PageSize": 0}
    return scenario.ask(1, "POST", f"/databases/{db}/queries", body)["TotalResults"]


def test_a_patch_that_fails_halfway_says_how_far_it_came(page, scenario, db):
    put_notes(scenario, db, notes(*range(9_000)))
    visit(page, scenario.url(1), "databases/query", database=db)
    run_query(page, "from Notes update { if (this.n == 8000) throw 'boom'; this.p = 1 }")
    press(page, "Patch these")
    confirm(page, "Patch")
    expect(page.get_by_role("alert")).to_contain_text(re.compile("boom.*Those changes stay", re.DOTALL))
    patched = count(scenario, db, "from Notes where p = 1")
    expect(page.get_by_role("alert")).to_contain_text(f"already processed {patched:,} documents")


def test_delete_all_asks_again_if_the_collection_has_grown(page, scenario, db):
    put_notes(scenario, db, notes(1))
    visit(page, scenario.url(1), "databases/documents", database=db, collection="Notes")
    press(page, "Delete all")
    dialog = page.get_by_role("dialog")
    fill(dialog, Type_Notes_to_confirm="Notes")
    put_notes(scenario, db, notes(2, 3))
    press(dialog, "Delete all")
    expect(dialog.get_by_role("alert")).to_contain_text("Nothing was done")
    expect(dialog.get_by_role("heading")).to_have_text("Delete all 3 documents of Notes?")
    put_notes(scenario, db, notes(4))
    press(dialog, "Delete all")
    expect(dialog.get_by_role("heading")).to_have_text("Delete all 4 documents of Notes?")
    assert count(scenario, db, "from Notes") == 4
    confirm(page, "Delete all")
    expect(main(page)).to_contain_text("The deletion is complete: 4 documents")


def test_a_deletion_asks_again_if_one_of_many_documents_has_replaced_another(page, scenario, db):
    put_notes(scenario, db, notes(*range(150)))
    visit(page, scenario.url(1), "databases/query", database=db)
    run_query(page, "from Notes where n < 149")
    press(page, "Delete these")
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("149 documents")
    put_notes(scenario, db, [("notes/148", {"n": 149}), ("notes/149", {"n": 148})])
    press(dialog, "Delete")
    expect(dialog.get_by_role("alert")).to_contain_text("Nothing was done")


def test_a_deletion_that_is_cancelled_during_the_recount_is_not_sent(page, scenario, db):
    put_notes(scenario, db, notes(1))
    visit(page, scenario.url(1), "databases/documents", database=db, collection="Notes")
    press(page, "Delete all")
    dialog = page.get_by_role("dialog")
    fill(dialog, Type_Notes_to_confirm="Notes")
    page.route("**/queries/preview*", lambda route: None)  # the recount never ends
    press(dialog, "Delete all")
    press(dialog, "Cancel")
    expect(page.get_by_role("alert")).to_contain_text("Cancelled. No document was changed.")
    assert count(scenario, db, "from Notes") == 1


def test_a_confirmed_deletion_does_not_follow_a_concurrent_change(page, scenario, db, refusals):
    put_notes(scenario, db, notes(1))
    visit(page, scenario.url(1), "databases/edit", database=db, id="notes/1")
    press(page, "Delete")
    put_notes(scenario, db, [("notes/1", {"n": "theirs"})])
    expect(main(page)).to_contain_text("A:2")
    refusals.add(409)
    press(page.get_by_role("dialog"), "Delete")
    expect(page.get_by_role("dialog")).to_contain_text("Nothing was deleted")
    assert count(scenario, db, "from Notes") == 1


def test_documents_that_are_picked_at_random_are_not_deleted(page, scenario, db):
    put_notes(scenario, db, notes(*range(20)))
    visit(page, scenario.url(1), "databases/query", database=db)
    run_query(page, "from Notes order by random() limit 2")
    press(page, "Delete these")
    expect(page.get_by_role("dialog")).to_contain_text("picks other documents each time")
    expect(page.get_by_role("dialog").get_by_role("button", name="Delete")).to_have_count(0)


def test_an_import_preview_rejects_the_id_of_another_collection(scenario, db):
    put_notes(scenario, db, notes(1))
    for collection, replacing, rejected in (("notes", 1, 0), ("Other", 0, 1)):
        url = f"{scenario.url(1)}/databases/{db}/import?name=a.csv&dry-run=true&collection={collection}"
        preview = json.load(urllib.request.urlopen(url, b"@id,n\nnotes/1,5\n"))
        assert (preview["RowsReplacing"], len(preview["RejectedRows"])) == (replacing, rejected)

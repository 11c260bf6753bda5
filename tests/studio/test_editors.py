"""No editor loses typed work, undoes another person's change, or changes a field that was not edited."""

import json
from urllib.parse import quote

import pytest
from playwright.sync_api import Page, expect

from tests.studio.administering import fill, main, row
from tests.studio.conftest import check_accessibility, click, confirm, editor, note, press, visit, write
from tests.system.scenarios.scenario import Scenario
from tests.waiting import wait_until

MAP = "map('Notes', note => ({ Name: note.Name }))"
OTHER_MAP = "map('Notes', note => ({ Name: note.Name, Place: note.Place }))"


class Database:
    """Requests to the database of a test, and visits to its pages."""

    def __init__(self, page: Page, scenario: Scenario, name: str) -> None:
        self.page = page
        self.scenario = scenario
        self.name = name

    def ask(self, method, path, body=None):
        return self.scenario.ask(1, method, f"/databases/{self.name}/{path}", body)

    def stored(self, kind, name=""):
        return self.ask("GET", f"definition?kind={kind}&name={quote(str(name))}")["Definition"]

    def open(self, page, **given):
        visit(self.page, self.scenario.url(1), f"databases/{page}", database=self.name, **given)

    def connect(self, name, database):
        string = {"Type": "Raven", "Name": name, "Database": database, "TopologyDiscoveryUrls": [self.scenario.url(1)]}
        self.ask("PUT", "admin/connection-strings", string)

    def create_etl(self, collection):
        self.scenario.create(1, f"{self.name}-target")
        self.connect("target", f"{self.name}-target")
        transforms = [{"Name": "first", "Collections": [collection], "Script": ""}]
        task = {"EtlType": "Raven", "Name": "copy", "ConnectionStringName": "target", "Transforms": transforms}
        return self.ask("PUT", "admin/etl", task)["TaskId"]


@pytest.fixture
def database(page, scenario, db):
    return Database(page, scenario, db)


@pytest.fixture
def questions(page):
    """Collect the browser's questions, and answer each with no."""
    asked = []

    def refuse(dialog):
        asked.append(dialog.message)
        dialog.dismiss()

    page.on("dialog", refuse)
    return asked


def clash(page):
    return page.get_by_role("region", name="Concurrent change")


def expect_notice(page, text):
    expect(page.get_by_role("complementary", name="Notices")).to_contain_text(text)


def test_a_revert_names_what_it_removes_and_keeps_the_present_version(page, database):
    database.ask("PUT", "docs?id=c/1", note(Name="tea"))

    def count(name, delta):
        operations = [{"Type": "Increment", "CounterName": name, "Delta": delta}]
        database.ask("POST", "counters", {"Documents": [{"DocumentId": "c/1", "Operations": operations}]})

    count("views", 3)
    database.open("edit", id="c/1", view="Revisions", compare="Compared with now")
    press(page, "Keep a revision now")
    expect(main(page)).to_contain_text("are the same")
    database.ask("PUT", "attachments?id=c/1&name=contract.pdf", "signed")
    count("views", 4)
    count("likes", 1)
    differences = page.get_by_role("region", name="Differences")
    for text in ('Attachment "contract.pdf"', 'Counter "likes": 1', 'Counter "views": 7'):
        expect(differences).to_contain_text(text)
    press(page, "Revert")
    dialog = page.get_by_role("dialog")
    expect(dialog.get_by_role("listitem")).to_have_text(
        [
            "The attachment contract.pdf (8 B) is removed.",
            "The counter likes, now 1, is removed.",
            "The counter views is set back from 7 to 3.",
        ]
    )
    expect(dialog).to_contain_text("The present version is kept as a revision")
    check_accessibility(page, "revert")
    confirm(page, "Revert")
    assert "@attachments" not in database.ask("GET", "docs?id=c/1")["Results"][0]["@metadata"]
    kept = database.ask("GET", "revisions?id=c/1")["Results"][0]["@metadata"]
    assert [attachment["Name"] for attachment in kept["@attachments"]] == ["contract.pdf"]
    assert kept["@counters-snapshot"] == {"likes": 1, "views": 7}


def test_a_revert_warns_of_what_no_revision_will_keep(page, database):
    """A warning appears exactly when the server does lose the present version."""
    for count, is_kept in ((2, True), (1, False)):
        id = f"c/{count}"
        database.ask("POST", "admin/revisions/config", {"Default": {}})
        for name in ("old", "present"):
            database.ask("PUT", f"docs?id={id}", note(Name=name))
        for _ in range(2):  # only the first increment makes a revision
            operations = [{"Type": "Increment", "CounterName": "views", "Delta": 1}]
            database.ask("POST", "counters", {"Documents": [{"DocumentId": id, "Operations": operations}]})
        database.ask("POST", "admin/revisions/config", {"Default": {"MinimumRevisionsToKeep": count}})
        database.open("edit", id=id, view="Revisions")
        expect(page.get_by_role("heading", name=id)).to_be_visible()
        page.get_by_role("button", name="Revert").last.click()
        warning = "No revision has the present value of these counters: views" if is_kept else "This cannot be undone"
        expect(page.get_by_role("dialog")).to_contain_text(warning)
        confirm(page, "Revert")
        names = [revision["Name"] for revision in database.ask("GET", f"revisions?id={id}")["Results"]]
        assert ("present" in names) == is_kept


def test_a_revert_warns_of_a_revision_that_has_expired(page, database):
    database.ask("POST", "admin/revisions/config", {"Default": {}})
    database.ask("PUT", "docs?id=c/1", {"@metadata": {"@collection": "Notes", "@expires": "2020-01-01T00:00:00Z"}})
    database.ask("PUT", "docs?id=c/1", note())
    database.open("edit", id="c/1", view="Revisions")
    page.get_by_role("button", name="Revert").last.click()
    expect(page.get_by_role("dialog")).to_contain_text("This revision has expired")


# Marks the requests that follow the submission of a form, so that a test can tell them from earlier polls.
MARK_AFTER_SUBMIT = """addEventListener("submit", () => {
    const send = fetch;
    window.fetch = (url, options) => send(url, {...options, headers: {...options.headers, "submitted": "true"}});
}, {capture: true, once: true})"""


def test_a_revert_asks_again_if_a_counter_has_just_changed(page, database):
    def increment():
        operations = [{"Type": "Increment", "CounterName": "views", "Delta": 1}]
        return database.ask("POST", "counters", {"Documents": [{"DocumentId": "c/1", "Operations": operations}]})

    database.ask("POST", "admin/revisions/config", {"Default": {}})
    database.ask("PUT", "docs?id=c/1", note(Name="old"))
    increment()
    unchanged = database.ask("GET", "counters?docId=c/1")
    page.route(
        "**/counters?*",
        lambda route: route.fallback() if "submitted" in route.request.headers else route.fulfill(json=unchanged),
    )
    database.open("edit", id="c/1", view="Revisions")
    page.get_by_role("button", name="Revert").last.click()
    dialog = page.get_by_role("dialog")
    expect(dialog).to_contain_text("The present version is kept")
    increment()
    page.evaluate(MARK_AFTER_SUBMIT)
    press(dialog, "Revert")
    expect(dialog.get_by_role("alert")).to_contain_text("these counters have just changed: views")
    assert increment()["Counters"][0]["TotalValue"] == 3
    confirm(page, "Revert")
    assert "@counters" not in database.ask("GET", "docs?id=c/1")["Results"][0]["@metadata"]


def test_a_retention_that_is_switched_off_deletes_nothing(page, database, tmp_path):
    """The task begins with a policy that is enabled but keeps everything, as the command line creates it."""
    backup = {"Name": "nightly", "FullBackupFrequency": "0 2 * * *", "LocalSettings": {"FolderPath": str(tmp_path)}}
    backup |= {"Disabled": True, "RetentionPolicy": {"Disabled": False}}
    root = "/admin/configuration/server-wide/backup"
    id = database.scenario.ask(1, "PUT", root, backup)["RaftCommandIndex"]
    visit(page, database.scenario.url(1), "server", view="Backups", task=id)
    fill(page, Keep_backups_for="1d")
    page.get_by_label("Delete old backups").uncheck()
    database.scenario.ask(1, "PUT", root, backup | {"TaskId": id, "FullBackupFrequency": "0 3 * * *"})
    press(page, "Merge both changes")
    press(page, "Save")
    expect_notice(page, "The task was saved")
    saved = database.scenario.ask(1, "GET", f"/admin/definition?kind=backup&name={id}")["Definition"]
    database.scenario.ask(1, "DELETE", "/admin/configuration/server-wide/task?name=nightly")
    assert saved["RetentionPolicy"]["Disabled"]
    assert saved["FullBackupFrequency"] == "0 3 * * *"


def test_conflict_rules_keep_a_script_that_was_added_meanwhile(page, database):
    database.open("conflicts", view="Rules")
    page.get_by_label("Otherwise the latest version wins").check()
    scripts = {"Notes": {"Script": "return docs[0]"}}
    solver = f"/admin/replication/conflicts/solver?name={database.name}"
    database.scenario.ask(1, "POST", solver, {"ResolveByCollection": scripts})
    press(page, "Save the rules")
    expect_notice(page, "The rules are saved")
    saved = database.stored("conflict-solver")
    assert (saved["ResolveToLatest"], saved["ResolveByCollection"]) == (True, scripts)


def test_a_new_rule_keeps_one_that_was_added_meanwhile(page, database):
    """The page is kept from hearing of the other rule until the save is refused, as if it came a moment before."""
    database.ask("PUT", "docs?id=a", note())
    database.open("settings")
    press(page, "Add rule")
    page.get_by_label("Collection", exact=True).select_option("Notes")
    outdated = database.ask("GET", "definition?kind=revisions")
    statuses = []
    page.on("response", lambda response: response.request.method == "POST" and statuses.append(response.status))
    page.route("**/definition?*", lambda route: route.fallback() if statuses else route.fulfill(json=outdated))
    database.ask(
        "POST", "admin/revisions/config", {"Collections": {"Invoices": {"MinimumRevisionAgeToKeep": "00:00:00"}}}
    )
    invoices = database.stored("revisions")["Collections"]["Invoices"]
    confirm(page, "Save")
    assert statuses == [412, 200]
    assert set(database.stored("revisions")["Collections"]) == {"Invoices", "Notes"}

    press(row(page, "Invoices"), "Edit")
    fill(page, At_least_this_many_of_a_document="5")
    confirm(page, "Save")
    assert database.stored("revisions")["Collections"]["Invoices"] == invoices | {"MinimumRevisionsToKeep": 5}


def test_saving_a_task_does_not_enable_it_again(page, database):
    id = database.create_etl("Sales, 2024")
    database.open("tasks/edit", type="RavenEtl", id=id)
    write(page, "Script", "loadTo('Sales, 2024', this)")
    changed = database.stored("task", id) | {"Disabled": True, "EtlType": "Raven"}
    database.ask("PUT", f"admin/etl?id={id}", changed)  # gives the task a new id
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("the task has changed since you opened it")
    expect(clash(page)).to_contain_text('"Disabled": true')
    check_accessibility(page, "task-clash")
    press(page, "Merge both changes")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("Choose to keep it or to start again")
    page.get_by_label("If a task gets another script, target or source").select_option("keep")
    press(page, "Save")
    expect_notice(page, "The task was saved")
    saved = database.stored("task", id)
    assert saved["Disabled"]
    assert saved["Transforms"] == [changed["Transforms"][0] | {"Script": "loadTo('Sales, 2024', this)"}]


def test_saving_an_index_does_not_deploy_its_old_map(page, database):
    database.ask("PUT", "indexes", {"Indexes": [{"Name": "I", "Maps": [MAP]}]})
    database.open("indexes/edit", name="I")
    press(page, "Add field options")
    fill(page, Field="Name")
    page.get_by_label("Stored", exact=True).check()
    database.ask("PUT", "indexes", {"Indexes": [{"Name": "I", "Maps": [OTHER_MAP]}]})
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("Not saved")
    press(page, "Merge both changes")
    expect(editor(page, "Map")).to_have_text(OTHER_MAP)
    press(page, "Save")
    expect_notice(page, "The index I was saved")
    saved = database.stored("index", "I")
    assert (saved["Maps"], saved["Fields"]["Name"]["Storage"]) == ([OTHER_MAP], "Yes")


def test_a_locked_index_is_not_called_saved_and_a_name_is_not_taken_over(page, database):
    database.ask("PUT", "indexes", {"Indexes": [{"Name": name, "Maps": [MAP]} for name in "IJ"]})
    database.ask("POST", "indexes/set-lock", {"IndexNames": ["I"], "Mode": "LockedIgnore"})
    database.open("indexes/edit", name="I")
    expect(main(page)).to_contain_text("This index is locked")
    write(page, "Map", OTHER_MAP)
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("Not saved: the index is locked")
    check_accessibility(page, "index-locked")
    fill(page, Name="j")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("this name is taken")
    fill(page, Name="K")
    press(page, "Save")
    expect_notice(page, "The index K was saved")
    assert [database.stored("index", name)["Maps"] for name in "IJK"] == [[MAP], [MAP], [OTHER_MAP]]


def test_a_setting_a_connection_string_and_a_subscription_show_a_concurrent_change(page, database):
    database.open("settings", view="Limits")
    fill(page, Connections="50")
    database.ask("PUT", "admin/configuration/settings", {"Limits.MaxSizeInMb": "900"})
    press(page, "Merge both changes")
    press(page, "Save")
    expect_notice(page, "The limits were saved")
    limits = {"Limits.MaxSizeInMb": "900", "Limits.MaxConnections": "50"}
    assert database.stored("settings") == limits | {"Replication.Consistency": "Eventual"}

    database.connect("far", "first")
    database.open("tasks", view="Connection strings")
    press(row(page, "far"), "Edit")
    fill(page.get_by_role("dialog"), Database="mine")
    database.ask("DELETE", "admin/connection-strings?type=Raven&connectionString=far")
    press(page, "Save")
    expect(clash(page)).to_contain_text("Someone else has deleted this connection string")
    press(page, "Keep mine")
    confirm(page, "Save")
    assert database.stored("connection-string", "Raven/far")["Database"] == "mine"

    database.ask("PUT", "subscriptions?id=7", {"Name": "S", "Query": "from Notes"})
    database.open("tasks/edit", type="Subscription", id="7")
    write(page, "Query", "from Mine")
    database.ask("POST", "subscriptions/update", {"Id": 7, "Query": "from Theirs", "ChangeVector": "DoNotChange"})
    expect(clash(page)).to_contain_text("You both changed Query")
    press(page, "Discard mine")
    expect(editor(page, "Query")).to_have_text("from Theirs")


def test_saving_without_an_edit_changes_nothing(page, database, tmp_path):
    backup = {
        "Name": "nightly",
        "Disabled": True,
        "FullBackupFrequency": "0 2 * * *",
        "LocalSettings": {"FolderPath": str(tmp_path)},
        "RetentionPolicy": {"Disabled": True, "MinimumBackupAgeToKeep": "30.00:00:00"},
    }
    ids = {"Backup": database.ask("POST", "admin/periodic-backup", backup)["TaskId"]}
    ids["RavenEtl"] = database.create_etl(' Sales, "2024"')
    replication = {"Name": "r", "Disabled": True, "ConnectionStringName": "target", "DelayReplicationFor": "00:00:01.5"}
    ids["Replication"] = database.ask("POST", "admin/tasks/external-replication", {"Watcher": replication})["TaskId"]
    for kind, id in ids.items():
        before = database.stored("task", id)
        database.open("tasks/edit", type=kind, id=id)
        press(page, "Save")
        expect(page.get_by_role("heading", name="Tasks", exact=True)).to_be_visible()
        assert database.stored("task", id) | {"TaskId": id} == before


def test_a_late_response_does_not_remove_another_editor(page, database, questions):
    for id in ("notes/1", "notes/2"):
        database.ask("PUT", f"docs?id={id}", note(Name="tea"))
    held = []
    page.route("**/docs?*", lambda route: route.fallback() if route.request.method == "GET" else held.append(route))
    database.open("edit", collection="Notes")
    press(page, "Save")
    wait_until(lambda: page.evaluate("true") and len(held) == 1)
    database.open("edit", id="notes/1")
    press(page, "Delete")
    press(page.get_by_role("dialog"), "Delete")
    wait_until(lambda: page.evaluate("true") and len(held) == 2)
    database.open("edit", id="notes/2")
    write(page, "Document", '{"Name": "typed"}')

    for request, notice in zip(held, ("is saved", "was deleted"), strict=True):
        request.fallback()
        expect_notice(page, notice)
        assert page.evaluate("location.hash").endswith("id=notes%2F2")

    expect(editor(page)).to_have_text('{"Name": "typed"}')
    assert questions == []


def begin_held_save(page, database):
    """Change a document's name from tea to coffee, press Save, and return the request, which has not been sent."""
    database.ask("PUT", "docs?id=notes/1", note(Name="tea"))
    held = []
    page.route("**/docs?*", lambda route: route.fallback() if route.request.method == "GET" else held.append(route))
    database.open("edit", id="notes/1")
    editor(page).get_by_text('"tea"').dblclick()
    page.keyboard.insert_text("coffee")
    press(page, "Save")
    wait_until(lambda: page.evaluate("true") and held)
    return held[0]


def test_an_edit_that_is_taken_back_during_its_save_stays_taken_back(page, database):
    request = begin_held_save(page, database)
    editor(page).press("Control+z")
    expect(editor(page)).to_contain_text('"tea"')

    request.fallback()

    expect_notice(page, "is saved")
    expect(page.get_by_role("button", name="Save", exact=True)).to_be_enabled()
    expect(editor(page)).to_contain_text('"tea"')


def test_a_save_that_is_refused_after_its_editor_was_left_has_a_notice(page, database):
    request = begin_held_save(page, database)
    page.on("dialog", lambda dialog: dialog.accept())
    click(page, "Indexes")
    expect(editor(page)).to_have_count(0)
    database.ask("PUT", "docs?id=notes/1", note(Name="milk"))

    request.fallback()

    expect_notice(page, "The save has failed")


def test_a_late_response_does_not_close_another_dialog(page, database, questions):
    held = []
    page.route("**/cmpxchg?*", lambda route: route.fallback() if route.request.method == "GET" else held.append(route))
    dialog = page.get_by_role("dialog")
    database.open("cmpxchg")
    press(page, "New value")
    fill(dialog, Key="first")
    write(page, "Value", "1")
    press(dialog, "Save")
    wait_until(lambda: page.evaluate("true") and held)
    confirm(page, "Cancel")
    press(page, "New value")
    write(page, "Value", "12345")

    held[0].fallback()

    expect(row(page, "first")).to_be_visible()
    expect(editor(page, "Value")).to_have_text("12345")
    assert questions == []


def test_typed_work_is_not_left_without_a_question(page, database, questions):
    database.open("conflicts", view="Rules", new="true")
    write(page, "Script", "return docs[0]")
    click(page, "Open")
    wait_until(lambda: page.evaluate("true") and len(questions) == 1)
    expect(editor(page, "Script")).to_have_text("return docs[0]")
    press(page, "Cancel")

    database.open("settings", view="Limits")
    fill(page, Connections="50")
    click(page, "Clients")
    wait_until(lambda: page.evaluate("true") and len(questions) == 2)
    press(page, "Save")
    expect_notice(page, "The limits were saved")

    database.open("cmpxchg")
    press(page, "New value")
    write(page, "Value", "12345")
    for _ in range(3):  # a browser stops asking the page after the first Escape
        page.keyboard.press("Escape")
    press(page, "Close")
    expect(editor(page, "Value")).to_have_text("12345")
    confirm(page, "Cancel")
    assert questions == ["Discard the unsaved changes?"] * 6


def test_a_compare_exchange_value_keeps_its_text_and_shows_a_concurrent_change(page, database):
    value = {"b": 1, "2024": 2**63 - 1, "2023": 1.0}
    index = database.ask("PUT", "cmpxchg?key=k&index=0", {"Object": value})["Index"]
    database.open("cmpxchg")
    press(page, "Edit")
    database.ask("PUT", f"cmpxchg?key=k&index={index}", {"Object": "theirs", "@metadata": {"owner": "Ada"}})
    expect(clash(page)).to_contain_text("owner")
    press(page, "Keep mine")
    confirm(page, "Save")
    assert json.dumps(database.ask("GET", "cmpxchg?key=k")["Results"][0]["Value"]) == json.dumps(
        {"Object": value, "@metadata": {"owner": "Ada"}}
    )


def test_a_merge_outlasts_the_resolution_of_its_conflict(page, database):
    source = Database(page, database.scenario, f"{database.name}-source")
    source.scenario.create(1, source.name)
    source.ask("PUT", "docs?id=a", note(Name="one"))
    database.ask("PUT", "docs?id=a", note(Name="other"))
    source.connect("there", database.name)
    source.ask("POST", "admin/tasks/external-replication", {"Watcher": {"ConnectionStringName": "there"}})
    database.open("conflicts", id="a")
    write(page, "Merged document", json.dumps(note(Name="mine")))
    database.ask("PUT", "docs?id=a", note(Name="theirs"))
    expect(clash(page)).to_contain_text("theirs")
    press(page, "Save")
    expect(page.get_by_role("alert")).to_contain_text("Not saved")
    check_accessibility(page, "late-merge")
    press(page, "Keep mine")
    press(page, "Save")
    expect_notice(page, "The document is saved")
    assert database.ask("GET", "docs?id=a")["Results"][0]["Name"] == "mine"


def hold_writes(page):
    """Keep the page's PUT requests from the server, and return the list of their routes."""
    held = []
    page.route(
        "**/databases/**", lambda route: held.append(route) if route.request.method == "PUT" else route.fallback()
    )
    return held


def test_nothing_is_typed_in_vain_during_a_save(page, database):
    database.open("indexes/edit")
    fill(page, Name="I")
    write(page, "Map", "not a map")
    held = hold_writes(page)
    page.get_by_label("Name", exact=True).press("End")
    page.keyboard.press("Enter")
    wait_until(lambda: page.evaluate("true") and held)
    page.keyboard.type("late")
    held.pop().fallback()
    expect(page.get_by_role("alert")).to_be_visible()
    page.keyboard.type("!")  # the focus is back
    expect(page.get_by_label("Name", exact=True)).to_have_value("I!")


def test_a_finished_save_closes_only_its_own_value(page, database):
    for number in (1, 2):
        database.ask("PUT", f"docs?id=notes/{number}", note(Name=f"name{number}"))
    database.open("documents", collection="Notes")
    held = hold_writes(page)
    for number in (1, 2):
        page.get_by_role("cell", name=f"name{number}").dblclick()
        value = page.get_by_label(f"Edit Name of notes/{number}").get_by_role("textbox")
        value.fill(f"typed{number}")
        if number == 1:
            value.press("Enter")
            wait_until(lambda: page.evaluate("true") and held)
    held.pop().fallback()
    expect_notice(page, "Name of notes/1 is saved")
    expect(value).to_have_value("typed2")


def test_a_save_without_a_response_is_not_called_unsaved(page, database):
    database.open("edit")
    held = hold_writes(page)
    press(page, "Save")
    wait_until(lambda: page.evaluate("true") and held)
    held[0].fetch()
    held[0].abort()
    expect(main(page)).to_contain_text("The request may have been carried out")


def test_a_subscription_needs_a_name(page, database):
    database.open("tasks/edit", type="Subscription")
    press(page, "Save")
    expect(page.locator("input:invalid")).to_be_focused()
    assert database.ask("GET", "subscriptions")["Results"] == []


def test_an_undo_takes_back_only_what_was_typed_since_another_version_was_shown(page, database):
    database.ask("PUT", "docs?id=notes/1", note(Theirs=1))
    database.open("edit", id="notes/1")
    write(page, "Document", json.dumps(note(Theirs=1, Mine="saved")))
    page.keyboard.press("Control+s")
    expect(page.get_by_text("The document is saved")).to_be_visible()
    database.ask("PATCH", "docs?id=notes/1", {"Patch": {"Script": "this.Theirs = 2"}})
    expect(editor(page)).to_contain_text('"Theirs": 2')
    write(page, "Document", '{"typo":1}')
    press(page, "Format")
    editor(page).click()
    for _ in range(5):
        page.keyboard.press("Control+z")
    expect(editor(page)).to_contain_text('"Theirs": 2')
    expect(editor(page)).to_contain_text('"Mine": "saved"')


def test_an_undo_does_not_put_a_removed_map_in_the_place_of_the_next(page, database):
    maps = [MAP, "map('Others', other => ({\r\n Name: other.Name }))"]
    database.ask("PUT", "admin/indexes", {"Indexes": [{"Name": "Both", "Maps": maps}]})
    database.open("indexes/edit", name="Both")
    expect(editor(page, "Map 2")).to_contain_text("Others")
    page.get_by_role("button", name="Remove").first.click()
    editor(page, "Map").click()
    page.keyboard.press("Control+z")
    page.get_by_role("button", name="Save").click()
    wait_until(lambda: database.stored("index", "Both")["Maps"] == maps[1:])


def test_a_replaced_attachment_is_not_deleted(page, database):
    database.ask("PUT", "docs?id=notes/1", note())
    database.ask("PUT", "attachments?id=notes/1&name=a.txt", ["first"])
    database.open("edit", id="notes/1", view="Attachments")
    press(row(page, "a.txt"), "Delete")
    database.ask("PUT", "attachments?id=notes/1&name=a.txt", ["second"])
    press(page.get_by_role("dialog"), "Delete")
    expect(page.get_by_role("dialog")).to_contain_text("someone else has replaced")
    confirm(page, "Cancel")
    expect(page.get_by_role("region", name="Preview")).to_contain_text("second")
    press(row(page, "a.txt"), "Delete")
    confirm(page, "Delete")
    expect(page.get_by_text("This document has no attachments")).to_be_visible()


def test_a_new_counter_does_not_increment_an_old_one(page, database):
    database.ask("PUT", "docs?id=notes/1", note())
    operations = [{"Type": "Increment", "CounterName": "Likes", "Delta": 1}]
    database.ask("POST", "counters", {"Documents": [{"DocumentId": "notes/1", "Operations": operations}]})
    database.open("edit", id="notes/1", view="Counters")
    press(page, "New counter")
    page.get_by_label("Name").fill("likes")
    press(page, "Create")
    expect(page.get_by_role("dialog")).to_contain_text("Likes exists already")


def test_a_renamed_script_warns_that_it_starts_again_and_a_test_gets_outdated(page, database):
    database.ask("PUT", "docs?id=notes/1", note())
    database.open("tasks/edit", type="RavenEtl", id=str(database.create_etl("Notes")))
    expect(page.get_by_placeholder("notes/1")).to_be_visible()
    press(page, "Test script")
    expect(main(page)).to_contain_text("what the script would send")
    expect(main(page)).not_to_contain_text("before your last change")
    fill(page, Collections="Notes, Others")
    expect(main(page)).to_contain_text("To keep the position instead, choose that below")
    expect(main(page)).to_contain_text("before your last change")
    fill(page, Name_of_the_script="renamed")
    expect(main(page)).to_contain_text("starts from the beginning, and sends all documents")
    check_accessibility(page, "etl-renamed")

"""An operator sets up external replication in the Studio, and watches tasks move when their node fails.

`ci/scenarios studio` runs this file.
"""

import re
import sqlite3
from collections import Counter
from contextlib import closing
from datetime import timedelta
from typing import Any

from playwright.sync_api import Locator, expect
from ravendb.documents.subscriptions.options import SubscriptionOpeningStrategy, SubscriptionWorkerOptions

from tests.studio.administering import fill, main, menu, new_connection, new_task, row
from tests.studio.conftest import check_accessibility, click, confirm, press, write
from tests.studio.operator_session import TAGS, Person, person, until  # noqa: F401  (a fixture)
from tests.system.scenarios import external_replication, task_failover
from tests.system.scenarios.client_failover import store_of
from tests.system.scenarios.conflicts import revisions

SPADE, COPY = "Spade", "SpadeCopy"


def responsible(task: Locator) -> int:
    """Return the number of the node that a task's row names as running it."""
    expect(task).to_contain_text(re.compile("on node [A-H]"))
    return TAGS.index(re.findall("on node ([A-H])", task.inner_text())[0]) + 1


def test_external_replication(person: Person) -> None:  # noqa: F811
    me, scenario = person, person.scenario
    me.form_cluster(1, 2, 3, 4, 5)
    me.create(COPY, on="E")
    copy(me, SPADE, [5])
    me.form_cluster(6, 7, 8)
    me.create(COPY, factor=3)
    me.open(1)
    copy(me, "Shovel", [6, 7, 8])
    for lost, left in ((6, 7), (7, 8), (8, 6)):
        scenario.kill(lost)
        scenario.put(1, "Shovel", f"without/{lost}", {})
        until(lambda lost=lost, left=left: scenario.get(left, COPY, f"without/{lost}"))
        scenario.start(lost)


def copy(me: Person, database: str, targets: list[int]) -> None:
    """Replicate a database to the nodes `targets`, and fail first the task's node and then the targets."""
    page, scenario, target = me.page, me.scenario, targets[0]
    me.create(database, on="ABC")
    me.enter(1, database, "Settings")
    press(page, "Add rule")
    confirm(page, "Save")
    me.put("users/1", "Users", n=1)
    me.put("users/2", "Users", n=2)
    scenario.attach(1, database, "users/1", "Hello")
    menu(page, "Tasks")
    me.fill_replication(COPY, *targets)
    press(page, "Test connection")
    expect(main(page)).to_contain_text("This node reaches")
    me.save_task()

    until(lambda: scenario.attached(target, COPY, "users/1") == "Hello")
    me.change("users/2", "Users", n="changed")
    until(lambda: len(revisions(scenario, target, COPY, "users/2")) == 2)
    menu(page, "Tasks")  # The page of the document would ask for it again.
    scenario.delete(1, database, "users/2")
    until(lambda: scenario.get(target, COPY, "users/2") is None)
    me.group(4, database)
    expect(page.get_by_role("region", name="Replication links").get_by_text(f"→ To {COPY}")).to_have_count(1)
    check_accessibility(page, "group-external")
    menu(page, "Tasks")
    task = page.get_by_role("region", name="Tasks").get_by_role("row").filter(has_text=f"To {COPY}")
    expect(task).to_contain_text(re.compile("active.*none"))

    lost = responsible(task)
    left = lost % 3 + 1
    scenario.kill(lost)
    external_replication.fill(scenario, left, "more", 100, database)
    expect(task).to_contain_text(re.compile(f"active.*on node (?!{TAGS[lost - 1]})"))
    until(lambda: external_replication.documents_in_copy(scenario, target) == 101)
    scenario.start(lost)

    own_rules(me, (left, database), (target, COPY))
    scenario.kill(*targets)
    external_replication.fill(scenario, left, "late", 50, database)
    me.enter(left, database, "Tasks")
    expect(task).to_contain_text(re.compile("cannot be reached.*failing.*changes.*(just now|ago)"))
    check_accessibility(page, "tasks-broken")
    scenario.start(*targets)
    expect(task).to_contain_text(re.compile("active.*none"))
    until(lambda: external_replication.documents_in_copy(scenario, target) == 152)


def own_rules(me: Person, source: tuple[int, str], target: tuple[int, str]) -> None:
    """Check that the source and the target each keep their own indexes and conflict scripts."""
    page, scenario = me.page, me.scenario
    for node, name in (source, target):
        me.enter(node, name, "Indexes")
        click(page, "New index")
        fill(page, Name=f"Of{name}")
        write(page, "Map", "from u in docs.Users select new { u.n }")
        press(page, "Save")
        expect(page.get_by_role("heading", name=f"Of{name}")).to_be_visible()
        menu(page, "Conflicts")
        click(page, "Rules")
        click(page, "New script")
        fill(page, Collection="Notes")
        write(page, "Script", f"docs[0].by = '{name}'; return docs[0];")
        press(page, "Save the script")
        expect(row(page, "Notes")).to_contain_text(name)
    for node, name in (target, source):
        me.enter(node, name, "Indexes")
        expect(main(page).get_by_role("link", name=re.compile("^Of"))).to_have_text([f"Of{name}"])
        me.put("notes/1", "Notes", n=name)
    until(lambda: scenario.field(*target, "notes/1", "by") == COPY)
    assert scenario.field(*source, "notes/1", "by") is None
    known = scenario.ask(source[0], "GET", f"/topology?name={source[1]}")["Nodes"]
    assert scenario.url(target[0]) not in [entry["Url"] for entry in known]


def test_work_that_moves(person: Person) -> None:  # noqa: F811
    me, page, scenario = person, person.page, person.scenario
    me.form_cluster(1, 2, 3)
    me.create(COPY, factor=3)
    me.create(SPADE, factor=3)
    me.enter(1, SPADE)
    me.put("users/1", "Users", minute=0)
    table = define_tasks(me)
    seen = [work(me, name) for name in ("first", "second")]

    def is_even() -> bool:
        return sorted(Counter(map(responsible, row(page, "on node").all())).values()) == [1, 2, 2]

    def write_and_await_backup(node: int, minute: int) -> None:
        scenario.put(node, SPADE, "users/1", {"minute": minute, "@metadata": {"@collection": "Users"}})
        until(lambda: len(task_failover.backup_files(scenario)) > minute)

    expect(row(page, "first")).to_contain_text("active")
    until(is_even)
    check_accessibility(page, "tasks-full")
    until(lambda: task_failover.backup_files(scenario))
    lost = responsible(row(page, "Nightly"))
    left = lost % 3 + 1
    write_and_await_backup(lost, 1)

    me.enter(left, SPADE, "Tasks")
    for name in ("first", "second"):
        click(row(page, name), "Edit")
        page.get_by_label("Preferred node").select_option(TAGS[lost - 1])
        me.save_task()
    scenario.kill(lost)
    expect(row(page, f"on node {TAGS[lost - 1]}")).to_have_count(0)
    write_and_await_backup(left, 2)
    assert [file.kind for file in task_failover.backup_files(scenario)] == ["full", "incremental", "full"]
    until(lambda: [delivered["users/1"]["minute"] for delivered in seen] == [2, 2])
    with closing(sqlite3.connect(table, timeout=30)) as sql:
        until(lambda: sql.execute("SELECT Minute FROM Users").fetchall() == [(2,)])

    scenario.start(lost)
    for name in ("first", "second"):
        click(row(page, name), "Edit")
        page.get_by_label("Preferred node").select_option("Any")
        me.save_task()
    until(is_even)
    click(page, "Restore")
    press(row(page, "incremental").last, "Restore")
    confirm(page, "Restore")
    click(main(page), f"{SPADE}-restored")
    expect(me.show("users/1")).to_contain_text('"minute": 1')


def define_tasks(me: Person) -> str:
    """Define a backup, a replication, two subscriptions and an ETL task. Return the path of the ETL's SQLite file."""
    page, scenario = me.page, me.scenario
    menu(page, "Tasks")
    click(page, "Schedule a backup")
    fill(page, Name="Nightly", Folder=str(scenario.backups))
    page.get_by_label("Incremental backups, as a cron expression").fill(f"*/{task_failover.MINUTE_S} * * * * *")
    me.save_task()
    me.fill_replication(COPY, 1, 2, 3)
    me.save_task()
    for name in ("first", "second"):
        new_task(page, "Subscription")
        fill(page, Name=name)
        me.save_task()
    table = str(scenario.backups.with_name("report.db"))
    with closing(sqlite3.connect(table)) as sql:
        sql.execute("CREATE TABLE Users (Id TEXT, Minute)")
    new_task(page, "ETL to SQL")
    new_connection(page, Name="report", Connection_string=f"sqlite:///{table}")
    write(page, "Script", "loadToUsers({ Minute: this.minute })")
    me.save_task()
    return table


def work(me: Person, name: str) -> dict[str, Any]:
    """Start a worker. The result has the last delivered version of each document."""
    seen: dict[str, Any] = {}
    store = me.scenario.closers.enter_context(store_of(me.scenario, SPADE, 1, 2, 3))
    options = SubscriptionWorkerOptions(
        name, SubscriptionOpeningStrategy.WAIT_FOR_FREE, time_to_wait_before_connection_retry=timedelta(seconds=0.3)
    )
    worker = store.subscriptions.get_subscription_worker(options, dict)
    worker.run(lambda batch: seen.update({item.key: item.raw_result for item in batch.items}))
    me.scenario.closers.callback(worker.close)
    return seen

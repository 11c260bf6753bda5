"""An operator creates eight databases on five nodes in the Studio, and watches the start page while nodes fail.

`ci/scenarios studio` runs this file.
"""

import re

from playwright.sync_api import expect

from tests.studio.administering import node_row
from tests.studio.conftest import WAIT_MS, check_accessibility, click, press
from tests.studio.operator_session import Person, person, until  # noqa: F401  (a fixture)
from tests.system.scenarios.node_loss import NODES, serves_documents

BIG = [f"Big{number}" for number in range(5)]
DATABASES = [*BIG, "Small1", "Small2", "Spade"]


def test_the_garden_shed(person: Person) -> None:  # noqa: F811
    """All databases survive the loss of any one node. One that loses both of its nodes is shown as offline."""
    scenario, page = person.scenario, person.page

    def is_green(node: int, database: str) -> bool:
        roles = scenario.group(node, database)
        return not roles["Rehab"] and not roles["Promotable"]

    def recover(*lost: int) -> None:
        scenario.start(*lost)
        until(lambda: all(is_green(node, name) for node in NODES for name in DATABASES))
        expect(page.locator(".databases").get_by_text("does not respond")).to_have_count(0, timeout=2 * WAIT_MS)

    person.form_cluster(*NODES)
    for database in DATABASES[:-1]:
        person.create(database, factor=3 if database in BIG else 2)
    person.create("Spade", on="AB")
    click(person.card("Spade"), "Manage group")
    person.sees_group("A member, B member")
    press(node_row(page, "B"), "Move up")
    until(lambda: scenario.group(3, "Spade")["Member"] == ["B", "A"])

    for lost in NODES:
        person.open(other := lost % len(NODES) + 1)
        scenario.kill(lost)
        for database in DATABASES:
            until(lambda database=database, lost=lost: serves_documents(scenario, database, f"x/{lost}"))
        until(lambda other=other, lost=lost: scenario.cluster(other).get("Leader") not in (None, "", "ABCDE"[lost - 1]))
        person.create(f"Extra{lost}", on="ABCDE"[other - 1])
        recover(lost)

    person.open(3)
    scenario.kill(1, 2)
    spade = person.card("Spade")
    expect(spade).to_contain_text(re.compile("Spade is unavailable: it is only on node [AB], [AB]"))
    for tag in "AB":
        expect(spade).to_contain_text(f"{tag} does not respond", timeout=2 * WAIT_MS)
    check_accessibility(page, "databases-broken")
    for database in BIG:
        until(lambda database=database: serves_documents(scenario, database, "y/1"))
    person.create("ExtraThree", on="C")
    click(spade, "Spade")
    expect(page.get_by_role("main")).to_contain_text("Spade is unavailable")
    check_accessibility(page, "elsewhere")

    page.go_back()
    recover(1, 2)
    click(spade, "Open on node B")
    expect(page.locator("td.id")).to_have_count(len(NODES))
    for database in DATABASES:
        for tag in scenario.group(3, database)["Member"]:
            assert all(scenario.field("ABCDE".index(tag) + 1, database, f"x/{lost}", "n") == 1 for lost in NODES)

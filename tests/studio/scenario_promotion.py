"""An operator watches in the Studio how the nodes of a database group are promoted, demoted and rehabilitated.

`ci/scenarios studio` runs this file.
"""

import errno
import re
from pathlib import Path

from playwright.sync_api import expect

from tests.robustness.faults.tools import build_shim
from tests.studio.administering import main, menu, new_task, node_row, row
from tests.studio.conftest import check_accessibility, click, confirm, press
from tests.studio.operator_session import TAGS, Person, person, until  # noqa: F401  (a fixture)
from tests.system.scenarios.external_replication import fill

SPADE, FOUR = "Spade", "Four"
DOCUMENTS = 200_000


def test_promotion_demotion_rehabilitation(person: Person, tmp_path: Path) -> None:  # noqa: F811
    me, page, plan = person, person.page, tmp_path / "plan"
    me.scenario.environments[3] = {"LD_PRELOAD": str(build_shim(tmp_path)), "PYNORI_SHIM": str(plan)}
    me.form_cluster(1, 2, 3, 4, 5)
    growing(me)
    falling(me)
    two_up_one_rehab_one_promotable(me)
    full_disk(me, plan)

    me.open(TAGS.index(me.scenario.cluster(1)["Leader"]) + 1, "Cluster")
    click(page, "Supervisor")
    newest_first = ("C became a member", "C went into rehab", "all members are lost", "D went into rehab")
    earlier = ("B became a member", "B went into rehab", "C became a member")
    expect(page.get_by_role("region", name="Decisions")).to_contain_text(re.compile(".*".join(newest_first + earlier)))
    check_accessibility(page, "supervisor")


def pause(me: Person, node: str = "All nodes") -> None:
    press(me.page, "Pause replication")
    me.page.get_by_label("To and from").select_option(node)
    confirm(me.page, "Pause replication")
    expect(main(me.page)).to_contain_text("Replication is paused")


def growing(me: Person) -> None:
    """Add node C to a group, and see it stay promotable until its documents and indexes have caught up.

    Replication is paused at first, or C would be done before its index can be paused.
    """
    page, scenario = me.page, me.scenario
    me.create(SPADE, on="AB")
    indexes = [{"Name": name, "Maps": [f"from u in docs select new {{ {name} = u.n }}"]} for name in ("One", "Two")]
    scenario.ask(1, "PUT", f"/databases/{SPADE}/admin/indexes", {"Indexes": indexes})
    fill(scenario, 1, "users", DOCUMENTS)
    me.enter(1, SPADE, "Tasks")
    for name in ("first", "second", "third"):
        new_task(page, "Subscription")
        page.get_by_label("Name", exact=True).fill(name)
        me.save_task()
    menu(page, "Group")
    expect(node_row(page, "B")).to_contain_text("200,000 documents")
    pause(me)
    me.add_to_group("C")
    me.sees_group("A member, B member, C promotable")
    expect(node_row(page, "C")).to_contain_text(re.compile("0 documents.*Fed by node [AB]"))
    expect(node_row(page, "C")).not_to_contain_text("Tasks:")
    assert scenario.group(1, SPADE)["Member"] == ["A", "B"]

    me.enter(3, SPADE, "Indexes")
    press(row(page, "One"), "Pause")
    expect(row(page, "One")).to_contain_text("paused")
    menu(page, "Group")
    press(page, "Resume replication")
    expect(node_row(page, "C")).to_contain_text(re.compile("promotable.*indexes are still stale.*200,000 documents"))
    check_accessibility(page, "group-promotable")
    menu(page, "Indexes")
    press(row(page, "One"), "Resume")
    menu(page, "Group")
    me.sees_group("A member, B member, C member")
    expect(node_row(page, "C")).to_contain_text("Tasks:")


def falling(me: Person) -> None:
    """Freeze node B, which is demoted only once the suspended supervisor resumes, and promoted again when it thaws."""
    page, scenario = me.page, me.scenario
    me.open(1, "Cluster")
    click(page, "Supervisor")
    press(page, "Suspend")
    expect(main(page)).to_contain_text("suspended: no node")
    scenario.freeze(2)
    until(lambda: (scenario.cluster(1)["Status"]["B"]["SilentForMs"] or 0) > 8_000)
    me.group(1, SPADE)
    me.sees_group("A member, B member, C member")
    press(page, "Resume")
    me.sees_group("A member, C member, B rehab")
    expect(node_row(page, "B")).to_contain_text(re.compile("has not responded|has been unreachable"))
    expect(node_row(page, "B")).not_to_contain_text("Tasks:")
    fill(scenario, 1, "more", 10_000)
    scenario.thaw(2)
    me.sees_group("A member, C member, B member")
    assert scenario.ask(2, "GET", f"/databases/{SPADE}/stats")["CountOfDocuments"] == DOCUMENTS + 10_000


def two_up_one_rehab_one_promotable(me: Person) -> None:
    """Kill both members of a group. The node in rehabilitation must take over, and no write may be lost."""
    page, scenario = me.page, me.scenario
    me.create(FOUR, on="ABD")
    me.group(3, FOUR)
    scenario.put(1, FOUR, "early/1", {})
    until(lambda: scenario.get(4, FOUR, "early/1"))
    pause(me)
    scenario.kill(4)
    scenario.put(1, FOUR, "missed/1", {})
    scenario.put(2, FOUR, "missed/2", {})
    me.sees_group("A member, B member, D rehab")
    me.add_to_group("E")
    me.sees_group("A member, B member, E promotable, D rehab")
    check_accessibility(page, "group-broken")

    scenario.start(4)
    expect(node_row(page, "D")).to_contain_text("Now: it is catching up")
    scenario.kill(1, 2)
    me.sees_group("D member, .*")
    scenario.put(4, FOUR, "alone/1", {})
    scenario.start(1, 2)
    press(page, "Resume replication")
    me.sees_group("D member(, . member){3}")
    until(
        lambda: all(scenario.get(node, FOUR, id) for node in (1, 2, 4, 5) for id in ("missed/1", "missed/2", "alone/1"))
    )


def full_disk(me: Person, plan: Path) -> None:
    """Fill node C's disk for one database through the shim's `plan` file. Only that instance may be demoted."""
    page, scenario = me.page, me.scenario
    me.create("Other", on="AC")
    me.group(1, SPADE)
    me.sees_group("(. member, ){2}. member")
    plan.write_text(f"{errno.ENOSPC} 0 /{SPADE}/")
    scenario.put(1, SPADE, "last/1", {})
    me.sees_group(". member, . member, C rehab")
    expect(node_row(page, "C")).to_contain_text(re.compile("disk is full|No space left"))
    assert "C" in scenario.group(1, "Other")["Member"]
    plan.unlink()
    me.sees_group(". member, . member, C member")

"""Tests the supervisor's decisions about a database group, with tables of situations and with random reports.

Nodes are named by one-letter tags. A row of a table has a name, the group, what the leader knows of each node, the
expected decisions, and the resulting group as "Members/Promotables/Rehabs".
"""

from __future__ import annotations

import math
import random
from typing import Any

import pytest

from pynori import limits
from pynori.cluster.membership.swim_types import Liveness, Sight
from pynori.cluster.model import change_vectors
from pynori.cluster.model import database_topology as dt
from pynori.cluster.supervision.reports import (
    FAILED,
    FULL,
    OPEN,
    OPENING,
    InstanceReport,
    NodeHealth,
    NodeReport,
    Sender,
)
from pynori.cluster.supervision.supervisor import BEHIND, Change, Periods, decide
from pynori.errors import InvalidArgument

# A silent node is rotated after 5 seconds, demoted after 60, and replaced after 900.
PERIODS = Periods(5_000, 60_000, 900_000, takeover_ms=math.inf)
NOW = 2_000_000.0


def group(members: str, promotables: str = "", rehabs: str = "", factor: int = 0, **fields: Any) -> dt.Topology:
    """Return the topology of a group. Each of the three roles is given as a string of tags."""
    topology = dt.new(list(members), ("g", "t"), bool(fields.pop("dynamic", False)))
    count = factor or len(members + promotables + rehabs)
    roles = {"Promotables": list(promotables), "Rehabs": list(rehabs)}
    return dt.Topology({**topology.stored, **roles, "ReplicationFactor": count, **fields})


def node(
    silent_s: float = 0.1, state: str = OPEN, vector: str = "", before: str | None = None, stale: int = 0,
    since_s: float = 1_000, stamp: int = 0, sight: Sight | None = None, name: str = "db",
) -> NodeHealth:  # fmt: skip
    """Return what the leader knows of a node that has sent three reports about the database `name`.

    The first report came `since_s` ago, and the last `silent_s` ago. The last one has the change vector `vector`,
    and the earlier ones `before` if that is given. `stale` counts stale indexes, and `sight` is what gossip says of
    the node.
    """
    health = NodeHealth(NOW - silent_s * 1_000)
    reason = "why" if state in (FAILED, FULL) else ""
    for number, text in enumerate((before or vector, before or vector, vector)):
        report = InstanceReport("g", state, reason, text, 0, stamp, stale)
        at_ms = NOW - (silent_s if number else since_s) * 1_000
        health.take(NodeReport("", not number, 0, 0, {name: report}, []), at_ms)
    health.sight = sight
    return health


def alive(answered_s: float = 0.5, fresh: bool = True, state: Liveness = Liveness.ALIVE, by: str = "B") -> Sight:
    """Return gossip by which a node last responded `answered_s` ago.

    The nodes `by` reach it if it is alive, else miss it.
    """
    reached, missed = ((*by,), ()) if state is Liveness.ALIVE else ((), (*by,))
    return Sight(state, 0.0, 0, NOW - answered_s * 1_000, fresh, reached, missed, None)


def decided(topology: dt.Topology, nodes: dict[str, NodeHealth]) -> Change | None:
    """Return the supervisor's change for this one group, or None."""
    changes = decide({"db": topology}, nodes, NOW, PERIODS)
    return changes[0] if changes else None


def shape(topology: dt.Topology) -> str:
    return "/".join("".join(topology.stored[field]) for field in ("Members", "Promotables", "Rehabs"))


GONE, LATE = node(silent_s=61), node(silent_s=6)
A3, B3, AB = "A:3-a", "B:3-b", "A:3-a, B:3-b"

# name, topology, nodes, expected kinds and tags, expected members/promotables/rehabs
TABLE: list[tuple[str, dt.Topology, dict[str, NodeHealth], str, str]] = [
    ("all is well", group("ABC"), {"A": node(), "B": node(), "C": node()}, "", "ABC//"),
    ("one is late, and not the first", group("ABC"), {"A": node(), "B": LATE, "C": node()}, "", "ABC//"),
    ("the first is late", group("ABC"), {"A": LATE, "B": node(), "C": node()}, "Rotate A", "BCA//"),
    ("the first is a little late", group("AB"), {"A": node(silent_s=4), "B": node()}, "", "AB//"),
    ("the first is gone", group("ABC"), {"A": GONE, "B": node(), "C": node()}, "Demote A", "BC//A"),
    ("another one is gone", group("ABC"), {"A": node(), "B": GONE, "C": node()}, "Demote B", "AC//B"),
    ("two are gone", group("ABC"), {"A": GONE, "B": node(), "C": GONE}, "Demote A, Demote C", "B//AC"),
    ("all are gone", group("AB"), {"A": GONE, "B": GONE}, "", "AB//"),
    ("one is gone, the other one late", group("AB"), {"A": GONE, "B": LATE}, "", "AB//"),
    ("the last one is gone", group("A"), {"A": GONE}, "", "A//"),
    ("a node left the cluster", group("AB"), {"B": node()}, "Demote A", "B//A"),
    ("one cannot be opened", group("AB"), {"A": node(state=FAILED), "B": node()}, "Demote A", "B//A"),
    ("one cannot be opened since now", group("AB"), {"A": node(state=FAILED, since_s=2), "B": node()}, "", "AB//"),
    ("one is being opened", group("AB"), {"A": node(state=OPENING), "B": node()}, "", "AB//"),
    ("a disk is full", group("AB"), {"A": node(), "B": node(state=FULL)}, "Demote B", "A//B"),
    ("all disks are full", group("AB"), {"A": node(state=FULL), "B": node(state=FULL)}, "", "AB//"),
    ("a newcomer has all", group("A", "B"), {"A": node(vector=A3), "B": node(vector=A3)}, "Promote B", "AB//"),
    (
        "a newcomer has all that a mentor with a full disk has",
        group("A", "B"), {"A": node(vector=A3, state=FULL), "B": node(vector=A3)}, "Promote B", "AB//",
    ),
    ("a newcomer lacks something", group("A", "B"), {"A": node(vector=A3), "B": node()}, "Status B", "A/B/"),
    (
        "a mentor is written to all the time",
        group("A", "B"), {"A": node(vector="A:9-a", before=A3), "B": node(vector="A:4-a")}, "Promote B", "AB//",
    ),
    (
        "a newcomer has had it only since its last frame",
        group("A", "B"), {"A": node(vector=A3), "B": node(vector=A3, before="A:2-a")}, "Status B", "A/B/",
    ),
    (
        "a repaired instance has not reported since it was deleted",
        group("A", "B", Stamp={"Index": 9}), {"A": node(vector=A3, stamp=9), "B": node(vector=A3, stamp=7)},
        "Status B", "A/B/",
    ),
    (
        "a repaired instance is empty, and its earlier frames are those of the deleted one",
        group("A", "B", Stamp={"Index": 9}), {"A": node(vector=A3, stamp=9), "B": node(before=A3, stamp=9)},
        "Status B", "A/B/",
    ),
    (
        "a newcomer has what its mentor has, but not what another member has",
        group("AC", "B", PredefinedMentors={"B": "A"}),
        {"A": node(vector=A3), "B": node(vector=A3), "C": node(vector=AB)}, "Status B", "AC/B/",
    ),
    (
        "a newcomer has the data, and indexes to read them",
        group("A", "B"), {"A": node(vector=A3), "B": node(vector=A3, stale=1)}, "Status B", "A/B/",
    ),
    (
        "a newcomer whose status is known",
        group("A", "B", PromotablesStatus={"B": "IndexNotUpToDate"}),
        {"A": node(vector=A3), "B": node(vector=A3, stale=1)}, "", "A/B/",
    ),
    ("a mentor is late", group("A", "B"), {"A": node(silent_s=3), "B": node()}, "Status B", "A/B/"),
    ("a rehab is back, not caught up", group("A", "", "B"), {"A": node(vector=A3), "B": node()}, "Status B", "A//B"),
    ("a rehab has caught up", group("AC", "", "B"), {"A": node(), "B": node(), "C": node()}, "Promote B", "ACB//"),
    ("a rehab cannot be opened", group("A", "", "B"), {"A": node(), "B": node(state=FAILED)}, "Status B", "A//B"),
    ("members are gone, a rehab is not", group("A", "", "B"), {"A": GONE, "B": node()}, "Promote B, Demote A", "B//A"),
    ("a member is only late", group("A", "", "B", PromotablesStatus={"B": "WaitingForMentor"}),
     {"A": LATE, "B": node()}, "", "A//B"),
    ("a newcomer is no rehab", group("A", "B", PromotablesStatus={"B": "WaitingForMentor"}),
     {"A": GONE, "B": node()}, "", "A/B/"),
    (
        "of two rehabs the one that has more",
        group("A", "", "BC", PromotablesStatus={"B": "WaitingForMentor", "C": "WaitingForMentor"}),
        {"A": GONE, "B": node(vector=AB), "C": node(vector=A3)}, "Promote B, Demote A", "B//CA",
    ),
    (
        "a fixed order is restored",
        group("BA", PriorityOrder=["A", "B"]), {"A": node(), "B": node()}, "Reorder A", "AB//",
    ),
    (
        "a fixed order waits for all",
        group("BA", PriorityOrder=["A", "B"]), {"A": node(silent_s=4), "B": node()}, "", "BA//",
    ),
]  # fmt: skip


LONG_GONE = {"A": node(silent_s=61, sight=alive()), "B": node()}
# In these situations the leader hears nothing from node A, and gossip has an opinion about it.
UNHEARD: list[tuple[str, dt.Topology, dict[str, NodeHealth], str, str]] = [
    ("the first is late, and others reach it", group("AB"),
     {"A": node(silent_s=6, sight=alive()), "B": node()}, "", "AB//"),
    ("one is gone for the leader alone", group("AB"), LONG_GONE, "", "AB//"),
    ("the others have not been asked yet", group("AB"),
     {"A": node(silent_s=6, sight=alive(6, by="")), "B": node()}, "", "AB//"),
    ("only the leader suspects it", group("AB"),
     {"A": node(silent_s=6, sight=alive(6, False, Liveness.SUSPECT, "")), "B": node()}, "", "AB//"),
    ("another node misses it too", group("AB"),
     {"A": node(silent_s=6, sight=alive(6, False, Liveness.SUSPECT)), "B": node()}, "Rotate A", "BA//"),
    ("one probe through the others is lost", group("AB"),
     {"A": node(silent_s=61, sight=alive(2, True, Liveness.SUSPECT, "")), "B": node()}, "", "AB//"),
    ("its life is no news", group("AB"), {"A": node(silent_s=61, sight=alive(60.5)), "B": node()}, "Demote A", "B//A"),
    ("its life was long ago", group("AB"), {"A": node(silent_s=61, sight=alive(20, False)), "B": node()},
     "Demote A", "B//A"),
    ("somebody suspects it", group("AB"),
     {"A": node(silent_s=61, sight=alive(state=Liveness.SUSPECT)), "B": node()}, "Demote A", "B//A"),
    ("others have lost it too", group("AB"),
     {"A": node(silent_s=61, sight=alive(30, False, Liveness.FAILED)), "B": node()}, "Demote A", "B//A"),
    ("others have lost it too, and it is not yet time", group("AB"),
     {"A": node(silent_s=4.9, sight=alive(30, False, Liveness.FAILED)), "B": node()}, "", "AB//"),
    ("it had told that its disk is full", group("AB"),
     {"A": node(silent_s=61, state=FULL, sight=alive()), "B": node()}, "Demote A", "B//A"),
    ("a new leader has never heard of it", group("AB"),
     {"A": NodeHealth(NOW - 61_000, sight=alive()), "B": node()}, "", "AB//"),
    ("not for ever", group("AB"), {"A": node(silent_s=901, sight=alive()), "B": node()}, "Demote A", "B//A"),
    ("a member that only others reach keeps a rehab waiting",
     group("A", "", "B", PromotablesStatus={"B": "WaitingForMentor"}), LONG_GONE, "", "A//B"),
    ("no copy elsewhere before its time", group("AB", dynamic=True), {**LONG_GONE, "C": node()}, "", "AB//"),
    ("after its time a copy elsewhere", group("AB", dynamic=True),
     {"A": node(silent_s=901, sight=alive()), "B": node(), "C": node()}, "Demote A, Add C", "B/C/A"),
]  # fmt: skip

COLUMNS = ("topology", "nodes", "kinds", "after")


@pytest.mark.parametrize(COLUMNS, [row[1:] for row in TABLE], ids=[row[0] for row in TABLE])
def test_situations(topology: dt.Topology, nodes: dict[str, NodeHealth], kinds: str, after: str) -> None:
    """In each situation what is decided, about whom, and what becomes of the group."""
    change = decided(topology, nodes)
    if not kinds:
        assert change is None
        return
    assert change is not None and all(decision.reason for decision in change.decisions)
    # Status updates accompany other decisions, so they are compared only where the row expects one.
    actual = [
        f"{decision.kind} {decision.tag}"
        for decision in change.decisions
        if decision.kind != "Status" or "Status" in kinds
    ]
    assert ", ".join(actual) == kinds
    assert shape(change.topology) == after and change.expected_index == topology.stamp
    assert set(change.topology.added) == set(change.topology.instances) - set(topology.instances)


AWAY = node(silent_s=901)
RETIRED_B = group("AC", "", "B", factor=2, dynamic=True, PromotablesStatus={"B": dt.RETIRED})
SURPLUS_C = group("AB", "C", factor=2, dynamic=True)
LEAVING_C = dt.leave(SURPLUS_C, "C", keeps_files=False, shrinks=False)
# These situations concern groups whose instances are replaced or moved.
DYNAMIC: list[tuple[str, dt.Topology, dict[str, NodeHealth], str, str]] = [
    ("not long enough", group("A", "", "B", dynamic=True, PromotablesStatus={"B": "NotResponding"}),
     {"A": node(), "B": GONE, "C": node()}, "", "A//B"),
    ("another one takes the place", group("A", "", "B", dynamic=True, PromotablesStatus={"B": "NotResponding"}),
     {"A": node(), "B": AWAY, "C": node(), "D": LATE}, "Add C", "A/C/B"),
    ("not where groups stay", group("A", "", "B", PromotablesStatus={"B": "NotResponding"}),
     {"A": node(), "B": AWAY, "C": node()}, "", "A//B"),
    ("one at a time",
     group("A", "C", "B", factor=2, dynamic=True, PromotablesStatus=dict.fromkeys("BC", "NotResponding")),
     {"A": node(), "B": AWAY, "C": LATE, "D": node()}, "", "A/C/B"),
    ("the first one back ends the other's start", group("A", "C", "B", factor=2, dynamic=True),
     {"A": node(vector=A3), "B": node(vector=A3), "C": node()}, "Promote B, Retire C", "AB/C/"),
    ("a new one that is silent is only retired", SURPLUS_C,
     {"A": node(), "B": node(), "C": LATE}, "Retire C", "AB/C/"),
    ("a new one that cannot be read is only retired", SURPLUS_C,
     {"A": node(), "B": node(), "C": node(state=FAILED)}, "Retire C", "AB/C/"),
    ("a new one with a full disk is only retired", SURPLUS_C,
     {"A": node(), "B": node(), "C": node(state=FULL)}, "Retire C", "AB/C/"),
    ("a retired new one that is away stays", LEAVING_C, {"A": node(), "B": node(), "C": AWAY}, "", "AB/C/"),
    ("a retired new one that cannot be read stays", LEAVING_C,
     {"A": node(), "B": node(), "C": node(state=FAILED)}, "", "AB/C/"),
    ("a retired new one has not handed over", LEAVING_C,
     {"A": node(), "B": node(), "C": node(vector="C:1-c")}, "", "AB/C/"),
    ("a retired new one has handed over", LEAVING_C,
     {"A": node(vector="C:1-c"), "B": node(), "C": node(vector="C:1-c")}, "Delete C", "AB//"),
    ("the source of a move is needed again", group("A", "", "B", factor=2, PromotablesStatus={"B": dt.RETIRED}),
     {"A": node(), "B": node()}, "Recall B", "A//B"),
    ("one too many is retired", group("ACB", factor=2, dynamic=True),
     {"A": node(), "B": node(), "C": node()}, "Retire B", "AC//B"),
    ("who is away is not deleted", group("AC", "", "B", factor=2, dynamic=True,
     PromotablesStatus={"B": "NotResponding"}), {"A": node(), "B": AWAY, "C": node()}, "", "AC//B"),
    ("a retired one has not handed over", RETIRED_B,
     {"A": node(vector=AB), "B": node(vector=B3), "C": node(vector=A3)}, "", "AC//B"),
    ("a retired one has handed over", RETIRED_B,
     {"A": node(vector=AB), "B": node(vector=B3), "C": node(vector=AB)}, "Delete B", "AC//"),
    ("somebody does not know of it yet",
     dt.stamped(RETIRED_B, 9),
     {"A": node(vector=AB, stamp=9), "B": node(vector=B3, stamp=8), "C": node(vector=AB, stamp=9)}, "", "AC//B"),
    ("a retired one is needed again", group("A", "", "CB", factor=2, dynamic=True,
     PromotablesStatus={"B": dt.RETIRED, "C": "NotResponding"}), {"A": node(), "B": node(), "C": AWAY},
     "Recall B", "A//CB"),
]  # fmt: skip


@pytest.mark.parametrize(COLUMNS, [row[1:] for row in UNHEARD], ids=[row[0] for row in UNHEARD])
def test_nodes_that_others_reach(topology: dt.Topology, nodes: dict[str, NodeHealth], kinds: str, after: str) -> None:
    """A node that only the leader cannot reach keeps its role for a time, unless other evidence is against it."""
    test_situations(topology, nodes, kinds, after)


@pytest.mark.parametrize(
    ("sight", "words"),
    [
        (None, "61.0 s"),
        (alive(30, False, Liveness.FAILED, "BC"), "61.0 s; B and C cannot reach it either"),
        (alive(30, False, Liveness.FAILED, "BCD"), "61.0 s; B, C and D cannot reach it either"),
        (alive(30, False, Liveness.FAILED, ""), "61.0 s"),
        (alive(60.5, True), "61.0 s; B reaches it"),
    ],
)
def test_reasons_name_the_evidence(sight: Sight | None, words: str) -> None:
    """How long a node was silent, and what others know of it, is told with the decision."""
    change = decided(group("BA"), {"A": node(silent_s=61, sight=sight), "B": node()})
    assert change is not None and change.decisions[0].reason == f"its node has not responded for {words}"


@pytest.mark.parametrize(COLUMNS, [row[1:] for row in DYNAMIC], ids=[row[0] for row in DYNAMIC])
def test_groups_that_move(topology: dt.Topology, nodes: dict[str, NodeHealth], kinds: str, after: str) -> None:
    """A node that stays away is replaced; one too many goes when it has handed over what it alone had."""
    test_situations(topology, nodes, kinds, after)


def test_what_may_go_with_a_deleted_instance() -> None:
    """A deletion carries the change vector that all Members have, so the node can keep files that hold more."""
    topology = RETIRED_B
    nodes = {"A": node(vector="A:9-a, B:3-b"), "B": node(vector=B3), "C": node(vector="A:7-a, B:4-b")}
    change = decided(topology, nodes)
    assert change is not None and change_vectors.read(change.deleted["B"]) == {"a": 7, "b": 3}


@pytest.mark.parametrize("seed", range(40))
def test_any_reports(seed: int) -> None:
    """For any reports, a group keeps a Member, the decisions soon end, and no decision undoes another."""
    chance = random.Random(seed)
    topology = group("ABC", dynamic=chance.random() < 0.5)
    texts = ["", A3, B3, AB, "A:9-a, C:2-c", "nonsense"]
    for _ in range(60):
        nodes = {
            tag: node(
                chance.choice([0.1, 0.1, 0.1, 3, 6, 61, 901]), chance.choice([OPEN, OPEN, OPEN, FAILED, FULL, OPENING]),
                chance.choice(texts), chance.choice(texts), chance.choice([0, 0, 1]), chance.choice([1, 10, 1_000]),
                sight=chance.choice([None, alive(), alive(50, False), alive(50, False, Liveness.FAILED)]),
            )
            for tag in "ABCDE"
        }  # fmt: skip
        kinds_by_tag: dict[str, set[str]] = {}
        for _ in range(12):
            change = decided(topology, nodes)
            if change is None:
                break
            for tag in set(topology.instances) - set(change.topology.instances):
                assert topology.is_retired(tag), "an instance was deleted while it took writes"
                assert NOW - nodes[tag].seen_ms <= limits.REPORT_FRESH_MS, "a silent instance was deleted"
            topology = change.topology
            assert topology.members, "a group without a Member"
            assert len(set(topology.instances)) == len(topology.instances)
            for decision in change.decisions:
                kinds_by_tag.setdefault(decision.tag, set()).add(decision.kind)
        else:
            raise AssertionError(f"it does not come to rest: {topology}")
        for kinds in kinds_by_tag.values():
            assert not {"Promote", "Demote"} <= kinds and not {"Retire", "Recall"} <= kinds
            assert not {"Add", "Delete"} <= kinds


def test_frames_tell_what_has_changed() -> None:
    """A node reports all its instances and then only changes, a bounded number per frame, and starves none."""
    sender = Sender()
    instances = {f"db{number}": InstanceReport("g", OPEN, "", f"A:{number}-a") for number in range(10)}
    first = sender.frame("A", (1, 2), instances, 4)
    assert first.is_first and len(first.instances) == 4
    rest = [sender.frame("A", (1, 2), instances, 4) for _ in range(3)]
    assert [len(report.instances) for report in rest] == [4, 2, 0] and not any(report.is_first for report in rest)
    changed = {**instances, "db3": InstanceReport("g", FAILED, "why")}
    del changed["db4"]
    last = sender.frame("A", (1, 2), changed, 4)
    assert list(last.instances) == ["db3"] and last.gone == ["db4"]
    health = NodeHealth(0.0)
    for number, frame in enumerate([first, *rest, last]):
        health.take(frame, number)
    assert len(health.instances) == 9 and health.instances["db3"].since_ms == 4 and health.seen_ms == 4
    db3, db5 = health.instances["db3"], health.instances["db5"]
    assert [health.earlier_vector(db3, back) for back in (0, 1, 4, 5)] == ["", "A:3-a", "A:3-a", None]
    assert [health.earlier_vector(db5, back) for back in (0, 3, 4)] == ["A:5-a", "A:5-a", None]
    busy = {f"db{number}": InstanceReport("g", OPEN, "", "A:99-a") for number in range(10)}
    reported = [name for _ in range(3) for name in sender.frame("A", (1, 2), busy, 4).instances]
    assert sorted(reported) == sorted(busy), "those that were told of longest ago come first"


def test_vectors() -> None:
    """Vectors are compared by ids, an entry that is missing counts nothing, and nonsense is refused."""
    assert change_vectors.covers(change_vectors.read(AB), change_vectors.read(A3)) and not change_vectors.covers(
        change_vectors.read(A3), change_vectors.read(AB)
    )
    assert change_vectors.covers(change_vectors.read("X:3-a"), change_vectors.read(A3)) and change_vectors.covers(
        {}, change_vectors.read("")
    )
    assert change_vectors.common([]) == {} and change_vectors.common([{"a": 2, "b": 1}, {"a": 1}]) == {"a": 1}
    assert change_vectors.read(change_vectors.write({"a": 2, "b": 1})) == {"a": 2, "b": 1}
    for text in ("A", "A:x-b", "A:1", ":1-b", "A:1-b,,"):
        with pytest.raises(InvalidArgument):
            change_vectors.read(text)


def test_a_dead_surplus_does_not_stand_in_for_a_lost_member() -> None:
    topology = dt.leave(group("AB", "C", factor=2, dynamic=True), "C", keeps_files=False, shrinks=False)
    lost = node(silent_s=1_000)
    change = decided(topology, {"A": node(), "B": lost, "C": lost, "D": node()})
    assert change is not None and "D" in change.topology.promotables


@pytest.mark.parametrize(
    ("name", "factor", "status", "members"),
    [
        ("db$0", 1, dt.RETIRED, ["A"]),
        ("db$0", 1, dt.WAITING, ["B"]),
        ("db$0", 2, dt.RETIRED, ["B"]),
        ("db", 1, dt.RETIRED, ["B"]),
    ],
)
def test_a_shard_with_one_copy_does_not_return_to_the_node_that_it_has_left(
    name: str, factor: int, status: str, members: list[str]
) -> None:
    """Its only Member is lost, and it waits for that. Any other group calls its Rehab back."""
    topology = group("A", "", "B", factor=factor, PromotablesStatus={"B": status})
    nodes = {"A": node(silent_s=61, name=name), "B": node(name=name)}
    changes = decide({name: topology}, nodes, NOW, PERIODS)
    after = changes[0].topology if changes else topology
    assert after.members == members


@pytest.mark.parametrize("silent_s", [0.1, 61])
def test_an_instance_becomes_a_member_only_if_its_node_votes(silent_s: float) -> None:
    topologies = {"db": group("A", "", "B")}
    nodes = {"A": node(silent_s, vector=A3), "B": node(vector=A3)}
    [waiting] = decide(topologies, nodes, NOW, PERIODS, lacks_vote=lambda name, tag: tag == "B")
    assert "B" not in waiting.topology.members
    [promoted] = decide(topologies, nodes, NOW, PERIODS)
    assert "B" in promoted.topology.members


def test_an_instance_that_needs_a_copy_is_no_member_even_if_its_mentor_has_reported_nothing() -> None:
    newcomer = NodeHealth(NOW)
    for number in range(3):
        report = InstanceReport("g", OPEN, "it needs a copy of another instance")
        newcomer.take(NodeReport("", not number, 0, 0, {"db": report}, []), NOW)
    change = decided(group("A", "B"), {"A": node(), "B": newcomer})
    assert change is not None
    assert (shape(change.topology), change.topology.statuses) == ("A/B/", {"B": BEHIND})

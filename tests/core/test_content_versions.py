"""A change of a document's extensions merges with a concurrent change of its content: it never wins or conflicts."""

import itertools
import json
import random
from collections.abc import Iterator
from contextlib import suppress

import pytest
from pynori_core.base import ConflictError, InvalidArgument, VersionError
from pynori_core.documents import DocumentSnapshot, outgoing

from pynori.documents.attachments import delete_attachment
from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.revisions import RevisionRule, RevisionRules, force_revision, history, is_deletion
from pynori.documents.series.commands import SeriesChange
from pynori.replication.conflicts import ConflictRules, ordered, script_input, winner
from tests.core.carrying import any_command, append, attach, increment
from tests.core.instance import Instance, meet
from tests.core.stripped_frames import without_content_versions
from tests.core.test_extensions import purge

LATEST = ConflictRules(to_latest=True)
CHANGES = {
    "counter": increment("i", "views"),
    "attachment": attach("i", "scan", b"small"),
    "series": append("i", "heat", 1),
    "no counter": counter_command("i", [(CounterAction.DELETE, "old", 0)]),
    "no attachment": delete_attachment("i", "old"),
    "no series": SeriesChange("i", "old").delete(0, 9).command(),
    "forced revision": force_revision("i"),
}


@pytest.fixture
def group() -> Iterator[list[Instance]]:
    """Three instances with an open invoice."""
    instances = [Instance(tag) for tag in "ABC"]
    instances[0].put("i", state="open")
    instances[0].run(increment("i", "old"), attach("i", "old", b"small"), append("i", "old", 1))
    meet(*instances)
    yield instances
    for one in instances:
        one.close()


def agreed_state(group: list[Instance]) -> str | None:
    meet(*group)
    assert not any(one.versions("i") for one in group)
    first, *others = (one.get("i") for one in group)
    assert others == [first] * len(others)
    return first and first["state"]


def resolve(one: Instance, rules: ConflictRules = LATEST) -> None:
    if versions := ordered(one.versions("i")):
        won = winner(rules, versions)
        assert won is not None
        one.resolve("i", won.json and json.loads(won.json), [each.change_vector for each in versions])


@pytest.mark.parametrize("deletes", [False, True], ids=["edit", "deletion"])
@pytest.mark.parametrize("change", CHANGES)
def test_the_content_stays(group: list[Instance], change: str, deletes: bool) -> None:
    """The later change of extensions at A, and another at C, meet what B did to the content."""
    a, b, c = group
    b.delete("i") if deletes else b.put("i", state="paid")
    a.run(CHANGES[change])
    c.run(increment("i", "likes"))
    assert agreed_state(group) == (None if deletes else "paid")
    assert deletes or "likes" in b.get("i")["@metadata"]["@counters"]


def test_an_edit_behind_a_change_of_extensions_still_conflicts(group: list[Instance]) -> None:
    """And the rules judge the edits: the counter makes A's edit neither the latest nor C's."""
    a, b, c = group
    written = a.put("i", state="early")
    b.put("i", state="late")
    c.pull(a)
    c.run(increment("i", "views"))
    meet(*group)
    versions = ordered(a.versions("i"))
    assert [json.loads(script_input(each))["state"] for each in versions] == ["early", "late"]
    assert json.loads(script_input(versions[0]))["@metadata"]["@change-vector"] == written
    assert winner(ConflictRules(authoritative_node="A"), versions) is versions[0]
    resolve(a)
    assert agreed_state(group) == "late"


def test_an_edit_does_not_conflict_with_a_merge(group: list[Instance]) -> None:
    """B writes again, also after a deletion, before it hears that A has merged its first write."""
    a, b, _ = group
    a.run(increment("i", "views"))
    b.delete("i")
    a.pull(b)
    b.put("i", state="again")
    assert agreed_state(group) == "again"


def test_a_cluster_wide_transaction_wins_with_its_extensions(group: list[Instance]) -> None:
    a, b, _ = group
    b.put("i", state="plain")
    a.cluster_put("i", 1, state="agreed")
    a.run(increment("i", "views"))
    assert agreed_state(group) == "agreed"


def test_a_change_of_extensions_does_not_let_a_cluster_wide_transaction_win_over_a_later_write(group) -> None:
    a, b, _ = group
    a.cluster_put("i", 1, state="agreed")
    b.put("i", state="plain")
    a.run(increment("i", "views"))
    meet(*group)
    assert [len(instance.versions("i")) for instance in group] == [2] * len(group)


def test_a_late_change_does_not_bring_a_purged_document_back(group: list[Instance]) -> None:
    a, b, _ = group
    a.run(increment("i", "views"))
    b.delete("i")
    purge(b)
    b.pull(a)
    assert b.get("i") is None


@pytest.mark.parametrize("deletes", [False, True], ids=["edit", "deletion"])
def test_the_history_ends_with_the_content_that_stays(group: list[Instance], deletes: bool) -> None:
    a, b, _ = group
    for one in group:
        one.run(RevisionRules(RevisionRule()).command())
    b.delete("i") if deletes else b.put("i", state="paid")
    a.run(attach("i", "scan", b"small"))
    a.run(attach("i", "copy", b"small"))
    assert agreed_state(group) == (None if deletes else "paid")
    for one in group:
        snapshot = DocumentSnapshot(one.store)
        newest = next(history(snapshot, "i"))
        assert is_deletion(newest) if deletes else newest.change_vector == a.get("i")["@metadata"]["@change-vector"]
        snapshot.close()


def test_a_merge_beats_what_was_resolved_without_content_versions(group: list[Instance]) -> None:
    """B lacks the content version, as in stored data. It sees a conflict, and takes the latest version."""
    a, b, _ = group
    b.put("i", state="paid")
    a.run(increment("i", "views"))
    old = outgoing(a.store, 0, b.vector, 100, 1 << 20)
    a.pull(b)
    b.apply(without_content_versions(old.frame), old.vector)
    resolve(b)
    assert b.get("i")["state"] == "open" and agreed_state(group) == "paid"


def test_frames_are_checked(group: list[Instance]) -> None:
    """A content version needs version 3, and no flipped bit in one leaves a row that the check refuses."""
    a, b, _ = group
    a.run(increment("i", "views"))
    frame = a.outgoing(0, b.vector).frame
    with pytest.raises(InvalidArgument):
        b.apply(frame[:3] + b"\2" + frame[4:])
    for offset in range(len(frame)):
        with suppress(InvalidArgument, VersionError):
            b.apply(frame[:offset] + bytes([frame[offset] ^ 1 << offset % 8]) + frame[offset + 1 :])


@pytest.mark.parametrize("seed", [*range(30), 461, 471, 537, 565, 601, 647])
def test_one_editor_never_meets_a_conflict(group: list[Instance], seed: int) -> None:
    """Only B writes the content; all change extensions and hear parts of each other's streams."""
    dice, positions, state = random.Random(seed), {}, "open"
    for one in group[: 3 * (seed % 2)]:
        one.run(RevisionRules(RevisionRule()).command())
    for step, act in enumerate(dice.choices(("put", "delete", "carry", "hear"), (3, 1, 8, 8), k=100)):
        one, other = dice.sample(group, 2)
        if act == "put":
            group[1].put("i", state=(state := str(step)))
        elif act == "delete":
            group[1].delete("i")
            state = None
        elif act == "carry":
            with suppress(InvalidArgument, ConflictError):  # there is no document
                one.run(any_command(dice, "i"))
        else:
            sent = other.outgoing(positions.get((one, other), 0), one.vector, dice.choice((1, 3, 1000)))
            one.apply(sent.frame, sent.vector if sent.ended else "")
            positions[one, other] = sent.last_etag
            assert not one.versions("i")
    for one, other in itertools.permutations(group, 2):
        one.pull(other)
    assert agreed_state(group) == state

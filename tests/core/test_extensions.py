"""Tests what attachments, counters, time series and revisions have in common in the engine.

An `Instance` is one copy of a database. A frame is a batch of replicated items, and `meet` replicates between
instances.
"""

import itertools
import random
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path

import pytest
from pynori_core.base import ConflictError, InvalidArgument, VersionError
from pynori_core.documents import Batch, DocumentReader, DocumentSnapshot, DocumentStore, outgoing
from pynori_core.storage import Env
from pynori_core.tools import Compaction, check_documents
from pynori_core.writer import DocumentWriter

from pynori.documents.extension_check import check_extensions
from pynori.documents.kinds import Kind
from pynori.documents.revision_upkeep import _add_revert
from pynori.documents.revisions import RevisionRule, RevisionRules, delete_revisions, history
from pynori.limits import CHANNEL_FRAME_SIZE_BYTES_MAX
from tests.core.carrying import any_command, batch_with, increment, one_of_each, rows_of, values_of
from tests.core.instance import Instance, meet

KEEP_ALL = RevisionRules(RevisionRule()).command()


@pytest.fixture
def a() -> Iterator[Instance]:
    with closing(Instance("A")) as instance:
        yield instance


@pytest.fixture
def b() -> Iterator[Instance]:
    with closing(Instance("B")) as instance:
        yield instance


def values(instance: Instance) -> dict[str, object]:
    """Return the extensions of an instance by keys such as "COUNTER x"."""
    return values_of(DocumentSnapshot(instance.store))


def purge(instance: Instance) -> None:
    """Purge all tombstones. A put comes first, because the item with the newest etag is never purged."""
    batch = Batch()
    batch.put("last", b"{}")
    batch.purge_tombstones(1 << 60, 1000)
    instance.writer.execute(batch)


def test_lists_stay_through_puts_and_go_with_the_document(a: Instance) -> None:
    """A put neither drops nor forges a list; a deletion ends all but revisions, and a purge drops what it left."""
    a.put("Users/1", "Users")
    a.run(*one_of_each("users/1"))
    a.put("Users/1", **{"n": 2, "@metadata": {"@collection": "Users", "@counters": ["forged"]}})
    metadata = a.get("users/1")["@metadata"]
    assert (metadata["@counters"], metadata["@timeseries"], len(metadata["@attachments"])) == (["Likes"], ["Heat"], 1)
    assert metadata["@flags"] == "HasRevisions, HasAttachments, HasCounters, HasTimeSeries"
    assert DocumentReader(a.store).list_by_prefix("").count(b'"@id"') == len(a.items()) == 1
    a.delete("users/1")
    a.put("Users/1", "Users")
    assert a.get("users/1")["@metadata"]["@flags"] == "HasRevisions"
    purge(a)
    assert {row[0] for row in rows_of(a.store)} == {"REVISION", "CONTENT", "NOTE"}


def test_walks_keep_to_their_id_and_their_range(a: Instance) -> None:
    """Prefix, first, last and direction select as a sorted list would, also beside an id that begins alike."""
    names = [b"a", b"ab", b"abc", b"b", b"ba"]
    for id in ("x", "xa", "w"):
        a.put(id)
        a.run(*(increment(id, name.decode()) for name in names))
    dice = random.Random(1)
    with closing(DocumentSnapshot(a.store)) as snapshot:
        for _ in range(300):
            prefix, low, high = dice.choices([b"", b"aa", b"c", *names], k=3)
            wanted = [name for name in names if name.startswith(prefix) and low <= name <= high]
            up = snapshot.extensions(Kind.COUNTER, "X", prefix, first=low, last=high)
            down = snapshot.extensions(Kind.COUNTER, "X", prefix, first=high, last=low, descending=True)
            assert [row.name for row in up] == [row.name for row in reversed(down)] == wanted
        assert snapshot.extension_owners(Kind.COUNTER, "W", 9) == ["x", "xa"]


def test_an_increment_does_not_outlive_a_deletion_elsewhere(a: Instance, b: Instance) -> None:
    """The instance that wrote the row ends it when it hears of the deletion, and a late frame brings nothing back."""
    a.put("x")
    a.run(increment("x", "n"))
    late = a.outgoing(0, "").frame
    meet(a, b)
    a.delete("x")
    b.run(increment("x", "n"))
    meet(a, b)
    purge(b)
    b.apply(late)
    assert values(a) == values(b) == {}


def test_a_deleted_revision_goes_everywhere(a: Instance, b: Instance) -> None:
    """The deletion of a revision is replicated, and its neighbours then follow each other in the history."""
    a.run(KEEP_ALL)
    first, _, third = (a.put("x", n=n) for n in range(3))
    meet(a, b)
    with closing(DocumentSnapshot(a.store)) as snapshot:
        middle = list(history(snapshot, "x"))[1]
    a.run(delete_revisions("x", [middle]))
    meet(a, b)
    with closing(DocumentSnapshot(b.store)) as snapshot:
        assert [revision.change_vector for revision in history(snapshot, "x")] == [third, first]


def test_losers_of_conflicts_are_kept(a: Instance, b: Instance) -> None:
    """Without any configuration: the versions that a resolution ends, and one that loses to the cluster."""
    versions, loser = [a.put("x", n=1), b.put("x", n=2)], a.put("y", n=1)
    b.cluster_put("y", 1, n=2)
    meet(a, b)
    resolved = a.resolve("x", {"n": 3}, versions)
    meet(a, b)
    assert values(a) == values(b)
    assert values(b)["REVISION x"] == [resolved, *reversed(versions)] and loser in values(b)["REVISION y"]


def test_a_revert_to_a_loser_keeps_what_the_document_carries(a: Instance, b: Instance) -> None:
    """The revision of a version in conflict lists nothing, though both sides had attachments and counters."""
    a.put("x")
    a.run(*one_of_each("x"))
    meet(a, b)
    versions = [a.put("x", n=1), b.put("x", n=2)]
    meet(a, b)
    a.resolve("x", {"n": 3}, versions)
    batch = Batch()
    with closing(DocumentSnapshot(a.store)) as snapshot:
        _add_revert(batch, snapshot, "x", snapshot.revision(versions[0], True))
    a.writer.execute(batch)
    assert (a.get("x")["n"], values(a)["COUNTER x"], len(values(a)["ATTACHMENT x"])) == (1, {"Likes": 3}, 1)


def test_with_revisions_each_transaction_arrives_whole(a: Instance, b: Instance) -> None:
    """Transfers between accounts, one transaction a frame: the sum at the receiver never changes."""
    dice, balances, position = random.Random(1), dict.fromkeys("xyz", 0), 0
    a.run(KEEP_ALL)
    for _ in range(30):
        batch = Batch()
        for id, amount in zip(dice.sample("xyz", 2), (-1, 1), strict=True):
            balances[id] += amount
            batch.put(id, b'{"n":%d}' % balances[id]) if balances[id] else batch.delete(id)
        a.writer.execute(batch)
    while position < a.store.last_etag:
        sent = a.outgoing(position, "", 1)
        b.apply(sent.frame)
        position = sent.last_etag
        assert sum((b.get(id) or {"n": 0})["n"] for id in "xyz") == 0
    assert sorted(a.items()) == sorted(b.items()) and values(a) == values(b)


def test_a_transaction_that_revisions_blow_up_still_travels() -> None:
    """Three deletions keep 135 MB of old versions, which no one message of a link holds."""
    with closing(DocumentStore.create(None, bytes(16), "A", in_memory=True)) as store:
        with closing(DocumentWriter(store)) as writer:
            deletions = batch_with(KEEP_ALL)
            for id in "xyz":
                batch = Batch()
                batch.put(id, b'{"texts":["%b","%b"]}' % (b"x" * 22_500_000, b"y" * 22_500_000))
                writer.execute(batch)
                deletions.delete(id)
            writer.execute(deletions)
        first = outgoing(store, 0, "", 1, 1)
        assert len(first.frame) < CHANNEL_FRAME_SIZE_BYTES_MAX
        assert first.items + outgoing(store, first.last_etag, "", 1, 1).items == 9


def test_a_wrong_frame_leaves_sound_tables(a: Instance, b: Instance) -> None:
    """With any one byte changed, a frame of all kinds is refused or stored as valid rows."""
    a.put("x", "Users")
    a.run(*one_of_each("x"))
    frame, refused = a.outgoing(0, "").frame, 0
    for offset in range(len(frame)):
        try:
            b.apply(frame[:offset] + bytes([frame[offset] ^ 1 << offset % 8]) + frame[offset + 1 :])
        except InvalidArgument, VersionError:
            refused += 1
    assert 0 < refused < len(frame)


def test_a_compaction_follows_what_is_written_and_erased(a: Instance, tmp_path: Path) -> None:
    """Revisions beyond the limit leave no row behind, and still leave the copy."""
    dice = random.Random(2)
    a.run(RevisionRules(RevisionRule(2)).command())
    with closing(Compaction(a.store, str(tmp_path / "copy"), "A")) as compaction:
        for step in (compaction.copy, compaction.catch_up, compaction.catch_up):
            for id in dice.choices("xyz", k=150):
                a.put(id, n=dice.random())
                a.run(any_command(dice, id))
            step()
        compaction.finish()
    with closing(DocumentStore.open(str(tmp_path / "copy"), "A")) as copy:
        assert rows_of(copy) == rows_of(a.store) and len(values(a)["REVISION x"]) <= 3
        assert not list(check_extensions(copy))
    with Env.open(str(tmp_path / "copy"), read_only=True) as env, env.read() as txn:
        assert not check_documents(txn)


@pytest.mark.parametrize("seed", [*range(30), 155, 348])
def test_instances_agree_on_all_that_documents_carry(seed: int) -> None:
    """Three instances write, delete, resolve and hear parts of each other's streams; then they hold the same."""
    dice, instances = random.Random(seed), [Instance(tag) for tag in "ABC"]
    positions: dict[tuple[str, str], int] = {}

    def hear(one: Instance, other: Instance, items_max: int) -> None:
        """Replicate up to `items_max` further items from `other` to `one`."""
        sent = other.outgoing(positions.get((one.tag, other.tag), 0), one.vector, items_max)
        one.apply(sent.frame, sent.vector if sent.ended else "")
        positions[one.tag, other.tag] = sent.last_etag

    for one in instances[: 3 * (seed % 2)]:
        one.run(KEEP_ALL)
    for act in dice.choices(("put", "delete", "carry", "hear", "resolve"), (3, 1, 8, 8, 1), k=120):
        (one, other), id = dice.sample(instances, 2), dice.choice("xy")
        if act == "put":
            one.put(id, "Users", n=dice.randrange(2))
        elif act == "delete":
            one.delete(id)
        elif act == "hear":
            hear(one, other, dice.choice((1, 3, 1000)))
        elif act == "carry":
            with suppress(InvalidArgument, ConflictError):  # there is no document
                one.run(any_command(dice, id))
        elif versions := one.versions(id):
            one.resolve(id, dice.choice((None, {"@metadata": {"@collection": "Users"}})),
                        [version.change_vector for version in versions])  # fmt: skip
    etags = []
    for _ in range(6):
        for one, other in itertools.permutations(instances, 2):
            hear(one, other, 1000)
        etags.append([one.store.last_etag for one in instances])
    assert etags[-1] == etags[-2], "they never fall silent"
    states = [(values(one), sorted(item for item in one.items() if item[1] == "DOCUMENT")) for one in instances]
    assert states[0] == states[1] == states[2]
    deleted = {item[0] for item in instances[0].items() if item[1] == "TOMBSTONE"}
    assert not [name for name in states[0][0] if name[-1] in deleted and "REVISION" not in name]
    for one in instances:
        assert not [
            finding for finding in check_extensions(one.store) if "A1" not in finding
        ]  # frames carry no contents
        one.close()

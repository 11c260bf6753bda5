"""The versions of a strong database have one entry in their change vectors, whichever member makes them."""

import os
import struct
from itertools import pairwise

from pynori_core.documents import compare_vectors, format_database_id
from pynori_core.writer import STRONG_ENTRY

from pynori.documents.shared_entry import etag_covered_by, shared_id, with_progress
from pynori.documents.wire import counts_of
from pynori.server.parts.strong.marks import position_batch
from pynori.strong.commits import Commit, _batch_of
from tests.sharding.databases import Refused, put
from tests.strong.operations import documents_of, wait_for_members
from tests.strong.test_copies import add_node, remove_node
from tests.waiting import wait_until

EMPTY_FRAME = struct.pack("<3sBIQ", b"PIF", 1, 0, 16)
HERE = {"waitForIndexesTimeout": "00:00:30"}  # Such a save is not forwarded.


def test_each_author_continues_the_one_entry(run):
    async def steps(group):
        vectors = [(await node.database.put("users/1", b"{}")).change_vector for node in group * 2]
        assert {id for vector in vectors for id in counts_of(vector)} == {shared_id(group[0].database)}
        assert {compare_vectors(later, earlier) for earlier, later in pairwise(vectors)} == {"newer"}

    run(steps)


def test_versions_under_the_ids_of_instances_are_succeeded(run):
    async def steps(group):
        for node in group:
            await node.database.admission.submit_past_fence(position_batch(STRONG_ENTRY, 0))
        earlier = [await node.database.put(f"users/{node.id}", b"{}") for node in group]
        await group[0].database.delete("users/1")
        for node in group:
            await node.member.share_entry("group")
        for node, result in zip(group, earlier, strict=True):
            assert node.database.id in counts_of(result.change_vector)
            later = await node.database.put(result.id, b"{}", "" if node is group[0] else result.change_vector)
            assert compare_vectors(later.change_vector, result.change_vector) == "newer"
            assert compare_vectors(node.database.change_vector, later.change_vector) == "newer"

    run(steps)


def test_the_progress_of_a_reader_holds_on_every_member(run):
    async def steps(group):
        for number in range(9):
            await group[number % 3].database.put(f"users/{number}", b"{}")
        for node in group:
            await node.member.read_barrier()
        for reader in group:
            seen = with_progress(reader.database, "", reader.database.head("users/4").etag)
            for node in group:
                heads = [node.database.head(f"users/{number}") for number in range(9)]
                is_covered = [compare_vectors(head.change_vector, seen) in ("older", "equal") for head in heads]
                assert is_covered == [True] * 5 + [False] * 4
                assert heads[2].etag <= etag_covered_by(node.database, seen) < heads[5].etag

    run(steps)


def test_an_agreed_commit_is_stored_although_its_vector_does_not_fit(run):
    async def steps(group):
        database = group[0].database
        parent_id = 0
        for number in (1, 2):
            vector = ", ".join(f"A:1-{format_database_id(os.urandom(16))}" for _ in range(200))
            batch = _batch_of(Commit(0, vector, EMPTY_FRAME, b"", b""), number)
            await database.admission.submit_agreed(batch, number, 0, parent_id)
            parent_id = number
        assert group[0].member.position == 2

    run(steps, compares=False)


def test_replaced_copies_leave_no_entries(cluster, db):
    third = db.through(cluster.nodes[2])
    for number in range(3):
        remove_node(db, "C")
        wait_for_members(db, "AB")
        wait_until(lambda: add_node(db, "C") is None, ignore=(Refused,))
        wait_for_members(db, "ABC")
        documents_of(third)
        (result,) = third.ask("POST", "/bulk_docs", {"Commands": [put(f"things/{number}", {})]}, **HERE)["Results"]
        assert len(counts_of(result["@change-vector"])) == 1
    assert len(counts_of(db.ask("GET", "/stats")["DatabaseChangeVector"])) == 2  # The other one is the instance's.

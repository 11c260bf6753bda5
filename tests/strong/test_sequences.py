"""What a sequence of commits does beside ordering rows: contents, conditions, turns, trimming and its end."""

import asyncio
import random
import shutil
from contextlib import closing

import pytest
from pynori_core.documents import Batch

from pynori.documents.attachments import delete_attachment, put_attachment
from pynori.documents.contents import CHUNK_NUMBER, is_stored, read_content
from pynori.documents.kinds import Kind, note_command
from pynori.documents.shared_entry import etag_covered_by
from pynori.documents.uploads import Uploads
from pynori.errors import ConcurrencyError, InvalidArgument, Overloaded, Unavailable, UnknownOutcome
from pynori.strong import member
from pynori.strong.host import Decision, NeedsCopy
from pynori.strong.messages import Report
from tests.strong.group import assert_equal


def batch_with(id, expected=None):
    batch = Batch()
    batch.put(id, b"{}", expected)
    return batch


def test_contents_come_and_go_on_all_members(run):
    async def steps(group):
        data = random.Random(1).randbytes(3_000_000)
        database = group[1].database
        await database.put("users/1", b"{}")
        with closing(Uploads(database.contents)) as uploads:
            await uploads.write(data)
            upload = await uploads.finish()
            await uploads.store()
            await database.extend(put_attachment("users/1", "film", "", upload))
        await assert_equal(group)
        with closing(group[2].database.snapshot()) as snapshot:
            assert read_content(snapshot, upload.content) == data
        await group[0].database.extend(delete_attachment("users/1", "film"))
        await group[0].database.contents.sweep()
        await assert_equal(group)
        with closing(database.snapshot()) as snapshot:
            assert not is_stored(snapshot, upload.content)

    run(steps)


def test_an_upload_that_another_member_has_swept_is_refused(run):
    def chunk(number):
        batch = Batch()
        batch.extend(Kind.CONTENT, bytes(32).hex(), bytes(32) + CHUNK_NUMBER.pack(number) + b"data")
        return batch

    async def steps(group):
        await group[1].database.submit(chunk(0))
        await group[0].member.read_barrier()
        await group[0].database.contents.sweep()
        with pytest.raises(InvalidArgument, match="paused for too long"):
            await group[1].database.submit(chunk(1))

    run(steps)


def test_a_hilo_range_stays_taken_on_all_members_without_its_document(run):
    async def steps(group):
        first = await group[0].database.next_hilo("Users", 0, None, "/", 0)
        await group[1].database.delete("Raven/Hilo/Users")
        assert (await group[1].database.next_hilo("Users", 0, None, "/", 0)).low > first.high

    run(steps)


def test_a_condition_decides_whether_a_commit_exists(run):
    asked = []

    async def decide(pending):
        asked.append(pending.condition)
        return Decision(pending.condition == b"yes")

    async def steps(group):
        for node in group:
            node.decide = decide
        author = group[1].member
        assert await author.write_if(batch_with("users/1"), b"no") == (Decision(False), [])
        decision, (result,) = await author.write_if(batch_with("users/1", ""), b"yes")
        assert decision.holds and result.id == "users/1"
        with pytest.raises(ConcurrencyError):
            await group[0].member.write_if(batch_with("users/1", ""), b"never")
        assert b"never" not in asked

    run(steps)


def test_a_reader_finishes_the_pending_commit_of_an_author_that_has_failed(run):
    async def agree(pending):
        return Decision(True)

    async def steps(group):
        with pytest.raises(UnknownOutcome):
            await group[0].member.write_if(batch_with("users/1"), b"yes")
        group[2].decide = agree
        await group[2].member.read_barrier()
        assert group[2].database.get("users/1")

    run(steps)


def test_a_slow_batch_gets_its_turn_beside_a_busy_leader(run):
    async def steps(group):
        batch = Batch()
        for number in range(5_000):
            batch.put(f"orders/{number}", b"{}")
        await group[0].database.put("users/1", b"{}")
        slow = group[1].database.submit(batch)

        async def keep_writing():
            while not slow.done():
                await group[0].database.put("users/1", b"{}")

        async with asyncio.timeout(60):
            await asyncio.gather(*(keep_writing() for _ in range(8)))
        assert len(await slow) == 5_000

    run(steps)


def test_a_member_that_closes_gives_the_write_under_way_its_outcome(run):
    async def steps(group):
        node = group[0]
        append = node.sequence.append
        closings = []

        async def close_and_append(*arguments):
            closings.append(asyncio.create_task(node.member.close()))
            return await append(*arguments)

        node.sequence.append = close_and_append
        await node.database.put("users/1", b"{}")
        await asyncio.gather(*closings)
        await group[1].member.read_barrier()
        assert group[1].database.get("users/1")

    run(steps, compares=False)


def test_a_full_backlog_keeps_its_latest_commits_for_a_member_that_is_slightly_behind(run):
    async def steps(group):
        for _ in range(10):
            await group[0].database.put("users/", b"{}")
        await assert_equal(group)
        sequence = group[0].sequence
        size_bytes = sum(len(entry.body) for entry in (await sequence.read_after(0)).entries)
        for tag in "AB":
            await sequence.apply(Report(1, tag, 10, list("ABC"), 2, size_bytes - 1))
        assert (await sequence.read_after(0)).trimmed == 1

    run(steps)


def test_commits_are_kept_for_an_absent_member_until_the_backlog_is_full(run):
    async def write_without(group, absent, backlog_bytes_max):
        await absent.stop()
        for node in group[:2]:
            await node.database.put("users/", b"{}")
            tag = node.database.node_tag
            await node.sequence.apply(Report(1, tag, node.member.position, list("ABC"), 2, backlog_bytes_max))
        await absent.start()

    async def steps(group):
        await write_without(group, group[2], 1_000_000)
        await assert_equal(group)
        await write_without(group, group[2], 0)
        assert (await group[0].sequence.read_after(0)).trimmed == 3  # The fourth commit has only one report.
        await group[2].stop()
        group[2].database.delete_files()
        await group[2].start()
        group[2].sequence.unlisten()  # Its replica may still apply the trimmed commits.
        with pytest.raises(NeedsCopy):
            await group[2].member.read_barrier()

    run(steps, compares=False)


@pytest.mark.parametrize("later_count", [1, 2])
@pytest.mark.parametrize("writes_first", [False, True])
def test_files_with_a_commit_that_a_restored_log_has_lost_are_not_continued(run, later_count, writes_first):
    async def steps(group):
        await group[0].database.put("users/lost", b"{}")
        await assert_equal(group)
        for node in group:
            await node.stop()
            shutil.rmtree(node.folder / "log")
        for node in group[:2]:
            shutil.rmtree(node.folder)
            await node.start()
        for _ in range(later_count):
            await group[0].database.put("users/", b"{}")
        forked = group[2]
        await forked.start()
        if writes_first:
            with pytest.raises(Overloaded, match="nothing was written"):
                await forked.database.put("users/", b"{}")
        with pytest.raises(NeedsCopy):
            await forked.member.read_barrier()
        assert forked.member.position == 1

    run(steps, compares=False)


def test_an_ended_sequence_takes_no_commit_and_confirms_no_read(run):
    async def steps(group):
        await group[0].database.put("users/1", b"{}")
        await group[1].member.end_sequence()
        assert group[1].database.get("users/1")
        with pytest.raises(Overloaded, match="nothing was written"):
            await group[0].database.put("users/2", b"{}")
        with pytest.raises(Unavailable, match="converted or deleted"):
            await group[2].member.read_barrier()

    run(steps, compares=False)


def test_a_local_batch_needs_no_majority_unless_an_offer_is_in_doubt(run):
    async def steps(group):
        lone = group[0]
        await lone.database.put("users/1", b"{}")
        lone.is_cut_off = True
        lone.sequences.timeout_s = 0.2
        await lone.database.extend(note_command("notes", b"first", b"1"))
        with pytest.raises(UnknownOutcome):
            await lone.database.put("users/2", b"{}")
        with pytest.raises((Overloaded, UnknownOutcome)):
            await lone.database.extend(note_command("notes", b"second", b"1"))
        await lone.database.finish_writes()
        lone.sequences.timeout_s = 60
        lone.connect()
        await lone.database.put("users/3", b"{}")

    run(steps)


def test_the_vector_of_the_leader_comes_to_count_a_member_that_never_writes(run, monkeypatch):
    async def steps(group):
        third = group[2].database
        await group[0].database.put("users/1", b"{}")
        await group[2].member.read_barrier()
        assert etag_covered_by(third, group[0].database.change_vector) < third.last_etag
        monkeypatch.setattr(member, "ANNOUNCE_INTERVAL_S", 0)
        async with asyncio.timeout(60):
            while etag_covered_by(third, group[0].database.change_vector) < third.last_etag:
                await asyncio.sleep(0.05)

    run(steps)

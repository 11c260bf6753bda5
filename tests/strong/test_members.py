"""The members of a strong database behave like one database, whichever of them takes a write."""

import asyncio
import json
import os
import random
from contextlib import closing, suppress

import pytest
from pynori_core.documents import Batch

from pynori.documents import receipts
from pynori.documents.attachments import delete_attachment, put_attachment
from pynori.documents.counters import CounterAction, counter_command, counters_of
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.revisions import force_revision
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.unique_rules import UniqueRule
from pynori.documents.uploads import Upload
from pynori.errors import (
    ConcurrencyError,
    DocumentConflict,
    DocumentDoesNotExist,
    DuplicateValue,
    InvalidArgument,
    OperationFailed,
    OutcomeNotKnown,
    Overloaded,
    PynoriError,
    UnknownOutcome,
)
from pynori.parts.revisions import revision_rules
from pynori.schemas.schema import Schema
from tests.strong.group import assert_equal, assert_same_rows

COUNT = counter_command("users/1", [(CounterAction.INCREMENT, "visits", 1)])


def user(**fields):
    return json.dumps({**fields, "@metadata": {"@collection": "Users"}}).encode()


async def visits_on(node):
    await node.member.read_barrier()
    with closing(node.database.snapshot()) as snapshot:
        return sum(counter.value for counter in counters_of(snapshot, "users/1"))


def add_random_write(batch, dice, upload):
    id = f"users/{dice.randrange(3)}"
    time = dice.randrange(1, 20)
    name = dice.choice("ab")
    commands = [
        counter_command(id, [(CounterAction.INCREMENT, name, time)]),
        counter_command(id, [(CounterAction.DELETE, name, 0)]),
        put_attachment(id, name, "", upload),
        delete_attachment(id, name),
        SeriesChange(id, name).append([Entry(time, (dice.random(),))]).command(),
        SeriesChange(id, "INC:sum").increment([Entry(time, (1.0,))]).command(),
        SeriesChange(id, name).delete(time, time + 5).command(),
        force_revision(id),
    ]
    choice = dice.randrange(len(commands) + 4)
    if choice < len(commands):
        commands[choice].add(batch)
    elif choice == len(commands):
        batch.delete(id)
    else:
        batch.put(dice.choice([id, id, "users/"]), user(age=time))


@pytest.mark.parametrize("keeps_revisions", [False, True])
@pytest.mark.parametrize("seed", range(int(os.environ.get("PYNORI_CASES", 4))))
def test_commits_carry_every_kind_of_row(run, seed, keeps_revisions):
    async def steps(group):
        dice = random.Random(seed)
        rules = revision_rules({"Revisions": {"Default": {"MinimumRevisionsToKeep": 3}}})
        upload = Upload.of(b"picture")
        for node in group:
            if keeps_revisions:
                await node.database.extend(rules.command())
        while group[0].member.position < 80:
            batch = Batch()
            for _ in range(dice.randint(1, 3)):
                add_random_write(batch, dice, upload)
            with suppress(DocumentDoesNotExist, OperationFailed):  # An extension or a revision needs a document.
                await dice.choice(group).database.submit(batch)
            await assert_equal(group)

    run(steps)


@pytest.mark.parametrize("keeps_revisions", [False, True])
@pytest.mark.parametrize("seed", range(int(os.environ.get("PYNORI_CASES", 4))))
def test_members_stay_equal_beside_an_external_source(run, seed, keeps_revisions):
    """The source writes the same ids, so there are merges and conflicts. Members purge tombstones at other times."""

    async def write(database, dice):
        batch = Batch()
        add_random_write(batch, dice, Upload.of(b""))
        with suppress(DocumentDoesNotExist, OperationFailed, DocumentConflict):
            await database.submit(batch)

    async def replicate(source, target):
        outgoing = source.outgoing(target.replicated_position(source.id), "", 10_000, 1 << 24)
        await target.apply(outgoing.frame, source.id, outgoing.last_etag, outgoing.vector)

    async def steps(group):
        dice = random.Random(seed)
        source = await Database.create(None, "source", DatabaseOptions(node_tag="X"))
        rules = revision_rules({"Revisions": {"Default": {"MinimumRevisionsToKeep": 3}}} if keeps_revisions else {})
        try:
            for database in (source, *(node.database for node in group)):
                await database.extend(rules.command())
            for _ in range(150):
                member = dice.choice(group).database
                match dice.randrange(10):
                    case 0 | 1:
                        await replicate(source, member)
                    case 2:
                        await replicate(member, source)
                    case 3:
                        await member.tombstones.purge()
                    case _:
                        await write(dice.choice([source, member]), dice)
                await assert_same_rows(group, with_deletions=False)
        finally:
            await source.close()

    run(steps, compares=False)


def test_writers_on_all_members_lose_no_update(run):
    async def append_items(node, caller):
        items = [f"{node.id}.{caller}.{number}" for number in range(5)]
        while items:
            await node.member.read_barrier()
            stored = node.database.get("users/1")
            with suppress(ConcurrencyError):
                body = user(items=[*json.loads(stored.json)["items"], items[0]])
                await node.database.put("users/1", body, stored.change_vector)
                del items[0]

    async def steps(group):
        await group[0].database.put("users/1", user(items=[]))
        await asyncio.gather(*(append_items(node, caller) for node in group for caller in range(3)))
        await group[0].member.read_barrier()
        items = json.loads(group[0].database.get("users/1").json)["items"]
        assert len(items) == len(set(items)) == 45

    run(steps)


def test_a_unique_value_goes_to_one_member(run):
    async def steps(group):
        for node in group:
            node.database.enforce_unique([UniqueRule("Users", (("name",),))])
        for name in range(20):
            puts = (node.database.put("users/", user(name=name)) for node in group)
            results = await asyncio.gather(*puts, return_exceptions=True)
            assert [type(result) for result in results if isinstance(result, Exception)] == [DuplicateValue] * 2

    run(steps)


def test_a_member_that_lags_refuses_nothing_by_its_old_state(run):
    async def steps(group):
        await group[2].stop()
        written = await group[0].database.put("users/1", user(age=1))
        await group[2].start()
        await group[2].database.put("users/1", user(age=2), written.change_vector)

    run(steps)


def test_a_minority_confirms_and_shows_nothing(run):
    async def steps(group):
        lone = group[0]
        await lone.database.put("users/1", user(age=1))
        await lone.stop()
        await lone.start(timeout_s=0.2)
        lone.is_cut_off = True
        await group[1].database.put("users/1", user(age=2))
        for expected in (None, ""):
            with pytest.raises((Overloaded, UnknownOutcome)):
                await lone.database.put("users/1", user(age=3), expected)
        with pytest.raises(PynoriError):
            await lone.member.read_barrier()
        assert json.loads(lone.database.get("users/1").json)["age"] == 1
        await lone.stop()
        await lone.start()
        await lone.member.read_barrier()
        assert json.loads(lone.database.get("users/1").json)["age"] == 2

    run(steps)


def test_writes_go_on_while_each_member_is_cut_off_in_turn(run):
    async def steps(group):
        await group[0].database.put("users/1", user())
        for lone in group:
            lone.is_cut_off = True
            waiting = lone.database.extend(COUNT)
            await asyncio.gather(*(node.database.extend(COUNT) for node in group if node is not lone))
            assert not waiting.done()
            lone.connect()
            await waiting
        assert await visits_on(group[0]) == 9

    run(steps)


def test_an_author_gets_back_the_commit_that_it_has_rolled_back(run):
    async def steps(group):
        author = group[0]
        append = author.sequence.append

        async def append_and_lose_response(*arguments):
            author.sequence.append = append
            assert await append(*arguments)
            raise OutcomeNotKnown("the response is lost")

        author.sequence.append = append_and_lose_response
        batch = Batch()
        for age in range(5):  # The frame has only the last of these rows.
            batch.put("users/1", user(age=age))
        with pytest.raises(UnknownOutcome):
            await author.database.submit(batch)
        await author.member.read_barrier()
        assert author.database.last_etag >= 5  # Its vector must cover the version that it has got back.
        vectors = {author.database.get("users/1").change_vector}
        for age in range(5):
            vectors.add((await author.database.put("users/1", user(age=age))).change_vector)
            await assert_equal(group)
        assert len(vectors) == 6

    run(steps)


def test_a_request_that_is_repeated_on_another_member_is_applied_once(run):
    def request():
        batch = Batch()
        COUNT.add(batch)
        receipts.Receipt(receipts.NEVER_EXPIRED + bytes(16), digest=1).add(batch)
        return batch

    async def steps(group):
        await group[0].database.put("users/1", user())
        await group[0].database.submit(request())
        with pytest.raises(InvalidArgument, match="request id is used"):
            await group[1].database.submit(request())
        assert await visits_on(group[2]) == 1

    run(steps)


def test_a_write_that_waits_while_the_first_schema_arrives_is_not_stored_unchecked(run):
    async def steps(group):
        lone = group[0]
        lone.is_cut_off = True
        await group[1].database.put("users/1", user(name="Ada"))
        waiting = lone.database.put("users/2", user())
        lone.database.admission.enforce_schemas({"Users": Schema(json.dumps({"required": ["name"]}))})
        lone.connect()
        with pytest.raises(Overloaded, match="a schema was just added"):
            await waiting

    run(steps)


def test_the_writer_ignores_a_repeated_commit_and_refuses_one_after_a_gap(run):
    def stray_batch():
        batch = Batch()
        batch.put("users/2", user())
        return batch

    async def steps(group):
        database = group[0].database
        await database.put("users/1", user())
        await database.admission.submit_agreed(stray_batch(), 1, 0, 0)
        with pytest.raises(InvalidArgument, match="precedes"):
            await database.admission.submit_agreed(stray_batch(), 3, 0, 0)
        assert database.get("users/2") is None

    run(steps)


def test_a_large_transaction_travels_in_parts(run):
    async def steps(group):
        text = random.Random(1).randbytes(5_000_000).hex()
        await group[1].database.put("users/1", user(text=text))
        await group[2].member.read_barrier()
        assert json.loads(group[2].database.get("users/1").json)["text"] == text

    run(steps)


@pytest.mark.parametrize(("count", "size_bytes"), [(51_000, 0), (34, 1_000_000)])
def test_revisions_may_take_a_commit_beyond_the_limits_of_a_batch(run, count, size_bytes):
    async def steps(group):
        await group[0].database.extend(revision_rules({"Revisions": {"Default": {"Disabled": False}}}).command())
        batch = Batch()
        for number in range(count):
            batch.put(f"users/{number}", user(text="x" * size_bytes))
        await group[0].database.submit(batch)
        await group[2].member.read_barrier()
        assert group[2].database.last_etag >= 2 * count

    run(steps, compares=False)


def test_a_write_that_waits_while_rules_of_revisions_arrive_follows_them(run):
    async def steps(group):
        lone = group[0]
        lone.is_cut_off = True
        await group[1].member.publish_record(1)
        waiting = lone.database.put("users/1", user())
        configured = lone.database.extend(revision_rules({"Revisions": {"Default": {"Disabled": False}}}).command())
        lone.connect()
        await asyncio.gather(waiting, configured)
        assert b"HasRevisions" in lone.database.get("users/1").json

    run(steps)


@pytest.mark.parametrize("tag", ["users", "users/"])
def test_members_give_out_different_hilo_ranges(run, tag):
    async def steps(group):
        ranges = await asyncio.gather(*(node.database.next_hilo(tag, 0, None, "/", 0) for node in group))
        assert len({range.low for range in ranges}) == 3

    run(steps)


def test_generated_ids_rise_whichever_member_makes_them(run):
    async def steps(group):
        ids = []
        for node in (*group, *group):
            batch = Batch()
            for age in range(5):  # The others get only the last of these rows.
                batch.put("users/1", user(age=age))
            await node.database.submit(batch)
            ids += [(await author.database.put("users/", user())).id for author in group]
        assert ids == sorted(ids)

    run(steps)

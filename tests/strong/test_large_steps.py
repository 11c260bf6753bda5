"""Work that chooses the size of its own transactions takes smaller ones when they exceed the limit of a commit."""

import asyncio
import json
from contextlib import asynccontextmanager, closing
from datetime import UTC, datetime

import pytest

from pynori.documents import expiry_steps
from pynori.documents.attachments import put_attachment
from pynori.documents.contents import Content, new_hasher
from pynori.documents.counters import CounterAction, counter_command
from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.expiry import Deleter
from pynori.documents.kinds import Kind
from pynori.documents.series.commands import Entry, SeriesChange
from pynori.documents.time_rules import EXPIRATION, Sweeper, deleter_of
from pynori.documents.uploads import Upload
from pynori.errors import DiskFull, LimitExceeded
from pynori.parts.revisions import revision_rules
from pynori.queries.by_query import deletion

IDS = [f"files/{number}" for number in range(8)]
LONG_ID = "files/".ljust(512, "x")
EXPIRED = json.dumps({"@metadata": {"@collection": "Files", "@expires": "2001-01-01", "@ttl": True}}).encode()


@asynccontextmanager
async def limited_commits(database):
    """Give a database the gate of a strong one, which accepts each commit that is not too large."""
    gate = database.admission.open_gate()
    loop = asyncio.get_running_loop()
    loop.add_reader(gate.fileno(), lambda: gate.take() and gate.accept(1))
    try:
        yield
    finally:
        loop.remove_reader(gate.fileno())
        await database.close()


@pytest.mark.parametrize("expires", [False, True])
def test_deletions_whose_revisions_exceed_a_commit_are_split(tmp_path, expires):
    async def steps():
        database = await Database.create(tmp_path / "db", "db", DatabaseOptions())
        metadata = {"@collection": "Files", "@expires": "2001-01-01"}
        document = json.dumps({"text": "x" * 18_000_000, "@metadata": metadata}).encode()
        at_once = database.batch()
        for id in IDS:
            await database.put(id, document)
            at_once.delete(id)
        await database.extend(revision_rules({"Revisions": {"Default": {"Disabled": False}}}).command())
        async with limited_commits(database):
            with pytest.raises(LimitExceeded, match="127 MB"):
                await database.submit(at_once)
            await (
                Sweeper(database, EXPIRATION).sweep(datetime.now(UTC), 100)
                if expires
                else deletion(database, "Files")(IDS)
            )
            assert not any(map(database.head, IDS))

    asyncio.run(steps())


def test_a_document_that_is_too_large_to_expire_holds_up_no_other(tmp_path, monkeypatch):
    async def steps():
        database = await Database.create(tmp_path / "db", "db", DatabaseOptions())
        for day, id in enumerate(IDS[:2], start=1):
            await database.put(id, json.dumps({"@metadata": {"@expires": f"2001-01-0{day}"}}).encode())
        submit = database.submit
        refusals = [LimitExceeded("too large")]

        def refusing_submit(batch, skips_validation=False):
            if refusals:
                raise refusals.pop()
            return submit(batch, skips_validation)

        monkeypatch.setattr(database, "submit", refusing_submit)
        monkeypatch.setattr("pynori.limits.TIME_RULE_DOCUMENTS_STEP", 1)
        try:
            assert await Sweeper(database, EXPIRATION).sweep(datetime.now(UTC), 100) == 1
            assert list(filter(database.head, IDS)) == IDS[:1]
        finally:
            await database.close()

    asyncio.run(steps())


def test_an_expired_document_whose_deletion_exceeds_a_commit_does_not_stay(tmp_path):
    async def steps():
        database = await Database.create(tmp_path / "db", "db", DatabaseOptions())
        rules = revision_rules({"Revisions": {"Default": {"Disabled": False, "PurgeOnDelete": True}}})
        database.expiry.revision_rules = rules
        await database.extend(rules.command())
        for start in range(0, 240_000, 20_000):
            batch = database.batch()
            for number in range(start, start + 20_000):
                batch.put(LONG_ID, b'{"number": %d, %b' % (number, EXPIRED[1:]))
            await database.submit(batch)
        async with limited_commits(database):
            with pytest.raises(LimitExceeded, match="127 MB"):
                await database.delete(LONG_ID)
            await database.expiry.settle(datetime.now(UTC), deleter_of(database, database.submit, None))
            with closing(database.snapshot()) as snapshot:
                assert snapshot.head(LONG_ID) is None and not snapshot.extensions(Kind.REVISION, LONG_ID)

    asyncio.run(steps())


async def create_with_extensions(folder):
    """Return a database with an expired document that has five attachments, counters and entries of a series."""
    database = await Database.create(folder, "db", DatabaseOptions())
    await database.put(IDS[0], EXPIRED)
    hasher = new_hasher()
    hasher.update(b"content")
    upload = Upload(Content(hasher.digest(), 7), b"content")
    for number in range(5):
        await database.extend(put_attachment(IDS[0], f"file {number}", "", upload))
        await database.extend(counter_command(IDS[0], [(CounterAction.INCREMENT, f"counter {number}", 1)]))
        await database.extend(SeriesChange(IDS[0], "series").append([Entry(number, (1.0,), None)]).command())
    return database


@pytest.mark.parametrize("is_renewed", [False, True])
def test_the_extensions_of_an_expired_document_are_deleted_in_steps_until_a_renewal(tmp_path, monkeypatch, is_renewed):
    monkeypatch.setattr(expiry_steps, "_ROWS_STEP", 2)
    monkeypatch.setattr(expiry_steps, "_ATTACHMENTS_STEP", 2)

    async def steps():
        database = await create_with_extensions(tmp_path / "db")

        async def delete(batch, documents):
            if documents and database.head(IDS[0]).flags:
                raise LimitExceeded("too large")
            await database.submit(batch)
            if is_renewed:
                await database.put(IDS[0], EXPIRED.replace(b"2001", b"2999"))

        try:
            await database.expiry.settle(datetime.now(UTC), Deleter(delete, database.submit))
            if is_renewed:
                assert len(json.loads(database.get(IDS[0]).json)["@metadata"]["@counters"]) == 5
            else:
                assert database.head(IDS[0]) is None
        finally:
            await database.close()

    asyncio.run(steps())


def test_an_expired_document_that_cannot_be_deleted_refuses_each_call_that_meets_it(tmp_path):
    async def refuse(batch, documents):
        raise LimitExceeded("too large")

    async def steps():
        database = await Database.create(tmp_path / "db", "db", DatabaseOptions())
        await database.put(IDS[0], EXPIRED)
        deleter = Deleter(refuse, database.submit)
        try:
            for _ in range(2):
                with pytest.raises(LimitExceeded, match=r"expired document 'files/0'.*too large.*revisions"):
                    await database.expiry.settle(datetime.now(UTC), deleter)
                await database.expiry.settle(datetime.now(UTC), deleter, meets=lambda head: False)
        finally:
            await database.close()

    asyncio.run(steps())


def test_a_call_that_cannot_delete_for_lack_of_files_names_the_cause_and_the_remedy(tmp_path):
    async def steps():
        database = await Database.create(tmp_path / "db", "db", DatabaseOptions())
        await database.put(IDS[0], EXPIRED)
        database.admission.refuse_writes("its folder has vanished")
        try:
            with pytest.raises(DiskFull, match=r"expired document has to be deleted.*has vanished\. Make the database"):
                await database.expiry.settle(datetime.now(UTC), deleter_of(database, database.submit, None))
        finally:
            await database.close()

    asyncio.run(steps())

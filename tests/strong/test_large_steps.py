"""Work that chooses the size of its own transactions takes smaller ones when they exceed the limit of a commit."""

import asyncio
import json
from datetime import UTC, datetime

import pytest

from pynori.documents.database import Database, DatabaseOptions
from pynori.documents.time_rules import EXPIRATION, Sweeper
from pynori.errors import LimitExceeded
from pynori.parts.revisions import revision_rules
from pynori.queries.by_query import deletion

IDS = [f"files/{number}" for number in range(8)]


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
        gate = database.admission.open_gate()
        loop = asyncio.get_running_loop()
        loop.add_reader(gate.fileno(), lambda: gate.take() and gate.accept(1))
        try:
            with pytest.raises(LimitExceeded, match="127 MB"):
                await database.submit(at_once)
            await (
                Sweeper(database, EXPIRATION).sweep(datetime.now(UTC), 100)
                if expires
                else deletion(database, "Files")(IDS)
            )
            assert not any(map(database.head, IDS))
        finally:
            loop.remove_reader(gate.fileno())
            await database.close()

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

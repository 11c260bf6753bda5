"""The stored commits of a strong database, of every format version, bring a member up to date."""

import asyncio
import json
import tarfile

import pytest

from pynori.errors import InvalidArgument
from pynori.strong.host import Decision
from tests.compat.make_strong import GOLDEN, LARGE, request_with_id
from tests.strong.group import assert_equal, running_group


@pytest.mark.parametrize("version", [1])
def test_a_member_catches_up_from_stored_commits(tmp_path, version):
    async def decide(pending):
        return Decision(pending.condition == b"condition")

    async def catch_up():
        async with running_group(tmp_path) as group:
            for node in group:
                node.decide = decide
            await assert_equal(group)
            database = group[2].database
            assert json.loads(database.get("users/large").json)["text"] == json.loads(LARGE)["text"]
            assert database.get("users/pending")
            with pytest.raises(InvalidArgument, match="request id is used"):
                await database.submit(request_with_id())

    with tarfile.open(GOLDEN / f"{version}.tar.xz") as archive:
        archive.extractall(tmp_path)
    asyncio.run(catch_up())

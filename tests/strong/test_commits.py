"""A commit that its followers could not decode is never agreed."""

import pytest

from pynori.errors import InvalidArgument, Overloaded


def test_the_author_refuses_a_commit_that_cannot_be_decoded(run, monkeypatch):
    def refuse(*arguments, **keywords):
        raise InvalidArgument("an item is invalid")

    async def steps(group):
        with monkeypatch.context() as patch:
            patch.setattr("pynori.strong.commits.add_frame", refuse)
            with pytest.raises(Overloaded, match="nothing was written: an item is invalid"):
                await group[0].database.put("things/1", b"{}")
        await group[1].database.put("things/2", b"{}")
        assert group[1].database.get("things/1") is None

    run(steps)

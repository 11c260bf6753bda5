"""The released methods of the key-value service keep their form."""

from tests.system.keyvalue.in_process import run


def test_resume_voting_returns_whether_a_shard_was_abstaining(tmp_path):
    async def steps(cluster):
        (node,) = await cluster.of(1)
        assert node.server.kv.resume_voting() is False

    run(tmp_path, steps)

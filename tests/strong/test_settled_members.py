"""A member that has nothing to do is left alone by the sweep of the logs, and is followed again after a commit."""

from pynori.server.databases import polls
from pynori.server.services import file_watch
from pynori.strong import machine
from tests.cluster.cluster_of_nodes import run
from tests.strong.clusters import STRONG
from tests.strong.test_maintenance import opened_on, write
from tests.system.recovery.test_together import create
from tests.waiting import until


def test_members_settle_and_still_trim_a_later_commit(tmp_path, monkeypatch):
    monkeypatch.setattr(machine, "_SETTLED_VISITS_MAX", 0)

    async def steps(cluster):
        nodes = await cluster.of(2)
        await create(nodes[0], "AB", Settings=STRONG)
        instances = [(await opened_on(node)).strong for node in nodes]
        machines = [node.server.strong.sequences.machine for node in nodes]
        for id in ("things/1", "things/2"):
            await write(nodes[0], id)
            position = instances[0].member.position
            await until(lambda position=position: all(instance.head().trimmed >= position for instance in instances))
            await until(lambda: not any(sequences.unsettled for sequences in machines))

    run(tmp_path, steps)


def test_a_resting_database_keeps_its_problem_and_follows_the_disk_of_its_node(tmp_path, monkeypatch):
    monkeypatch.setattr(polls, "RESTING_VISITS_MAX", 0)
    monkeypatch.setattr(file_watch, "LOOK_MS", 50)

    async def steps(cluster):
        a, _ = await cluster.of(2)
        await create(a, "AB", Settings=STRONG)
        opened = await opened_on(a)
        databases = a.server.databases
        await until(lambda: opened.may_rest)
        opened.transactions._failure = "stuck"
        assert "stuck" in [problem.text for problem in databases.problems()]
        monkeypatch.setattr(polls, "REST_AFTER_MS", -1)
        assert not databases.roster.list_awake()
        assert "stuck" in [problem.text for problem in databases.problems()]
        opened.transactions._failure = ""
        assert "stuck" not in [problem.text for problem in databases.problems()]

        (watch,) = [service for service in a.server.services if isinstance(service, file_watch.FileWatch)]
        follow = watch._follow

        def follow_with_hung_system(writer, *counts):
            follow(writer, *counts)
            writer.hangs = writer is watch._system

        watch._follow = follow_with_hung_system
        await until(lambda: opened.disk_failure)
        watch._follow = follow
        await until(lambda: not opened.disk_failure)

    run(tmp_path, steps)

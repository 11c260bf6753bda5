"""A job is claimed once: by processes that share a folder or a server, and by clients of different nodes."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import pynori
from pynori import errors
from pynori.client.http import HttpClient, database_path
from tests.api import claims
from tests.api.contract.conftest import NAMES, nodes  # noqa: F401
from tests.waiting import wait_until


@pytest.mark.parametrize("place", ["folder", "server"])
def test_processes_claim_each_job_once(place: str, tmp_path: Path, request: pytest.FixtureRequest) -> None:
    address = str(tmp_path / "db") if place == "folder" else request.getfixturevalue("url")
    assert sum(claims.run(address, 3, 90)) == 90


def test_claims_hold_across_nodes(nodes: list[str]) -> None:  # noqa: F811
    address = f"{nodes[0]}/{next(NAMES)}"
    with pynori.open(address) as first, pynori.open(address) as second:
        wait_until(lambda: len(second.backend.router.nodes) == 3)
        second.backend.router.nodes.reverse()
        handles = [db.collection(claims.Job) for db in (first, second)]
        ids = handles[0].put_many(map(claims.Job, range(10)))
        wait_until(lambda: len(handles[1]) == 10)

        def work(place: int) -> list[int]:
            jobs = handles[place]
            queue = jobs.where(jobs.fields.worker == None).order_by(jobs.fields.number)  # noqa: E711
            return [job.number for job in iter(lambda: queue.claim(worker=str(place)), None)]

        with ThreadPoolExecutor(2) as pool:
            assert sorted(number for numbers in pool.map(work, (0, 1)) for number in numbers) == list(range(10))
            sums = pool.map(lambda turn: handles[turn % 2].increment(ids[0], number=1).number, range(6))
            assert sorted(sums) == list(range(1, 7))

        def copy(session: pynori.Session) -> None:
            session.get(claims.Job, ids[2]).number = session.get(claims.Job, ids[1]).number
            assert session.get(claims.Job, "jobs/missing") is None

        first.transaction(copy)
        assert first.get(first.put("notes/", {"text": "numbered"}).id) == {"text": "numbered"}
        assert handles[0][ids[2]].number == 1 and handles[0].put(claims.Job(7), id=ids[2]) == ids[2]
        with pytest.raises(errors.AlreadyExists):
            handles[0].insert(claims.Job(8), id=ids[2])
        assert (
            handles[0].delete(ids[2])
            and handles[0].insert(claims.Job(8), id=ids[2])
            and handles[0].where().delete() == 10
        )


def test_a_write_waits_for_replicas(nodes: list[str], url: str) -> None:  # noqa: F811
    name = next(NAMES)
    with pynori.open(f"{nodes[0]}/{name}", wait_for_replicas=2) as db:
        key = db.collection("Jobs").put({"number": 1})
        for node in nodes:
            with HttpClient(node) as client:
                assert b'"number":1' in client.request("GET", database_path(name, "/docs", {"id": key}))
    with pynori.open(url, wait_for_replicas="majority") as db:
        assert db.put("jobs/1", {}).id == "jobs/1"
    with pynori.open(url) as db:
        db.put("jobs/2", {"number": 2})
    with pynori.open(url, wait_for_replicas=1, timeout=5) as db:  # the server has no other node
        jobs = db.collection("Jobs")
        for write in (
            lambda: jobs.attachments("jobs/2").put("log", b"text"),
            lambda: jobs.where(jobs.fields.number == 2).update(number=2),
            lambda: jobs.where(jobs.fields.number == 2).claim(number=2),
            lambda: jobs.where(jobs.fields.number == 3).delete(),
            lambda: jobs.delete("jobs/3"),
        ):
            with pytest.raises(errors.TimeoutExpired):
                write()
    with pytest.raises(errors.InvalidArgument, match="wait_for_replicas"):
        pynori.open(url, wait_for_replicas="all")

"""`pynori.open` on a strong database, also while its leader fails."""

import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import partial

import pytest

import pynori
from pynori.documents.wire import READ_CONSISTENCY_FIELD
from pynori.errors import DuplicateValue, InvalidArgument
from tests.sharding.databases import put
from tests.strong.clusters import STRONG
from tests.strong.conversions import convert
from tests.waiting import wait_until


@dataclass
class Job:
    name: str
    count: int = 0
    worker: int = 0


@contextmanager
def client_of(node, database, **options):
    """Open a database with a client that prefers one node."""
    with pynori.open(f"{node.url}/{database.name}", topology_cache=False, consistency="strong", **options) as client:
        client.backend.router.nodes.sort(key=lambda known: known.url != node.url)
        yield client


@pytest.fixture(params=[{}, {"cluster_wide": True, "wait_for_replicas": 2}], ids=["default", "cluster-wide"])
def clients(cluster, db, request):
    with ExitStack() as stack:
        yield [stack.enter_context(client_of(node, db, **request.param)) for node in cluster.nodes]


def on_all(clients, work):
    with ThreadPoolExecutor(len(clients)) as pool:
        return list(pool.map(work, clients))


def test_consistency_strong_refuses_only_replicas_that_are_not_strong(cluster, tmp_path):
    first = cluster.nodes[0]
    with cluster.database(0, 3) as replicated, pytest.raises(InvalidArgument, match="eventually consistent"):
        pynori.open(f"{first.url}/{replicated.name}", topology_cache=False, consistency="strong")
    with cluster.database() as single:
        for address in (tmp_path, f"{first.url}/{single.name}", f"{first.url}/created"):
            pynori.open(address, topology_cache=False, consistency="strong").close()
    assert first.ask("GET", "/topology?name=created")["Consistency"] == "Strong"


def test_claims_upserts_and_unique_fields_hold_across_nodes(clients):
    collections = [client.collection(Job, unique=["name"]) for client in clients]
    names = [f"job{number}" for number in range(10)]
    keys = on_all(collections, lambda jobs: [jobs.upsert(Job(name), on="name") for name in names])
    assert keys == keys[:1] * 3
    with pytest.raises(DuplicateValue):
        collections[2].put(Job("job1"))

    def claim_all(jobs):
        return [job.name for job in iter(lambda: jobs.where(jobs.fields.worker == 0).claim(worker=1), None)]

    assert sorted(name for claimed in on_all(collections, claim_all) for name in claimed) == names


@pytest.mark.parametrize("scans", [False, True])
def test_transactions_on_all_nodes_are_serializable(clients, scans):
    def add_jobs(client):
        def add_next(session):
            jobs = client.collection(Job)
            session.put(
                Job("next", len(list(jobs.scan())) if scans else jobs.where(jobs.fields.name == "next").count())
            )

        for _ in range(6):
            client.transaction(add_next)

    on_all(clients, add_jobs)
    assert sorted(job.count for job in clients[0].collection(Job).scan()) == list(range(18))


def test_a_strong_client_writes_nothing_while_its_database_is_multi_master(cluster, db):
    with client_of(cluster.nodes[1], db, cluster_wide=True) as client:
        jobs = client.collection(Job)
        id = jobs.put(Job("before"))
        convert(db, "Eventual")
        for write in (partial(jobs.put, Job("meanwhile")), partial(jobs.increment, id, count=1)):
            with pytest.raises(pynori.errors.InvalidArgument, match=f"pynori database consistency {db.name} strong"):
                write()
        convert(db, "Strong")
        jobs.put(Job("after"))
        assert sorted((job.name, job.count) for job in jobs) == [("after", 0), ("before", 0)]


@contextmanager
def repeating(works):
    """Call each function again and again in a thread. Yield how often each has returned, and raise their errors."""
    counts = [0] * len(works)
    stopped = threading.Event()

    def repeat(position):
        while not stopped.is_set():
            works[position]()
            counts[position] += 1

    def wait_for_progress():
        wanted = [count + 5 for count in counts]
        wait_until(lambda: any(future.done() for future in futures) or all(map(int.__ge__, counts, wanted)))

    with ThreadPoolExecutor(len(works)) as pool:
        futures = [pool.submit(repeat, position) for position in range(len(works))]
        try:
            wait_for_progress()
            yield counts
            wait_for_progress()
        finally:
            stopped.set()
    for future in futures:
        future.result()


def test_increments_are_applied_once_while_the_leader_freezes_dies_and_restarts(own_cluster):
    database = own_cluster.create(0, 3, Settings=STRONG)
    database.save(put("jobs/1", {"name": "counter", "count": 0}, "Jobs"))
    total = 0
    for fault in (signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP):
        for node in own_cluster.nodes:
            wait_until(lambda node=node: database.through(node).send("GET", "/docs", id="jobs/1").status == 200)
        leader = own_cluster.nodes[own_cluster.tags.index(database.save(put("things/", {}))[0]["@id"][-1])]
        follower = next(node for node in own_cluster.nodes if node is not leader)
        with ExitStack() as stack:
            works = []
            for node in (leader, follower, leader):
                client = stack.enter_context(client_of(node, database))
                works.append(lambda client=client: client.collection(Job).increment("jobs/1", count=1))
            if fault == signal.SIGTERM:  # A planned stop fails no request, even one without an id.
                patch = {"Type": "PATCH", "Id": "jobs/1", "Patch": {"Script": "this.count += 1;"}}
                works.append(partial(database.through(follower).save, patch))
            stack.callback(leader.process.send_signal, signal.SIGCONT)
            with repeating(works) as counts:
                leader.process.send_signal(fault)
                if fault != signal.SIGSTOP:
                    leader.process.wait()
                    leader.kill()
        if fault != signal.SIGSTOP:
            leader.start()
        total += sum(counts)
        assert database.through(follower).load("jobs/1")["count"] == total


def test_a_minority_serves_only_statistics_and_reads_that_ask_to_be_stale(own_cluster):
    database = own_cluster.create(0, 3, Settings=STRONG)
    database.save(put("things/1", {}))
    cached = {"If-None-Match": database.send("GET", "/docs", id="things/1").headers["ETag"]}
    for node in own_cluster.nodes[1:]:
        node.kill()
    assert database.send("GET", "/docs", headers={READ_CONSISTENCY_FIELD: "stale"}, id="things/1").status == 200
    assert database.ask("GET", "/stats")["CountOfDocuments"] == 1
    refusal = database.send("GET", "/docs", headers=cached, id="things/1")
    assert refusal.status == 503
    assert "no majority" in refusal.json["Message"]
    for node in own_cluster.nodes[1:]:
        node.start()

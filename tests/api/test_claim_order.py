"""A claim takes the first match, whatever has changed since the last claim or since its own find."""

import random
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, timezone

import pytest

import pynori
from pynori.api.querying.matching import Matching
from pynori.documents.editing import Editor

START = datetime(2026, 3, 1, tzinfo=UTC)


@dataclass
class Job:
    state: str
    priority: int
    created: datetime
    serial: int
    id: str | None = None


def new_job(rand, serial):
    """Return a job that mostly belongs at the end of the queue."""
    minutes = serial if rand.random() < 0.9 else rand.randrange(serial + 1)
    zone = UTC if rand.random() < 0.98 else timezone(timedelta(hours=-1))
    created = (START + timedelta(minutes=minutes)).astimezone(zone)
    return {"state": "new", "priority": int(rand.random() < 0.05), "created": created, "serial": serial}


def check_history(db, kind, names, seed):
    """Mix claims with other writes, and compare each claim with the first match of a query."""
    rand = random.Random(seed)
    jobs = db.collection(kind, "Jobs")
    fields = jobs.fields
    order = [-fields[name[1:]] if name.startswith("-") else fields[name] for name in names]
    waiting = jobs.where(fields.state == "new").order_by(*order)
    ids = jobs.put_many(new_job(rand, serial) for serial in range(100))
    for serial in range(100, 400):
        choice = rand.random()
        if choice < 0.45:
            first = waiting.first()
            claimed = waiting.claim(state=rand.choice(["running"] * 9 + ["new"]))
            assert (claimed and claimed.id) == (first and first.id), f"seed {seed}, step {serial}"
        elif choice < 0.8:
            ids.append(jobs.put(new_job(rand, serial)))
        elif choice < 0.87:
            jobs.delete(rand.choice(ids))
        elif choice < 0.94:
            jobs.put(new_job(rand, serial), id=rand.choice(ids).upper())
        else:
            jobs.where(fields.id == rand.choice(ids)).update(state=rand.choice(["new", "done"]))


@pytest.mark.parametrize("kind", [dict, Job])
@pytest.mark.parametrize("order", ["", "serial", "-serial", "priority", "created serial", "-priority created serial"])
def test_a_claim_takes_the_first_match_of_a_query(memory, kind, order):
    check_history(memory, kind, order.split(), seed=1)


@pytest.mark.parametrize(("new_rank", "claimed_rank", "find_count"), [(0, 0, 2), (5, 2, 1)])
def test_a_later_candidate_is_taken_only_if_no_new_match_precedes_it(
    memory, monkeypatch, new_rank, claimed_rank, find_count
):
    jobs = memory.collection("Jobs")
    first, *_ = jobs.put_many({"state": "new", "rank": rank} for rank in (1, 2, 3))
    attempts = []
    edit = Editor._edit

    def edit_after_a_rival(*arguments):
        attempts.append(arguments)
        if len(attempts) == 1:
            jobs.put({"state": "new", "rank": new_rank})
            jobs.put({"state": "taken", "rank": 1}, id=first)
        return edit(*arguments)

    monkeypatch.setattr(Editor, "_edit", edit_after_a_rival)
    claimed = jobs.where(jobs.fields.state == "new").order_by(jobs.fields.rank).claim(state="running")
    assert (claimed["rank"], len(attempts)) == (claimed_rank, find_count)


@pytest.mark.parametrize("kind", [dict, Job])
def test_the_usual_work_on_a_queue_needs_one_request_and_no_index_of_rql(url, requests_of, kind):
    with pynori.open(url) as db:
        jobs = db.collection(kind, "Jobs")
        new_jobs = ({"state": "new", "priority": 0, "created": START + timedelta(n), "serial": n} for n in range(200))
        ids = jobs.put_many([next(new_jobs) for _ in range(100)])
        waiting = jobs.where(jobs.fields.state == "new").order_by(jobs.fields.created)
        sent = requests_of(db)
        for id, job in zip(ids, new_jobs, strict=True):
            sent.clear()
            assert waiting.claim(state="running").id == id and sent == ["bulk_docs/edit"]
            jobs.put(job)
            jobs.delete(id)
        assert not db.indexes()


def test_workers_claim_by_timestamp_strings_in_order(db):
    jobs = db.collection("Jobs")
    jobs.put_many({"state": "new", "created": START + timedelta(seconds=n), "n": n} for n in reversed(range(300)))
    waiting = jobs.where(jobs.fields.state == "new").order_by(jobs.fields.created)

    def work(_):
        numbers = [job["n"] for job in iter(lambda: waiting.claim(state="done"), None)]
        assert not waiting and numbers == sorted(numbers)
        return numbers

    with ThreadPoolExecutor(16) as pool:
        assert sorted(number for numbers in pool.map(work, range(16)) for number in numbers) == list(range(300))


@pytest.mark.parametrize("has_later_job", [False, True])
@pytest.mark.parametrize("is_rql", [False, True])
def test_a_claim_notices_that_another_job_has_replaced_the_first(memory, monkeypatch, is_rql, has_later_job):
    jobs = memory.collection("Jobs")
    fields = jobs.fields
    ids = jobs.put_many([{"n": 1, "ready": True}, {"n": 2, "ready": False}, {"n": 9, "ready": has_later_job}])
    turns = [2, 1, 2]

    def after_turn(method):
        def call(*arguments):
            if turns:
                ready = turns.pop()
                with memory.batch() as batch:
                    for n in (1, 2):
                        jobs.put({"n": n, "ready": n == ready}, id=ids[n - 1], batch=batch)
            return method(*arguments)

        return call

    monkeypatch.setattr(Editor, "_edit", after_turn(Editor._edit))
    monkeypatch.setattr(Matching, "load", after_turn(Matching.load))
    ready_jobs = jobs.where("ready = true" if is_rql else fields.ready.is_in([True]))
    assert ready_jobs.order_by(fields.n).claim(ready=False)["n"] == 2 and not turns


def test_a_claim_that_moves_its_document_to_the_end_goes_round(db):
    hosts = db.collection("Hosts")
    ids = hosts.put_many({"used": number} for number in range(70))
    longest_unused = hosts.where().order_by(hosts.fields.used)
    assert [longest_unused.claim(used=used).id for used in range(70, 210)] == ids * 2


def test_a_missing_key_sorts_as_its_default(memory):
    @dataclass
    class Task:
        state: str
        rank: int | None = 5

    memory.collection("Tasks").put_many([{"state": "new"}, {"state": "new", "rank": None}])
    tasks = memory.collection(Task)
    assert tasks.where(tasks.fields.state == "new").order_by(tasks.fields.rank).claim(state="done").rank is None

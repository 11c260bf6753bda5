"""Uses a database from many greenlets. The arguments are its address, and the step before which gevent patches."""

import os
import random
import sys
from contextlib import suppress

import gevent
from gevent import monkey

address, patched_before = sys.argv[1:]
if patched_before == "import":
    monkey.patch_all()

import pynori  # noqa: E402

if patched_before == "open":
    with pynori.open("mem://") as other:
        other.query("from Rows where a = 1")
    monkey.patch_all()
db = pynori.open(address)
if patched_before == "use":
    monkey.patch_all()
users = db.collection("Users", unique=["name"])
counters = db.collection("Counters")
counters.put({"n": 0}, id=1)


def count_up(session):
    counter = session.get(counters, 1)
    gevent.sleep(0.001)
    counter["n"] += 1


def work(number):
    with suppress(pynori.errors.DuplicateValue):
        users.insert({"name": f"user {number // 2}", "age": number // 2})
    assert len(users.query("age = $age", age=number // 2)) == 1
    db.transaction(count_up)


def run_all(function, values):
    gevent.joinall([gevent.spawn(function, value) for value in values], raise_error=True)


watcher = gevent.spawn(next, users.watch())
gevent.sleep(0)
run_all(work, range(12))
assert (len(users), counters[1]["n"], watcher.get().kind) == (6, 12, "put")
script = "declare function twice(u) { return {n: [u.age].map(x => 2 * x)[0]}; } from Users as u select twice(u)"
assert sum(row["n"] for row in db.query(script)) == 30


def work_forever(number):
    while True:
        work(number)
        users.query(f"field{number % 5} = 1")
        users.where("age > 1000").delete()
        list(counters.watch(timeout=0.001))


chance = random.Random(1)
for number in range(25):
    victim = gevent.spawn(work_forever, number)
    with gevent.Timeout(chance.random() / 50, False):
        work_forever(number + 1)
    victim.kill()
    assert victim.successful(), victim.exception
run_all(work, range(30))
assert len(users) == 15

if os.path.isdir(address):
    count = counters[1]["n"]
    if (child := os.fork()) == 0:
        run_all(work, range(6))
        gevent.sleep(0.2)
        os._exit(0)
    run_all(work, range(6))
    assert os.waitpid(child, 0)[1] == 0
    assert counters[1]["n"] == count + 12
db.close()

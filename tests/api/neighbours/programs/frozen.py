"""Stores and compares times under freezegun. The argument says whether Pynori is first used `inside` a freeze."""

import datetime as dt
import sys
import time
from dataclasses import dataclass

from freezegun import freeze_time
from pydantic import BaseModel


class Model(BaseModel):
    at: dt.datetime
    day: dt.date
    others: list[dt.datetime | None]


def define_class():
    @dataclass
    class Event:
        at: dt.datetime
        day: dt.date
        others: list[dt.datetime | None]

    return Event


def use(kind):
    import pynori

    now, today, day = dt.datetime.now(), dt.date.today(), dt.timedelta(1)
    with pynori.open("mem://") as db:
        events = db.collection("Events") if kind is dict else db.collection(kind)
        first, second = (kind(at=now + n * day, day=today + n * day, others=[now, None]) for n in range(2))
        id = events.put(first)
        events.put_many([second])
        assert kind is dict or events[id] == first
        assert db.get(id)["at"] == now.isoformat()
        fields = events.fields
        for condition in (fields.at == now, fields.at > now, fields.day == today, fields.day > today) * 3:
            assert events.where(condition).count() == 1, condition
        assert events.count("at > $at and day > $day", at=now, day=today) == 1
        if kind is not dict:
            events.set_schema()
            assert events.where().order_by(fields.at).first() == first
            assert events.where().max(fields.day) == today + day
            assert events.update(id, at=fields.at + day).at == now + day
        events.update(id, at=now - day, day=today - day)
        assert events.where(fields.at < now, fields.day < today).delete() == 1
        assert list(events.watch(timeout=0.01)) == []


def wait_for_sweep(db):
    db.collection("Old").put({"@metadata": {"@expires": "2000-01-01T00:00:00Z"}})
    while len(db.collection("Old")):
        time.sleep(0.02)


def expire():
    import pynori

    with pynori.open("folder") as db:
        db.collection("Leases").put({}, id=1, ttl=3_600)
        db.connected.backend.operations.configure("Expiration", {"DeleteFrequencyInSec": 1})
    with freeze_time("2999-01-01" if sys.argv[1] == "inside" else "2020-01-01") as clock, pynori.open("folder") as db:
        leases = db.collection("Leases")
        leases.put({}, id=2, ttl=60)
        wait_for_sweep(db)
        assert len(leases) == 2 and 2 in leases
        clock.tick(61)
        assert 2 not in leases
        leases.insert({}, id=2)


kinds = [dict, Model, define_class()]
if sys.argv[1] != "inside":
    use(kinds[-1])
with freeze_time("2024-01-01 12:00"):
    kinds.append(define_class())
    for kind in kinds:
        use(kind)
for kind in kinds:
    use(kind)
expire()

"""Whatever happens to automatic indexes, each result equals that of plain Python over the documents.

A seeded history writes documents, some with invalid locations, and damages, stops and resets the indexes and fills
their disk. Pynori's client and plain HTTP, as RavenDB's clients use it, ask after each step.
"""

import contextlib
import os
import random
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import quote

import pytest

import pynori
from tests.robustness.faults.tools import ServerProcess, served, volume
from tests.waiting import wait_until

WITHIN = "spatial.within(spatial.point(lat, lon), spatial.circle(50, 48, 11))"
STEPS = 4  # of each life of the database


@contextlib.contextmanager
def filled(disk: Path, left_bytes: int) -> Iterator[None]:
    ballast = disk / "ballast"
    with ballast.open("wb") as file, contextlib.suppress(OSError):
        status = os.statvfs(disk)
        os.posix_fallocate(file.fileno(), 0, status.f_bavail * status.f_frsize - left_bytes)
    try:
        yield
    finally:
        ballast.unlink()


class History:
    def __init__(self, seed: int, db: pynori.Database, disk: Path, server: ServerProcess | None) -> None:
        self.dice = random.Random(seed)
        self.db = db
        self.disk = disk
        self.server = server
        self.shops = db.collection("Shops")
        self.model: dict[str, dict[str, float]] = {}
        self.is_stopped = False

    def write(self) -> None:
        dice = self.dice
        ids = [f"shops/{number}" for number in dice.sample(range(600), 150)]
        for id in ids:
            self.model.pop(id, None)
            if dice.random() >= 0.2:
                fields = {name: dice.randrange(6) for name in ("owner", "a", "b", "c")}
                self.model[id] = fields | {"lat": dice.choice([48.1, 48.1, 10.0, 139.7]), "lon": 11.1}
        # A server refuses writes until its next look at the disk has shown that there is space again.
        wait_until(lambda: self.store(ids), ignore=(pynori.errors.DiskFull,))

    def store(self, ids: list[str]) -> bool:
        with self.db.batch() as batch:
            for id in ids:
                if id in self.model:
                    batch.put(id, self.model[id], collection="Shops")
                else:
                    batch.delete(id)
        return True

    def check(self) -> None:
        name, value = self.dice.choice(["owner", "a", "b", "c"]), self.dice.randrange(6)
        field = self.shops.fields[name]
        equal = sorted(id for id, shop in self.model.items() if shop[name] == value)
        near = sorted(id for id, shop in self.model.items() if shop["lat"] == 48.1 or shop[name] == value)
        groups = Counter(shop[name] for shop in self.model.values())
        by_group = f"from Shops group by {name} select {name}, count() as n"
        for _ in range(3):  # The third run has an index.
            assert sorted(shop.id for shop in self.shops.where(field == value).all()) == equal
            assert self.shops.count(f"{name} = {value}") == len(equal)
            assert [shop[name] for shop in self.shops.where().order_by(field).limit(5)] == sorted(groups.elements())[:5]
            assert sorted(shop.id for shop in self.shops.query(f"{name} = {value} or {WITHIN}")) == near
            assert {row[name]: row["n"] for row in self.db.query(by_group)} == groups
        if self.server is not None and not self.is_stopped:
            for source in ("Shops", "@all_docs"):
                body = {"Query": f"from {source} where {name} = {value}", "WaitForNonStaleResults": True}
                status, response, _ = self.server.call("POST", "/databases/db/queries", body)
                assert status == 200 and not response["IsStale"], response
                assert sorted(shop["@metadata"]["@id"] for shop in response["Results"]) == equal

    def fill_the_disk(self) -> None:
        with filled(self.disk, self.dice.choice([0, 300_000, 2_000_000])):
            self.check()
            self.check()

    def reset(self) -> None:
        for name in self.db.indexes():
            with contextlib.suppress(pynori.errors.IndexDoesNotExist):  # A wider one has just replaced it.
                self.db.reset_index(name)

    def stop_or_start(self) -> None:
        if self.server is not None:
            self.is_stopped = not self.is_stopped
            self.server.call("POST", f"/databases/db/admin/indexes/{'stop' if self.is_stopped else 'start'}")

    def disable(self) -> None:
        if self.server is not None and (names := list(self.db.indexes())):
            name = quote(self.dice.choice(names))
            self.server.call("POST", f"/databases/db/admin/indexes/disable?name={name}")
            self.write()
            was_stopped, self.is_stopped = self.is_stopped, True
            self.check()
            self.is_stopped = was_stopped
            self.server.call("POST", f"/databases/db/admin/indexes/enable?name={name}")

    def run(self, steps: int) -> None:
        faults: list[Callable[[], None]] = [self.fill_the_disk, self.reset, self.stop_or_start, self.disable]
        for _ in range(steps):
            self.write()
            self.dice.choice(faults)()
            self.check()

    def damage(self) -> int:
        """Overwrite some pages of the closed indexes, and return how many files that has hit."""
        files = [path for path in sorted(self.disk.rglob("Auto*/*")) if not path.name.startswith("journal")]
        for path in files:
            with path.open("r+b") as file:
                content = file.read()
                pages = [offset for offset in range(0, len(content), 8_192) if any(content[offset : offset + 64])]
                for offset in self.dice.sample(pages, min(len(pages), self.dice.choice([1, 1, 3]))):
                    file.seek(offset + 100)
                    file.write(self.dice.randbytes(50))
        return len(files)


@pytest.mark.parametrize("seed", [1, 2])
@pytest.mark.parametrize("host", ["folder", "server"])
def test_each_result_equals_a_scan(tmp_path: Path, host: str, seed: int) -> None:
    model: dict[str, dict[str, float]] = {}
    with volume(tmp_path, 400) as disk:
        for life in range(3):
            with contextlib.ExitStack() as running:
                server = None
                if host == "server":
                    server = running.enter_context(served(disk.path / "data", "--disk-free-refuse-mb=1"))
                    running.callback(server.stop)
                db = running.enter_context(pynori.open(disk.path / "db" if server is None else f"{server.url}/db"))
                history = History(seed * 10 + life, db, disk.path, server)
                history.model = model
                history.check()
                history.run(STEPS)
                assert db.indexes()
                if server is not None:
                    problems = server.call("GET", "/health")[1]["problems"]
                    assert not [problem for problem in problems if "Auto/" in problem]
            assert history.damage()

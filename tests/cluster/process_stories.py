"""What clients of `process_soak` do on documents of their own, and what must have come of it in the end.

race     one member edits or deletes a document while another gives it its first counter or attachment
lease    a document that expires in a month, which no wrong clock may delete
pay      an increment with a request id, whose connection is reset, and which is then repeated at any member
"""

from __future__ import annotations

import contextlib
import json
import random
import socket
import struct
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

from pynori.runtime.net.address import Address
from tests.walk.stage import Refused, Stage

HOLDERS = (1, 2, 3)  # of the database
DB = "db"
TIMEOUT_S = 2.0
FAILURES = (Refused, OSError, ValueError)
EVERYWHERE = "waitForReplicasTimeout=00:00:01&numberOfReplicasToWaitFor=2"


@dataclass
class Told:
    """What a client knows of a document. It counts unless its node has lost the time between `begin` and `end`."""

    id: str
    node: int
    begin: float
    end: float
    value: Any


class Stories(threading.Thread):
    """One client that tells them until `stop` is set."""

    def __init__(self, seed: int, stage: Stage, stop: threading.Event) -> None:
        super().__init__(name="stories")
        self.edits: list[Told] = []  # the value of `n`; None: deleted
        self.leases: list[Told] = []
        self.payments: list[Told] = []  # whether the client has learnt that it is stored
        self._chance = random.Random(seed)
        self._stage = stage
        self._stopped = stop

    def run(self) -> None:
        while not self._stopped.wait(0.02):
            story = self._chance.choice((self._race, self._lease, self._pay))
            with contextlib.suppress(*FAILURES):
                story(f"{story.__name__[1:]}/{self._chance.getrandbits(64):x}", *self._chance.sample(HOLDERS, 2))

    def _ask(self, node: int, method: str, path: str, body: Any = None) -> Any:
        return self._stage.ask(node, method, f"/databases/{DB}{path}", body, timeout_s=TIMEOUT_S)

    def _race(self, id: str, node: int, other: int) -> None:
        begin, value = time.monotonic(), self._chance.choice(("edited", "edited", None))
        self._ask(node, "POST", f"/bulk_docs?{EVERYWHERE}", {"Commands": [_put(id, {"n": "first"})]})
        request = self._chance.choice(
            (("POST", "/bulk_docs", {"Commands": [_increment(id)]}), ("PUT", f"/attachments?id={id}&name=n", "n"))
        )

        def extend() -> None:
            with contextlib.suppress(*FAILURES):
                self._ask(other, *request)

        (racer := threading.Thread(target=extend)).start()
        try:
            self._ask(node, "PUT" if value else "DELETE", f"/docs?id={id}", value and {"n": value})
        finally:
            racer.join()
        self.edits.append(Told(id, node, begin, time.monotonic(), value))

    def _lease(self, id: str, node: int, other: int) -> None:
        begin, expires = time.monotonic(), (datetime.now(UTC) + timedelta(days=30)).isoformat()
        self._ask(node, "PUT", f"/docs?id={id}", {"n": "leased", "@metadata": {"@expires": expires}})
        self.leases.append(Told(id, node, begin, time.monotonic(), "leased"))

    def _pay(self, id: str, node: int, other: int) -> None:
        url, begin = self._stage.url(node), time.monotonic()
        with urllib.request.urlopen(f"{url}/databases/{DB}/stats", timeout=TIMEOUT_S) as response:
            ticket = response.headers["Pynori-Request-Ticket"]
        path = f"/bulk_docs?requestId={ticket}{self._chance.getrandbits(128):032x}"
        batch = {"Commands": [_put(id, {}), _increment(id)]}
        self.payments.append(told := Told(id, node, begin, begin, False))
        _post_and_reset(url, f"/databases/{DB}{path}", batch, self._chance.choice((0, 0.002, 0.05)))
        for each in (other, node):
            with contextlib.suppress(*FAILURES):
                self._ask(each, "POST", path, batch)
                told.end, told.value = time.monotonic(), True

    def problems(self, is_forgotten: Callable[[int, float, float], bool]) -> Iterator[str]:
        """Asks each member, once they are equal."""
        for node in HOLDERS:
            for told in (*self.edits, *self.leases):
                try:
                    found = self._stage.field(node, DB, told.id, "n")
                except Refused as refused:
                    found = str(refused)
                if found != told.value and not is_forgotten(told.node, told.begin, told.end):
                    yield f"{told}: node {node} has {found}"
            for told in self.payments:
                counters = self._ask(node, "GET", f"/counters?docId={told.id}")["Counters"]
                paid = sum(each["TotalValue"] for each in counters)
                if paid > 1 or (told.value and not paid and not is_forgotten(told.node, told.begin, told.end)):
                    yield f"{told} was paid {paid} times at node {node}"


def _put(id: str, document: dict[str, Any]) -> dict[str, Any]:
    return {"Type": "PUT", "Id": id, "Document": document}


def _increment(id: str) -> dict[str, Any]:
    operation = {"Type": "Increment", "CounterName": "paid", "Delta": 1}
    return {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": [operation]}}


def _post_and_reset(url: str, path: str, body: Any, after_s: float) -> None:
    address, data = Address.parse(url), json.dumps(body)
    with socket.create_connection((address.host, address.port), TIMEOUT_S) as connection:
        head = f"POST {path} HTTP/1.1\r\nHost: {address.host}:{address.port}\r\nContent-Length: {len(data)}\r\n\r\n"
        connection.sendall((head + data).encode())
        time.sleep(after_s)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))

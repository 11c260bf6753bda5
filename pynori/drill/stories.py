"""A drill's client that acts out short scenarios on documents of its own, and later checks how each has ended.

- *race*: one node edits or deletes a document while another gives it its first counter or attachment. The edit must
  survive.
- *lease*: a document expires in a month. A node with a wrong clock must not delete it.
- *pay*: an increment with a request id is sent, its connection is reset, and the request is repeated at other nodes. It
  must be applied at most once.
"""

from __future__ import annotations

import contextlib
import socket
import struct
import threading
import time
from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import msgspec

from pynori.client.http import RequestFailed
from pynori.drill.nodes import FAILURES, Nodes
from pynori.drill.workload import TIMEOUT_S, Check, Observation, Round
from pynori.runtime.net.http_connection import Connection
from pynori.runtime.net.sockets import dial_blocking
from pynori.runtime.time.clock import SystemClock, wire_time

DATABASE = "drill"


class Stories:
    def __init__(self, nodes: Nodes, round: Round) -> None:
        self._edits: list[Observation] = []  # the value of `n`; None: deleted
        self._leases: list[Observation] = []
        self._payments: list[Observation] = []  # the value says whether the payment was acknowledged
        self._random = round.random_for("stories")
        self._nodes = nodes
        self._round = round

    def run(self) -> None:
        while not self._round.stop.wait(0.05):
            story = self._random.choice((self._race, self._lease, self._pay))
            node, *others = self._random.sample(self._nodes.holders, len(self._nodes.holders))
            with contextlib.suppress(*FAILURES, OSError):
                id = f"{story.__name__[1:]}/{self._random.getrandbits(64):x}"
                story(id, node, others[0] if others else node)

    def _ask(self, node: int, method: str, path: str, body: object = None, timeout_s: float = TIMEOUT_S) -> Any:
        return self._nodes.ask(node, method, f"/databases/{DATABASE}{path}", body, timeout_s)

    def _race(self, id: str, node: int, other: int) -> None:
        begin, value = time.monotonic(), self._random.choice(("edited", "edited", None))
        everywhere = f"waitForReplicasTimeout=00:00:01&numberOfReplicasToWaitFor={len(self._nodes.holders) - 1}"
        self._ask(
            node, "POST", f"/bulk_docs?{everywhere if node != other else ''}", {"Commands": [_put(id, {"n": "first"})]}
        )
        requests = (
            ("POST", "/bulk_docs", {"Commands": [_increment(id)]}),
            ("PUT", f"/attachments?id={id}&name=n", "n"),
        )
        request = self._random.choice(requests)

        def extend() -> None:
            with contextlib.suppress(*FAILURES):
                self._ask(other, *request)

        racer = threading.Thread(target=extend)
        racer.start()
        try:
            self._ask(node, "PUT" if value else "DELETE", f"/docs?id={id}", value and {"n": value})
        finally:
            racer.join()
        self._edits.append(Observation(id, node, begin, time.monotonic(), value))

    def _lease(self, id: str, node: int, other: int) -> None:
        begin, expires = time.monotonic(), wire_time(SystemClock().now() + timedelta(days=30))
        self._ask(node, "PUT", f"/docs?id={id}", {"n": "leased", "@metadata": {"@expires": expires}})
        self._leases.append(Observation(id, node, begin, time.monotonic(), "leased"))

    def _pay(self, id: str, node: int, other: int) -> None:
        address, begin = self._nodes.address(node), time.monotonic()
        batch = {"Commands": [_put(id, {}), _increment(id)]}
        with dial_blocking(address, int(TIMEOUT_S * 1_000)) as connected:
            connection = Connection(connected, address)
            status, fields = connection.ask("GET", f"/databases/{DATABASE}/stats", None, {})
            if status != 200 or not b"".join(connection.pieces()):
                return
            path = f"/bulk_docs?requestId={fields['pynori-request-ticket']}{self._random.getrandbits(128):032x}"
            observation = Observation(id, node, begin, begin, False)
            self._payments.append(observation)
            body = msgspec.json.encode(batch)
            head = f"POST /databases/{DATABASE}{path} HTTP/1.1\r\nHost: {address.host}\r\nContent-Length: {len(body)}"
            connection.send_all(head.encode() + b"\r\n\r\n" + body)
            time.sleep(self._random.choice((0, 0.002, 0.05)))
            # With a linger time of 0, closing the socket resets the connection.
            connected.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        for retry_node in (other, node):
            with contextlib.suppress(*FAILURES):
                self._ask(retry_node, "POST", path, batch)
                observation.end, observation.value = time.monotonic(), True

    def checks(self) -> Iterator[Check]:
        """Check how the scenarios have ended. Call this only after the replicas have become equal."""
        for claim, observations in (
            ("an edit survives a concurrent counter or attachment", self._edits),
            ("a document does not expire early", self._leases),
        ):
            checked = [case for case in observations if not self._round.is_forgotten(case)]
            wrong = [f"{case}: found {actual}" for case in checked if (actual := self._field(case.id)) != case.value]
            yield Check(claim, len(checked), wrong)
        wrong = []
        for observation in self._payments:
            paid = sum(
                counter["TotalValue"]
                for counter in self._ask(1, "GET", f"/counters?docId={observation.id}", None, 20)["Counters"]
            )
            if paid > 1 or (observation.value and not paid and not self._round.is_forgotten(observation)):
                wrong.append(f"{observation} was applied {paid} times")
        yield Check("a repeated request is applied once", len(self._payments), wrong)

    def _field(self, id: str) -> object:
        """Return the field `n` of a document on node 1: None if the document is missing, or the text of an error."""
        try:
            return self._ask(1, "GET", f"/docs?id={id}", None, 20)["Results"][0]["n"]
        except RequestFailed as failure:
            return None if failure.status == 404 else str(failure)


def _put(id: str, document: dict[str, Any]) -> dict[str, Any]:
    return {"Type": "PUT", "Id": id, "Document": document}


def _increment(id: str) -> dict[str, Any]:
    operation = {"Type": "Increment", "CounterName": "paid", "Delta": 1}
    return {"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": [operation]}}

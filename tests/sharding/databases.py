"""Clusters of server processes, and databases on them that tests send requests to."""

from __future__ import annotations

import http.client
import itertools
import json
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlencode

from pynori.drill.launcher import SERVE, find_damage
from tests.servers import RestartableServer, stop_all
from tests.waiting import wait_until

# The fields in which two databases with the same documents differ.
VOLATILE = frozenset(
    ("@change-vector", "@last-modified", "ChangeVector", "LastModified", "DatabaseChangeVector", "Etag", "NodeTag")
)
EVENTUAL = {"Replication.Consistency": "Eventual"}
STRONG = {"Replication.Consistency": "Strong"}
_numbers = itertools.count(1)


class Reply(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    @property
    def json(self):
        return json.loads(self.body) if self.body else None


class Refused(Exception):
    """A response with an error. `code` is that of its class in `pynori.errors`."""

    def __init__(self, reply: Reply):
        self.status = reply.status
        self.code = reply.headers.get("Pynori-Error", "")
        super().__init__(f"{self.status} {self.code}: {reply.json['Message'] if self.code else reply.body}")


class Endpoint:
    """The routes under one path of one node. Any thread may use it."""

    def __init__(self, url: str, prefix: str = ""):
        self.url = url
        self._prefix = prefix

    def send(self, method, path, body=None, headers=None, **query) -> Reply:
        """Send a request. A body that is not bytes is sent as JSON, and a list in the query repeats its key."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        target = self._prefix + path + (f"?{urlencode(query, doseq=True)}" if query else "")
        with closing(http.client.HTTPConnection(self.url.removeprefix("http://"), timeout=90)) as connection:
            connection.request(method, target, data, headers or {})
            response = connection.getresponse()
            return Reply(response.status, response.headers, response.read())

    def ask(self, method, path, body=None, **query) -> Any:
        """Return the JSON of a response, or None if it has none or is a 404. Raises Refused."""
        reply = self.send(method, path, body, **query)
        if reply.status >= 400 and reply.status != 404:
            raise Refused(reply)
        return None if reply.status == 404 else reply.json

    def finish(self, started) -> Any:
        """Wait for the operation of a response, and return its result."""

        def state():
            return self.ask("GET", "/operations/state", id=started["OperationId"])

        wait_until(lambda: state()["Status"] != "InProgress")
        assert state()["Status"] == "Completed", state()
        return state()["Result"]


class Db(Endpoint):
    """A database, as one node serves it."""

    def __init__(self, url: str, name: str):
        super().__init__(url, f"/databases/{name}")
        self.name = name
        self.server = Endpoint(url)

    def through(self, node: RestartableServer) -> Db:
        return Db(node.url, self.name)

    def save(self, *commands, **fields) -> list[Any]:
        return self.ask("POST", "/bulk_docs", {"Commands": commands, **fields})["Results"]

    def store(self, documents: dict[str, dict], collection: str = "Things") -> list[Any]:
        return self.save(*(put(id, document, collection) for id, document in documents.items()))

    def load(self, id: str) -> Any:
        found = self.ask("GET", "/docs", id=id)
        return found and found["Results"][0]

    def query(self, text: str, **fields) -> Any:
        return self.ask("POST", "/queries", {"Query": text, "WaitForNonStaleResults": True, **fields})

    def status(self) -> Any:
        return self.server.ask("GET", "/sharding/status", name=self.name)

    def shard_of(self, id: str) -> int:
        return self.server.ask("GET", "/debug/sharding/find/bucket", name=self.name, id=id)["Shard"]

    def id_in(self, shard: int, prefix: str = "things/") -> str:
        """Return the first id with a prefix and a number that a shard holds."""
        return next(id for number in itertools.count(1) if self.shard_of(id := f"{prefix}{number}") == shard)

    def reshard(self, action: str, **query) -> None:
        """Start a resharding (divide, split or merge), and wait for its switch."""
        self.server.finish(self.server.ask("POST", f"/admin/resharding/{action}", name=self.name, **query))


def put(id: str, document: dict, collection: str = "Things", change_vector: str | None = None) -> dict:
    stored = {"@metadata": {"@collection": collection}, **document}
    return {"Type": "PUT", "Id": id, "Document": stored, "ChangeVector": change_vector}


def stable(value, ignored=VOLATILE):
    """Return JSON without the fields in which two databases with the same documents differ."""
    if isinstance(value, dict):
        return {name: stable(inner, ignored) for name, inner in value.items() if name not in ignored}
    return [stable(inner, ignored) for inner in value] if isinstance(value, list) else value


class Cluster:
    """Server processes that form a cluster. Their tags are A, B, C and so on."""

    def __init__(self, nodes: list[RestartableServer]):
        self.nodes = nodes
        self.tags = [chr(ord("A") + position) for position in range(len(nodes))]

    def create(self, shard_count: int = 0, factor: int = 1, **record) -> Db:
        """Create a database. Shard n prefers the nth node, and an unsharded database the first."""
        name = f"db{next(_numbers)}"
        if shard_count:
            shards = {str(number): {"Members": self._tags_from(number, factor)} for number in range(shard_count)}
            record["Sharding"] = {"Shards": shards}
        else:
            record.setdefault("Topology", {"Members": self._tags_from(0, factor)})
        if factor > 1 and not shard_count:
            record["Settings"] = {**EVENTUAL, **record.get("Settings", {})}
        database = Db(self.nodes[0].url, name)
        database.server.ask(
            "PUT", "/admin/databases", {"DatabaseName": name, **record}, name=name, replicationFactor=factor
        )
        return database

    def _tags_from(self, first: int, count: int) -> list[str]:
        return [self.tags[(first + step) % len(self.tags)] for step in range(count)]

    @contextmanager
    def database(self, shard_count: int = 0, factor: int = 1, **record) -> Iterator[Db]:
        database = self.create(shard_count, factor, **record)
        yield database
        database.server.ask("DELETE", "/admin/databases", {"DatabaseNames": [database.name], "HardDelete": True})


@contextmanager
def running_cluster(directory: Path, count: int, *options: str, command: Sequence[str] = SERVE) -> Iterator[Cluster]:
    """Yield a cluster. At the end, each node must run, stop cleanly and leave sound files."""
    nodes = [RestartableServer(directory / str(number), *options, command=command).start() for number in range(count)]

    def knows_all_members(node: RestartableServer) -> bool:
        return len(node.ask("GET", "/cluster/topology")["Topology"]["Members"]) == count

    try:
        for joining in nodes[1:]:
            nodes[0].ask("PUT", f"/admin/cluster/node?url={joining.url}")
        wait_until(lambda: count == 1 or all(map(knows_all_members, nodes)), ignore=(OSError,))
        yield Cluster(nodes)
    finally:
        exit_codes = stop_all(nodes)
    assert exit_codes == [0] * count
    for node in nodes:
        assert find_damage(node.directory) is None


class Pair(NamedTuple):
    """An unsharded database and a sharded one, which get the same requests."""

    plain: Db
    sharded: Db

    def store(self, documents: dict[str, dict], collection: str = "Things") -> None:
        for database in self:
            database.store(documents, collection)

    def same(self, method, path, body=None, ignored=(), **query) -> Any:
        """Send a request to both, require the same status and JSON, and return the sharded database's."""
        expected, found = (database.send(method, path, body, **query) for database in self)
        assert found.status == expected.status, (found.body, expected.body)
        if expected.status >= 400 and expected.status != 404:
            assert found.headers.get("Pynori-Error") == expected.headers.get("Pynori-Error"), found.body
        else:
            left_out = VOLATILE | set(ignored)
            assert stable(found.json, left_out) == stable(expected.json, left_out)
        return found.json

"""One caller of a server: a connection, and the means to leave out of a response what differs between equal calls."""

import gzip
import json
import re
import socket
import time
import uuid
from urllib.parse import urlencode

from pynori.runtime.net.address import Address
from pynori.runtime.net.http_connection import Connection

WAIT_S = 240  # for a response or an operation; only a hang takes that long
VOLATILE_FIELDS = {
    "@change-vector", "@last-modified", "ChangeVector", "DatabaseChangeVector", "DocumentChangeVector", "DurationInMs",
    "Index", "IndexName", "IndexTimestamp", "IsStale", "LastModified", "LastQueryTime", "RaftCommandIndex",
    "ResultEtag", "TransactionIndex",
}  # fmt: skip
OWN_NAME = re.compile(r"own[0-9a-f]{16}")


def own_name():
    """Return a name that no other run of a scenario uses, and that `stable` hides."""
    return f"own{uuid.uuid4().hex[:16]}"


def stable(value):
    """Return a JSON value without times, versions and the names of `own_name`."""
    if isinstance(value, dict):
        return {stable(name): stable(inner) for name, inner in value.items() if name not in VOLATILE_FIELDS}
    if isinstance(value, list | tuple):
        return [stable(inner) for inner in value]
    return OWN_NAME.sub("own", value) if isinstance(value, str) else value


class Refused(Exception):
    """The server has responded with an error."""

    def __init__(self, request, status, body):
        super().__init__(f"{request} got {status}: {body[:1000]}")
        self.status = status
        self.body = body


class HttpCaller:
    """A path that starts with a slash belongs to the server, and any other to the caller's database."""

    def __init__(self, url, database, routes_used):
        self.url = url
        self.database = database
        self._address = Address.parse(url)
        self._routes_used = routes_used
        self._connection = None
        self.response_fields = {}  # of the last response

    def __enter__(self):
        return self

    def __exit__(self, *exception):
        if self._connection is not None:
            self._connection.close()

    def at(self, database):
        """Return a caller of another database."""
        return HttpCaller(self.url, database, self._routes_used)

    def dial(self):
        return socket.create_connection((self._address.host, self._address.port), WAIT_S)

    def note_route(self, method, path):
        self._routes_used.add((method, path if path.startswith("/") else f"/databases/{{db}}/{path}"))

    def send(self, method, path, body=None, /, **query):
        """Return the body of a response as bytes; b"" for 404. Raises Refused for other errors."""
        self.note_route(method, path)
        target = path if path.startswith("/") else f"/databases/{self.database}/{path}"
        target += f"?{urlencode(query, doseq=True)}" if query else ""
        content = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        if self._connection is None or not self._connection.is_reusable:
            self.__exit__()
            self._connection = Connection(self.dial(), self._address)
        status, fields = self._connection.ask(method, target, content, {"Accept-Encoding": "gzip"})
        self.response_fields = fields
        if method == "HEAD":
            self._connection.close()  # it would wait for a body
            return str(status).encode()
        response = b"".join(self._connection.pieces())
        if fields.get("content-encoding") == "gzip":
            response = gzip.decompress(response)
        if status >= 400 and (status != 404 or response):
            raise Refused(f"{method} {target}", status, response.decode())
        return response

    def call(self, method, path, body=None, /, **query):
        """Return the JSON value of a response, or None if it has no body."""
        response = self.send(method, path, body, **query)
        return json.loads(response) if response else None

    def get(self, path, /, **query):
        return self.call("GET", path, **query)

    def query(self, text, **parameters):
        """Run a query that sees all earlier writes."""
        return self.call("POST", "queries", waiting_query(text, parameters))

    def save(self, *commands, **options):
        return self.call("POST", "bulk_docs", {"Commands": commands, **options})["Results"]

    def finish(self, operation):
        """Wait for the operation that a response names, and return its result."""

        def final_state():
            state = self.get("operations/state", id=operation["OperationId"])
            return state if state["Status"] != "InProgress" else None

        state = eventually(final_state)
        assert state["Status"] == "Completed", state
        return state["Result"]


def waiting_query(text, parameters):
    return {
        "Query": text,
        "QueryParameters": parameters,
        "WaitForNonStaleResults": True,
        "WaitForNonStaleResultsTimeout": f"00:{WAIT_S // 60:02}:00",
    }


def eventually(look):
    """Return the first true result of a function. It pauses longer than `tests.waiting`, since many threads poll."""
    deadline = time.monotonic() + WAIT_S
    while not (result := look()):
        assert time.monotonic() < deadline, f"{look} stayed false"
        time.sleep(0.1)
    return result

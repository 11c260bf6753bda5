"""The short cuts of a connection whose client repeats itself.

The native half, `pynori_core.http`, recognizes such requests. It runs a read, a write or a small query by itself only
after one like it has passed the router and the check of permissions here.
"""

from __future__ import annotations

import sys
from abc import abstractmethod
from collections.abc import Mapping
from typing import Protocol

from pynori_core.http import Moment, Wire

from pynori.errors import PynoriError
from pynori.http.core.access import Caller, Permission
from pynori.http.core.compression import answer_coding
from pynori.http.core.request import Body, Request, RequestListener, Route, answering
from pynori.http.core.response import Response
from pynori.http.core.shapes import error_response
from pynori.http.handlers import queries
from pynori.http.handlers.documents import put, written
from pynori.limits import COMPRESSED_SIZE_BYTES_MIN
from pynori.runtime.scheduling.gates import Gate

# The route of what the native half has begun.
COUNTED = Route("PUT", "", put, Permission.WRITE)


class ShortCutListener(RequestListener, Protocol):
    """The listener, as the short cuts know it."""

    gates: Mapping[str, Gate]  # of the databases that limit connections or requests, by lower-case name

    def freshness(self, request: Request) -> bytes:
        """Fields that tell the client to ask for the topology or its configuration again."""


class ShortCuts(Wire):
    """The base of `Connection`."""

    listener: ShortCutListener
    caller: Caller

    def __init__(self, moment: Moment) -> None:
        super().__init__(moment)
        self.known_state_fields = False  # of the field block that `Wire` remembers
        self.write_path = ""  # of the writes that `Wire` begins
        self.native_database = ""  # that `Wire` may read or write without a request

    @property
    @abstractmethod
    def is_at_work(self) -> bool:
        """Whether a request is arriving, running or being answered."""

    def forget_short_cuts(self) -> None:
        """Let the next request take the whole way."""
        self.known_size = 0

    @abstractmethod
    def start(self, request: Request) -> None:
        """Call the request's handler."""

    @abstractmethod
    def respond(self, request: Request, response: Response) -> None:
        """Write one whole answer."""

    def take(self, method: str, path: str, query: str, body: bytes) -> bool:
        """Run a request whose field block has been accepted before. False: it has to be parsed after all."""
        listener = self.listener
        try:
            route, database_name = listener.find(method, path)
        except PynoriError as error:
            route, database_name = answering(error), ""
        if route.multipart is not None:
            route = route.for_fields(self.known)
        if route.body is Body.STREAM or len(body) > route.body_size_bytes_max:
            return False
        self.requests += 1
        request = Request(listener, self.caller, method, path, query, self.known, route, database_name, body)
        request.state_fields = self.known_state_fields
        self.start(request)
        if (route.by_id and query.startswith("id=")) or (route.handler is queries.post and self.current is None):
            self.remember_way(request)
        return True

    def remember_way(self, request: Request) -> None:
        """Let the native half run requests that differ from this one only in the body, and the id or the hash."""
        fields = request.fields
        if "&" in request.query_text or b"if-none-match" in fields or b"if-match" in fields:
            return
        state = self.listener.server.state
        index = state.raft_index
        if request.state_fields and (self.listener.freshness(request) or b"known-raft-index" in fields):
            return
        try:
            request.route.admit(request)
            opened = request.open_database()
        except PynoriError:
            return
        gate = self.listener.gates.get(request.database_name.lower())
        if gate is not None and not gate.allows_short_cut(self, writes=request.route.permission > Permission.READ):
            return
        prefix = f"{request.method} {request.path}?id=".encode("ascii")
        self.native_database = request.database_name
        watched = state if request.state_fields else None
        if request.route.handler is queries.post:
            answer = opened.ready_queries.answer
            plain_size_bytes = COMPRESSED_SIZE_BYTES_MIN if answer_coding(request) else sys.maxsize
            self.remember_query(f"POST {request.path}".encode("ascii"), answer, plain_size_bytes, watched, index)
        elif request.method == "GET":
            self.remember_read(prefix, opened.database.bounded.answer, watched, index)
        elif request.method == "PUT":
            self.write_path = request.path
            self.remember_write(prefix, opened.database.puts, watched, index)

    def answer_compressed(self, body: bytes, etag: int) -> None:
        """Send the answer to a query that the native half has run."""
        request = self.written_request()
        self.respond(request, queries.ready_response(request, body, etag))

    def answer_write(self, id: str, change_vector: str) -> None:
        """Answer a write that the native half began and cannot answer itself."""
        self.respond(self.written_request(), written(id, change_vector))

    def answer_write_failure(self, error: BaseException) -> None:
        self.respond(self.written_request(), error_response(error, self.write_path))

    def written_request(self) -> Request:
        """Stands for a request that the native half began. The native half counts its duration."""
        return Request(self.listener, self.caller, "PUT", self.write_path, "", self.known, COUNTED, "", b"")

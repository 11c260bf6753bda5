"""One HTTP/1.1 connection: it parses requests, calls their handlers, and writes the responses in order.

httptools (llhttp in strict mode) parses heads and framing, and calls the `on_...` methods. This module adds limits,
bodies, ordering, backpressure and closing. Requests run one after the other, so a pipelined request sees the effects of
the earlier ones. A handler that responds at once needs no asyncio task; see `core/response.py`.

The base class `Wire`, in `pynori_core.http`, is the native half. It reads simple requests without the parser, calls the
handlers (`start`) and writes whole responses (`respond`). It also defines the attributes that are not set here.

A *turn* is the connection's share of one iteration of the event loop, in which it starts at most STARTS_PER_TURN_MAX
requests. An *offer* is a request's `Upgrade` field. To *give away* the connection is to hand its transport to another
protocol, such as WebSocket.

Invariants:

- `current` is the request whose response is due, and `queue` holds the later ones in order. If `current` is None, the
  queue is empty, unless writing is paused or the connection waits for its next turn.
- Once `closing` is set, nothing more is parsed. Whatever arrives is discarded until the peer or a deadline ends the
  connection.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Iterator, Mapping
from functools import cached_property
from typing import NoReturn, Protocol

import httptools
from pynori_core.http import Shared, Wire

from pynori.errors import BadRequest, OperationCanceled, OutcomeNotKnown, Overloaded, PynoriError
from pynori.http.authentication.proxies import FORWARDED_FOR
from pynori.http.connection.admission import Admission
from pynori.http.connection.unsecured import OwnNames
from pynori.http.core.access import ANYBODY, Caller, Permission
from pynori.http.core.body import GZIP, ZSTD, BodyBroken, BodyStream, BufferedBody
from pynori.http.core.compression import answer_coding, coding_fields, compress, compress_chunks
from pynori.http.core.end_mark import choose_mark, mark_fields, mark_whole, warn_once_of_old_proxy, with_evident_end
from pynori.http.core.head import (
    BODY_FIELDS,
    body_coding,
    check_head,
    head_too_large,
    is_passed_over,
    takes_gzip,
    to_origin_form,
    without_offer,
)
from pynori.http.core.intake import hand_over, may_read_on
from pynori.http.core.request import Body, Request, RequestListener, answering
from pynori.http.core.resending import prevent_resending, refusal_of_head
from pynori.http.core.response import PACKED, Answer, Reply, Response, StreamResponse, Upgrade, field, settle
from pynori.http.core.shapes import as_pynori_error, error_response
from pynori.http.core.stream import close_chunks, gather
from pynori.letters import to_lower
from pynori.limits import (
    BODY_SHARED_PAUSE_MS,
    BUDGET_FREE_SIZE_BYTES,
    COMPRESSED_SIZE_BYTES_MAX,
    LEFT_CLIENT_WAIT_MS,
    PIPELINED_REQUESTS_MAX,
    REQUEST_HEAD_SIZE_BYTES_MAX,
    STREAM_CHUNK_SIZE_BYTES,
)
from pynori.runtime.net.delivery import measure_delivery, set_reset_on_close
from pynori.runtime.net.sockets import peer_has_gone
from pynori.runtime.reporting import node_names
from pynori.runtime.scheduling.fair_pool import work_for
from pynori.runtime.scheduling.gates import Gate
from pynori.runtime.scheduling.tasks import cancel_with_arguments

LONG_READS = frozenset(("query", "stream", "multi_get"))  # operations of routes
RESET = b"RESET "
STAND_IN = b"PATCH "  # replaces RESET for the parser; it has the same length, so offsets stay valid
STARTS_PER_TURN_MAX = 4  # One read may hold thousands of pipelined requests. Other connections go in between.

log = logging.getLogger("pynori.http")


class ConnectionListener(RequestListener, Protocol):
    """The part of the `Listener` that connections use."""

    loop: asyncio.AbstractEventLoop
    shared: Shared
    gates: Mapping[str, Gate]  # of the databases that limit connections or requests, by lower-case name
    own_names: OwnNames | None  # None: it responds to any name
    linger_s: float  # how long a closed connection waits for its peer to close too

    def opened(self, connection: Connection) -> None:
        """Count the connection, or turn it away."""

    def lost(self, connection: Connection) -> None:
        """Forget the connection."""

    def gave_away(self, transport: asyncio.Transport) -> None:
        """Keep the transport of a connection that has left HTTP, to close it with the others."""

    def worker_protocol(self, connection: Connection) -> asyncio.Protocol | None:
        """The protocol for a subscription worker; None: this address serves no more of them."""

    def wait_for_state(self, request: Request) -> Reply:
        """Call the request's route once this node has applied the raft index that the client has seen."""

    def head(self, status: int, content_type: bytes) -> bytes:
        """Status line and constant fields of an answer with a body."""

    def bare_head(self, status: int) -> bytes:
        """The same for an answer without a body."""

    def last_answer(self, error: PynoriError) -> bytes:
        """The whole response for a connection that is refused before anything of it is parsed."""

    def freshness(self, request: Request) -> bytes:
        """Fields that tell the client to ask for the topology or its configuration again."""

    def note_disk_wait(self, request: Request, duration_ms: float) -> None:
        """The event loop has waited for the disk, probably in the handler of this request."""


class Connection(Wire, asyncio.Protocol):
    """The protocol object of one accepted socket."""

    listener: ConnectionListener

    def __init__(self, listener: ConnectionListener) -> None:
        super().__init__(listener, listener.shared)
        self.caller: Caller = ANYBODY  # after the first request, only `change_caller` sets it

        # The message that is being parsed.
        self.head_fed = 0  # bytes fed since the head began in an earlier feed
        self.request: Request | None = None  # its head is complete, its body is not
        self.buffer: BufferedBody | None = None
        self.fault: PynoriError | None = None  # why a callback ended the parsing
        self.continue_due = False  # "100 Continue" has to be sent when the earlier answers are out
        self.is_reset = False  # the head that is being parsed began with RESET
        self.head_without_offer = b""  # of a request whose offer of another protocol is passed over

        # Requests on their way to an answer.
        self.admission = Admission()
        self.queue = deque[Request]()
        self.task: asyncio.Task[None] | None = None
        self.starts_in_turn = 0
        self.is_turn_requested = False
        self.is_streaming = False  # the head of the current response is out

        # Flow and end.
        self.drained: asyncio.Future[None] | None = None
        self.paused_at = 0.0
        self.peer_done = False  # the peer sends no more
        self.upgrading: Upgrade | None = None  # agreed to; the parser has not come to the end of the request
        self.upgraded: Request | None = None  # the request that has asked for the upgrade
        self.behind_upgrade = b""  # what came behind the request that asks for an upgrade
        self.close_deadline = 0.0
        self.acknowledged_size = 0  # the bytes that the peer had acknowledged when it last made progress
        self.window_at = 0.0  # begin of the window over which the body's rate is measured, or of the head
        self.window_size = 0

    # ---------------------------------------------------------------- bytes in

    @cached_property
    def parser(self) -> httptools.HttpRequestParser:
        """The HTTP parser, which is created on first use.

        The Node.js client opens a connection for each request, and simple requests do not need the parser.
        """
        return httptools.HttpRequestParser(self)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = transport
        self.listener.opened(self)

    def parse(self, data: bytes) -> None:
        """Feed what has arrived to the parser."""
        self.starts_in_turn = 0
        rest = self.feed(data)
        while self.head_without_offer:
            head, self.head_without_offer = self.head_without_offer, b""
            self.parser = httptools.HttpRequestParser(self)
            self.feed(head)
            rest = self.feed(rest)

    def feed(self, data: bytes) -> bytes:
        """Feed bytes to the parser. If it stops at an offer that is ignored, return the bytes after that head."""
        if self.closing or self.last_request:
            return b""
        is_between_requests = not (self.in_head or self.in_body)
        if (
            is_between_requests
            and not self.requests
            and data[:1] == b"{"
            and (worker := self.listener.worker_protocol(self))
        ):
            self.hand_over(worker, data)
            return b""
        if is_between_requests and data.startswith(RESET):
            # The parser knows only standard methods, so RESET is disguised. That works only at the start of the data;
            # anywhere else the parser refuses it.
            data = STAND_IN + data[len(RESET) :]
            self.is_reset = True
        if self.in_head:
            self.head_fed += len(data)
        try:
            self.parser.feed_data(data)
        except httptools.HttpParserUpgrade as upgrade:
            if self.head_without_offer:
                return data[upgrade.args[0] :]
            # The handler decides whether the connection leaves HTTP. If not, this was its last request.
            self.last_request = True
            self.behind_upgrade = data[upgrade.args[0] :]
            if self.upgrading is not None:
                self.give_away(self.upgrading)
            else:
                self.close_if_done()
            return b""
        except httptools.HttpParserError as error:
            self.reject(self.fault or BadRequest(f"malformed HTTP request: {str(error)[:200]}"))
            return b""
        if self.buffer is not None and self.buffer.size > BUDGET_FREE_SIZE_BYTES:
            self.update_reading()
            if len(data) >= STREAM_CHUNK_SIZE_BYTES:
                self.give_way()
        elif self.in_head and self.head_fed > REQUEST_HEAD_SIZE_BYTES_MAX:
            self.reject(head_too_large("REQUEST_HEAD_SIZE_BYTES_MAX"))
        return b""

    # ---------------------------------------------------------------- callbacks of the parser; see also Wire

    def head_begun(self) -> None:
        self.head_fed = 0
        self.window_at = self.shared.now

    def on_headers_complete(self) -> None:
        self.in_head = False
        if b"upgrade" in self.fields and is_passed_over(self.fields):
            # The parser reads no body after an `Upgrade` field, so a new parser reads this request again without it.
            method = self.parser.get_method()
            self.head_without_offer = without_offer(method, self.target, self.parser.get_http_version(), self.fields)
            return
        self.in_body = True
        self.requests += 1
        self.window_at = self.shared.now
        self.window_size = 0
        version = self.parser.get_http_version()
        request = self.make_request(version)
        try:
            check_head(request, version)
            self.check_host(request)
            if request.route.body is not Body.NONE:
                request.route.admit(request)  # nothing is read that the caller may not send
                if self.listener.gates and self.current is None and not self.queue:
                    self.pass_gate(request)
            gzip, zstd = takes_gzip(request), body_coding(request) == ZSTD
        except PynoriError as error:
            self.stop(refusal_of_head(request, error))
        self.request = request
        if b"transfer-encoding" in request.fields:
            # The parser reports the fields behind a chunked body in the same way; they are no part of the head.
            self.fields = {b"transfer-encoding": b"chunked"}
        if request.route.body is Body.STREAM:
            request.stream = BodyStream(gzip, self.update_reading, zstd)
            self.submit(request)
        elif not BODY_FIELDS.isdisjoint(request.fields):
            self.buffer = BufferedBody(request.route.body_size_bytes_max, gzip, zstd)
        if b"expect" in request.fields and version == "1.1":
            self.continue_due = True
            self.send_continue()

    def check_host(self, request: Request) -> None:
        """Raise Forbidden if the listener responds only to its own names, and the request has another."""
        names = self.listener.own_names
        host = request.fields.get(b"host")
        if names is not None and host is not None and not names.has(host):
            request.refuse(names.refusal(host))

    def make_request(self, version: str) -> Request:
        """Build the request for the parsed head. Without a route, it gets one that responds with the error."""
        if not self.target.startswith(b"/"):
            self.target = to_origin_form(self.parser.get_method(), self.target, self.fields, version)
        path, _, query = self.target.decode("latin-1").partition("?")
        method = "RESET" if self.is_reset else self.parser.get_method().decode("ascii")
        self.is_reset = False
        database_name = ""
        try:
            route, database_name = self.listener.find(method, path)
        except PynoriError as error:
            route = answering(error)
        if route.multipart is not None:
            route = route.for_fields(self.fields)
        request = Request(self.listener, self.caller, method, path, query, self.fields, route, database_name, b"")
        request.keep_alive = self.parser.should_keep_alive() and version == "1.1"
        request.accepts_chunks = version == "1.1"
        return request

    def on_body(self, data: bytes) -> None:
        self.window_size += len(data)
        request = self.request
        if request is not None and request.stream is not None:
            request.stream.push(data)
            if request.stream.full:
                self.update_reading()
        elif self.buffer is not None:
            try:
                self.buffer.push(data)
            except PynoriError as error:
                self.stop(error)

    def on_message_complete(self) -> None:
        self.in_body = False
        self.continue_due = False
        request, self.request = self.request, None
        if request is None:
            return
        if request.stream is not None:
            request.stream.end()
            return
        if self.buffer is not None:
            hand_over(request, self.buffer)
            self.buffer = None
        self.submit(request)

    def decompress(self, request: Request) -> bool:
        """Decompress the body of a natively read request. Return False to leave this coding or size to the parser."""
        coding = request.fields[b"content-encoding"]
        if coding not in (GZIP, ZSTD) or not 0 < len(request.body) <= BUDGET_FREE_SIZE_BYTES:
            return False
        buffer = BufferedBody(request.route.body_size_bytes_max, coding == GZIP, coding == ZSTD)
        buffer.push(request.body)
        hand_over(request, buffer)
        return True

    def refuse_head(self, limit: str) -> None:
        self.stop(head_too_large(limit))

    def refuse_twice(self, name: bytes) -> None:
        self.stop(BadRequest(f"the header field '{name.decode('latin-1')}' is given twice"))

    def stop(self, error: PynoriError) -> NoReturn:
        """End the parsing from inside a callback."""
        self.fault = error
        raise error

    def reject(self, error: PynoriError) -> None:
        """Refuse the bytes that came: answer with the error, after the earlier answers, and close."""
        request, self.request = self.request, None
        self.in_head = self.in_body = False
        if request is not None and request.stream is not None:
            # Its handler is at work or next in line; it meets the error where it reads, and answers it.
            request.stream.fail(error)
            request.keep_alive = False
            self.last_request = True
            return
        self.buffer = None
        if request is not None:
            request.release()
        path = self.target.decode("latin-1").partition("?")[0]
        refusal = Request(self.listener, self.caller, "", path, "", {}, answering(error), "", b"")
        refusal.keep_alive = False
        refusal.unread = True
        self.submit(refusal)
        self.last_request = True

    # ---------------------------------------------------------------- requests to answers

    def submit(self, request: Request) -> None:
        """Start a request now if it may, and otherwise queue it behind the earlier ones."""
        if not self.queue and self.take_start():
            self.start(request)
        else:
            self.queue.append(request)
            self.update_reading()

    def take_start(self) -> bool:
        """Use up one start of this turn, or return False. If only the turn is over, ask the loop for the next one."""
        if self.current is not None or self.write_paused:
            return False
        if self.starts_in_turn < STARTS_PER_TURN_MAX:
            self.starts_in_turn += 1
            return True
        if not self.is_turn_requested:
            self.is_turn_requested = True
            self.listener.loop.call_soon(self.take_turn)
        return False

    def take_turn(self) -> None:
        self.is_turn_requested = False
        self.advance()

    def change_caller(self, caller: Caller) -> bool:
        """Apply new permissions. Return False if a running request has lost some, so that the connection must end."""
        previous, self.caller = self.caller, caller
        under_way = [running for running in (self.current, self.upgraded) if isinstance(running, Request)]
        for request in (*under_way, self.request, *self.queue):
            if request is not None:
                request.caller = caller
        return all(caller.held(running.database_name) >= previous.held(running.database_name) for running in under_way)

    def follow(self, request: Request, reply: Reply) -> None:
        """Go on with a reply that is neither a Response nor a Deferred."""
        if isinstance(reply, Upgrade):
            self.upgrade(request, reply)
        else:
            self.current = request
            self.task = self.listener.loop.create_task(self.run(request, reply))

    def failure(self, request: Request, error: BaseException) -> Response:
        """Return the response to an error. That of a route for administration calls nodes by their names."""
        if isinstance(error, PynoriError) and request.route.path.startswith(node_names.ROUTE_PREFIXES):
            message = self.listener.server.state.naming.names.apply(error.message)
            if message != error.message:
                error.args = (message,)
        return prevent_resending(request, error_response(error, request.url))

    def pass_gate(self, request: Request) -> None:
        """Count the request against the limits of its database, and raise Overloaded if one is reached."""
        if self.transport is not None:
            self.admission.enter(self.listener.gates, self, self.transport, request)

    async def run(self, request: Request, reply: Reply) -> None:
        """The task of a request whose handler has to wait, or whose answer is a stream."""
        answer: Answer
        work_for(request.database_name)
        try:
            answer = await settle(reply)
        except Exception as error:
            answer = self.failure(request, error)
        if isinstance(answer, StreamResponse):
            self.is_streaming = True
            await self.send_stream(request, answer)
            self.is_streaming = False
            request.release()
        elif isinstance(answer, Upgrade):
            self.task = None
            self.current = None
            self.upgrade(request, answer)
            return
        else:
            self.respond(request, prevent_resending(request, answer))
        self.task = None
        self.current = None
        self.advance()

    def advance(self) -> None:
        """Run what waits, and continue reading when there is room again."""
        self.starts_in_turn = 0
        while self.queue and not self.closing and self.take_start():
            self.start(self.queue.popleft())
        self.close_if_done()
        if not self.closing:
            self.send_continue()
            self.update_reading()

    def coding_for(self, request: Request, body: bytes) -> bytes:
        """Return the coding in which a body of at least COMPRESSED_SIZE_BYTES_MIN is sent, or b"" for none."""
        return answer_coding(request) if len(body) <= COMPRESSED_SIZE_BYTES_MAX else b""

    coding_fields = staticmethod(coding_fields)
    compress = staticmethod(compress)
    mark_whole = staticmethod(mark_whole)

    async def send_stream(self, request: Request, response: StreamResponse) -> None:
        """Write an answer that is made while it is sent."""
        transport = self.transport
        if transport is None or self.closing:
            await close_chunks(response.chunks)
            return
        listener = self.listener
        chunked = response.size_bytes is None and request.accepts_chunks
        ends_by_closing = response.size_bytes is None and not request.accepts_chunks
        close = not request.keep_alive or self.shared.draining or request.unread
        fields = response.fields + self.freshness(request)
        coding = b""
        if response.size_bytes is not None:
            fields += b"Content-Length: %d\r\n" % response.size_bytes
        elif response.content_type != PACKED and (coding := answer_coding(request)):
            fields += coding_fields(coding)
        if mark := choose_mark(request, response):
            fields += mark_fields(mark)
        elif ends_by_closing and FORWARDED_FOR in request.fields:
            warn_once_of_old_proxy()
        if chunked:
            fields += b"Transfer-Encoding: chunked\r\n"
        if close:
            fields += b"Connection: close\r\n"
        if ends_by_closing:
            # A part must not look like the whole, so any end is a reset until the last write is complete.
            set_reset_on_close(transport, True)
            transport.set_write_buffer_limits(high=0)
        transport.write(listener.head(response.status, response.content_type) + fields + b"\r\n")
        if request.method == "HEAD":
            await close_chunks(response.chunks)
        elif not await self.send_chunks(response.chunks, chunked, coding, mark):
            return
        if self.transport is not None:
            if chunked and request.method != "HEAD":
                self.transport.write(b"0\r\n\r\n")
            if ends_by_closing and not transport.is_closing():
                set_reset_on_close(transport, False)
            self.active_at = self.shared.now
            self.count(request, response.status)
            if close:
                self.close(linger=True)

    async def send_chunks(
        self, chunks: Iterator[bytes] | AsyncIterator[bytes], chunked: bool, coding: bytes, mark: bytes
    ) -> bool:
        """Write all pieces, no faster than the client reads; False when the connection ended before they did.

        The status is out: a failure can only end the connection.
        """
        content = with_evident_end(gather(chunks), mark)
        try:
            async for piece in compress_chunks(content, coding) if coding else content:
                transport = self.transport
                if transport is None:
                    return False
                transport.writelines((b"%x\r\n" % len(piece), piece, b"\r\n") if chunked else (piece,))
                if self.write_paused:
                    await self.drain()
                else:
                    await asyncio.sleep(0)  # other connections have their turn between two chunks
            return self.transport is not None
        except asyncio.CancelledError:
            raise
        except Exception as error:
            log.error("a streamed response failed after its first byte: %s", as_pynori_error(error, "a stream").message)
            self.abort()
            return False
        finally:
            await close_chunks(chunks)

    def upgrade(self, request: Request, upgrade: Upgrade) -> None:
        """Leave HTTP once the parser knows where the request ends. A request that asked for no upgrade gets a 426."""
        self.upgraded = request
        if to_lower(request.fields.get(b"upgrade", b"")) != upgrade.name.encode("ascii"):
            fields = field("Upgrade", upgrade.name)
            self.respond(request, Response(426, b"", fields, close=True))
        elif self.last_request:
            self.give_away(upgrade)
        else:
            self.upgrading = upgrade

    def give_away(self, upgrade: Upgrade) -> None:
        """Hand the socket to another protocol."""
        transport = self.transport
        if transport is None or self.closing:
            return
        lines = b"Connection: Upgrade\r\n" + field("Upgrade", upgrade.name) + upgrade.fields
        transport.write(self.listener.bare_head(101) + lines + b"\r\n")
        self.hand_over(upgrade.protocol, self.behind_upgrade)

    def hand_over(self, protocol: asyncio.Protocol, rest: bytes) -> None:
        """Give the transport to another protocol, together with `rest`, the bytes that have already arrived for it."""
        transport = self.transport
        assert transport is not None
        if self.reading_paused:
            self.reading_paused = False
            transport.resume_reading()
        self.upgrading = None
        self.transport = None
        self.closing = True
        self.listener.lost(self)
        self.listener.gave_away(transport)
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        if rest:
            protocol.data_received(rest)

    def send_continue(self) -> None:
        """Send "100 Continue" if the client waits for it, once all earlier responses are out."""
        if self.continue_due and self.transport is not None and not self.queue:
            stream = self.request.stream if self.request is not None else None
            if self.current is None or (stream is not None and self.current is self.request):
                self.continue_due = False
                self.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")

    # ---------------------------------------------------------------- flow

    def pause_writing(self) -> None:
        self.write_paused = True
        self.update_reading()

    def resume_writing(self) -> None:
        self.write_paused = False
        self.active_at = self.shared.now
        if self.drained is not None and not self.drained.done():
            self.drained.set_result(None)
        self.advance()

    async def drain(self) -> None:
        """Wait until the socket takes more. Returns at once when it does."""
        if self.write_paused and self.transport is not None:
            self.drained = self.listener.loop.create_future()
            await self.drained
            self.drained = None

    def give_way(self) -> None:
        """Pause reading, so that other connections get their turn. Add a delay if other databases are in use."""
        if self.transport is not None and not (self.reading_paused or self.closing or self.transport.is_closing()):
            self.reading_paused = True
            self.paused_at = self.shared.now
            self.transport.pause_reading()
            pause_ms = BODY_SHARED_PAUSE_MS if self.listener.server.turns.is_shared else 0
            self.listener.loop.call_later(pause_ms / 1_000, self.update_reading)

    def update_reading(self) -> None:
        """Read from the socket only while there is room for what it brings."""
        if self.transport is None or self.closing or self.transport.is_closing():
            return
        stream = self.request.stream if self.request is not None else None
        pause = self.write_paused or len(self.queue) >= PIPELINED_REQUESTS_MAX or (stream is not None and stream.full)
        if not pause and self.request is not None and self.buffer is not None:
            is_next = not self.queue and self.current is None
            try:
                pause = not may_read_on(self.request, self.buffer, is_next, self.update_reading)
            except Overloaded as error:
                self.reject(error)
                return
        if pause and not self.reading_paused:
            self.reading_paused = True
            self.paused_at = self.shared.now
            self.transport.pause_reading()
        elif not pause and self.reading_paused:
            self.reading_paused = False
            self.window_at = self.shared.now
            self.window_size = 0
            self.transport.resume_reading()

    # ---------------------------------------------------------------- the end

    @property
    def idle(self) -> bool:
        return self.current is None and not self.queue and not self.in_head and not self.in_body

    @property
    def is_at_work(self) -> bool:
        return not self.closing and (self.current is not None or self.in_body or self.write_paused)

    @property
    def is_writing(self) -> bool:
        """Whether a request that may change something is running, and has no response yet."""
        current = self.current
        if self.closing or self.is_streaming or not isinstance(current, Request):
            return False
        return current.route.permission > Permission.READ or current.route.is_audited

    def end_upload(self) -> None:
        """Make a handler that still reads its body respond, for the server stops."""
        if self.request is not None and self.request.stream is not None:
            reason = "the node is stopping, and reads no more of the request. What it has committed stays stored."
            self.request.stream.fail(OperationCanceled(reason))

    def give_up(self) -> None:
        """Begin no further request, for the server stops. A write is told that its outcome is unknown."""
        if self.is_writing:
            request = self.current
            error = OutcomeNotKnown(
                "the node is stopping, and the write may or may not be stored. Read before you repeat it."
            )
            self.respond(request, error_response(error, request.url, close=True))
        elif not self.closing:
            self.last_request = True
            self.drop_requests()
            self.close_if_done()

    def close_if_done(self) -> None:
        if self.last_request and self.current is None and not self.queue:
            self.close(linger=True)

    def close(self, linger: bool) -> None:
        """Close the connection after what is written.

        linger: read on for a while until the peer closes too. A peer that still sends would get a reset, which discards
        the answer that it has not read. The connection also lingers if an answer is still on its way.
        """
        transport = self.transport
        if transport is None or self.closing:
            return
        self.closing = True
        self.drop_requests()
        if not linger and (delivery := measure_delivery(transport)) is not None:
            linger = delivery.has_unsent
        if linger and not self.peer_done and transport.can_write_eof():
            self.close_deadline = self.shared.now + self.listener.linger_s
            if self.reading_paused:
                self.reading_paused = False
                transport.resume_reading()
            transport.write_eof()
        else:
            transport.close()

    def abort(self) -> None:
        if self.transport is not None:
            self.transport.abort()

    def eof_received(self) -> bool:
        """The peer sends no more. Answers that are due still go out."""
        self.release_held()
        stream = self.request.stream if self.request is not None else None
        self.peer_done = True
        if self.closing:
            return False
        if stream is not None:
            stream.fail(BodyBroken("the request body ended before its declared length"))
        self.last_request = True
        if isinstance(self.current, Request) and self.current.route.operation in LONG_READS:
            self.listener.loop.call_later(LEFT_CLIENT_WAIT_MS / 1_000, self.look_for_peer, self.current, True)
        return self.current is not None or bool(self.queue)

    def look_for_peer(self, request: Request, first: bool) -> None:
        """Abort a long read if its client has disconnected, rather than only closed its sending side."""
        if self.current is not request or self.transport is None:
            return
        if peer_has_gone(self.transport, probe=first):
            self.abort()
        else:
            self.listener.loop.call_later(LEFT_CLIENT_WAIT_MS / 1_000, self.look_for_peer, request, False)

    def connection_lost(self, failure: Exception | None) -> None:
        self.transport = None
        self.closing = True
        self.listener.lost(self)
        if self.request is not None and self.request.stream is not None:
            self.request.stream.fail(BodyBroken("the connection was lost before the end of the request"))
        if self.drained is not None and not self.drained.done():
            self.drained.set_result(None)
        if self.task is not None:
            cancel_with_arguments(self.task)
        self.drop_requests()

    def drop_requests(self) -> None:
        """Forget the requests that get no answer. One that is at work keeps its claim until the work has ended."""
        current = self.current
        work = self.task or (self.deferred.future if self.deferred else None)
        if work is not None and isinstance(current, Request):
            work.add_done_callback(lambda _: current.release())
        for request in (self.request, *self.queue):
            if request is not None and request is not current:
                request.release()
        self.buffer = None
        self.queue.clear()

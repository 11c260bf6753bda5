"""A small HTTP server that shows an embedded database in the Studio, for `Database.studio`.

It serves the Studio's files, and imitates the few read-only routes of a real server that the Studio needs.

It listens on the loopback interface, which other users of the machine can reach too. So its URL contains a random
secret. The first response stores that in a cookie, and every request must have one or the other.
"""

from __future__ import annotations

import contextlib
import hmac
import os
import socket
from collections.abc import Mapping
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any
from urllib.parse import parse_qsl, quote, unquote

import msgspec

import pynori
from pynori import limits
from pynori.api import page_queries
from pynori.api.backend import Backend
from pynori.documents.shortening import shortened
from pynori.errors import Forbidden, InvalidArgument, PynoriError, RouteNotFound, with_our_errors
from pynori.rql.outline import outline
from pynori.runtime.files.studio_files import PAGE_FIELDS, START, find_file
from pynori.runtime.net.address import SERVER, Address
from pynori.runtime.scheduling import threads
from pynori.runtime.system.rand import SystemRand

PAGE_SIZE_DEFAULT = 100
PAGE_SIZE_MAX = 2**31 - 1
QUERY_SIZE_BYTES_MAX = limits.MIB


def page_path(database: str) -> str:
    return f"{START}#databases/documents?&database={quote(database, safe='')}"


class Page(ThreadingTCPServer):
    """The server, which runs in a thread from its creation until `close`. The constructor may raise OSError."""

    daemon_threads = True

    def __init__(self, backend: Backend) -> None:
        super().__init__((SERVER.host, 0), _Handler)
        port = self.server_address[1]
        self.backend = backend
        self.secret = SystemRand().random_bytes(16).hex()
        self.cookie = f"pynori-{port}={self.secret}"
        self.url = f"{Address(SERVER.scheme, SERVER.host, port)}/?token={self.secret}"
        self._process_id = os.getpid()
        threads.start("page", self.serve_forever)

    def close(self) -> None:
        if os.getpid() == self._process_id:
            self.socket.shutdown(socket.SHUT_RDWR)  # wakes its thread
            self.shutdown()
        self.server_close()

    @with_our_errors
    def answer(self, path: str, query: Mapping[str, str], body: bytes) -> Any:
        """Return the response to a request: a value to send as JSON, the bytes of a file, or None for a missing
        document.
        """
        backend = self.backend
        if path == "/build/version":
            return {"PynoriVersion": pynori.__version__, "IsEmbedded": True}
        if path in ("/certificates/whoami", "/alerts"):
            return {}
        if path == "/databases":
            entry = {"Name": backend.name, "State": "Online", "DocumentsCount": backend.count()}
            return entry if "name" in query else {"Databases": [entry]}
        route = unquote(path).removeprefix(f"/databases/{backend.name}")
        if route == "/collections/stats":
            return {"CountOfDocuments": backend.count(), "Collections": backend.collections()}
        if route == "/catalog":
            return backend.catalog()
        if route == "/queries":
            asked = msgspec.json.decode(body, type=dict[str, Any]) | {"WaitForNonStaleResults": True}
            return msgspec.Raw(backend.ask_json(msgspec.json.encode(asked)))
        if route == "/queries/page":
            return page_queries.page(backend, body)
        if route == "/queries/values":
            return page_queries.values(backend, body)
        if route == "/streams/queries":
            return page_queries.export_query(backend, body, query.get("format", "json"))
        if route == "/collections/export":
            count = int(query.get("pageSize", PAGE_SIZE_MAX))
            return page_queries.export_collection(backend, query.get("name"), count, query.get("format", "json"))
        if route == "/docs" and "id" in query:
            stored = backend.read(query["id"])
            return None if stored is None else {"Results": [msgspec.Raw(stored.json)], "Includes": {}}
        if route == "/queries/check":
            return outline(str(msgspec.json.decode(body, type=dict[str, Any]).get("Query") or ""))
        if route in ("/docs", "/collections/docs", "/collections/preview"):
            start, count = int(query.get("start", 0)), int(query.get("pageSize", PAGE_SIZE_DEFAULT))
            prefix = query.get("startsWith")
            scan = backend.scan(prefix, query.get("name"), "", start, count, prefix is None)
            shown = shortened if route == "/collections/preview" else msgspec.Raw
            return {"Results": list(scan.of(lambda each: shown(each.json)))}
        raise RouteNotFound(f"{path} is only available on a server")


class _Handler(BaseHTTPRequestHandler):
    server: Page
    timeout = limits.CLIENT_TIMEOUT_MS / 1_000

    def log_message(self, format: str, *arguments: Any) -> None:
        """Log nothing, because the standard streams belong to the host program."""

    def handle(self) -> None:
        with contextlib.suppress(OSError):  # the browser has gone
            super().handle()

    def do_GET(self) -> None:
        try:
            self._answer()
        except (PynoriError, ValueError, OverflowError, msgspec.DecodeError) as error:
            self._send(getattr(error, "status", 400), msgspec.json.encode({"Message": str(error)}))

    do_POST = do_GET

    def _answer(self) -> None:
        page = self.server
        path, _, rest = self.path.partition("?")
        query = dict(parse_qsl(rest))
        size_bytes = int(self.headers.get("Content-Length", 0))
        if not 0 <= size_bytes <= QUERY_SIZE_BYTES_MAX:
            raise InvalidArgument(f"a query must have at most {QUERY_SIZE_BYTES_MAX:,} bytes, got {size_bytes:,}")
        body = self.rfile.read(size_bytes)
        has_cookie = any(_equals(each.strip(), page.cookie) for each in self.headers.get("Cookie", "").split(";"))
        if not has_cookie and not _equals(query.get("token", ""), page.secret):
            raise Forbidden("the access token is missing or wrong. Open the full URL that db.studio() returns.")
        if path == "/":
            cookie = f"{page.cookie}; HttpOnly; SameSite=Lax"
            self._send(302, b"", {"Location": page_path(page.backend.name), "Set-Cookie": cookie})
        elif (file := find_file(path.removeprefix("/studio/"), query.get("file", ""))) is not None:
            self._send(200, file.body, {"Content-Type": file.content_type.decode()})
        else:
            value = page.answer(path, query, body)
            content = value if isinstance(value, bytes) else msgspec.json.encode(value)
            self._send(404 if value is None else 200, content)

    def _send(self, status: int, body: bytes, fields: Mapping[str, str] | None = None) -> None:
        self.send_response(status)
        usual = {"Content-Type": "application/json", "Content-Length": str(len(body)), **PAGE_FIELDS}
        for name, value in {**usual, **(fields or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


def _equals(given: str, secret: str) -> bool:
    return hmac.compare_digest(given.encode(), secret.encode())

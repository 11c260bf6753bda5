import asyncio
from collections.abc import Callable, Coroutine
from typing import Any, final

# ---- requests

def now_us() -> float: ...

class RequestBase:
    listener: Any
    caller: Any
    method: str
    path: str
    query_text: str
    fields: dict[bytes, bytes]
    route: Any
    database_name: str
    body: bytes
    began_us: float
    values: Any
    stream: Any
    claim: Any
    audit_line: Any
    keep_alive: bool
    accepts_chunks: bool
    unread: bool
    def __init__(
        self, listener: Any, caller: Any, method: str, path: str, query_text: str, fields: dict[bytes, bytes],
        route: Any, database_name: str, body: bytes,
    ) -> None: ...  # fmt: skip
    @property
    def query(self) -> dict[str, list[str]]: ...
    def text(self, key: str, default: str = "") -> str: ...
    def texts(self, key: str) -> list[str]: ...
    def required(self, key: str) -> str: ...
    def number(self, key: str, default: int, minimum: int = 0, maximum: int = ...) -> int: ...
    def flag(self, key: str, default: bool = False) -> bool: ...
    def has_cached(self, etag: str) -> bool: ...

# ---- responses

JSON: bytes

@final
class Response:
    status: int
    body: bytes
    fields: bytes
    content_type: bytes
    close: bool
    is_encodable: bool
    def __init__(
        self, status: int = 200, body: bytes = b"", fields: bytes = b"", content_type: bytes = ..., close: bool = False
    ) -> None: ...

@final
class Deferred:
    future: asyncio.Future[Any]
    render: Callable[[Any], Any]
    recover: Callable[[BaseException], Coroutine[Any, Any, Any]] | None
    def __init__(
        self, future: asyncio.Future[Any], render: Callable[[Any], Any],
        recover: Callable[[BaseException], Coroutine[Any, Any, Any]] | None = None,
    ) -> None: ...  # fmt: skip

def etag_field(etag: str) -> bytes: ...
def tagged_response(request: RequestBase, body: bytes, etag: str) -> Response: ...
def result_member(response: Response, is_first: bool) -> bytes | None: ...

# ---- wire

@final
class Shared:
    now: float
    draining: bool
    state_changes: int
    transport_codings: frozenset[bytes]
    watcher: Callable[[Any, int], None] | None
    def __init__(
        self, request_type: type[RequestBase], streamed: object, bounds_ms: tuple[float, ...],
        compressed_size_bytes_min: int,
    ) -> None: ...  # fmt: skip
    @property
    def heads(self) -> dict[int, bytes]: ...
    def restrict_hosts(self, is_own_host: Callable[[bytes], bool]) -> None: ...

class Wire:
    listener: Any
    caller: Any
    transport: Any
    current: Any
    deferred: Deferred | None
    queue: Any
    last_request: bool
    closing: bool
    write_paused: bool
    reading_paused: bool
    active_at: float
    requests: int
    in_head: bool
    in_body: bool
    target: bytes
    fields: dict[bytes, bytes]
    def __init__(self, listener: Any, shared: Shared) -> None: ...
    @property
    def shared(self) -> Shared: ...
    def data_received(self, data: bytes) -> None: ...
    def release_held(self) -> None: ...
    def start(self, request: RequestBase) -> None: ...
    def respond(self, request: RequestBase, response: Response) -> None: ...
    def freshness(self, request: RequestBase) -> bytes: ...
    def count(self, request: RequestBase, status: int) -> None: ...

# ---- forwarding

def id_in_query(request: RequestBase) -> str | None: ...
def id_in_batch(request: RequestBase) -> str | None: ...
def whole_result(response: Response) -> tuple[int, bytes, bytes, bytes, bool]: ...

class ForwarderBase:
    def __init__(
        self, call_name: str, request_type: type[RequestBase], anybody: object, bucket_of: Callable[[str], int]
    ) -> None: ...
    def forward(
        self, request: RequestBase, id: str | None, recover: Callable[..., Coroutine[Any, Any, Any]]
    ) -> Deferred | None: ...
    def response_of(self, result: Any) -> Any: ...
    def serve(
        self,
        listener: Any,
        opened: Any,
        input: Any,
        method: str,
        path: str,
        query: str,
        fields: dict[bytes, bytes],
        described_caller: list[Any] | None,
        body: bytes,
    ) -> Any: ...

"""The backend through which the Python API reads and writes a database on a server or a cluster.

`ServerBackend` implements `api/backend.py` with HTTP requests. `Router` chooses the node for each request, reads go
through `Cache`, and `writes.py` stores each transaction exactly once.

Servers keep their counters for new ids in the collection `@hilo`. Scans and counts leave it out, because an embedded
database has no such documents.
"""

from __future__ import annotations

import socket
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, NoReturn, Unpack

import msgspec

from pynori import limits
from pynori.api.backend import Amounts, Backend, BulkTransaction, Command, Edited, Load, Query, Question, Transaction
from pynori.api.column_offers import body_with_offer
from pynori.api.database import Database
from pynori.api.document import WRITE_ID, Document
from pynori.api.names import folded
from pynori.api.options import Keywords, Options
from pynori.api.read_only import ReadOnlyBackend
from pynori.api.records import ReceivedDocument, ReceivedResult, Response, Stored, Written
from pynori.api.results import read_answer, received
from pynori.api.snapshot import Scan, check_scan
from pynori.client import writes
from pynori.client.cache import Cache
from pynori.client.discovery import read_addresses
from pynori.client.edits import ServerEdits
from pynori.client.http import database_path, escape, with_query
from pynori.client.ids import HILO, ServerIds
from pynori.client.node import Call, NoAnswer, OtherProtocol, Reply
from pynori.client.operations import ServerOperations
from pynori.client.router import Router
from pynori.client.sharding import first_context_id
from pynori.client.staging import Stager, encode_puts
from pynori.documents.catalog import Catalog, CatalogChange
from pynori.documents.edits import Edit
from pynori.documents.guards import PrecedenceRequest
from pynori.documents.unique_rules import Upserted, UpsertRequest
from pynori.documents.wire import (
    ALL_COLLECTIONS,
    REQUIRE_ALL_KEY,
    STAMP_FIELD,
    ChangePage,
)
from pynori.errors import (
    ConcurrencyError,
    Forbidden,
    InvalidArgument,
    NoEmbeddingModel,
    NotSupportedInSharding,
    OperationFailed,
    PynoriError,
    RouteNotFound,
)
from pynori.letters import to_lower
from pynori.runtime.net.address import UPGRADE, Address, is_secure

NOT_OWN_EMBED = "a server embeds strings itself and does not use embed=. Start it with --embedding-url."
MISSING = b'{"Results":[null]}'
_BEFORE_DOCUMENT = b'{"Results":['
_AFTER_DOCUMENT = b'],"Includes":{}}'
URL_ID_LENGTH_MAX = 512  # a longer id goes into the body


def connect(addresses: Sequence[str], **keywords: Unpack[Keywords]) -> Database:
    """Open a database on a server or a cluster. `pynori.open` describes the arguments."""
    options = Options(**keywords)
    kind = _ReadOnlyServerBackend if options.read_only else ServerBackend
    return Database(kind(addresses, options), options)


class _Inner(msgspec.Struct, rename="pascal"):
    """The response to one of the requests in a multi_get."""

    result: msgspec.Raw
    status_code: int
    headers: dict[str, str] = {}


class ServerBackend(Backend):
    is_remote = True
    operations: ServerOperations

    def __init__(self, addresses: Sequence[str], options: Options) -> None:
        super().__init__(options.timeout_ms)
        given, self.name = read_addresses(addresses)
        self.location = f"{','.join(map(str, given))}/{self.name}"
        self.router = Router(given, self.name, options)
        self.uses_tls = self.router.uses_tls
        self._options = options
        self._root = database_path(self.name, "")
        self._cache = Cache(self.router, options.cache, self.changes_after)
        self._edits = ServerEdits(self.router, self.name)
        self._stager = Stager(self.router, self.name)
        self._ids = ServerIds(self.router, self.name)
        self.operations = ServerOperations(self.router, self.name, self._cache.note_change)

    def close(self) -> None:
        self.release()
        self.router.close()

    def release(self) -> None:
        self._ids.give_back()

    def _send(self, method: str, path: str, body: bytes | None = None, **query: object) -> Reply:
        return self.router.send(Call(method, database_path(self.name, path, query), body))[0]

    def _change(self, method: str, path: str, body: bytes | None = None, **query: object) -> None:
        self.router.send(Call(method, database_path(self.name, path, query), body), writes=True)

    def database_id(self) -> str:
        return str(self._send("GET", "/stats").json()["DatabaseId"])

    def identity(self) -> str:
        """Each instance has its own id, and they come and go, so this names the cluster and the database."""
        return self.router.preferred().identity

    def server_url(self) -> str:
        return self.router.preferred().url

    def worker_socket(self, turn: int) -> socket.socket:
        """Connect to the subscription port of a node.

        `turn` counts the attempts, so that the nodes are tried in turn.
        """
        self.router.check_open()
        nodes, timeout_ms = self.router.nodes, min(self._options.timeout_ms, limits.NODE_CONNECT_MS)
        node = nodes[turn % len(nodes)]
        try:
            reply = self.router.exchange(node, Call("GET", database_path(self.name, "/info/tcp")), {})
        except NoAnswer as error:
            if isinstance(error, OtherProtocol) and len(nodes) == 1:
                raise error.mismatch from None
            raise ConnectionError(str(error)) from error
        if reply.status != 200:
            raise reply.error()
        if node.has_token:  # A token can only be sent in an HTTP request, so upgrade one.
            return node.upgrade(database_path(self.name, "/subscriptions/worker"), UPGRADE, timeout_ms)
        address = Address.parse(reply.json()["Url"], "tcp")
        return node.dial(address.host, address.port, timeout_ms)

    def is_encrypted(self) -> bool:
        """Return whether the database is encrypted, which only a secured server can do."""
        call = Call("GET", with_query("/databases", name=self.name))
        return is_secure(self.server_url()) and bool(self.router.send(call)[0].json()["IsEncrypted"])

    # ---- reads

    def _call_for_query(self, query: Query, tells_stamp: bool = False) -> Call:
        body = body_with_offer(query)
        id = first_context_id(body) if self.router.is_sharded else ""
        path = f"{self._root}/queries"
        return Call("POST", path, body, self.timeout_ms, document_id=id, tells_stamp=tells_stamp, may_span_shards=True)

    def _call_for(self, question: Question) -> Call:
        if not isinstance(question, Load):
            return self._call_for_query(question)
        ids = question.ids
        try:
            includes = ""
            for path in question.includes:
                includes += f"&include={escape(path)}"
            if len(ids) == 1 and 0 < len(ids[0]) <= URL_ID_LENGTH_MAX:
                target = f"{self._root}/docs?id={escape(ids[0])}{includes}"
                return Call("GET", target, document_id="" if includes else ids[0], is_load=True)
            if len(ids) == 2 and all(ids) and len(ids[0]) + len(ids[1]) <= URL_ID_LENGTH_MAX:  # those of one key
                return Call("GET", f"{self._root}/docs?id={escape(ids[0])}&id={escape(ids[1])}{includes}", is_load=True)
            body = msgspec.json.encode({"Ids": ids})
        except (TypeError, UnicodeEncodeError) as error:
            raise InvalidArgument(f"an id must be a valid string: {error}") from error
        return Call("POST", f"{self._root}/docs?{includes[1:]}", body, is_load=True)

    def read(self, id: str) -> ReceivedDocument | None:
        return _document_in(self._cache.read(self._call_for(Load((id,)))))

    def read_latest(self, id: str) -> ReceivedDocument | None:
        return _document_in(self.router.send(self._call_for(Load((id,))))[0])

    def ask(self, questions: Sequence[Question]) -> list[bytes]:
        try:
            return self._ask([self._call_for(question) for question in questions])
        except PynoriError as error:
            self._explain_embed(error)
            raise

    def _explain_embed(self, error: PynoriError) -> None:
        """Reword the error of a server without an embedding model, if the program has passed a model of its own."""
        if self._options.embed is not None and isinstance(error, NoEmbeddingModel):
            error.args = (NOT_OWN_EMBED,)

    def ask_stamped(self, query: Query, is_latest: bool = False) -> tuple[bytes, str]:
        call = self._call_for_query(query, tells_stamp=True)
        is_uncached = is_latest or (query.members is not None and query.members.disable_caching)
        try:
            reply = self.router.send(call, is_balanced=not is_latest)[0] if is_uncached else self._cache.read(call)
        except PynoriError as error:
            self._explain_embed(error)
            raise
        return _body_of(reply), reply.fields.get(STAMP_FIELD.lower(), "")

    def ask_all_stamped(self, questions: Sequence[Question], is_latest: bool = True) -> Sequence[tuple[Response, str]]:
        if len(questions) == 1:
            return super().ask_all_stamped(questions, is_latest)
        multi_get = self._multi_get(list(map(self._call_for, questions)), {"Headers": {STAMP_FIELD: "true"}})
        multi_get = msgspec.structs.replace(multi_get, is_optional=True)
        response, _ = self.router.send(multi_get, is_balanced=not is_latest)
        if response.status != 200:
            raise RouteNotFound("a proxy does not pass /multi_get")
        replies = _inner_replies(response)
        return [(_body_of(reply), reply.fields.get(STAMP_FIELD.lower(), "")) for reply in replies]

    # The next three requests are never balanced, so they reach the same node unless it fails.

    def hold_moment(self, queries: Sequence[Query], is_latest: bool = False) -> str:
        body = msgspec.json.encode({"Queries": [msgspec.Raw(query.body) for query in queries]})
        call = Call("POST", database_path(self.name, "/queries/snapshots"), body, self._options.timeout_ms)
        return str(self.router.send(call)[0].json()["Id"])

    def ask_held(self, moment_id: str, query: Query) -> bytes:
        path = database_path(self.name, "/queries/snapshots/query", {"id": moment_id})
        return _body_of(self.router.send(Call("POST", path, query.body, self._options.timeout_ms))[0])

    def release_moment(self, moment_id: str) -> None:
        self._send("POST", "/queries/snapshots/release", id=moment_id)

    def ask_latest(self, question: Question) -> bytes:
        return _body_of(self.router.send(self._call_for(question))[0])

    def await_replicas(self) -> None:
        writes.await_replicas(self.router, self.name)

    def _ask(self, calls: list[Call]) -> list[bytes]:
        """Send read requests, several of them as one multi_get, and return the bodies of their responses."""
        if len(calls) == 1:
            return [_body_of(self._cache.read(calls[0]))]
        reply, _ = self.router.send(self._multi_get(calls, {}), is_balanced=True)
        return list(map(_body_of, _inner_replies(reply)))

    def _multi_get(self, calls: list[Call], members: dict[str, Any]) -> Call:
        """Return one request for several reads. Each of its entries also gets `members`."""
        requests = []
        for call in calls:
            path, _, query = call.path.partition("?")
            content = msgspec.Raw(call.body) if isinstance(call.body, bytes) else None
            requests.append({"Method": call.method, "Url": path, "Query": f"?{query}", "Content": content, **members})
        body, more_ms = msgspec.json.encode({"Requests": requests}), max(item.more_ms for item in calls)
        path = database_path(self.name, "/multi_get")
        return Call("POST", path, body, more_ms, document_id=calls[0].document_id, may_span_shards=True)

    def collections(self) -> dict[str, int]:
        return self._count_documents({})

    def whole_counts(self, collection: str | None) -> dict[str, int]:
        query = {"collection": collection} if collection else {}
        if not self._options.allow_partial:
            query[REQUIRE_ALL_KEY] = collection or ALL_COLLECTIONS
        return self._count_documents(query)

    def _count_documents(self, query: dict[str, str]) -> dict[str, int]:
        reply, _ = self.router.send(Call("GET", database_path(self.name, "/collections/stats", query)))
        return {name: count for name, count in reply.json()["Collections"].items() if count and name != HILO}

    def require_no_conflicts(self, collection: str | None, prefix: str = "") -> None:
        """Do nothing, since the server checks this as a part of each scan and count."""

    def scan(
        self, prefix: str | None, collection: str | None, start_after: str, skip: int, limit: int | None,
        newest_first: bool,
    ) -> Scan[Document]:  # fmt: skip
        from pynori.client.scans import begin_scan  # it loads the engine, which most clients never need

        check_scan(prefix, collection, start_after, skip, limit, newest_first)
        return begin_scan(
            self.router,
            self.name,
            prefix or "",
            collection,
            start_after,
            skip,
            limit,
            newest_first,
            requires_all=not self._options.allow_partial,
        )

    def changes_after(self, position: str | None, collection: str | None, wait_ms: int) -> ChangePage:
        start = {"now": "true"} if position is None else {"position": position}
        query = {**start, "collection": collection, "waitMs": wait_ms}
        call = Call("GET", database_path(self.name, "/changes/page", query), more_ms=wait_ms)
        is_too_long = len(f"GET {call.path} HTTP/1.1\r\n") >= limits.REQUEST_LINE_SIZE_BYTES_MAX
        if is_too_long:
            path = database_path(self.name, "/changes/page", {"collection": collection, "waitMs": wait_ms})
            call = Call("POST", path, msgspec.json.encode({"Position": position}), wait_ms)
        reply, _ = self.router.send(call)
        return msgspec.json.decode(reply.body, type=ChangePage)

    def indexes(self) -> list[dict[str, Any]]:
        return list(self._send("GET", "/indexes", pageSize=2 * limits.INDEXES_MAX).json()["Results"])

    # ---- writes

    def write(self, transaction: Transaction) -> list[ReceivedResult]:
        self.router.check_open()
        commands, checks = transaction.commands, transaction.checks
        guards = transaction.guards
        if guards is not None and "$" in self.name:
            guards = msgspec.structs.replace(guards, is_of_one_shard=True)
        try:
            if not (commands or checks or guards):
                return []
            if type(transaction) is BulkTransaction:
                body = transaction.staged or encode_puts(transaction)
                results = writes.write(self.router, self.name, commands, checks, bulk=body)
            else:
                results = writes.write(self.router, self.name, commands, checks, guards)
        except NotSupportedInSharding as error:
            if guards is None:
                raise
            raise ConcurrencyError(error.message) from error  # The next attempt reads from the new shards.
        except ConcurrencyError as error:
            for command in commands:
                prefix, slash, key = command.id.rpartition("/")
                if command.is_generated and error.document_id in (command.id, key):
                    self.forget_new_ids(prefix + slash)
            raise
        finally:
            self._cache.note_change()
        return results[len(results) - len(transaction.commands) :]

    def stage(self, transaction: BulkTransaction) -> None:
        transaction.staged = self._stager.stage(transaction)

    @property
    def has_one_writer(self) -> bool:
        return self._edits.are_possible

    @property
    def is_sharded(self) -> bool:
        return self.router.is_sharded

    def edit(self, edit: Edit) -> Edited | None:
        self.router.check_open()
        try:
            return self._edits.send(edit)
        finally:
            self._cache.note_change()

    def upsert(self, request: UpsertRequest) -> Upserted | None:
        self.router.check_open()
        try:
            return self._edits.send_upsert(request)
        finally:
            self._cache.note_change()

    def require_one_order(self, purpose: str) -> None:
        self.router.refuse_multi_master(purpose, asks_node=not self.router.is_strong)

    def new_write_id(self) -> str:
        return writes.new_write_id()

    def scan_without_conflicts(self, collection: str) -> Scan[Document]:
        from pynori.client.scans import begin_scan  # it loads the engine, which most clients never need

        return begin_scan(self.router, self.name, "", collection, "", 0, None, False)

    def suspected_duplicates(self, rule_name: str) -> list[str] | None:
        reply, _ = self.router.send(Call("GET", database_path(self.name, "/unique/suspects", {"rule": rule_name})))
        if reply.status != 200:  # With shards, a scan is right only after this request.
            raise reply.error()
        ids: list[str] | None = reply.json()["Ids"]
        return ids

    def catalog(self, collection: str = "") -> Catalog:
        reply, _ = self.router.send(Call("GET", database_path(self.name, "/catalog", {"collection": collection})))
        if reply.status != 200:
            raise reply.error()
        return msgspec.json.decode(reply.body, type=Catalog)

    def change_catalog(self, change: CatalogChange) -> None:
        path = "/catalog/classes" if change.is_only_of_classes else "/admin/catalog"
        call = Call("POST", database_path(self.name, path), msgspec.json.encode(change))
        reply, _ = self.router.send(call, writes=True)
        if reply.status != 200:
            raise reply.error()

    def take_precedence(self, request: PrecedenceRequest) -> str:
        path = database_path(self.name, "/bulk_docs/precedence")
        try:
            reply, _ = self.router.send(Call("POST", path, msgspec.json.encode(request), request.wait_ms))
        except Forbidden:
            return ""
        self._cache.note_change()  # The attempt must not begin with a document from before the wait.
        return str(reply.json()["Id"]) if reply.status == 200 else ""

    def end_precedence(self, id: str) -> None:
        self._send("DELETE", "/bulk_docs/precedence", id=id.partition(" ")[0])  # Shards append their stamps.

    def increment(
        self, id: str, collection: str, amounts: Amounts, put: Callable[[Command], Written] | None = None
    ) -> Stored | None:
        """Add amounts to fields of a document with a patch script, which the server runs atomically.

        The base class's method takes over for values that a script cannot add exactly (9e15 is just below 2**53).
        """
        values: dict[str, Any] = {"id": id, "collection": folded(collection), "write": writes.new_write_id()}
        script = ["if (id(this) !== $id || this['@metadata']['@collection'].toLowerCase() !== $collection) return;"]
        for number, amount in enumerate(amounts):
            values |= zip((f"name{number}", f"by{number}", f"first{number}"), amount, strict=True)
            script.append(f"var held{number} = this[$name{number}] ?? $first{number};")
            is_exact = f"Math.abs(held{number}) + Math.abs($by{number}) < 9e15"
            script.append(f"if (typeof held{number} !== 'number' || !({is_exact})) return;")
        script += [f"this[$name{number}] = held{number} + $by{number};" for number in range(len(amounts))]
        # Without a write id, replication would take equal sums on two nodes for one write.
        script.append(f"this['@metadata']['{WRITE_ID}'] = $write;")
        patch = {
            "Type": "PATCH",
            "Id": id,
            "Patch": {"Script": "\n".join(script), "Values": values},
            "ReturnDocument": True,
        }
        patch_result = self.operations.write(patch)
        if patch_result["PatchStatus"] == "Patched":
            return ReceivedDocument.of(msgspec.json.encode(patch_result["ModifiedDocument"]))
        if patch_result["PatchStatus"] == "DocumentDoesNotExist":
            return None
        return super().increment(id, collection, amounts)

    def new_id(self, prefix: str, waiting_in: object = None, is_tagged: bool = True) -> str:
        if waiting_in is None:
            return self._ids.take(prefix, 1, is_tagged)[0]
        return self._ids.take_free(prefix, waiting_in, is_tagged)

    def new_ids(self, prefix: str, count: int, is_tagged: bool = True) -> list[str]:
        return self._ids.take(prefix, count, is_tagged)

    def pass_numbers_on(self, old_prefix: str, new_prefix: str) -> None:
        if last := self._ids.skip(old_prefix, 0):
            self._ids.skip(new_prefix, last)
            self._ids.forget(new_prefix)

    def forget_new_ids(self, prefix: str) -> None:
        self._ids.forget(prefix)

    def new_bulk_ids(self, prefix: str, count: int, is_tagged: bool = True) -> list[str]:
        shards = self.router.shards
        generate = partial(self.new_ids, prefix, is_tagged=is_tagged)
        return generate(count) if shards is None else shards.take_ids_of_one(generate, count)

    def put_indexes(self, definitions: list[dict[str, Any]]) -> None:
        self._change("PUT", "/admin/indexes", msgspec.json.encode({"Indexes": definitions}))
        self._cache.note_change()

    def delete_index(self, name: str) -> None:
        self._change("DELETE", "/indexes", name=name)
        self._cache.note_change()

    # ---- what only an embedded database offers

    def snapshot(self) -> NoReturn:
        raise OperationFailed("snapshot() and changes() need an embedded database. On a server, use scan() or watch().")

    def last_etag(self) -> NoReturn:
        raise OperationFailed("last_etag needs an embedded database. On a server, use the position of a watch.")

    def statistics(self) -> NoReturn:
        url = self.server_url() + database_path(self.name, "/stats")
        raise OperationFailed(f"statistics() needs an embedded database. On a server, read {url}.")

    def checkpoint(self) -> NoReturn:
        raise OperationFailed("checkpoint() needs an embedded database. A server runs checkpoints automatically.")


def _inner_replies(multi_get: Reply) -> list[Reply]:
    replies = []
    for text in read_answer(multi_get.body).results:
        inner = msgspec.json.decode(text, type=_Inner)
        fields = {to_lower(name): value for name, value in inner.headers.items()}
        replies.append(Reply(inner.status_code, fields, bytes(inner.result)))
    return replies


def _body_of(reply: Reply) -> bytes:
    if reply.status == 404:
        return MISSING
    if reply.status >= 400:
        raise reply.error()
    return reply.body


def _document_in(reply: Reply) -> ReceivedDocument | None:
    """Return the document in the response to the load of one id, which has no includes."""
    body = reply.body
    if body.startswith(_BEFORE_DOCUMENT) and body.endswith(b"}" + _AFTER_DOCUMENT):  # This saves one parse.
        return ReceivedDocument.of(body[len(_BEFORE_DOCUMENT) : -len(_AFTER_DOCUMENT)])
    return next(map(received, read_answer(_body_of(reply)).results), None)


class _ReadOnlyServerBackend(ReadOnlyBackend, ServerBackend):
    def confirm_reads(self, transaction: Transaction) -> None:
        ServerBackend.write(self, transaction)

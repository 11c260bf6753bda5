"""Writes a transaction to a server exactly once, even if the response is lost.

A client that gets no response cannot simply send the write again, because the first attempt may have been stored. There
are two ways to find out.

By request id. Each write has a request id, under which its node keeps the result (`pynori/documents/receipts.py`). The
client asks the nodes for the outcome of that id. A node that has the result repeats it. If the node that got the write
says that it has not applied it, it never will, and the write is sent again under a new id. In a strong
database, every member can say that.

By reading the documents. If no node knows the outcome, and the write has only puts and deletes, the client reads those
documents on the next node. If they show the write, it is done. If all of them are older than the write, it is sent
again, and now expects their change vectors. It is not sent again after a timeout, because the first node may still run
it.

Equal content does not prove that a conditional write was stored: two clients may both have raised a number from 4 to 5.
A put that expects a change vector therefore carries a random `@write-id` in its metadata. That also keeps replication
from taking two such puts for the same write.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import repeat, starmap
from operator import attrgetter
from typing import Any, Literal, TypeVar

import msgspec

from pynori import limits
from pynori.api.backend import Command
from pynori.api.document import WRITE_ID, with_metadata
from pynori.api.names import folded
from pynori.api.queries import duration_text
from pynori.api.records import ReceivedResult
from pynori.api.results import read_answer, received
from pynori.api.unanswered import result_of, shows, with_whole_id
from pynori.client.http import database_path
from pynori.client.node import Call, NoAnswer, Node, Reply
from pynori.client.router import Router
from pynori.documents.guards import GUARDS_COMMAND, Guards
from pynori.documents.wire import (
    ELSEWHERE,
    IDS_ONLY_KEY,
    NOT_STORED,
    PATIENCE_KEY,
    QUERY_KEY,
    STAGED_KEY,
    STORED,
    UNKNOWN,
    Counts,
    counts_of,
    covers,
    is_strong_ticket,
    merged,
)
from pynori.errors import (
    ConcurrencyError,
    NodesNotReachable,
    OutcomeNotKnown,
    PynoriError,
    RequestIdExpired,
    TimeoutExpired,
    UnknownOutcome,
)
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.clock import SystemClock

_TIMEOUT_PARTS = 3  # A write may spend one of them waiting for transactions.
_now_ms = SystemClock().monotonic_ms
_decode = msgspec.json.Decoder(float_hook=msgspec.Raw).decode  # a returned document keeps its digits
_random_bytes = SystemRand().random_bytes
T = TypeVar("T")
Read = Callable[[Router, Node, Reply], T]
Send = Callable[[list[Command]], list[ReceivedResult]]


@dataclass(slots=True)
class _Lost(Exception):
    """Raised for a write that got no response. It holds what is known about that attempt."""

    node: Node
    call: Call
    request_id: str  # "": the nodes cannot tell its outcome
    reason: str
    is_pending: bool  # the node may still run it
    is_stored: bool = False


@dataclass(slots=True)
class BulkBody:
    """The encoded batch of a `BulkTransaction`. `node` has it under `staged_id`, until a request has named that."""

    json: bytes
    node: Node | None = None
    staged_id: str = ""


class NotStrong(Exception):
    """Raised in place of a write that cannot wait for replicas, if the database may be multi-master by now."""


class OtherResult(ReceivedResult, frozen=True):
    """The result of a command that is neither a put nor a delete."""

    result_json: Any = None


class _PutResult(msgspec.Struct, gc=False):
    kind: Literal["PUT", "BatchTrackChanges"] = msgspec.field(name="Type")
    id: str = msgspec.field(name="@id", default="")
    change_vector: str = msgspec.field(name="@change-vector", default="")
    collection: str = msgspec.field(name="@collection", default="")
    last_modified: str = msgspec.field(name="@last-modified", default="")
    flags: str = msgspec.field(name="@flags", default="")


class _PutResults(msgspec.Struct, rename="pascal"):
    """The response to a batch that has only checks and puts. Each result has the first fields of `ReceivedResult`."""

    results: list[_PutResult]
    ids: list[str] | None = None  # With IDS_ONLY_KEY, these may take the place of all results but the last.


_decode_puts = msgspec.json.Decoder(_PutResults).decode
_change_vector_of = attrgetter("change_vector")


def write(
    router: Router,
    database: str,
    given: Sequence[Command | dict[str, Any]],
    checks: dict[str, str] | None = None,
    guards: Guards | None = None,
    bulk: BulkBody | None = None,
) -> list[ReceivedResult]:
    """Write the commands as one transaction, exactly once, and return their results.

    `checks` maps the ids of documents that must be unchanged to their change vectors; a result for them may precede the
    others. `bulk` has the commands and checks in encoded form, and allows results that have only an id.

    Raises: the server's error, or NodesNotReachable, when nothing is stored; OutcomeNotKnown; TimeoutExpired.
    """
    if checks and len(checks) == len(given) == 1 and isinstance(put := given[0], Command):
        given, checks = _with_own_check(put, checks)
    # A dict is a command other than a put or a delete, in its wire form. Only the request id can tell its outcome.
    read_ids = {folded(id) for id, change_vector in checks.items() if change_vector} if checks else ()
    commands: list[Any] = _make_recognizable(given, read_ids) if bulk is None else list(given)
    known_versions = router.known_versions()
    send = partial(_send, router, database, checks, guards)
    # Reading cannot show whether a checked document was unchanged at the time of the write.
    can_be_read = guards is None and not (checks and any(checks.values()))
    for _ in range(limits.WRITE_TRIES_MAX + 1):
        try:
            return send(bulk, commands)
        except _Lost as error:
            lost = error
        can_be_read = can_be_read and not (router.is_strong or is_strong_ticket(lost.request_id))
        resend = partial(send, None)  # It gets other commands than those in `bulk`.
        by_documents = partial(_recover_by_documents, router, database, commands, merged(*known_versions), lost, resend)
        has_whole_ids = all(isinstance(command, Command) and not command.id.endswith("/") for command in commands)
        results = _recover(router, database, lost, _results, by_documents if can_be_read and has_whole_ids else None)
        if results is not None:
            return results
    raise NodesNotReachable(f"the write is not stored, because no attempt reached a node: {lost.reason}")


def post[T](router: Router, database: str, route: str, body: bytes, wait_ms: int, read: Read[T]) -> T:
    """As `write`, for another route that takes a request id. `read` gives the result for its response."""
    needs_strong = bool(router.options.wait_for_replicas)  # These routes do not wait for replicas.
    for _ in range(limits.WRITE_TRIES_MAX + 1):
        try:
            reply, node = _post_once(router, database, route, [], body, wait_ms, "", needs_strong)
            return read(router, node, reply)
        except _Lost as error:
            lost = error
        if (result := _recover(router, database, lost, read, None)) is not None:
            return result
    raise NodesNotReachable(f"the write is not stored, because no attempt reached a node: {lost.reason}")


def _with_own_check(command: Command, checks: dict[str, str]) -> tuple[list[Command], dict[str, str]]:
    """Turn the check of a lone put's own document into the put's expected change vector.

    The meaning is the same, but reading the document can then show the outcome of the write.
    """
    if command.body is None or command.expected is not None or not checks.get(command.id):
        return [command], checks
    return [msgspec.structs.replace(command, expected=checks[command.id])], {}


def await_replicas(router: Router, database: str, node: Node | None = None) -> None:
    """Wait until the replicas have all writes of a node, if the options ask for replicas. Raises TimeoutExpired.

    `node` is the one that has taken the write, since no other can confirm it. The default is the node that requests go
    to. The request is an empty batch with the options for waiting.
    """
    if not router.options.wait_for_replicas:
        return
    path = database_path(database, f"/bulk_docs?{_replicas_query(router)}")
    call = Call("POST", path, b'{"Commands":[]}', router.options.timeout_ms)
    try:
        reply = router.exchange(node or router.next_node(), call, {})
    except NoAnswer as error:
        raise TimeoutExpired(f"the write is stored, but its replicas are not confirmed: {error}") from error
    if reply.status < 400:
        return
    if isinstance(refusal := reply.error(), TimeoutExpired):
        raise refusal
    raise TimeoutExpired(f"the write is stored, but its replicas are not confirmed: {refusal}") from refusal


def _replicas_query(router: Router) -> str:
    timeout, count = duration_text(router.options.timeout_ms), router.options.wait_for_replicas
    return f"waitForReplicasTimeout={timeout}&numberOfReplicasToWaitFor={count}"


def _recover[T](
    router: Router, database: str, lost: _Lost, read: Read[T], by_documents: Callable[[], T | None] | None
) -> T | None:
    """Find out what became of a write whose response was lost, and return its results.

    None means that it is not stored and never will be. `by_documents` is None if reading the documents cannot reveal
    the outcome.
    """
    try:
        return _find_outcome(router, database, lost, read, by_documents)
    except PynoriError:
        raise
    except BaseException:
        _abandon(router, database, lost.request_id)
        raise


def _abandon(router: Router, database: str, request_id: str) -> None:
    if request_id:
        router.abandon(_outcome_call(database, request_id))


def _outcome_call(database: str, request_id: str) -> Call:
    return Call("POST", database_path(database, f"/bulk_docs/outcome?{QUERY_KEY}={request_id}"), b"")


def _find_outcome[T](
    router: Router, database: str, lost: _Lost, read: Read[T], by_documents: Callable[[], T | None] | None
) -> T | None:
    deadline_ms = _now_ms() + min(router.options.timeout_ms, limits.OUTCOME_WAIT_MS)
    while True:
        # Ask the node that got the write first, but last if it may still be running the write. Failed nodes follow
        # the healthy ones.
        nodes = sorted(router.nodes, key=lambda node: ((node is lost.node) == lost.is_pending, node.has_failed))
        for node in nodes:
            outcome = _ask_outcome(router, database, node, lost.request_id) if lost.request_id else UNKNOWN
            if outcome == NOT_STORED:
                return None
            lost.is_stored = lost.is_stored or outcome in (STORED, ELSEWHERE)
            if outcome == STORED and (results := _fetch_results(router, node, lost, read)) is not None:
                return results
        awaits_node_with_result = lost.is_stored and lost.request_id
        if by_documents is not None and not awaits_node_with_result:
            try:
                if results := by_documents():
                    return results
            except PynoriError as error:
                lost.reason += f". Then: {error}"
            by_documents = None  # They are tried only once.
        if not lost.request_id or _now_ms() >= deadline_ms or router.closes_within(limits.NODE_PROBE_MS):
            break
    if lost.is_stored:
        raise TimeoutExpired(f"the write is stored, but no node that responds has its result: {lost.reason}")
    raise OutcomeNotKnown(f"the write may or may not be stored: {lost.reason}")


def _ask_outcome(router: Router, database: str, node: Node, request_id: str) -> str:
    """Ask a node whether the write with this request id is stored. Return UNKNOWN if it does not say."""
    call = _outcome_call(database, request_id)
    try:
        reply = node.send(call, min(router.options.timeout_ms, limits.NODE_CONNECT_MS), router.etag_fields)
        if reply.status != 200:
            return UNKNOWN
        node.has_failed = False  # so a write that is sent again stays at the node that has the earlier ones
        return str(reply.json()["Outcome"])
    except NoAnswer, KeyError, msgspec.DecodeError:
        return UNKNOWN


def _fetch_results[T](router: Router, node: Node, lost: _Lost, read: Read[T]) -> T | None:
    """Repeat the request at a node that has its results, and return them; None if that fails."""
    with suppress(NoAnswer):
        reply = router.exchange(node, lost.call, {})
        if reply.status < 300:
            return read(router, node, reply)
        if isinstance(error := reply.error(), TimeoutExpired):  # replicas lack it, or its results were too large
            lost.request_id, lost.reason = "", str(error)
    return None


def _recover_by_documents(
    router: Router, database: str, commands: list[Command], known: Counts, lost: _Lost, send: Send
) -> list[ReceivedResult] | None:
    """Return the results if the documents show the write, or if it can safely be sent again; otherwise None.

    `known` covers versions that existed before the write.
    """
    for _ in range(limits.WRITE_TRIES_MAX):
        # Read the versions before the documents. If the first attempt arrives meanwhile, the documents then either show
        # it, or it makes the second attempt fail.
        guarded_commands = (
            None if lost.is_pending or lost.is_stored else _with_expected_vectors(router, database, commands, known)
        )
        results = _results_from_documents(router, database, commands)
        if results and router.options.wait_for_replicas:
            lost.is_stored = True
            raise TimeoutExpired("its documents show it, but not whether the replicas have it")
        if results or guarded_commands is None:
            return results
        try:
            return send(guarded_commands)
        except _Lost as second:
            # The first request id says nothing about the second try.
            lost.request_id, lost.is_pending = "", second.is_pending
        except ConcurrencyError:
            continue
    return None


def _with_expected_vectors(
    router: Router, database: str, commands: list[Command], known: Counts
) -> list[Command] | None:
    """Return the commands with expected change vectors, so that they fail if the first try was stored.

    Return None if a document may be newer than the first try.
    """
    if any(original.expected for original in commands):
        return commands
    ids = msgspec.json.encode([original.id for original in commands])
    versions = router.send(Call("POST", database_path(database, "/docs/versions"), ids))[0].json()
    guarded, earlier_ids = [], set()
    for command, version in zip(commands, versions, strict=True):
        kind, vector = version or (None, "")
        if not covers(known, counts_of(vector)):
            return None
        expected = command.expected
        if expected is None and folded(command.id) not in earlier_ids:
            if kind == "DOCUMENT":
                expected = vector
            elif command.body is not None:  # A delete cannot expect that its document is missing.
                expected = ""
        earlier_ids.add(folded(command.id))
        guarded.append(Command(command.id, command.body, expected, only_collection=command.only_collection))
    return guarded


def new_write_id() -> str:
    return _random_bytes(8).hex()


def _make_recognizable(given: Sequence[Command | dict[str, Any]], read_ids: Container[str]) -> list[Any]:
    """Give each put an id. If it depends on the version of its document, add a `@write-id`, which no other has."""
    commands = list(given)
    for position, command in enumerate(given):
        if not isinstance(command, Command) or command.body is None or command.is_generated:
            continue
        if command.expected is not None or (read_ids and folded(command.id) in read_ids):
            body = with_metadata(command.body, WRITE_ID, new_write_id())
            commands[position] = with_whole_id(Command(command.id, body, command.expected))
        elif not command.id:
            commands[position] = with_whole_id(command)
    return commands


def _send(
    router: Router,
    database: str,
    checks: dict[str, str] | None,
    guards: Guards | None,
    bulk: BulkBody | None,
    commands: list[Command],
) -> list[ReceivedResult]:
    """Send the commands as one batch, and raise _Lost if its outcome is unknown."""
    query_parts = []
    if bulk is None:
        shapes = [shape_of(command) if isinstance(command, Command) else command for command in commands]
        body = msgspec.json.encode({"Commands": check_commands(checks, guards) + shapes})
        document_id = first_id(shapes, checks)
    else:
        body = bulk.json
        document_id = commands[0].id
        query_parts.append(f"{IDS_ONLY_KEY}=true")
    wait_ms = router.options.timeout_ms if router.options.wait_for_replicas and commands else 0
    if wait_ms:
        query_parts.append(_replicas_query(router))
    query_parts.append(f"{PATIENCE_KEY}={patience_ms(router)}")
    reply, node = _post_once(router, database, "/bulk_docs", query_parts, body, wait_ms, document_id, False, bulk)
    return _results(router, node, reply)


def _post_once(
    router: Router,
    database: str,
    route: str,
    query_parts: list[str],
    body: bytes,
    wait_ms: int,
    document_id: str,
    needs_strong: bool,
    bulk: BulkBody | None = None,
) -> tuple[Reply, Node]:
    """Send a write with a request id, and raise _Lost if its outcome is unknown.

    If the load is so high that every request id expires on its way, the last try is sent without one.
    """
    path = database_path(database, route)
    attempts: list[tuple[Node, Call, str]] = []
    expired_count = 0

    def call_for(node: Node) -> Call:
        ticket = router.ticket_of(node, document_id) if expired_count < limits.WRITE_TRIES_MAX else ""
        if needs_strong and not (router.is_sharded or is_strong_ticket(ticket)):
            raise NotStrong
        if router.options.consistency == "strong" and not is_strong_ticket(ticket):
            # A write with the ticket of a strong database fails if that has been converted meanwhile.
            router.refuse_multi_master("consistency='strong'")
        id = ticket and ticket + _random_bytes(16).hex()
        query = "&".join([*query_parts, f"{QUERY_KEY}={id}"] if id else query_parts)
        target = f"{path}?{query}"
        call = Call("POST", target, body, wait_ms, tells_ticket=bool(id), document_id=document_id, is_commit=True)
        attempts.append((node, call, id))
        if bulk is None or bulk.node is not node or not id:
            return call
        bulk.node = None
        return msgspec.structs.replace(call, path=f"{target}&{STAGED_KEY}={bulk.staged_id}", body=b"")

    while True:
        try:
            reply, node = router.send(call_for, is_once=True, document_id=document_id)
            if reply.status == 404 and bulk is not None:  # A proxy may have sent the request twice.
                raise _Lost(*attempts[-1], f"{node.url} no longer has the staged batch", is_pending=True)
            return reply, node
        except NoAnswer as error:
            raise _Lost(*attempts[-1], str(error), error.is_pending) from error
        except OutcomeNotKnown as error:  # from a node that is stopping; the others may have the result
            # A member of a strong database has lost its leader, and is the best one to ask.
            raise _Lost(*attempts[-1], str(error), is_pending=not router.is_strong) from error
        except UnknownOutcome as error:
            node, call, id = attempts[-1]
            if not is_strong_ticket(id):
                raise
            node.has_failed = True  # It is in a minority, or its disk has failed.
            raise _Lost(node, call, id, str(error), is_pending=True) from error
        except RequestIdExpired:
            (router.shard_of(document_id) or attempts[-1][0]).ticket = None
            expired_count += 1
        except PynoriError:
            raise
        except BaseException:
            if attempts:
                _abandon(router, database, attempts[-1][2])
            raise


def patience_ms(router: Router) -> int:
    """Return how long a write may wait for transactions, so that its response still comes well within the timeout."""
    return router.timeout_ms // _TIMEOUT_PARTS


def check_commands(checks: Mapping[str, str] | None, guards: Guards | None) -> list[dict[str, Any]]:
    """Return the commands with which a batch begins, in their wire form."""
    commands: list[dict[str, Any]] = []
    if guards is not None:
        commands.append({"Type": GUARDS_COMMAND, "Guards": guards})
    if checks:
        commands.append({"Type": "BatchTrackChanges", "TrackedEntities": checks})
    return commands


def first_id(shapes: Sequence[dict[str, Any]], checks: Mapping[str, str] | None) -> str:
    """Return the id whose shard coordinates a batch in a sharded database."""
    for shape in shapes:
        if id := shape.get("Id") or shape.get("DocumentId"):
            return str(id)
    return next(iter(checks or ()), "")


def _results(router: Router, node: Node, reply: Reply) -> list[ReceivedResult]:
    try:
        puts = _decode_puts(reply.body)
    except msgspec.ValidationError:
        results = list(map(_result, _decode(reply.body)["Results"]))
        router.note_written(node, map(_change_vector_of, results))
        return results
    # Puts get ascending etags. So of the vectors that differ only in their first number, the last covers the others.
    latest = {vector.partition("-")[2]: vector for vector in map(_change_vector_of, puts.results)}
    router.note_written(node, latest.values())
    if puts.ids is not None:
        return list(map(ReceivedResult, repeat("PUT"), puts.ids))
    return list(starmap(ReceivedResult, map(msgspec.structs.astuple, puts.results)))


def shape_of(command: Command) -> dict[str, Any]:
    if command.body is None:
        shape = {"Type": "DELETE", "Id": command.id, "ChangeVector": command.expected, "SameSpelling": True}
        return shape if command.only_collection is None else shape | {"OnlyCollection": command.only_collection}
    return {
        "Type": "PUT",
        "Id": command.id,
        "ChangeVector": command.expected,
        "SameSpelling": True,
        "Document": msgspec.Raw(command.body),
    }


def _result(result_json: dict[str, Any]) -> ReceivedResult:
    if result_json["Type"] not in ("PUT", "DELETE"):
        return OtherResult(
            result_json["Type"],
            result_json.get("Id", ""),
            result_json.get("ChangeVector") or "",
            result_json=result_json,
        )
    if result_json["Type"] == "DELETE":
        return ReceivedResult(
            "DELETE", result_json["Id"], result_json.get("ChangeVector") or "", deleted=result_json["Deleted"]
        )
    return ReceivedResult(
        "PUT",
        result_json["@id"],
        result_json["@change-vector"],
        result_json["@collection"],
        result_json["@last-modified"],
        result_json.get("@flags", ""),
    )


def _results_from_documents(router: Router, database: str, commands: list[Command]) -> list[ReceivedResult] | None:
    """Read the documents, and return the results of the commands if they show that the write is stored.

    One put with its `@write-id` is proof. Without one, no command may expect a change vector, and all documents must be
    as the commands would leave them. Otherwise the result is None.
    """
    last_commands = {folded(each.id): each for each in commands}
    ids = msgspec.json.encode({"Ids": [each.id for each in last_commands.values()]})
    reply, node = router.send(Call("POST", database_path(database, "/docs"), ids))
    texts = [] if reply.status == 404 else read_answer(reply.body).results
    stored = {folded(each.id): each for each in map(received, texts) if each is not None}
    applied = [each for key, each in last_commands.items() if shows(each, stored.get(key))]
    has_write_id = any(each.body is not None and each.expected is not None for each in applied)
    is_guarded = any(each.expected is not None for each in commands)
    if not has_write_id and (is_guarded or len(applied) < len(last_commands)):
        return None
    results = [result_of(each, stored.get(folded(each.id)), deleted=True) for each in commands]
    router.note_written(node, (each.change_vector for each in results))
    return results

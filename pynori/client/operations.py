"""Implements `Operations` for a database on a server or a cluster, over HTTP. It also restores such a database.

`Operations` (in `api/backend.py`) is what a backend offers apart from reading and writing documents: changes by query,
configuration, the state of indexes, conflicts, counters, attachments, revisions, time series, subscriptions and
backups. Most methods are one request. For long work, the server starts an *operation* and responds with its id, and the
client polls that node until the operation has ended.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from contextlib import suppress
from datetime import datetime, timedelta
from pathlib import PurePosixPath
from typing import Any

import msgspec

from pynori import limits
from pynori.api.options import Options
from pynori.api.results import read_answer
from pynori.client import writes
from pynori.client.conflicts import versions_of
from pynori.client.discovery import not_reachable, read_addresses, tls_for
from pynori.client.http import database_path, with_query
from pynori.client.node import Call, NoAnswer, Node, OtherProtocol, Reply
from pynori.client.router import RANGE_IS_BEYOND_END, Router
from pynori.documents.classes import FieldRename
from pynori.documents.collection_operations import WAIT_MS_MAX, Order, Progress
from pynori.documents.query_sources import QuerySource
from pynori.documents.restore_points import RestorePoint, choose_named
from pynori.documents.wire import SeriesArrays
from pynori.errors import (
    AlreadyExists,
    IndexDoesNotExist,
    InvalidArgument,
    OutcomeNotKnown,
    RouteNotFound,
    SubscriptionDoesNotExist,
    Unavailable,
    code_of_wire_name,
    error_of_code,
)
from pynori.runtime.scheduling import threads
from pynori.runtime.time.backoff import Backoff

# The part of a configuration's route before `/config`, by its field in the database record.
CONFIGURATION_PATHS = {
    "Expiration": "expiration",
    "Refresh": "refresh",
    "DataArchival": "data-archival",
    "Revisions": "revisions",
    "RevisionsForConflicts": "revisions/conflicts",
    "RevisionsBin": "revisions/bin-cleaner",
    "TimeSeries": "timeseries",
    "SchemaValidation": "schema-validation",
    "DocumentsCompression": "documents-compression",
}


class ServerOperations:
    """Runs the operations of a database over HTTP. `changed` is called after each write."""

    def __init__(self, router: Router, name: str, changed: Callable[[], None]) -> None:
        self._router = router
        self._name = name
        self._changed = changed

    def _call(self, method: str, path: str, body: Any = None, /, **query: object) -> Call:
        text = body if body is None or isinstance(body, bytes | Iterator) else msgspec.json.encode(body)
        return Call(method, database_path(self._name, path, query), text)

    def _send(self, method: str, path: str, body: Any = None, /, **query: object) -> Reply:
        try:
            return self._router.send(self._call(method, path, body, **query), writes=method != "GET")[0]
        finally:
            if method != "GET":
                self._changed()

    def write(self, command: dict[str, Any]) -> dict[str, Any]:
        """Send one command as a batch, exactly once, and return its result."""
        self._router.check_open()
        try:
            (result,) = writes.write(self._router, self._name, [command])
        finally:
            self._changed()
        assert isinstance(result, writes.OtherResult)
        return dict(result.result_json)

    def _operate(self, call: Call) -> dict[str, Any]:
        """Start an operation, and wait for its result."""
        return self._operate_on_node(call)[0]

    def _operate_on_node(self, call: Call) -> tuple[dict[str, Any], Node]:
        """Start an operation, wait for it, and return its result and its node.

        Raises OutcomeNotKnown if the node fails after the operation may have begun.
        """
        node = None
        try:
            reply, node = self._router.send(call, is_once=True)
            if reply.status == 404:
                raise reply.error()
            result = _result_of(node, reply, database_path(self._name, "/operations"), self._router.options)
            self._note_writes_on(node)
            return result, node
        except (NoAnswer, Unavailable) as error:
            if node is None and isinstance(error, Unavailable):  # no node has begun it
                raise
            raise OutcomeNotKnown(f"the operation may be done, wholly or in part: {error}") from error
        finally:
            self._changed()

    def _note_writes_on(self, node: Node) -> None:
        """Count all of this node's writes as this client's, so that reads go to nodes that have them."""
        if len(self._router.nodes) > 1:
            with contextlib.suppress(NoAnswer, KeyError):
                statistics = self._router.exchange(node, self._call("GET", "/stats"), {}).json()
                self._router.note_written(node, [statistics["DatabaseChangeVector"] or ""])

    def change_matching(self, query: bytes, patches: bool) -> int:
        call = (
            self._call("PATCH", "/queries", b'{"Query":%b}' % query)
            if patches
            else self._call("DELETE", "/queries", query)
        )
        result, node = self._operate_on_node(call)
        writes.await_replicas(self._router, self._name, node)
        return int(result["Total"] - result.get("Skipped", 0))

    def query_sources(self, query: bytes) -> list[QuerySource]:
        reply, _ = self._router.send(self._call("POST", "/queries", query, debug="source"))
        return msgspec.convert(reply.json()["Results"], list[QuerySource])

    def begin_collection_operation(self, order: Order) -> Progress:
        return msgspec.json.decode(_checked(self._send("POST", "/collections/operations", order)).body, type=Progress)

    def check_field_rename(self, rename: FieldRename) -> None:
        _checked(self._send("POST", "/catalog/check-rename", rename))

    def collection_progress(self, id: str) -> Progress:
        call = msgspec.structs.replace(self._call("GET", "/collections/operations", id=id), more_ms=WAIT_MS_MAX)
        try:
            reply, node = self._router.send(call)
            progress = msgspec.json.decode(_checked(reply).body, type=Progress)
            if progress.has_ended:
                self._note_writes_on(node)
            return progress
        finally:
            self._changed()

    def unfinished_collection_orders(self) -> list[Order]:
        try:
            reply = _checked(self._send("GET", "/collections/operations/unfinished"))
        except RouteNotFound:  # Such a server does not rename or drop collections.
            return []
        return msgspec.convert(reply.json()["Results"], list[Order])

    def configuration(self, field: str) -> dict[str, Any] | None:
        reply = self._send("GET", f"/{CONFIGURATION_PATHS[field]}/config")
        return None if reply.status == 404 else dict(reply.json())

    def configure(self, field: str, value: dict[str, Any]) -> None:
        self._send("POST", f"/admin/{CONFIGURATION_PATHS[field]}/config", value)

    def validate_schema(self, order: dict[str, Any]) -> dict[str, Any]:
        return self._operate(self._call("POST", "/schema-validation/validate", order))

    def index_state(self, name: str) -> dict[str, Any]:
        replies = [self._send("GET", f"/indexes/{report}", name=name) for report in ("stats", "errors")]
        if any(reply.status == 404 for reply in replies):
            raise IndexDoesNotExist(f"there is no index '{name}'")
        return {name: value for reply in replies for name, value in reply.json()["Results"][0].items()}

    def reset_index(self, name: str) -> None:
        self._send("RESET", "/indexes", name=name)

    def conflicted_ids(self, skip: int, limit: int) -> list[str]:
        page = self._send("GET", "/replication/conflicts", start=skip, pageSize=limit).json()
        return [conflict["Id"] for conflict in page["Results"]]

    def conflict_versions(self, id: str) -> list[tuple[bytes | None, str, str, str]]:
        return versions_of(self._send("GET", "/replication/conflicts", docId=id).body)

    # ---- counters, attachments, revisions and time series

    def counters(self, id: str) -> dict[str, int]:
        return {
            counter["CounterName"]: counter["TotalValue"]
            for counter in self._send("GET", "/counters", docId=id).json()["Counters"]
        }

    def _count(self, id: str, **operation: object) -> dict[str, Any]:
        return self.write({"Type": "Counters", "Id": id, "Counters": {"DocumentId": id, "Operations": [operation]}})

    def add_to_counter(self, id: str, name: str, delta: int) -> int:
        result_json = self._count(id, Type="Increment", CounterName=name, Delta=delta)
        return int(result_json["CountersDetail"]["Counters"][0]["TotalValue"])

    def delete_counter(self, id: str, name: str) -> None:
        self._count(id, Type="Delete", CounterName=name)

    def put_attachment(self, id: str, name: str, content_type: str, source: Callable[[], Iterator[bytes]]) -> None:
        try:
            _, node = self._router.send(
                lambda _: self._call("PUT", "/attachments", source(), id=id, name=name, contentType=content_type),
                writes=True,
            )
            self._note_writes_on(node)
        finally:
            self._changed()
        writes.await_replicas(self._router, self._name, node)

    def read_attachment(self, id: str, name: str, start: int, end: int) -> tuple[str, bytes]:
        call = self._call("GET", "/attachments", id=id, name=name)
        reply, _ = self._router.send(call, fields={"Range": f"bytes={start}-{end - 1}"})
        if reply.status == RANGE_IS_BEYOND_END:  # The attachment has become shorter than `start`.
            return "", b""
        return reply.fields.get("attachment-hash", ""), reply.body if reply.status == 206 else reply.body[start:end]

    def delete_attachment(self, id: str, name: str) -> None:
        self.write({"Type": "AttachmentDELETE", "Id": id, "Name": name})

    def revisions(self, id: str, skip: int, limit: int) -> list[bytes]:
        reply = self._send("GET", "/revisions", id=id, start=skip, pageSize=limit)
        return [] if reply.status == 404 else list(map(bytes, read_answer(reply.body).results))

    def append_series(self, id: str, name: str, times: bytes, values: bytes, tag: str | None) -> None:
        arrays = {"Name": name, "Times": times, "Values": values, "Tag": tag}
        self.write({"Type": "TimeSeriesArrays", "Id": id, **arrays})

    def read_series(self, id: str, name: str, low: int, high: int) -> SeriesArrays:
        page = {"from": _time_text(low), "to": _time_text(high), "pageSize": limits.SERIES_ARRAY_ENTRIES}
        reply = self._send("GET", "/timeseries", None, docId=id, name=name, format="arrays", **page)
        if reply.status == 404:
            return SeriesArrays(b"", [], [])
        return msgspec.msgpack.decode(reply.body, type=SeriesArrays)

    def delete_series(self, id: str, name: str, low: int, high: int) -> None:
        deletes = [{"From": _time_text(low), "To": _time_text(high)}]
        self.write({"Type": "TimeSeries", "Id": id, "TimeSeries": {"Name": name, "Deletes": deletes}})

    def subscriptions(self, name: str) -> list[dict[str, Any]]:
        """Return the state of the named subscription, or of all if `name` is empty.

        For the whole list all nodes are asked, since only the node that serves a subscription knows its workers.
        """
        call = self._call("GET", "/subscriptions", name=name or None)
        try:
            reply, first = self._router.send(call)
        except SubscriptionDoesNotExist:
            return []
        states_by_id = {state["SubscriptionId"]: state for state in reply.json()["Results"]}
        if name or not states_by_id:
            return list(states_by_id.values())
        others = [node for node in self._router.nodes if node is not first and not node.has_failed]
        for node in others:
            with suppress(NoAnswer):
                if (reply := self._router.exchange(node, call, {})).status == 200:
                    states_by_id |= {
                        state["SubscriptionId"]: state for state in reply.json()["Results"] if state["IsOnThisNode"]
                    }
        return list(states_by_id.values())

    def change_subscription(self, action: str, options: dict[str, Any]) -> None:
        if action == "create":
            self._send("PUT", "/subscriptions", options)
        elif action == "update":
            self._send("POST", "/subscriptions/update", options)
        elif action == "drop":
            self._send("POST", "/subscriptions/drop", name=options["Name"])
        else:
            self._send("DELETE", "/subscriptions", taskName=options["Name"])

    def back_up_to(self, folder: str, incremental: bool) -> str:
        order = {"BackupType": "Backup", "Incremental": incremental, "LocalSettings": {"FolderPath": folder}}
        written = self._operate(self._call("POST", "/admin/backup", order))["LocalBackup"]
        return f"{PurePosixPath(written['BackupDirectory']).name}/{written['FileName']}"


def _time_text(time_ms: int) -> str:
    return (datetime.min + timedelta(milliseconds=time_ms)).isoformat(timespec="milliseconds") + "Z"


def _result_of(node: Node, started: Reply, operations: str, options: Options) -> dict[str, Any]:
    """Poll a node until the operation that `started` names has ended, and return its result.

    `operations` is the path of the node's or the database's operations. Raises the operation's error, or NoAnswer.
    """
    call = Call("GET", with_query(f"{operations}/state", id=started.json()["OperationId"]))
    backoff = Backoff(first_ms=2, longest_ms=limits.BACKUP_POLL_MS)
    while (state := _checked(node.send(call, options.timeout_ms)).json())["Status"] == "InProgress":
        threads.sleep(backoff.next_ms())
    result: dict[str, Any] = state["Result"] or {}
    if state["Status"] != "Completed":
        status = result.get("StatusCode") or 500
        code = AlreadyExists.code if status == 409 and not operations.startswith("/databases") else None
        raise error_of_code(code or code_of_wire_name(str(result.get("Type")), status), str(result.get("Message")), {})
    return result


def _checked(reply: Reply) -> Reply:
    if reply.status >= 400:
        raise reply.error()
    return reply


def restore_on_server(backups: str, url: str, options: Options) -> None:
    """Have a server restore a database from one of its folders. `pynori.restore` describes the arguments."""
    (address, *_), name = read_addresses([url])
    node, key = Node(address, tls_for([address], options)), options.database_key
    if key is not None and not address.is_secure:
        raise InvalidArgument("key= needs an https address, because only a secured server encrypts databases")

    def post(path: str, body: dict[str, Any]) -> Reply:
        return _checked(node.send(Call("POST", path, msgspec.json.encode(body)), options.timeout_ms))

    def list_points(folder: str) -> list[RestorePoint]:
        points = post("/admin/restore/points?type=Local", {"FolderPath": folder}).json()["List"]
        return msgspec.convert(points, list[RestorePoint])

    try:
        point = choose_named(list_points, backups)
        order = {
            "DatabaseName": name, "Type": "Local", "BackupLocation": point.location,
            "LastFileNameToRestore": point.file_name, "EncryptionKey": key and key.text(),
        }  # fmt: skip
        _result_of(node, post("/admin/restore/database", order), "/operations", options)
    except OtherProtocol as error:  # from the listing, which changes nothing
        raise error.mismatch from None
    except NoAnswer as error:
        raise not_reachable(name, [str(error)]) from error
    finally:
        node.close()

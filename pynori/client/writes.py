"""Writes a transaction to a server, and finds out what became of it when the answer is lost.

Then the documents are read on the next node. If they show the write, it is done. If all of them are older than the
write, it is sent again, and expects their change vectors. After a timeout it is not, for the node may still run it.

Equal content does not prove a write that expects a change vector, for two clients may count to the same number. So such
a write carries a random `@write-id`.
"""

from __future__ import annotations

from typing import Any

import msgspec

from pynori import limits
from pynori.api.backend import Command
from pynori.api.document import WRITE_ID, with_metadata
from pynori.api.names import folded
from pynori.api.records import ReceivedResult
from pynori.api.results import read_answer, received
from pynori.api.unanswered import result_of, shows, with_whole_id
from pynori.client.http import database_path
from pynori.client.node import Call, NoAnswer
from pynori.client.router import Router
from pynori.documents.watching import Counts, counts_of, covers
from pynori.errors import ConcurrencyError, OutcomeNotKnown, PynoriError, RouteNotFound
from pynori.runtime.rand import SystemRand


def write(router: Router, database: str, given: list[Command]) -> list[ReceivedResult]:
    """Raises: the server's error, or NodesNotReachable, when nothing is stored; OutcomeNotKnown."""
    commands = [_marked(with_whole_id(each)) for each in given]
    known = router.known_versions()
    try:
        return _send(router, database, commands)
    except NoAnswer as lost:
        reason, is_pending = str(lost), lost.is_pending
    if any(each.id.endswith("/") for each in commands):
        raise OutcomeNotKnown(f"The write may be stored or not, and the server chooses its ids: {reason}")
    try:
        for _ in range(limits.WRITE_TRIES_MAX):
            # In this order, a first try that arrives meanwhile is either shown or makes the next one fail.
            again = None if is_pending else _guarded(router, database, commands, known)
            if results := _shown(router, database, commands):
                return results
            if again is None:
                break
            try:
                return _send(router, database, again)
            except NoAnswer as lost:
                is_pending = lost.is_pending
            except ConcurrencyError:
                continue
    except PynoriError as error:
        reason += f". Then: {error}"
    raise OutcomeNotKnown(f"The write may be stored or not: {reason}")


def _guarded(router: Router, database: str, commands: list[Command], known: Counts) -> list[Command] | None:
    """The commands in a form that fails if they were written. None: a document may be newer than their first try."""
    if any(each.expected for each in commands):
        return commands
    ids = msgspec.json.encode([each.id for each in commands])
    try:
        versions = router.send(Call("POST", database_path(database, "/docs/versions"), ids))[0].json()
    except RouteNotFound:  # an older server
        return None
    guarded, seen = [], set()
    for command, version in zip(commands, versions, strict=True):
        kind, vector = version or (None, "")
        if not covers(known, counts_of(vector)):
            return None
        expected = command.expected
        if expected is None and folded(command.id) not in seen:
            # A delete cannot expect that its document is missing.
            expected = vector if kind == "DOCUMENT" else None if command.body is None else ""
        seen.add(folded(command.id))
        guarded.append(Command(command.id, command.body, expected))
    return guarded


def _marked(command: Command) -> Command:
    if command.body is None or command.expected is None:
        return command
    body = with_metadata(command.body, WRITE_ID, SystemRand().random_bytes(8).hex())
    return Command(command.id, body, command.expected)


def _send(router: Router, database: str, commands: list[Command]) -> list[ReceivedResult]:
    body = msgspec.json.encode({"Commands": [_shape(each) for each in commands]})
    reply, node = router.send(Call("POST", database_path(database, "/bulk_docs"), body), is_once=True)
    results = [_result(each) for each in reply.json()["Results"]]
    router.note_written(node, (each.change_vector for each in results))
    return results


def _shape(command: Command) -> dict[str, Any]:
    shape = {"Type": "DELETE", "Id": command.id, "ChangeVector": command.expected}
    return shape if command.body is None else shape | {"Type": "PUT", "Document": msgspec.Raw(command.body)}


def _result(told: dict[str, Any]) -> ReceivedResult:
    if told["Type"] == "DELETE":
        return ReceivedResult("DELETE", told["Id"], told.get("ChangeVector") or "", deleted=told["Deleted"])
    return ReceivedResult(
        "PUT", told["@id"], told["@change-vector"], told["@collection"], told["@last-modified"], told.get("@flags", "")
    )


def _shown(router: Router, database: str, commands: list[Command]) -> list[ReceivedResult] | None:
    """The results, if the documents show that the commands were written."""
    last = {folded(each.id): each for each in commands}
    ids = msgspec.json.encode({"Ids": [each.id for each in last.values()]})
    reply, node = router.send(Call("POST", database_path(database, "/docs"), ids))
    texts = [] if reply.status == 404 else read_answer(reply.body).results
    stored = {folded(each.id): each for each in map(received, texts) if each is not None}
    shown = [each for key, each in last.items() if shows(each, stored.get(key))]
    is_marked = any(each.body is not None and each.expected is not None for each in shown)
    is_guarded = any(each.expected is not None for each in commands)
    if not is_marked and (is_guarded or len(shown) < len(last)):
        return None
    results = [result_of(each, stored.get(folded(each.id)), deleted=True) for each in commands]
    router.note_written(node, (each.change_vector for each in results))
    return results

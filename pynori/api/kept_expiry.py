"""Writes the puts of dicts that were read with an expiry, and that go back under their own ids.

The time in such a dict is a *carried* one, which the caller has not assigned and which may be out of date. So the put
gets the expiry that its document has at the commit: that version is read, and the put expects it. The carried time
counts only if there is no document, and the put is refused if that time has passed.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from msgspec.structs import replace

from pynori.api.backend import Backend, Command, Transaction
from pynori.api.document import EXPIRY, METADATA, expiry_in, members_of, own_metadata
from pynori.api.names import folded
from pynori.api.records import Stored, Written
from pynori.api.values import to_json
from pynori.documents.time_rules import EXPIRATION, ticks_of_due_date
from pynori.errors import ConcurrencyError, DocumentConflict, DocumentDoesNotExist
from pynori.runtime.time.clock import SystemClock, wire_ticks


def write_keeping_expiry(backend: Backend, transaction: Transaction) -> Sequence[Written]:
    """Write a transaction in which some puts have `keeps_expiry`. Raises DocumentDoesNotExist, and as a write does."""
    ids = list({folded(put.id): put.id for put in transaction.commands if put.keeps_expiry}.values())

    def attempt() -> Sequence[Written] | ConcurrencyError:
        """Return the conflict instead of raising it if it is the caller's own, which no repetition would avoid."""
        commands, guarded_keys = _resolve(backend, transaction, _read_versions(backend, ids))
        try:
            return backend.write(Transaction(commands, transaction.checks, guards=transaction.guards))
        except ConcurrencyError as error:
            if folded(error.document_id) in guarded_keys:
                raise
            return error

    outcome = backend.retried(ids[0], attempt)
    if isinstance(outcome, ConcurrencyError):
        raise outcome
    return outcome


def _read_versions(backend: Backend, ids: list[str]) -> dict[str, Stored | None]:
    """Read documents, by folded id. One in conflict is left out, since its put resolves that."""
    versions: dict[str, Stored | None] = {}
    if len(ids) > 1 and not backend.is_local:
        with suppress(DocumentConflict):
            loaded = backend.load(ids)
            return {key: loaded.get(key) for key in map(folded, ids)}
    for id in ids:
        with suppress(DocumentConflict):
            versions[folded(id)] = backend.read_latest(id)
    return versions


def _resolve(
    backend: Backend, transaction: Transaction, versions: dict[str, Stored | None]
) -> tuple[list[Command], set[str]]:
    """Return the commands to write, and the folded ids of those that were given an expected version here."""
    checks = {folded(id): change_vector for id, change_vector in transaction.checks.items()}
    bodies = {key: None if stored is None else stored.json for key, stored in versions.items()}  # after each command
    unwritten = dict(versions)
    commands = []
    guarded_keys = set()
    for command in transaction.commands:
        key = folded(command.id)
        body = command.body
        expected = command.expected
        if command.keeps_expiry and body is not None:
            if (replaced := bodies.get(key)) is not None:
                body = _with_expiry_of(replaced, body)
            elif not (expected or checks.get(key)) and _has_expired(backend, own_metadata(body)):
                raise DocumentDoesNotExist(
                    f"document '{command.id}' has expired since it was read. Put it with ttl=, or put its copy()."
                )
            if expected is None and key in unwritten and key not in checks:
                stored = unwritten[key]
                expected = "" if stored is None else stored.change_vector
                guarded_keys.add(key)
            command = replace(command, body=body, expected=expected, keeps_expiry=False)
        commands.append(command)
        bodies[key] = body
        unwritten.pop(key, None)
    return commands, guarded_keys


def _with_expiry_of(replaced: bytes, body: bytes) -> bytes:
    members = members_of(body)
    metadata = {name: text for name, text in members_of(members[METADATA]).items() if name not in EXPIRY}
    return to_json(members | {METADATA: metadata | expiry_in(own_metadata(replaced))})


def _has_expired(backend: Backend, metadata: dict[str, Any]) -> bool:
    """Return whether the database would delete a document with this metadata at once."""
    time = metadata.get("@expires")
    ticks = ticks_of_due_date(time) if isinstance(time, str) else None
    if ticks is None or ticks > wire_ticks(SystemClock().now()):
        return False
    if metadata.get("@ttl") is True:
        return True
    field = EXPIRATION.record_field
    return EXPIRATION.is_enabled_in({field: backend.operations.configuration(field)})

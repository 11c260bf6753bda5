"""Makes one caller the *runner* of a migration, and commits its steps together with the migration's record.

**Invariant:** every write of a runner expects the version of the record that this runner wrote last. So a runner that
was overtaken can write nothing, however long it was suspended. Time only decides when a waiting caller takes over.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from pynori import limits
from pynori.api.backend import Command, Transaction
from pynori.api.connected import Connected
from pynori.api.document import body_of, decode
from pynori.api.long_writes import next_transaction
from pynori.api.migrations.definitions import Migration, identify
from pynori.api.migrations.exact_fingerprints import exact_fingerprint_of
from pynori.api.migrations.history import SEQUENCE_ID, VERSION, Record, key_of, validate_order
from pynori.documents.collection_names import MIGRATIONS, record_id
from pynori.errors import ConcurrencyError, PynoriError
from pynori.runtime.scheduling.threads import sleep
from pynori.runtime.system.rand import SystemRand
from pynori.runtime.time.clock import SystemClock

_POLL_MS: Final = 50
_RENEWALS_PER_LEASE: Final = 4
_LEASE_MS_MAX: Final = 600_000
_now_ms = SystemClock().monotonic_ms


class Overtaken(Exception):
    """Another caller has written the record."""


class Lease:
    """One caller's view of a record. `order` is the list that has the migration, or empty if there is none."""

    def __init__(self, database: Connected, migration: Migration, order: Sequence[Migration]) -> None:
        self.id = record_id(migration.collection, migration.name)
        self.token = SystemRand().random_bytes(8).hex()
        self.record = Record()
        self.change_vector = ""
        self._database = database
        self._migration = migration
        self._order = order
        self._fingerprint = identify(migration.change)
        self._exact_fingerprint = exact_fingerprint_of(migration.change)
        self._changed_ms = _now_ms()  # when this caller first saw the present version

    def fingerprints(self) -> list[str]:
        """Return those of the function, before its run and now, since running may change its captured values."""
        exact = [] if self._exact_fingerprint is None else [self._exact_fingerprint]
        return [self._fingerprint, identify(self._migration.change), *exact]

    def acquire(self) -> bool:
        """Wait until this caller is the runner. Return False if the migration has finished instead."""
        while True:
            with next_transaction():  # This ends the wait of a cancelled call.
                self._read()
            if self.record.finished:
                return False
            if self.record.runner and _now_ms() - self._changed_ms < self.record.lease_ms:
                sleep(_POLL_MS)
                continue
            with suppress(ConcurrencyError):
                self._claim()
                return True

    def _read(self) -> None:
        stored = self._database.backend.read_latest(self.id)
        self._adopt(Record.of(stored), "" if stored is None else stored.change_vector)

    def _adopt(self, record: Record, change_vector: str) -> None:
        if change_vector != self.change_vector:
            self._changed_ms = _now_ms()
        self.record = record
        self.change_vector = change_vector

    def _claim(self) -> None:
        """Become the runner. A takeover doubles the lease, so that slow runners do not overtake each other forever."""
        self.record.refuse_other_rename(self._migration)
        claim = Transaction()
        fields = self._take_position(claim) if self._order and not self.change_vector else {}
        fields["function"] = self.fingerprints()
        lease_ms = _bound_lease(2 * self.record.lease_ms)
        self.commit(claim, version=VERSION, name=self._migration.name, runner=self.token, lease_ms=lease_ms, **fields)

    def _take_position(self, claim: Transaction) -> dict[str, Any]:
        """Return the fields that place a new record last. The claim fails if another has been placed meanwhile."""
        sequence = self._database.backend.read_latest(SEQUENCE_ID)
        validate_order(self._database.backend, self._order)
        position = 1 if sequence is None else decode(sequence.json)["Position"] + 1
        expected = "" if sequence is None else sequence.change_vector
        claim.add(Command(SEQUENCE_ID, body_of({"Position": position}, MIGRATIONS), expected))
        index = self._order.index(self._migration)
        return {"position": position, "after": key_of(self._order[index - 1]) if index else ""}

    def commit(self, transaction: Transaction, **fields: Any) -> None:
        """Write a transaction together with new values for some fields of the record. Raises ConcurrencyError."""
        fields.setdefault("lease_ms", _bound_lease(_RENEWALS_PER_LEASE * (_now_ms() - self._changed_ms)))
        record = replace(self.record, **fields)
        transaction.add(record.to_command(self.id, self.change_vector))
        with next_transaction():
            written = self._database.write(transaction)[-1]
        self._adopt(record, written.change_vector)

    @property
    def renewal_due_ms(self) -> float:
        """The monotonic time at which the runner should write the record again."""
        return self._changed_ms + limits.MIGRATION_LEASE_MS / _RENEWALS_PER_LEASE

    def renew_if_due(self) -> None:
        """Show the waiting callers that the runner is alive. Raises Overtaken."""
        if _now_ms() < self.renewal_due_ms:
            return
        try:
            self.commit(Transaction(), lease_ms=self.record.lease_ms)
        except ConcurrencyError:
            raise Overtaken from None

    def confirm(self) -> None:
        """Raise Overtaken if the record has changed."""
        own_vector = self.change_vector
        self._read()
        if self.change_vector != own_vector:
            raise Overtaken

    def release(self) -> None:
        """Let another caller go on at once after a failure. A migration that has done nothing leaves no record."""
        with suppress(PynoriError):  # The lease then expires.
            self._read()
            if self.record.runner != self.token:
                return
            if self.record.last:
                record = replace(self.record, runner="", lease_ms=0, function=self.fingerprints())
                command = record.to_command(self.id, self.change_vector)
            else:
                command = Command(self.id, None, self.change_vector)
            self._database.backend.write(Transaction([command]))


def _bound_lease(wanted_ms: float) -> int:
    return max(limits.MIGRATION_LEASE_MS, min(round(wanted_ms), _LEASE_MS_MAX))

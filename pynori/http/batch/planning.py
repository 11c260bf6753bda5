"""Classifies a parsed batch, and turns it into a `Plan`: the writes, and the function that builds the response.

A *receipt* is stored together with a batch that has a request id, and holds its results. If the client sends the batch
again, `repeat_response` builds the response from the receipt.

Nothing here writes or waits, so any thread may call it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import Enum, auto
from functools import partial
from typing import Any

import msgspec
from pynori_core.bulk import Save

from pynori.documents.database import Batch, Database
from pynori.documents.guards import GUARDS_COMMAND, Guards
from pynori.documents.patch import PatchResult
from pynori.documents.receipts import Receipt
from pynori.errors import InvalidArgument, LimitExceeded, with_our_errors
from pynori.http.batch.command_list import CommandList, parse
from pynori.http.batch.commands import AnyCommand, CheckReads, Delete, GuardReads, Patching, Put, Step
from pynori.http.batch.fast_path import PlainBatch, read_save
from pynori.http.batch.prefixes import NamedIds, prefix_deletion
from pynori.http.batch.responses import respond_to_commands, respond_to_save, respond_to_steps
from pynori.http.core.response import Response
from pynori.limits import BATCH_COMMANDS_MAX


class BatchKind(Enum):
    """How a parsed batch is written."""

    CLUSTER_WIDE = auto()  # The cluster agrees on it, under the guards of its documents.
    IDENTITIES = auto()  # Some of its ids need numbers from the cluster first.
    ORDINARY = auto()


class ParsedBatch(msgspec.Struct, frozen=True):
    """The commands of a body, and the facts that decide how they are written."""

    commands: list[AnyCommand]
    kind: BatchKind
    deletes_prefix: bool = False  # Planning then reads the ids with that prefix. It is not set for a cluster-wide one.
    guards: Guards | None = None

    @property
    def is_repeatable(self) -> bool:
        """Whether a receipt is enough to repeat the response."""
        return self.kind in (BatchKind.IDENTITIES, BatchKind.ORDINARY) and not self.deletes_prefix

    @property
    def reads_before_writer(self) -> bool:
        """Whether anything but the writer reads stored documents for it."""
        writes = (command for command in self.commands if not isinstance(command, CheckReads))
        return (
            self.guards is not None or any(map(_needs_preparing, writes)) or bool(puts_with_identities(self.commands))
        )


class Plan(msgspec.Struct, frozen=True):
    """What is submitted to the database, and how the results become a response."""

    writes: Batch | list[Step]  # Steps depend on what is stored, so they go to `Database.prepare`.
    respond: Callable[[Any], Response]


def classify(batch: CommandList) -> ParsedBatch:
    """Decide the kind of a batch."""
    commands = batch.commands
    if commands and isinstance(commands[0], GuardReads):
        return _classify_guarded(batch, commands[0].guards)
    if batch.is_cluster_wide:
        _refuse_writer_conditions(commands)
        return ParsedBatch(commands, BatchKind.CLUSTER_WIDE)
    kind = BatchKind.IDENTITIES if puts_with_identities(commands) else BatchKind.ORDINARY
    return ParsedBatch(commands, kind, any(map(_deletes_prefix, commands)))


def _classify_guarded(batch: CommandList, guards: Guards) -> ParsedBatch:
    commands = batch.commands[1:]
    writes = commands[1:] if commands and isinstance(commands[0], CheckReads) else commands
    if batch.is_cluster_wide or any(map(_needs_preparing, writes)):
        raise InvalidArgument(f"a batch with '{GUARDS_COMMAND}' cannot patch, delete by prefix or be ClusterWide")
    kind = BatchKind.IDENTITIES if puts_with_identities(commands) else BatchKind.ORDINARY
    return ParsedBatch(commands, kind, guards=guards)


def _refuse_writer_conditions(commands: Sequence[AnyCommand]) -> None:
    """Refuse the conditions that only the writer tests, in a batch whose effects are decided before that gets it."""
    for command in commands:
        if isinstance(command, Delete) and command.only_collection:
            raise InvalidArgument("'OnlyCollection' needs a batch of plain puts and deletes that is not ClusterWide")
        if isinstance(command, Put | Delete) and command.same_spelling:
            raise InvalidArgument("'SameSpelling' needs a batch of plain puts and deletes that is not ClusterWide")


def puts_with_identities(commands: Sequence[AnyCommand]) -> list[Put]:
    """Return the puts whose ids need a number."""
    return [command for command in commands if isinstance(command, Put) and command.needs_identity]


def plan_save(save: Save, receipt: Receipt | None) -> Plan:
    """Return the plan of a short body that was read natively."""
    if receipt is not None:
        receipt.add(save.batch)
    return Plan(save.batch, partial(respond_to_save, save))


def plan_plain(plain: PlainBatch, receipt: Receipt | None, ids_only: bool) -> Plan:
    """Return the plan of a body of checks, puts and deletes that was read natively."""
    if receipt is not None:
        receipt.add(plain.batch)
    return Plan(plain.batch, plain.respond_with_ids if ids_only else plain.respond)


def plan_commands(database: Database, commands: Sequence[AnyCommand], separator: str, receipt: Receipt | None) -> Plan:
    """Return the plan of parsed commands. Ids that end in `separator` get a number."""
    checked_reads = commands[0] if commands and isinstance(commands[0], CheckReads) else None
    writes = commands if checked_reads is None else commands[1:]
    if any(map(_needs_preparing, writes)):
        return _plan_steps(database, commands, receipt)
    batch = database.client_batch(separator)
    checks = () if checked_reads is None else checked_reads.steps()
    for check in checks:
        batch.check(check.id, check.change_vector)
    for command in writes:
        command.add(batch)
    if receipt is not None:
        receipt.add(batch)
    if checked_reads is None:
        return Plan(batch, partial(respond_to_commands, commands))
    steps = [checks, *(command.steps() for command in writes)]
    return Plan(batch, partial(respond_to_steps, commands, steps))


def _plan_steps(database: Database, commands: Sequence[AnyCommand], receipt: Receipt | None) -> Plan:
    _refuse_writer_conditions(commands)
    steps = _steps_by_command(database, commands)
    writes = [step for own_steps in steps for step in own_steps]
    if receipt is not None:
        writes.append(msgspec.structs.replace(receipt, keeps_documents=any(map(returns_document, commands))))
    return Plan(writes, partial(respond_to_steps, commands, steps))


def repeat_response(database: Database, body: bytes, results: Sequence[Any]) -> Response:
    """Return the response to a batch that was written before, from the results in its receipt.

    The body is parsed again, because the refused attempt may have numbered or released its commands.
    """
    commands = classify(parse(body)).commands
    has_patches = any(isinstance(command, Patching) for command in commands)
    was_prepared = any(isinstance(result, PatchResult) for result in results)
    if has_patches and not was_prepared and (save := read_save(body)):
        return respond_to_save(save, list(results))
    if any(map(_needs_preparing, commands)):
        return respond_to_steps(commands, _steps_by_command(database, commands), results)
    return respond_to_commands(commands, results)


@with_our_errors
def _steps_by_command(database: Database, commands: Sequence[AnyCommand]) -> list[list[Step]]:
    """Return the steps of each command. Raises BadRequest or LimitExceeded."""
    steps: list[list[Step]] = []
    named = NamedIds(commands)
    count = 0
    for position, command in enumerate(commands):
        if _deletes_prefix(command):
            deletion = prefix_deletion(database, command.needed_id(), named, position)
            steps.append([deletion])
            count += len(deletion.known_ids) or 1
        else:
            steps.append([*command.steps()])
            count += len(steps[-1])
        if count > BATCH_COMMANDS_MAX:
            raise LimitExceeded(f"the batch has more commands than BATCH_COMMANDS_MAX ({BATCH_COMMANDS_MAX})")
    return steps


def returns_document(command: AnyCommand) -> bool:
    return isinstance(command, Patching) and bool(command.return_document)


def _needs_preparing(command: AnyCommand) -> bool:
    """Return whether what a command writes depends on what is stored."""
    return command.forces_revision if isinstance(command, Put) else command.is_prepared or _deletes_prefix(command)


def _deletes_prefix(command: AnyCommand) -> bool:
    return isinstance(command, Delete) and bool(command.id_prefixed)

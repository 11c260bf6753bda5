"""Decides what becomes of a task's position and of what it owns when its definition or its connection string changes.

A position says what one script has written to one target. After a change of either it is wrong, unless the user knows
better, for example because the target has only moved. So such a change is refused until the user has chosen.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Literal

from pynori.cluster.model.records import Record
from pynori.errors import Conflict, InvalidArgument
from pynori.etl.binding import ACCEPTANCES
from pynori.etl.ownership import DROPPED, MARK, with_any_column, without_any_column
from pynori.runtime.system.rand import SystemRand
from pynori.server.tasks.etl.kinds import CDC_SINK, Definition, EtlKind
from pynori.server.tasks.etl.pipeline import DISCARDS, GENERATIONS, OWNED, REPLACES, RETRIES, SINCE


@dataclass(frozen=True, slots=True)
class Choices:
    """What the caller has chosen for a change."""

    on_change: Literal["keep", "restart"] | None
    replaces: bool  # the task may replace what its target already has
    records_ownership: bool  # False keeps RavenDB's meaning: a task that has no such record owns all it writes to
    resets: Collection[str] = ()  # the pipelines that start again in any case
    leaves_dropped: bool = False  # what the task no longer writes may stay in another document database


def steering_of_new(record: Record, kind: EtlKind, task: Definition, choices: Choices) -> dict[str, Any]:
    """Return the fields that the server sets in a new task."""
    generations = dict.fromkeys(kind.pipeline_names(task), new_generation(record, 0))
    steering: dict[str, Any] = {GENERATIONS: generations, RETRIES: 0, DISCARDS: 0}
    if choices.records_ownership or kind is CDC_SINK:
        steering[OWNED] = with_any_column({}, kind.written_names(task) if choices.replaces else ())
        steering |= _mark_field(kind, {})
    if kind is CDC_SINK:
        steering[REPLACES] = _replacement(task, None, generations[""], choices)
    return steering


def steering_of_changed(
    record: Record, kind: EtlKind, earlier: Definition, task: Definition, is_moved: bool, choices: Choices
) -> dict[str, Any]:
    """Return the fields that the server sets in a task that replaces an earlier one. Raises: Conflict.

    is_moved: it has another target or source.
    """
    generations = generations_of(kind, earlier)
    redefined: Collection[str] = generations if is_moved else ()
    earlier_names: list[str] = []
    valid: Definition | None = None
    with suppress(InvalidArgument):  # An invalid task came with a database record, and has never run.
        valid = kind.validate(dict(earlier))
        earlier_names = kind.written_names(valid)
        redefined = redefined or kind.redefined_pipelines(valid, task)
    if choices.on_change is None and set(redefined).difference(choices.resets):
        cause = ("source" if kind is CDC_SINK else "target") if is_moved else "script, collections or tables"
        raise Conflict(
            f"the position of the task '{earlier['Name']}' belongs to its present {cause}. Choose to keep it or to "
            "start again: --keep-position or --restart in `pynori etl update`, onChange=keep or restart over HTTP."
        )
    restarted = {*choices.resets, *(redefined if choices.on_change == "restart" else ())}
    steering: dict[str, Any] = {field: earlier.get(field) or 0 for field in (RETRIES, DISCARDS)}
    steering[GENERATIONS] = {
        name: new_generation(record, generations.get(name, 0))
        if name in restarted or name not in generations
        else generations[name]
        for name in kind.pipeline_names(task)
    }
    if acceptances := (earlier.get(ACCEPTANCES) or 0) + (is_moved and kind is not CDC_SINK):
        steering[ACCEPTANCES] = acceptances
    if valid is not None and MARK in earlier and (not is_moved or choices.replaces):
        steering |= _dropped_field(valid, task, choices)
    if SINCE in earlier:
        steering[SINCE] = "" if choices.replaces else earlier[SINCE]

    owned = earlier.get(OWNED)
    if kind is not CDC_SINK and choices.records_ownership:
        # Rows that have moved with the target cannot be told from those of another program.
        if is_moved and not (choices.on_change == "keep" and choices.replaces):
            owned = {}
        elif owned is None:
            owned = dict.fromkeys(earlier_names)
        elif redefined:
            owned = without_any_column(owned)
    if owned is not None:
        steering[OWNED] = with_any_column(owned, kind.written_names(task) if choices.replaces else ())
        steering |= _mark_field(kind, earlier)
    if kind is CDC_SINK:
        steering[REPLACES] = _replacement(task, earlier, steering[GENERATIONS][""], choices)
    return steering


def _dropped_field(earlier: Definition, task: Definition, choices: Choices) -> dict[str, Any]:
    """Return the field that lists the extensions which a change leaves in another document database.

    Raises Conflict if the change leaves any output there, and the user has not chosen that.
    """
    from pynori.etl import dropped

    outputs = dropped.dropped_outputs(earlier, task)
    if outputs and choices.records_ownership and not choices.leaves_dropped:
        raise Conflict(
            f"the task '{earlier['Name']}' would no longer update or delete {dropped.describe(outputs)} in its target. "
            "Add --leave-dropped to `pynori etl update` (leaveDropped=true over HTTP). They then stay there until you "
            "run `pynori etl verify --repair`."
        )
    extensions = dropped.extensions_after(earlier, task, outputs)
    return {DROPPED: extensions} if extensions else {}


def _mark_field(kind: EtlKind, earlier: Definition) -> dict[str, str]:
    """Return the field with the mark of a task that writes to a document database. A task keeps its mark for good."""
    if kind.string_type != "Raven":
        return {}
    return {MARK: earlier.get(MARK) or SystemRand().random_bytes(8).hex()}


def _replacement(task: Definition, earlier: Definition | None, generation: int, choices: Choices) -> Any:
    from pynori.server.tasks.etl.cdc_ownership import replacement_of

    replaces_new = not choices.records_ownership
    return replacement_of(task, earlier, generation, replaces_all=choices.replaces, replaces_new=replaces_new)


def generations_of(kind: EtlKind, task: Definition) -> dict[str, int]:
    return {name: (task.get(GENERATIONS) or {}).get(name, 0) for name in kind.pipeline_names(task)}


def new_generation(record: Record, earlier: int) -> int:
    """Return a generation higher than any so far. A restored task may have one above this record's etag."""
    return int(max(record["Etag"], earlier) + 1)

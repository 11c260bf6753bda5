"""Builds the response to a batch that is not cluster-wide from the results of its commands. Any thread may do that."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import islice
from typing import Any

from pynori_core.bulk import Save

from pynori.http.batch.attachment_commands import MoveAttachment, with_final_vectors
from pynori.http.batch.commands import AnyCommand, CheckReads, Delete, Put, Step
from pynori.http.core.response import Response
from pynori.runtime.scheduling import gil


def respond_to_save(save: Save, results: list[Any]) -> Response:
    """Return the response to a short body that was read natively."""
    return Response(201, save.answer(results))


def respond_to_commands(commands: Sequence[AnyCommand], results: Sequence[Any]) -> Response:
    """Return the response to commands that have one result each. The result of a receipt may follow those."""
    entries = (command.answer(result) for command, result in zip(commands, results[: len(commands)], strict=True))
    return _encode(with_final_vectors(entries, results))


def respond_to_steps(
    commands: Sequence[AnyCommand], steps: Sequence[Sequence[Step]], results: Sequence[Any]
) -> Response:
    """Return the response to commands that have one result for each of their steps."""
    remaining = iter(results)
    entries: list[dict[str, Any]] = []
    for command, own_steps in zip(commands, steps, strict=True):
        own_results = list(islice(remaining, len(own_steps)))
        if isinstance(command, Delete) and command.id_prefixed:
            entries.append(command.answer_prefix(own_results[0]))
        elif isinstance(command, CheckReads | MoveAttachment):
            entries.append(command.answer(own_results))
        elif isinstance(command, Put):
            entries.append(command.answer(own_results[-1]))
        else:
            entries += map(command.answer, own_results)
    return _encode(with_final_vectors(entries, results))


def _encode(entries: Iterable[dict[str, Any]]) -> Response:
    return Response(201, b"".join((b'{"Results":', gil.encoded(entries), b"}")))

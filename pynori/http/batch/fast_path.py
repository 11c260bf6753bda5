"""The fast path for batches: native code parses the body and writes the response.

It covers what sessions usually save: puts, deletes, simple patches, counter increments and appends to time series. The
engine's writer applies such patches itself. For any other body, and for an invalid one, the functions here return None,
and the general parser in `command_list.py` takes over.
"""

from __future__ import annotations

import re
from functools import lru_cache

import msgspec
from pynori_core.base import EngineError
from pynori_core.bulk import Save, ScriptSteps, add_commands, write_results

from pynori.documents.database import Batch, CommandResult
from pynori.http.core.response import Response
from pynori.limits import SCRIPT_SHORT_SOURCE_SIZE_MAX, SIMPLE_SCRIPTS_MAX
from pynori.runtime.scheduling.gil import in_steps

_SPACE = rb"[ \t\r\n]*"
OPENING = re.compile(rb' \{ "Commands" : (?=\[)'.replace(b" ", _SPACE))
_CLOSING = re.compile(rb'\] (?:, "TransactionMode" : (?:null|"SingleNode") )?\} '.replace(b" ", _SPACE))
# The first command of a transaction. Its size is bounded, because it becomes Python objects.
_CHECKS = re.compile(rb'\[\{"Type":"BatchTrackChanges","TrackedEntities":(\{[^}]{1,1000000}+\})\}(?=,)')
_decode_checks = msgspec.json.Decoder(dict[str, str]).decode


def read_save(body: bytes, separator: str = "/") -> Save | None:
    """The commands of a short body; None unless the native reader knows them all."""
    opening = OPENING.match(body)
    if opening is None:
        return None
    save = Save(_steps_of)
    save.batch.separator = separator
    return save if _CLOSING.fullmatch(body, save.read(body, opening.end())) else None


def _steps_of(source: bytes) -> ScriptSteps | None:
    """Compile a patch script into steps for the engine's writer. Return None unless it is short and simple."""
    return _short_steps_of(source) if len(source) <= SCRIPT_SHORT_SOURCE_SIZE_MAX else None


@lru_cache(SIMPLE_SCRIPTS_MAX)
def _short_steps_of(source: bytes) -> ScriptSteps | None:
    from pynori.js.simple import steps_for_writer

    return None if source.isspace() else steps_for_writer(source.decode())


class PlainBatch(msgspec.Struct, frozen=True):
    """A batch that has some checks, or none, and then puts and deletes."""

    batch: Batch
    check_count: int
    command_count: int  # with the checks, and without a receipt

    def respond(self, results: list[CommandResult]) -> Response:
        entries = [b'{"Type":"BatchTrackChanges","Result":%d}' % self.check_count] if self.check_count else []
        entries += map(write_results, in_steps(results[self.check_count : self.command_count]))
        return Response(201, b"".join((b'{"Results":[', b",".join(entries), b"]}")))

    def respond_with_ids(self, results: list[CommandResult]) -> Response:
        """Return the ids of the puts and deletes, and the result of only the last one."""
        written = results[self.check_count : self.command_count]
        ids = msgspec.json.encode([result.id for result in written])
        return Response(201, b'{"Ids":%b,"Results":[%b]}' % (ids, write_results(written[-1:])))


def plain_batch(body: bytes, separator: str = "/", needs_checks: bool = False) -> PlainBatch | None:
    """The commands of a body of any size; None unless they are plain puts and deletes, perhaps after checks."""
    opening = OPENING.match(body)
    if opening is None:
        return None
    checks = _CHECKS.match(body, opening.end())
    if checks is None and needs_checks:
        return None
    batch = Batch()
    batch.separator = separator
    if checks is not None and not _add_checks(batch, checks[1]):
        return None
    check_count = len(batch)
    end = add_commands(batch, body, (checks or opening).end())
    return PlainBatch(batch, check_count, len(batch)) if _CLOSING.fullmatch(body, end) else None


def _add_checks(batch: Batch, vectors_json: bytes) -> bool:
    """Add the checks of a JSON object with change vectors by id. Return False if it is empty or invalid."""
    try:
        for id, change_vector in _decode_checks(vectors_json).items():
            batch.check(id, change_vector)
    except msgspec.DecodeError, UnicodeError, EngineError:
        return False
    return len(batch) > 0

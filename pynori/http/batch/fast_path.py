"""The fast path for batches: native code parses the body and writes the response.

It covers what sessions usually save: puts, deletes, simple patches, counter increments and appends to time series. The
engine's writer applies such patches itself. For any other body, and for an invalid one, the functions here return None,
and the general parser in `command_list.py` takes over.
"""

from __future__ import annotations

import re
from functools import lru_cache

from pynori_core.bulk import Save, ScriptSteps, add_commands, write_results

from pynori.documents.database import Batch, CommandResult
from pynori.http.core.response import Response
from pynori.limits import SCRIPT_SHORT_SOURCE_SIZE_MAX, SIMPLE_SCRIPTS_MAX
from pynori.runtime.scheduling.gil import in_steps

_SPACE = rb"[ \t\r\n]*"
OPENING = re.compile(rb' \{ "Commands" : (?=\[)'.replace(b" ", _SPACE))
_CLOSING = re.compile(rb'\] (?:, "TransactionMode" : (?:null|"SingleNode") )?\} '.replace(b" ", _SPACE))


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


def plain_batch(body: bytes, separator: str = "/") -> Batch | None:
    """The commands of a body of any size; None unless all are plain puts and deletes."""
    opening = OPENING.match(body)
    if opening is None:
        return None
    batch = Batch()
    batch.separator = separator
    return batch if _CLOSING.fullmatch(body, add_commands(batch, body, opening.end())) else None


def plain_answer(results: list[CommandResult]) -> Response:
    inside = b",".join(map(write_results, in_steps(results)))
    return Response(201, b"".join((b'{"Results":[', inside, b"]}")))

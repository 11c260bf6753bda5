"""Reads and answers a batch of plain puts and deletes natively, without a Python object for any command.

Every other body, and every wrong one, is left to the table of `commands.py`.
"""

from __future__ import annotations

import re

from pynori_core.bulk import add_commands, write_results

from pynori.documents.database import Batch, CommandResult
from pynori.http.core.response import Response
from pynori.runtime.scheduling.gil import in_steps

_SPACE = rb"[ \t\r\n]*"
OPENING = re.compile(rb' \{ "Commands" : (?=\[)'.replace(b" ", _SPACE))
_CLOSING = re.compile(rb'\] (?:, "TransactionMode" : (?:null|"SingleNode") )?\} '.replace(b" ", _SPACE))


def plain_batch(body: bytes) -> Batch | None:
    """The commands of a body; None unless all are plain."""
    opening = OPENING.match(body)
    if opening is None:
        return None
    batch = Batch()
    return batch if _CLOSING.fullmatch(body, add_commands(batch, body, opening.end())) else None


def plain_answer(results: list[CommandResult]) -> Response:
    inside = b",".join(map(write_results, in_steps(results)))
    return Response(201, b"".join((b'{"Results":[', inside, b"]}")))

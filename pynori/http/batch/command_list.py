"""Parses the JSON body of a batch into the commands of `commands.py`.

A long body is decoded a few commands at a time, so that the decoding thread does not hold the GIL for long.
"""

from __future__ import annotations

import re

import msgspec
from pynori_core.base import JsonError, bytes_of
from pynori_core.encoding import ArrayFramer

from pynori.errors import (
    BadRequest,
    InvalidArgument,
    InvalidJson,
    LimitExceeded,
)
from pynori.http.batch.batch_command import RAW_NAMES
from pynori.http.batch.commands import AnyCommand, Named, check_kinds
from pynori.http.batch.fast_path import OPENING
from pynori.http.core.body_values import KEPT_AS_TEXT, check_values
from pynori.limits import BATCH_COMMANDS_MAX, LOOP_BODY_SIZE_BYTES_MAX, STREAM_CHUNK_SIZE_BYTES
from pynori.runtime.scheduling import gil


class CommandList(msgspec.Struct, rename="pascal"):
    """The body of a batch."""

    commands: list[AnyCommand]
    transaction_mode: str | None = None

    @property
    def is_cluster_wide(self) -> bool:
        return self.transaction_mode == "ClusterWide"


class NameList(msgspec.Struct, rename="pascal"):
    """A batch of which only the `Type` of each command is decoded, to report an unknown type."""

    commands: list[Named]


TOKEN = re.compile(rb"\S")
decode_batch = msgspec.json.Decoder(CommandList).decode
decode_names = msgspec.json.Decoder(NameList).decode


def decode_in_steps(body: bytes) -> CommandList | None:
    """Decode a long body a few commands at a time.

    Return None if the body is short, is invalid or does not begin with its commands. The caller then decodes it whole.
    """
    opening = OPENING.match(body)
    if opening is None or len(body) <= LOOP_BODY_SIZE_BYTES_MAX:
        return None
    framer, done = ArrayFramer(), opening.end()
    commands: list[AnyCommand] = []
    try:
        for start in range(done, len(body), STREAM_CHUNK_SIZE_BYTES):
            if end := framer.scan(body[start : start + STREAM_CHUNK_SIZE_BYTES]):
                inside = bytes_of(memoryview(body)[next_token(body, done) + 1 : start + end])
                commands += gil.decoded(decode_batch, b"".join((b'{"Commands":[', inside, b"]}")), RAW_NAMES).commands
                done = start + end
        if b'"Commands"' in body[done:]:
            return None
        return CommandList(commands, decode_batch(b'{"Commands":[' + body[done:]).transaction_mode)
    except JsonError, msgspec.DecodeError:
        return None


def next_token(body: bytes, start: int) -> int:
    found = TOKEN.search(body, start)
    return len(body) if found is None else found.start()


def parse(body: bytes) -> CommandList:
    """The batch in a body. Raises: InvalidJson, InvalidArgument, BadRequest, LimitExceeded."""
    check_values(body, KEPT_AS_TEXT)
    try:
        try:
            batch = decode_in_steps(body) or decode_batch(body)
        except msgspec.ValidationError:
            check_kinds(decode_names(body).commands)
            raise
    except msgspec.ValidationError as error:
        raise InvalidArgument(f'the batch must have the form {{"Commands": [...]}}: {error}') from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise InvalidJson(f"the request body is not valid JSON: {error}") from None
    if len(batch.commands) > BATCH_COMMANDS_MAX:
        raise LimitExceeded(f"the batch has more commands than BATCH_COMMANDS_MAX ({BATCH_COMMANDS_MAX})")
    if batch.transaction_mode not in (None, "SingleNode", "ClusterWide"):
        raise BadRequest(f"'TransactionMode' must be SingleNode or ClusterWide, got '{batch.transaction_mode[:40]}'")
    return batch

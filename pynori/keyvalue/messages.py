"""The messages that hosts exchange for elections, redirects, snapshots, recovery and watches. See FORMAT.md.

Appends, acknowledgements and calls are not among them, because the engine encodes those itself. Each message is a
MessagePack array that begins with its tag. `Control.take_message` dispatches them.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

Number = Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]


class _Message(msgspec.Struct, array_like=True):
    pass


class Ballot(_Message, tag=1):
    """A request for a vote or a pre-vote, or the response: a message of the Raft core."""

    message: bytes


class Hint(_Message, tag=2):
    """Says who leads a shard, as far as the sender knows. A `leader` of 0 means that it knows of none."""

    leader: Number
    term: Number
    commit: Number


class Wake(_Message, tag=3):
    """Asks for a `Hint`. With `needs_leader`, it also asks for an election if the shard has no leader."""

    needs_leader: bool


class Redirect(_Message, tag=4):
    """Returns a forwarded call that was not served. `is_void` means that this attempt has certainly had no effect."""

    call: Number
    attempt: Number
    is_void: bool
    hint: Hint


class Failure(_Message, tag=5):
    """A call has ended with the error of this code."""

    call: Number
    attempt: Number
    code: str
    text: str


class Refusal(_Message, tag=6):
    """Rejects the append that follows `index`, because the term is old or the logs differ.

    The logs may agree up to `hint`. `is_blank` means that the sender has no replica, so only a snapshot can help.
    """

    term: Number
    index: Number = 0
    hint: Number = 0
    hint_term: Number = 0
    is_blank: bool = False


class Lost(_Message, tag=7):
    """The receiver lacks entries that it has acknowledged."""


class Stand(_Message, tag=8):
    """Tells a follower to campaign at once, because the leader is handing over.

    `is_pinned` means that an operator has asked for this, so the preferred leader does not get the lead back.
    """

    term: Number
    is_pinned: bool


class Position(_Message):
    """The last entry that a snapshot covers, with its shard time, the current shard time, and the membership."""

    index: Number
    term: Number
    stamp: Number
    now: Number
    voters: list[Number]
    learners: list[Number]


class Part(_Message, tag=9):
    """One part of a snapshot, with keys and values. Only the last part has a `position`."""

    term: Number
    transfer: Number
    number: Number
    items: list[tuple[bytes, bytes]]
    position: Position | None


class PartTaken(_Message, tag=10):
    """Acknowledges that a `Part` is durable at the receiver."""

    transfer: Number
    number: Number


class AskLogs(_Message, tag=11):
    """Asks for the state of the receiver's logs. It is sent by a node whose files may be an old copy."""

    question: Number
    shards: list[Number]
    waiting: list[Number] = []  # the shards that wait for the sender's lost files


class Logs(_Message, tag=12):
    """The response to `AskLogs`. A row has a shard, its term, the term and index of its last entry, and its members."""

    question: Number
    rows: list[tuple[Number, Number, Number, Number, list[Number]]]
    lost: list[Number] = []  # the shards among them whose replicas the sender has lost


class Poll(_Message, tag=13):
    """Asks which shards have changed after these indexes, or are not led by the receiver."""

    positions: dict[Number, Number]


class Changed(_Message, tag=14):
    """The response to `Poll`: the shards that the watching node should read again."""

    shards: list[Number]


class Take(_Message, tag=15):
    """A follower asks for the lead, since it reaches a node that the leader does not."""

    term: Number


AnyMessage = (
    Ballot
    | Hint
    | Wake
    | Redirect
    | Failure
    | Refusal
    | Lost
    | Stand
    | Part
    | PartTaken
    | AskLogs
    | Logs
    | Poll
    | Changed
    | Take
)

encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(AnyMessage).decode


def decode(data: bytes) -> AnyMessage:
    """Decode a message, or raise ValueError if it is malformed."""
    try:
        message: AnyMessage = _decode(data)
    except msgspec.DecodeError as error:
        raise ValueError(f"a message between hosts is malformed: {error}") from None
    return message

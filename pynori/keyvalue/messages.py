"""What hosts tell each other outside the steady path: arrays of MessagePack that begin with a tag. See FORMAT.md."""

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
    """Who leads, as far as the sender knows; 0: nobody."""

    leader: Number
    term: Number
    commit: Number


class Wake(_Message, tag=3):
    """Asks for a hint. needs_leader: and for an election, if there is no leader."""

    needs_leader: bool


class Redirect(_Message, tag=4):
    """A call was not served. is_void: this attempt certainly has had no effect."""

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
    """The append after `index` does not fit. The logs may agree up to `hint`. is_blank: only a snapshot can help."""

    term: Number
    index: Number = 0
    hint: Number = 0
    hint_term: Number = 0
    is_blank: bool = False


class Lost(_Message, tag=7):
    """The receiver lacks entries that it has acknowledged."""


class Stand(_Message, tag=8):
    """The leader hands over. is_pinned: an operator wants it, so the preferred leader does not get the lead back."""

    term: Number
    is_pinned: bool


class Position(_Message):
    """The last entry in a snapshot, and what goes with it."""

    index: Number
    term: Number
    stamp: Number
    now: Number
    voters: list[Number]
    learners: list[Number]


class Part(_Message, tag=9):
    """Keys and values of a snapshot. The last part has its position."""

    term: Number
    transfer: Number
    number: Number
    items: list[tuple[bytes, bytes]]
    position: Position | None


class PartTaken(_Message, tag=10):
    transfer: Number
    number: Number


class AskLogs(_Message, tag=11):
    """A node that may have been rolled back asks what the others have."""

    question: Number
    shards: list[Number]
    waiting: list[Number] = []  # the shards that wait for the sender's lost files; older nodes do not say


class Logs(_Message, tag=12):
    """Rows of shard, term, term and index of the last entry, and members."""

    question: Number
    rows: list[tuple[Number, Number, Number, Number, list[Number]]]
    lost: list[Number] = []  # the shards among them whose replicas the sender has lost; older nodes do not say


class Poll(_Message, tag=13):
    """Asks which shards have changed after these indexes, or are not led by the receiver."""

    positions: dict[Number, Number]


class Changed(_Message, tag=14):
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
    """Raises: ValueError."""
    try:
        message: AnyMessage = _decode(data)
    except msgspec.DecodeError as error:
        raise ValueError(f"a message between hosts is malformed: {error}") from None
    return message

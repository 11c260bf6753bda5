"""Encodes Raft's messages, entries and memberships as MessagePack arrays. Decoding checks their form only."""

from __future__ import annotations

import msgspec

from pynori.cluster.raft.types import Entry, EntryKind, Membership, Message, MessageKind, RaftSnapshot

_encode = msgspec.msgpack.Encoder().encode


class _Entry(msgspec.Struct, array_like=True):
    term: int
    index: int
    data: bytes
    kind: EntryKind


class _Membership(msgspec.Struct, array_like=True):
    voters: list[int]
    outgoing: list[int]
    learners: list[int]
    learners_next: list[int]
    auto_leave: bool


class _Snapshot(msgspec.Struct, array_like=True):
    index: int
    term: int
    membership: _Membership
    data: bytes


class _Message(msgspec.Struct, array_like=True):
    kind: MessageKind
    target: int
    source: int
    term: int
    log_term: int
    index: int
    entries: list[_Entry]
    commit: int
    vote: int
    snapshot: _Snapshot | None
    reject: bool
    reject_hint: int
    context: bytes


_decode_message = msgspec.msgpack.Decoder(_Message).decode
_decode_entry = msgspec.msgpack.Decoder(_Entry).decode
_decode_membership = msgspec.msgpack.Decoder(_Membership).decode


def encode_message(message: Message) -> bytes:
    """Encode a message for another node. `responses` is left out, since only local storage orders have it."""
    snapshot = message.snapshot
    return _encode((
        message.kind, message.target, message.source, message.term, message.log_term, message.index,
        [(entry.term, entry.index, entry.data, entry.kind) for entry in message.entries], message.commit, message.vote,
        None if snapshot is None else (snapshot.index, snapshot.term, _parts(snapshot.membership), snapshot.data),
        message.reject, message.reject_hint, message.context,
    ))  # fmt: skip


def decode_message(data: bytes) -> Message:
    """Decode a message of another node, or raise ValueError if it is malformed."""
    wire = _decode_message(data)
    snapshot = wire.snapshot
    return Message(
        wire.kind, wire.target, wire.source, wire.term, wire.log_term, wire.index,
        [Entry(entry.term, entry.index, entry.data, entry.kind) for entry in wire.entries], wire.commit, wire.vote,
        None if snapshot is None else RaftSnapshot(
            snapshot.index, snapshot.term, _membership(snapshot.membership), snapshot.data
        ),
        wire.reject, wire.reject_hint, wire.context,
    )  # fmt: skip


def encode_entry(entry: Entry) -> bytes:
    """The bytes of an entry in the stored log."""
    return _encode((entry.term, entry.index, entry.data, entry.kind))


def decode_entry(data: bytes) -> Entry:
    wire = _decode_entry(data)
    return Entry(wire.term, wire.index, wire.data, wire.kind)


def encode_membership(membership: Membership) -> bytes:
    return _encode(_parts(membership))


def decode_membership(data: bytes) -> Membership:
    return _membership(_decode_membership(data))


def _parts(membership: Membership) -> tuple[list[int], list[int], list[int], list[int], bool]:
    return (
        sorted(membership.voters), sorted(membership.outgoing), sorted(membership.learners),
        sorted(membership.learners_next), membership.auto_leave,
    )  # fmt: skip


def _membership(parts: _Membership) -> Membership:
    return Membership(
        frozenset(parts.voters), frozenset(parts.outgoing), frozenset(parts.learners), frozenset(parts.learners_next),
        parts.auto_leave,
    )  # fmt: skip

"""The check of the command `if_unchanged`, which applies another command only if a value is as it was read."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from typing import Any

import msgspec

from pynori.cluster.commands.view import Fields, View
from pynori.errors import RaftConcurrency

_DIGEST_LENGTH = 32  # in hexadecimal digits


def digest(value: Any, members: Sequence[str] | None = None) -> str:
    """Return a hash of a JSON value, or of some members of an object. The order of members makes no difference."""
    if value is not None and members is not None:
        value = {name: value.get(name) for name in members}
    return hashlib.sha256(msgspec.json.encode(value, order="sorted")).hexdigest()[:_DIGEST_LENGTH]


def check_unchanged(view: View, fields: Fields) -> None:
    """Raise RaftConcurrency unless the value at `table` and `key` has this `digest` of its `members`."""
    if digest(view.get(fields["table"], fields["key"]), fields["members"]) != fields["digest"]:
        raise RaftConcurrency("the configuration was changed by another request at the same time")

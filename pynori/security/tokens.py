"""The format of API tokens: `pynori_`, a public id of 8 bytes, `_`, and a secret of 32 bytes, both in hexadecimal."""

from __future__ import annotations

import re
from hashlib import sha256

from pynori.runtime.system.rand import Rand

_ID_SIZE_BYTES = 8
_SECRET_SIZE_BYTES = 32
_TOKEN = re.compile(r"pynori_([0-9a-f]{16})_[0-9a-f]{64}")
_START_OF_SECRET = re.compile(r"pynori_[0-9a-f]{16}_[0-9a-f]", re.IGNORECASE)


def generate_token(rand: Rand) -> str:
    return f"pynori_{rand.random_bytes(_ID_SIZE_BYTES).hex()}_{rand.random_bytes(_SECRET_SIZE_BYTES).hex()}"


def token_id(token: str) -> str:
    """Return the public id in a token, or "" if the string is not a token."""
    match = _TOKEN.fullmatch(token)
    return match[1] if match else ""


def contains_secret(text: str) -> bool:
    """Return whether a text has a token in it, even one that is cut short."""
    return _START_OF_SECRET.search(text) is not None


def hash_token(token: str) -> str:
    """Return what the cluster stores in the place of a token."""
    return sha256(token.encode("ascii")).hexdigest()

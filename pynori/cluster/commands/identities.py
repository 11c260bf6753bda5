"""Commands about identities: numbers under a name, each given once in a database."""

from __future__ import annotations

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.sharding import plain_name
from pynori.errors import InvalidArgument, LimitExceeded


def take(view: View, fields: Fields, index: int) -> int:
    """fields: database, name, count. Returns the first of `count` values in a row."""
    count = fields["count"]
    if not 1 <= count <= limits.IDENTITY_COUNT_MAX:
        raise LimitExceeded(
            f"a request can take at most {limits.IDENTITY_COUNT_MAX} identities (IDENTITY_COUNT_MAX), got {count}"
        )
    key = _key(view, fields)
    last = view.get("identities", key) or 0
    view.put("identities", key, last + count)
    return int(last + 1)


def seed(view: View, fields: Fields, index: int) -> int:
    """fields: database, name, value, force: also downwards. Returns the value that holds now."""
    key = _key(view, fields)
    current = view.get("identities", key)
    if current is not None and current >= fields["value"] and not fields["force"]:
        return int(current)
    view.put("identities", key, fields["value"])
    return int(fields["value"])


def _key(view: View, fields: Fields) -> str:
    view.record(fields["database"])
    return f"{plain_name(fields['database']).lower()}/{_spelling(fields['name'])}"


def _spelling(name: str) -> str:
    """The one spelling of an identity's name: lower case and a bar at its end; "users" and "Users|" are the same."""
    plain = name.removesuffix("|").lower()
    if not plain or len(plain.encode("utf-8")) > limits.IDENTITY_NAME_SIZE_BYTES_MAX:
        raise InvalidArgument(
            f"an identity name must have 1 to {limits.IDENTITY_NAME_SIZE_BYTES_MAX} bytes "
            "(IDENTITY_NAME_SIZE_BYTES_MAX)"
        )
    return plain + "|"

"""Commands about identities: the named counters of a database from which ids such as `users/7` are generated."""

from __future__ import annotations

from pynori import limits
from pynori.cluster.commands.view import Fields, View
from pynori.cluster.model.sharding import plain_name
from pynori.errors import InvalidArgument, LimitExceeded
from pynori.letters import to_lower


def take(view: View, fields: Fields, index: int) -> int:
    """Reserve `count` consecutive values of an identity, and return the first. fields: database, name, count."""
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
    """Set the last value of an identity, and return the value that it has afterwards.

    fields: database; name; value; force, without which the identity is never lowered.
    """
    key = _key(view, fields)
    current = view.get("identities", key)
    if current is not None and current >= fields["value"] and not fields["force"]:
        return int(current)
    view.put("identities", key, fields["value"])
    return int(fields["value"])


def _key(view: View, fields: Fields) -> str:
    """Return an identity's key in the table `identities`. Raise DatabaseDoesNotExist if its database is missing."""
    view.record(fields["database"])
    return f"{to_lower(plain_name(fields['database']))}/{_spelling(fields['name'])}"


def _spelling(name: str) -> str:
    """Normalize an identity's name to lower case with a final "|", so that "users" and "Users|" are the same."""
    plain = to_lower(name.removesuffix("|"))
    if not plain or len(plain.encode("utf-8")) > limits.IDENTITY_NAME_SIZE_BYTES_MAX:
        raise InvalidArgument(
            f"an identity name must have 1 to {limits.IDENTITY_NAME_SIZE_BYTES_MAX} bytes "
            "(IDENTITY_NAME_SIZE_BYTES_MAX)"
        )
    return plain + "|"

"""Removes the passwords and keys from the JSON of records, tasks and connection strings."""

from __future__ import annotations

import re
from typing import Any

from pynori.runtime.net.address import without_users

# Names of fields that hold a secret, in RavenDB's connection strings and backup settings.
SECRET_NAME = re.compile(
    r"password|secret|credentials|token$|key$|apikey|connectionstring$|connectionoptions|base64$(?<!idbase64)|"
    r"^arguments$",
    re.IGNORECASE,
)


def without_secrets(value: Any) -> Any:
    """A copy with null for each secret, and without the user and password of each URL."""
    if isinstance(value, dict):
        return {name: None if _is_secret(name, member) else _shown(name, member) for name, member in value.items()}
    if isinstance(value, list):
        return [without_secrets(member) for member in value]
    return without_users(value) if isinstance(value, str) else value


def has_secrets(value: Any) -> bool:
    """Return whether `without_secrets` removes anything but empty values."""
    if isinstance(value, dict):
        return any(bool(member) if _is_secret(name, member) else has_secrets(member) for name, member in value.items())
    if isinstance(value, list):
        return any(map(has_secrets, value))
    return isinstance(value, str) and without_users(value) != value


def _shown(name: str, value: Any) -> Any:
    """Return a field's value without secrets, but leave a script unchanged.

    Code can look like the user part of a URL, and a database admin stores the script again as it was read.
    """
    return value if name in ("Script", "Patch") and isinstance(value, str) else without_secrets(value)


def _is_secret(name: str, value: Any) -> bool:
    # The key of a definition in a table is a name that a user chose, such as "MyConnectionString".
    is_definition = isinstance(value, dict) and value.get("Name") == name
    return isinstance(value, str | list | dict) and not is_definition and SECRET_NAME.search(name) is not None

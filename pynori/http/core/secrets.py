"""Hides the passwords and keys in records, tasks and connection strings from callers who are not operators."""

from __future__ import annotations

from typing import Any, Protocol

from pynori.http.core.access import Permission
from pynori.security.redaction import without_secrets


class Asker(Protocol):
    """The part of `Request` that this module needs."""

    def may(self, permission: Permission) -> bool: ...


def shown_to(request: Asker, value: Any) -> Any:
    """JSON values as the caller may see them: below an operator, with null in the place of each secret."""
    return value if request.may(Permission.OPERATOR) else without_secrets(value)

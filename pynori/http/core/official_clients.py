"""Tells RavenDB's clients apart, where they need different responses.

A client that cannot be identified must get the cautious response. So the capable ones are recognised, not the others.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

type Fields = Mapping[bytes, bytes]  # the headers of a request, by their lower-case names

_VERSION: Final = b"raven-client-version"


def is_official(fields: Fields) -> bool:
    return _VERSION in fields


def is_python(fields: Fields) -> bool:
    return is_official(fields) and _agent(fields).startswith(b"python-")


def is_dotnet_or_java(fields: Fields) -> bool:
    """Of the clients that name no agent, only that for .NET has a version of four numbers."""
    if agent := _agent(fields):
        return agent.startswith(b"apache-httpclient/")
    return fields.get(_VERSION, b"").count(b".") == 3


def is_node(fields: Fields) -> bool:
    """Newer versions of that client name no agent, and neither does .NET."""
    if agent := _agent(fields):
        return agent.startswith((b"node", b"undici"))
    return is_official(fields) and not is_dotnet_or_java(fields)


def _agent(fields: Fields) -> bytes:
    return bytes.lower(fields.get(b"user-agent", b""))

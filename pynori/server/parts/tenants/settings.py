"""Reads and validates the resource limits of one database.

The server's settings `Limits.*` are the defaults. Settings of the same names in the database's record override them.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from enum import StrEnum

from pynori.config import OPTIONS, Settings
from pynori.errors import InvalidArgument
from pynori.letters import to_lower
from pynori.runtime.scheduling import gates
from pynori.runtime.scheduling.background import PRIORITIES

PREFIX = "limits."
# Only operators change these. The size limit holds for each shard, so whoever can split shards can raise it.
OPERATORS_PREFIXES = (PREFIX, "sharding.", "replication.consistency")


class Limit(StrEnum):
    """The names of the settings."""

    CONNECTIONS = gates.CONNECTIONS
    REQUESTS = gates.REQUESTS
    QUERY_MEMORY = "Limits.MaxQueryMemoryInMb"
    SCRIPT_MEMORY = "Limits.MaxScriptMemoryInMb"
    SIZE = "Limits.MaxSizeInMb"
    BACKGROUND = "Limits.MaxBackgroundMbPerSecond"
    PRIORITY = "Limits.Priority"  # a value of PRIORITIES


Limits = Mapping[Limit, int]  # A value of 0 means no limit.
_OPTIONS = {to_lower(option.name): option for option in OPTIONS if option.name.lower().startswith(PREFIX)}


def default_limits(settings: Settings) -> Limits:
    return {Limit(option.name): _number(getattr(settings, option.field)) for option in _OPTIONS.values()}


def stated_limits(settings: Mapping[str, object] | None) -> dict[str, str]:
    """Those of a database's settings that are about limits, by lower-case name."""
    return {name: value for name, value in operators_settings(settings).items() if name.startswith(PREFIX)}


def operators_settings(settings: Mapping[str, object] | None) -> dict[str, str]:
    """Return those of a database's settings that only operators may change, by lower-case name."""
    stated = {to_lower(name.strip()): str(value) for name, value in (settings or {}).items() if value is not None}
    return {name: value for name, value in stated.items() if _is_for_operators(name)}


def with_operators_settings_of(stored: Mapping[str, object] | None, given: Mapping[str, object]) -> dict[str, object]:
    """Return the `given` settings, but with the `stored` values of those that only operators may change."""
    others = {name: value for name, value in given.items() if not _is_for_operators(name)}
    return others | {name: value for name, value in (stored or {}).items() if _is_for_operators(name)}


def check_limits(settings: Mapping[str, object]) -> None:
    """Raise InvalidArgument for a wrong name or value, which would leave the database without its limit."""
    for name, text in stated_limits(settings).items():
        _parse(name, text)


def limits_of(settings: Mapping[str, object] | None, defaults: Limits) -> Limits:
    """Return a database's effective limits: its own settings over the defaults. An invalid value is ignored."""
    limits = dict(defaults)
    for name, text in stated_limits(settings).items():
        with contextlib.suppress(InvalidArgument):
            limits.update([_parse(name, text)])
    return limits


def _number(value: int | str) -> int:
    return PRIORITIES[value] if isinstance(value, str) else value


def _is_for_operators(name: str) -> bool:
    return name.strip().lower().startswith(OPERATORS_PREFIXES)


def _parse(name: str, text: str) -> tuple[Limit, int]:
    option = _OPTIONS.get(name)
    if option is None:
        raise InvalidArgument(f"a limit must be one of {', '.join(Limit)}, got '{name[:100]}'")
    try:
        return Limit(option.name), _number(option.kind.parse(text))
    except ValueError:
        raise InvalidArgument(f"the setting {option.name} must be {option.kind.allowed}, got '{text[:40]}'") from None

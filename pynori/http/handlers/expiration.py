"""The routes of expiration, refresh and archival. The path names the rule."""

from __future__ import annotations

from pynori.documents.time_rules import TIME_RULES, TimeRule
from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.http.core.response import Response, json_response
from pynori.http.core.router import segments
from pynori.http.handlers.databases import setting
from pynori.parts.expiration import checked_configuration


def get(request: Request) -> Response:
    """Return the configuration of expiration, refresh or archival."""
    configuration = request.open_database().record.get(rule_of(request).record_field)
    return Response(404) if configuration is None else json_response(configuration)


async def post(request: Request) -> Response:
    """Enable or disable expiration, refresh or archival, and set its interval."""
    rule, state = rule_of(request), request.server.state
    given = request.json_object()
    configuration = checked_configuration(rule, given)
    if unknown := given.keys() - configuration.keys():  # a misspelt `Disabled` must not switch the rule on
        fields = ", ".join(configuration)
        raise InvalidArgument(f"the fields of the configuration are {fields}, got '{min(unknown)[:40]}'")
    await state.records.update(request.database_name, setting(**{rule.record_field: configuration}))
    return json_response({"RaftCommandIndex": state.raft_index})


def rule_of(request: Request) -> TimeRule:
    return next(rule for rule in TIME_RULES if rule.name in segments(request.route.path))

"""Reads what the caller of a route has chosen for a change of an ETL task, a CDC sink or their connection string."""

from __future__ import annotations

from typing import Any

from pynori.errors import InvalidArgument
from pynori.http.core.request import Request
from pynori.server.tasks.etl.kinds import Definition, EtlKind, OutgoingKind
from pynori.server.tasks.etl.redefinition import Choices


def choices_of(request: Request) -> Choices:
    """Return the choices in the query string. RavenDB's clients cannot make any, and keep the position."""
    on_change = request.text("onchange") or ("keep" if request.is_from_ravendb_client else None)
    replaces = request.flag("replace", False)
    records_ownership = not request.is_from_ravendb_client
    for choice in ("keep", "restart", None):
        if on_change == choice:
            return Choices(choice, replaces, records_ownership, request.texts("reset"), request.flag("leavedropped"))
    raise InvalidArgument(f"onChange must be keep or restart, got {on_change!r:.40}")


async def check_target(request: Request, kind: EtlKind, task: dict[str, Any], string: Definition) -> None:
    """Raise Conflict if the target of a task is seen to have data that the task does not own.

    With `requireTarget=true`, a target database that does not exist is refused too.
    """
    from pynori.server.tasks.etl.script_pipeline import refuse_other_data

    if isinstance(kind, OutgoingKind):
        site = request.server.databases.find(request.database_name).etl.site
        await refuse_other_data(site, kind.target_class, task, string, request.flag("requiretarget", False))
